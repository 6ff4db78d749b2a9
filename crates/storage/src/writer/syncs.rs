//! The second half of a group commit: sync what was written, and report the progress.
//!
//! The writer does that itself, unless much waits to be written. Then `log-syncer` does it, and the
//! writer goes on. Either thread takes all that is unsynced, and one lock lets only one of them sync
//! at a time. So reports come in the order of the writes. A failed sync, which a descriptor reports
//! only once, takes the directory offline before the next sync begins.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use millrace_host::{DiskFile, Mutex, Worker};
use millrace_model::{Offset, Planted};
use tokio::time::Instant;

use crate::checkpoints;
use crate::directory::Directory;
use crate::error::{IoContext, StorageError};
use crate::journal::{JournalEntry, Journaled, JournaledLog};
use crate::log::{Log, MAX_QUEUED_BYTES, PendingWrite, Waiter};
use crate::space;

/// Open files with unsynced bytes, by the number of their log and their base. A manifest has a negative one.
pub(super) type DirtyFiles = BTreeMap<(u64, Offset), Arc<dyn DiskFile>>;

/// A log whose written batches must be synced.
pub(super) struct UnsyncedLog {
    pub(super) log: Arc<Log>,
    /// The offset that follows the written batches.
    pub(super) end: Offset,
    /// The sync moves the durable end, so it is reported.
    pub(super) moves_durable_end: bool,
    /// The written batches, if the journal may take them in place of a sync of the segment.
    pub(super) journal: Option<JournalWrites>,
    pub(super) waiters: Vec<Waiter>,
    /// When the first of its batches was queued.
    pub(super) since: Option<Instant>,
    /// New names in the log's directory must be synced too.
    pub(super) unsynced_dir_entries: bool,
    /// The log's directory and its manifest have never been synced.
    pub(super) directory_unsynced: bool,
}

/// What one or more rounds have appended to the active segment of a log.
pub(super) struct JournalWrites {
    /// See [`crate::manifest::LogFacts::journal_key`].
    pub(super) key: u64,
    /// At least one.
    pub(super) chunks: Vec<PendingWrite>,
}

/// What one or more rounds have written, and one group commit syncs.
#[derive(Default)]
pub(super) struct Unsynced {
    /// The logs by their numbers.
    pub(super) logs: BTreeMap<u64, UnsyncedLog>,
    pub(super) files: DirtyFiles,
    /// Bytes of the written batches.
    pub(super) bytes: usize,
}

/// The syncs of a directory's writer.
pub(super) struct Syncs {
    shared: Arc<SharedSyncs>,
    /// The second thread, and from how many bytes on it is used.
    syncer: Option<(Worker<()>, usize)>,
}

struct SharedSyncs {
    directory: Arc<Directory>,
    /// What no group commit has taken yet.
    waiting: Mutex<Unsynced>,
    /// Held during a group commit.
    turn: Mutex<()>,
    /// The bytes of the group commit that is under way.
    syncing_bytes: AtomicUsize,
    /// Runs the checkpoints of the journal, if the directory uses one.
    checkpointer: Option<Worker<()>>,
}

impl Syncs {
    pub(super) fn start(directory: Arc<Directory>) -> Syncs {
        let host = directory.context.host.clone();
        let overlap_bytes = directory.context.options.overlap_bytes;
        let shared = Arc::new(SharedSyncs {
            checkpointer: directory.journal.is_used().then(|| start_checkpointer(&directory)),
            directory,
            waiting: Mutex::default(),
            turn: Mutex::default(),
            syncing_bytes: AtomicUsize::new(0),
        });
        // A strong reference would keep the directory locked for longer than its writer does. The
        // logs that wait for a sync keep the writer alive.
        let weak = Arc::downgrade(&shared);
        let commit = move |_: Vec<()>| {
            if let Some(shared) = weak.upgrade() {
                shared.commit();
            }
        };
        let start = |bytes| (host.essential_worker(&host.tasks, "log-syncer", commit), bytes);
        Syncs { shared, syncer: overlap_bytes.map(start) }
    }

