//! What a log does for its tier: it describes what is to be uploaded, closes idle segments, and begins
//! anew at the tier's end.
//!
//! In a tiered log, `log_start` is the local start. Clients see [`Tier::log_start`].

use std::sync::Arc;

use bytes::Bytes;
use millrace_host::DiskFile;
use millrace_model::{LeaderEpoch, Offset, Tier, Timestamp};

use super::{Log, LogMode, LogState, SegmentSearch};
use crate::agenda::NEVER;
use crate::checkpoints;
use crate::error::{ReadError, StorageError};
use crate::log_identity::LogIdentity;
use crate::names::{self, FileKind};
use crate::producers::{self, Checks, ProducerStates, SnapshotTag, snapshot_files};
use crate::segment::{Extent, Segment};
use crate::segment_files::SegmentFiles;
use crate::settings::LogSettings;
use crate::txn_index::AbortedTransaction;
use crate::writer::{Job, Restart};

/// A segment of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalSegment {
    /// The offset in its name.
    pub base: Offset,
    /// The offset that follows its last record.
    pub end: Offset,
    /// Bytes of its batches.
    pub bytes: u64,
    /// Whether a later segment takes the appends.
    pub closed: bool,
}

/// What a log must know of the records before its start.
pub struct History {
    pub(crate) producers: ProducerStates,
    pub(crate) last_epoch: LeaderEpoch,
}

impl History {
    /// From the result of [`Log::producer_snapshot_at`], and the leader epoch of the last record.
    ///
    /// # Errors
    /// Why the snapshot cannot be read.
    pub fn new(snapshot: &[u8], last_epoch: LeaderEpoch) -> Result<History, String> {
        let (producers, _) = producers::decode(snapshot)?;
        Ok(History { producers, last_epoch })
    }
}

impl Log {
    /// The pointer in the log's settings.
    pub fn tier(&self) -> Option<Tier> {
        self.state().settings.tier.as_deref().copied()
    }

    /// The log start that clients see. Records before the local start are in the tier.
    pub fn start_for_clients(&self) -> Offset {
        self.state().start_for_clients()
    }

    /// Whether the tier of these `settings` has records whose producers the log does not know. As a leader it would
    /// take their batches again, and miss their open transactions.
    pub fn lacks_tiered_producers(&self, settings: &LogSettings) -> bool {
        self.state().lacks_tiered_producers(settings)
    }

    /// The segments that end behind `from` and behind the local start, and the active one. One that ends
    /// in a gap counts as a part of the next, so that each closed one ends with a batch.
    pub fn segments_from(&self, from: Offset) -> Vec<LocalSegment> {
        let state = self.state();
        let segments = &state.segments[state.floor(from.max(state.log_start))..];
        let mut place = 0;
        let describe = |run: &[Segment]| {
            place += run.len();
            let next = segments.get(place);
            let end = next.map_or(state.log_end, |next| next.base);
            let bytes = run.iter().map(|segment| segment.size).sum();
            LocalSegment { base: run[0].base, end, bytes, closed: next.is_some() }
        };
        segments.chunk_by(|one, _| one.entry.ends_early).map(describe).collect()
    }

    /// The base of the active segment.
    pub fn closed_end(&self) -> Offset {
        self.state().active().base
    }

    /// Bytes of the batches from the one that holds `from` on. Damaged segments do not count.
    ///
    /// # Errors
    /// If the disk fails, or the log changes meanwhile.
    pub async fn bytes_from(&self, from: Offset) -> Result<u64, ReadError> {
        let (search, bytes) = {
            let state = self.state();
            let from = from.max(state.log_start);
            let segments = &state.segments[state.floor(from)..];
            let bytes: u64 = segments.iter().map(|segment| state.proven_size(segment)).sum();
            if from >= state.log_end {
                return Ok(0);
            }
            if from <= segments[0].base {
                return Ok(bytes);
            }
            (SegmentSearch::new(&state, from), bytes)
        };
        let written = search.segment.size;
        let found = self.with_disk(move |_| search.run()).await?;
        Ok(bytes.saturating_sub(found.batch.map_or(written, |(position, _)| position)))
    }

