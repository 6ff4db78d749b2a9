//! Reads the topic of another registry before it is adopted, and finds what would not work (SCHEMA-13).

use std::collections::BTreeMap;

use millrace_decode::encrypts;
use millrace_model::set_of;

use crate::decide::definition_of;
use crate::limits::MAX_LISTED_PROBLEMS;
use crate::record::{Key, Record, RecordValue};
use crate::registry::Registry;
use crate::settings::unsupported;
use crate::subject::Subject;

/// The records of a topic `_schemas`, as far as they were read.
#[derive(Default)]
pub struct Survey {
    registry: Registry,
    /// A setting that would have no effect, for each subject that has one.
    unsupported: BTreeMap<Subject, &'static str>,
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
            self.unsupported.remove(subject);
            self.unsupported.extend(unsupported(&settings).map(|name| (subject.clone(), name)));
        }
        self.registry.apply(record);
    }

    /// Parses all schemas, after the last record. Returns the numbers of subjects and of versions.
    pub fn finish(&mut self) -> (usize, usize) {
        for (subject, name) in std::mem::take(&mut self.unsupported) {
            self.note(format!(
                "The setting {name} of /config/{subject} has no effect in this registry."
            ));
        }
        let registry = self.registry.clone();
        // Karapace forgets the level of a removed subject, but writes no tombstone for it.
        for subject in
            registry.configs.keys().filter(|one| !one.name.is_empty() && one.check().is_ok())
        {
            if registry.versions_of(subject, true).next().is_none() {
                self.note(format!("'{subject}' has no version, but a level that holds for new ones; DELETE /config/{subject} removes it."));
            }
        }
        let mut first_uses = BTreeMap::new();
        for version in registry.all() {
            let what = format!("Version {} of '{}'", version.number, version.subject);
            let first =
                *first_uses.entry((&version.subject.context, version.id)).or_insert(version);
            if first.schema != version.schema {
                self.note(format!(
                    "{what} has the id {}, which version {} of '{}' has for another schema.",
                    version.id, first.number, first.subject
                ));
            }
            let rules = version.schema.rule_set.as_deref().and_then(|text| text.parse().ok());
            if rules.as_ref().is_some_and(encrypts) {
                self.note(format!("{what} has a rule that encrypts, and this registry serves no keys to its clients."));
            }
            if let Err(why) = definition_of(&registry, version) {
                self.note(format!(
                    "{what} is served, but nothing can be checked against it. {}",
                    why.message
                ));
            }
        }
        (set_of(registry.all().map(|version| &version.subject)).len(), registry.size().versions)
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
