//! The periodic tasks of a store: checkpoints, retention, retries on full disks, expired producers,
//! and removal of renamed files.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_model::Timestamp;
use tokio::time::Instant;

use super::{Open, StoreInner};
use crate::checkpoints::{self, CheckpointKinds};
use crate::directory::Directory;
use crate::error::StorageError;
use crate::log::Log;
use crate::names::LOCK;
use crate::space;
use crate::trash;
use crate::writer::Job;

/// Time between two checks while a disk is full.
const TICK: Duration = Duration::from_millis(200);

/// Longest time between two checks, so that a jump of the clock is noticed.
const IDLE_TICK: Duration = Duration::from_secs(2);

/// Log starts that move within this time become durable together.
const GATHER_STARTS: Duration = Duration::from_millis(5);

/// When each task is due.
struct Due {
    recovery_points: Instant,
    high_watermarks: Instant,
    retention: Instant,
}

impl Due {
    fn first(&self) -> Instant {
        let checkpoint = self.recovery_points.min(self.high_watermarks);
        checkpoint.min(self.retention)
    }
}

/// The tasks that are due.
#[derive(Clone, Copy)]
struct Work {
    which: CheckpointKinds,
    retention: bool,
    now: Timestamp,
}

/// Runs until the store is closed or dropped.
pub(super) async fn run(store: Weak<StoreInner>) {
    let Some(inner) = store.upgrade() else { return };
    let (context, options) = (inner.context.clone(), inner.options.clone());
    drop(inner);
    let start = context.host.clock.now();
    let mut due = Due {
        recovery_points: start + options.recovery_checkpoint_interval,
        high_watermarks: start + options.high_watermark_checkpoint_interval,
        retention: start + options.initial_task_delay,
    };
    let mut next = start;
    loop {
        tokio::select! {
            biased;
            () = context.maintenance_wakeup.notified() => tokio::time::sleep(GATHER_STARTS).await,
            () = tokio::time::sleep_until(next) => {}
        }
        let Some(inner) = store.upgrade() else { return };
        if inner.closed.load(Ordering::SeqCst) {
            return;
        }
        let now = context.host.clock.now();
        let options = &inner.options;
        let points = is_due(&mut due.recovery_points, options.recovery_checkpoint_interval, now);
        let marks = &mut due.high_watermarks;
        let work = Work {
            which: CheckpointKinds {
                recovery_points: points,
                log_starts: points,
                high_watermarks: is_due(marks, options.high_watermark_checkpoint_interval, now),
            },
            retention: is_due(&mut due.retention, options.retention_check_interval, now),
            // Read at every tick, so that a jump of the clock is noticed.
            now: context.trusted_now(),
        };
        for open in inner.working() {
            open.directory.check_syncs(&context);
        }
        tick(&inner, work, now).await;
        next = due.first().min(now + IDLE_TICK);
        for open in inner.working() {
            next = if open.directory.is_full() {
                next.min(now + TICK)
            } else {
                next.min(open.directory.trash.lock().next_due().unwrap_or(next))
            };
        }
    }
}

fn is_due(due: &mut Instant, interval: Duration, now: Instant) -> bool {
    let is_due = *due <= now;
    if is_due {
        *due = now + interval;
    }
    is_due
}

