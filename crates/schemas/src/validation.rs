//! Checks the records of a produced batch against their schemas (SCHEMA-17, SCHEMA-18, SCHEMA-24).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_decode::{Definition, Referenced, SchemaId, SchemaType};
use millrace_model::{SchemaChecks, SubjectStrategy};
use millrace_protocol::batch::{Record, RecordSet};

use crate::limits::{BYTES_BETWEEN_LOOKS, JSON_BYTE_WEIGHT, LEAST_RECORD_BYTES, MAX_KEPT_BYTES};
use crate::question::{Question, Sources};

/// A schema as the checks need it.
#[derive(Debug)]
pub struct KnownSchema {
    subjects: BTreeSet<String>,
    /// An adopted schema may not parse. Its id counts all the same.
    definition: Result<Definition, String>,
}

/// How a record names its schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaName {
    /// By an id or a GUID.
    Id(SchemaId),
    /// Not at all: it is plain JSON, and the latest version of this subject counts.
    Latest(Arc<str>),
}

/// Gives a schema that the broker has cached.
pub type Cached<'a> = &'a dyn Fn(&SchemaName) -> Option<Arc<KnownSchema>>;

/// The check of the batches for one topic. It stops where it needs the registry, and goes on there.
pub struct BatchCheck {
    topic: String,
    checks_content: bool,
    /// The key, the value, or both.
    parts: Vec<Part>,
    /// The records of the batch before this one have passed.
    next: usize,
    /// The first schemas that were supplied, and their weight.
    kept: BTreeMap<SchemaName, Arc<KnownSchema>>,
    kept_bytes: usize,
}

/// How long a check may keep its thread.
#[derive(Clone, Copy)]
pub struct Turn<'a> {
    /// Whether the time is over. It is asked between records.
    pub is_late: &'a dyn Fn() -> bool,
    /// The most bytes that the content of one key or value may count.
    pub max_content_bytes: usize,
}

/// Why a check has not passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// The record with this index is invalid.
    Refused(usize, String),
    /// The check needs a schema.
    Needs(Wanted),
    /// The check has had its time, or the next record is too large for its turn.
    Late,
}

/// A schema to ask the registry for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The schema.
    pub name: SchemaName,
    /// Whether a cached or unproved answer will not do, because it would refuse the record.
    pub is_final: bool,
    part: usize,
}

struct Part {
    /// `key` or `value`.
    name: &'static str,
    header: &'static [u8],
    strategy: SubjectStrategy,
    topic_subject: Arc<str>,
    /// Whether bytes without a schema id are plain JSON.
    takes_plain_json: bool,
    /// The schema of the last record, which the next one mostly has too.
    last: Option<Resolved>,
}

struct Resolved {
    name: SchemaName,
    /// `None` if the registry has none.
    schema: Option<Arc<KnownSchema>>,
    is_final: bool,
}

impl KnownSchema {
    /// Parses a schema, which may take long.
    pub fn parse(sources: Sources) -> KnownSchema {
        let references =
            Vec::from_iter(sources.references.iter().map(|(name, text)| Referenced { name, text }));
        let kind = SchemaType::from_name(&sources.kind).unwrap_or_default();
        let definition = Definition::parse_stored(kind, &sources.text, &references);
        KnownSchema {
            subjects: sources.subjects,
            definition: definition.map_err(|why| why.to_string()),
        }
    }

    /// About its bytes of memory.
    pub fn weight(&self) -> usize {
        let subjects = self.subjects.iter().map(|subject| subject.len() + 2 * size_of::<String>());
        self.definition.as_ref().map_or_else(String::len, Definition::weight)
            + subjects.sum::<usize>()
    }
}

impl Wanted {
    /// The question for the registry's leader.
    pub fn question(&self) -> Question {
        let is_final = self.is_final;
        match &self.name {
            SchemaName::Id(id) => Question::Sources { id: id.to_string(), is_final },
            SchemaName::Latest(subject) => {
                Question::LatestSources { subject: subject.to_string(), is_final }
            }
        }
    }
}

