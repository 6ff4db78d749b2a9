//! The periodic tasks of a store: checkpoints, retention, retries on full disks, expired producers,
//! and removal of renamed files.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::Timestamp;
use millrace_model::limits::SHORT_PRODUCER_EXPIRATION;
use tokio::time::Instant;

use super::{OpenDirectory, StoreInner};
use crate::agenda::{Duty, NEVER};
use crate::checkpoints;
use crate::directory::Directory;
use crate::error::{IfExists, StorageError};
use crate::log::Log;
use crate::names::LOCK;
use crate::space;
use crate::trash;
use crate::writer::Job;

/// Time between two checks while a disk is full, or seems stuck.
const TICK: Duration = Duration::from_millis(200);

/// Longest time between two checks, so that a jump of the clock is noticed.
const IDLE_TICK: Duration = Duration::from_secs(2);

/// Log starts that move within this time become durable together.
const GATHER_STARTS: Duration = Duration::from_millis(5);

/// The schedule of a periodic task.
struct Timer {
    next: Instant,
    interval: Duration,
}

impl Timer {
    /// Whether the task is due. If so, the next interval begins.
    fn fires(&mut self, now: Instant) -> bool {
        let is_due = self.next <= now;
        if is_due {
            self.next = now + self.interval;
        }
        is_due
    }
}

/// The tasks that are due.
#[derive(Clone, Copy)]
struct DueTasks {
    /// Closed segments are synced, and producers expire.
    recovery_points: bool,
    high_watermarks: bool,
    retention: bool,
    now: Timestamp,
}

/// Runs until the store is closed or dropped.
pub(super) async fn run(store: Weak<StoreInner>) {
    let Some(context) = store.upgrade().map(|store| store.context.clone()) else { return };
    let options = &context.options;
    let start = context.host.clock.now();
    let every = |interval| Timer { next: start + interval, interval };
    let mut recovery_points = every(options.recovery_checkpoint_interval);
    let mut high_watermarks = every(options.high_watermark_checkpoint_interval);
    let interval = options.retention_check_interval;
    let mut retention = Timer { next: start + options.initial_task_delay, interval };
    let mut next = start;
    loop {
        tokio::select! {
            biased;
            () = context.maintenance_wakeup.notified() => tokio::time::sleep(GATHER_STARTS).await,
            () = tokio::time::sleep_until(next) => {}
        }
        let Some(inner) = StoreInner::if_open(&store) else { return };
        let now = context.host.clock.now();
        let work = DueTasks {
            recovery_points: recovery_points.fires(now),
            high_watermarks: high_watermarks.fires(now),
            retention: retention.fires(now),
            // The trusted clock is read at every tick, so that it notices a jump.
            now: context.trusted_now(),
        };
        for open in inner.working() {
            open.directory.check_syncs();
        }
        tick(&inner, work, now).await;
        next =
            recovery_points.next.min(high_watermarks.next).min(retention.next).min(now + IDLE_TICK);
        for open in inner.working() {
            next = if open.directory.is_full() {
                next.min(now + TICK)
            } else {
                next.min(open.directory.trash.lock().next_due().unwrap_or(next))
            };
            if open.directory.sync_health.lock().seems_stuck() {
                next = next.min(now + TICK);
            }
        }
    }
}

async fn tick(inner: &Arc<StoreInner>, work: DueTasks, now: Instant) {
    for open in inner.working() {
        let checked = open.clone();
        inner.blocking(move |store| store.check_directory(&checked, now)).await;
        if open.directory.is_offline() {
            continue;
        }
        let due = open.directory.trash.lock().take_due(now, open.directory.is_full());
        if !due.is_empty() {
            let directory = open.directory.clone();
            let disk = inner.context.host.disk.clone();
            inner.blocking(move |_| directory.fail_on_error(trash::remove(&*disk, &due))).await;
        }
        if open.directory.is_full() {
            open.writer.submit(Job::Retry);
        }
        if inner.context.tail_bytes.load(Ordering::Relaxed) > 0 {
            open.writer.submit(Job::Age);
        }
    }
    for open in &inner.directories {
        if open.directory.is_offline() && open.directory.full.load(Ordering::Relaxed) {
            // The directory's writer still holds logs that wait for space. Their callers must get
            // the error.
            open.writer.submit(Job::Retry);
        }
    }
    if work.retention {
        let retain = move |store: &StoreInner| {
            store.retain(Duty::Retention, work.now);
            store.ask_to_wake(false, work.now);
            store.ask_to_wake(true, work.now);
        };
        inner.blocking(retain).await;
    }
    let has_changes = |OpenDirectory { directory, .. }: &OpenDirectory| {
        let has_new_rows = directory.rows_changed.load(Ordering::Relaxed);
        (work.high_watermarks && has_new_rows)
            || directory.checkpoint_wanted.load(Ordering::Relaxed)
    };
    if work.recovery_points || inner.directories.iter().any(has_changes) {
        inner.blocking(move |store| store.checkpoint(work)).await;
    }
}

