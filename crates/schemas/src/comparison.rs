//! Whether a schema id means the same in two registries, for records that are copied between their clusters (SCHEMA-23).

use crate::decide::definition_of;
use crate::record::Record;
use crate::registry::Registry;
use crate::schema::Version;
use crate::subject::Subject;

/// Why records with a schema id may be decoded wrongly after they are copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// Both registries have the id, for different schemas.
    Different {
        /// A subject that has the id at the source.
        source: String,
        /// A subject that has the id at the target.
        target: String,
    },
    /// The target has not assigned the id yet, so a later registration would get it.
    Unassigned {
        /// A subject that has the id at the source.
        source: String,
    },
    /// The source's schema is not known, and the target has the id only for other topics.
    Foreign {
        /// A subject that has the id at the target.
        target: String,
    },
    /// The target's registry could not be read.
    Unreadable,
}

/// A registry, and the subject under which consumers there look up the ids of a topic's keys or values.
#[derive(Clone, Copy)]
pub struct Side<'a> {
    /// The registry.
    pub registry: &'a Registry,
    /// For example `orders-value`.
    pub subject: &'a str,
}

impl Registry {
    /// Applies the next record of a topic `_schemas`. Like the registry, it skips a record that it cannot read.
    pub fn read(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Ok(record) = Record::decode(key.unwrap_or_default(), value) {
            self.apply(record);
        }
    }

    /// Whether every id has only one meaning in both registries, so that [`Side::mismatch`] finds nothing for any subject.
    pub fn agrees_with(&self, target: &Registry) -> bool {
        let is_kept = |version: &Version| {
            let context = &version.subject.context;
            let mut others = self.with_id_anywhere(version.id).map(|other| (self, other));
            let mut copies = target.with_id_anywhere(version.id).map(|other| (target, other));
            let is_same = |other| is_same_schema((self, version), other);
            version.id <= target.highest_id(context) && others.all(is_same) && copies.all(is_same)
        };
        let is_new_or_known = |version: &Version| {
            !self.may_have_had(version.id) || self.with_id_anywhere(version.id).next().is_some()
        };
        self.all().all(is_kept) && target.all().all(is_new_or_known)
    }

    /// Whether records of this registry's cluster can have the id. An empty registry tells nothing, because the
    /// schemas may have been left out of a backup, or be stored outside the cluster.
    fn may_have_had(&self, id: i32) -> bool {
        self.highest_id_anywhere().is_none_or(|highest| id <= highest)
    }
}

impl<'a> Side<'a> {
    /// What goes wrong if records with this id move from here to `target`, which is `None` if it could not be read.
    pub fn mismatch(self, target: Option<Side<'_>>, id: i32) -> Option<Mismatch> {
        if !self.registry.may_have_had(id) {
            return None;
        }
        let Some(target) = target else { return Some(Mismatch::Unreadable) };
        let name = |version: &Version| version.subject.to_string();
        match (self.find(id), target.find(id)) {
            (Some(own), Some(other)) => {
                let is_same = is_same_schema((self.registry, own), (target.registry, other));
                (!is_same).then(|| Mismatch::Different { source: name(own), target: name(other) })
            }
            // An id that was deleted or skipped is never assigned again (SCHEMA-5), so decoding fails visibly.
            (Some(own), None) => (id > target.registry.highest_id(&own.subject.context))
                .then(|| Mismatch::Unassigned { source: name(own) }),
            (None, Some(other)) => {
                (!target.owns(id)).then(|| Mismatch::Foreign { target: name(other) })
            }
            (None, None) => None,
        }
    }

    /// Whether the subject itself has a version with this id.
    pub fn owns(self, id: i32) -> bool {
        self.find(id).is_some_and(|version| &*version.subject.name == self.subject)
    }

    /// The version that a consumer gets for the id.
    fn find(self, id: i32) -> Option<&'a Version> {
        let found = self.registry.uses_of_id(id, &Subject::of(self.subject));
        found.into_iter().min_by_key(|version| &*version.subject.name != self.subject)
    }
}

/// Whether both versions decode every record alike. The spelling of their texts may differ.
fn is_same_schema(one: (&Registry, &Version), other: (&Registry, &Version)) -> bool {
    let referenced = |(registry, version): (&Registry, &Version)| {
        let texts = registry.resolve(&version.subject, &version.schema.references).ok()?;
        Some(Vec::from_iter(texts.into_iter().map(|(_, text)| text.to_owned())))
    };
    let schema = &one.1.schema;
    let other_schema = &other.1.schema;
    if schema.kind != other_schema.kind || referenced(one) != referenced(other) {
        return false;
    }
    if schema.text == other_schema.text {
        return true;
    }
    match (definition_of(one.0, one.1), definition_of(other.0, other.1)) {
        (Ok(one), Ok(other)) => {
            one.normal_form() == other.normal_form()
                && one.nested_indexes() == other.nested_indexes()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each word is `SUBJECT=ID=TYPE`, a version with an Avro schema. The type `-` deletes it permanently.
    fn registry(versions: &str) -> Registry {
        let mut registry = Registry::default();
        for word in versions.split_whitespace() {
            let [subject, id, kind] = Vec::from_iter(word.split('='))[..] else { panic!("{word}") };
            let id: i32 = id.parse().unwrap();
            let key = json!({"keytype": "SCHEMA", "subject": subject, "version": id}).to_string();
            let schema = match kind.strip_prefix('~') {
                Some(kind) => json!({"type": kind}),
                None => json!(kind),
            };
            let value = json!({"id": id, "schema": schema.to_string()}).to_string();
            registry.read(Some(key.as_bytes()), Some(value.as_bytes()));
            if kind == "-" {
                registry.read(Some(key.as_bytes()), None);
            }
        }
        registry
    }

    #[test]
    fn an_id_must_mean_the_same_schema_or_stay_unassigned_for_good() {
        for (source, target, expected) in [
            ("t=1=int", "t=1=int u=2=long", "agree"),
            ("t=1=int", "u=1=~int", "agree"),
            ("t=1=int", "u=1=long", "Different"),
            ("t=1=int", "t=1=long", "Different"),
            ("t=1=int", "", "Unassigned"),
            ("t=1=int", "t=1=-", "agree"),
            ("t=1=int u=2=long", "t=1=int", "None"),
            ("", "", "agree"),
            ("", "t=1=int", "None"),
            ("", "u=1=int", "Foreign"),
            ("t=1=-", "u=1=int", "Foreign"),
            (":.eu:t=1=int u=1=long", ":.eu:t=1=int u=1=long", "None"),
            (":.eu:t=1=int u=1=long", "u=1=long", "Different"),
        ] {
            let registries = [registry(source), registry(target)];
            let [from, to] = registries.each_ref().map(|registry| Side { registry, subject: "t" });
            let mismatch = from.mismatch(Some(to), 1);
            let found = match &mismatch {
                None if from.registry.agrees_with(to.registry) => "agree".to_owned(),
                None => "None".to_owned(),
                Some(mismatch) => format!("{mismatch:?}"),
            };
            assert!(found.starts_with(expected), "{source} to {target}: {found}");
            assert!(mismatch.is_none() || !from.registry.agrees_with(to.registry));
        }
    }
}
