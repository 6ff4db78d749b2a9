//! Where the copy of a partition stands, between two comparisons.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use millrace_command_support::mirror_notes::State;
use millrace_model::{Offset, Planted, Timestamp};
use millrace_protocol::batch::restored::filler;
use millrace_protocol::messages::fetch_response::PartitionData;

use super::job::Job;
use crate::core::convert::{Converted, convert};
use crate::error::{Error, Result};
use crate::limits::{NEAR_OFFSETS, Times};
use crate::side::{Fetched, LedPartition};
use crate::verify::Logs;

/// A partition whose logs agree, with the leaders that they had then.
pub struct Cursor {
    pub job: Arc<Job>,
    pub there: LedPartition,
    pub here: LedPartition,
    /// The next offset to fetch. The batches before it may still be on their way.
    pub next: i64,
    /// Which kind of lane it belongs in.
    pub is_behind: bool,
    last_stable: i64,
    /// How long the source keeps tombstones, if the topic is compacted.
    tombstones_ms: Option<i64>,
    /// An end of the source that is not reached yet, and when the source had it.
    goal: (i64, Timestamp),
}

/// Batches on their way to this cluster.
pub struct Delivery {
    pub job: Arc<Job>,
    pub place: LedPartition,
    pub converted: Converted,
    /// The answer holds its part of the budget until the batches are appended.
    _answer: Bytes,
}

impl Cursor {
    pub fn new(job: Arc<Job>, logs: Logs, tombstones_ms: Option<i64>, now: Timestamp) -> Cursor {
        let Logs { there, here, end, source_end, .. } = logs;
        job.note().end = end;
        let is_behind = source_end - end > NEAR_OFFSETS;
        Cursor {
            job,
            there,
            here,
            next: end,
            is_behind,
            last_stable: source_end,
            tombstones_ms,
            goal: (source_end, now),
        }
    }

    /// Takes the source's answer, and moves behind its batches.
    pub fn advance(&mut self, data: PartitionData, now: Timestamp) -> Result<Option<Delivery>> {
        let mut note = self.job.note();
        if data.high_watermark > note.source_end {
            note.source_grew_ms = now.get();
        }
        note.source_end = data.high_watermark;
        note.source_start = note.source_start.max(data.log_start_offset.min(note.end));
        self.last_stable = data.last_stable_offset;
        let Fetched { batches, aborted } = data.into();
        let mut converted = convert(self.next, &batches, &aborted)?;
        if Planted::EmptyAnswerIsGap.is_here() && batches.is_empty() {
            converted.end = note.source_end;
            converted.batches = filler(Offset(self.next), Offset(converted.end));
        }
        if converted.batches.is_empty() {
            return Ok(None);
        }
        // Kafka before 2.4 tells no epoch that a fetch could state, so only the batches show an election.
        let epoch = converted.epoch.unwrap_or(0);
        if self.there.epoch < 0 && self.job.newest_epoch.fetch_max(epoch, Ordering::Relaxed) < epoch
        {
            return Err(Error::not_yet("the source has elected a new leader"));
        }
        let was_long_behind =
            self.tombstones_ms.is_some_and(|ms| now.get() - note.caught_up_ms > ms);
        if converted.has_removed
            && was_long_behind
            && self.next > note.source_start
            && !note.is_stale
        {
            note.is_stale = true;
            let why =
                "the copy was behind for longer than delete.retention.ms, and may lack a tombstone";
            tracing::warn!(
                topic = self.here.topic,
                partition = self.here.index,
                "{why}; `millrace mirror describe` says what to do"
            );
            return Err(Error::not_yet(why));
        }
        // The loss is noted before its marker is appended, since the marker is not fetched again.
        if converted.loss_marker > note.source_loss {
            note.source_loss = converted.loss_marker;
            let why = "the source has lost committed records";
            tracing::warn!(
                topic = self.here.topic,
                partition = self.here.index,
                "{why}; `millrace doctor` at the source lists them"
            );
            return Err(Error::not_yet(why));
        }
        self.next = converted.end;
        Ok(Some(Delivery {
            job: self.job.clone(),
            place: self.here.clone(),
            converted,
            _answer: batches,
        }))
    }

    /// Judges how far it is behind, after the answer to a fetch that was sent at `asked`.
    pub fn review(&mut self, asked: Timestamp, times: &Times) {
        let mut note = self.job.note();
        let has_reached = note.end >= self.goal.0.min(note.source_end);
        if has_reached {
            note.was_caught_up = true;
            note.caught_up_ms =
                if note.end >= note.source_end { asked.get() } else { self.goal.1.get() };
            self.goal = (note.source_end, asked);
        }
        let is_recent = asked <= Timestamp(note.caught_up_ms).after(times.beat);
        let follows = is_recent && (has_reached || note.state == State::Following);
        // An open transaction holds a partition back, but leaves nothing to fetch.
        self.is_behind = !follows && self.next < self.last_stable;
        drop(note);
        self.job.set_state(if follows { State::Following } else { State::Copying }, String::new());
    }
}

impl Delivery {
    /// Notes that the batches are committed here.
    pub fn arrived(&self) {
        let Converted { batches, end, epoch, .. } = &self.converted;
        self.job.bytes.fetch_add(batches.len() as u64, Ordering::Relaxed);
        let mut note = self.job.note();
        if *end > note.end {
            note.end = *end;
            note.source_epoch = epoch.map(|epoch| (epoch, *end)).or(note.source_epoch);
        }
    }
}