    /// Has a round synced and reported. Returns before that is done only if the writer has better
    /// things to do: much is queued, or a large group commit is under way, which this round would
    /// wait for.
    pub(super) fn begin(&self, round: Unsynced) {
        if round.is_empty() {
            return;
        }
        let shared = &self.shared;
        let mut waiting = shared.waiting.lock();
        let is_first = waiting.is_empty();
        waiting.add(round);
        let has_room = waiting.has_room(shared.directory.context.options.max_dirty_files);
        shared.directory.has_unsynced_rounds.store(true, Ordering::Relaxed);
        drop(waiting);
        let queued = shared.directory.queued_bytes.load(Ordering::Relaxed);
        let load = queued.max(shared.syncing_bytes.load(Ordering::Relaxed));
        match &self.syncer {
            Some((syncer, overlap_bytes)) if has_room && load >= *overlap_bytes => {
                // Rounds that find others waiting are taken with them.
                if is_first {
                    syncer.submit(());
                }
            }
            _ => shared.commit(),
        }
    }

    /// Returns when all rounds are synced and reported, or the directory is offline. Until the next
    /// round, `log-syncer` then touches no file and no log.
    pub(super) fn finish(&self) {
        self.shared.commit();
    }
}

fn start_checkpointer(directory: &Arc<Directory>) -> Worker<()> {
    let host = &directory.context.host;
    // A strong reference would keep the directory locked for longer than its writer does.
    let directory = Arc::downgrade(directory);
    host.essential_worker(&host.tasks, "log-journal", move |_: Vec<()>| {
        if let Some(directory) = directory.upgrade() {
            directory.fail_on_error(directory.journal.checkpoint(&*directory));
        }
    })
}

impl SharedSyncs {
    /// Waits for the group commit that is under way. Then syncs and reports what is left.
    fn commit(&self) {
        let _turn = self.turn.lock();
        let mut waiting = self.waiting.lock();
        let mut unsynced = std::mem::take(&mut *waiting);
        self.directory.has_unsynced_rounds.store(false, Ordering::Relaxed);
        drop(waiting);
        self.syncing_bytes.store(unsynced.bytes, Ordering::Relaxed);
        let journaled = unsynced.write_journal(&self.directory);
        if let (Ok(Journaled::AndSwitched), Some(checkpointer)) = (&journaled, &self.checkpointer) {
            checkpointer.submit(());
        }
        self.directory.fail_on_error(journaled.and_then(|_| unsynced.sync(&self.directory)));
        self.syncing_bytes.store(0, Ordering::Relaxed);
        unsynced.report(&self.directory);
    }
}

impl JournalWrites {
    fn entries(&self, log: &Log) -> impl Iterator<Item = JournalEntry> {
        self.chunks.iter().map(|chunk| JournalEntry {
            topic: log.topic().as_str().to_owned(),
            partition: log.id().index,
            key: self.key,
            base: chunk.segment.base.get(),
            position: chunk.position,
            batches: chunk.bytes.clone(),
            run: log.context.options.runs.current,
        })
    }

    fn journaled(&self, log: &Log) -> JournaledLog {
        let PendingWrite { segment, end, .. } = &self.chunks[self.chunks.len() - 1];
        JournaledLog { number: log.number, log: log.weak(), segment: segment.clone(), end: *end }
    }
}

impl UnsyncedLog {
    /// Adds what a later round has written for the same log.
    fn add(&mut self, later: UnsyncedLog) {
        self.end = later.end;
        self.moves_durable_end |= later.moves_durable_end;
        self.journal = self.journal.take().zip(later.journal).map(|(mut writes, more)| {
            writes.chunks.extend(more.chunks);
            writes
        });
        self.waiters.extend(later.waiters);
        self.since = self.since.or(later.since);
        self.unsynced_dir_entries |= later.unsynced_dir_entries;
        self.directory_unsynced |= later.directory_unsynced;
    }
}

impl Unsynced {
    /// Whether one sync of the file system replaces those of the files and folders that the journal cannot take.
    pub(super) fn syncs_all(&self, directory: &Directory) -> bool {
        let files = self.files.keys().filter(|(log, _)| !self.is_for_journal(*log)).count();
        let folders = self.logs.values().filter(|unsynced| unsynced.unsynced_dir_entries).count();
        let closed = directory.closed_unsynced.lock();
        directory.prefers_sync_all(files + folders, false)
            || self.logs.keys().any(|log| closed.contains(*log) && !self.is_for_journal(*log))
    }

