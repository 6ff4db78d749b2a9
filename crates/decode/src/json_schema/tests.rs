//! The stored text, the proofs of compatibility, and patterns with look-around.

use serde_json::{Value, json};

use crate::limits::{MAX_COMPARISON_DEPTH, MAX_COMPATIBILITY_STEPS};
use crate::{Definition, SchemaType};

fn define(text: &str) -> Definition {
    Definition::parse(SchemaType::Json, text, &[]).expect(text)
}

fn validated(schema: &Definition, value: &str) -> String {
    let outcome = schema.validate(None, &[&[0, 0, 0, 0, 1], value.as_bytes()].concat());
    outcome.map_or_else(|why| why.0, |()| "ok".to_owned())
}

fn verdict(reader: &Definition, writer: &Definition, is_lenient: bool) -> String {
    match reader.cannot_read(writer, is_lenient, &mut { MAX_COMPATIBILITY_STEPS }) {
        Ok(reasons) => reasons.into_iter().next().unwrap_or_else(|| "ok".to_owned()),
        Err(error) => error.to_string(),
    }
}

/// Each line has a wider schema, a narrower one, how the refusal of the narrower reader begins, and
/// a value that proves the refusal right. `frame` has `@` where the schemas stand.
fn check_widening(frame: &str, table: &str) {
    for line in table.lines() {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let schema =
            |cell: usize| format!(r#"{{"$schema":"2020-12",{}}}"#, frame.replace('@', cells[cell]));
        let [wide, narrow] = [0, 1].map(|cell| define(&schema(cell)));
        assert_eq!(verdict(&wide, &narrow, false), "ok", "{line}");
        let refusal = verdict(&narrow, &wide, false);
        assert!(refusal.starts_with(cells[2]), "{line}: {refusal}");
        assert_eq!(validated(&wide, cells[3]), "ok", "{line}");
        assert_ne!(validated(&narrow, cells[3]), "ok", "{line}");
    }
}

#[test]
fn unevaluated_keywords_close_objects_and_arrays() {
    let properties = r#""properties":{"a":{"type":"null"},"b":{}} | "properties":{"b":{}} | PROPERTY_REMOVED | {"a":null}
        "allOf":[{"properties":{"a":{"type":"null"}}}] | "allOf":[{}] | PROPERTY_REMOVED | {"a":null}
        "properties":{"a":{}} | "anyOf":[{},{"properties":{"a":{"const":1}}}] | PROPERTY_REMOVED | {"a":2}
        "if":{"required":["a"]},"then":{"properties":{"a":{},"b":{}}} | "if":{"required":["a"]},"then":{"properties":{"a":{}}} | PROPERTY_REMOVED | {"a":1,"b":1}
        "properties":{"a":{}},"if":{"required":["a"]},"else":{"properties":{"b":{}}} | "if":{"required":["a"]},"else":{"properties":{"b":{}}} | PROPERTY_REMOVED | {"a":1}
        "patternProperties":{"^a_":{"const":1},"^b_":{"const":2}} | "patternProperties":{"^a_":{"const":1}} | ADDITIONAL | {"b_":2}
        "additionalProperties":true | "title":"closed" | ADDITIONAL | {"a":1}"#;
    check_widening(r#""unevaluatedProperties":false,@"#, properties);
    let items = r#""prefixItems":[{},{"type":"null"}] | "prefixItems":[{}] | TYPE | [1,null]
        "contains":{"type":"number"} | "contains":{"type":"integer"} | TYPE | [1,1.5]"#;
    check_widening(r#""unevaluatedItems":false,@"#, items);
}

#[test]
fn conditions_and_other_keywords_may_only_widen() {
    let table = r#""title":"t" | "if":{"required":["a"]},"then":{"required":["b"]} | CONDITION_NARROWED at #/then | {"a":1}
        "if":{"minimum":5},"then":{"multipleOf":2} | "if":{"minimum":5},"then":{"multipleOf":4} | CONDITION | 6
        "if":{"type":"integer"},"then":{"minimum":5} | "if":{"type":"number"},"then":{"minimum":5} | CONDITION | 1.5
        "if":{"type":"number"},"else":false | "if":{"type":"integer"},"else":false | CONDITION_NARROWED at #/else | 1.5
        "enum":[1,2],"if":{"const":2},"then":{"minimum":2} | "enum":[1] | ENUM | 2
        "contains":{"type":"number"} | "contains":{"type":"integer"} | CONSTRAINT | [1.5]
        "contains":{"const":1},"minContains":1 | "contains":{"const":1},"minContains":2 | CONSTRAINT | [1]
        "contains":{"const":1},"minContains":0,"maxContains":1 | "contains":{"minimum":1},"minContains":0,"maxContains":1 | CONSTRAINT | [2,2]
        "propertyNames":{"maxLength":2} | "propertyNames":{"maxLength":1} | CONSTRAINT | {"ab":1}
        "propertyNames":{"maxLength":1} | "properties":{"a":{}},"additionalProperties":false | ADDITIONAL | {"b":1}
        "not":{"required":["a"],"properties":{"a":{"default":1}}} | "not":{"properties":{"a":{}}} | CONSTRAINT | {}
        "oneOf":[{"type":"null"},{"type":"integer"},{"type":"string"}] | "oneOf":[{"type":"null"},{"type":"integer"}] | SUM_TYPE | "a"
        "anyOf":[{"required":["a"]},{"required":["b"]}] | "oneOf":[{"required":["a"]},{"required":["b"]}] | ONE_OF_ALTERNATIVES_OVERLAP | {"a":1,"b":1}"#;
    check_widening("@", table);
}

#[test]
fn the_lenient_policy_allows_overlaps_but_no_other_types() {
    let events = |names: &[&str]| {
        let event = |name| json!({"type": "object", "required": [name]});
        define(&json!({"oneOf": Value::from_iter(names.iter().map(event))}).to_string())
    };
    let [two, three] = [events(&["a", "b"]), events(&["a", "b", "c"])];
    assert!(verdict(&three, &two, false).starts_with("ONE_OF_ALTERNATIVES_OVERLAP at #/oneOf/2"));
    assert_eq!(verdict(&three, &two, true), "ok");
    let map = |kind| define(&json!({"additionalProperties": {"type": kind}}).to_string());
    assert!(verdict(&map("string"), &map("integer"), true).starts_with("TYPE"));
    assert_eq!(verdict(&map("string"), &define("{}"), true), "ok");
}

#[test]
fn what_validation_cannot_check_is_still_compared() {
    for (frame, old, new) in [
        (r#""items":{"$ref":"http://json-schema.org/draft-0@/schema"}"#, "4", "7"),
        (r#""patternProperties":{"(a)\\1":{"const":@}}"#, "1", "2"),
        (
            r##""items":{"$dynamicRef":"#a"},"$defs":{"a":{"$dynamicAnchor":"a","const":@}}"##,
            "1",
            "2",
        ),
        (
            r##""$ref":"list","$defs":{"a":{"$dynamicAnchor":"a","const":@},
                "list":{"$id":"list","items":{"$dynamicRef":"#a"},"$defs":{"a":{"$dynamicAnchor":"a"}}}}"##,
            "1",
            "2",
        ),
    ] {
        let schema = |head, value| {
            define(&format!(r#"{{"$schema":"2020-12",{head}{}}}"#, frame.replace('@', value)))
        };
        let writer = schema(r#""minItems":1,"#, old);
        assert_eq!(verdict(&schema("", old), &writer, false), "ok", "{frame}");
        assert_ne!(verdict(&schema("", new), &writer, false), "ok", "{frame}");
    }
}

#[test]
fn large_schemas_get_another_event_within_the_steps() {
    let event = |kind: usize| {
        let properties =
            json!({"id": {"type": "string"}, "kind": {"const": kind}, format!("p{kind}"): {}});
        json!({"type": "object", "required": ["kind"], "properties": properties})
    };
    let condition =
        |kind: usize| json!({"if": {"properties": {"kind": {"const": kind}}}, "then": event(kind)});
    let union = |count| json!({"oneOf": Value::from_iter((0..count).map(event))});
    let conditions = |count| {
        let kinds = json!({"kind": {"enum": Vec::from_iter(0..count)}});
        let all = Value::from_iter((0..count).map(condition));
        json!({"type": "object", "required": ["kind"], "properties": kinds, "allOf": all})
    };
    for make in [&union as &dyn Fn(usize) -> Value, &conditions] {
        for (count, rest) in [(100, true), (25, false)] {
            let [old, new] = [count, count + 1].map(|count| {
                let mut schema = make(count);
                if !rest {
                    schema["$schema"] = json!("2020-12");
                    schema["unevaluatedProperties"] = json!(false);
                }
                define(&schema.to_string())
            });
            assert_eq!(verdict(&new, &old, false), "ok", "{count}");
            assert!(verdict(&old, &new, false).contains(" at #/"), "{count}");
        }
    }
}

#[test]
fn a_change_behind_many_references_leaves_the_stack_alone() {
    for link in [
        r#"{"properties":{"a":@}}"#,
        r#"{"anyOf":[@]}"#,
        r#"{"not":@}"#,
        r#"{"if":{},"then":@}"#,
        r#"{"dependentSchemas":{"a":@}}"#,
        r#"{"unevaluatedProperties":@}"#,
        r#"{"contains":@}"#,
    ] {
        let chain = |end: &str| {
            let links = (1..=MAX_COMPARISON_DEPTH + 9)
                .map(|next| link.replace('@', &format!(r##"{{"$ref":"#/x/{next}"}}"##)) + ",");
            let links = String::from_iter(links);
            define(&format!(r##"{{"$schema":"2020-12","$ref":"#/x/0","x":[{links}{end}]}}"##))
        };
        let [old, new] = [r#"{"minimum":1}"#, r#"{"maximum":1}"#].map(chain);
        assert_eq!(verdict(&old, &old, false), "ok", "{link}");
        assert!(verdict(&new, &old, false).contains("nests too deeply"), "{link}");
    }
}

#[test]
fn the_stored_text_is_the_one_that_jackson_prints() {
    let table = r#"{ "a": [1.50, 1e2, 0.0000001, 0.000001, -0, -0.0, 0e5, 12.5e1] } | {"a":[1.50,1E+2,1E-7,0.000001,0,0.0,0E+5,125]}
        {"a":"\u001f\/\u00e4\ud83d\ude00\u0008"} | {"a":"\u001F/ä😀\b"}
        {"b":1,"a":2,"b":3} | {"b":3,"a":2}
        {"a":[NaN,-INF,"NaN\"}"]}} and more | {"a":["NaN","-Infinity","NaN\"}"]}
        true, | true"#;
    for (text, stored) in table.lines().filter_map(|line| line.split_once(" | ")) {
        assert_eq!(define(text).text(), stored);
        assert_eq!(define(stored).text(), stored);
    }
    let schema = define(r#"{"～":1e2,"😀":2,"a":3}"#);
    assert_eq!(schema.normal_form(), r#"{"a":3,"😀":2,"～":1E+2}"#);
    assert_eq!(schema.legacy_identity(), r#"{"a":3,"～":1e2,"😀":2}"#);
}

#[test]
fn loose_schemas_are_accepted_as_at_confluent() {
    let table = r##"{"definitions":{"a":{"type":"text"},"b":{"$ref":"#/x"},"c":1}} | ok
        {"$ref":"#/$defs/a","definitions":{"a":{"type":"null"}}} | allows no integer
        {"allOf":[]} | ok
        {"oneOf":[]} | cannot check
        {"multipleOf":0} | cannot check
        {"minLength":-1} | cannot check"##;
    for (text, expected) in table.lines().filter_map(|line| line.split_once(" | ")) {
        let schema = define(text);
        assert!(validated(&schema, "1").contains(expected), "{text}");
        assert_eq!(schema.unchecked().is_some(), expected == "cannot check", "{text}");
    }
}

#[test]
fn patterns_look_ahead_and_behind() {
    for (pattern, matching, other) in [
        (r"^(?=.*[a-z])(?=.*\d).{4,}$", "1abc", "abcd"),
        (r"^(?!\s*$)", " a", "  "),
        ("^((?!ab).)*$", "äba", "äab"),
        ("(?<=ä|bc)d", "bcd", "cd"),
        ("(?<!^a+)b", "cab", "aab"),
        ("(?i)^(?=a(?!b(?<=AB)))", "Ac", "aB"),
        ("^(?<name>a)(?:(?=b)b|c){2}$", "abc", "abd"),
        ("(?<!^)(?!$)", "ab", "ä"),
        ("^[(?=]$", "=", "a"),
    ] {
        let schema = define(&json!({"pattern": pattern}).to_string());
        assert_eq!(validated(&schema, &json!(matching).to_string()), "ok", "{pattern}");
        assert!(
            validated(&schema, &json!(other).to_string()).contains("expected the pattern"),
            "{pattern}"
        );
    }
}

#[test]
fn look_around_takes_its_steps_from_the_record() {
    let long = json!("a".repeat(100_000) + "B1").to_string();
    for (pattern, expected) in [
        (r"^(?=.*[A-Z])(?=.*\d)(?!.*\s).{8,}$", "ok"),
        ("^((?!ab)(?<!b).)*$", "ok"),
        ("^((?!.*x).)*$", "too many steps"),
        ("(?<=x.*)y", "too many steps"),
        ("(?=(?=(?=.*x).*x).*x)", "too many steps"),
    ] {
        let found = validated(&define(&json!({"pattern": pattern}).to_string()), &long);
        assert!(found.contains(expected), "{pattern}: {found}");
    }
    assert!(define(&json!({"pattern": "(?=a)".repeat(600)}).to_string()).unchecked().is_some());
}
