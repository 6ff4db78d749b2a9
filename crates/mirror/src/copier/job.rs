//! One partition that this process copies, and its note.

use std::sync::atomic::{AtomicI32, AtomicU64};
use std::sync::{Arc, MutexGuard};

use millrace_command_support::mirror_notes::{Notes, PartitionNote, State};
use millrace_host::{Mutex, log_limited};
use millrace_model::Timestamp;

use crate::journal::Changes;
use crate::limits::Times;
use crate::mirror::Topic;
use crate::verify::Logs;

/// A partition that this process copies.
pub struct Job {
    pub topic: Arc<Topic>,
    pub index: i32,
    /// Its number among this process's partitions of the topic.
    pub rank: i32,
    /// The appended bytes.
    pub bytes: AtomicU64,
    /// The newest leader epoch in a fetched batch.
    pub newest_epoch: AtomicI32,
    key: String,
    note: Mutex<PartitionNote>,
}

impl Job {
    pub fn new(topic: Arc<Topic>, index: i32, rank: i32, notes: &Notes) -> Job {
        let key = PartitionNote::key(topic.id, index);
        let mut note: PartitionNote = notes.get(&key).unwrap_or_default();
        note.state = note.state.max(State::Copying);
        Job {
            topic,
            index,
            rank,
            bytes: AtomicU64::new(0),
            newest_epoch: AtomicI32::new(0),
            key,
            note: Mutex::new(note),
        }
    }

    /// What this process knows, which may be more than is noted.
    pub fn note(&self) -> MutexGuard<'_, PartitionNote> {
        self.note.lock()
    }

    /// Changes the state, unless the partition has stopped.
    pub fn set_state(&self, state: State, problem: String) {
        let mut note = self.note();
        if note.state != State::Stopped {
            note.state = state;
            note.problem = problem;
        }
    }

    /// Takes the offsets of two logs that agree, and counts a gap (MIRROR-7).
    pub fn take_comparison(&self, logs: &Logs, now: Timestamp) {
        let mut note = self.note();
        let is_first = note.caught_up_ms == 0;
        let skipped = logs.source_start - logs.end.max(note.source_start);
        if skipped > 0 && !(is_first && logs.end == 0) {
            note.skipped += skipped;
            let topic = &self.topic.name;
            log_limited!(
                warn,
                topic,
                topic,
                partition = self.index,
                "the source deleted {skipped} offsets before they were copied"
            );
        }
        if is_first {
            // An adopted topic that is behind may have been so since its last record.
            let since = logs
                .last_time_ms
                .filter(|_| self.topic.note.is_adopted && logs.end < logs.source_end);
            note.caught_up_ms = since.unwrap_or(i64::MAX).min(now.get()).max(1);
        }
        note.end = logs.end;
        note.source_start = logs.source_start;
        note.source_end = logs.source_end;
        note.source_epoch = logs.source_epoch;
    }

    /// Whether the notes lack that it has a gap or is stale, or that the source has lost records.
    pub fn has_unnoted_loss(&self, notes: &Notes) -> bool {
        let noted: PartitionNote = notes.get(&self.key).unwrap_or_default();
        let note = self.note();
        note.skipped > noted.skipped
            || note.source_loss > noted.source_loss
            || (note.is_stale && !noted.is_stale)
    }

    /// Adds its note to `changes`, if that is new or due. What another process has found stays noted.
    pub fn save(&self, notes: &Notes, changes: &mut Changes, now: Timestamp, times: &Times) {
        let noted: PartitionNote = notes.get(&self.key).unwrap_or_default();
        let mut note = self.note();
        if noted.state == State::Stopped {
            *note = noted;
            return;
        }
        // A source that has fallen silent gives an error only after a timeout.
        if Timestamp(note.caught_up_ms).after(times.round) < now {
            note.state = note.state.max(State::Copying);
        }
        if note.first_noted_ms == 0 {
            note.first_noted_ms = now.get();
        }
        note.source_grew_ms = note.source_grew_ms.max(noted.source_grew_ms);
        note.is_stale |= noted.is_stale;
        note.source_loss = note.source_loss.max(noted.source_loss);
        note.skipped = note.skipped.max(noted.skipped);
        note.expires_ms = now.after(times.idle_note * 2).get();
        let is_due = noted.expires_ms < now.after(times.idle_note).get();
        if is_due
            || *note
                != (PartitionNote {
                    caught_up_ms: note.caught_up_ms,
                    expires_ms: note.expires_ms,
                    ..noted
                })
        {
            changes.put(self.key.clone(), &*note);
        }
    }
}
