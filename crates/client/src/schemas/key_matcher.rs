//! Decodes the key of each record with its own schema, and compares the value with keys that a person gave as text.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_decode::{KeyValue, SchemaId, SchemaType};

use super::keys::COMPARED;
use super::{KeySchemas, RecordPart, RegisteredSchema, SchemaChoice, SchemaFailure, Schemas};
use crate::consumer::ConsumerRecord;

/// Compares the keys of one topic.
pub struct KeyMatcher<'a> {
    /// The given keys, each with the caller's number for it.
    texts: &'a [(usize, String)],
    schemas: KeySchemas,
    /// The schemas by the ids that records may name; `None` if the registry has no usable one.
    known: BTreeMap<SchemaId, Option<Arc<RegisteredSchema>>>,
    /// The given keys as they look in each schema and Protobuf message that a record has had.
    tables: BTreeMap<(SchemaId, Option<String>), Table>,
}

/// What the key of a record is.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyComparison {
    /// The key names no schema.
    NoSchema,
    /// The key names a schema that [`KeyMatcher::learn`] has not looked up.
    NewSchema(SchemaId),
    /// The registry lacks the key's schema, the schema encrypts, or the bytes do not fit it.
    Undecodable(SchemaId),
    /// The key has this JSON.
    Decoded {
        /// The key as JSON.
        json: String,
        /// The given keys that have the same value.
        equal: Vec<usize>,
        /// A given key that this version of the schema cannot hold, and that agrees in all fields that both have.
        similar: Option<usize>,
    },
}

/// The given keys, for the records of one schema.
#[derive(Default)]
struct Table {
    equal: BTreeMap<KeyValue, Vec<usize>>,
    /// The keys that do not fit the schema, by their required fields.
    misfits: BTreeMap<Vec<String>, Misfits>,
}

/// Keys with the same required fields.
#[derive(Default)]
struct Misfits {
    keys: Vec<(usize, KeyValue)>,
    /// The keys without the fields that some records lack, by the fields that are left.
    reduced: BTreeMap<Vec<String>, BTreeMap<KeyValue, usize>>,
}

