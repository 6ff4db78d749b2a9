//! Appends of a leader and of a follower.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use millrace_host::Reservation;
use millrace_model::{ErrorCode, LeaderEpoch, Offset, Planted, ProducerId, Sequence, Timestamp};
use millrace_protocol::batch::restored::RestoredBatches;
use millrace_protocol::batch::{Refusal, Rules, UnvalidatedBatch, ValidBatch};

use super::{Appended, Bounds, Log, LogMode, LogState, PendingWrite, recompress};
use crate::batch::{self, BatchPlace};
use crate::error::AppendError;
use crate::producers::{PreviousBatch, RememberedBatch, SegmentEnd, SequenceCheck};
use crate::segment_files::SegmentFiles;
use crate::settings::TimestampType;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Records,
    /// Only ends of transactions. They may use the reserve of free space as their coordinator does,
    /// or a committed transaction would hold back its readers.
    Markers,
}

impl Log {
    /// Checks a batch by the topic's settings and compresses it as they demand, before
    /// [`Log::append_as_leader`]. `now` is the wall clock. Runs without a lock, since checksums and
    /// compression take long.
    ///
    /// # Errors
    /// With [`AppendError::Refused`].
    pub fn validate(
        &self,
        batch: UnvalidatedBatch,
        now: Timestamp,
    ) -> Result<ValidBatch, AppendError> {
        self.validate_within(batch, now, usize::MAX)
    }

    /// Like [`Log::validate`], but gives up before it unpacks more than `max_unpacked_bytes`.
    ///
    /// # Errors
    /// With [`AppendError::Refused`], also for a valid batch that is larger.
    pub fn validate_within(
        &self,
        batch: UnvalidatedBatch,
        now: Timestamp,
        max_unpacked_bytes: usize,
    ) -> Result<ValidBatch, AppendError> {
        let settings = self.settings();
        let rules = Rules {
            partition: &fmt::from_fn(|f| write!(f, "{}-{}", self.topic, self.id.index)),
            max_message_bytes: settings.max_message_bytes,
            max_record_bytes: recompress::max_record_bytes(batch.header(), &settings),
            max_unpacked_bytes,
            compacted: settings.compact || settings.is_compacted_elsewhere,
            timestamp_type: settings.timestamp_type,
            timestamp_before_max_ms: settings.timestamp_before_max_ms,
            timestamp_after_max_ms: settings.timestamp_after_max_ms,
            now,
        };
        Ok(recompress::packed(batch.validate(&rules)?, &settings)?)
    }

    /// Appends a checked batch as the leader of `epoch`: writes offsets and epoch into it and
    /// queues it to be written. `now` is the wall clock, and `previous` what the caller knows of the
    /// batch before it. If the log has the batch of an idempotent producer already, the result has
    /// the offsets of that one, and nothing is appended.
    pub fn append_as_leader(
        &self,
        batch: ValidBatch,
        epoch: LeaderEpoch,
        now: Timestamp,
        previous: PreviousBatch,
    ) -> Result<Appended, AppendError> {
        let header = *batch.header();
        let limit = self.settings().segment_bytes;
        if header.size as u64 > limit {
            return Err(AppendError::LargerThanSegment { size: header.size, limit });
        }
        let append_time = |time| match header.timestamp_type() {
            TimestampType::CreateTime => Timestamp::NONE,
            TimestampType::LogAppendTime => time,
        };
        let mut state = self.state();
        self.check_leader(&state, epoch, Content::Records)?;
        let mut has_sequence = header.has_producer_id();
        if Planted::NoSequenceCheck.is_here() {
            has_sequence = false;
        }
        if has_sequence && header.is_transactional() {
            self.check_after_loss(&state, &header, previous)?;
        }
        if has_sequence
            && let SequenceCheck::Duplicate { first, last, timestamp } =
                state.producers.check(&header, self.id(), previous)?
        {
            let append_time = append_time(timestamp);
            let log_start = state.start_for_clients();
            return Ok(Appended { first, last, append_time, log_start, duplicate: true });
        }
        if header.is_transactional() {
            state.admissions.check_batch(&header, &state.producers, previous)?;
        }
        let first = state.log_end;
        state.epochs.assign(epoch, first);
        let bytes = batch.stamped(first, epoch).freeze();
        self.append_batches(&mut state, bytes, now, false);
        Ok(Appended {
            first,
            last: state.log_end.plus(-1),
            append_time: append_time(header.max_timestamp),
            log_start: state.start_for_clients(),
            duplicate: false,
        })
    }

