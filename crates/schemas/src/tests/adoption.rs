//! Topics that another registry has written.

use super::*;

/// Keys and values. Version 2 of `a` has a tombstone in another spelling, and the highest id.
const FOREIGN: [(&str, Option<&str>); 10] = [
    (r#"{"keytype":"NOOP","magic":0}"#, None),
    (
        r#"{"subject":"a","version":1,"magic":1,"keytype":"SCHEMA"}"#,
        Some(r#"{"id":3,"schema":"{\"type\": \"int\"}"}"#),
    ),
    (
        r#"{"subject":"a","version":2,"magic":1,"keytype":"SCHEMA"}"#,
        Some(r#"{"id":9,"schema":"\"long\"","deleted":true}"#),
    ),
    (r#"{"keytype":"SCHEMA","subject":"a","version":2,"magic":1}"#, None),
    (
        r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}"#,
        Some(r#"{"id":3,"schema":"{"}"#),
    ),
    (r#"{"keytype":"CONFIG","subject":"a","magic":0}"#, Some(r#"{"compatibilityLevel":"NONE"}"#)),
    (r#"{"keytype":"CONFIG","subject":"a","magic":0}"#, Some("")),
    (
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
        Some(r#"{"compatibilityLevel":"FULL","compatibilityGroup":"g"}"#),
    ),
    (r#"{"keytype":"EXPORTER"}"#, Some("{}")),
    ("no JSON", Some("")),
];

#[test]
fn what_is_deleted_in_an_adopted_topic_stays_deleted_and_keeps_its_id() {
    let mut bench = Bench::default();
    for (key, value) in FOREIGN {
        bench.append((key.into(), value.map(Vec::from)));
    }
    bench.handle(Input::Loaded);
    bench.compact();
    assert_eq!(bench.call("GET /subjects/a/versions?deleted=true"), json!([1]));
    assert_eq!(bench.call("GET /config/a?defaultToGlobal=true")["compatibilityLevel"], "FULL");
    assert_eq!(bench.register("a", "\"int\"")["id"], 3);
    assert_eq!(bench.call("GET /schemas/ids/3?subject=b")["schema"], "{");
    assert_eq!(bench.register("c", "\"float\"")["id"], 10);
    bench.call("DELETE /subjects/a/versions/1");
    bench.call("DELETE /subjects/a/versions/1?permanent=true");
    bench.compact();
    assert_eq!(bench.call("GET /subjects?deleted=true"), json!(["b", "c"]));
}

#[test]
fn a_survey_names_all_that_would_not_work() {
    let mut survey = Survey::default();
    for (offset, (key, value)) in (0..).zip(FOREIGN) {
        survey.read(offset, Some(key.as_bytes()), value.map(str::as_bytes));
    }
    assert_eq!(survey.finish(), (2, 2));
    let wanted = json!([
        "~EXPORTER",
        "~offset 9",
        "~compatibilityGroup",
        "~has the id 3",
        "~Version 1 of 'b' is served"
    ]);
    assert!(has(&json!(survey.problems), &wanted), "{:?}", survey.problems);
}

#[test]
fn the_id_of_an_unreadable_version_stays_taken() {
    let mut bench = Bench::default();
    let value = r#"{"id":5,"schemaType":"XML","schema":"<a/>"}"#;
    bench.append((FOREIGN[1].0.into(), Some(value.into())));
    assert_eq!(bench.register("a", "\"int\"")["id"], 6);
}

#[test]
fn a_survey_names_a_level_without_a_version_and_a_rule_that_needs_keys() {
    let mut survey = Survey::default();
    let mut read =
        |key: &str, value: &str| survey.read(0, Some(key.as_bytes()), Some(value.as_bytes()));
    for subject in ["a", "gone", "__millrace"] {
        read(
            &json!({"keytype": "CONFIG", "subject": subject}).to_string(),
            r#"{"compatibilityLevel":"NONE"}"#,
        );
    }
    read(
        FOREIGN[1].0,
        r#"{"id":1,"schema":"\"int\"","ruleSet":{"domainRules":[{"type":"ENCRYPT"}]}}"#,
    );
    survey.finish();
    assert!(
        has(&json!(survey.problems), &json!(["~'gone' has no version", "~encrypts"])),
        "{:?}",
        survey.problems
    );
}

#[test]
fn a_survey_names_inherited_settings_and_changes_that_are_refused_here() {
    let decimal =
        |scale| json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale});
    let loose = json!({"type": "record", "name": "L", "fields": [{"name": "a", "type": "string", "default": null}]});
    let versions = [
        ("fine", 1, json!("int")),
        ("fine", 2, json!("long")),
        ("inherits", 1, json!("string")),
        ("loose", 1, loose),
        ("scale", 1, decimal(2)),
        ("scale", 2, decimal(3)),
    ];
    let mut survey = Survey::default();
    let mut read = |key: Value, value: Value| {
        survey.read(0, Some(key.to_string().as_bytes()), Some(value.to_string().as_bytes()));
    };
    read(json!({"keytype": "CONFIG"}), json!({"compatibilityLevel": "BACKWARD_TRANSITIVE"}));
    read(json!({"keytype": "CONFIG", "subject": "inherits"}), json!({"normalize": true}));
    for (id, (subject, version, schema)) in (1..).zip(versions) {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version});
        read(key, json!({"id": id, "schema": schema.to_string()}));
    }
    survey.finish();
    let wanted = json!([
        "~'inherits' inherits the compatibility \"BACKWARD_TRANSITIVE\" here",
        "~Version 1 of 'loose' is served, but its next version",
        "~Version 2 of 'scale' is served, but a change like that from version 1 is refused",
    ]);
    assert!(has(&json!(survey.problems), &wanted), "{:?}", survey.problems);
}
