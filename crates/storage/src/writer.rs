//! The writer of a log directory. It writes the queued batches of all logs and makes them durable
//! in one group commit.
//!
//! A round takes everything that is queued, and has `plan` decide how it becomes durable. It then writes the batches
//! of each segment with one vectored write, syncs the files or the [journal](crate::journal), and reports the progress
//! once. Meanwhile the next round gathers, so a group commit covers more batches when the load is higher. Under a heavy
//! load another thread syncs a round while the writer writes the next ones; see `syncs`.

mod close;
mod commit;
mod control;
mod eviction;
mod plan;
mod prepare;
mod relocate;
mod remove;
mod replace;
mod syncs;
mod writeback;

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_host::Worker;
use millrace_model::Offset;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::directory::{Directory, StoreContext};
use crate::error::StorageError;
use crate::log::{Log, LogMode};
use crate::space;

use eviction::Evictable;
use syncs::Syncs;
use writeback::Writeback;

pub(crate) use control::{Restart, first_dropped};
pub(crate) use relocate::Relocation;
pub(crate) use replace::{Replacement, remove_cleaned};

/// Time between two measurements of free space.
const SPACE_INTERVAL: Duration = Duration::from_millis(100);

/// The most segments that one job removes or replaces. Each takes a few renames, for which all logs of the directory wait.
pub(crate) const MAX_SEGMENTS_IN_A_JOB: usize = 64;

/// Receives the result of a job.
pub(crate) type Reply<T> = oneshot::Sender<Result<T, StorageError>>;

pub(crate) enum Job {
    /// Write the pending batches of this log.
    Write(Arc<Log>),
    /// There may be space again: retry writes that failed for lack of it.
    Retry,
    /// Evict old batches from the tails.
    Age,
    /// Truncate a log, which is in `LogMode::Changing`, to this end, durably.
    Truncate(Arc<Log>, Offset, Reply<()>),
    /// Delete all records of a log, which is in `LogMode::Changing`, and begin it anew.
    Restart(Arc<Log>, Restart, Reply<()>),
    /// Remove the segments before this log start.
    RemoveDeleted(Arc<Log>, Offset),

    /// Replace segments by a compacted one. The reply is the log's new generation, or `Replaced` if
    /// the log changed meanwhile.
    Replace(Box<Replacement>, Reply<u64>),
    /// Write the indexes of a log, which is in `LogMode::Moving`. Its files then stay as they are.
    Freeze(Arc<Log>, Reply<crate::file_copy::UnwrittenIndexes>),
    /// Switch a frozen log to its complete copy in another directory. The reply is the new path of the old folder.
    Relocate(Box<Relocation>, Reply<PathBuf>),
    /// Give the folder of a log, which is in `LogMode::Deleted`, this name. The reply is its path.
    Retire(Arc<Log>, String, Reply<PathBuf>),
    /// Complete and sync the files of an idle log, which stays usable.
    Prepare(Arc<Log>, Reply<()>),
    /// Close the files of a log, which is in `LogMode::Dormant`, and free its tail.
    Release(Arc<Log>),
    /// Reply when all earlier jobs are done.
    Barrier(Reply<()>),
    /// Write, complete and sync the files of all logs of the directory.
    Close(Vec<Arc<Log>>, Reply<()>),
}

impl Job {
    /// The log that the job changes, if the order of jobs matters.
    fn subject(&self) -> Option<&Arc<Log>> {
        match self {
            Job::Write(log)
            | Job::Truncate(log, ..)
            | Job::Restart(log, ..)
            | Job::RemoveDeleted(log, _)
            | Job::Freeze(log, _)
            | Job::Prepare(log, _)
            | Job::Release(log)
            | Job::Retire(log, ..) => Some(log),
            Job::Relocate(wanted, ..) => Some(&wanted.log),
            Job::Retry | Job::Age | Job::Replace(..) | Job::Barrier(_) | Job::Close(..) => None,
        }
    }
}

pub(crate) struct Writer {
    context: Arc<StoreContext>,
    directory: Arc<Directory>,
    /// The group commits of written rounds. They must finish before the writer changes a file other
    /// than by appending, or syncs one itself.
    syncs: Syncs,
    /// Logs whose writes found no space.
    stalled: BTreeMap<u64, Arc<Log>>,
    /// A round is under way.
    busy: bool,
    checked_space_at: Option<Instant>,
    /// Paces the way of written batches to the disk, and releases replicated ones from the page cache.
    writeback: Writeback,
    /// Batches that may leave the tails, oldest first.
    evictable: VecDeque<Evictable>,
    /// Syncs the logs that are prepared for sleep.
    sleep_syncer: Worker<Vec<prepare::Preparation>>,
}

