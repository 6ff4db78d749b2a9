//! Reads the topic of another registry before it is adopted, and finds what would answer differently (SCHEMA-13).

use std::collections::BTreeMap;

use millrace_decode::limits::MAX_COMPATIBILITY_STEPS;
use millrace_decode::{Definition, SchemaType, encrypts};
use serde_json::{Value, json};

use crate::annotation;
use crate::decide::{definition_of, referenced};
use crate::limits::MAX_LISTED_PROBLEMS;
use crate::record::{Key, Record, RecordValue};
use crate::registry::Registry;
use crate::schema::{Origin, Version};
use crate::settings::{Config, Level, Policy, unsupported};
use crate::subject::Subject;

/// What answers differently from Confluent's registry, whatever the topic holds.
pub const GENERAL_DIFFERENCES: [&str; 5] = [
    "Another spelling of an adopted schema finds the adopted version, where Confluent's registry would add a version. The two must number their nested Protobuf messages alike.",
    "Answers have no field ts, and may have further fields. Lists are sorted, and format=serialized gives an equivalent descriptor with other bytes.",
    "There are no routes for exporters, tags, associations or encryption keys, and format=ignore_extensions is refused.",
    "The other registry's properties file is not read. If it sets schema.compatibility.level or schema.validate.new.schemas, set them with PUT /config.",
    "Without logins, the port answers 403 to host names that millrace.gateway.http.allowed.hosts does not list.",
];

/// The records of a topic `_schemas`, as far as they were read.
#[derive(Default)]
pub struct Survey {
    registry: Registry,
    /// For each subject, the settings that would have no effect.
    unsupported: BTreeMap<Subject, Vec<&'static str>>,
    /// The first problems, each a sentence.
    pub problems: Vec<String>,
    /// How many problems there are in all.
    pub problem_count: usize,
}

impl Survey {
    /// Reads the next record.
    pub fn read(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        let record = match Record::decode(key.unwrap_or_default(), value) {
            Ok(record) => record,
            Err(why) => {
                return self
                    .note(format!("The record at offset {offset} is skipped, because {why}."));
            }
        };
        if let Some(RecordValue::Unreadable { id, why }) = &record.entry {
            self.note(format!("The id {id} at offset {offset} is not served, because {why}."));
        }
        if let Key::Config(subject) = &record.key {
            let settings = serde_json::from_slice(value.unwrap_or_default()).unwrap_or_default();
            self.unsupported.insert(subject.clone(), unsupported(&settings).collect());
        }
        self.registry.apply(record);
    }

    /// Parses all schemas, after the last record. Returns the numbers of subjects and of versions.
    pub fn finish(&mut self) -> (usize, usize) {
        let registry = self.registry.clone();
        self.check_settings(&registry);
        let mut first_uses = BTreeMap::new();
        let versions = Vec::from_iter(registry.all());
        let subjects = Vec::from_iter(versions.chunk_by(|one, other| one.subject == other.subject));
        for own in &subjects {
            self.check_subject(&registry, &own[0].subject);
            let mut previous = None;
            for version in *own {
                let first =
                    *first_uses.entry((&version.subject.context, version.id)).or_insert(*version);
                if !first.schema.is_same(&version.schema) {
                    self.note_about(
                        version,
                        &format!(
                            "has the id {}, which version {} of '{}' has for another schema.",
                            version.id, first.number, first.subject
                        ),
                    );
                }
                self.check_annotations(version);
                let definition = self.check_text(&registry, version);
                if let Some(new) = definition.filter(|_| !version.is_deleted) {
                    if let Some((number, old)) = &previous {
                        self.check_change(&registry, version, &new, *number, old);
                    }
                    previous = Some((version.number, new));
                }
            }
        }
        (subjects.len(), versions.len())
    }

    fn check_settings(&mut self, registry: &Registry) {
        for (subject, names) in std::mem::take(&mut self.unsupported) {
            for name in names {
                self.note(format!(
                    "The setting {name} of /config/{subject} has no effect in this registry."
                ));
            }
        }
        // Karapace forgets the level of a removed subject, but writes no tombstone for it.
        for subject in
            registry.configs.keys().filter(|one| !one.name.is_empty() && one.check().is_ok())
        {
            if registry.versions_of(subject, true).next().is_none() {
                self.note(format!("'{subject}' has no version, but a level that holds for new ones; DELETE /config/{subject} removes it."));
            }
        }
    }