    /// Refuses a transactional batch whose predecessor may be among the records that this log has lost. Otherwise the
    /// rest of the transaction would be committed without them. With this error, clients abort and continue.
    fn check_after_loss(
        &self,
        state: &LogState,
        header: &batch::Header,
        previous: PreviousBatch,
    ) -> Result<(), AppendError> {
        if previous != PreviousBatch::Unknown || header.base_sequence == Sequence(0) {
            return Ok(());
        }
        let lacks_predecessor = !state.producers.contains(header.producer_id)
            || matches!(
                state.producers.check(header, self.id(), previous),
                Err(AppendError::OutOfOrderSequence(_))
            );
        if lacks_predecessor && self.directory().losses.has(self.id) {
            let message = format!(
                "{}-{} has lost records, perhaps of this producer; abort the transaction",
                self.topic, self.id.index
            );
            return Err(Refusal::new(ErrorCode::UnknownProducerId, message).into());
        }
        Ok(())
    }

    /// The batch that [`Log::append_as_leader`] would now report as the duplicate of `header`.
    pub fn remembered_batch(&self, header: &batch::Header) -> Option<RememberedBatch> {
        header.has_producer_id().then(|| self.state().producers.remembered_as(header))?
    }

    /// Whether the log remembers this producer, so that a batch of it takes no further memory.
    pub fn knows_producer(&self, id: ProducerId) -> bool {
        self.state().producers.contains(id)
    }

    /// Counts the log's producers in the store's budget for them.
    pub(crate) fn count_producers(&self, state: &mut LogState) {
        let budget = &self.context.options.producer_memory;
        let bytes = state.producers.bytes();
        let counted = state.producer_memory.as_ref().map_or(0, Reservation::amount);
        if bytes != counted || state.producers.lacks_memory {
            state.producer_memory.get_or_insert_with(|| Reservation::empty(budget)).resize(bytes);
            state.producers.lacks_memory = budget.used() / 5 * 4 > budget.limit();
        }
    }

    /// Appends the batches of a backup as the leader of `epoch`. Producers are recorded, not checked.
    ///
    /// # Errors
    /// OFFSET_OUT_OF_RANGE if the batches do not begin at the log end.
    pub fn append_restored(
        &self,
        batches: RestoredBatches,
        epoch: LeaderEpoch,
    ) -> Result<Appended, AppendError> {
        let first = batches.first_offset();
        let now = self.context.host.clock.wall();
        let bytes = batches.stamped(epoch).freeze();
        let mut state = self.state();
        self.check_leader(&state, epoch, Content::Records)?;
        if first != state.log_end {
            let message = format!("the log ends at offset {}, not at {first}", state.log_end);
            return Err(Refusal::new(ErrorCode::OffsetOutOfRange, message).into());
        }
        self.append_batches(&mut state, bytes, now, false);
        let last = state.log_end.plus(-1);
        let log_start = state.start_for_clients();
        Ok(Appended { first, last, append_time: Timestamp::NONE, log_start, duplicate: false })
    }

    /// Appends batches from the leader unchanged. `base` must be the log end. Gaps between batches
    /// are allowed, since compaction leaves them. Producers and epochs are recorded, not checked.
    pub fn append_as_follower(&self, base: Offset, batches: Bytes) -> Result<Bounds, AppendError> {
        batch::verify(&batches, BatchPlace::at(base), |_| true).map_err(AppendError::Corrupt)?;
        let now = self.context.host.clock.wall();
        let are_markers = batch::whole_batches(&batches).all(|(_, header)| header.is_control());
        let mut state = self.state();
        self.check_appendable(
            &state,
            if are_markers { Content::Markers } else { Content::Records },
        )?;
        if base != state.log_end {
            return Err(AppendError::NotContiguous { base, log_end: state.log_end });
        }
        self.append_batches(&mut state, batches, now, true);
        Ok(state.bounds())
    }