impl Writer {
    pub(crate) fn new(directory: Arc<Directory>) -> Writer {
        let context = directory.context.clone();
        // A strong reference would keep the directory locked for longer than its writer does.
        let weak = Arc::downgrade(&directory);
        let failed = move |error| {
            if let Some(directory) = weak.upgrade() {
                directory.fail(format!("writing a segment to the disk: {error}"));
            }
        };
        let keep_bytes = context.options.followed_cache_bytes;
        let writeback = Writeback::start(&context.host.tasks, keep_bytes, failed);
        Writer {
            context,
            sleep_syncer: prepare::start_syncer(directory.clone()),
            syncs: Syncs::start(directory.clone()),
            directory,
            stalled: Default::default(),
            busy: false,
            checked_space_at: None,
            writeback,
            evictable: Default::default(),
        }
    }

    /// Does the jobs of one round; those of one log in their order.
    pub(crate) fn handle(&mut self, jobs: Vec<Job>) {
        self.busy = true;
        let mut group = BTreeMap::new();
        let mut idle = Vec::new();
        for job in jobs {
            if let Some(log) = job.subject().cloned()
                && !Arc::ptr_eq(&log.directory(), &self.directory)
            {
                // The log has moved to another directory since.
                log.submit(job);
                continue;
            }
            match job {
                Job::Write(log) => {
                    group.insert(log.number, log);
                    self.context.writes.fetch_add(1, Ordering::Relaxed);
                }
                Job::Retry => {
                    self.syncs.finish();
                    group.append(&mut self.stalled);
                }
                Job::Age => self.evict(),
                Job::Prepare(log, reply) => idle.push((log, reply)),
                Job::Release(log) => {
                    self.syncs.finish();
                    self.release_dormant(&log);
                }
                other => {
                    self.commit(std::mem::take(&mut group));
                    self.control(other);
                }
            }
        }
        self.begin_commit(group);
        if !idle.is_empty() {
            self.syncs.finish();
            self.prepare(idle);
        }
        if self.stalled.is_empty() {
            self.directory.full.store(false, Ordering::Relaxed);
            self.directory.report_health();
        }
        self.check_space();
        self.busy = false;
    }

    /// Appends must stop before the disk is full, so the free space is measured while writing.
    fn check_space(&mut self) {
        let now = self.context.host.clock.now();
        let due = self.checked_space_at.is_none_or(|at| now >= at + SPACE_INTERVAL);
        if due && !self.directory.is_offline() {
            self.checked_space_at = Some(now);
            space::measure(&self.directory);
        }
    }

    fn control(&mut self, job: Job) {
        match job {
            Job::Write(_) | Job::Retry | Job::Age | Job::Prepare(..) | Job::Release(_) => {}
            Job::Truncate(log, to, reply) => {
                let done = self.may_change(&log).and_then(|()| self.truncate(&log, to));
                self.finish_change(&log, done, reply);
            }
            Job::Restart(log, wanted, reply) => {
                let done = self.may_change(&log).and_then(|()| self.restart(&log, wanted));
                self.finish_change(&log, done, reply);
            }
            Job::RemoveDeleted(log, start) => {
                let removed = self.remove_deleted(&log, start);
                self.directory.fail_on_error(removed);
            }

            Job::Replace(wanted, reply) => {
                let done = self.replace(*wanted);
                if let Err(error @ (StorageError::Io { .. } | StorageError::Corrupt { .. })) = &done
                {
                    self.directory.fail(error);
                }
                let _ = reply.send(done);
            }
            Job::Freeze(log, reply) => _ = reply.send(self.freeze(&log)),
            Job::Relocate(wanted, reply) => _ = reply.send(self.relocate(*wanted)),
            Job::Retire(log, name, reply) => _ = reply.send(self.retire(&log, &name)),
            Job::Barrier(reply) => _ = reply.send(Ok(())),
            Job::Close(logs, reply) => _ = reply.send(self.close(&logs)),
        }
    }

    /// Whether a change may begin; the store may have been closed since it was requested.
    fn may_change(&self, log: &Log) -> Result<(), StorageError> {
        self.directory.check_online()?;
        match log.state().mode {
            LogMode::Changing | LogMode::Moving => Ok(()),
            LogMode::Deleted | LogMode::Dormant => Err(StorageError::Deleted),
            LogMode::Open | LogMode::Closed => Err(StorageError::closed()),
        }
    }

    /// Ends a change of a log. If the change failed half-way, files and memory differ, so the
    /// directory goes offline.
    fn finish_change(&self, log: &Log, done: Result<(), StorageError>, reply: Reply<()>) {
        use StorageError::{DamagedBeforeCut, Deleted, NoSpace, Offline};
        match &done {
            Ok(()) | Err(Offline(_) | Deleted | NoSpace | DamagedBeforeCut) => {}
            Err(error) => self.directory.fail(error),
        }
        log.reopen();
        log.note_change();
        let _ = reply.send(done);
    }
}

impl Drop for Writer {
    /// A writer that panicked writes nothing more, so its directory must refuse appends.
    fn drop(&mut self) {
        if self.busy {
            self.directory.fail("its writer panicked");
        }
    }
}
