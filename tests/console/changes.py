"""Changes through the pages, each checked from outside the console."""
from playwright.sync_api import expect

from browser import Tab
from cluster import PASSWORD, Cluster
from messages import local_time


def a_topic_is_created_changed_and_deleted(tab: Tab, cluster: Cluster) -> None:
    tab.go("topics")
    tab.click("Create topic")
    tab.fill({"Name": "audit", "Partitions": "2", "Replication factor": "9", "Settings": "cleanup.policy=compact"})
    tab.click("Create")
    expect(tab.dialog.get_by_role("alert")).to_contain_text("9")
    tab.picture("create-topic")
    tab.fill({"Replication factor": "3"})
    tab.confirm("Create", "Created the topic audit")
    tab.click("Add partitions")
    tab.confirm("Add partitions", "audit has 3 partitions")
    tab.go("topics/audit/configuration")
    tab.click("Edit retention.ms")
    tab.fill({"New value": "3600000"})
    tab.shows("1 hour", "can permanently delete messages")
    tab.picture("edit-setting")
    tab.confirm("Save", "Saved retention.ms")
    tab.click("Reset cleanup.policy")
    tab.confirm("Reset", "Reset cleanup.policy")
    cluster.prints(["topics", "--describe", "--topic", "audit"],
                   "PartitionCount: 3", "retention.ms=3600000", without="compact")
    tab.click("Delete")
    tab.press(*"audi", "Enter")
    expect(tab.dialog.locator("input:invalid")).to_be_focused()
    tab.picture("delete-topic")
    tab.press("t")
    tab.confirm("Delete", "Deleted the topic audit")
    tab.titled("Topics")
    cluster.prints(["topics", "--list"], "orders", without="audit")


def settings_of_the_cluster_and_log_levels_change(tab: Tab, cluster: Cluster) -> None:
    tab.go("configuration?q=message.max")
    tab.click("Edit message.max.bytes")
    tab.fill({"New value": "2097152"})
    tab.confirm("Save", "Saved")
    tab.shows("2 MiBCluster")
    cluster.prints(["configs", "--describe", "--broker-defaults"], "message.max.bytes=2097152")
    tab.go("brokers/2/logging?q=root")
    tab.click("Edit root")
    tab.choose("New value", "WARN")
    tab.confirm("Save", "Saved root")
    cluster.prints(["configs", "--describe", "--broker-logger", "2"], "root=WARN")


def offsets_are_reset_after_a_preview(tab: Tab, cluster: Cluster) -> None:
    cluster.commit("mailer", 150, 20, 200)
    tab.go("groups/mailer?sort=lag&descending=true")
    expect(tab.column(6)).to_have_text(["180", "50", "0"])
    tab.click("Reset offsets")
    tab.choose("Reset to", "A time")
    tab.fill({"Time (local)": local_time(301)})
    tab.picture("reset")
    tab.click("Preview")
    tab.shows("Messages read again149", "Messages skipped80")
    tab.picture("reset-preview")
    assert cluster.committed("mailer") == [150, 20, 200]
    tab.confirm("Reset offsets", "Reset the offsets of 3 partitions")
    assert cluster.committed("mailer") == [101, 100, 100]
    tab.follow("101")
    expect(tab.rows.first).to_contain_text("303")
    tab.go("groups/mailer")
    tab.click("Delete")
    tab.fill({"Type “mailer” to confirm": "mailer"})
    tab.confirm("Delete", "Deleted the group mailer")
    cluster.prints(["groups", "--list"], "billing", without="mailer")


def users_and_acls_come_and_go(tab: Tab, cluster: Cluster) -> None:
    tab.go("users")
    tab.click("Create user")
    tab.fill({"Name": "reader", "Password": PASSWORD})
    tab.click("Create")
    tab.shows("The user reader exists")
    tab.picture("create-user")
    tab.fill({"Name": "carol"})
    tab.confirm("Create", "Saved the user carol")
    users = ["configs", "--describe", "--entity-type", "users"]
    cluster.prints(users, "carol")
    tab.click("Delete carol")
    tab.fill({"Type “carol” to confirm": "carol"})
    tab.confirm("Delete", "Deleted the user carol")
    cluster.prints(users, "reader", without="carol")

    tab.go("acls?q=carol")
    tab.click("Create ACL")
    tab.fill({"Principal": "User:carol", "Name": "ship"})
    tab.choose("Pattern", "Prefixed")
    tab.field("Read").check()
    tab.field("Write").check()
    tab.picture("create-acl")
    tab.audit()
    tab.confirm("Create", "Created 2 ACLs")
    tab.rows.filter(has_text="Write").get_by_role("button").click()
    tab.confirm("Delete", "Deleted the ACL")
    cluster.prints(["acls", "--list"],
                   "name=ship, patternType=PREFIXED", "User:carol, host=*, operation=READ", without="WRITE")


CASES = [a_topic_is_created_changed_and_deleted, settings_of_the_cluster_and_log_levels_change,
         offsets_are_reset_after_a_preview, users_and_acls_come_and_go]
