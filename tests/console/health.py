"""The charts under a known load, and the console without a majority."""
import re, signal, time
from pathlib import Path
from typing import Any

from confluent_kafka import TopicPartition
from playwright.sync_api import Locator, expect

from browser import Tab
from cluster import PASSWORD, PATIENCE_S, Cluster, until

RECORDS, VALUE_BYTES, COMMITTED = 3000, 100, 900


def api(tab: Tab, target: str) -> Any:
    return tab.page.evaluate("""async target =>
        (await fetch(`api/${target}`, { headers: { "X-Millrace-Console": "1" } })).json()""", target)


def total(history: Any, part: str, line: str) -> int:
    """What the rates of a line add up to."""
    return round(sum((rate or 0) * seconds for rate, seconds in zip(history[part][line], history["seconds"])))


def chart(tab: Tab, title: str) -> Locator:
    return tab.main.get_by_role("region", name=title, exact=True)


def charts_show_a_known_load(tab: Tab, cluster: Cluster) -> None:
    """Each broker leads one partition, so only the whole cluster's counters give the right sums."""
    def commit(offset: int) -> None:
        cluster.commit("mill", *[offset] * 3, topic="grain")

    cluster.create("grain", 3)
    commit(0)
    cluster.create("chaff")
    cluster.write("chaff", "waits")
    cluster.tool("share-groups", "--reset-offsets", "--group", "sweepers", "--topic", "chaff", "--to-earliest", "--execute")
    tab.go("groups/sweepers/charts")
    tab.shows("the queue has no workers")
    a_look_needs_rights_and_causes_no_denial(tab, cluster)
    until("the group is watched", lambda: api(tab, "charts?group=mill")["lag"]["records"][-1:] == [0])
    began = time.time()
    for n in range(RECORDS):
        cluster.producer.produce("grain", b"x" * VALUE_BYTES, partition=n % 3)
    assert cluster.producer.flush(PATIENCE_S) == 0
    consumer = cluster.consumer("mill")
    consumer.assign([TopicPartition("grain", partition, 0) for partition in range(3)])
    assert len(consumer.consume(RECORDS, PATIENCE_S)) == RECORDS
    consumer.close()
    commit(COMMITTED // 3)
    until("the lag is charted", lambda: total(api(tab, "charts?group=mill"), "lag", "committed") == COMMITTED)
    until("the reads are charted", lambda: total(api(tab, "charts?topic=grain"), "flow", "records_out") == RECORDS)

    topic, whole = api(tab, "charts?topic=grain"), api(tab, "charts")
    assert total(topic, "flow", "records_in") == RECORDS
    assert total(topic, "flow", "bytes_in") == total(topic, "flow", "bytes_out")
    assert RECORDS * VALUE_BYTES < total(topic, "flow", "bytes_in") < 2 * RECORDS * VALUE_BYTES
    assert total(whole, "flow", "records_in") >= RECORDS and not whole["flow"]["partial"][-1]
    assert 0 < max(ms or 0 for ms in topic["flow"]["produce_mean_ms"]) < (time.time() - began) * 1000
    assert 0 < topic["lag"]["seconds"][-1] < time.time() - began + topic["seconds"][-1]
    assert not topic["lag"]["at_least"][-1]

    by_broker = [total(api(tab, f"charts?broker={node}"), "flow", "records_in") for node in (1, 2, 3)]
    assert min(by_broker) >= RECORDS // 3 and abs(sum(by_broker) - total(whole, "flow", "records_in")) <= 2, by_broker
    tab.go("brokers/2/charts")
    expect(tab.main.get_by_role("slider")).to_have_count(3)
    tab.go("groups/sweepers/charts")
    expect(chart(tab, "Lag in messages")).to_contain_text("Unread 1")
    tab.picture("charts-queue")

    tab.go("groups/mill/charts")
    lag = chart(tab, "Lag in messages")
    expect(lag).to_contain_text("Unread 2,100")
    expect(chart(tab, "Lag in time")).to_contain_text(re.compile(r"Oldest unread [\d.]+ s"))
    tab.picture("charts-group")
    lag.get_by_role("slider").press("End")
    expect(lag.get_by_role("slider")).to_have_attribute("aria-valuetext", re.compile(r"^Unread 2,100, \d\d:"))
    for _ in api(tab, "charts?group=mill")["times"]:
        if "Unread 0" not in lag.inner_text():
            tab.press("ArrowLeft")
    expect(lag).to_contain_text("Unread 0")
    expect(chart(tab, "Lag in time")).to_contain_text("Oldest unread 0 s")
    tab.go("topics/grain/charts")
    plot = chart(tab, "Messages").get_by_role("slider")
    plot.hover(position={"x": 1, "y": 20})
    expect(chart(tab, "Bytes")).to_contain_text(re.compile(r"In (–|0 B/s)Out (–|0 B/s)"))
    expect(tab.main.locator(".cursor:visible")).to_have_count(5)
    tab.audit()
    tab.picture("charts-topic")
    tab.go("")
    expect(tab.main.get_by_role("slider")).to_have_count(5)
    tab.picture("charts-overview")


def a_look_needs_rights_and_causes_no_denial(admin: Tab, cluster: Cluster) -> None:
    def denials() -> list[str]:
        lines = [line for broker in cluster.brokers for line in Path(broker.folder, "output").read_text().splitlines()]
        return [line for line in lines if "User:viewer" in line and "millrace-console" in line and "denied" in line]

    cluster.tool("configs", "--alter", "--user", "viewer", "--add-config", f"SCRAM-SHA-256=[password={PASSWORD}]")
    cluster.tool("acls", "--add", "--allow-principal", "User:viewer", "--operation", "Describe", "--topic", "orders")
    admin.revisit("acls?q=viewer", "User:viewer")
    tab = admin.other(cluster.url)
    tab.log_in("viewer")
    tab.shows("Your topics are healthy", "The cluster's charts require the Describe permission")
    tab.go("topics/orders/charts")
    expect(chart(tab, "Produce latency of its brokers")).to_contain_text(re.compile("requires the Describe permission|first data point"))
    until("the lag of orders is charted", lambda: any(api(admin, "charts?topic=orders")["lag"]["records"]))
    assert not any(api(tab, "charts?topic=orders")["lag"]["records"])
    assert not denials(), denials()
    for target in ("charts", "charts?broker=1", "charts?topic=grain", "charts?group=mill", "charts?group=sweepers"):
        assert api(tab, target)["error"] == "denied", target
    until("these denials are logged", denials)


def without_a_majority_no_page_shows_health(tab: Tab, cluster: Cluster) -> None:
    tab.go("brokers")
    for broker in cluster.brokers[1:]:
        broker.end(signal.SIGKILL)
    until("doctor misses the majority", lambda: api(tab, "health").get("quorum") == "lost")
    until("a round lacks both brokers", lambda: api(tab, "charts").get("flow", {}).get("partial", [])[-1:] == [True])
    tab.go("")
    tab.shows("No majority of the controllers answers", "Broker 2 is down", "Broker 3 is down", "Brokers online1 of 3",
              "without a leader", "Brokers 2, 3 did not always report")
    expect(tab.main.get_by_role("table", name="brokers").locator(".badge")).to_have_text(["Online", "Down", "Down"])
    expect(chart(tab, "Messages")).to_contain_text("Partial")
    tab.main.get_by_text("What to do").first.click()
    tab.shows("describe --replication")
    tab.picture("no-majority-overview")
    pages: dict[str, str | re.Pattern[str]] = {
        "topics?unhealthy=true": re.compile(r"orders [1-3] offline"),
        "topics/orders/partitions": re.compile(r"Broker [23] Down"),
        "brokers/2": "This broker does not answer", "quorum": "The quorum is unknown"}
    for route, text in pages.items():
        tab.go(route)
        tab.shows("No majority of the controllers answers", text)
        expect(tab.main.locator(".badge", has_text=re.compile("^(Healthy|Online|Answers|2|3)$"))).to_have_count(0)
        tab.picture("no-majority-" + re.sub(r"\W", "-", route))

    tab.page.route("**/api/health", lambda route: route.abort())
    try:
        tab.go("")
        tab.shows("The cluster's health is unknown", "Brokers onlineUnknown", "OfflineUnknown")
        expect(tab.main.locator(".badge.good, .banner.good")).to_have_count(0)
    finally:
        tab.page.unroute("**/api/health")
