"""Transactions, moves, quotas, emptying and units, each checked from outside the console."""
import json, os, re
from pathlib import Path

from confluent_kafka import KafkaException, Producer
from playwright.sync_api import Route, expect

import processes
from browser import Tab
from cluster import MARKUP, PATIENCE_S, Cluster
from single_broker import BINARY

# For each setting, typed texts and what the field says about them.
AMOUNTS = {
    "retention.ms": {
        "7 days": "604,800,000 ms (7 days)", " 36H ": "129,600,000 ms (1.5 days)", "1h 30min": "5,400,000 ms",
        "7": "7 ms", "-1": "No limit", "9007199254740993": "9,007,199,254,740,993 ms (about",
        "104249991.375 days": "9,007,199,254,800,000 ms"},
    "retention.bytes": {
        "1.5 GiB": "1,610,612,736 bytes (1.5 GiB)", "500 MB": "500,000,000 bytes (about 476.8 MiB)",
        "8191 PiB 1 B": "9,222,246,136,947,933,185 bytes"},
}
UNCLEAR = {
    "retention.ms": {
        "6m": "minutes or months", "1 year": "no fixed length", "1,5 h": "comma", "1.5": "whole number", "": "whole number",
        "0.5 ms": "not a whole number", "-2 days": "whole number", "1h 30": "whole number", "5 GiB": "not a valid unit here",
        "9223372036854775808": "more than the limit"},
    "segment.bytes": {"1G": "by 1000 or by 1024", "100 Mb": "bits", "2 GiB": "limit of 2,147,483,647 bytes"},
}


def pictures(tab: Tab, name: str) -> None:
    """Checks that the view fits a phone, and takes its pictures in both widths."""
    size = tab.page.viewport_size
    assert size
    tab.picture(name)
    tab.page.set_viewport_size({"width": 390, "height": 860})
    try:
        tab.picture("phone-" + name)
        assert tab.page.evaluate("""() => [document.documentElement, ...document.querySelectorAll("dialog")]
            .every(box => box.scrollWidth <= box.clientWidth)"""), name
    finally:
        tab.page.set_viewport_size(size)


def begin(cluster: Cluster, name: str, *partitions: int) -> Producer:
    """Opens a transaction with one message in each of these partitions of `ledger`."""
    producer = Producer(cluster.settings | {"transactional.id": name, "transaction.timeout.ms": 600_000,
                                            "retry.backoff.ms": 20, "retry.backoff.max.ms": 100})
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    for partition in partitions:
        producer.produce("ledger", "entry", partition=partition)
    assert producer.flush(PATIENCE_S) == 0
    return producer


def the_transaction_that_holds_consumers_back_is_named_and_aborted(tab: Tab, cluster: Cluster) -> None:
    cluster.create("ledger", 2)
    cluster.tool("acls", "--add", "--allow-principal", "User:reader", "--operation", "Read", "--topic", "ledger")
    cluster.write("ledger", "plain", partition=0)
    older = begin(cluster, "payouts", 0, 0)
    younger = begin(cluster, MARKUP, 0, 1)
    tab.go("topics/ledger/partitions")
    tab.click("Empty")
    tab.shows("In 2 partitions, messages from the start of an open transaction onward were not deleted")
    expect(tab.dialog.locator("tbody tr")).to_have_text(["Partition 0001"])
    tab.go("")
    tab.press("Control+k", *"transac", "Enter")
    tab.titled("Transactions")
    held = tab.main.get_by_role("table", name="partitions held back").locator("tbody tr")
    expect(held).to_have_text([re.compile(r"^ledger-0payoutsOpen.*3What to do$"), re.compile(r"^ledger-1<img.*1What to do$")])
    listed = tab.main.get_by_role("table", name="transactions").locator("tbody tr")
    expect(listed).to_have_text([re.compile(r"^payoutsOngoing\d.*10 minutes1"), re.compile(r"^<img.*Ongoing\d.*10 minutes2")])
    pictures(tab, "transactions")
    tab.audit()
    tab.follow(MARKUP)
    expect(tab.column(2)).to_have_text(["Blocked by an older transaction", "Holds consumers back"])
    tab.shows("The producer's commit or abort", "forceTerminateTransaction --transactionalId '<img")
    expect(tab.main.locator("img, script")).to_have_count(0)
    pictures(tab, "transaction")

    reader = tab.other(cluster.url + "#/transactions")
    reader.log_in("reader")
    reader.shows("Hanging, or hidden from you", "No transactions")
    reader.rows.first.get_by_role("button").click()
    reader.shows("stop at offset 1", "Run the command again as a user", "abort --topic ledger --partition 0 --start-offset 1")
    pictures(reader, "transaction-advice")
    reader.go("transactions/payouts")
    reader.shows("Access denied")

    tab.click("Abort")
    tab.dialog.get_by_role("textbox").fill(MARKUP)
    younger.commit_transaction(PATIENCE_S)
    tab.click("Abort")
    tab.shows("The transaction has already ended")
    tab.go("transactions/payouts")
    tab.click("Abort")
    tab.fill({"Type “payouts” to confirm": "payouts"})
    tab.confirm("Abort", "Aborted the transaction of payouts")
    try:
        older.commit_transaction(PATIENCE_S)
        raise AssertionError("the fenced producer has committed")
    except KafkaException as error:
        assert "fenced" in str(error).lower(), error
    tab.revisit("transactions?open=true", "No transaction holds consumers")
    tab.revisit("transactions?open=true", "No transactions match")
    cluster.tool("topics", "--delete", "--topic", "ledger")


