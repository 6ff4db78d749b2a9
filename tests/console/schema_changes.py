"""Producing with a schema, and changing subjects. The command line and a stock consumer check what the pages did."""
import json, re, struct
from pathlib import Path
from typing import Any
from urllib.parse import quote

from confluent_kafka import TopicPartition
from playwright.sync_api import expect

from browser import Tab
from cluster import MARKUP, PATIENCE_S, Cluster, until
from operations import pictures
from processes import output_of
from single_broker import BINARY

ODD_SUBJECT = f":.eu:a/b c?d=%2F&e#f+ü {MARKUP}"
CENTS = {"name": "cents", "type": "int"}
CURRENCY = {"name": "currency", "type": "string"}
PARCELS = 'syntax = "proto3"; package post; message Letter { string to = 1; } message Parcel { int32 grams = 1; }'


def record(*fields: dict[str, str]) -> str:
    return json.dumps({"type": "record", "name": "Payment", "fields": fields})


def schemas(cluster: Cluster, *args: str, stdin: str = "", status: int = 0) -> str:
    return output_of(BINARY, "schemas", *args, "--bootstrap-server", cluster.address, stdin=stdin, status=status).strip()


def register(cluster: Cluster, subject: str, text: str, *options: str) -> bytes:
    """Returns the first five bytes of a key or value with this schema."""
    found = re.search(r"the id (\d+)", schemas(cluster, "register", subject, "-", *options, stdin=text))
    assert found
    return struct.pack(">bi", 0, int(found[1]))


def visit(tab: Tab, route: str, user: str = "admin") -> Tab:
    """Logs in at the console that uses the brokers' own registry."""
    other = tab.other(f"{tab.site.cluster.schemas_url}#/{route}")
    other.log_in(user)
    expect(other.button("Log out")).to_be_visible()
    other.settle()
    return other


def stored(cluster: Cluster, topic: str, count: int) -> list[tuple[bytes | None, bytes | None]]:
    consumer = cluster.consumer("check")
    consumer.assign([TopicPartition(topic, 0, 0)])
    read = [(message.key(), message.value()) for message in consumer.consume(count, PATIENCE_S)]
    consumer.close()
    return read


def post(tab: Tab, path: str, body: dict[str, Any], headers: dict[str, str] | None = None) -> str:
    """Calls the API with the tab's session. Returns the kind of the error, or "ok"."""
    return str(tab.page.evaluate("""async ([path, body, headers]) => {
        const answer = await fetch("api/" + path, { method: "POST", headers, body: JSON.stringify(body) });
        return (await answer.json()).error ?? "ok";
    }""", [path, body, {"X-Millrace-Console": "1"} if headers is None else headers]))


def audited(cluster: Cluster, user: str, change: str) -> None:
    def is_logged() -> bool:
        lines = [line for broker in cluster.brokers for line in Path(broker.folder, "output").read_text().splitlines()]
        return any(change in line and f"User:{user}" in line and "millrace-console" in line for line in lines)
    until(f"the audit log has '{change}'", is_logged)


def check(tab: Tab, *texts: str) -> None:
    tab.click("Check compatibility")
    tab.shows(*texts)


