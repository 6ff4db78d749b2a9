"""Logins, rights, every page, the keyboard and links."""
import json, re, subprocess

from playwright.sync_api import expect

from browser import Tab
from cluster import Cluster, until
from single_broker import BINARY

# A route, and what its page says.
PAGES = {
    "": "Brokers online3 of 3",
    "topics": "orders Healthy33600",
    "topics/orders": "customer-99",
    "topics/orders/partitions": "1–3 of 3",
    "topics/orders/consumers": "billing",
    "topics/orders/configuration": "7 days",
    "topics/returns": "No messages",
    "topics/missing": "Not found",
    "groups": "billingEmptyClassicorders0230",
    "groups/billing": "Total lag230",
    "groups/billing/members": "No members",
    "groups/billing/configuration": "consumer.session.timeout.ms",
    "transactions": "No transaction holds consumers",
    "transactions/missing": "no such transactional id",
    "brokers": "zone-3",
    "brokers/2": "/2/data",
    "brokers/2/configuration": "zone-2",
    "brokers/2/logging": "INFO",
    "moves": "No replica is moving",
    "mirrors": "A mirror copies topics and committed offsets from another cluster",
    "mirrors/missing": "There is no such mirror",
    "quorum": "Voters that answer3 of 3",
    "configuration": "Properties file",
    "quotas": "No client is limited",
    "acls": "User:readerAllowReadTopic orders",
    "users": "SCRAM-SHA-256 · 4096 iterations",
    "no/such%": "The console has no such page",
}


def every_page_shows_the_cluster(tab: Tab, cluster: Cluster) -> None:
    for route, text in PAGES.items():
        tab.go(route)
        tab.shows(text)
        tab.picture("page-" + (re.sub(r"\W", "-", route) or "overview"))

    def agrees_with_doctor() -> bool:
        """The disk of the machine that runs this test may really be full or slow."""
        command = [BINARY, "doctor", "--bootstrap-server", cluster.address, "-o", "json"]
        found = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)["findings"]
        tab.go("")
        return tab.main.locator(".finding code").all_inner_texts() == [finding["check"] for finding in found]
    until("the overview has doctor's findings", agrees_with_doctor)
    tab.shows("Group billing has no members, and is 230 records behind")
    expect(tab.main.locator(".banner.good")).to_have_count(0)
    tab.audit()


def pages_fit_a_phone(tab: Tab, _: Cluster) -> None:
    size = tab.page.viewport_size
    assert size
    tab.page.set_viewport_size({"width": 360, "height": 860})
    try:
        for route in ("", "topics/orders", "groups/billing", "configuration"):
            tab.go(route)
            tab.shows(PAGES[route])
            tab.picture("phone-" + (route.split("/")[0] or "overview"))
            assert tab.page.evaluate("document.documentElement.scrollWidth") <= 360, route
        tab.go("topics/orders")
        expect(tab.rows.first).to_be_in_viewport(ratio=0.99)
        tab.click("Search and formats")
        expect(tab.field("Search for")).to_be_visible()
    finally:
        tab.page.set_viewport_size(size)


def a_shared_link_opens_with_the_rights_of_its_reader(admin: Tab, _: Cluster) -> None:
    admin.go("topics/orders?text=reykjav")
    expect(admin.rows).to_have_count(1)
    admin.rows.click()
    admin.click("Copy a link to this message")
    tab = admin.other(admin.page.evaluate("navigator.clipboard.readText()"))
    tab.log_in("reader", "wrong")
    expect(tab.page.get_by_role("alert")).to_contain_text("password")
    tab.picture("login")
    tab.log_in("reader")
    tab.shows('"order": 77', "t-0077")
    tab.picture("message")
    tab.press("Escape")
    expect(tab.field("Search for")).to_have_value("reykjav")
    for name in ("Produce", "Add partitions", "Empty", "Delete"):
        expect(tab.button(name)).to_be_disabled()
    tab.button("Produce").press("Enter")
    tab.shows("You lack the WRITE permission")
    for route in ("topics/shipments", "topics/orders/configuration", "groups/billing", "brokers/1", "quorum", "acls",
                  "moves", "quotas", "users", "topics/payments"):
        tab.go(route)
        tab.shows("Access denied")
    tab.picture("denied")
    tab.go("")
    tab.shows("Your topics are healthy", "No groups")
    tab.picture("few-rights")
    tab.go("topics")
    expect(tab.column(1)).to_have_text(["orders", "payments"])
    tab.click("Create topic")
    tab.fill({"Name": "forbidden"})
    tab.click("Create")
    expect(tab.dialog.get_by_role("alert")).to_contain_text(re.compile("authoriz|permission", re.I))
    tab.press("Escape")

    tab.page.context.clear_cookies()
    tab.press("r")
    tab.shows("Your session has expired")
    tab.log_in("reader")
    tab.titled("Topics")
    tab.click("Log out")
    tab.titled("Log in")


def the_keyboard_is_enough(tab: Tab, _: Cluster) -> None:
    tab.go("")
    tab.press("g", "t")
    tab.titled("Topics")
    tab.press("/", *"ments")
    tab.page.wait_for_url(re.compile("q=ments$"))
    tab.settle()
    expect(tab.column(1)).to_have_text(["payments", "shipments"])
    tab.press("ArrowDown", "j", "k", "j", "Enter")
    tab.titled("shipments")
    tab.page.go_back()
    expect(tab.field("Filter topics")).to_have_value("ments")
    tab.press("Control+k", "r")
    tab.shows("returns", "Broker 2")
    tab.picture("palette")
    tab.press("Backspace", *"bill", "Enter")
    tab.titled("billing")
    tab.press("2")
    tab.shows("No members")
    tab.button("Delete").press("Enter")
    expect(tab.field("Type “billing” to confirm")).to_be_focused()
    tab.press("Escape")
    expect(tab.button("Delete")).to_be_focused()
    tab.press("?")
    tab.shows("Next row")
    tab.picture("shortcuts")
    tab.press("Escape")


def order_filter_and_theme_outlast_a_reload(tab: Tab, _: Cluster) -> None:
    tab.go("topics?q=r")
    tab.click("Partitions")
    expect(tab.column(1)).to_have_text(["returns", "orders"])
    tab.field("Show internal").check()
    tab.press("d")
    tab.page.reload()
    expect(tab.column(3)).to_have_text(["6", "3", "3"])
    expect(tab.page.locator("body")).to_have_css("background-color", "rgb(14, 18, 23)")
    tab.audit()
    tab.click("Switch the theme")
    expect(tab.page.locator("body")).to_have_css("background-color", "rgb(246, 247, 249)")


CASES = [every_page_shows_the_cluster, pages_fit_a_phone, a_shared_link_opens_with_the_rights_of_its_reader,
         the_keyboard_is_enough, order_filter_and_theme_outlast_a_reload]
