//! Compaction keeps the newest record of each key (Kafka class `LogCleaner`).
//!
//! Each cleaner task takes the log with the largest share of dirty bytes, and compacts it in small
//! steps with the pauses that the throttle demands. Only closed segments with committed records are
//! compacted.

mod backoff;
mod cleanable_range;
mod cleaned_segment;
mod cleaning;
mod filter;
mod offset_map;
mod throttle;
mod transactions;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use millrace_host::Mutex;
use millrace_model::{Offset, Timestamp};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::checkpoints;
use crate::error::StorageError;
use crate::log::Log;
use crate::settings::CleanerOptions;
use crate::store::StoreInner;
use crate::writer::{Job, Replacement};
use backoff::CleanerBackoff;
use cleanable_range::Range;
use cleaning::{Cleaning, CleaningError, Step};
use offset_map::OffsetMap;
use throttle::Throttle;

/// State that all cleaner tasks share.
#[derive(Default)]
pub(crate) struct LogCleaner {
    options: Mutex<Arc<CleanerOptions>>,
    changed: Notify,
    throttle: Throttle,
    /// Numbers of the logs that are being compacted.
    in_progress: Mutex<BTreeSet<u64>>,
    /// Numbers of the logs that could not be compacted, until the store is opened again.
    uncleanable: Mutex<BTreeSet<u64>>,
    running: Mutex<usize>,
}

impl LogCleaner {
    pub(crate) fn new(options: CleanerOptions) -> Arc<LogCleaner> {
        Arc::new(LogCleaner { options: Mutex::new(Arc::new(options)), ..LogCleaner::default() })
    }

    fn options(&self) -> Arc<CleanerOptions> {
        self.options.lock().clone()
    }

    /// Applies other options.
    pub(crate) fn set(&self, options: CleanerOptions) {
        *self.options.lock() = Arc::new(options);
        self.changed.notify_waiters();
    }
}

/// Starts the missing cleaner tasks.
pub(crate) fn start(inner: &Arc<StoreInner>) {
    let cleaners = &inner.cleaners;
    let options = cleaners.options();
    let mut running = cleaners.running.lock();
    while options.enabled && *running < options.threads {
        let host = &inner.context.host;
        host.spawn_essential(&host.tasks, "log cleaner", run(Arc::downgrade(inner), *running));
        *running += 1;
    }
}

async fn run(store: Weak<StoreInner>, place: usize) {
    loop {
        let Some(inner) = store.upgrade() else { return };
        let options = inner.cleaners.options();
        if inner.closed.load(Ordering::SeqCst) {
            return;
        }
        if place >= options.threads {
            // The task with the largest number ends first, so that the numbers have no gaps.
            let mut running = inner.cleaners.running.lock();
            if *running == place + 1 {
                *running -= 1;
                return;
            }
        }
        let worked = place < options.threads && clean_dirtiest(&inner, &options).await;
        retain_compacted(&inner).await;
        if worked {
            continue;
        }
        let cleaners = inner.cleaners.clone();
        drop(inner);
        tokio::select! {
            biased;
            () = cleaners.changed.notified() => {}
            () = tokio::time::sleep(options.backoff.max(std::time::Duration::from_millis(1))) => {}
        }
    }
}

/// Compacts the log that needs it most. Returns false if no log does.
async fn clean_dirtiest(inner: &Arc<StoreInner>, options: &Arc<CleanerOptions>) -> bool {
    let (worker, tasks) = (inner.clone(), inner.context.host.tasks.clone());
    let now = inner.context.trusted_now();
    let Some((log, range)) = tasks.blocking(move || worker.claim_dirtiest(now)).await else {
        return false;
    };
    let cleaned = clean(inner, options, &log, range, now).await;
    inner.cleaners.in_progress.lock().remove(&log.number);
    match cleaned {
        Ok(end) if end > range.first_dirty => true,
        Ok(_) => {
            let why = "more keys in one batch than memory is granted for";
            inner.give_up(&log, why);
            false
        }
        Err(CleaningError::Changed | CleaningError::Failed(StorageError::Busy)) => false,
        Err(CleaningError::Failed(StorageError::NoSpace)) => {
            tracing::warn!(partition = %log.id(), "not enough disk space to compact a log; trying again later");
            false
        }
        Err(CleaningError::Failed(error)) => {
            if matches!(error, StorageError::Io { .. }) {
                log.directory().fail(&inner.context, error.to_string());
            }
            if log.damaged_from().is_some() {
                // Compaction continues when the log has been repaired.
                return false;
            }
            inner.give_up(&log, &error.to_string());
            false
        }
    }
}