def produce_encodes_json_with_the_topics_schemas(first: Tab, cluster: Cluster) -> None:
    cluster.create("tills")
    tab = visit(first, "topics/tills")
    key = register(cluster, "tills-key", '"string"')
    old = register(cluster, "tills-value", record(CENTS))
    new = register(cluster, "tills-value", record(CENTS, CURRENCY | {"default": "EUR"}))
    tab.click("Produce")
    for label, chosen in (("Key schema", "tills-key"), ("Value schema", "tills-value"), ("Value version", "2")):
        expect(tab.field(label)).to_have_value(chosen)
    tab.fill({"Key": "ann", "Value": '{"cents": "many"}'})
    tab.click("Produce")
    tab.shows("The key does not fit version 1 of tills-key")
    tab.fill({"Key": '"ann"'})
    tab.click("Produce")
    tab.shows("The value does not fit version 2 of tills-value: at /cents: expected int")
    tab.dialog.get_by_text("Show the value schema").click()
    expect(tab.dialog.locator("details[open]")).to_contain_text('"default": "EUR"')
    expect(tab.dialog.locator(".banner.warn")).to_have_count(0)
    tab.audit()
    pictures(tab, "produce-schema")
    tab.fill({"Value": '{"cents": 21}'})
    tab.confirm("Produce", "Wrote offset 0")
    tab.shows('{"cents":21,"currency":"EUR"}')
    tab.click("Produce")
    tab.choose("Value version", "1")
    tab.fill({"Value": '{"cents": 21}'})
    tab.confirm("Produce", "Wrote offset 1")
    tab.click("Produce")
    tab.fill({"Key": '"ann"'})
    tab.dialog.get_by_label("Tombstone").check()
    tab.confirm("Produce", "Wrote offset 2")
    output_of(BINARY, "produce", "tills", "--bootstrap-server", cluster.address, "--key-schema", "latest",
              "--value-schema", "latest", stdin='"ann"\t{"cents": 21}\n')
    whole = (key + b"\x06ann", new + b"\x2a\x06EUR")
    assert stored(cluster, "tills", 4) == [whole, (None, old + b"\x2a"), (key + b"\x06ann", None), whole]


def produce_warns_before_text_goes_into_a_topic_with_a_subject(first: Tab, cluster: Cluster) -> None:
    cluster.create("memos")
    tab = visit(first, "topics/memos")
    warnings = tab.dialog.locator(".banner.warn")
    tab.click("Produce")
    tab.fill({"Key": "k", "Value": "before"})
    expect(warnings).to_have_count(0)
    tab.confirm("Produce", "Wrote offset 0")
    register(cluster, "memos-key", '"string"')
    register(cluster, "memos-value", record(CENTS))
    tab.click("Produce")
    tab.choose("Key schema", "None")
    tab.choose("Value schema", "None")
    expect(warnings).to_have_text([re.compile("This topic has the subject memos-value")])
    tab.fill({"Key": "k", "Value": "after"})
    expect(warnings).to_have_text([re.compile("memos-key"), re.compile("memos-value")])
    pictures(tab, "produce-warning")
    tab.confirm("Produce", "Wrote offset 1")
    tab.page.route("**/api/subjects/of-topic*", lambda route: route.abort())
    tab.click("Produce")
    expect(warnings).to_have_text([re.compile("The subjects of this topic are unknown")])

    first.go("topics/memos")
    first.click("Produce")
    first.shows("writes messages without a schema")
    expect(first.field("Value schema")).to_be_hidden()
    first.press("Escape")
    message = {"topic": "memos", "value": '{"cents": 1}', "value_subject": "memos-value"}
    assert post(first, "messages/produce", message) == "invalid"
    assert post(tab, "messages/produce", {"topic": "memos", "value": "{}", "value_version": 1}) == "invalid"
    assert post(tab, "messages/produce", message | {"value_message": "Payment"}) == "invalid"
    assert post(tab, "messages/produce", message | {"value_version": 2}) == "not_found"
    assert post(tab, "messages/produce", message) == "ok"
    read = stored(cluster, "memos", 3)
    assert read[:2] == [(b"k", b"before"), (b"k", b"after")] and read[2][0] is None, read


def produce_takes_another_subject_and_a_protobuf_message(first: Tab, cluster: Cluster) -> None:
    cluster.create("post")
    parcels = register(cluster, "post/items.proto", PARCELS, "--type", "protobuf")
    codes = register(cluster, "post-key", '{"type": "object", "required": ["zip"]}', "--type", "json")
    tab = visit(first, "topics/post")
    tab.click("Produce")
    tab.choose("Value schema", "Another subject")
    tab.fill({"Value subject": "missing", "Value": '{"grams": 5}'})
    tab.shows("Subject 'missing' not found")
    tab.fill({"Value subject": "post/items.proto", "Key": "{}"})
    expect(tab.field("Value message").locator("option")).to_have_text(["post.Letter", "post.Parcel"])
    tab.choose("Value message", "post.Parcel")
    tab.click("Produce")
    expect(tab.dialog.get_by_role("alert")).to_contain_text(re.compile("The key does not fit.*zip"))
    pictures(tab, "produce-protobuf")
    tab.fill({"Key": '{"zip": 150}'})
    tab.confirm("Produce", "Wrote offset 0")
    assert stored(cluster, "post", 1) == [(codes + b'{"zip":150}', parcels + b"\x02\x02\x08\x05")]