    fn check_subject(&mut self, registry: &Registry, subject: &Subject) {
        if let Err(why) = subject.check() {
            self.note(format!(
                "'{subject:.100}' is served, but takes no new versions. {}",
                why.message
            ));
        }
        let here = settings_in_force(registry.config_of(subject));
        let there = settings_in_force(registry.confluent_config_of(subject));
        for ((name, here), (_, there)) in here.into_iter().zip(there) {
            if here != there {
                self.note(format!(
                    "'{subject}' inherits the {name} {here} here, and has {there} in Confluent's registry; to keep that, set it with PUT /config/{subject}."
                ));
            }
        }
    }

    fn check_annotations(&mut self, version: &Version) {
        let schema = &version.schema;
        if schema.rule_set.as_deref().map(annotation::parse).as_ref().is_some_and(encrypts) {
            self.note_about(
                version,
                "has a rule that encrypts, and this registry serves no keys to its clients.",
            );
        }
        let metadata = schema.metadata.as_deref().map(annotation::parse).unwrap_or_default();
        if !metadata["sensitive"].is_null() {
            self.note_about(version, "has sensitive properties. If the other registry has encrypted them, they are served encrypted.");
        }
    }

    /// Returns the parsed schema, unless it does not parse.
    fn check_text(&mut self, registry: &Registry, version: &Version) -> Option<Definition> {
        let schema = &version.schema;
        let definition = match definition_of(registry, version) {
            Ok(definition) => definition,
            Err(why) => {
                let what =
                    format!("is served, but nothing can be checked against it. {}", why.message);
                self.note_about(version, &what);
                return None;
            }
        };
        if schema.kind == SchemaType::Protobuf && definition.serialized().is_none() {
            self.note_about(version, "is served as text, but has no descriptor for format=serialized, which clients for Python, Go and JavaScript use.");
        }
        if schema.kind == SchemaType::Avro && !schema.references.is_empty() {
            self.note_about(version, "has references, so format=resolved is refused for it.");
        }
        let latest = registry.versions_of(&version.subject, false).next_back();
        if latest.is_some_and(|latest| latest.number == version.number)
            && registry.config_of(&version.subject).validate_new_schemas != Some(false)
            && let Ok(texts) = registry.resolve(&version.subject, &schema.references)
            && let Err(why) = Definition::parse(schema.kind, &schema.text, &referenced(texts))
        {
            self.note_about(version, &format!(
                "is served, but its next version must fix this, unless you set validateNewSchemas to false: {why}."
            ));
        }
        Some(definition)
    }

    /// A subject's past changes show which changes its owners will make again.
    fn check_change(
        &mut self,
        registry: &Registry,
        version: &Version,
        new: &Definition,
        old_number: i32,
        old: &Definition,
    ) {
        let config = registry.config_of(&version.subject);
        let level = config.compatibility_level.unwrap_or_default();
        let is_lenient = config.compatibility_policy == Some(Policy::Lenient);
        let mut steps = MAX_COMPATIBILITY_STEPS;
        let directions = [(level.is_backward(), new, old), (level.is_forward(), old, new)];
        let reason = directions.into_iter().filter(|(counts, ..)| *counts).find_map(
            |(_, reader, writer)| match reader.cannot_read(writer, is_lenient, &mut steps) {
                Ok(reasons) => reasons.into_iter().next(),
                Err(why) => Some(why.to_string()),
            },
        );
        if let Some(reason) = reason.filter(|_| version.origin == Origin::Adopted) {
            self.note_about(version, &format!(
                "is served, but a change like that from version {old_number} is refused here, unless you set the level NONE: {reason}."
            ));
        }
    }

    fn note_about(&mut self, version: &Version, what: &str) {
        self.note(format!("Version {} of '{}' {what}", version.number, version.subject));
    }

    /// What the records count in the registry's limit.
    pub fn bytes(&self) -> usize {
        self.registry.size().bytes
    }

    /// Adds a problem.
    pub fn note(&mut self, problem: String) {
        self.problem_count += 1;
        if self.problems.len() < MAX_LISTED_PROBLEMS {
            self.problems.push(problem.replace(char::is_control, " "));
        }
    }
}

/// The name and the value of each setting, with the defaults filled in.
fn settings_in_force(config: Config) -> [(&'static str, Value); 4] {
    [
        ("compatibility", json!(config.compatibility_level.unwrap_or(Level::Backward))),
        ("compatibilityPolicy", json!(config.compatibility_policy.unwrap_or(Policy::Strict))),
        ("normalize", json!(config.normalize.unwrap_or(false))),
        ("validateNewSchemas", json!(config.validate_new_schemas.unwrap_or(true))),
    ]
}
