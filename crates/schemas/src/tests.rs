//! A registry with its log in memory, and the calls of `tests/calls.txt`.

mod adoption;
mod legacy;
mod records;

use millrace_coordinator::{Input, Now, RecordOrigin, ReplyTo, Shard};
use millrace_model::{Offset, Timestamp};
use serde_json::{Value, json};

use super::*;

/// The key and the value of a record.
type Stored = (Vec<u8>, Option<Vec<u8>>);

#[derive(Default)]
struct Bench {
    shard: RegistryShard,
    log: Vec<Stored>,
    /// The topics that the caller may describe; `None` if it has all rights.
    topics: Option<Vec<String>>,
    principal: Option<String>,
    max_bytes: Option<usize>,
    loss: Option<Loss>,
    is_upgrading: bool,
}

impl Bench {
    fn append(&mut self, stored: Stored) {
        if let Ok(record) = Record::decode(&stored.0, stored.1.as_deref()) {
            self.shard.replay(
                record,
                RecordOrigin { offset: Offset(self.log.len() as i64), producer: None },
            );
        }
        self.log.push(stored);
    }

    fn handle(&mut self, input: Input<Request, std::convert::Infallible>) -> Option<Registry> {
        let mut effects = self.shard.handle(input, Now::of(Timestamp(0), Timestamp(0)), ());
        for record in effects.records {
            self.append((record.spelling.to_vec(), record.value().map(Vec::from)));
        }
        effects.replies.pop()?.1
    }

    fn request(&mut self, request: Request) -> Option<Registry> {
        self.handle(Input::Request { reply_to: ReplyTo(0), request })
    }

    /// Compacts the log, drops its tombstones, and loads it again.
    fn compact(&mut self) {
        let log = std::mem::take(&mut self.log);
        self.shard = RegistryShard::default();
        for (at, stored) in log.iter().enumerate() {
            if stored.1.is_some() && log[at + 1..].iter().all(|later| later.0 != stored.0) {
                self.append(stored.clone());
            }
        }
        self.handle(Input::Loaded);
    }

    fn ask(&mut self, question: &Question) -> Reply {
        let registry = self.request(Request::Read).unwrap();
        let circumstances = Circumstances {
            max_bytes: self.max_bytes.unwrap_or(usize::MAX),
            loss: self.loss,
            has_editions: !self.is_upgrading,
        };
        let Decision { reply, records } =
            decide(&registry, &Question::decode(&question.encode()).unwrap(), circumstances);
        self.request(Request::Change { revision: registry.revision, records }).unwrap();
        Reply::decode(&reply.encode()).unwrap()
    }

    /// Makes the call `METHOD PATH BODY`, and returns the answer's body.
    fn call(&mut self, line: &str) -> Value {
        let mut words = line.splitn(3, ' ');
        let [method, path, body] =
            std::array::from_fn(|_| words.next().unwrap_or_default().to_owned());
        let rights = Rights { principal: self.principal.clone(), ..Rights::default() };
        let mut call =
            Call { method, path, body, rights: self.topics.as_ref().map(|_| rights.clone()) };
        let mut reply = self.ask(&Question::Call(call.clone()));
        if let Reply::NeedsRights(mut topics) = reply {
            topics.retain(|topic| self.topics.as_ref().unwrap().contains(topic));
            call.rights = Some(Rights { topics, is_complete: true, ..rights });
            reply = self.ask(&Question::Call(call));
        }
        match reply {
            Reply::Answered(answer) => answer.body.parse().unwrap_or_default(),
            Reply::Refused(refusal) => refusal.body().parse().unwrap(),
            Reply::Denied(_) => json!({"error_code": 40301}),
            other => panic!("{line}: {other:?}"),
        }
    }

    fn register(&mut self, subject: &str, schema: &str) -> Value {
        self.call(&format!("POST /subjects/{subject}/versions {}", json!({"schema": schema})))
    }
}

/// Whether `found` has all that `wanted` has. A text that begins with `~` is a part of the one that is found.
fn has(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(name, field)| has(&found[name], field))
        }
        (Value::Array(items), Value::Array(others)) => {
            items.len() == others.len()
                && items.iter().zip(others).all(|(item, other)| has(item, other))
        }
        (Value::String(text), Value::String(part)) if part.starts_with('~') => {
            text.contains(&part[1..])
        }
        _ => found == wanted,
    }
}