def a_version_is_registered_after_its_verdict(first: Tab, cluster: Cluster) -> None:
    tab = visit(first, "schemas")
    tab.click("Register a schema")
    tab.fill({"Subject": ODD_SUBJECT, "Schema": '{"type": "recrod"}'})
    check(tab, "recrod")
    tab.fill({"Schema": record(CENTS)})
    tab.click("Register")
    tab.shows("Check the compatibility first")
    check(tab, "The subject has no version to compare it with")
    assert ODD_SUBJECT not in schemas(cluster, "list")
    tab.confirm("Register", f"The schema is version 1 of {ODD_SUBJECT}")
    tab.titled(ODD_SUBJECT)
    tab.click("New version")
    check(tab, "This schema is version 1 already")
    tab.fill({"Schema": record(CENTS, CURRENCY)})
    expect(tab.dialog).not_to_contain_text("already")
    check(tab, "Not compatible at the level BACKWARD", "cannot read the records of version 1", "currency")
    tab.audit()
    pictures(tab, "register")
    tab.click("Register")
    tab.shows("Only a compatible schema can be saved")
    assert post(tab, "schemas/register", {"subject": ODD_SUBJECT, "type": "AVRO", "text": record(CENTS, CURRENCY)}) == "conflict"
    tab.fill({"Schema": record(CENTS, CURRENCY | {"default": "EUR"})})
    check(tab, "Compatible at the level BACKWARD")
    assert schemas(cluster, "list", ODD_SUBJECT) == "1"
    tab.confirm("Register", "The schema is version 2")
    tab.shows("Changes from version 1 to 2")
    pictures(tab, "odd-subject")
    assert '"default":"EUR"' in schemas(cluster, "get", ODD_SUBJECT)
    audited(cluster, "admin", "registered version 2 of the subject ':.eu:a/b c")


def a_subject_is_not_mistaken_for_its_name_in_another_context(first: Tab, cluster: Cluster) -> None:
    register(cluster, "rates", '"int"')
    for kind in ("string", "bytes"):
        register(cluster, ":.eu:rates", json.dumps(kind))
    tab = visit(first, "schemas/rates")
    tab.click("New version")
    tab.fill({"Schema": '"string"'})
    check(tab, "Not compatible")
    tab.go("schemas/rates?version=2")
    tab.shows("Version 2 not found")


def references_are_kept_and_edited_in_a_new_version(first: Tab, cluster: Cluster) -> None:
    def proto(subject: str, text: str, *options: str) -> None:
        register(cluster, subject, f'syntax = "proto3"; {text}', "--type", "protobuf", *options)

    def save(text: str, version: int, references: list[str]) -> None:
        tab.fill({"Schema": f'syntax = "proto3"; {text}'})
        check(tab, "Compatible at the level")
        tab.confirm("Register", f"version {version} of bills-value")
        tab.shows(f"Version{version}")
        expect(tab.rows).to_have_text(references)

    proto("lib/sum", "message Sum {}")
    proto("lib/sum", "message Sum { int32 cents = 1; }")
    proto("lib/tax", "message Tax {}")
    proto("bills-value", 'import "sum.proto"; message Bill { Sum sum = 1; }', "--reference", "sum.proto=lib/sum:1")
    tab = visit(first, "schemas/bills-value")
    tab.click("New version")
    expect(tab.field("Schema")).to_have_value(re.compile("Sum sum = 1;"))
    save('import "sum.proto"; message Bill { Sum sum = 1; int32 a = 2; }', 2, ["lib/sumsum.proto1"])
    tab.click("New version")
    tab.fill({"Reference version": "2"})
    tab.click("Add a reference")
    tab.field("Reference name").last.fill("tax.proto")
    tab.field("Reference subject").last.fill("lib/tax")
    pictures(tab, "references")
    save('import "sum.proto"; import "tax.proto"; message Bill { Sum sum = 1; }', 3, ["lib/sumsum.proto2", "lib/taxtax.proto1"])
    tab.click("New version")
    tab.button("Remove the reference").last.click()
    save('import "sum.proto"; message Bill { Sum sum = 1; }', 4, ["lib/sumsum.proto2"])
    tab.follow("lib/sum")
    tab.click("Delete version")
    tab.click("Delete")
    expect(tab.dialog.get_by_role("alert")).to_contain_text("references version 2")


