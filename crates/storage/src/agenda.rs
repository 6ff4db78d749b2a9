//! Which logs of a directory the periodic tasks must visit, so that idle logs cost nothing.
//!
//! A log is listed for a duty when it changes. The task that visits it may list it again, at once or
//! for a later time. A log that is not listed needs nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use millrace_host::Mutex;
use millrace_model::Timestamp;

use crate::directory::Directory;
use crate::log::{Log, LogMode, LogState};

/// A due time that never comes.
pub(crate) const NEVER: Timestamp = Timestamp(i64::MAX);

/// What a periodic task does for a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    HighWatermark,
    RecoveryPoint,
    LogStart,
    Retention,
    /// The cleaner applies retention to compacted logs between two retention checks.
    CompactedRetention,
    Compaction,
    ProducerExpiry,
}

impl Duty {
    pub(crate) const ALL: [Duty; 7] = [
        Duty::HighWatermark,
        Duty::RecoveryPoint,
        Duty::LogStart,
        Duty::Retention,
        Duty::CompactedRetention,
        Duty::Compaction,
        Duty::ProducerExpiry,
    ];

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The listed logs of one directory, for each duty.
#[derive(Default)]
pub(crate) struct Agenda([Mutex<DueLogs>; Duty::ALL.len()]);

/// Logs by their numbers, each with its earliest due time.
#[derive(Default)]
struct DueLogs {
    logs: BTreeMap<u64, (Timestamp, Weak<Log>)>,
    by_time: BTreeSet<(Timestamp, u64)>,
}

impl DueLogs {
    fn add(&mut self, log: &Log, due: Timestamp) {
        let due = self.remove(log.number).map_or(due, |(earlier, _)| earlier.min(due));
        self.logs.insert(log.number, (due, log.weak()));
        self.by_time.insert((due, log.number));
    }

    fn remove(&mut self, number: u64) -> Option<(Timestamp, Weak<Log>)> {
        let (due, log) = self.logs.remove(&number)?;
        self.by_time.remove(&(due, number));
        Some((due, log))
    }

    fn pop(&mut self, now: Timestamp) -> Option<Weak<Log>> {
        let (_, number) = *self.by_time.first().filter(|(due, _)| *due <= now)?;
        self.remove(number).map(|(_, log)| log)
    }
}

impl Agenda {
    /// Forgets a log that has left the directory.
    pub(crate) fn remove(&self, log: &Log) {
        for duty in &self.0 {
            duty.lock().remove(log.number);
        }
    }
}

impl Directory {
    /// Takes the logs that are due for a duty at `now`.
    pub(crate) fn take_due(&self, duty: Duty, now: Timestamp) -> Vec<Arc<Log>> {
        let mut listed = self.agenda.0[duty as usize].lock();
        let due: Vec<Weak<Log>> = std::iter::from_fn(|| listed.pop(now)).collect();
        drop(listed);
        let mut logs: Vec<Arc<Log>> = due.iter().filter_map(Weak::upgrade).collect();
        logs.retain(|log| {
            // Cleared first, so that a change during the visit lists the log again.
            log.listed.fetch_and(!duty.bit(), Ordering::SeqCst);
            let state = log.state();
            if matches!(state.mode, LogMode::Deleted | LogMode::Dormant) {
                return false;
            }
            let is_here = std::ptr::eq(&*log.directory(), self);
            if !is_here || state.is_being_written() {
                log.list(&[duty]);
            }
            is_here
        });
        logs
    }
}

impl Log {
    /// Has the next run of these duties visit the log. Takes no lock if it is listed already.
    pub(crate) fn list(&self, duties: &[Duty]) {
        let wanted = duties.iter().fold(0, |bits, duty| bits | duty.bit());
        if self.listed.load(Ordering::SeqCst) & wanted == wanted {
            return;
        }
        let before = self.listed.fetch_or(wanted, Ordering::SeqCst);
        let directory = self.directory();
        for duty in duties.iter().filter(|duty| before & duty.bit() == 0) {
            directory.agenda.0[*duty as usize].lock().add(self, Timestamp(i64::MIN));
            if *duty == Duty::HighWatermark {
                directory.mark_high_watermarks_changed();
            }
        }
    }

    /// Has a duty visit the log at `due`, even if the log does not change until then.
    pub(crate) fn list_at(&self, duty: Duty, due: Timestamp) {
        if due != NEVER {
            self.directory().agenda.0[duty as usize].lock().add(self, due);
        }
    }
}

impl LogState {
    /// Whether the writer has work for the log. It lists the log when it begins that work, and not
    /// when it ends it.
    pub(crate) fn is_being_written(&self) -> bool {
        let closed = self.segments.iter().rev().nth(1);
        self.durable_end < self.log_end || closed.is_some_and(|segment| !segment.is_complete)
    }
}
