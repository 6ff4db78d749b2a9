//! The checks of produced records.

use std::sync::Arc;

use millrace_model::{SchemaChecks, SubjectStrategy};
use millrace_protocol::batch::{BatchBuilder, RecordHeader, RecordSet};
use millrace_protocol::compression::Compression;

use super::*;
use crate::validation::{BatchCheck, Halt, KnownSchema, Turn};

/// The schema with the id 1, under `t-value`, `n.R` and `u-n.R`.
const SCHEMA: &str = r#"{"type":"record","name":"n.R","fields":[{"name":"a","type":"boolean"}]}"#;
const FITS: &[u8] = &[0, 0, 0, 0, 1, 1];
const CONTENTS: SchemaChecks = SchemaChecks {
    key: None,
    value: Some(SubjectStrategy::Topic),
    content: true,
    plain_json: false,
};
const TURN: Turn<'_> = Turn { is_late: &|| true, max_content_bytes: limits::INLINE_CONTENT_BYTES };

/// Checks a batch with a null record, and one whose key and value are `bytes`. Returns the refusal of the second.
fn refusal(topic: &str, checks: SchemaChecks, has_header: bool, bytes: &[u8]) -> String {
    let mut bench = Bench::default();
    let [version, ..] = ["t-value", "n.R", "u-n.R"].map(|subject| bench.register(subject, SCHEMA));
    let guid = schema::parse_guid(version["guid"].as_str().unwrap()).unwrap();
    let named = [&[1][..], &guid.to_be_bytes()].concat();
    let header =
        has_header.then_some(RecordHeader { key: b"__value_schema_id", value: Some(&named) });
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(0), None, None, &[]);
    batch.push(Timestamp(0), Some(bytes), Some(bytes), header.as_slice());
    let batch = batch.build().unwrap();
    let mut check = BatchCheck::new(topic, checks);
    loop {
        match check.run(&RecordSet::of_batch(&batch, 0).unwrap(), &|_| None, TURN) {
            Ok(()) => return "none".to_owned(),
            Err(Halt::Late) => {}
            Err(Halt::Refused(index, why)) => return format!("{index}: {why}"),
            Err(Halt::Needs(wanted)) => match bench.ask(&wanted.question()) {
                Reply::Sources(sources) => {
                    check.supply(wanted, Some(Arc::new(KnownSchema::parse(sources))))
                }
                _ => check.supply(wanted, None),
            },
        }
    }
}

#[test]
fn a_record_passes_only_with_a_schema_of_its_subject() {
    let by = |strategy| SchemaChecks { value: Some(strategy), ..SchemaChecks::default() };
    let ids = by(SubjectStrategy::Topic);
    let contents = SchemaChecks { content: true, ..ids };
    for (topic, checks, has_header, bytes, wanted) in [
        ("t", contents, false, FITS, "none"),
        ("t", contents, true, &[1], "none"),
        ("t", ids, false, &FITS[..5], "none"),
        ("t", contents, false, &FITS[..5], "1: The value does not fit the schema 1"),
        ("t", ids, false, b"", "1: The value names no schema"),
        ("t", ids, false, &[0, 0, 0, 0, 2], "registry does not have"),
        ("u", ids, true, FITS, "subject 'u-value'"),
        ("t", SchemaChecks { key: ids.value, ..ids }, false, FITS, "subject 't-key'"),
        ("x", by(SubjectStrategy::Record), false, FITS, "none"),
        ("u", by(SubjectStrategy::TopicRecord), false, FITS, "none"),
        ("t", by(SubjectStrategy::TopicRecord), false, FITS, "subject 't-n.R'"),
    ] {
        let found = refusal(topic, checks, has_header, bytes);
        assert!(found.contains(wanted), "{found}, not {wanted}");
    }
}