impl Turn<'_> {
    /// The bytes that a content counts, if its check may begin.
    fn admit(self, kind: SchemaType, content: &[u8]) -> Result<usize, Halt> {
        let weight = if kind == SchemaType::Json { JSON_BYTE_WEIGHT } else { 1 };
        let counted = weight * content.len().max(LEAST_RECORD_BYTES);
        if counted <= self.max_content_bytes { Ok(counted) } else { Err(Halt::Late) }
    }
}

impl BatchCheck {
    /// A check before its first record.
    pub fn new(topic: &str, checks: SchemaChecks) -> BatchCheck {
        let parts =
            [("key", "__key_schema_id", checks.key), ("value", "__value_schema_id", checks.value)];
        let parts = parts.into_iter().filter_map(|(name, header, strategy)| {
            Some(Part {
                name,
                header: header.as_bytes(),
                strategy: strategy?,
                topic_subject: [topic, name].join("-").into(),
                takes_plain_json: checks.plain_json && name == "value",
                last: None,
            })
        });
        BatchCheck {
            topic: topic.to_owned(),
            checks_content: checks.content,
            parts: parts.collect(),
            next: 0,
            kept: BTreeMap::new(),
            kept_bytes: 0,
        }
    }

    /// Checks the records that have not passed yet, until its `turn` ends.
    ///
    /// # Errors
    /// The first invalid record, or the schema to [`BatchCheck::supply`] before the next run.
    pub fn run(
        &mut self,
        records: &RecordSet<'_>,
        cached: Cached<'_>,
        turn: Turn<'_>,
    ) -> Result<(), Halt> {
        let mut bytes = 0;
        for record in records.iter().skip(self.next) {
            if bytes >= BYTES_BETWEEN_LOOKS {
                bytes = 0;
                if (turn.is_late)() {
                    return Err(Halt::Late);
                }
            }
            let record = record.map_err(|why| {
                Halt::Refused(self.next, format!("The record is malformed: {why}."))
            })?;
            for part in 0..self.parts.len() {
                bytes += self.check(&record, part, cached, turn)?;
            }
            self.next += 1;
            bytes += record.size.max(LEAST_RECORD_BYTES);
        }
        Ok(())
    }

    /// Gives the check the registry's answer; `None` if it has no such schema.
    pub fn supply(&mut self, wanted: Wanted, schema: Option<Arc<KnownSchema>>) {
        self.kept_bytes -= self.kept.remove(&wanted.name).map_or(0, |old| old.weight());
        if let Some(schema) = &schema
            && self.kept_bytes + schema.weight() <= MAX_KEPT_BYTES
        {
            self.kept_bytes += schema.weight();
            self.kept.insert(wanted.name.clone(), schema.clone());
        }
        self.parts[wanted.part].last =
            Some(Resolved { name: wanted.name, schema, is_final: wanted.is_final });
    }