def moves_show_their_progress_and_are_cancelled(tab: Tab, cluster: Cluster) -> None:
    cluster.create("archive", assignment="1,1,1")
    for partition in range(3):
        for _ in range(6):
            cluster.write("archive", os.urandom(900_000), partition=partition)
    plan = Path(cluster.folder, "plan.json")
    moves = [{"topic": "archive", "partition": partition, "replicas": [2]} for partition in range(3)]
    plan.write_text(json.dumps({"version": 1, "partitions": moves}))
    reassign = ["reassign-partitions", "--reassignment-json-file", str(plan)]
    cluster.tool(*reassign, "--execute", "--throttle", "1")
    tab.revisit("moves", "archive-2")
    tab.shows("Partitions moving3")
    expect(tab.rows).to_have_text([re.compile(rf"^archive-{n}12\d\d?%.* of 5.2 MiB$") for n in range(3)])
    pictures(tab, "moves")
    tab.audit()
    watcher = tab.other(cluster.open_url + "#/moves")
    for name in ("Cancel all", "Cancel the move of archive-1"):
        expect(watcher.button(name)).to_be_disabled()
    tab.click("Cancel the move of archive-1")
    pictures(tab, "cancel-move")
    tab.confirm("Cancel the move", "Cancelled the move of archive-1")
    cluster.prints(["reassign-partitions", "--list"], "archive-0", "archive-2", without="archive-1")
    tab.click("Cancel all")
    tab.confirm("Cancel all moves", "Cancelled 2 moves")
    tab.revisit("moves", "No replica is moving")
    cluster.prints(["topics", "--describe", "--topic", "archive"], "Replicas: 1", without="Replicas: 2")
    cluster.tool(*reassign, "--cancel")
    cluster.tool("topics", "--delete", "--topic", "archive")


def a_job_outlives_its_command_and_is_cancelled(tab: Tab, cluster: Cluster) -> None:
    cluster.create("history", assignment="1")
    for _ in range(6):
        cluster.write("history", os.urandom(900_000))
    command = processes.begin([BINARY, "topics", "--bootstrap-server", cluster.address, "alter", "history",
                               "--replication-factor", "2", "--throttle", "1K"])
    cluster.prints(["reassign-partitions", "--list"], "history-0")
    command.kill()
    command.wait()
    tab.revisit("moves", "reassignment of history to a replication factor of 2 has moved")
    pictures(tab, "job")
    tab.audit()
    expect(tab.other(cluster.open_url + "#/moves").button("Cancel the job")).to_be_disabled()
    tab.click("Cancel the job")
    tab.confirm("Cancel the job", "Cancelled the reassignment of history")
    tab.revisit("moves", "was cancelled after 0 of 1 partitions")
    cluster.prints(["topics", "--describe", "--topic", "history"], "Replicas: 1\t")

    server = ["--bootstrap-server", cluster.address]
    processes.run([BINARY, "moves", "pause", *server])
    tab.revisit("moves", "The balancer is paused")
    tab.click("Resume the balancer")
    tab.confirm("Resume", "The balancer is running again")
    processes.until("the balancer runs", lambda: "paused" not in processes.run([BINARY, "moves", "status", *server]))
    cluster.tool("topics", "--delete", "--topic", "history")


