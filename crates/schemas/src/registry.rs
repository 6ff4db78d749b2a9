//! What the records of `_schemas` say, with the indexes that calls need.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use millrace_decode::limits::MAX_REFERENCES;
use millrace_model::set_of;

use crate::limits::{IDS_SKIPPED_AFTER_LOSS, PART_OF_IDS_SKIPPED};
use crate::record::{Key, Record, RecordValue};
use crate::refusal::{Code, Refusal, Result};
use crate::schema::{Reference, SubjectVersion, Version, entry_bytes};
use crate::settings::{Config, Level, Loss, Mode};
use crate::subject::Subject;

/// The state of the registry. A clone shares all with its original, and does not change with it.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    /// The offset behind the last record that has changed anything.
    pub revision: i64,
    versions: OrdMap<SubjectVersion, Arc<Version>>,
    by_id: Index<i32>,
    by_guid: Index<u128>,
    /// The versions that reference a version.
    referrers: Index<SubjectVersion>,
    pub(crate) configs: OrdMap<Subject, Config>,
    pub(crate) modes: OrdMap<Subject, Mode>,
    /// For each context, the highest id that any record has had.
    highest_ids: OrdMap<Arc<str>, i32>,
    version_bytes: usize,
    /// The part of `version_bytes` that each [`Version::owner`] has registered.
    bytes_by_owner: OrdMap<u128, usize>,
    /// The bytes of `configs` and `modes`.
    pub(crate) setting_bytes: usize,
}

/// Versions by something that several may share.
type Index<K> = OrdSet<(K, SubjectVersion)>;

/// How much a registry holds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    /// The versions of all subjects, also after a soft deletion.
    pub versions: usize,
    /// What counts in the registry's limit.
    pub bytes: usize,
}

impl Registry {
    /// How much it holds.
    pub fn size(&self) -> Size {
        Size { versions: self.versions.len(), bytes: self.version_bytes + self.setting_bytes }
    }

    pub(crate) fn bytes_of(&self, owner: u128) -> usize {
        self.bytes_by_owner.get(&owner).copied().unwrap_or(0)
    }

    pub(crate) fn apply(&mut self, record: Record) {
        match (record.key, record.entry) {
            (_, Some(RecordValue::Version(version))) => self.insert(version),
            (Key::Schema(subject, _), Some(RecordValue::Unreadable { id, .. })) => {
                self.note_id(&subject, id)
            }
            (Key::Schema(subject, number), _) => self.remove(&(subject, number)),
            (Key::Config(subject), Some(RecordValue::Config(config))) => {
                if let Some(id) = config.max_id {
                    self.note_id(&subject, id);
                }
                set(&mut self.configs, &mut self.setting_bytes, subject, Some(config));
            }
            (Key::Config(subject), _) => {
                set(&mut self.configs, &mut self.setting_bytes, subject, None)
            }
            (Key::Mode(subject), Some(RecordValue::Mode(mode))) => {
                set(&mut self.modes, &mut self.setting_bytes, subject, Some(mode))
            }
            (Key::Mode(subject), _) => set(&mut self.modes, &mut self.setting_bytes, subject, None),
            (Key::DeleteSubject(subject), Some(RecordValue::DeletedUpTo(last))) => {
                let hit =
                    self.versions_of(&subject, false).filter(|version| version.number <= last);
                for version in Vec::from_iter(hit.cloned()) {
                    self.versions
                        .insert(version.place(), Arc::new(Version { is_deleted: true, ..version }));
                }
            }
            (Key::DeleteSubject(_) | Key::Noop, _) => {}
        }
    }

    fn insert(&mut self, version: Arc<Version>) {
        let place = version.place();
        self.remove(&place);
        self.note_id(&version.subject, version.id);
        self.version_bytes += version.bytes();
        if let Some(owner) = version.owner {
            self.bytes_by_owner.insert(owner, self.bytes_of(owner) + version.bytes());
        }
        self.by_id.insert((version.id, place.clone()));
        for guid in version.guids() {
            self.by_guid.insert((guid, place.clone()));
        }
        for referenced in version.referenced() {
            self.referrers.insert((referenced, place.clone()));
        }
        self.versions.insert(place, version);
    }

    fn remove(&mut self, place: &SubjectVersion) {
        let Some(version) = self.versions.remove(place) else { return };
        self.version_bytes -= version.bytes();
        if let Some(owner) = version.owner {
            match self.bytes_of(owner) - version.bytes() {
                0 => self.bytes_by_owner.remove(&owner),
                rest => self.bytes_by_owner.insert(owner, rest),
            };
        }
        self.by_id.remove(&(version.id, place.clone()));
        for guid in version.guids() {
            self.by_guid.remove(&(guid, place.clone()));
        }
        for referenced in version.referenced() {
            self.referrers.remove(&(referenced, place.clone()));
        }
    }

