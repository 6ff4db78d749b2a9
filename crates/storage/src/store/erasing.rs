//! What the owner of a store calls to erase keys. `crates/ERASURE.md` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use millrace_model::{DirectoryId, Offset, PartitionId, Planted, TopicId, TopicName, Uuid};

use super::{Store, StoreInner};
use crate::cleaner::Erasing;
use crate::directory::Directory;
use crate::erasures::{ErasureNumbers, ErasureRule, ErasureStage, LogErasure};
use crate::error::{IoContext, StorageError};
use crate::manifest::file::ManifestFile;
use crate::table::RowState;
use crate::verdict;

use crate::log::Log;
use crate::names::{self, FUTURE_DIRECTORY};
use crate::strays::Stray;
use crate::text_files;

impl Store {
    /// Applies an order to the logs of these partitions, also to logs that are made later. Returns
    /// the count of the records that [`Store::erase`] removes for it.
    pub fn begin_erasure(
        &self,
        rules: impl IntoIterator<Item = (PartitionId, ErasureRule)>,
        stage: ErasureStage,
    ) -> Arc<AtomicU64> {
        let removed = Arc::new(AtomicU64::new(0));
        for (id, rule) in rules {
            self.0.context.erasures.add(id, LogErasure { rule, stage, removed: removed.clone() });
        }
        removed
    }

    /// Forgets an order and its hashes.
    pub fn end_erasure(&self, order: Uuid) {
        self.0.context.erasures.remove(order);
    }

    /// Sets the numbers of the erasures of all topics. Call it before [`Store::begin_erasure`].
    pub fn set_erasure_numbers(&self, numbers: BTreeMap<TopicId, ErasureNumbers>) {
        *self.0.context.erasures.numbers.write() = numbers;
    }

    /// Judges the logs that the start found before the numbers were known, and returns those that have missed an
    /// erasure. An awake one becomes unproven, and a dormant one is woken. No replica may use them yet.
    pub async fn find_unerased(&self) -> BTreeSet<PartitionId> {
        let topics = Vec::from_iter(self.0.context.erasures.numbers.read().keys().copied());
        if topics.is_empty() {
            return BTreeSet::new();
        }
        let find = move |store: &StoreInner| {
            let mut found = BTreeSet::from_iter(
                store.all_logs().iter().filter_map(|log| doubt_if_unerased(log)),
            );
            for directory in store.working_directories() {
                found
                    .extend(topics.iter().flat_map(|topic| store.wake_unerased(directory, *topic)));
            }
            found
        };
        self.0.blocking(find).await
    }

    /// Whether the log of a partition may still hold records that an order erases.
    pub fn must_erase(&self, id: PartitionId, order: Uuid) -> bool {
        let pending = self.0.context.erasures.up_to(id, ErasureStage::Pending);
        pending.iter().any(|task| task.rule.order == order)
    }

    /// Notes that the store has no record of this partition.
    pub fn note_nothing_to_erase(&self, id: PartitionId, order: Uuid) {
        self.0.context.erasures.set_stage(id, order, ErasureStage::Done);
    }

    /// Removes the records of all orders from a log's memory and folder, durably. One call at a time.
    ///
    /// # Errors
    /// If the log is damaged, lacks space, or keeps changing. The caller tries again. The replica may
    /// open meanwhile, since repair and retention need it, and reads leave the records out.
    pub async fn erase(&self, log: &Arc<Log>) -> Result<(), StorageError> {
        let tasks: Arc<[LogErasure]> = log.pending_erasures().into();
        if tasks.is_empty() {
            return Ok(());
        }
        let erased = async { Erasing::claim(&self.0, log, tasks.clone()).await?.run().await }.await;
        if erased.is_ok() {
            self.restart_move(log.id());
        }
        let stage = if erased.is_ok() { ErasureStage::Done } else { ErasureStage::Pending };
        for task in tasks.iter() {
            self.0.context.erasures.set_stage(log.id(), task.rule.order, stage);
        }
        erased
    }

