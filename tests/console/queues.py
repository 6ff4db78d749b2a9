"""Share groups with their dead letters, and groups whose topics have long names."""
from playwright.sync_api import expect

from browser import Tab
from cluster import Cluster, until
from operations import pictures
from processes import run
from single_broker import BINARY

# As Kafka Streams names its own topics.
LONG_TOPIC = "fraud-detection-europe-KSTREAM-AGGREGATE-STATE-STORE-0000000007-by-customer-and-day-repartition"


def millrace(cluster: Cluster, command: str) -> str:
    """Runs a command whose verb may have several words."""
    return str(run([BINARY, *command.split(), "--bootstrap-server", cluster.address]))


def a_queue_shows_its_dead_letters(tab: Tab, cluster: Cluster) -> None:
    def reject(records: int, waiting: int) -> None:
        millrace(cluster, f"console-share-consumer jobs --group jobs --max-messages {records} --reject")
        until(f"{waiting} letters wait", lambda: f"{waiting} in dlq.jobs" in millrace(cluster, "queue describe jobs"))

    cluster.create("jobs")
    millrace(cluster, "queue create jobs")
    tab.revisit("groups/jobs", "No dead letters wait in dlq.jobs.")
    for job in range(3):
        cluster.write("jobs", str(job))
    reject(2, waiting=2)
    tab.revisit("groups/jobs", "2 dead letters wait in dlq.jobs.")
    tab.shows("Share", "Start offset")
    pictures(tab, "queue")
    tab.follow("dlq.jobs")
    tab.titled("dlq.jobs")

    millrace(cluster, "queue redrive jobs --offset 1")
    tab.revisit("groups/jobs", "1 dead letter waits in dlq.jobs.")

    # The topic keeps the letters that were sent back, but they do not wait any more.
    millrace(cluster, "queue redrive jobs")
    reject(1, waiting=1)
    tab.revisit("groups/jobs", "1 dead letter waits in dlq.jobs.")

    cluster.tool("acls", "--add", "--allow-principal", "User:reader", "--operation", "Describe",
                 "--operation", "DescribeConfigs", "--group", "jobs")
    reader = tab.other(cluster.url)
    reader.log_in("reader")
    reader.titled("Overview")
    reader.revisit("groups/jobs", "Dead letters go to dlq.jobs, and cannot be counted.")

    millrace(cluster, "topics delete dlq.jobs")
    tab.revisit("groups/jobs", "their topic dlq.jobs does not exist")
    cluster.tool("configs", "--alter", "--group", "jobs", "--delete-config", "errors.deadletterqueue.topic.name")
    tab.revisit("groups/jobs", "Dead letters are dropped.")


def a_long_topic_name_leaves_the_lag_in_view(tab: Tab, cluster: Cluster) -> None:
    """A streams group has the table of a consumer group."""
    cluster.create(LONG_TOPIC)
    cluster.write(LONG_TOPIC, "waits")
    millrace(cluster, f"share-groups reset-offsets workers --topic {LONG_TOPIC} --to-earliest --execute")
    cluster.commit("fraud", 0, topic=LONG_TOPIC)
    member = cluster.consumer("fraud", "fraud-detection-europe-5f0c2a1e-StreamThread-1-consumer")
    member.subscribe([LONG_TOPIC])
    size = tab.page.viewport_size
    assert size
    try:
        until("the member has its partition", lambda: member.poll(0) or member.assignment())
        for group, text, width in (("workers", LONG_TOPIC, 1024), ("fraud", "StreamThread", 1280)):
            tab.revisit(f"groups/{group}", text)
            tab.page.set_viewport_size({"width": width, "height": size["height"]})
            lag = tab.rows.locator("td[data-title=Lag]")
            expect(lag).to_have_text("1")
            pictures(tab, f"long-topic-{group}")
            expect(lag).to_be_in_viewport(ratio=0.99)
    finally:
        tab.page.set_viewport_size(size)
        member.close()


CASES = [a_queue_shows_its_dead_letters, a_long_topic_name_leaves_the_lag_in_view]
