"""Topic policies, and the usage of topics, policies and users."""
from playwright.sync_api import expect

from browser import Tab
from cluster import Cluster
from operations import pictures
from queues import millrace


def a_policy_is_set_and_shows_its_violations_and_its_usage(tab: Tab, cluster: Cluster) -> None:
    cluster.create("ruled.old")
    cluster.write("ruled.old", "kept")
    tab.go("policies")
    tab.click("Set policy")
    tab.fill({"Name": "ruled", "Rules": "prefix ruled.\nmax retention.ms=1h\nmin-replicas many"})
    tab.click("Save")
    tab.shows("it needs a whole number above 0")
    tab.fill({"Rules": "prefix ruled.\n--max retention.ms=1h\n\nprotect"})
    tab.audit()
    tab.confirm("Save", "Saved the policy ruled")
    assert "--prefix ruled. --max retention.ms=3600000 --protect" in millrace(cluster, "policies list")
    tab.revisit("policies", "ruled.old has retention.ms=")
    pictures(tab, "policies")

    tab.revisit("usage", "ruled.old")
    pictures(tab, "usage")
    tab.revisit("usage/policies", "ruled")
    expect(tab.rows).not_to_contain_text("ruled0 B")
    tab.revisit("usage/users", "User:")
    tab.shows("Each broker counts from its start")

    tab.go("policies")
    tab.click("Edit the policy ruled")
    expect(tab.field("Rules")).to_have_value("prefix ruled.\nmax retention.ms=3600000\nprotect")
    tab.fill({"Rules": "prefix ruled."})
    tab.confirm("Save", "Saved the policy ruled")
    tab.revisit("policies", "None")
    tab.click("Delete the policy ruled")
    tab.confirm("Delete", "Deleted the policy ruled")
    tab.revisit("policies", "No topic is limited")
    millrace(cluster, "topics delete ruled.old")


CASES = [a_policy_is_set_and_shows_its_violations_and_its_usage]