def compatibility_levels_are_set_and_reset(first: Tab, cluster: Cluster) -> None:
    def set_level(button: str, choice: str, toast: str) -> None:
        tab.click(button)
        tab.choose("Level", choice)
        tab.confirm("Save", toast)

    register(cluster, "fees/a b", record(CENTS))
    tab = visit(first, "schemas/fees%2Fa%20b")
    set_level("Set compatibility", "NONE", "The level of fees/a b is NONE")
    tab.shows("CompatibilityNONE")
    assert [schemas(cluster, "level", "fees/a b"), schemas(cluster, "level")] == ["NONE", "BACKWARD"]
    tab.click("New version")
    tab.fill({"Schema": record(CURRENCY)})
    check(tab, "The level is NONE, so it was not compared")
    tab.click("Cancel")
    tab.go("schemas")
    set_level("Set default compatibility", "FULL", "The default level is FULL")
    tab.shows("The default compatibility is FULL")
    pictures(tab, "subjects")
    assert [schemas(cluster, "level", "fees/a b"), schemas(cluster, "level")] == ["NONE", "FULL"]
    tab.follow("fees/a b")
    tab.click("Set compatibility")
    expect(tab.field("Level")).to_have_value("NONE")
    pictures(tab, "level")
    tab.click("Cancel")
    for _ in range(2):
        set_level("Set compatibility", "Default (FULL)", "is the default, FULL")
        tab.shows("Default compatibilityFULL")
    # The registry would take a subject without a name for a whole context.
    for nameless in ("", ":.:", ":.eu:", ":.eu"):
        assert post(tab, "subjects/set-level", {"subject": nameless, "level": "NONE"}) == "invalid"
    assert post(tab, "subjects/set-level", {"subject": "fees/a b", "level": "SIDEWAYS"}) == "invalid"
    assert [schemas(cluster, "level", "fees/a b"), schemas(cluster, "level")] == ["FULL", "FULL"]
    schemas(cluster, "level", "--set", "BACKWARD")
    audited(cluster, "admin", "removed the level of the subject 'fees/a b'")


def versions_and_subjects_are_deleted_softly_and_then_permanently(first: Tab, cluster: Cluster) -> None:
    subject = ":.eu:old/a b-value"
    for kind in ("int", "long", "double"):
        register(cluster, subject, json.dumps(kind))
    tab = visit(first, "schemas/" + quote(subject, safe=""))
    choices = tab.field("Version").locator("option")
    assert post(tab, "schemas/delete", {"subject": subject, "version": 3, "deletion": "permanent"}) == "not_found"
    tab.click("Delete version")
    tab.confirm("Delete", f"Deleted version 3 of {subject}.")
    expect(choices).to_have_text(["Version 3 (deleted)", "Version 2", "Version 1"])
    assert schemas(cluster, "list", subject).split() == ["1", "2"]
    tab.audit()
    pictures(tab, "deleted-version")
    tab.click("Delete version permanently")
    tab.click("Delete permanently")
    expect(tab.dialog.locator("input:invalid")).to_have_count(1)
    pictures(tab, "delete-permanently")
    tab.fill({f"Type “{subject}” to confirm": subject})
    tab.confirm("Delete permanently", f"Deleted version 3 of {subject} permanently.")
    expect(choices).to_have_text(["Version 2", "Version 1"])
    tab.click("Delete subject")
    tab.confirm("Delete", f"Deleted the subject {subject}.")
    expect(choices).to_have_text(["Version 2 (deleted)", "Version 1 (deleted)"])
    tab.go("schemas?q=old/")
    tab.shows("No subjects match")
    tab.main.get_by_label("Only deleted").check()
    expect(tab.rows).to_contain_text([f"{subject}Avro2"])
    tab.follow(subject)
    tab.click("Delete subject permanently")
    tab.fill({f"Type “{subject}” to confirm": subject})
    tab.confirm("Delete permanently", f"Deleted the subject {subject} permanently.")
    tab.titled("Schemas")
    tab.go("schemas/" + quote(subject, safe=""))
    tab.shows("Not found")
    audited(cluster, "admin", f"deleted the subject '{subject}' permanently")