    fn note_id(&mut self, subject: &Subject, id: i32) {
        if id > self.highest_id(&subject.context) {
            self.highest_ids.insert(subject.context.clone(), id);
        }
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.highest_ids.get(context).copied().unwrap_or(0)
    }

    /// The highest id of all contexts; `None` if the registry never had a schema.
    pub(crate) fn highest_id_anywhere(&self) -> Option<i32> {
        self.highest_ids.values().copied().max()
    }

    /// The id for a new schema. After a loss, a context that seems new may have had ids.
    pub(crate) fn next_id(&self, context: &str) -> Option<i32> {
        let own = self.own_config("");
        let highest = self.highest_ids.get(context).copied().or_else(|| own.loss.and(own.max_id));
        highest.unwrap_or(0).checked_add(1)
    }

    pub(crate) fn version(&self, place: &SubjectVersion) -> Option<&Version> {
        self.versions.get(place).map(Arc::as_ref)
    }

    /// All versions, by context, subject and number.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Version> {
        self.versions.values().map(Arc::as_ref)
    }

    /// The versions of a subject, the oldest first.
    pub(crate) fn versions_of<'a>(
        &'a self,
        subject: &Subject,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let all = self.versions.range((subject.clone(), 0)..=(subject.clone(), i32::MAX));
        all.map(|(_, version)| &**version)
            .filter(move |version| with_deleted || !version.is_deleted)
    }

    /// The subjects that a call for `subject` searches, in order. A plain name also stands for the subjects of
    /// that name in other contexts, so that a client without a context can read what others have written.
    pub(crate) fn namesakes(&self, subject: &Subject) -> Vec<Subject> {
        let is_plain = subject.context.is_empty() && !subject.name.is_empty();
        let contexts = self.highest_ids.keys().take_while(|_| is_plain);
        let others = contexts
            .filter(|context| !context.is_empty())
            .map(|context| Subject { context: context.clone(), name: subject.name.clone() })
            .filter(|other| self.versions_of(other, true).next().is_some());
        [subject.clone()].into_iter().chain(others).collect()
    }

    /// The versions with this id in one context. Another registry may have given the id to several schemas, so
    /// those that are not deleted come first.
    pub(crate) fn with_id(&self, context: &str, id: i32) -> Vec<&Version> {
        let mut found = Vec::from_iter(
            self.indexed(&self.by_id, id).filter(|version| &*version.subject.context == context),
        );
        found.sort_by_key(|version| version.is_deleted);
        found
    }

    /// The versions with an id in the first context in which the subject has that id, or else in the subject's context.
    pub(crate) fn uses_of_id(&self, id: i32, subject: &Subject) -> Vec<&Version> {
        let is_plain = subject.context.is_empty();
        let mut everywhere = self.with_id_anywhere(id).take_while(|_| is_plain);
        let namesake = everywhere.find(|version| version.subject.name == subject.name);
        self.with_id(&namesake.map_or(subject, |version| &version.subject).context, id)
    }

    /// The versions with this id, by context and subject.
    pub(crate) fn with_id_anywhere(&self, id: i32) -> impl Iterator<Item = &Version> {
        self.indexed(&self.by_id, id)
    }

    /// The versions that a GUID finds. Those that are served with this GUID come first.
    pub(crate) fn with_guid(&self, guid: u128) -> impl Iterator<Item = &Version> {
        let all = || self.indexed(&self.by_guid, guid);
        let own = all().filter(move |version| version.guid == guid);
        own.chain(all().filter(move |version| version.guid != guid))
    }

    /// The versions that reference this one directly.
    pub(crate) fn referrers_of(&self, place: SubjectVersion) -> impl Iterator<Item = &Version> {
        self.indexed(&self.referrers, place)
    }

    fn indexed<'a, K: Ord + Clone>(
        &'a self,
        index: &'a Index<K>,
        key: K,
    ) -> impl Iterator<Item = &'a Version> {
        let from = index.range((key.clone(), SubjectVersion::default())..);
        from.take_while(move |(found, _)| *found == key)
            .filter_map(|(_, place)| self.version(place))
    }

    /// The name and text of all that a schema of `owner` references, also indirectly.
    pub(crate) fn resolve<'a>(
        &'a self,
        owner: &Subject,
        references: &'a [Reference],
    ) -> Result<Vec<(&'a str, &'a str)>> {
        let mut open =
            Vec::from_iter(references.iter().map(|one| (one.name.as_str(), one.place(owner))));
        let mut seen = BTreeSet::new();
        let mut texts = Vec::new();
        let mut next = 0;
        while let Some((name, place)) = open.get(next).cloned() {
            next += 1;
            let Some(version) = self.version(&place) else {
                return Err(missing_reference(name, &place));
            };
            if !seen.insert((name, place)) {
                continue;
            }
            if texts.len() == MAX_REFERENCES {
                return Err(too_many_references());
            }
            texts.push((name, version.schema.text.as_str()));
            let names = version.schema.references.iter().map(|one| one.name.as_str());
            open.extend(names.zip(version.referenced()));
        }
        Ok(texts)
    }

    /// The settings in force: the subject's, else its context's, else the registry's.
    pub(crate) fn config_of(&self, subject: &Subject) -> Config {
        let default = Config { compatibility_level: Some(Level::default()), ..Config::default() };
        let given =
            scopes(subject).into_iter().filter_map(|scope| self.configs.get(&scope).copied());
        given.chain([default]).fold(Config::default(), Config::or)
    }

    /// The settings that Confluent's registry would apply: only the nearest that exist, without inheritance.
    /// A context does not see the settings of the default context there.
    pub(crate) fn confluent_config_of(&self, subject: &Subject) -> Config {
        let [own, context, _, global] = scopes(subject);
        let nearest = [own, context, global].into_iter().find_map(|scope| self.configs.get(&scope));
        let default = Config { compatibility_level: Some(Level::default()), ..Config::default() };
        nearest.copied().unwrap_or_default().or(default)
    }

    /// The mode in force.
    pub(crate) fn mode_of(&self, subject: &Subject) -> Mode {
        let given = scopes(subject).map(|scope| self.modes.get(&scope).copied());
        if given.contains(&Some(Mode::ReadonlyOverride)) {
            return Mode::ReadonlyOverride;
        }
        given.into_iter().flatten().next().unwrap_or_default()
    }

    /// What the registry has stored for itself in a context.
    pub(crate) fn own_config(&self, context: &str) -> Config {
        let stored = self.configs.get(&Subject::own(context)).copied().unwrap_or_default();
        // Other registries expect a level in each such record.
        Config { compatibility_level: Some(Level::None), ..stored }
    }

    /// The record that keeps the highest id of a context through compaction (SCHEMA-5).
    pub(crate) fn highest_id_record(&self, context: &str) -> Record {
        own_record(
            context,
            Config { max_id: Some(self.highest_id(context)), ..self.own_config(context) },
        )
    }

    /// Such records for the contexts whose highest id another registry has deleted.
    pub(crate) fn unrecorded_highest_ids(&self) -> impl Iterator<Item = Record> {
        let unrecorded = self.highest_ids.iter().filter(|(context, id)| {
            self.own_config(context).max_id < Some(**id) && self.with_id(context, **id).is_empty()
        });
        unrecorded.map(|(context, _)| self.highest_id_record(context))
    }

    /// The records that skip the ids which may be lost, unless that is done (SCHEMA-21).
    pub fn after_loss(&self, loss: Loss) -> Vec<Record> {
        let known = self.own_config("").loss;
        if known.is_some_and(|known| known.is(loss)) {
            return Vec::new();
        }
        let contexts = set_of(self.highest_ids.keys().map(|context| &**context).chain([""]));
        let records = contexts.into_iter().map(|context| {
            let max_id = Some(last_skipped_id(self.highest_id(context), loss));
            own_record(context, Config { max_id, loss: Some(loss), ..self.own_config(context) })
        });
        records.collect()
    }
}