def a_reassignment_is_previewed_and_started(tab: Tab, cluster: Cluster) -> None:
    cluster.create("ledger-copy", assignment="1,1")
    cluster.write("ledger-copy", "entry", partition=0)
    tab.go("moves")
    tab.click("Move a topic")
    tab.fill({"Topic": "ledger-copy", "Replication factor": "3"})
    tab.field("Broker 1").uncheck()
    tab.click("Preview")
    tab.shows("the number of chosen brokers, 2; it is 3")
    pictures(tab, "move-topic")
    tab.audit()
    tab.fill({"Replication factor": "2"})
    tab.click("Preview")
    rows = tab.dialog.locator("tbody tr")
    expect(rows).to_have_text([re.compile(r"^ledger-copy-01\d, \d[1-9]\d* B$"), re.compile(r"^ledger-copy-11\d, \d0 B$")])
    # Each broker leads one partition. Which one depends on the topics that the other cases have left.
    targets = [text.replace(" ", "") for text in rows.locator("td:nth-child(3)").all_inner_texts()]
    assert sorted(targets) == ["2,3", "3,2"], targets
    pictures(tab, "move-preview")
    with tab.page.expect_request("**/api/moves/start") as sent:
        tab.confirm("Start moving", "Started 2 moves")
    tab.revisit("moves", "move of ledger-copy is complete")
    cluster.prints(["topics", "--describe", "--topic", "ledger-copy"],
                   *(f"Partition: {index}\tLeader: {target[0]}\tReplicas: {target}\t" for index, target in enumerate(targets)))
    assert tab.page.request.fetch(sent.value).status == 409, "the preview is out of date"
    body = json.loads(sent.value.post_data or "")
    first = body["items"][0]
    for items, words in (([first | {"partition": 2}], "no partition ledger-copy-2"), ([first] * 501, "500")):
        refusal = tab.page.request.fetch(sent.value, data=json.dumps(body | {"items": items}))
        assert not refusal.ok and words in refusal.text(), refusal.text()
    expect(tab.other(cluster.open_url + "#/moves").button("Move a topic")).to_be_disabled()
    cluster.tool("topics", "--delete", "--topic", "ledger-copy")


def quotas_are_set_changed_and_removed(tab: Tab, cluster: Cluster) -> None:
    clients = ["configs", "--describe", "--entity-type", "users", "--entity-type", "clients"]
    cluster.tool("configs", "--alter", "--client", MARKUP, "--add-config", "consumer_byte_rate=1000001")
    tab.go("quotas")
    tab.click("Set quota")
    tab.choose("Applies to", "A client id of a user")
    tab.fill({"User": "etl", "Produce": "1.5 MiB/s", "Request time": "0"})
    tab.shows("1,572,864 bytes/s", "Write a number above 0")
    pictures(tab, "set-quota")
    tab.audit()
    tab.fill({"Request time": "12.5 %"})
    tab.confirm("Save", "Saved the quota of user etl, each client id")
    cluster.prints(clients, "'etl'", "default client-id", "producer_byte_rate=1572864", "request_percentage=12.5")
    tab.click("Set quota")
    tab.choose("Applies to", "An IP address")
    tab.fill({"Address": "192.0.2.7", "Connections": "20"})
    tab.confirm("Save", "Saved the quota of address 192.0.2.7")
    tab.revisit("quotas", MARKUP)
    expect(tab.rows).to_have_text(["User etlEach client id (default)1.5 MiB/s12.5%", f"Client id {MARKUP}976.6 KiB/s",
                                   "Address 192.0.2.720/s"])
    pictures(tab, "quotas")
    tab.click("Edit the quota of user etl, each client id")
    expect(tab.field("Produce")).to_have_value("1.5 MiB/s")
    tab.fill({"Produce": "", "Consume": "2 MB"})
    tab.confirm("Save", "Saved")
    cluster.prints(clients, "consumer_byte_rate=2000000", "request_percentage=12.5", without="producer_byte_rate")
    for name in ("user etl, each client id", f"client id {MARKUP}", "address 192.0.2.7"):
        tab.click(f"Remove the quota of {name}")
        tab.confirm("Remove", f"Removed the quota of {name}")
    tab.revisit("quotas", "No client is limited")
    cluster.prints(clients, without="etl")


