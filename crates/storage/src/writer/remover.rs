//! The steps of a removal of segments that wait for syncs. `log-remover` does them while the writer appends.
//!
//! After a power cut the log must not end before its durable end, even if it is empty. So the first
//! segment that stays is durable before any file is removed, and the log begins there at the
//! latest. The start mark is durable before a segment loses its own mark, so that a start can tell this from a loss.

use std::collections::VecDeque;
use std::sync::Arc;

use millrace_host::{Host, Mutex, Worker};
use millrace_model::Offset;

use super::Job;
use crate::error::StorageError;
use crate::log::Log;
use crate::{checkpoints, start_mark};

/// The removal of a log's first segments. They are closed and written, so appends touch none of their files.
pub(super) struct Removal {
    pub(super) log: Arc<Log>,
    /// How many segments go.
    pub(super) count: usize,
    /// The base of the first segment that stays.
    pub(super) first: Offset,
    /// Further segments can go when there is space to write their batches.
    pub(super) awaits_space: bool,
}

/// Whether the start mark was made. It lacks if the disk has no room for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StartMark {
    Durable,
    Lacking,
}

/// A removal whose segments have lost their marks, or the error that has ended it.
pub(super) type Unmarked = (Removal, Result<StartMark, StorageError>);

pub(super) enum Step {
    /// Make the start mark, and remove the marks of the segments. The writer then gets [`Job::EndRemovals`].
    Unmark(Removal),
    /// Sync the folder of a log whose segments are gone.
    SyncNames(Arc<Log>),
}

/// Does steps in their order. A log has at most one of each kind here.
pub(super) struct Remover {
    shared: Arc<SharedSteps>,
    worker: Worker<()>,
}

#[derive(Default)]
struct SharedSteps {
    waiting: Mutex<VecDeque<Step>>,
    unmarked: Mutex<Vec<Unmarked>>,
    /// Held during a step.
    turn: Mutex<()>,
}

impl Remover {
    pub(super) fn start(host: &Host) -> Remover {
        let shared = Arc::<SharedSteps>::default();
        let steps = shared.clone();
        let work = move |_: Vec<()>| while steps.do_next() {};
        Remover { shared, worker: host.essential_worker(&host.tasks, "log-remover", work) }
    }

    pub(super) fn add(&self, step: Step) {
        self.shared.waiting.lock().push_back(step);
        self.worker.submit(());
    }

    /// Waits for the step under way, and does the others on this thread. Until the next step is added,
    /// `log-remover` then touches no file and holds no log.
    pub(super) fn finish(&self) {
        while self.shared.do_next() {}
    }

    pub(super) fn has_unmarked(&self) -> bool {
        !self.shared.unmarked.lock().is_empty()
    }

    pub(super) fn take_unmarked(&self) -> Vec<Unmarked> {
        std::mem::take(&mut *self.shared.unmarked.lock())
    }
}

impl SharedSteps {
    /// Returns whether there was a step.
    fn do_next(&self) -> bool {
        let _turn = self.turn.lock();
        let Some(step) = self.waiting.lock().pop_front() else { return false };
        match step {
            Step::Unmark(removal) => {
                let log = removal.log.clone();
                let outcome = while_online(&log, || unmark(&removal));
                let mut unmarked = self.unmarked.lock();
                unmarked.push((removal, outcome));
                // One job takes all that are here by then.
                if unmarked.len() == 1 {
                    drop(unmarked);
                    log.submit(Job::EndRemovals);
                }
            }
            Step::SyncNames(log) => _ = while_online(&log, || checkpoints::sync_dir_entries(&log)),
        }
        true
    }
}

/// Runs a step unless the log's directory is offline, and tells the directory of a failure at once.
fn while_online<T>(
    log: &Log,
    step: impl FnOnce() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    let directory = log.directory();
    directory.check_online()?;
    step().inspect_err(|error| match error {
        StorageError::NoSpace => directory.note_full(),
        error => directory.fail(error),
    })
}

fn unmark(removal: &Removal) -> Result<StartMark, StorageError> {
    let Removal { ref log, count, first, .. } = *removal;
    let folder = log.folder();
    // The first remaining snapshot has the producers of the removed segments.
    folder.sync_snapshot(first)?;
    let mark = match start_mark::write(&folder, log.id(), first, &log.context.history) {
        // Only the removal can make room. Until the mark follows, a crash looks like damage.
        Err(StorageError::NoSpace) => {
            log.directory().note_full();
            StartMark::Lacking
        }
        marked => marked.map(|()| StartMark::Durable)?,
    };
    if log.durable_log_start() < first {
        checkpoints::sync_dir_entries(log)?;
    }
    // A start takes a segment for lost as long as it has its mark.
    let state = log.state();
    let old = Vec::from_iter((0..count).map(|place| state.view(place)));
    drop(state);
    old.iter().try_for_each(|segment| log.remove_segment_mark(segment))?;
    checkpoints::sync_dir_entries(log)?;
    Ok(mark)
}
