"""Searching, decoding and producing messages."""
import json, time

from confluent_kafka import TopicPartition
from playwright.sync_api import expect

from browser import Tab
from cluster import FIRST_ORDER_MS, PATIENCE_S, Cluster


def local_time(order: int) -> str:
    """The time of an order in the browser's zone."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(FIRST_ORDER_MS // 1000 + order + 19_800))


def lists(tab: Tab, orders: range) -> None:
    expect(tab.column(4)).to_have_text([f"customer-{n % 100}" for n in orders])
    expect(tab.column(3)).to_have_text([str(n // 3) for n in orders])


def messages_are_found_by_text_key_time_and_offset(tab: Tab, _: Cluster) -> None:
    def search(values: dict[str, str], orders: range) -> None:
        tab.fill(values)
        tab.press("Enter")
        lists(tab, orders)

    tab.go("topics/orders")
    lists(tab, range(599, 549, -1))
    tab.click("Load more")
    lists(tab, range(599, 499, -1))
    search({"Search for": "REYKJAVÍK"}, range(77, 78))
    expect(tab.page.locator("mark")).to_have_text("Reykjavík")
    search({"Search for": "t-0123"}, range(123, 124))
    search({"Search for": "", "Key is": "customer-7"}, range(507, 0, -100))
    tab.choose("Show", "From a time")
    search({"Key is": "", "Time (local)": local_time(595)}, range(595, 600))
    assert f"time={FIRST_ORDER_MS + 595_000}" in tab.page.url
    tab.picture("search")
    tab.click("Local time")
    tab.shows(time.strftime("%Y-%m-%d %H:%M:%S.000", time.gmtime(FIRST_ORDER_MS // 1000 + 595)))
    tab.click("UTC")
    expect(tab.field("Time (local)")).to_have_value(local_time(595))
    tab.choose("Show", "Up to an offset")
    search({"Partition": "1", "Offset": "2"}, range(7, 0, -3))
    tab.audit()
    with tab.page.expect_download() as saved:
        tab.click("Download as JSON")
    assert [message["offset"] for message in json.loads(saved.value.path().read_text())] == ["2", "1", "0"]
    tab.rows.first.click()
    tab.press("j")
    tab.shows("t-0004")
    assert tab.page.url.endswith("message=1-1")
    tab.go("topics/orders?text=Atlantis")
    tab.shows("No messages match", "600 searched")
    tab.go("topics/orders?message=0-9999")
    tab.shows("There is no message at this offset")


def avro_and_protobuf_are_decoded_by_the_registry(tab: Tab, _: Cluster) -> None:
    tab.go("topics/payments?text=transfer")
    tab.rows.click()
    tab.shows("Avro", "Schema 1")
    assert json.loads(tab.dialog.locator("pre").inner_text()) == {"id": 2**53 + 1, "payer": "Ada", "method": "TRANSFER"}
    tab.picture("avro")
    tab.go("topics/payments?message=0-1")
    expect(tab.dialog.locator(".banner")).to_contain_text("99")
    tab.shows("00 00 00 00 63 ff")
    tab.picture("unknown-schema")
    tab.go("topics/shipments")
    expect(tab.column(5)).to_have_text('{"parcels":300,"to":{"city":"Oslo"}}')
    tab.choose("Value format", "Raw Protobuf")
    expect(tab.column(5)).to_have_text('{"1":300,"2":{"1":"Oslo"}}')


def a_stock_consumer_reads_what_was_produced(tab: Tab, cluster: Cluster) -> None:
    cluster.create("notes", 2)
    tab.go("topics/notes")
    tab.click("Produce")
    tab.fill({"Key": "k", "Partition": "1", "Value": "grüße\n✓", "Headers": "broken"})
    tab.press("Control+Enter")
    tab.shows('The line "broken" is not of the form name=value')
    tab.picture("produce")
    tab.fill({"Headers": "a=b=c\na="})
    tab.confirm("Produce", "Wrote offset 0 of partition 1")
    tab.shows("grüße")
    tab.click("Produce")
    tab.choose("Key and value are", "Base64")
    tab.fill({"Key": "AP8=", "Partition": "1"})
    tab.dialog.get_by_label("Tombstone").check()
    tab.confirm("Produce", "Wrote offset 1 of partition 1")
    tab.shows("Tombstone")
    consumer = cluster.consumer("check")
    consumer.assign([TopicPartition("notes", 1, 0)])
    read = [(message.key(), message.value(), message.headers()) for message in consumer.consume(2, PATIENCE_S)]
    consumer.close()
    assert read == [(b"k", "grüße\n✓".encode(), [("a", b"b=c"), ("a", b"")]), (b"\0\xff", None, None)], read


CASES = [messages_are_found_by_text_key_time_and_offset, avro_and_protobuf_are_decoded_by_the_registry,
         a_stock_consumer_reads_what_was_produced]
