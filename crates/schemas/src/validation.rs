//! Checks the records of a produced batch against their schemas (SCHEMA-17, SCHEMA-18).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_decode::{Definition, Referenced, SchemaId, SchemaType};
use millrace_model::{SchemaChecks, SubjectStrategy};
use millrace_protocol::batch::{Record, RecordSet};

use crate::limits::{BYTES_BETWEEN_LOOKS, JSON_BYTE_WEIGHT, LEAST_RECORD_BYTES, MAX_KEPT_BYTES};
use crate::question::Sources;

/// A schema as the checks need it.
#[derive(Debug)]
pub struct KnownSchema {
    subjects: BTreeSet<String>,
    /// An adopted schema may not parse. Its id counts all the same.
    definition: Result<Definition, String>,
}

/// Gives a schema that the broker has cached.
pub type Cached<'a> = &'a dyn Fn(SchemaId) -> Option<Arc<KnownSchema>>;

/// The check of the batches for one topic. It stops where it needs the registry, and goes on there.
pub struct BatchCheck {
    topic: String,
    checks_content: bool,
    /// The key, the value, or both.
    parts: Vec<Part>,
    /// The records of the batch before this one have passed.
    next: usize,
    /// The first schemas that were supplied, and their weight.
    kept: BTreeMap<SchemaId, Arc<KnownSchema>>,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The schema.
    pub id: SchemaId,
    /// Whether a cached or unproved answer will not do, because it would refuse the record.
    pub is_final: bool,
    part: usize,
}

struct Part {
    /// `key` or `value`.
    name: &'static str,
    header: &'static [u8],
    strategy: SubjectStrategy,
    topic_subject: String,
    /// The schema of the last record, which the next one mostly has too.
    last: Option<Resolved>,
}

struct Resolved {
    id: SchemaId,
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
                topic_subject: [topic, name].join("-"),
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
        self.kept_bytes -= self.kept.remove(&wanted.id).map_or(0, |old| old.weight());
        if let Some(schema) = &schema
            && self.kept_bytes + schema.weight() <= MAX_KEPT_BYTES
        {
            self.kept_bytes += schema.weight();
            self.kept.insert(wanted.id, schema.clone());
        }
        self.parts[wanted.part].last =
            Some(Resolved { id: wanted.id, schema, is_final: wanted.is_final });
    }

    /// Checks a key or a value, and returns the bytes that its content counts.
    fn check(
        &mut self,
        record: &Record<'_>,
        place: usize,
        cached: Cached<'_>,
        turn: Turn<'_>,
    ) -> Result<usize, Halt> {
        let part = &mut self.parts[place];
        let name = part.name;
        let Some(bytes) = (if name == "key" { record.key } else { record.value }) else {
            return Ok(0);
        };
        let refuse = |why: String| {
            Halt::Refused(self.next, format!("The {name} {}.", why.trim_end_matches('.')))
        };
        let named = record.headers().filter(|header| header.key == part.header);
        let header = named.last().and_then(|header| header.value);
        // Deserializers read the header first.
        if header.is_some() && SchemaId::of(header, &[]).is_none() {
            return Err(refuse(format!("has a malformed header __{name}_schema_id")));
        }
        let Some(id) = SchemaId::of(header, bytes) else {
            return Err(refuse(
                "names no schema; write it with a serializer of the schema registry".to_owned(),
            ));
        };
        let needs = |is_final| Halt::Needs(Wanted { id, is_final, part: place });
        let known = || self.kept.get(&id).cloned().or_else(|| cached(id));
        let resolved = match &mut part.last {
            Some(last) if last.id == id => last,
            other => other.insert(Resolved {
                id,
                schema: Some(known().ok_or_else(|| needs(false))?),
                is_final: false,
            }),
        };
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
            SubjectStrategy::Topic => part.topic_subject.as_str().into(),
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
            false => Err(needs(true)),
        }
    }
}
