//! Versions that earlier releases have stored.

use super::*;

const KEY_FILE: &str = "syntax = \"proto3\"; // The key.\nmessage Key { string id = 1; }";
const KEY_RESPELLED: &str = "syntax = \"proto3\";\r\nmessage Key {\r\n string id = 1;\r\n}";
const EVENT_FILE: &str = "syntax = \"proto3\"; message Event { map<string, string> labels = 1; message Created {} message Cancelled {} }";
const EVENT_REORDERED: &str = "syntax = \"proto3\"; message Event { message Created {} message Cancelled {} map<string, string> labels = 1; }";

/// Appends the next version of a subject. A record of 0.4.0 has a GUID, and one of another registry has none.
fn store(bench: &mut Bench, subject: &str, id: i32, mut value: Value, has_guid: bool) {
    let latest = bench.call(&format!("GET /subjects/{subject}/versions/latest"));
    let version = latest["version"].as_i64().unwrap_or(0) + 1;
    value["id"] = id.into();
    if has_guid {
        value["guid"] = format!("{id:032x}").into();
    }
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version});
    bench.append((key.to_string().into(), Some(value.to_string().into())));
}

fn protobuf(text: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": text})
}

fn id_of(bench: &mut Bench, subject: &str, body: &Value) -> Value {
    bench.call(&format!("POST /subjects/{subject}/versions {body}"))["id"].clone()
}