def topics_and_subjects_link_to_each_other_and_the_search_finds_subjects(first: Tab, cluster: Cluster) -> None:
    cluster.create("visits")
    for subject in (":.eu:visits-value", "visits-value", "visits-key", "visits-eu-value"):
        register(cluster, subject, '"string"')
    tab = visit(first, "topics/visits")
    expect(tab.main.locator("a[href^='#/schemas/']")).to_have_text(["visits-key", "visits-value", ":.eu:visits-value"])
    tab.audit()
    pictures(tab, "topic-subjects")
    tab.follow(":.eu:visits-value")
    tab.titled(":.eu:visits-value")
    tab.follow("visits")
    tab.titled("visits")
    tab.press("Control+k", *"VISITS-")
    expect(tab.dialog.get_by_role("option")).to_have_text(
        [f"{name}Subject" for name in ("visits-key", "visits-value", "visits-eu-value", ":.eu:visits-value")])
    tab.press(*"eu", "Enter")
    tab.titled("visits-eu-value")
    expect(tab.main.locator("a[href^='#/topics/']")).to_have_count(0)


def schema_changes_need_permissions_a_writable_console_and_its_own_page(first: Tab, cluster: Cluster) -> None:
    subject = "payments-value"
    register(cluster, subject, '"int"')
    register(cluster, "payroll-value", '"int"')
    schema = {"subject": subject, "type": "AVRO", "text": '"long"'}
    changes: dict[str, dict[str, Any]] = {
        "schemas/register": schema, "subjects/set-level": {"subject": subject, "level": "FULL"},
        "subjects/set-default-level": {"level": "BACKWARD"}, "schemas/delete": {"subject": subject, "version": 1},
        "subjects/delete": {"subject": subject}}
    admin = visit(first, "schemas")
    reader = visit(first, f"schemas/{subject}", "reader")
    guest = first.other(f"{cluster.open_url}#/schemas/{subject}")
    for tab in (reader, guest):
        for name in ("New version", "Set compatibility", "Delete subject", "Delete version"):
            expect(tab.button(name)).to_be_disabled()
        tab.go("schemas")
        expect(tab.button("Set default compatibility")).to_be_disabled()
    expect(guest.button("Register a schema")).to_be_disabled()
    for path, body in changes.items():
        assert [post(reader, path, body), post(guest, path, body), post(admin, path, body, {})] == ["denied", "read_only", "guard"], path
    assert post(reader, "schemas/check", schema) == "ok"
    assert post(reader, "schemas/check", schema | {"subject": "payroll-value"}) == "denied"
    reader.press("Control+k", *"pay")
    expect(reader.dialog.get_by_role("option")).to_have_text(["paymentsTopic", "payments-valueSubject"])
    assert post(admin, "schemas/register", schema | {"text": '"long"' + " " * (2 << 20)}) == "invalid"
    assert post(admin, "schemas/register", schema | {"text": " " * (4 << 20)}) == "too_large"
    assert schemas(cluster, "list", subject) == "1"
    for path, body in changes.items():
        assert post(admin, path, body) == "ok", path


CASES = [produce_encodes_json_with_the_topics_schemas, produce_warns_before_text_goes_into_a_topic_with_a_subject,
         produce_takes_another_subject_and_a_protobuf_message, a_version_is_registered_after_its_verdict,
         a_subject_is_not_mistaken_for_its_name_in_another_context,
         references_are_kept_and_edited_in_a_new_version, compatibility_levels_are_set_and_reset,
         versions_and_subjects_are_deleted_softly_and_then_permanently,
         topics_and_subjects_link_to_each_other_and_the_search_finds_subjects,
         schema_changes_need_permissions_a_writable_console_and_its_own_page]