    fn is_for_journal(&self, log: u64) -> bool {
        self.logs.get(&log).is_some_and(|unsynced| unsynced.journal.is_some())
    }

    /// Writes the journal if that saves a sync. Afterwards only the logs that it has taken have journal writes.
    fn write_journal(&mut self, directory: &Directory) -> Result<Journaled, StorageError> {
        let candidates = self.logs.values();
        let writes = candidates.filter_map(|one| Some((&one.log, one.journal.as_ref()?)));
        let writes = Vec::from_iter(writes);
        let mut saves_sync = writes.len() > 1 && !self.syncs_all(directory);
        saves_sync &= !Planted::AckBeforeSync.is_here();
        let journal = &directory.journal;
        let mut journaled = Journaled::No;
        if saves_sync && journal.fits_into(space::spare_bytes(directory)) && !directory.is_offline()
        {
            let entries = writes.iter().flat_map(|(log, writes)| writes.entries(log)).collect();
            let logs = writes.iter().map(|(log, writes)| writes.journaled(log)).collect();
            journaled = journal.write(directory, entries, logs)?;
        }
        if journaled == Journaled::No {
            self.logs.values_mut().for_each(|unsynced| unsynced.journal = None);
        }
        Ok(journaled)
    }

    fn is_empty(&self) -> bool {
        self.logs.is_empty() && self.files.is_empty()
    }

    /// Whether the writer may get further ahead of the syncs.
    fn has_room(&self, max_files: usize) -> bool {
        self.bytes < MAX_QUEUED_BYTES && self.files.len() < max_files
    }

    fn add(&mut self, later: Unsynced) {
        if self.is_empty() {
            *self = later;
            return;
        }
        self.bytes += later.bytes;
        for (key, file) in later.files {
            // If the file was opened again, the older descriptor reports the failed writes of both.
            self.files.entry(key).or_insert(file);
        }
        for (number, log) in later.logs {
            match self.logs.entry(number) {
                Entry::Occupied(mut earlier) => earlier.get_mut().add(log),
                Entry::Vacant(place) => _ = place.insert(log),
            }
        }
    }

    /// Syncs the files, names and directories, and closes the files.
    fn sync(&mut self, directory: &Directory) -> Result<(), StorageError> {
        let syncs_all = self.syncs_all(directory);
        let files = std::mem::take(&mut self.files);
        if Planted::AckBeforeSync.is_here() {
            return Ok(());
        }
        // A log may have got its waiter or its durability after its round began.
        for unsynced in self.logs.values().filter(|unsynced| unsynced.directory_unsynced) {
            checkpoints::sync_dir_entries(&unsynced.log)?;
        }
        let mut with_names = self.logs.values().filter(|unsynced| unsynced.unsynced_dir_entries);
        if syncs_all {
            directory.sync_all()?;
            return with_names.try_for_each(|unsynced| unsynced.log.folder().check_syncs());
        }
        for (_, file) in files.into_iter().filter(|((log, _), _)| !self.is_for_journal(*log)) {
            file.sync_data().doing("syncing a log in", &directory.path)?;
        }
        with_names.try_for_each(|unsynced| unsynced.log.folder().sync())
    }

    /// Moves the ends of the logs, and tells their waiters and the owner of the store.
    fn report(self, directory: &Directory) {
        if let Some(since) = self.logs.values().filter_map(|unsynced| unsynced.since).min() {
            directory.synced(since);
        }
        let result = directory.check_online();
        let mut progress = Vec::with_capacity(self.logs.len());
        for unsynced in self.logs.into_values() {
            let UnsyncedLog { log, end, moves_durable_end, journal, waiters, .. } = unsynced;
            if result.is_ok() {
                let mut state = log.state();
                if journal.is_none() {
                    state.synced_end = state.synced_end.max(end);
                }
                state.durable_end = state.durable_end.max(end);
                drop(state);
                progress.extend(moves_durable_end.then(|| (log.id(), end)));
            }
            for waiter in waiters {
                let _ = waiter.send(result.clone());
            }
        }
        if !progress.is_empty() {
            directory.context.options.events.durable(&progress);
        }
    }
}
