//! Which logs of a directory the periodic tasks must visit, so that idle logs cost nothing.
//!
//! A log is listed for a duty when it changes. The task that visits it may list it again, at once or
//! for a later time. A log that is not listed needs nothing.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use millrace_host::Mutex;
use millrace_model::Timestamp;

/// Refers to a log. Logs are built on their directory, so it does not know their type.
pub(crate) type LogRef = Weak<dyn Any + Send + Sync>;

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

    pub(crate) fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The listed logs of one directory, for each duty.
#[derive(Default)]
pub(crate) struct Agenda([Mutex<DueLogs>; Duty::ALL.len()]);

/// Logs by their numbers, each with its earliest due time.
#[derive(Default)]
struct DueLogs {
    logs: BTreeMap<u64, (Timestamp, LogRef)>,
    by_time: BTreeSet<(Timestamp, u64)>,
}

impl DueLogs {
    fn add(&mut self, number: u64, log: LogRef, due: Timestamp) {
        let due = self.remove(number).map_or(due, |(earlier, _)| earlier.min(due));
        self.logs.insert(number, (due, log));
        self.by_time.insert((due, number));
    }

    fn remove(&mut self, number: u64) -> Option<(Timestamp, LogRef)> {
        let (due, log) = self.logs.remove(&number)?;
        self.by_time.remove(&(due, number));
        Some((due, log))
    }

    fn pop(&mut self, now: Timestamp) -> Option<LogRef> {
        let (_, number) = *self.by_time.first().filter(|(due, _)| *due <= now)?;
        self.remove(number).map(|(_, log)| log)
    }
}

impl Agenda {
    /// Lists the log with this number, unless it is listed for an earlier time.
    pub(crate) fn add(&self, duty: Duty, number: u64, log: LogRef, due: Timestamp) {
        self.0[duty as usize].lock().add(number, log, due);
    }

    /// Takes the logs that are due at `now`.
    pub(crate) fn take(&self, duty: Duty, now: Timestamp) -> Vec<LogRef> {
        let mut listed = self.0[duty as usize].lock();
        std::iter::from_fn(|| listed.pop(now)).collect()
    }

    /// Forgets a log that has left the directory.
    pub(crate) fn remove(&self, number: u64) {
        for duty in &self.0 {
            duty.lock().remove(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_taken_once_at_its_earliest_time() {
        let agenda = Agenda::default();
        let add =
            |number, due| agenda.add(Duty::Retention, number, Weak::<()>::new(), Timestamp(due));
        let take = |now| agenda.take(Duty::Retention, Timestamp(now)).len();
        [(1, 20), (1, 10), (1, 30), (2, 40), (3, 40)]
            .into_iter()
            .for_each(|(log, due)| add(log, due));
        agenda.remove(3);
        assert_eq!([take(9), take(10), take(39), take(40), take(99)], [0, 1, 0, 1, 0]);
    }
}
