"""Queries, columns, formats, export, and sending a message again."""
import csv, io, json, struct, uuid
from decimal import Decimal
from urllib.parse import quote

from confluent_kafka import Producer, TopicPartition
from playwright.sync_api import expect

from browser import Tab
from cluster import MARKUP, ORDERS, PATIENCE_S, Cluster
from messages import lists

Headers = list[tuple[str, str | bytes | None]]


def search(tab: Tab, query: str) -> None:
    tab.fill({"Search for": query})
    tab.press("Enter")


def export(tab: Tab, file_format: str) -> str:
    """Sends the open dialog, and returns the text of the file."""
    tab.choose("File format", file_format)
    with tab.page.expect_download() as saved:
        tab.click("Export")
    return saved.value.path().read_bytes().decode()


def queries_find_words_fields_and_pasted_json(tab: Tab, _: Cluster) -> None:
    tab.go("topics/orders")
    search(tab, "LIMA customer-99")
    lists(tab, range(599, 0, -100))
    expect(tab.rows.first.locator("mark")).to_have_text(["customer-99", "Lima"])
    search(tab, 'order > 580 and city = "Lima"')
    lists(tab, range(599, 580, -4))
    search(tab, "not paid = true and (items.price >= 85.5 or header.trace = t-0000) and order < 100")
    lists(tab, range(85, -1, -85))
    tab.go("topics/orders?message=1-2")
    shown = tab.dialog.get_by_label("Value", exact=True).locator("pre").inner_text()
    tab.press("Escape")
    search(tab, shown)
    lists(tab, range(7, 8))
    search(tab, "order > 5 and (city = Lima")
    tab.shows("At character 15 of the search, this ( is not closed")
    tab.picture("query-mistake")
    tab.go("topics/orders?text=" + quote('"order": 7, "city'))
    lists(tab, range(7, 8))
    tab.go("topics/payments")
    search(tab, f"id = {2**53}")
    tab.shows("0 messages · 2 searched")
    search(tab, f"id > {2**53} and method = TRANSFER")
    expect(tab.column(3)).to_have_text(["0"])
    tab.go("topics/shipments?query=" + quote("to.city = Oslo and parcels >= 300"))
    expect(tab.rows).to_have_count(1)


def chosen_fields_are_columns_and_stay_in_the_link(tab: Tab, _: Cluster) -> None:
    tab.go("topics/orders")
    tab.fill({"Columns": "city, items[0].price, header.trace, missing"})
    search(tab, "order >= 590")
    expect(tab.rows).to_have_count(10)
    tab.page.reload()
    expect(tab.column(5)).to_have_text((["Lima", "Nairobi", "Osaka", "Lisbon"] * 3)[:10])
    expect(tab.column(6)).to_have_text([str(n % 90 + 0.5) for n in range(599, 589, -1)])
    expect(tab.column(7).first).to_have_text("t-0599")
    expect(tab.column(8).first).to_be_empty()
    expect(tab.main.locator("th").nth(5)).to_have_text("items[0].price")
    tab.picture("columns")
    tab.click("Export")
    tab.picture("export")
    tab.click("Cancel")
    search(tab, "")
    expect(tab.rows).to_have_count(50)
    tab.click("Export")
    lines = [json.loads(line) for line in export(tab, "JSON lines").splitlines()]
    assert [line["value"]["order"] for line in lines] == list(range(ORDERS - 1, -1, -1))
    assert lines[0]["fields"] == {"city": "Lima", "items[0].price": 59.5, "header.trace": "t-0599", "missing": None}
    tab.shows(f"Saved {ORDERS} messages.")
    tab.click("Export")
    tab.fill({"Messages at most": "3"})
    assert len(export(tab, "CSV").splitlines()) == 1 + 3
    tab.shows("The file has reached 3 messages. More messages may match.")
    tab.picture("export-limit")


def an_export_keeps_digits_and_formulas_stay_text(tab: Tab, cluster: Cluster) -> None:
    cluster.create("spreadsheet")
    long = "x" * 20_000
    formulas = ["=SUM(A1:A9)", "+1+1", "-2+3", "@cmd", " =1", "\t=1"]
    cluster.write("spreadsheet", f'{{\r\n "id":{2**53 + 1}, "n":1.10,\n "note":"a,\\"b\\"\\nü", "pad":"{long}"}}', key="")
    cluster.write("spreadsheet", None, key="-5")
    for formula in formulas:
        cluster.producer.produce("spreadsheet", json.dumps({"note": formula}), formula)
    cluster.write("spreadsheet", json.dumps({"note": MARKUP}))
    tab.go("topics/spreadsheet?order=oldest&columns=" + quote("id, note, @type"))
    expect(tab.column(6).last).to_have_text(MARKUP)
    tab.click("Export")
    text = export(tab, "CSV")
    head, first, tombstone, *rows, _ = csv.reader(io.StringIO(text.removeprefix("\ufeff"), newline=""))
    assert text[0] == "\ufeff" and head == ["time", "partition", "offset", "key", "id", "note", "'@type", "value", "headers"]
    assert first[1:6] == ["0", "0", "", str(2**53 + 1), 'a,"b"\nü'] and json.loads(first[7])["pad"] == long
    assert tombstone[3:] == ["-5", "", "", "", "", "[]"]
    assert [(row[3], row[5]) for row in rows] == [(f"'{formula}", f"'{formula}") for formula in formulas]
    expect(tab.dialog).to_have_count(0)
    tab.click("Export")
    lines = [json.loads(line, parse_float=Decimal) for line in export(tab, "JSON lines").splitlines()]
    assert (lines[0]["value"]["id"], str(lines[0]["value"]["n"]), lines[0]["key"]) == (2**53 + 1, "1.10", "")
    assert (lines[1]["value"], lines[2]["key"]) == (None, formulas[0])
    search(tab, '"n": 1.10')
    expect(tab.column(3)).to_have_text(["0"])