impl StoreInner {
    /// Checks whether a directory still exists, and how much space it has.
    fn check_directory(&self, open: &OpenDirectory, now: Instant) {
        let directory = &open.directory;
        if !self.context.host.disk.exists(&directory.path.join(LOCK)) {
            let why = format!("{} is not there any more", directory.path.display());
            return directory.fail(why);
        }
        space::measure(directory);
        if directory.is_full() {
            directory
                .journal
                .empty(&**directory)
                .unwrap_or_else(|error| directory.fail_if_broken(&error));
        }
        super::strays::maintain(directory, now);
        if directory.table_lags.load(Ordering::SeqCst) {
            // An error shows in the directory's health.
            let _ = directory.flush_table();
        }
        self.open_logs_awaiting_space(open, now);
        self.bound_changed_logs();
        directory.report_health();
    }

    /// Deletes old segments of the logs that are due for one of the two duties of retention.
    pub(crate) fn retain(&self, duty: Duty, now: Timestamp) {
        for directory in self.working_directories() {
            self.retain_logs(duty, now, directory.take_due(duty, now));
        }
    }

    pub(super) fn retain_logs(&self, duty: Duty, now: Timestamp, logs: Vec<Arc<Log>>) {
        let mut moved = Vec::new();
        for log in logs {
            if self.closed.load(Ordering::SeqCst) {
                return;
            }
            if duty == Duty::CompactedRetention && !log.settings().compact {
                continue;
            }
            let directory = log.directory();
            match log.retain(duty, now).if_exists() {
                Ok(Some(true)) => moved.push(log.id()),
                Ok(Some(false)) => {}
                // The log was deleted or truncated meanwhile, or is damaged.
                Ok(None) | Err(StorageError::Corrupt { .. } | StorageError::Replaced) => {
                    log.list(&[duty]);
                }
                Err(error) => directory.fail(error),
            }
        }
        if !moved.is_empty() {
            self.context.options.events.start_moved(&moved);
        }
    }

    fn expire_producers(&self, directory: &Directory, now: Timestamp) {
        let mut expiration = *self.context.producer_expiration.lock();
        let mut due_at = now;
        let memory = &self.context.options.producer_memory;
        let is_early = memory.must_yield() && expiration > SHORT_PRODUCER_EXPIRATION;
        if is_early {
            // The logs are listed by the usual expiration.
            due_at = now.after(expiration.saturating_sub(SHORT_PRODUCER_EXPIRATION));
            expiration = SHORT_PRODUCER_EXPIRATION;
        }
        let logs = directory.take_due(Duty::ProducerExpiry, due_at);
        for log in logs {
            let mut state = log.state();
            let before = state.producers.count();
            let next = state.expire_producers(now, expiration);
            log.count_producers(&mut state);
            log.list_at(Duty::ProducerExpiry, next.unwrap_or(NEVER));
            let expired = before - state.producers.count();
            if expired > 0 {
                log.note_change();
            }
            if expired > 0 && is_early {
                memory.note_early_expiry(expired);
                log_limited!(
                    warn,
                    "",
                    "memory is short, so idempotent producers that have been idle for ten minutes \
                    are forgotten early; no record is affected. Find the application that creates many producers"
                );
            }
        }
    }

    fn checkpoint(&self, work: DueTasks) {
        for OpenDirectory { directory, .. } in &self.directories {
            let is_wanted = directory.checkpoint_wanted.swap(false, Ordering::Relaxed);
            let has_new_rows =
                work.high_watermarks && directory.rows_changed.swap(false, Ordering::Relaxed);
            let due = [
                (is_wanted, Duty::LogStart),
                (has_new_rows, Duty::HighWatermark),
                (work.recovery_points, Duty::RecoveryPoint),
            ];
            let duties =
                Vec::from_iter(due.into_iter().filter_map(|(is_due, duty)| is_due.then_some(duty)));
            if work.recovery_points {
                self.expire_producers(directory, work.now);
            }
            if self.closed.load(Ordering::SeqCst) {
                return;
            }
            if work.recovery_points {
                let emptied = directory.journal.clear_if_quiet(&**directory);
                emptied.unwrap_or_else(|error| directory.fail_if_broken(&error));
            }
            match checkpoints::write(directory, &duties).and_then(|()| directory.shrink_table()) {
                // The store was closed meanwhile, or the directory has failed.
                Ok(()) | Err(StorageError::Offline(_)) => continue,
                Err(StorageError::NoSpace) => {
                    let directory = directory.path.display();
                    log_limited!(warn, directory, %directory, "log directory has no space for a checkpoint; trying again later");
                }
                // The directory is gone. The next check takes it offline.
                Err(error) if error.is_missing_file() => {}
                Err(error) => directory.fail(error),
            }
            if !directory.is_offline() {
                // The next checkpoint writes what this one could not.
                directory.checkpoint_wanted.fetch_or(is_wanted, Ordering::Relaxed);
                directory.rows_changed.fetch_or(has_new_rows, Ordering::Relaxed);
            }
        }
    }
}
