"""A real mirror from a fourth broker into the cluster: its pages, and what doctor says of its groups."""
import json, re, subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from playwright.sync_api import expect

from browser import Tab
from cluster import FIRST_ORDER_MS, MARKUP, PASSWORD, PATIENCE_S, QUIET, Cluster, until
from mirrors import Mirror
from processes import output_of, run
from single_broker import BINARY, Broker


class Source(Broker):
    """A cluster of one broker."""
    cluster_id = "c291cmNlc291cmNlc291cg"

    def __init__(self, folder: str) -> None:
        super().__init__("millrace", folder, {"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0})
        self.start()
        self.wait_serving()
        self.address = f"127.0.0.1:{self.port}"
        self.settings: dict[str, Any] = {"bootstrap.servers": self.address, "logger": QUIET}
        self.producer = Producer(self.settings)

    def write(self, topic: str, count: int) -> None:
        """Writes records that are an hour old."""
        for _ in range(count):
            self.producer.produce(topic, "record", timestamp=FIRST_ORDER_MS)
        assert self.producer.flush(PATIENCE_S) == 0

    def consumer(self, group: str) -> Consumer:
        return Consumer(self.settings | {"group.id": group, "enable.auto.commit": False})

    def commit(self, group: str, topic: str, offset: int) -> None:
        consumer = self.consumer(group)
        consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
        consumer.close()


@contextmanager
def mirror_of(cluster: Cluster, name: str, topics: list[str], groups: list[str]) -> Iterator[tuple[Source, Mirror]]:
    """A running mirror of topics with 50 records. The groups are at offset 5 of the first topic. Later cases see none of this."""
    source = Source(f"{cluster.folder}/{name}")
    for topic in topics:
        source.create(topic, 1)
        source.write(topic, 50)
    for group in groups:
        source.commit(group, topics[0], 5)
    mirror = Mirror(Path(cluster.folder, f"{name}.properties"), source.address, cluster.address, "interval.ms=1000")
    try:
        mirror.start()
        mirror.do("wait")
        for group in groups:
            mirror.do("wait", f"--group={group}")
        yield source, mirror
    finally:
        mirror.stop()
        source.end()
    for group in groups:
        cluster.tool("groups", "--delete", "--group", group)
    cluster.tool("topics", "--delete", "--topic", f"{name}-.*|_mirror-{name}")


def grant(cluster: Cluster, user: str, operation: str, *resource: str) -> None:
    cluster.tool("acls", "--add", "--allow-principal", f"User:{user}", "--operation", operation, *resource)


def new_user(admin: Tab, cluster: Cluster, user: str) -> Tab:
    """Creates a user, and logs in as that user in another browser."""
    cluster.tool("configs", "--alter", "--user", user, "--add-config", f"SCRAM-SHA-256=[password={PASSWORD}]")
    admin.revisit("users", user)
    tab = admin.other(cluster.url)
    tab.log_in(user)
    tab.titled("Overview")
    return tab


def the_page_mirrors_follows_a_move(tab: Tab, cluster: Cluster) -> None:
    with mirror_of(cluster, "old", ["old-orders", "old-audit", "old-done"], [MARKUP]) as (source, mirror):
        mirror.do("promote", "--topic", "old-done", "--quiet-ms", "200")
        # The first schema creates the topic `_schemas`.
        output_of(BINARY, "schemas", "register", "plain", "-", "--bootstrap-server", cluster.address, stdin='"string"')
        the_lists_name_the_mirror(tab)
        a_reader_sees_what_its_permissions_allow(tab, cluster)
        findings_come_from_a_current_inspection(tab, source)

        mirror.stop()
        tab.revisit("mirrors/old", "No process of this mirror is running")
        tab.shows("PromotionOutdated", "old-ordersWaitingno mirror process is copying the topic")
        tab.follow("Promotion")
        tab.shows("is outdated, because no mirror process is running")
        tab.follow("Groups")
        expect(tab.column(2)).to_have_text(["Unknown"])
        tab.go("mirrors")
        tab.shows("None running")
        tab.go("topics/old-orders")
        tab.shows("The topic is waiting", "Reason: no mirror process is copying the topic")

        run([BINARY, "topics", "--bootstrap-server", source.address, "--delete", "--topic", "old-audit"])
        source.create("old-audit", 1)
        mirror.start()
        tab.revisit("mirrors/old?state=stopped", "1 stopped")
        tab.go("mirrors/old?state=stopped")
        expect(tab.column(1)).to_have_text(["old-audit"])
        tab.revisit("mirrors/old/promotion", "Obstacles: promote refuses")
        expect(tab.main.locator(".banner.bad .finding", has_text="old-audit").first).to_be_visible()
        tab.shows("Remedy: ")
        tab.audit()
        for width in (360, 1360):
            tab.page.set_viewport_size({"width": width, "height": 860})
            for route in ("mirrors", "mirrors/old", "mirrors/old/groups", "mirrors/old/promotion"):
                tab.go(route)
                tab.picture(f"{route.replace('/', '-')}-{width}")
                assert tab.page.evaluate("document.documentElement.scrollWidth") <= width, route


def the_lists_name_the_mirror(tab: Tab) -> None:
    tab.revisit("mirrors", "2 following")
    tab.shows(f"old{Source.cluster_id}12 following1 promoted00 seconds")
    tab.go("topics?q=old")
    expect(tab.column(1)).to_have_text(["old-audit Mirror", "old-done", "old-orders Mirror"])
    tab.field("Show internal").check()
    expect(tab.column(1).first).to_have_text("_mirror-old Internal")
    tab.go("topics?q=_schemas&internal=true")
    expect(tab.column(1)).to_have_text(["_schemas Internal"])
    tab.go("topics?q=_schemas")
    tab.shows("No topics match")
    tab.go("topics/old-orders")
    tab.shows("The topic is following, 0 records and 0 seconds behind.")
    tab.follow("old")
    tab.titled("old")
    tab.shows(f"Source cluster {Source.cluster_id}", "Processes1")
    expect(tab.column(2)).to_have_text(["Following", "Promoted", "Following"])
    tab.fill({"Filter topics": "ORD"})
    expect(tab.column(1)).to_have_text(["old-orders"])
    tab.go("")
    tab.press("Control+k", *"mirrors", "Enter")
    tab.titled("Mirrors")


def a_reader_sees_what_its_permissions_allow(admin: Tab, cluster: Cluster) -> None:
    for topic in ("old-done", "_mirror-old"):
        grant(cluster, "watcher", "Describe", "--topic", topic)
    grant(cluster, "watcher", "DescribeConfigs", "--topic", "old-orders")
    grant(cluster, "watcher", "Describe", "--topic", "old-orders")
    tab = new_user(admin, cluster, "watcher")
    tab.revisit("mirrors/old", "old-orders")
    tab.shows("You lack the Read permission on the topic _mirror-old", "You lack the DescribeConfigs permission on 1 topic", "Promotion–")
    expect(tab.column(2)).to_have_text(["–"])
    tab.follow("Groups")
    tab.shows("Access denied")
    tab.go("topics/old-orders")
    tab.shows("The mirror old copies this topic")
    expect(tab.main).not_to_contain_text("The topic is following")
    grant(cluster, "watcher", "Read", "--topic", "_mirror-old")
    tab.revisit("mirrors/old", "Following")
    expect(tab.column(1)).to_have_text(["old-orders"])


def findings_come_from_a_current_inspection(tab: Tab, source: Source) -> None:
    tab.revisit("mirrors/old/groups", "Ready")
    expect(tab.column(1)).to_have_text([MARKUP])
    expect(tab.column(4)).to_have_text([re.compile(r"\d+ seconds?")])
    member = source.consumer(MARKUP)
    member.subscribe(["old-orders"])
    until("the member has partitions", lambda: member.poll(0) or member.assignment())
    tab.revisit("mirrors/old/groups", "Runs at source")
    expect(tab.page.locator("main :is(img, script)")).to_have_count(0)

    def is_busy() -> bool:
        source.write("old-orders", 1)
        tab.go("mirrors/old/promotion")
        return "old-orders" in tab.column(1).all_inner_texts()
    until("the page names the topic that receives records", is_busy)
    tab.shows("Topics that still receive records", "--dry-run also checks permissions and compares the logs")
    expect(tab.page.locator("main :is(img, script)")).to_have_count(0)
    member.close()
    tab.revisit("mirrors/old", "No obstacle")
    expect(tab.column(5).last).to_have_text(re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"))


def doctor_tells_copied_groups_from_idle_ones(tab: Tab, cluster: Cluster) -> None:
    def findings(words: str) -> str:
        """The findings whose problem has these words."""
        command = [BINARY, "doctor", "--bootstrap-server", cluster.address, "--max-delay", "5", "-o", "json"]
        found = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)["findings"]
        return " ".join(json.dumps(finding) for finding in found if words in finding["problem"])

    def is_left_alone(group: str) -> bool:
        said = findings(group)
        assert "start its consumers" not in said and "--delete" not in said, said
        return "mirror east copies old records" in said

    with mirror_of(cluster, "east", ["east-orders"], ["copied", "drilled"]) as (source, mirror):
        cluster.commit("local", 5, topic="east-orders")
        until("doctor finds the idle group", lambda: "start its consumers" in findings("local"))
        assert is_left_alone("copied")
        without_the_notes_every_group_may_be_a_copy(tab, cluster)

        cluster.commit("drilled", 7, topic="east-orders")
        until("a group that has moved is an ordinary one", lambda: "start its consumers" in findings("drilled"))
        assert "no longer copies" not in findings("drilled")
        source.commit("drilled", "east-orders", 30)
        until("doctor names the group that no longer follows", lambda: "no longer copies" in findings("drilled"))
        assert is_left_alone("drilled")

        source.end()
        until("doctor names the old offsets", lambda: "has copied for group copied are" in findings("copied"))
        mirror.stop()
        until("doctor names the missing process", lambda: findings("no process of mirror east"))
        assert is_left_alone("copied") and not findings("committed offsets")
        mirror.do("failover", "--topic", "east-orders")
        until("the group is idle after the failover", lambda: "start its consumers" in findings("copied"))
        assert not findings("mirror east")
    cluster.tool("groups", "--delete", "--group", "local")


def without_the_notes_every_group_may_be_a_copy(admin: Tab, cluster: Cluster) -> None:
    for operation in ("Describe", "DescribeConfigs"):
        grant(cluster, "auditor", operation, "--topic", "east-orders")
    grant(cluster, "auditor", "Describe", "--group", "copied", "--group", "local")
    tab = new_user(admin, cluster, "auditor")
    tab.revisit("", "Mirror east copies old records that are still unread by groups copied, local")
    expect(tab.main).not_to_contain_text("has no members, and is")
    grant(cluster, "auditor", "Read", "--topic", "_mirror-east")
    tab.revisit("", "Group local has no members")
    tab.shows("Mirror east copies old records that are still unread by group copied")
    tab.page.context.close()


CASES = [the_page_mirrors_follows_a_move, doctor_tells_copied_groups_from_idle_ones]
