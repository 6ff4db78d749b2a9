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

use millrace_host::disk::encrypted::Ciphertext;
use millrace_host::{Mutex, Worker};
use millrace_model::{Offset, Planted};
use tokio::time::Instant;

use super::plan::CommitSize;
use crate::directory::Directory;
use crate::error::StorageError;
use crate::file_syncs::FileSyncs;
use crate::journal::{JournalEntry, JournaledLog};
use crate::log::{Log, MAX_QUEUED_BYTES, PendingWrite, Waiter};
use crate::segment_files::SegmentFiles;

/// A log whose written batches must be synced.
pub(super) struct UnsyncedLog {
    pub(super) log: Arc<Log>,
    /// The offset that follows the written batches.
    pub(super) end: Offset,
    /// The sync moves the durable end, so it is reported.
    pub(super) moves_durable_end: bool,
    /// The written batches, if the journal takes them in place of a sync of the log's files.
    pub(super) journal: Option<JournalWrites>,
    pub(super) waiters: Vec<Waiter>,
    /// When the first of its batches was queued.
    pub(super) since: Option<Instant>,
    /// The segments that may have unsynced batches before `end`.
    pub(super) segments: Vec<Arc<SegmentFiles>>,
    /// The manifest must be synced too.
    pub(super) has_edit: bool,
    /// The names in the log's folder must be synced too.
    pub(super) has_new_names: bool,
}

/// What one or more rounds have appended to the active segment of a log.
pub(super) struct JournalWrites {
    /// See [`crate::manifest::LogFacts::journal_key`].
    key: u64,
    /// See [`JournalEntry::keystream`].
    keystream: u64,
    /// At least one. They have the bytes that the segment's file stores.
    chunks: Vec<PendingWrite>,
}

/// What one or more rounds have written, and one group commit syncs.
#[derive(Default)]
pub(super) struct Unsynced {
    /// The logs by their numbers.
    pub(super) logs: BTreeMap<u64, UnsyncedLog>,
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

    /// The rounds that wait for the next group commit.
    pub(super) fn waiting(&self) -> CommitSize {
        let waiting = self.shared.waiting.lock();
        CommitSize { logs: waiting.logs.len(), bytes: waiting.bytes }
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
            directory.fail_on_error(directory.journal.continue_checkpoint(&*directory));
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
        self.directory.fail_on_error(journaled.and_then(|frame_bytes| {
            self.pace_checkpoint(frame_bytes.max(unsynced.bytes as u64));
            unsynced.sync(&self.directory)
        }));
        self.syncing_bytes.store(0, Ordering::Relaxed);
        unsynced.report(&self.directory);
    }

    fn pace_checkpoint(&self, committed_bytes: u64) {
        if let Some(checkpointer) = &self.checkpointer
            && self.directory.journal.note_commit(committed_bytes)
        {
            checkpointer.submit(());
        }
    }
}

impl JournalWrites {
    /// `ciphertext` is what an encrypted segment has stored for all `chunks`.
    pub(super) fn new(
        key: u64,
        mut chunks: Vec<PendingWrite>,
        ciphertext: Option<Ciphertext>,
    ) -> JournalWrites {
        let Some(Ciphertext { keystream, mut bytes }) = ciphertext else {
            return JournalWrites { key, keystream: 0, chunks };
        };
        for chunk in &mut chunks {
            chunk.bytes = bytes.split_to(chunk.bytes.len());
        }
        JournalWrites { key, keystream, chunks }
    }

    fn entries(&self, log: &Log) -> impl Iterator<Item = JournalEntry> {
        self.chunks.iter().map(|chunk| JournalEntry {
            topic: log.topic().as_str().to_owned(),
            partition: log.id().index,
            key: self.key,
            base: chunk.segment.base.get(),
            position: chunk.position,
            batches: chunk.bytes.clone(),
            run: log.context.options.runs.current,
            keystream: self.keystream,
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
        self.segments = later.segments;
        self.has_edit |= later.has_edit;
        self.has_new_names |= later.has_new_names;
    }
}

impl Unsynced {
    /// Writes the frame for the logs that were planned for the journal, and returns its size. If the disk or the
    /// journal has become full since the plan, those logs sync their files.
    fn write_journal(&mut self, directory: &Directory) -> Result<u64, StorageError> {
        let writes =
            || self.logs.values().filter_map(|one| Some((&one.log, one.journal.as_ref()?)));
        let mut frame_bytes = None;
        let mut has_frame = writes().next().is_some() && !directory.is_offline();
        if Planted::AckBeforeSync.is_here() {
            has_frame = false;
        }
        if has_frame {
            let entries = writes().flat_map(|(log, writes)| writes.entries(log)).collect();
            let logs = writes().map(|(log, writes)| writes.journaled(log)).collect();
            frame_bytes = directory.journal.write(directory, entries, logs)?;
        }
        if frame_bytes.is_none() {
            self.logs.values_mut().for_each(|unsynced| unsynced.journal = None);
        }
        Ok(frame_bytes.unwrap_or(0))
    }

    fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    /// Whether the writer may get further ahead of the syncs.
    fn has_room(&self, max_logs: usize) -> bool {
        self.bytes < MAX_QUEUED_BYTES && self.logs.len() < max_logs
    }

    fn add(&mut self, later: Unsynced) {
        if self.is_empty() {
            *self = later;
            return;
        }
        self.bytes += later.bytes;
        for (number, log) in later.logs {
            match self.logs.entry(number) {
                Entry::Occupied(mut earlier) => earlier.get_mut().add(log),
                Entry::Vacant(place) => _ = place.insert(log),
            }
        }
    }

    /// Syncs the files of the logs that the journal has not taken.
    fn sync(&self, directory: &Directory) -> Result<(), StorageError> {
        if Planted::AckBeforeSync.is_here() {
            return Ok(());
        }
        let mut syncs = FileSyncs::default();
        for unsynced in self.logs.values().filter(|unsynced| unsynced.journal.is_none()) {
            unsynced.segments.iter().for_each(|segment| syncs.add_batches(segment));
            if unsynced.has_edit {
                syncs.add_manifest(&unsynced.log.folder());
            }
            if unsynced.has_new_names {
                syncs.add_names(&unsynced.log.folder());
            }
        }
        directory.sync_now(syncs)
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
                    state.raise_synced_end(end);
                }
                state.durable_end = state.durable_end.max(end);
                drop(state);
                progress.extend(moves_durable_end.then(|| (log.id(), end)));
            }
            for waiter in waiters {
                let _ = waiter.send(result.clone());
            }
        }
        directory.report_durable(&progress);
    }
}