    /// The aborted transactions that overlap the offsets from `from` to before `to`, which must be
    /// stable. After a start this may read whole segments, so ask only where there are transactions.
    ///
    /// # Errors
    /// [`ReadError::Changed`] if the log is truncated meanwhile, or no longer has `from`.
    pub async fn aborted_between(
        &self,
        from: Offset,
        to: Offset,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let generation = self.state().generation;
        self.find_aborted(generation, from, to).await
    }

    /// The leader epochs of the records from `from` to before `to`, each with its first offset there.
    pub fn epochs_between(&self, from: Offset, to: Offset) -> Vec<(LeaderEpoch, Offset)> {
        let mut epochs = self.state().epochs.clone();
        epochs.truncate_from_start(from);
        epochs.truncate_from_end(to);
        epochs.entries().to_vec()
    }

    /// The content of a `.snapshot` file with the producers of the batches before `end`, which must be
    /// written. At the end of a segment it is a copy; elsewhere the segment's headers are read.
    ///
    /// # Errors
    /// [`ReadError::Changed`] if the log is truncated meanwhile, or does not have `end`.
    pub async fn producer_snapshot_at(&self, end: Offset) -> Result<Bytes, ReadError> {
        let (extents, generation, identity) = {
            let state = self.state();
            if end < state.segments[0].base || end > state.written_end {
                return Err(ReadError::Changed);
            }
            let written = |segment: &Segment| (segment.files.clone(), segment.written);
            let extents = Vec::from_iter(state.segments[..=state.floor(end)].iter().map(written));
            (extents, state.generation, state.identity(self.id))
        };
        let replay = move |log: &Log| {
            let replayed = snapshot_at(log, &identity, &extents, end);
            // An error means nothing if the log has changed meanwhile.
            (log.state().generation == generation).then_some(replayed).transpose()
        };
        self.with_disk(replay).await?.ok_or(ReadError::Changed)
    }

    /// Closes the active segment, unless it is empty or the log is being changed.
    pub fn close_active_segment(&self) -> bool {
        let mut state = self.state();
        let closes = state.mode == LogMode::Open && state.active().size > 0 && !self.is_offline();
        if closes {
            self.roll(&mut state);
        }
        closes
    }

    /// Like [`Log::restart_at`], but the log knows the producers of the records before `at`. No crash
    /// leaves a log that begins at `at` without them.
    ///
    /// # Errors
    /// As [`Log::restart_at`].
    pub async fn restart_after(
        &self,
        at: Offset,
        history: Arc<History>,
    ) -> Result<(), StorageError> {
        let wanted = Restart { at, batches: None, history: Some(history) };
        self.change(LogMode::Changing, |reply| Job::Restart(self.arc(), wanted, reply)).await
    }

    /// Makes the producer snapshot of the last of `segments` and its copy durable, before the log begins there.
    /// False if the disk is too full for the snapshot.
    pub(super) fn keep_producers(&self, segments: &[Extent]) -> Result<bool, StorageError> {
        let Some((first, _)) = segments.last() else { return Ok(true) };
        let kept = intact_snapshot(self, first, segments).and_then(|snapshot| {
            first.folder.sync_snapshot(first.base)?;
            // A start drops the snapshots behind a torn segment.
            checkpoints::sync_closed(self)?;
            match snapshot_files::write_copy(&first.folder, first.base, &snapshot) {
                // The deletion is what frees the disk. The next one makes a copy again.
                Ok(()) | Err(StorageError::NoSpace) => checkpoints::sync_dir_entries(self),
                Err(error) => Err(error),
            }
        });
        match kept {
            Ok(()) => Ok(true),
            Err(StorageError::NoSpace) => Ok(false),
            // Damaged batches would not tell their producers later either.
            Err(StorageError::Corrupt { .. }) => checkpoints::sync_closed(self).map(|()| true),
            Err(error) => Err(error),
        }
    }

