//! Registration, import, and the look-up of a schema by its text.

use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::Draft;
use super::candidate::Candidate;
use crate::annotation::{has_version, with_version};
use crate::limits::{LEAST_SCHEMA_BYTES, SEARCHED_CONTEXT_BYTES};
use crate::record::Record;
use crate::refusal::{Code, Refusal, Result};
use crate::registry::missing_reference;
use crate::schema::{Origin, Version};
use crate::settings::Mode;

impl Draft<'_> {
    pub(super) fn look_up(&mut self) -> Result<Value> {
        let with_deleted = self.route.flag("deleted")?;
        let subjects = self.registry.namesakes(&self.route.subject);
        let affordable = 2 + SEARCHED_CONTEXT_BYTES / self.body.len().max(LEAST_SCHEMA_BYTES);
        for subject in subjects.iter().take(affordable) {
            let versions = Vec::from_iter(self.registry.versions_of(subject, with_deleted));
            if versions.is_empty() {
                continue;
            }
            let candidate = match self.candidate(subject) {
                Ok(candidate) => candidate,
                Err(why) if *subject == self.route.subject => return Err(why),
                // The references may not exist in this other context.
                Err(_) => continue,
            };
            if let Some(known) = self.find_same(&candidate, &versions) {
                return self.show(known);
            }
        }
        self.versions(with_deleted)?;
        Err(Code::NoSchema
            .because(format!("Schema not found in {}; register it first.", self.scope())))
    }

    /// Answers with the version that has the schema, and adds one if there is none.
    pub(super) fn register(&mut self) -> Result<Value> {
        let subject = &self.route.subject;
        subject.check()?;
        if subject.name.is_empty() {
            return Err(Code::InvalidSubject
                .because("The subject is only a context; write :.CONTEXT:NAME."));
        }
        let candidate = self.candidate(subject)?;
        let versions = Vec::from_iter(self.registry.versions_of(subject, false));
        let latest = versions.last().filter(|_| candidate.must_be_latest && candidate.id.is_none());
        let number = candidate.number.or_else(|| latest.map(|version| version.number));
        let as_asked = Vec::from_iter(versions.into_iter().filter(|version| {
            candidate.id.is_none_or(|id| id == version.id)
                && number.is_none_or(|number| number == version.number)
        }));
        if let Some(known) = self.find_same(&candidate, &as_asked) {
            return self.show(known);
        }
        self.check_writable()?;
        let (verb, version) = match (self.registry.mode_of(subject), candidate.id) {
            (Mode::Import, Some(id)) => ("imported", self.imported(candidate, id)?),
            (Mode::Import, None) => {
                return Err(self.not_permitted(
                    "is in the mode IMPORT; send an id, or set the mode READWRITE",
                ));
            }
            (_, Some(_)) => {
                return Err(
                    self.not_permitted("is not in the mode IMPORT; set that mode, or send no id")
                );
            }
            (_, None) => ("registered", self.evolved(candidate)?),
        };
        let mut holders =
            self.registry.with_guid(version.guid).filter(|old| old.guid == version.guid);
        if holders.next().is_some_and(|known| !known.schema.is_same(&version.schema)) {
            return Err(self.not_permitted(
                "cannot have this schema, since another one has its GUID; add a description to it",
            ));
        }
        // A context keeps a setting with its highest id, also when its subjects are gone.
        self.check_room(version.bytes(), self.registry.highest_id(&subject.context) == 0)?;
        let answer = self.show(&version)?;
        self.change = Some(format!(
            "{verb} version {} of {} with the id {}",
            version.number,
            self.scope(),
            version.id
        ));
        self.records.push(Record::of_version(version));
        Ok(answer)
    }

    /// The next version of the subject, if the schema may follow the earlier ones.
    fn evolved(&self, mut candidate: Candidate) -> Result<Version> {
        let subject = &self.route.subject;
        candidate.flaw.take().map_or(Ok(()), Err)?;
        for reference in &candidate.schema.references {
            let place = reference.place(subject);
            if self.registry.version(&place).is_none_or(|version| version.is_deleted) {
                return Err(missing_reference(&reference.name, &place));
            }
        }
        let number = self.next_number()?;
        if candidate.number.is_some_and(|asked| asked != number) {
            return Err(Code::InvalidSchema.because(format!(
                "The next version of {} is {number}; send that, or no version.",
                self.scope()
            )));
        }
        self.require_compatible(&candidate)?;
        let metadata = candidate.schema.metadata.as_deref();
        if candidate.must_be_latest || candidate.number.is_some() || has_version(metadata) {
            candidate.schema.metadata = Some(with_version(metadata, number));
        }
        if let Some(twin) = self.twin(&candidate) {
            // With a text or a GUID of 0.4.0, the version needs that release's rules to be found again.
            let is_equal = twin.guid == candidate.schema.guid();
            let origin = if is_equal { self.new_origin() } else { twin.origin };
            return Ok(Version { origin, ..self.copy_of(twin, number) });
        }
        let id = self.registry.next_id(&subject.context);
        let id = id.ok_or_else(|| {
            self.not_permitted("is in a context that has used its highest id; use another context")
        })?;
        Ok(self.version_of(candidate, id, number))
    }

    /// The version with the caller's id. Compatibility is not checked, but nothing is overwritten.
    fn imported(&mut self, candidate: Candidate, id: i32) -> Result<Version> {
        self.access.require_import()?;
        let subject = &self.route.subject;
        let number = candidate.number.map_or_else(|| self.next_number(), Ok)?;
        if let Some(known) =
            self.registry.version(&(subject.clone(), number)).filter(|known| known.id != id)
        {
            return Err(self.not_permitted(&format!(
                "has a version {number} with the id {}; import this id under another subject",
                known.id
            )));
        }
        let holders = self.registry.with_id(&subject.context, id);
        if holders.is_empty() {
            return Ok(self.version_of(candidate, id, number));
        }
        let taken = || {
            self.not_permitted(&format!(
                "cannot get the id {id}, which another schema has; import into another context"
            ))
        };
        Ok(self.copy_of(self.find_same(&candidate, &holders).ok_or_else(taken)?, number))
    }

    /// The origin of a version that is registered now (SCHEMA-10).
    fn new_origin(&self) -> Origin {
        let mut earlier = self.registry.versions_of(&self.route.subject, true);
        if earlier.any(|version| version.origin == Origin::Legacy) {
            Origin::Adopted
        } else {
            Origin::Registered
        }
    }

    fn next_number(&self) -> Result<i32> {
        let last = self.registry.versions_of(&self.route.subject, true).next_back();
        let next = last.map_or(0, |version| version.number).checked_add(1);
        next.ok_or_else(|| self.not_permitted("has used its highest version; use another subject"))
    }

    fn copy_of(&self, twin: &Version, number: i32) -> Version {
        Version {
            subject: self.route.subject.clone(),
            number,
            is_deleted: false,
            owner: self.access.owner(),
            ..twin.clone()
        }
    }

    fn version_of(&self, candidate: Candidate, id: i32, number: i32) -> Version {
        Version {
            origin: if candidate.id.is_some() { Origin::Adopted } else { self.new_origin() },
            subject: self.route.subject.clone(),
            number,
            id,
            guid: candidate.schema.guid(),
            schema: Arc::new(candidate.schema),
            is_deleted: false,
            owner: self.access.owner(),
            identity: OnceLock::new(),
            legacy_identity: OnceLock::new(),
        }
    }

    fn not_permitted(&self, why: &str) -> Refusal {
        Code::NotPermitted.because(format!("The subject '{}' {why}.", self.route.subject))
    }
}
