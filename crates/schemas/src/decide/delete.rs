//! Deletions. A soft one hides versions and keeps their ids readable. Only then may a permanent one remove them.

use millrace_model::Planted;
use serde_json::Value;

use super::Draft;
use crate::record::{Key, Record, RecordValue};
use crate::refusal::{Code, Result};
use crate::route::context_named;
use crate::schema::Version;
use crate::subject::Subject;

impl Draft<'_> {
    pub(super) fn delete_subject(&mut self) -> Result<Value> {
        let subject = &self.route.subject;
        let is_permanent = self.route.flag("permanent")?;
        let mut versions = self.versions(true)?;
        let last = versions.last().map_or(0, |version| version.number);
        let is_deleted = versions.iter().all(|version| version.is_deleted);
        let what = self.scope();
        self.begin_deletion(
            &what,
            is_permanent,
            is_deleted,
            [Code::SubjectDeleted, Code::SubjectNotDeleted],
        )?;
        versions.retain(|version| version.is_deleted == is_permanent);
        self.check_unreferenced(&versions, is_permanent)?;
        if is_permanent {
            self.remove(&versions);
        } else {
            // Compaction drops the subject's earlier record of this kind, so this one covers all versions.
            self.records.push(Record::new(
                Key::DeleteSubject(subject.clone()),
                Some(RecordValue::DeletedUpTo(last)),
            ));
        }
        Ok(versions.iter().map(|version| version.number).collect())
    }

    pub(super) fn delete_version(&mut self) -> Result<Value> {
        let is_permanent = self.route.flag("permanent")?;
        let version = self.named_version(is_permanent || self.route.version()?.is_some())?;
        let what = format!("version {} of {}", version.number, self.scope());
        self.begin_deletion(
            &what,
            is_permanent,
            version.is_deleted,
            [Code::VersionDeleted, Code::VersionNotDeleted],
        )?;
        self.check_unreferenced(&[version], is_permanent)?;
        if is_permanent {
            self.remove(&[version]);
        } else {
            self.records.push(Record::of_version(Version { is_deleted: true, ..version.clone() }));
        }
        Ok(version.number.into())
    }

    /// A context exists through its subjects, so an empty one has only settings to remove.
    pub(super) fn delete_context(&mut self) -> Result<()> {
        let whole = Subject::within(context_named(&self.route.item), "");
        let context = &whole.context;
        if context.is_empty() {
            return Err(Code::NotPermitted.because("The default context cannot be deleted."));
        }
        if self.registry.all().any(|version| version.subject.context == *context) {
            return Err(Code::ContextNotEmpty.because(format!(
                "The context '.{context}' has subjects; delete them permanently first."
            )));
        }
        self.remove_settings(&whole);
        self.change =
            (!self.records.is_empty()).then(|| format!("deleted the context '.{context}'"));
        Ok(())
    }

    /// `codes` are those for a second soft deletion, and for a permanent one that comes first.
    fn begin_deletion(
        &mut self,
        what: &str,
        is_permanent: bool,
        is_deleted: bool,
        codes: [Code; 2],
    ) -> Result<()> {
        let [repeated, too_early] = codes;
        let how = match (is_permanent, is_deleted) {
            (false, true) => return Err(repeated.because(format!("A soft deletion has hidden {what} already; a permanent one removes it."))),
            (true, false) => return Err(too_early.because(format!("A permanent deletion must follow a soft one; first delete {what} without 'permanent'."))),
            (false, false) => "softly",
            (true, true) => "permanently",
        };
        self.change = Some(format!("deleted {what} {how}"));
        self.check_writable()
    }

    /// The id of a deleted referrer still works, so its references must stay until it is removed.
    fn check_unreferenced(&self, doomed: &[&Version], is_permanent: bool) -> Result<()> {
        let stays = |referrer: &&Version| {
            let goes_too = referrer.subject == self.route.subject
                && doomed.binary_search_by_key(&referrer.number, |version| version.number).is_ok();
            !goes_too && (is_permanent || !referrer.is_deleted)
        };
        for version in doomed {
            if let Some(referrer) = self.registry.referrers_of(version.place()).find(stays) {
                let how = if is_permanent { " permanently" } else { "" };
                return Err(Code::Referenced.because(format!(
                    "The schema with the id {} references version {} of {}; first delete that schema{how}.",
                    referrer.id, version.number, self.scope()
                )));
            }
        }
        Ok(())
    }

    fn remove(&mut self, versions: &[&Version]) {
        let subject = &self.route.subject;
        let keys = versions.iter().map(|version| Key::Schema(subject.clone(), version.number));
        self.records.extend(keys.map(|key| Record::new(key, None)));
        if self.registry.versions_of(subject, true).count() == versions.len() {
            self.records.push(Record::new(Key::DeleteSubject(subject.clone()), None));
            self.remove_settings(subject);
        }
        if Planted::ForgetsHighestId.is_here() {
            return;
        }
        self.records.push(self.registry.highest_id_record(&subject.context));
    }

    /// Level and mode go when the last version is deleted permanently.
    fn remove_settings(&mut self, subject: &Subject) {
        if self.registry.configs.contains_key(subject) && *subject != Subject::own(&subject.context)
        {
            self.records.push(Record::new(Key::Config(subject.clone()), None));
        }
        if self.registry.modes.contains_key(subject) {
            self.records.push(Record::new(Key::Mode(subject.clone()), None));
        }
    }
}
