//! Calls that read one schema.

use millrace_decode::SchemaType;
use serde_json::Value;

use super::{Draft, definition_of, no_schema, warn};
use crate::annotation;
use crate::refusal::{Code, Refusal, Result};
use crate::route::Verb;
use crate::schema::{Version, parse_guid};
use crate::subject::Subject;

impl<'a> Draft<'a> {
    /// The schema of an id or a GUID, with one of its subjects.
    pub(super) fn by_id(&mut self) -> Result<Value> {
        let version = self.readable(&self.uses()?)?;
        let mut json = self.show(version)?;
        if self.route.flag("fetchMaxId")? {
            json["maxId"] = self.registry.highest_id(&version.subject.context).into();
        }
        Ok(json)
    }

    pub(super) fn by_version(&mut self) -> Result<Value> {
        // A reference gives no right to learn which version is the latest.
        let place = (self.route.subject.clone(), self.route.version()?.unwrap_or(0));
        self.access.require_any(self.registry, &[place])?;
        let with_deleted = self.route.flag("deleted")?;
        let version = self.named_version(with_deleted).or_else(|missing| {
            let namesakes = self.registry.namesakes(&self.route.subject);
            let found =
                namesakes.iter().find_map(|other| self.version_in(other, with_deleted).ok());
            found.ok_or(missing)
        })?;
        // The right that a reference gives holds only for the referenced version.
        if version.subject != self.route.subject {
            self.access.require_any(self.registry, &[version.place()])?;
        }
        self.show(version)
    }

    /// The latest version whose metadata has the properties of the query.
    pub(super) fn by_metadata(&self) -> Result<Value> {
        let has_all = |version: &&Version| {
            let text = version.schema.metadata.as_deref().unwrap_or_default();
            let metadata = annotation::parse(text);
            let mut wanted = self.route.parameters("key").zip(self.route.parameters("value"));
            wanted.all(|(key, value)| metadata["properties"][key] == value)
        };
        let found = self.versions(self.route.flag("deleted")?)?.into_iter().rfind(has_all);
        let missing =
            || format!("Schema not found: no version of {} has this metadata.", self.scope());
        self.show(found.ok_or_else(|| Code::NoSchema.because(missing()))?)
    }

    /// The versions with the id or GUID of the path; those of the query's subject come first.
    pub(super) fn uses(&self) -> Result<Vec<&'a Version>> {
        let item = self.route.item.trim();
        let hint = Subject::within(
            &self.route.subject.context,
            self.route.parameter("subject").unwrap_or_default(),
        );
        let mut found = if matches!(self.route.verb, Verb::ByGuid | Verb::IdsOfGuid) {
            Vec::from_iter(
                parse_guid(item).into_iter().flat_map(|guid| self.registry.with_guid(guid)),
            )
        } else {
            item.parse().map(|id| self.registry.uses_of_id(id, &hint)).unwrap_or_default()
        };
        found.sort_by_key(|version| version.subject.name != hint.name);
        if found.is_empty() { Err(no_schema(item)) } else { Ok(found) }
    }

    /// The first of these versions that the caller may read.
    pub(super) fn readable(&mut self, versions: &[&'a Version]) -> Result<&'a Version> {
        let places = Vec::from_iter(versions.iter().map(|version| version.place()));
        Ok(versions[self.access.require_any(self.registry, &places)?])
    }

    /// The versions of the path's subject, of which there is at least one.
    pub(super) fn versions(&self, with_deleted: bool) -> Result<Vec<&'a Version>> {
        let versions = Vec::from_iter(self.registry.versions_of(&self.route.subject, with_deleted));
        if versions.is_empty() { Err(self.no_subject()) } else { Ok(versions) }
    }

    /// The version of the path.
    pub(super) fn named_version(&self, with_deleted: bool) -> Result<&'a Version> {
        self.version_in(&self.route.subject, with_deleted)
    }

    fn version_in(&self, subject: &Subject, with_deleted: bool) -> Result<&'a Version> {
        let wanted = self.route.version()?;
        let latest = self.registry.versions_of(subject, with_deleted).next_back();
        let latest = latest.ok_or_else(|| self.no_subject())?;
        let Some(number) = wanted else { return Ok(latest) };
        let found = self.registry.version(&(subject.clone(), number));
        let found = found.filter(|version| with_deleted || !version.is_deleted);
        found.ok_or_else(|| Code::NoVersion.because(format!("Version {number} not found.")))
    }

    pub(super) fn no_subject(&self) -> Refusal {
        Code::NoSubject.because(format!("Subject '{}' not found.", self.route.subject))
    }

    /// A version in the format that the query asks for. The format of another type of schema has no effect.
    pub(super) fn show(&self, version: &Version) -> Result<Value> {
        let mut json = version.json();
        if self.route.flag("warn")?
            && version.schema.kind == SchemaType::Json
            && let Ok(definition) = definition_of(self.registry, version)
        {
            warn(&mut json, &definition);
        }
        let format = self.route.parameter("format").unwrap_or_default().to_ascii_lowercase();
        match (version.schema.kind, format.as_str()) {
            (SchemaType::Protobuf, "serialized") => {
                let descriptor = definition_of(self.registry, version)?.serialized();
                let why = "Invalid schema: no descriptor can be built from it; leave out format=serialized to get its text.";
                json["schema"] = descriptor.ok_or_else(|| Code::InvalidSchema.because(why))?.into();
            }
            (SchemaType::Avro, "resolved") if version.schema.references.is_empty() => {}
            (SchemaType::Avro, "resolved") | (SchemaType::Protobuf, "ignore_extensions") => {
                return Err(Code::Unsupported
                    .because(format!("This registry does not support format={format}; omit it.")));
            }
            _ => {}
        }
        Ok(json)
    }
}
