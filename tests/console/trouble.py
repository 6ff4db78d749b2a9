"""Odd names and values, many partitions, and brokers that end."""
import json, re, signal
from pathlib import Path

from playwright.sync_api import expect

from browser import Tab
from cluster import MARKUP, ODD_GROUPS, Cluster, until
from health import charts_show_a_known_load, without_a_majority_no_page_shows_health
from single_broker import Broker


def text_of_users_stays_text(tab: Tab, cluster: Cluster) -> None:
    def as_text(times: int) -> None:
        expect(tab.front.get_by_text(MARKUP)).to_have_count(times)
        expect(tab.page.locator(":is(main, dialog) :is(img, script)")).to_have_count(0)
        assert tab.page.evaluate("document.documentElement.scrollWidth <= innerWidth")

    cluster.tool("acls", "--add", "--deny-principal", f"User:{MARKUP}", "--group", MARKUP)
    cluster.create("odd")
    cluster.write("odd", MARKUP, key=MARKUP, headers=[(MARKUP, MARKUP)])
    tricky = {MARKUP: ['\\"}],:', {}, [], -1e-7, 10**30], "__proto__": None}
    cluster.write("odd", json.dumps(tricky), key="gpj.\u202eexe")
    cluster.write("odd", "x" * 30_000 + "end")
    tab.go("topics/odd")
    as_text(2)
    tab.shows("gpj.\\u202eexe")
    tab.picture("odd-values")
    tab.go("topics/odd?message=0-0")
    as_text(4)
    tab.go("topics/odd?message=0-1")
    assert json.loads(tab.field("Value").locator("pre").inner_text()) == tricky
    tab.go("topics/odd?message=0-2")
    tab.shows("xend")
    tab.revisit("acls", "Deny")
    as_text(2)
    for group in ODD_GROUPS:
        cluster.commit(group, 193)
        tab.go("groups")
        tab.follow(group)
        tab.titled(group)
        tab.shows("Total lag7")
    member = cluster.consumer(MARKUP, client_id=MARKUP)
    member.subscribe(["orders"])
    until("the member has partitions", lambda: member.poll(0) or member.assignment())
    tab.revisit("groups?state=Stable", MARKUP)
    tab.follow(MARKUP)
    as_text(4)
    expect(tab.button("Reset offsets")).to_be_disabled()
    tab.follow("Members")
    as_text(2)
    tab.picture("odd-members")
    member.close()


def ten_thousand_partitions_are_paged(admin: Tab, cluster: Cluster) -> None:
    broker = Broker("millrace", f"{cluster.folder}/wide", {
        "millrace.console.listener": "http://127.0.0.1:0",
        "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1,
        "share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1})
    broker.start()
    broker.wait_serving()

    def logged_urls() -> list[str]:
        return re.findall(r"the console is at (\S+)", Path(broker.folder, "output").read_text())
    until("the console serves", logged_urls)
    tab = admin.other(logged_urls()[0])
    # The disk of the machine that runs this test may really be full or slow.
    tab.shows("No topics", re.compile("The cluster is healthy|disk-full|disk-slow"))
    tab.picture("new-cluster")
    tab.go("acls")
    tab.shows("ACLs are not in use")
    broker.create("figures-wide", 10_000)
    broker.wait_serving(10_000)
    tab.go("topics/figures-wide/partitions")
    tab.shows("1–50 of 10,000")
    tab.press("]")
    tab.shows("51–100 of 10,000")
    tab.fill({"Page": "200"})
    tab.press("Enter")
    expect(tab.column(1)).to_have_text([str(n) for n in range(9950, 10_000)])
    expect(tab.column(6)).to_have_text(["0"] * 50)
    assert tab.page.url.endswith("?page=200")
    assert tab.page.locator("*").count() < 1000
    tab.picture("many-partitions")


def a_read_only_console_follows_the_cluster_by_itself(admin: Tab, cluster: Cluster) -> None:
    page = admin.site.profile().new_page()
    page.clock.install()

    def later_shows(text: str) -> None:
        """Skips the pauses between refreshes."""
        def shown() -> bool:
            page.clock.run_for(1000)
            return text in tab.main.inner_text()
        until(f"the page shows {text}", shown)

    cluster.tool("topics", "--create", "--topic", "single", "--replica-assignment", "3")
    tab = Tab(admin.site, page, cluster.open_url + "#/topics/returns?live=true")
    tab.shows("Anonymous", "Read-only console", "No messages")
    expect(tab.button("Produce")).to_be_disabled()
    cluster.write("returns", "just now")
    later_shows("just now")

    cluster.brokers[2].end(signal.SIGKILL)
    tab.revisit("", "Broker 3 is down")
    tab.shows("without a leader", "under-replicated", "2 of 3")
    tab.picture("broken-overview")
    tab.follow("Show topics")
    tab.shows("single 1 offline", "orders 3 under-replicated")
    tab.picture("broken-topics")
    tab.go("topics/orders/partitions?unhealthy=true")
    tab.shows("Broker 3 out of sync")

    cluster.brokers[1].end(signal.SIGKILL)
    later_shows("This page is out of date")
    expect(tab.rows).to_have_count(3)
    tab.picture("out-of-date")
    tab.go("groups")
    tab.shows("The broker does not answer", "Try again")
    tab.picture("unreachable")


CASES = [charts_show_a_known_load, text_of_users_stays_text, a_read_only_console_follows_the_cluster_by_itself,
         without_a_majority_no_page_shows_health, ten_thousand_partitions_are_paged]