    /// No file tells the producers before the `first` segment. If the tier has such records and another replica
    /// exists, this fails, and the log is damaged: a snapshot without them would let a batch be written twice.
    fn check_nothing_tiered_before(&self, first: &SegmentFiles) -> Result<(), StorageError> {
        let mut state = self.state();
        // A segment that was deleted meanwhile has lost its snapshot by right.
        first.check()?;
        if !state.settings.is_replicated || state.start_for_clients() >= first.base {
            return Ok(());
        }
        let is_new = state.unknown_producers_end < first.base;
        state.unknown_producers_end = state.unknown_producers_end.max(first.base);
        drop(state);
        if is_new {
            tracing::error!(partition = %self.id, topic = %self.topic, "the producer snapshots of this log are missing, so the log is fetched again from another replica; find out what deletes its files");
            self.note_change();
            self.context.options.events.damaged(self.id);
        }
        Err(StorageError::corrupt(&self.path(), "its producer snapshots are missing"))
    }

    /// Begins a new segment at the log end. The active one must not be empty.
    pub(super) fn roll(&self, state: &mut LogState) {
        state.roll_at(state.log_end, self.context.host.clock.wall(), &self.context.host);
        self.queue(state);
    }
}

impl LogState {
    /// See [`Log::lacks_tiered_producers`].
    pub(super) fn lacks_tiered_producers(&self, settings: &LogSettings) -> bool {
        let tier = settings.tier.as_ref();
        tier.is_some_and(|tier| tier.log_start(self.log_start) < self.unknown_producers_end)
    }

    /// The log start that clients see.
    pub(crate) fn start_for_clients(&self) -> Offset {
        self.settings.tier.as_ref().map_or(self.log_start, |tier| tier.log_start(self.log_start))
    }

    /// When the active segment must be closed so that its records are uploaded, if no batch comes.
    pub(crate) fn closing_time(&self, now: Timestamp) -> Timestamp {
        let active = self.active();
        if active.size == 0 || self.log_start == self.log_end {
            return NEVER;
        }
        let newest = active.max_timestamp.map(|(timestamp, _)| timestamp);
        let newest =
            newest.filter(|newest| (Timestamp(0)..=now).contains(newest)).unwrap_or(active.created);
        self.settings.closing_time(self.log_end, newest)
    }
}

/// The snapshot of `last`, which ends `segments`. One that a crash or the disk has spoiled is made anew.
fn intact_snapshot(
    log: &Log,
    last: &SegmentFiles,
    segments: &[Extent],
) -> Result<Bytes, StorageError> {
    let content = snapshot_files::read_snapshot(last)?;
    let identity = log.state().identity(log.id);
    let last_epoch = identity.epoch_before(last.base);
    let tag = SnapshotTag::of(&identity, last.base);
    if let Some(content) = content.filter(|content| producers::decode_for(content, tag).is_ok()) {
        return Ok(content.into());
    }
    let snapshot =
        log.tag_snapshot(snapshot_at(log, &identity, segments, last.base)?, last.base, last_epoch);
    last.check()?;
    last.folder.write(&names::file(last.base, FileKind::Snapshot), snapshot.clone())?;
    Ok(snapshot)
}

/// Encodes the producers at `end`, which lies in the last of `segments` or at its end.
fn snapshot_at(
    log: &Log,
    identity: &LogIdentity,
    segments: &[Extent],
    end: Offset,
) -> Result<Bytes, StorageError> {
    let mut newest = None;
    for (place, (segment, _)) in segments.iter().enumerate().rev() {
        if let Some(known) = snapshot_files::before(identity, segment)? {
            newest = Some((place, known));
            break;
        }
    }
    if let Some((first, _)) = segments.first().filter(|_| newest.is_none()) {
        log.check_nothing_tiered_before(first)?;
    }
    let (first, mut producers) = newest.unwrap_or_default();
    producers.unstable.note_high_watermark(end);
    for (segment, size) in &segments[first..] {
        let note =
            |file: &dyn DiskFile| producers.replay(file, 0..*size, segment.base..end, Checks::All);
        if segment.base < end && *size > 0 && !segment.read_uncached(FileKind::Log, note)? {
            let why = "a batch is damaged".to_owned();
            return Err(StorageError::corrupt(&segment.path(FileKind::Log), why));
        }
    }
    Ok(producers::encode(&producers))
}