    /// Whether the log is empty and begins within the first of these intact batches. DeleteRecords
    /// can move the leader's log start there. Such batches need [`Log::restart_within`].
    pub fn begins_within(&self, batches: &[u8]) -> bool {
        let Ok(first) = batch::parse(batches) else { return false };
        let Bounds { log_start, log_end, .. } = self.bounds();
        log_start == log_end
            && first.base_offset < log_start
            && log_start < first.next_offset()
            && batch::verify(batches, BatchPlace::at(first.base_offset), |_| true).is_ok()
    }

    /// Checks that the leader of `epoch` may append.
    pub(super) fn check_leader(
        &self,
        state: &LogState,
        epoch: LeaderEpoch,
        content: Content,
    ) -> Result<(), AppendError> {
        self.check_appendable(state, content)?;
        let newest = state.epochs.last();
        if epoch < newest { Err(AppendError::FencedEpoch { epoch, newest }) } else { Ok(()) }
    }

    fn check_appendable(&self, state: &LogState, content: Content) -> Result<(), AppendError> {
        if self.is_offline() {
            return Err(AppendError::Offline);
        }
        let uses_reserve = state.settings.uses_reserve || content == Content::Markers;
        if self.directory().refuses_appends(uses_reserve) {
            return Err(AppendError::NoSpace);
        }
        match state.mode {
            LogMode::Open => Ok(()),
            LogMode::Changing | LogMode::Moving | LogMode::Dormant => Err(AppendError::Busy),
            LogMode::Closed => Err(AppendError::Offline),
            LogMode::Deleted => Err(AppendError::Deleted),
        }
    }

    /// Adds checked batches with final offsets to the segment, the tail, the producers, the epochs
    /// and the queue of the writer.
    pub(crate) fn append_batches(
        &self,
        state: &mut LogState,
        batches: Bytes,
        now: Timestamp,
        followed: bool,
    ) {
        // Under the lock, so that an erasure either finds the batches in the log or is known here.
        let batches = if followed { self.without_erased(batches) } else { batches };
        let base = state.log_end;
        if state.active().size == 0 && state.active().base <= state.log_start {
            let newest = self.context.erasures.newest(self.id.topic);
            state.facts.erasure = state.facts.erasure.max(newest);
        }
        // A run of batches for one segment: its start in `batches`, its segment and position.
        let mut start = 0;
        let mut run: Option<(Arc<SegmentFiles>, u64)> = None;
        for (at, header) in batch::whole_batches(&batches) {
            let placed_at = state.place(&header, at == 0, now, &self.context.host);
            let active = state.active().base;
            if let Some((segment, position)) = run.take_if(|(segment, _)| segment.base != active) {
                let end = state.log_end;
                let bytes = batches.slice(start..at);
                state.pending.chunks.push(PendingWrite { segment, position, end, bytes, followed });
                start = at;
            }
            run.get_or_insert_with(|| (state.active().files.clone(), placed_at));
            let control = header.is_control().then(|| &batches[at..at + header.size]);
            let marker = control.and_then(batch::control_marker);
            let aborted = state.producers.note(&header, marker, Some(now));
            if header.is_transactional() {
                self.index_transaction(state, aborted);
                self.publish_unstable(state);
            }
            state.note_next_batch(&header, placed_at);
            state.epochs.assign(header.leader_epoch, header.base_offset);
            state.log_end = header.next_offset();
        }
        self.count_producers(state);
        let Some((segment, position)) = run else { return };
        let end = state.log_end;
        let segment_end = SegmentEnd { position: state.active().size, offset: end };
        let LogState { recent_producers, producers, high_watermark, settings, .. } = state;
        recent_producers.note_append(
            producers,
            segment_end,
            *high_watermark,
            settings.segment_bytes,
        );
        let bytes = batches.slice(start..);
        state.pending.chunks.push(PendingWrite { segment, position, end, bytes, followed });
        self.context.tail_bytes.fetch_add(batches.len(), Ordering::Relaxed);
        self.directory().queued_bytes.fetch_add(batches.len(), Ordering::Relaxed);
        state.tail.push(base, end, batches);
        state.validate();
        self.queue(state);
    }
}