async fn clean(
    inner: &Arc<StoreInner>,
    options: &Arc<CleanerOptions>,
    log: &Arc<Log>,
    range: Range,
    now: Timestamp,
) -> Result<Offset, CleaningError> {
    let context = &inner.context;
    let threads = options.threads.max(1) as u64;
    let memory = options.dedupe_buffer_bytes / threads;
    let keys = range.upper.get().saturating_sub(range.first_dirty.get());
    let secret = (context.host.random.u64(), context.host.random.u64());
    let map = OffsetMap::new(memory, options.load_factor, keys.unsigned_abs(), secret);
    let bite = (options.io_buffer_bytes as u64 / threads).max(1);
    let mut cleaning = Cleaning::begin(log.clone(), range, map, now);
    let mut courtesy = CleanerBackoff::default();
    let end = loop {
        if inner.closed.load(Ordering::SeqCst) {
            cleaning.abandon();
            return Err(CleaningError::Changed);
        }
        let bite = courtesy.bite(bite, context.host.clock.now());
        let stepped = move || {
            let step = cleaning.step(bite);
            (cleaning, step)
        };
        let began = context.host.clock.now();
        let (back, step) = context.host.tasks.blocking(stepped).await;
        cleaning = back;
        // Time in which the task yielded needs no further pause.
        let began = began + cleaning.take_yielded_time();
        yield_thread(inner, &mut courtesy, began).await;
        match step {
            Ok(Step::Moved(bytes)) => {
                inner.cleaners.throttle.pause(bytes, options, context.host.clock.now()).await;
            }
            Ok(Step::Replace(segment, replaced)) => {
                let (reply, done) = oneshot::channel();
                log.submit(Job::Replace {
                    wanted: Box::new(Replacement {
                        log: log.clone(),
                        segment: *segment,
                        replaced,
                        generation: cleaning.generation(),
                    }),
                    reply,
                });
                let gone = || Err(StorageError::Offline(log.directory().reason()));
                cleaning.replaced(done.await.unwrap_or_else(|_| gone())?);
            }
            Ok(Step::Done(end)) => break end,
            Err(stopped) => {
                cleaning.abandon();
                return Err(stopped);
            }
        }
    };
    let stats = cleaning.stats;
    tracing::info!(
        partition = %log.id(), topic = %log.topic(), from = %range.first_dirty, to = %end,
        keys = stats.keys, read_bytes = stats.read_bytes, left_bytes = stats.left_bytes,
        "compacted a log"
    );
    note_cleaned(inner, log, end).await?;
    Ok(end)
}

async fn yield_thread(inner: &StoreInner, courtesy: &mut CleanerBackoff, began: Instant) {
    let (context, now) = (&inner.context, inner.context.host.clock.now());
    let writes = context.writes.load(Ordering::Relaxed);
    let took = now.saturating_duration_since(began);
    if let Some(pause) = courtesy.pause(took, writes, now) {
        tokio::time::sleep(pause).await;
    }
}

async fn note_cleaned(
    inner: &Arc<StoreInner>,
    log: &Arc<Log>,
    end: Offset,
) -> Result<(), CleaningError> {
    let (context, noted) = (inner.context.clone(), log.clone());
    let tasks = &inner.context.host.tasks;
    let written = tasks.blocking(move || checkpoints::note_cleaned(&context, &noted, end));
    Ok(written.await?)
}

/// Deletes old segments of compacted logs, without waiting for the next retention check.
async fn retain_compacted(inner: &Arc<StoreInner>) {
    let (worker, now) = (inner.clone(), inner.context.trusted_now());
    let tasks = &inner.context.host.tasks;
    tasks.blocking(move || worker.retain(now, |log| log.settings().compact)).await;
}

impl StoreInner {
    /// The log that needs compaction most. It is marked as in progress.
    fn claim_dirtiest(&self, now: Timestamp) -> Option<(Arc<Log>, Range)> {
        let mut dirtiest: Option<(Arc<Log>, Range)> = None;
        for log in self.all_logs() {
            let settings = log.settings();
            let numbers = &self.cleaners;
            if !settings.compact
                || log.damaged_from().is_some()
                || numbers.in_progress.lock().contains(&log.number)
                || numbers.uncleanable.lock().contains(&log.number)
            {
                continue;
            }
            let cleaned = checkpoints::cleaned_to(&log);
            match cleanable_range::of(&log, cleaned, now) {
                Ok(Some(range)) if range.is_due(settings.min_cleanable_ppm) => {
                    let is_dirtier = |(_, best): &(_, Range)| range.ratio > best.ratio;
                    if dirtiest.as_ref().is_none_or(is_dirtier) {
                        dirtiest = Some((log, range));
                    }
                }
                Ok(_) => {}
                Err(error) if error.is_missing_file() => {}
                Err(error @ StorageError::Io { .. }) => {
                    log.directory().fail(&self.context, error.to_string());
                }
                Err(error) => self.give_up(&log, &error.to_string()),
            }
        }
        let (log, range) = dirtiest?;
        self.cleaners.in_progress.lock().insert(log.number).then_some((log, range))
    }

    fn give_up(&self, log: &Log, why: &str) {
        tracing::error!(partition = %log.id(), topic = %log.topic(), why, "cannot compact a log; it grows until the broker is restarted");
        self.cleaners.uncleanable.lock().insert(log.number);
    }
}