/// The refusal of a reference to a version that does not exist.
pub(crate) fn missing_reference(name: &str, place: &SubjectVersion) -> Refusal {
    let (subject, number) = place;
    Code::InvalidSchema.because(format!(
        "Invalid schema: the reference '{name}' names version {number} of the subject '{subject}', which \
         does not exist or is deleted; register that schema first."
    ))
}

pub(crate) fn too_many_references() -> Refusal {
    Code::TooLarge.because(format!("The schema has more than {MAX_REFERENCES} references, with the indirect ones; merge some of them."))
}

/// Two restores of one snapshot have the same records, and must not go on with the same ids. Only the time
/// tells them apart, so each millisecond skips one more id, in a cycle.
fn last_skipped_id(highest: i32, loss: Loss) -> i32 {
    let least = highest.saturating_add(IDS_SKIPPED_AFTER_LOSS);
    let cycle = i64::from(i32::MAX - least) / PART_OF_IDS_SKIPPED + 1;
    least + loss.time_ms.rem_euclid(cycle) as i32
}

fn own_record(context: &str, config: Config) -> Record {
    Record::new(Key::Config(Subject::own(context)), Some(RecordValue::Config(config)))
}

/// Whose settings hold for a subject, the nearest first. Confluent has a context for those of all contexts.
fn scopes(subject: &Subject) -> [Subject; 4] {
    [subject.clone(), subject.whole_context(), Subject::default(), Subject::within("__GLOBAL", "")]
}

/// Sets or removes a setting, and counts its bytes.
fn set<T: Clone>(
    map: &mut OrdMap<Subject, T>,
    bytes: &mut usize,
    subject: Subject,
    value: Option<T>,
) {
    if map.remove(&subject).is_some() {
        *bytes -= entry_bytes(&subject);
    }
    if let Some(value) = value {
        *bytes += entry_bytes(&subject);
        map.insert(subject, value);
    }
}