    /// Checks a key or a value, and returns the bytes that its content counts.
    fn check(
        &mut self,
        record: &Record<'_>,
        place: usize,
        cached: Cached<'_>,
        turn: Turn<'_>,
    ) -> Result<usize, Halt> {
        let index = self.next;
        let part = &self.parts[place];
        let name = part.name;
        let Some(bytes) = (if name == "key" { record.key } else { record.value }) else {
            return Ok(0);
        };
        let refuse = |why: String| {
            Halt::Refused(index, format!("The {name} {}.", why.trim_end_matches('.')))
        };
        let named = record.headers().filter(|header| header.key == part.header);
        let header = named.last().and_then(|header| header.value);
        // Deserializers read the header first.
        if header.is_some() && SchemaId::of(header, &[]).is_none() {
            return Err(refuse(format!("has a malformed header __{name}_schema_id")));
        }
        let Some(id) = SchemaId::of(header, bytes) else {
            if part.takes_plain_json {
                return self.check_plain(record, bytes, place, cached, turn);
            }
            return Err(refuse(
                "names no schema; write it with a serializer of the schema registry".to_owned(),
            ));
        };
        self.resolve(place, &SchemaName::Id(id), cached)?;
        let part = &self.parts[place];
        let resolved = part.last.as_ref().expect("it was just resolved");
        let Some(schema) = &resolved.schema else {
            return Err(refuse(format!(
                "names the schema {id}, which the registry does not have in its default context"
            )));
        };
        let definition = || {
            schema.definition.as_ref().map_err(|why| {
                refuse(format!("names the schema {id}, which cannot be parsed: {why}"))
            })
        };
        let record_name = || {
            definition()?.record_name(header, bytes).ok_or_else(|| refuse(format!("has no record name in the schema {id}, which the topic's subject name strategy needs")))
        };
        let subject: Cow<'_, str> = match part.strategy {
            SubjectStrategy::Topic => (&*part.topic_subject).into(),
            SubjectStrategy::Record => record_name()?.into(),
            SubjectStrategy::TopicRecord => [&self.topic, record_name()?].join("-").into(),
        };
        match schema.subjects.contains(&*subject) {
            true if self.checks_content => {
                let counted = turn.admit(definition()?.kind(), bytes)?;
                let verdict = definition()?.validate(header, bytes).map(|()| counted);
                verdict.map_err(|why| refuse(format!("does not fit the schema {id}: {why}")))
            }
            true => Ok(0),
            false if resolved.is_final => Err(refuse(format!(
                "names the schema {id}, which is not registered under the subject '{subject:.300}'"
            ))),
            false => {
                Err(Halt::Needs(Wanted { name: SchemaName::Id(id), is_final: true, part: place }))
            }
        }
    }

    /// Checks a value without a schema id. A cached schema may pass it, but only the newest one may refuse it.
    fn check_plain(
        &mut self,
        record: &Record<'_>,
        bytes: &[u8],
        place: usize,
        cached: Cached<'_>,
        turn: Turn<'_>,
    ) -> Result<usize, Halt> {
        // An empty message is the only way in which an MQTT device clears its retained message.
        let mut headers = record.headers();
        if bytes.is_empty()
            && headers.any(|one| (one.key, one.value) == (b"mqtt.retain", Some(b"true")))
        {
            return Ok(0);
        }
        let name = SchemaName::Latest(self.parts[place].topic_subject.clone());
        self.resolve(place, &name, cached)?;
        let Part { topic_subject: subject, last, .. } = &self.parts[place];
        let Resolved { schema, is_final, .. } = last.as_ref().expect("it was just resolved");
        let counted = turn.admit(SchemaType::Json, bytes)?;
        let why = match schema.as_ref().map(|schema| &schema.definition) {
            Some(Ok(definition)) => match definition.validate_plain(bytes) {
                Ok(()) => return Ok(counted),
                Err(why) => {
                    format!("does not fit the latest schema of the subject '{subject}': {why}")
                }
            },
            Some(Err(why)) => {
                format!("needs the subject '{subject}', which cannot be parsed: {why}")
            }
            None => format!(
                "needs the subject '{subject}', which has no schema; register a JSON Schema"
            ),
        };
        if schema.is_some() && !is_final {
            return Err(Halt::Needs(Wanted { name, is_final: true, part: place }));
        }
        Err(Halt::Refused(self.next, format!("The value {}.", why.trim_end_matches('.'))))
    }

    /// Makes the schema with this `name` the last one of a part.
    fn resolve(&mut self, place: usize, name: &SchemaName, cached: Cached<'_>) -> Result<(), Halt> {
        let last = &mut self.parts[place].last;
        if last.as_ref().is_none_or(|last| last.name != *name) {
            let known = self.kept.get(name).cloned().or_else(|| cached(name));
            let needs = || Halt::Needs(Wanted { name: name.clone(), is_final: false, part: place });
            let schema = Some(known.ok_or_else(needs)?);
            *last = Some(Resolved { name: name.clone(), schema, is_final: false });
        }
        Ok(())
    }
}