async fn tick(inner: &Arc<StoreInner>, work: Work, now: Instant) {
    let tasks = &inner.context.host.tasks;
    for open in inner.working() {
        let (worker, looked_at) = (inner.clone(), open.clone());
        tasks.blocking(move || worker.check_directory(&looked_at, now)).await;
        if open.directory.is_offline() {
            continue;
        }
        let doomed = if open.directory.is_full() {
            open.directory.trash.lock().take_all()
        } else {
            open.directory.trash.lock().take_due(now)
        };
        if !doomed.is_empty() {
            let (context, directory) = (inner.context.clone(), open.directory.clone());
            let removal = move || {
                if let Err(error) = trash::remove(context.host.disk.as_ref(), &doomed) {
                    directory.fail(&context, error.to_string());
                }
            };
            tasks.blocking(removal).await;
        }
        if open.directory.is_full() {
            open.writer.submit(Job::Retry);
        }
        if inner.context.tail_bytes.load(Ordering::Relaxed) > 0 {
            open.writer.submit(Job::Age);
        }
    }
    if work.retention {
        let worker = inner.clone();
        tasks.blocking(move || worker.retain(work.now, |_| true)).await;
    }
    let any = |flag: fn(&Directory) -> &AtomicBool| {
        let mut directories = inner.directories.iter();
        directories.any(|open| flag(&open.directory).load(Ordering::Relaxed))
    };
    let starts = any(|directory| &directory.log_starts_changed);
    let marks = work.which.high_watermarks && any(|directory| &directory.high_watermarks_changed);
    if work.which.recovery_points || marks || starts {
        let worker = inner.clone();
        tasks.blocking(move || worker.checkpoint(work)).await;
    }
}

impl StoreInner {
    /// Checks whether a directory still exists, and how much space it has.
    fn check_directory(&self, open: &Open, now: Instant) {
        let directory = &open.directory;
        if !self.context.host.disk.exists(&directory.path.join(LOCK)) {
            let why = format!("{} is not there any more", directory.path.display());
            return directory.fail(&self.context, why);
        }
        space::look(&self.context, directory);
        self.open_logs_awaiting_space(open, now);
        directory.report_health(&self.context);
    }

    /// Deletes old segments of the logs for which `which` is true.
    pub(crate) fn retain(&self, now: Timestamp, which: impl Fn(&Log) -> bool) {
        for open in self.working() {
            let mut moved = Vec::new();
            for log in self.logs_of(&open.directory) {
                if !which(&log) {
                    continue;
                }
                if self.closed.load(Ordering::SeqCst) {
                    return;
                }
                if self.retain_one(open, &log, now) {
                    moved.push(log.id());
                }
            }
            if !moved.is_empty() {
                self.context.events.start_moved(&moved);
            }
        }
    }

    fn retain_one(&self, open: &Open, log: &Log, now: Timestamp) -> bool {
        match log.retain(now) {
            Ok(moved) => moved,
            // The log was deleted or truncated meanwhile.
            Err(StorageError::Corrupt { .. } | StorageError::Deleted) => false,
            Err(error) if error.is_missing_file() => false,
            Err(error) => {
                open.directory.fail(&self.context, error.to_string());
                false
            }
        }
    }

    fn checkpoint(&self, work: Work) {
        for open in &self.directories {
            let logs = self.logs_of(&open.directory);
            let moved = open.directory.log_starts_changed.swap(false, Ordering::Relaxed);
            let directory = &open.directory;
            let marks = work.which.high_watermarks
                && directory.high_watermarks_changed.swap(false, Ordering::Relaxed);
            let which = CheckpointKinds {
                high_watermarks: marks,
                log_starts: work.which.log_starts || moved,
                ..work.which
            };
            if which.recovery_points {
                let expiration = &self.context.producer_expiration_ms;
                let expiration = Duration::from_millis(expiration.load(Ordering::Relaxed));
                for log in &logs {
                    log.state().producers.expire(work.now, expiration);
                }
            }
            if self.closed.load(Ordering::SeqCst) {
                return;
            }
            match checkpoints::write(&self.context, &open.directory, &logs, which) {
                Ok(()) => {}
                Err(StorageError::NoSpace) => {
                    open.directory.log_starts_changed.fetch_or(moved, Ordering::Relaxed);
                    tracing::warn!(
                        "log directory has no space for a checkpoint; trying again later"
                    );
                }
                // The log was deleted meanwhile.
                Err(error) if error.is_missing_file() => {
                    open.directory.log_starts_changed.fetch_or(moved, Ordering::Relaxed);
                }
                Err(error) => open.directory.fail(&self.context, error.to_string()),
            }
        }
    }
}