def a_topic_is_emptied_of_what_the_preview_showed(tab: Tab, cluster: Cluster) -> None:
    def beyond_the_end_of_partition_1(route: Route) -> None:
        """Makes the broker refuse one partition."""
        body = json.loads(route.request.post_data or "")
        body["items"][1]["end"] = "99"
        route.continue_(post_data=json.dumps(body))

    starts = ["get-offsets", "--topic", "drafts", "--time", "earliest"]
    cluster.create("drafts", 3)
    cluster.create("blank")
    for partition in (0, 0, 0, 1, 1):
        cluster.write("drafts", "old", key="k", partition=partition)
    tab.go("topics/drafts/partitions")
    tab.click("Empty")
    tab.shows("Messages to delete5", "Partitions2")
    expect(tab.dialog.locator("tbody tr")).to_have_text(["Partition 0023", "Partition 1012"])
    pictures(tab, "empty-topic")
    cluster.write("drafts", "new", key="k", partition=0)
    tab.page.route("**/api/topics/empty", beyond_the_end_of_partition_1, times=1)
    tab.fill({"Type “drafts” to confirm": "drafts"})
    tab.click("Empty")
    tab.shows("drafts-1The partition ends before", "Emptied 1 partition. 1 failed.")
    pictures(tab, "empty-topic-partly")
    cluster.prints(starts, "drafts:0:3", "drafts:1:0")
    tab.confirm("Empty", "Emptied 2 partitions")
    cluster.prints(starts, "drafts:0:3", "drafts:1:2")
    expect(tab.column(7)).to_have_text(["1", "0", "0"])

    cluster.tool("configs", "--alter", "--topic", "drafts", "--add-config", "cleanup.policy=compact")
    tab.revisit("topics/drafts/configuration?q=cleanup&changed=true", "cleanup.policy")
    for topic, answer in (("drafts", "A compacted topic cannot"), ("__consumer_offsets", "An internal topic cannot"),
                          ("blank", "empty already")):
        tab.go(f"topics/{topic}/partitions")
        tab.click("Empty")
        expect(tab.dialog).to_contain_text(answer)
    cluster.tool("topics", "--delete", "--topic", "drafts|blank")


def settings_take_units_and_refuse_what_is_unclear(tab: Tab, cluster: Cluster) -> None:
    tab.go("topics")
    tab.click("Create topic")
    tab.fill({"Name": "metered", "Settings": "retention.ms=36h\nsegment.bytes = 500 MB"})
    tab.shows("retention.ms is 129,600,000 ms", "segment.bytes is 500,000,000 bytes")
    tab.confirm("Create", "Created the topic metered")
    describe = ["topics", "--describe", "--topic", "metered"]
    cluster.prints(describe, "retention.ms=129600000", "segment.bytes=500000000")
    for table, invalid in ((AMOUNTS, 0), (UNCLEAR, 1)):
        for name, texts in table.items():
            tab.go(f"topics/metered/configuration?q={name}")
            tab.click(f"Edit {name}")
            for text, answer in texts.items():
                tab.fill({"New value": text})
                expect(tab.dialog.locator(".meaning")).to_contain_text(answer)
                expect(tab.dialog.locator("input:invalid")).to_have_count(invalid)
    pictures(tab, "unclear-setting")
    tab.go("topics/metered/configuration?q=retention.bytes")
    tab.click("Edit retention.bytes")
    tab.fill({"New value": "8191 PiB 1 B"})
    tab.confirm("Save", "Saved retention.bytes")
    cluster.prints(describe, "retention.bytes=9222246136947933185")
    tab.click("Edit retention.bytes")
    expect(tab.field("New value")).to_have_value("9222246136947933185")

    for route, name, why in (("topics/metered/configuration", "compression.lz4.level", "No effect"),
                             ("brokers/1/configuration", "ssl.keystore.location", "Per listener"),
                             ("configuration", "cordoned.log.dirs", "Per broker")):
        tab.go(f"{route}?q={name}")
        row = tab.rows.filter(has=tab.page.get_by_text(name, exact=True))
        expect(row.locator("td").last).to_have_text(why)
        expect(row.get_by_role("button")).to_have_count(0)
    tab.go("brokers/1/configuration?q=cordoned.log.dirs")
    expect(tab.button("Edit cordoned.log.dirs")).to_be_enabled()
    cluster.tool("topics", "--delete", "--topic", "metered")


CASES = [the_transaction_that_holds_consumers_back_is_named_and_aborted, moves_show_their_progress_and_are_cancelled,
         quotas_are_set_changed_and_removed, a_topic_is_emptied_of_what_the_preview_showed,
         a_job_outlives_its_command_and_is_cancelled, a_reassignment_is_previewed_and_started,
         settings_take_units_and_refuse_what_is_unclear]