#[test]
fn a_text_keeps_the_id_that_it_had_in_its_subject() {
    let stored = json!({"schemaType": "JSON", "schema": r#"{"type":"object","title":"T"}"#});
    let respelled = json!({"schemaType": "JSON", "schema": r#"{"title":"T","type":"object"}"#});
    for has_guid in [true, false] {
        let mut bench = Bench::default();
        store(&mut bench, "old-value", 1, stored.clone(), has_guid);
        assert_eq!(id_of(&mut bench, "old-value", &respelled), 1);
        assert_eq!(id_of(&mut bench, "new-value", &respelled), 2);
        assert_eq!(id_of(&mut bench, "old-value", &respelled), 1);
    }
}

#[test]
fn only_a_version_of_the_release_is_found_with_any_metadata_before_an_exact_one() {
    for (has_guid, wanted) in [(true, 2), (false, 1)] {
        let mut bench = Bench::default();
        store(&mut bench, "a", 1, json!({"schema": "\"int\""}), has_guid);
        let value = json!({"schema": "\"int\"", "metadata": {"properties": {"a": "b"}}});
        store(&mut bench, "a", 2, value, has_guid);
        assert_eq!(bench.register("a", "\"int\"")["id"], wanted);
    }
}

#[test]
fn the_keys_of_a_new_topic_get_the_id_of_the_equal_keys_of_an_old_one() {
    let mut bench = Bench::default();
    store(&mut bench, "old-key", 1, protobuf(KEY_FILE), true);
    for subject in ["new-key", "new-key", "newer-key"] {
        bench.compact();
        assert_eq!(id_of(&mut bench, subject, &protobuf(KEY_RESPELLED)), 1);
    }
    assert_eq!(id_of(&mut bench, "other-key", &protobuf(&KEY_FILE.replace("id", "name"))), 2);
    assert_eq!(bench.call("GET /v1/conflicts"), json!([]));
}

#[test]
fn ids_that_can_harm_are_listed_until_the_advice_is_followed() {
    let mut bench = Bench::default();
    store(&mut bench, "a-key", 1, protobuf(KEY_FILE), true);
    store(&mut bench, "b-key", 2, protobuf(KEY_RESPELLED), true);
    store(&mut bench, "c-value", 3, protobuf(EVENT_FILE), true);
    store(&mut bench, "d-value", 4, protobuf(&format!("{KEY_FILE}\n")), true);
    let wanted = json!([
        {"subject": "b-key", "id": 2, "sameAs": {"subject": "a-key", "id": 1}},
        {"subject": "c-value", "version": 1, "ambiguousMessage": "Event"},
    ]);
    let conflicts = bench.call("GET /v1/conflicts");
    assert!(has(&conflicts, &wanted), "{conflicts}");
    assert_eq!(id_of(&mut bench, "b-key", &protobuf(KEY_FILE)), 2);
    assert_eq!(id_of(&mut bench, "c-value", &protobuf(EVENT_FILE)), 3);
    bench.call("DELETE /subjects/c-value/versions/1");
    assert_eq!(id_of(&mut bench, "c-value", &protobuf(EVENT_REORDERED)), 5);
    assert_eq!(bench.call("GET /schemas/ids/3")["schema"], EVENT_FILE);
    assert!(has(&bench.call("GET /v1/conflicts"), &json!([wanted[0]])));
}

#[test]
fn a_version_with_metadata_is_found_by_the_guids_of_both_registries() {
    let mut bench = Bench::default();
    let value = json!({"schema": "\"int\"", "metadata": {"properties": {"owner": "shop"}}});
    store(&mut bench, "a", 1, value, false);
    let confluent = schema::digest("\"int\"\u{1}ownershop");
    let legacy = schema::digest("\"int\"\u{1}{\"properties\":{\"owner\":\"shop\"}}");
    for _ in 0..2 {
        for guid in [confluent, legacy] {
            let answer = bench.call(&format!("GET /schemas/guids/{guid:032x}"));
            assert_eq!(answer["guid"], SchemaId::Guid(confluent).to_string());
        }
        bench.call("DELETE /subjects/a/versions/1");
        bench.compact();
    }
}

#[test]
fn two_versions_whose_canonical_texts_are_equal_today_keep_their_ids() {
    let record = |kind: Value| json!({"type": "record", "name": "R", "fields": [{"name": "a", "type": kind}]});
    let schemas = [record(json!("int")), record(json!({"type": "int", "doc": "x"}))];
    let mut bench = Bench::default();
    let first = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}"#;
    store(&mut bench, "a", 1, json!({"schema": first}), true);
    store(&mut bench, "a", 2, json!({"schema": schemas[1].to_string()}), true);
    for (id, schema) in (1..).zip(schemas) {
        assert_eq!(bench.register("a", &format!("{schema:#}"))["id"], id);
    }
}

#[test]
fn a_later_version_in_a_subject_of_the_release_is_found_in_any_spelling() {
    let file = "syntax = \"proto3\"; package p; message Key { string id = 1; Key next = 2; }";
    let qualified = protobuf(&file.replace("Key next", ".p.Key next"));
    let mut bench = Bench::default();
    store(
        &mut bench,
        "old-value",
        1,
        protobuf("syntax = \"proto3\"; package p; message Key {}"),
        true,
    );
    for subject in ["old-value", "new-value"] {
        assert_eq!(id_of(&mut bench, subject, &protobuf(file)), 2);
    }
    bench.compact();
    assert_eq!(id_of(&mut bench, "old-value", &qualified), 2);
    assert_eq!(id_of(&mut bench, "new-value", &qualified), 3);
}

#[test]
fn a_respelling_finds_an_adopted_version_only_with_the_same_indexes() {
    let entry =
        "message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }";
    let event = |parts: [&str; 2]| {
        let inner = parts.join(" ");
        protobuf(&format!(
            "syntax = \"proto3\"; message Event {{ repeated LabelsEntry labels = 1; {inner} }}"
        ))
    };
    let nested = "message Created {} message Cancelled {}";
    let mut bench = Bench::default();
    store(&mut bench, "a", 1, protobuf(EVENT_FILE), false);
    assert_eq!(id_of(&mut bench, "a", &event([nested, entry])), 1);
    assert_eq!(id_of(&mut bench, "a", &event([entry, nested])), 2);
}

#[test]
fn a_file_of_the_release_keeps_its_id_in_another_subject_and_after_a_soft_deletion() {
    let mut bench = Bench::default();
    let guid = format!("{:032x}", schema::digest(KEY_FILE));
    store(
        &mut bench,
        "a",
        1,
        json!({"schemaType": "PROTOBUF", "schema": KEY_FILE, "guid": guid}),
        false,
    );
    assert_eq!(id_of(&mut bench, "b", &protobuf(KEY_FILE)), 1);
    bench.call("DELETE /subjects/a");
    assert_eq!(id_of(&mut bench, "a", &protobuf(KEY_RESPELLED)), 1);
    assert_eq!(id_of(&mut bench, "c", &protobuf(KEY_RESPELLED)), 2);
}

#[test]
fn versions_that_0_5_0_stored_before_its_upgrade_was_finalized_keep_their_ids() {
    let documented =
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":{"type":"int","doc":"x"}}]}"#;
    let mut bench = Bench::default();
    for (subject, id, mut stored) in
        [("a", 1, protobuf(KEY_FILE)), ("b", 2, json!({"schema": documented}))]
    {
        stored["millraceOrigin"] = "legacy".into();
        store(&mut bench, subject, id, stored, true);
    }
    bench.compact();
    assert_eq!(id_of(&mut bench, "a", &protobuf(KEY_RESPELLED)), 1);
    assert_eq!(bench.register("b", documented)["id"], 2);
}

/// The descriptor of `edition = "2023"; message M { bool b = 1; }`.
const EDITION: &str = "Ig4KAU0SCQoBYhgBIAEoCGIIZWRpdGlvbnNw6Ac=";
/// What release 0.5.0 stored for [`EDITION`].
const EDITION_AS_PROTO2: &str = "\nmessage M {\n  optional bool b = 1;\n}\n";

#[test]
fn an_edition_that_was_stored_as_proto2_keeps_its_id_until_it_is_deleted() {
    for origin in [json!("registered"), Value::Null] {
        let mut bench = Bench::default();
        let mut stored = protobuf(EDITION_AS_PROTO2);
        stored["millraceOrigin"] = origin;
        store(&mut bench, "old-value", 1, stored, true);
        assert_eq!(id_of(&mut bench, "old-value", &protobuf(EDITION)), 1);
        assert_eq!(id_of(&mut bench, "new-value", &protobuf(EDITION)), 2);
        assert!(has(&bench.call("GET /schemas/ids/2"), &json!({"schema": "~edition = \"2023\";"})));
        bench.call("DELETE /subjects/old-value/versions/1");
        assert_eq!(id_of(&mut bench, "old-value", &protobuf(EDITION)), 2);
    }
    let mut bench = Bench::default();
    assert_eq!(id_of(&mut bench, "old-key", &protobuf(EDITION_AS_PROTO2)), 1);
    assert_eq!(id_of(&mut bench, "new-key", &protobuf(EDITION)), 1);
}

#[test]
fn a_new_edition_waits_until_the_upgrade_is_finalized() {
    let mut bench = Bench { is_upgrading: true, ..Bench::default() };
    store(&mut bench, "old", 1, protobuf(EDITION_AS_PROTO2), true);
    assert_eq!(id_of(&mut bench, "old", &protobuf(EDITION)), 1);
    let refusal = bench.call(&format!("POST /subjects/new/versions {}", protobuf(EDITION)));
    assert!(has(&refusal, &json!({"message": "~finalize the upgrade"})), "{refusal}");
}

#[test]
fn a_lone_cr_ends_a_comment_only_in_a_new_text() {
    let mut bench = Bench::default();
    assert_eq!(id_of(&mut bench, "a", &protobuf(KEY_FILE)), 1);
    assert_eq!(id_of(&mut bench, "b", &protobuf(&KEY_FILE.replace('\n', "\r"))), 1);
    store(&mut bench, "old", 2, protobuf(&KEY_FILE.replace("The key", "The\rkey")), true);
    assert_eq!(id_of(&mut bench, "old", &protobuf(KEY_FILE)), 2);
}

/// `release_0_4_0.jsonl` has the records that release 0.4.0 wrote to `_schemas`, and then calls with its answers.
#[test]
fn the_topic_of_the_release_gives_the_answers_of_the_release() {
    let mut bench = Bench::default();
    for line in include_str!("release_0_4_0.jsonl").lines() {
        let line: Value = line.parse().unwrap();
        let Some(call) = line["call"].as_str() else {
            bench.append((line["key"].to_string().into(), Some(line["value"].to_string().into())));
            continue;
        };
        let answer = bench.call(call);
        assert!(has(&answer, &line["answer"]), "{line}: {answer}");
    }
    assert_eq!(bench.call("GET /schemas/ids/1?fetchMaxId=true")["maxId"], 9);
}
