//! Enters a log in the lists of its directory: the open logs, and the agenda of the periodic tasks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_model::Timestamp;

use super::{Log, LogMode, LogState};
use crate::agenda::{Duty, LogRef, NEVER};
use crate::directory::Directory;
use crate::names::LogName;

pub(super) fn upgrade(log: &LogRef) -> Option<Arc<Log>> {
    log.upgrade()?.downcast().ok()
}

impl Directory {
    /// The awake log whose folder has this name.
    pub(crate) fn log_named(&self, name: &LogName) -> Option<Arc<Log>> {
        upgrade(self.logs.lock().get(name)?)
    }

    /// Counts a log as open here.
    pub(crate) fn admit(&self, log: &Log) {
        self.logs.lock().insert(log.name(), log.weak());
    }

    /// A log is no longer open here.
    pub(crate) fn release(&self, log: &Log) {
        self.logs.lock().remove(&log.name());
        self.agenda.remove(log.number);
        self.mark_rows_changed();
    }

    /// The logs that are open here, by name.
    pub(crate) fn open_logs(&self) -> Vec<Arc<Log>> {
        self.logs.lock().values().filter_map(upgrade).collect()
    }

    /// Takes the logs that are due for a duty at `now`.
    pub(crate) fn take_due(&self, duty: Duty, now: Timestamp) -> Vec<Arc<Log>> {
        let mut logs: Vec<Arc<Log>> =
            self.agenda.take(duty, now).iter().filter_map(upgrade).collect();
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
            directory.agenda.add(*duty, self.number, self.weak(), Timestamp(i64::MIN));
            if *duty == Duty::HighWatermark {
                directory.mark_rows_changed();
            }
        }
    }

    /// Has a duty visit the log at `due`, even if the log does not change until then.
    pub(crate) fn list_at(&self, duty: Duty, due: Timestamp) {
        if due != NEVER {
            self.directory().agenda.add(duty, self.number, self.weak(), due);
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