impl<'a> KeyMatcher<'a> {
    /// A matcher for these numbered `texts`, written as `consume --decode` prints keys.
    pub fn new(schemas: KeySchemas, texts: &'a [(usize, String)]) -> KeyMatcher<'a> {
        let by_id =
            |schema: &Arc<RegisteredSchema>| (SchemaId::Number(schema.id), Some(schema.clone()));
        let known = schemas.versions.iter().map(by_id).collect();
        KeyMatcher { texts, schemas, known, tables: BTreeMap::new() }
    }

    /// The versions of the topic's subject, and of the subjects that were learned.
    pub fn schemas(&self) -> &KeySchemas {
        &self.schemas
    }

    /// Whether a key can have many encodings in one version, because the order of its members is free.
    pub fn has_json_schema(&self) -> bool {
        self.schemas.versions.iter().any(|schema| schema.definition.kind() == SchemaType::Json)
    }

    /// How many ids of schemas are known, usable or not.
    pub fn known_ids(&self) -> usize {
        self.known.len()
    }

    /// Looks up a schema that a record of `topic` names, and the other versions of its subject. Returns whether the
    /// registry has it. If so, earlier comparisons may now have other results.
    ///
    /// # Errors
    /// If the registry refuses the caller, or does not answer.
    pub async fn learn(
        &mut self,
        registry: &Schemas<'_>,
        topic: &str,
        id: SchemaId,
    ) -> Result<bool, SchemaFailure> {
        let subject = RecordPart::Key.subject(topic);
        let schema = match registry.find(&subject, SchemaChoice::IdOfRecord(id)).await {
            Ok(schema) => schema,
            Err(why) if why.is_of_record() => {
                self.known.insert(id, None);
                return Ok(false);
            }
            Err(why) => return Err(why),
        };
        let mut versions = self.schemas.versions.clone();
        if versions.iter().all(|known| known.id != schema.id) {
            for version in registry.all_versions(&schema.subject).await? {
                self.known
                    .entry(SchemaId::Number(version.id))
                    .or_insert_with(|| Some(version.clone()));
                versions.push(version);
            }
            self.schemas = KeySchemas::new(versions);
            self.tables.clear();
        }
        self.known.insert(id, Some(schema));
        Ok(true)
    }

    /// Decodes and compares the key of a record.
    pub fn compare(&mut self, record: &ConsumerRecord) -> KeyComparison {
        let header = RecordPart::Key.schema_header(record).and_then(|(_, value)| value.as_deref());
        let Some(bytes) = record.key.as_deref() else { return KeyComparison::NoSchema };
        let Some(id) = SchemaId::of(header, bytes) else { return KeyComparison::NoSchema };
        let schema = match self.known.get(&id) {
            None => return KeyComparison::NewSchema(id),
            Some(Some(schema)) if !schema.encrypts => schema,
            Some(_) => return KeyComparison::Undecodable(id),
        };
        let definition = &schema.definition;
        let json = definition.to_json(header, bytes, COMPARED);
        let decoded = json.and_then(|json| Ok((self.schemas.fields.value(&json)?, json)));
        let Ok((value, json)) = decoded else { return KeyComparison::Undecodable(id) };
        let is_protobuf = definition.kind() == SchemaType::Protobuf;
        let message = is_protobuf.then(|| definition.record_name(header, bytes)).flatten();
        let table = (self.tables.entry((id, message.map(str::to_owned))))
            .or_insert_with(|| Table::new(&self.schemas, schema, message, self.texts));
        let equal = table.equal.get(&value).cloned().unwrap_or_default();
        let similar = if equal.is_empty() { table.similar(&value) } else { None };
        KeyComparison::Decoded { json, equal, similar }
    }
}

impl Table {
    fn new(
        schemas: &KeySchemas,
        schema: &RegisteredSchema,
        message: Option<&str>,
        texts: &[(usize, String)],
    ) -> Table {
        let mut table = Table::default();
        for (number, text) in texts {
            let own = schemas.read(schema, message, text).map(|key| key.value);
            let is_misfit = own.is_none() && message.is_none();
            let value = own.or_else(|| match schemas.newest(message, text) {
                Some(key) if message.is_some() => Some(schemas.convert(&key, schema)?.value),
                Some(key) => Some(key.value),
                // Producers can write JSON that is not valid under its schema.
                None if schema.definition.kind() == SchemaType::Json => {
                    schemas.fields.value(text).ok()
                }
                None => None,
            });
            let Some(value) = value else { continue };
            if is_misfit {
                let misfits = table.misfits.entry(owned(&value.required_fields())).or_default();
                misfits.keys.push((*number, value.clone()));
            }
            table.equal.entry(value).or_default().push(*number);
        }
        table
    }

    /// A key that has all required fields of `stored` and some more, or the other way around.
    fn similar(&mut self, stored: &KeyValue) -> Option<usize> {
        if self.misfits.is_empty() {
            return None;
        }
        let stored_fields = stored.required_fields();
        self.misfits.iter_mut().find_map(|(fields, Misfits { keys, reduced })| {
            let fields = BTreeSet::from_iter(fields.iter().map(String::as_str));
            let common = if fields.is_subset(&stored_fields) { &fields } else { &stored_fields };
            if common.is_empty() || !common.is_subset(&fields) || fields == stored_fields {
                return None;
            }
            let reduce = |(number, key): &(usize, KeyValue)| (key.reduced_to(common), *number);
            let index =
                reduced.entry(owned(common)).or_insert_with(|| keys.iter().map(reduce).collect());
            index.get(&stored.reduced_to(common)).copied()
        })
    }
}

fn owned(fields: &BTreeSet<&str>) -> Vec<String> {
    fields.iter().map(|field| (*field).to_owned()).collect()
}
