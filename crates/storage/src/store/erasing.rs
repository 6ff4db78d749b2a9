//! What the owner of a store calls to erase keys. `crates/ERASURE.md` has the rules.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use millrace_host::disk::OpenMode;
use millrace_model::{DirectoryId, PartitionId, Planted, TopicId, TopicName, Uuid};

use super::{Store, StoreInner};
use crate::cleaner::Erasing;
use crate::directory::{Directory, StoreContext};
use crate::erasures::{ErasureRule, ErasureStage, LogErasure};
use crate::error::{IoContext, StorageError};
use crate::files::Folder;
use crate::log::Log;
use crate::names::{self, FUTURE_DIRECTORY};
use crate::number_mark::{MixedEnd, NumberMark};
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
        let mut rules = rules.into_iter().peekable();
        let context = &self.0.context;
        if let Some((_, rule)) = rules.peek().filter(|_| stage != ErasureStage::Done) {
            context.history.begin_order(rule.order, context.host.clock.wall());
        }
        for (id, rule) in rules {
            self.0.context.erasures.add(id, LogErasure { rule, stage, removed: removed.clone() });
        }
        removed
    }

    /// Forgets an order and its hashes.
    pub fn end_erasure(&self, order: Uuid) {
        self.0.context.erasures.remove(order);
        self.0.context.history.end_order(order);
    }

    /// Stores that all logs have been through an order, so that a folder from before it is known as outdated.
    /// Each of its `topics` comes with the number of its partitions. Former orders count only for the topics
    /// that are `remembered`.
    pub async fn note_erased(
        &self,
        order: Uuid,
        topics: Vec<(TopicId, i32)>,
        remembered: BTreeSet<TopicId>,
    ) {
        let Some(began) = self.0.context.history.end_order(order) else { return };
        self.store_erasures(began, topics, remembered).await;
    }

    /// Like [`Store::note_erased`], for orders from before this start. The store must have no log of these topics,
    /// other than those that are about to be replaced.
    pub async fn note_erased_before(
        &self,
        topics: Vec<(TopicId, i32)>,
        remembered: BTreeSet<TopicId>,
    ) {
        // A directory that has failed may return with sound logs.
        let has_all = self.directories().iter().all(|directory| directory.offline().is_none());
        if has_all && !topics.is_empty() {
            self.store_erasures(self.0.context.history.stamp().erased, topics, remembered).await;
        }
    }

    async fn store_erasures(
        &self,
        began: i64,
        topics: Vec<(TopicId, i32)>,
        remembered: BTreeSet<TopicId>,
    ) {
        let noting = self.0.blocking(move |store| {
            let StoreContext { history, host, .. } = &*store.context;
            history.note_erased(began, &topics, &remembered);
            let paths = Vec::from_iter(store.working_directories().map(|found| &*found.path));
            history.write(&*host.disk, &paths);
        });
        noting.await;
    }

    /// The orders that the store's history has; `None` if it does not tell. The history judges the stamps of
    /// the logs, so one that lacks an order may take an outdated log for sound.
    pub fn passed_orders(&self) -> Option<BTreeSet<Uuid>> {
        self.0.context.history.passed_orders()
    }

    /// Durably sets [`Store::passed_orders`]. Returns false if a directory could not be written; the caller
    /// then tries again. One call at a time.
    pub async fn store_passed_orders(&self, orders: Option<BTreeSet<Uuid>>) -> bool {
        if self.passed_orders() == orders {
            return true;
        }
        let storing = self.0.blocking(move |store| {
            let StoreContext { history, host, .. } = &*store.context;
            let before = history.replace_passed_orders(orders);
            let paths = Vec::from_iter(store.working_directories().map(|found| &*found.path));
            let is_stored = history.write(&*host.disk, &paths);
            if !is_stored {
                history.replace_passed_orders(before);
            }
            is_stored
        });
        storing.await
    }

    /// Tells the [`StartWitness`](crate::StartWitness) of this start. The owner calls this when it knows that no directory is
    /// a clone's, and before it uses the logs.
    pub async fn witness_start(&self) {
        let witnessing = self.0.blocking(|store| {
            let StoreContext { history, host, options, .. } = &*store.context;
            let paths = Vec::from_iter(store.working_directories().map(|found| &*found.path));
            if let Some(witness) = &options.start_witness {
                history.witness_run(&*host.disk, &paths, &**witness);
            }
        });
        witnessing.await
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

    /// The directory in which the store has a log of this partition: awake, dormant, or waiting for space.
    pub fn directory_of(&self, id: PartitionId) -> Option<DirectoryId> {
        let awake = || self.log(id).map(|log| log.directory_id());
        // A log may open between the two looks.
        awake().or_else(|| Some(self.0.closed_folder(id)?.0.id)).or_else(awake)
    }

    /// Whether the store has noted an erasure of this topic.
    pub fn knows_erasure_of(&self, topic: TopicId) -> bool {
        self.0.context.history.has_erasure(topic)
    }

    /// Notes durably that a log may have missed an erasure, or is from before an upgrade. It is unproven then: its replica lets another one
    /// lead, and copies the log anew. No replica may use the log yet.
    ///
    /// # Errors
    /// If its folder cannot get the mark. The log is then unproven only until the store ends.
    pub async fn note_outdated(&self, id: PartitionId) -> Result<(), StorageError> {
        let noting = self.0.blocking(move |store| {
            let awake = store.logs.read().get(&id).cloned();
            if let Some(log) = awake {
                return log
                    .note_outdated()
                    .inspect_err(|error| log.directory().fail_if_broken(error));
            }
            let Some((directory, folder)) = store.closed_folder(id) else { return Ok(()) };
            let marked = folder.open(&MixedEnd::WHOLE_LOG.name(id), OpenMode::Create);
            let marked = marked.and_then(|_| folder.sync());
            if marked.is_err() {
                store.context.history.note_outdated(id);
            }
            store.note_suspect(&directory, id, None);
            marked
        });
        noting.await
    }

    /// Removes the deleted and the stray folders of these topics from all working directories, durably.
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
                directory.sync_names().inspect_err(|error| directory.fail_if_broken(error))
            })
        });
        removing.await
    }
}

impl StoreInner {
    /// Where a log lies that is dormant or waits for space.
    fn closed_folder(&self, id: PartitionId) -> Option<(Arc<Directory>, Folder)> {
        let dormant = self.row_of(id).map(|(open, row)| (open, row.topic));
        let (open, topic) = dormant.or_else(|| {
            self.working().find_map(|open| {
                let waiting = open.awaiting_space.lock();
                let log = waiting.logs.iter().find(|log| log.id == Some(id))?;
                Some((open, log.named.key.0.clone()))
            })
        })?;
        let path = open.directory.path.join(names::partition(&topic, id.index));
        Some((open.directory.clone(), self.context.folder(path)))
    }

    fn remove_copies_in(
        &self,
        directory: &Directory,
        topics: &[(TopicId, TopicName)],
        keeps: &impl Fn(&Stray, DirectoryId) -> bool,
    ) -> Result<(), StorageError> {
        let disk = self.context.host.disk.as_ref();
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
            let id = text_files::topic_of_folder(disk, &path).ok().flatten();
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