#[test]
fn each_call_has_its_answer_also_if_the_log_is_compacted_before_it() {
    let mut wrong = Vec::new();
    for compacts in [false, true] {
        let mut bench = Bench::default();
        let mut schemas: Vec<(&str, String)> = Vec::new();
        for line in include_str!("tests/calls.txt").lines() {
            match line.split_once(' ').unwrap_or(("#", "")) {
                ("#", _) => {}
                ("==", _) => bench = Bench::default(),
                ("describes", topics) => {
                    bench.topics = Some(topics.split(' ').map(str::to_owned).collect())
                }
                (name, text) if name.starts_with('$') => {
                    schemas.push((name, format!("\"schema\":{}", json!(text))))
                }
                _ => {
                    let line = schemas
                        .iter()
                        .fold(line.to_owned(), |line, (name, text)| line.replace(name, text));
                    let (call, wanted) = line.split_once(" -> ").expect(&line);
                    let wanted = wanted.strip_prefix('!').map_or_else(
                        || wanted.to_owned(),
                        |code| format!("{{\"error_code\":{code}}}"),
                    );
                    if compacts {
                        bench.compact();
                    }
                    let found = bench.call(call);
                    wrong.extend(
                        (!has(&found, &wanted.parse().expect(&line)))
                            .then(|| format!("{line}\n    {found}")),
                    );
                }
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}

#[test]
fn a_change_of_an_older_revision_is_refused_but_a_noop_makes_none_older() {
    let mut bench = Bench::default();
    let revision = bench.request(Request::Confirm).unwrap().revision;
    assert!(bench.request(Request::Change { revision, records: Vec::new() }).is_some());
    bench.register("a", "\"int\"");
    assert!(bench.request(Request::Change { revision, records: Vec::new() }).is_none());
}

#[test]
fn a_full_registry_refuses_schemas_and_settings_until_some_are_removed() {
    let mut bench = Bench { max_bytes: Some(2_000), ..Bench::default() };
    let codes = ["a", "b", "c", "d", "e"]
        .map(|subject| bench.register(subject, "\"int\"")["error_code"].as_i64());
    assert_eq!(codes, [None, None, None, None, Some(42209)]);
    assert_eq!(bench.call(r#"PUT /mode/e {"mode":"IMPORT"}"#)["error_code"], 42209);
    for path in ["a", "b", "a?permanent=true", "b?permanent=true"] {
        assert_eq!(bench.call(&format!("DELETE /subjects/{path}")), json!([1]));
    }
    assert_eq!(bench.register("e", "\"int\"")["id"], 1);
}

#[test]
fn ids_are_skipped_once_after_an_unclean_election() {
    let mut bench = Bench::default();
    bench.register("a", "\"int\"");
    bench.loss = Some(Loss { event: 4, time_ms: 9, topic: Some(1) });
    assert_eq!(bench.register("b", "\"long\"")["id"], 10_011);
    bench.compact();
    assert_eq!(bench.register("c", "\"float\"")["id"], 10_012);
    assert_eq!(bench.register(":.lost:c", "\"float\"")["id"], 10_011);
    bench.loss = Some(Loss { event: 4, time_ms: 9, topic: Some(2) });
    assert_eq!(bench.register("d", "\"double\"")["id"], 20_022);
    bench.loss = None;
    assert_eq!(bench.call("GET /v1/status")["uncleanElection"]["timeMs"], 9);
}

#[test]
fn restores_of_one_snapshot_go_on_with_other_ids() {
    for highest in [1, 2_000_000_000] {
        let mut ids = std::collections::BTreeSet::new();
        for later_ms in [0, 100, 3_600_000, 86_400_000, 365 * 86_400_000] {
            let mut bench = Bench::default();
            let key = r#"{"keytype":"SCHEMA","subject":"a","version":1}"#;
            bench.append((key.into(), Some(json!({"id": highest}).to_string().into())));
            bench.loss =
                Some(Loss { event: -7, time_ms: 1_800_000_000_000 + later_ms, topic: None });
            for size in 1..50 {
                let schema = json!({"type": "fixed", "name": "f", "size": size}).to_string();
                let id = bench.register(&size.to_string(), &schema)["id"].as_i64().unwrap();
                assert!(id > highest + 10_000 && ids.insert(id), "{id}");
            }
        }
    }
}

#[test]
fn one_principal_leaves_room_in_the_registry_for_others() {
    let register = r#"POST /subjects/:.c@:a/versions {"schema":"\"int\""}"#;
    for calls in [
        &[r#"POST /subjects/a@/versions {"schema":"\"int\""}"#, "DELETE /subjects/a@/versions/1"][..],
        &[r#"PUT /mode/:.c@:a {"mode":"READONLY"}"#],
        &[register, "DELETE /subjects/:.c@:a", "DELETE /subjects/:.c@:a?permanent=true"],
    ] {
        let mut bench =
            Bench { max_bytes: Some(10_000), topics: Some(Vec::new()), ..Bench::default() };
        bench.principal = Some("User:greedy".to_owned());
        bench.register("first", "\"int\"");
        for round in 0..30 {
            for call in calls {
                bench.call(&call.replace('@', &round.to_string()));
            }
            bench.compact();
        }
        assert!((4_500..5_100).contains(&bench.shard.size().bytes), "{calls:?}");
        let further = calls[0].replace('@', "x");
        assert!(has(
            &bench.call(&further),
            &json!({"error_code": 42209, "message": "~Your share"})
        ));
        bench.call("DELETE /subjects/first");
        bench.call("DELETE /subjects/first?permanent=true");
        assert_eq!(
            bench.request(Request::Read).unwrap().bytes_of(schema::digest("User:greedy")) > 0,
            calls.len() == 2
        );
        bench.principal = Some("User:other".to_owned());
        assert_eq!(bench.register("b", "\"long\"")["id"], 2);
    }
}

#[test]
fn metadata_of_any_depth_is_refused_or_outlasts_a_load() {
    let taken = (120..135).filter(|depth| {
        let mut bench = Bench::default();
        let metadata = format!("{}1{}", "{\"a\":".repeat(*depth), "}".repeat(*depth));
        let answer = bench.call(&format!(
            r#"POST /subjects/a/versions {{"schema":"\"int\"","metadata":{metadata}}}"#
        ));
        assert_eq!(bench.shard.size().versions, usize::from(answer["error_code"] != 42201));
        answer["id"] == 1
    });
    assert!((1..15).contains(&taken.count()));
}