    /// Removes the deleted and the stray folders of these topics from all working directories, and empties the
    /// journals, durably.
    ///
    /// A stray folder stays if the caller `keeps` it in its directory.
    ///
    /// # Errors
    /// [`StorageError::Busy`] while a cancelled move still has its folder.
    pub async fn remove_copies(
        &self,
        topics: Vec<(TopicId, TopicName)>,
        keeps: impl Fn(&Stray, DirectoryId) -> bool + Send + 'static,
    ) -> Result<(), StorageError> {
        if Planted::ErasureKeepsLeftovers.is_here() {
            return Ok(());
        }
        let removing = self.0.blocking(move |store| {
            store.working_directories().try_for_each(|directory| {
                store.remove_copies_in(directory, &topics, &keeps)?;
                let mut emptied = Ok(());
                if !Planted::ErasureKeepsJournal.is_here() {
                    emptied = directory.journal.empty(&**directory);
                }
                let synced = emptied.and_then(|()| directory.sync_names());
                synced.inspect_err(|error| directory.fail_if_broken(error))
            })
        });
        removing.await
    }
}

impl StoreInner {
    /// Has the dormant logs of a topic woken that have missed an erasure, and returns them. Waits for the disk.
    fn wake_unerased(&self, directory: &Directory, topic: TopicId) -> Vec<PartitionId> {
        let table = directory.table.lock();
        let rows = table
            .behind(Some(PartitionId { topic, index: -1 }))
            .take_while(|(id, _)| id.topic == topic);
        let dormant = rows.filter(|(_, row)| row.state == RowState::Dormant && row.size_bytes > 0);
        let mut found =
            Vec::from_iter(dormant.map(|(id, row)| (id, names::partition(&row.topic, id.index))));
        drop(table);
        found.retain(|(id, name)| {
            let required = self.context.erasures.required(*id);
            let is_current = || {
                let file =
                    ManifestFile::read(&self.context.folder(directory.path.join(name))).ok()?;
                file.stored().map(|manifest| !verdict::has_missed_erasure(manifest, required))
            };
            required > 0 && is_current() != Some(true)
        });
        found.iter().for_each(|(id, _)| self.note_suspect(directory, *id, None));
        found.into_iter().map(|(id, _)| id).collect()
    }

    fn remove_copies_in(
        &self,
        directory: &Directory,
        topics: &[(TopicId, TopicName)],
        keeps: &impl Fn(&Stray, DirectoryId) -> bool,
    ) -> Result<(), StorageError> {
        let disk = &self.context.host.disk;
        let _naming = directory.strays.naming.lock();
        for entry in disk.list(&directory.path).doing("listing", &directory.path)? {
            let Some(is_of) = names::retired_topic(&entry.name) else { continue };
            if !topics.iter().any(|(_, name)| is_of(name)) {
                continue;
            }
            let path = directory.path.join(&entry.name);
            if entry.name.ends_with(FUTURE_DIRECTORY) {
                // Only its mover removes such a folder, since it may be about to become the log.
                if self.moves.copies_to(&path) {
                    continue;
                }
                return Err(StorageError::Busy);
            }
            let stray = directory.strays.known.lock().get(&path).cloned();
            if stray.is_some_and(|stray| keeps(&stray, directory.id)) {
                continue;
            }
            let id = text_files::topic_of_folder(&self.context.folder(&path)).ok().flatten();
            // The folder may be that of a former topic of the same name.
            if id.is_none_or(|id| topics.iter().any(|(erased, _)| *erased == id)) {
                directory.strays.remove(disk, &path)?;
                if disk.exists(&path) {
                    return Err(StorageError::Busy);
                }
            }
        }
        Ok(())
    }
}

/// Makes an awake log unproven if it has missed an erasure, and returns its id then.
fn doubt_if_unerased(log: &Log) -> Option<PartitionId> {
    let required = log.context.erasures.required(log.id());
    let mut state = log.state();
    if state.facts.erasure >= required
        || !verdict::has_missed_erasure(&log.manifest_of(&mut state), required)
    {
        return None;
    }
    state.facts.doubt(Offset::ZERO);
    state.keeps_evidence = true;
    drop(state);
    millrace_host::log_grouped!(
        warn,
        log.path().display(),
        "a log was written before an erasure, so it is fetched again from another replica. If \
         there is none, erase the keys again"
    );
    Some(log.id())
}