#[test]
fn a_short_turn_does_not_begin_a_large_json_record() {
    let mut bench = Bench::default();
    bench.call(r#"POST /subjects/t-value/versions {"schemaType":"JSON","schema":"{}"}"#);
    let schema = known(&mut bench, 1);
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(0), None, Some(&[&FITS[..5], &[b'x'; 10_000]].concat()), &[]);
    let batch = batch.build().unwrap();
    let records = RecordSet::of_batch(&batch, 0).unwrap();
    let mut check = BatchCheck::new("t", CONTENTS);
    let mut run = |turn| check.run(&records, &|_| Some(schema.clone()), turn);
    assert_eq!(run(TURN), Err(Halt::Late));
    assert!(matches!(
        run(Turn { max_content_bytes: usize::MAX, ..TURN }),
        Err(Halt::Refused(0, _))
    ));
}

#[test]
fn a_batch_asks_for_each_schema_once_also_if_none_is_cached() {
    let mut bench = Bench::default();
    bench.register("t-value", "\"int\"");
    bench.register("t-value", "\"long\"");
    let mut batch = BatchBuilder::compressed(Compression::None);
    for id in [1, 2, 1, 2] {
        batch.push(Timestamp(0), None, Some(&[0, 0, 0, 0, id, 0]), &[]);
    }
    let batch = batch.build().unwrap();
    let records = RecordSet::of_batch(&batch, 0).unwrap();
    let mut check = BatchCheck::new("t", CONTENTS);
    for id in [1, 2] {
        let Err(Halt::Needs(wanted)) = check.run(&records, &|_| None, TURN) else { panic!("{id}") };
        check.supply(wanted, Some(known(&mut bench, id)));
    }
    assert_eq!(check.run(&records, &|_| None, TURN), Ok(()));
}

#[test]
fn plain_json_passes_by_a_cached_schema_and_is_refused_only_by_the_latest() {
    let mut bench = Bench::default();
    let version = |bench: &mut Bench, kind: &str| {
        let schema = format!(r#"{{"type":"{kind}"}}"#);
        let body = serde_json::json!({"schemaType": "JSON", "schema": schema});
        bench.call(&format!("POST /subjects/t-value/versions {body}"));
    };
    version(&mut bench, "integer");
    let cached = known(&mut bench, 1);
    version(&mut bench, "number");
    let retain = RecordHeader { key: b"mqtt.retain", value: Some(b"true") };
    for (topic, value, header, questions, verdict) in [
        ("t", "7", None, 0, "passed"),
        ("t", "7.5", None, 1, "passed"),
        ("t", "\"7\"", None, 1, "does not fit the latest schema of the subject 't-value'"),
        ("t", "seven", None, 1, "does not fit"),
        ("t", "", None, 1, "does not fit"),
        ("t", "", Some(retain), 0, "passed"),
        ("u", "7.5", None, 1, "'u-value', which has no schema"),
    ] {
        let mut batch = BatchBuilder::compressed(Compression::None);
        batch.push(Timestamp(0), None, Some(value.as_bytes()), header.as_slice());
        let batch = batch.build().unwrap();
        let records = RecordSet::of_batch(&batch, 0).unwrap();
        let checks = SchemaChecks { content: false, plain_json: true, ..CONTENTS };
        let mut check = BatchCheck::new(topic, checks);
        let mut asked = 0;
        let found = loop {
            match check.run(&records, &|_| Some(cached.clone()), TURN) {
                Err(Halt::Needs(wanted)) => {
                    asked += 1;
                    let schema = match bench.ask(&wanted.question()) {
                        Reply::Sources(sources) => Some(Arc::new(KnownSchema::parse(sources))),
                        _ => None,
                    };
                    check.supply(wanted, schema);
                }
                Ok(()) => break "passed".to_owned(),
                Err(halt) => break format!("{halt:?}").replace('\\', ""),
            }
        };
        assert!(found.contains(verdict) && asked == questions, "{value}: {asked}, {found}");
    }
}

fn known(bench: &mut Bench, id: u32) -> Arc<KnownSchema> {
    let reply = bench.ask(&Question::Sources { id: id.to_string(), is_final: false });
    let Reply::Sources(sources) = reply else { panic!("{reply:?}") };
    Arc::new(KnownSchema::parse(sources))
}
