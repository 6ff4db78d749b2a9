//! Versions that Millrace 0.4.0 has stored.

use super::*;

const KEY_FILE: &str = "syntax = \"proto3\"; // The key.\nmessage Key { string id = 1; }";
const KEY_RESPELLED: &str = "syntax = \"proto3\";\r\nmessage Key {\r\n string id = 1;\r\n}";
const EVENT_FILE: &str = "syntax = \"proto3\"; message Event { map<string, string> labels = 1; message Created {} message Cancelled {} }";

/// Appends version 1 of a subject. A record of 0.4.0 has a GUID, and one of another registry has none.
fn store(bench: &mut Bench, subject: &str, id: i32, mut value: Value, has_guid: bool) {
    value["id"] = id.into();
    if has_guid {
        value["guid"] = format!("{id:032x}").into();
    }
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1});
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
        let mut value =
            json!({"id": 2, "schema": "\"int\"", "metadata": {"properties": {"a": "b"}}});
        store(&mut bench, "a", 1, json!({"schema": "\"int\""}), has_guid);
        if has_guid {
            value["guid"] = format!("{:032x}", 2).into();
        }
        let key = r#"{"keytype":"SCHEMA","subject":"a","version":2}"#;
        bench.append((key.into(), Some(value.to_string().into())));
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
    assert_eq!(id_of(&mut bench, "c-value", &protobuf(EVENT_FILE)), 5);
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
