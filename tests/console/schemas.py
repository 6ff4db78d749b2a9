"""The subjects of the cluster's own registry."""
import json

from playwright.sync_api import expect

from browser import Tab
from cluster import MARKUP, Cluster
from operations import pictures
from processes import output_of
from single_broker import BINARY

ODD_SUBJECT = "shop/money?.proto"


def subjects_show_their_versions_and_differences(tab: Tab, cluster: Cluster) -> None:
    def register(subject: str, text: str, *options: str) -> None:
        output_of(BINARY, "schemas", "register", subject, "-", *options, "--bootstrap-server", cluster.address, stdin=text)

    tab.go("schemas")
    tab.shows("No subjects")
    fields = [{"name": name, "type": "int"} for name in ("order", "customer", "shop", "till", "cents")]
    wider = [{"name": "order", "type": "long"}, *fields[1:]]
    for version in (fields, wider, [*wider, {"name": "city", "type": "string", "default": MARKUP}]):
        register("orders-value", json.dumps({"type": "record", "name": "Order", "fields": version}))
    register(ODD_SUBJECT, "message Money {}", "--type", "protobuf")
    register("refunds-value", 'import "money.proto";', "--type", "protobuf", "--reference", f"money.proto={ODD_SUBJECT}:1")
    tab.go("schemas")
    expect(tab.rows).to_have_text(["orders-valueAvro33", "refunds-valueProtobuf15", f"{ODD_SUBJECT}Protobuf14"])
    tab.follow("orders-value")
    tab.shows("Default compatibilityBACKWARD", "Changes from version 2 to 3", "unchanged lines")
    expect(tab.main.locator("ins")).to_contain_text("<img src=x")
    expect(tab.main.locator("del")).to_have_count(0)
    tab.choose("Compare with", "Version 1")
    expect(tab.main.locator("del")).to_have_text('− "type": "int"')
    tab.audit()
    pictures(tab, "subject")
    tab.choose("Version", "Version 2")
    expect(tab.main.locator("ins")).to_have_text(['+ "type": "long"'])
    tab.go("schemas/refunds-value")
    tab.follow(ODD_SUBJECT)
    tab.shows("message Money {}")
    tab.go("schemas/missing")
    tab.shows("Not found")

    reader = tab.other(cluster.url + "#/schemas")
    reader.log_in("reader")
    expect(reader.column(1)).to_have_text(["orders-value"])
    reader.go("schemas/refunds-value")
    reader.shows("Access denied")


CASES = [subjects_show_their_versions_and_differences]
