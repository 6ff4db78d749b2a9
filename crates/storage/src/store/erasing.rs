//! What the owner of a store calls to erase keys. `crates/ERASURE.md` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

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
use crate::strays::erasing::StrayErasure;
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

    /// Removes the deleted folders of these topics from all working directories, and empties the journals, durably.
    ///
    /// A stray folder is removed too, unless it `is_up_to_date` with the complete erasures, or the partition may lack
    /// its records. Returns the stray folders that stay, each with its topic.
    ///
    /// # Errors
    /// [`StorageError::Busy`] while a cancelled move still has its folder.
    pub async fn remove_copies(
        &self,
        topics: Vec<(TopicId, TopicName)>,
        is_up_to_date: impl Fn(TopicId, &Stray, DirectoryId) -> bool + Send + 'static,
    ) -> Result<Vec<(TopicId, PathBuf)>, StorageError> {
        if Planted::ErasureKeepsLeftovers.is_here() {
            return Ok(Vec::new());
        }
        let removing = self.0.blocking(move |store| {
            let mut kept = Vec::new();
            for directory in store.working_directories() {
                kept.extend(store.remove_copies_in(directory, &topics, &is_up_to_date)?);
                let mut emptied = Ok(());
                if !Planted::ErasureKeepsJournal.is_here() {
                    emptied = directory.journal.empty(&**directory);
                }
                let synced = emptied.and_then(|()| directory.sync_names());
                synced.inspect_err(|error| directory.fail_if_broken(error))?;
            }
            Ok(kept)
        });
        removing.await
    }

    /// Durably removes the keys of an order from a stray folder, and adds the number of their records to `removed`.
    /// A folder that no longer exists is done.
    ///
    /// # Errors
    /// If the disk lacks space, or if a segment is damaged and may be the only copy. The caller tries again.
    pub async fn erase_stray(
        &self,
        path: &Path,
        rule: ErasureRule,
        removed: &AtomicU64,
    ) -> Result<(), StorageError> {
        let erased = self.erase_segments(path.to_owned(), rule, removed).await;
        let path = path.to_owned();
        let concluding = self.0.blocking(move |store| {
            let disk = &store.context.host.disk;
            let is_parent = |directory: &&Arc<Directory>| path.parent() == Some(&directory.path);
            // No order waits for a directory that has failed, unless it has a replica.
            let Some(directory) = store.working_directories().find(is_parent) else {
                return Ok(());
            };
            if !disk.exists(&path) {
                return directory.sync_names();
            }
            directory.strays.add(disk, path);
            erased
        });
        concluding.await
    }

    async fn erase_segments(
        &self,
        path: PathBuf,
        rule: ErasureRule,
        removed: &AtomicU64,
    ) -> Result<(), StorageError> {
        let beginning = self.0.blocking(move |store| {
            let stray = Stray::read(&store.context.host.disk, path.clone());
            let stray = stray.ok_or(StorageError::Deleted)?;
            let erasure = StrayErasure::new(store.context.folder(path), stray, &rule);
            erasure.begin().map(|bases| (Arc::new(erasure), bases))
        });
        let (erasure, bases) = beginning.await?;
        let mut outcome = Ok(());
        for base in bases {
            let erasure = erasure.clone();
            match self.0.blocking(move |_| erasure.erase_segment(base)).await {
                Ok(count) => _ = removed.fetch_add(count, Ordering::Relaxed),
                Err(error) => outcome = Err(error),
            }
        }
        outcome?;
        self.0.blocking(move |_| erasure.finish()).await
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
        is_up_to_date: &impl Fn(TopicId, &Stray, DirectoryId) -> bool,
    ) -> Result<Vec<(TopicId, PathBuf)>, StorageError> {
        let disk = &self.context.host.disk;
        let mut kept = Vec::new();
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
            let id = text_files::topic_of_folder(&self.context.folder(&path)).ok().flatten();
            // The folder may be that of a former topic of the same name.
            let is_own = |(erased, name): &&(TopicId, TopicName)| {
                id.map_or_else(|| is_of(name), |id| id == *erased)
            };
            let Some((topic, _)) = topics.iter().find(is_own) else { continue };
            let stays = match Stray::read(disk, path.clone()) {
                Some(stray) if is_up_to_date(*topic, &stray, directory.id) => true,
                Some(stray) => directory.strays.settle_unerased(disk, &stray)?,
                None => directory.strays.remove(disk, &path).map(|()| false)?,
            };
            if stays {
                kept.push((*topic, path));
            } else if disk.exists(&path) {
                return Err(StorageError::Busy);
            }
        }
        Ok(kept)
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