def integers_uuids_and_internal_topics_are_decoded(tab: Tab, cluster: Cluster) -> None:
    cluster.create("meters")
    meter = uuid.UUID("123e4567-e89b-42d3-a456-426614174000")
    cluster.write("meters", meter.bytes, key=struct.pack(">q", 42))
    cluster.write("meters", struct.pack(">h", -7), key=struct.pack(">i", 42))
    cluster.write("meters", b"Lima", key=struct.pack(">i", 2_000_000_000))
    tab.go("topics/meters?order=oldest")
    expect(tab.column(4)).to_have_text(["42 Integer?", "42 Integer?", "77 35 94 00"])
    expect(tab.column(5)).to_have_text([str(meter), "-7", "Lima"])
    tab.picture("guesses")
    tab.rows.first.click()
    tab.shows("The bytes 00 00 00 00 00 00 00 2a look like an integer")
    tab.picture("guess")
    for key, offsets in (("42", ["1", "0"]), ("2000000000", ["2"]), ("00 00 00 2a", ["1"])):
        tab.go(f"topics/meters?key={quote(key)}")
        expect(tab.column(3)).to_have_text(offsets)
    tab.go("topics/meters?query=" + quote("key > 41"))
    tab.choose("Key format", "Integer")
    expect(tab.column(4)).to_have_text(["2000000000", "42", "42"])
    tab.choose("Value format", "UUID")
    expect(tab.column(6)).to_contain_text(["Not decoded", "Not decoded", "UUID"])
    query = quote("key.type = OffsetCommit and key.group = billing and offset = 20")
    tab.go(f"topics/__consumer_offsets?query={query}&columns=key.topic,key.partition,offset")
    expect(tab.rows.last.locator("td:nth-child(n+5):nth-child(-n+7)")).to_have_text(["orders", "1", "20"])
    tab.picture("internal")


def the_state_of_transactions_is_decoded(tab: Tab, cluster: Cluster) -> None:
    producer = Producer(cluster.settings | {"transactional.id": "meter-reader"})
    producer.init_transactions(PATIENCE_S)
    tab.go("topics/__transaction_state?query=key.transactionalId=meter-reader&columns=transactionTimeoutMs")
    expect(tab.column(5).first).to_have_text("60000")


def a_message_is_sent_again_with_its_bytes_and_the_rights_of_the_person(tab: Tab, cluster: Cluster) -> None:
    def send_again(tab: Tab, route: str, values: dict[str, str]) -> None:
        tab.go(f"topics/{route}")
        tab.click("Send again")
        tab.fill(values)

    def read(topic: str, partition: int, count: int) -> list[object]:
        consumer = cluster.consumer("check")
        consumer.assign([TopicPartition(topic, partition, 0)])
        messages = consumer.consume(count, PATIENCE_S)
        consumer.close()
        return [(message.key(), message.value(), message.headers()) for message in messages]

    cluster.create("dead-letters", 2)
    cluster.create("retries", 2)
    headers: Headers = [("a", b"\xff\0"), ("gone", None), ("a", b""), ("ü", b"1")]
    binary, tombstone = (None, bytes(range(256)) * 200, headers), (b"", None, None)
    cluster.write("dead-letters", binary[1], headers=headers, partition=1)
    cluster.write("dead-letters", None, key=b"", partition=1)
    send_again(tab, "dead-letters?message=1-1", {})
    tab.picture("resend")
    tab.confirm("Send again", "Wrote offset 2 of partition 1 of dead-letters")
    expect(tab.rows).to_have_count(3)
    send_again(tab, "dead-letters?message=1-0", {"To topic": "retires"})
    tab.click("Send again")
    tab.shows("The topic retires does not exist")
    tab.fill({"To topic": "retries", "To partition": "2"})
    tab.click("Send again")
    tab.shows("The topic retries has no partition 2")
    tab.fill({"To partition": "0"})
    tab.confirm("Send again", "Wrote offset 0 of partition 0 of retries")
    assert read("dead-letters", 1, 3) == [binary, tombstone, tombstone]
    assert read("retries", 0, 1) == [binary]

    reader = tab.other(cluster.url)
    reader.log_in("reader")
    reader.titled("Overview")
    send_again(reader, "orders?message=0-0", {})
    reader.click("Send again")
    reader.shows("You lack the WRITE permission on the topic orders")


CASES = [queries_find_words_fields_and_pasted_json, chosen_fields_are_columns_and_stay_in_the_link,
         an_export_keeps_digits_and_formulas_stay_text, integers_uuids_and_internal_topics_are_decoded,
         a_message_is_sent_again_with_its_bytes_and_the_rights_of_the_person]
# A transactional id cannot be deleted, so these run behind all cases that list transactions.
LATE_CASES = [the_state_of_transactions_is_decoded]
