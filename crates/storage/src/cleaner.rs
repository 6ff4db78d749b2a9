//! Compaction keeps the newest record of each key (Kafka class `LogCleaner`).
//!
//! Each cleaner task takes the log with the largest share of dirty bytes, and compacts it in small
//! steps with the pauses that the throttle demands. Only complete segments with committed records
//! are compacted.
//!
//! An erasure is the cleaner's other job. It has the same claim on its log and the same pace. It runs in the
//! task of its caller, since it must also run where `log.cleaner.enable` is false.

mod claims;
mod cleanable_range;
mod cleaned_segment;
mod cleaning;
mod erasing;
mod filter;
mod offset_map;
mod pace;
mod segment_pass;
mod throttle;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_host::{Mutex, log_grouped, log_limited};
use millrace_model::{Offset, Timestamp};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::agenda::{Duty, NEVER};
use crate::error::StorageError;
use crate::log::Log;
use crate::settings::CleanerOptions;
use crate::store::StoreInner;
use crate::writer::Job;
use claims::{Claim, Claims};
use cleanable_range::Range;
use cleaning::{Cleaning, CleaningProgress};
pub(crate) use erasing::Erasing;
use offset_map::OffsetMap;
use pace::Pace;
use throttle::Throttle;

/// State that all cleaner tasks share.
#[derive(Default)]
pub(crate) struct LogCleaner {
    options: Mutex<Arc<CleanerOptions>>,
    changed: Notify,
    throttle: Throttle,
    pub(crate) claims: Arc<Claims>,
    /// Numbers of the logs that could not be compacted, until the store is opened again.
    uncleanable: Mutex<BTreeSet<u64>>,
    /// Logs that wait for a higher `max.decompressed.message.bytes`, with the size that they need.
    oversized: Mutex<BTreeMap<u64, usize>>,
    /// The share of dirty bytes in each log that has any, as a search saw it last.
    dirty_ratios: Mutex<BTreeMap<u64, f64>>,
    /// Held during a search, which takes the due logs from the agenda and puts most of them back.
    searching: Mutex<()>,
    running: Mutex<usize>,
    metrics: Mutex<CleanerMetrics>,
}

/// The state of compaction (Kafka classes `LogCleaner` and `LogCleanerManager`).
#[derive(Clone, Copy, Debug, Default)]
pub struct CleanerMetrics {
    /// When a task last looked for a log to compact.
    pub searched_at: Option<Instant>,
    /// The largest share of dirty bytes that the last search for a log saw.
    pub max_dirty_ratio: f64,
    /// How long the last compaction took.
    pub last_duration: Duration,
    /// The share of one task's `log.cleaner.dedupe.buffer.size` that the keys of the last
    /// compaction took.
    pub last_buffer_ratio: f64,
    /// Logs that cannot be compacted.
    pub uncleanable: usize,
}

impl LogCleaner {
    pub(crate) fn new(options: CleanerOptions) -> Arc<LogCleaner> {
        Arc::new(LogCleaner { options: Mutex::new(Arc::new(options)), ..LogCleaner::default() })
    }

    pub(crate) fn metrics(&self) -> CleanerMetrics {
        let oversized = self.oversized.lock().len();
        let uncleanable = oversized + self.uncleanable.lock().len();
        CleanerMetrics { uncleanable, ..*self.metrics.lock() }
    }

    /// Forgets why a log could not be compacted.
    pub(crate) fn forget(&self, log: &Log) {
        self.uncleanable.lock().remove(&log.number);
        self.oversized.lock().remove(&log.number);
        self.dirty_ratios.lock().remove(&log.number);
    }

    /// When a log that does not change needs compaction; may wait for the disk.
    ///
    /// # Errors
    /// [`StorageError::Busy`] if the cleaner will compact it now.
    pub(crate) fn next_due(&self, log: &Log, now: Timestamp) -> Result<Timestamp, StorageError> {
        let settings = log.settings();
        if !settings.compact {
            return Ok(NEVER);
        }
        let range = cleanable_range::of(log, now)?.ok_or(StorageError::Busy)?;
        if !range.is_due(settings.min_cleanable_ppm) {
            return Ok(range.changes_at);
        }
        // Without a cleaner the row stays due, for a later run that has one.
        if self.is_enabled() { Err(StorageError::Busy) } else { Ok(now) }
    }

    /// Whether the cleaner runs.
    fn is_enabled(&self) -> bool {
        self.options.lock().enabled
    }

    /// Whether compaction has to leave a log alone until it is changed.
    fn skips(&self, log: &Log) -> bool {
        let settings = log.settings();
        let exceeds_limit = |size: &usize| *size > settings.max_decompressed_message_bytes;
        !settings.compact
            || log.damaged_from().is_some()
            || self.uncleanable.lock().contains(&log.number)
            || self.oversized.lock().get(&log.number).is_some_and(exceeds_limit)
    }

    pub(crate) fn set(&self, options: CleanerOptions) {
        *self.options.lock() = Arc::new(options);
        self.changed.notify_waiters();
    }
}

/// Starts the missing cleaner tasks.
pub(crate) fn start(inner: &Arc<StoreInner>) {
    let cleaners = &inner.cleaners;
    let options = cleaners.options.lock().clone();
    let mut running = cleaners.running.lock();
    while options.enabled && *running < options.threads {
        let host = &inner.context.host;
        host.spawn_essential(&host.tasks, "log cleaner", run(Arc::downgrade(inner), *running));
        *running += 1;
    }
}

async fn run(store: Weak<StoreInner>, place: usize) {
    loop {
        let Some(inner) = StoreInner::if_open(&store) else { return };
        let options = inner.cleaners.options.lock().clone();
        if place >= options.threads {
            // The task with the largest number ends first, so that the numbers have no gaps.
            let mut running = inner.cleaners.running.lock();
            if *running == place + 1 {
                *running -= 1;
                return;
            }
        }
        let worked = place < options.threads && clean_dirtiest(&inner, &options).await;
        // Old segments of compacted logs are deleted without waiting for the next retention check.
        let now = inner.context.trusted_now();
        inner.blocking(move |store| store.retain(Duty::CompactedRetention, now)).await;
        if worked {
            continue;
        }
        inner.blocking(move |store| store.ask_to_wake(true, now)).await;
        let cleaners = inner.cleaners.clone();
        drop(inner);
        tokio::select! {
            biased;
            () = cleaners.changed.notified() => {}
            () = tokio::time::sleep(options.backoff.max(Duration::from_millis(1))) => {}
        }
    }
}

/// Compacts the log that needs it most. Returns false if no log does.
async fn clean_dirtiest(inner: &Arc<StoreInner>, options: &Arc<CleanerOptions>) -> bool {
    let now = inner.context.trusted_now();
    let Some((mut claim, range)) = inner.blocking(move |store| store.claim_dirtiest(now)).await
    else {
        return false;
    };
    let log = claim.log.clone();
    inner.cleaners.forget(&log);
    let began = inner.context.host.clock.now();
    let cleaned = clean(inner, options, &mut claim, range, now).await;
    inner.cleaners.metrics.lock().last_duration = inner.context.host.clock.now() - began;
    drop(claim);
    match cleaned {
        Ok(end) if end > range.first_dirty => return true,
        Ok(_) => inner.give_up(&log, "the keys of one batch exceed log.cleaner.dedupe.buffer.size"),
        // The log was changed, closed or deleted meanwhile.
        Err(StorageError::Replaced | StorageError::Busy | StorageError::Offline(_)) => {}
        // A read or the scrub records a missing segment as damage.
        Err(error) if error.is_missing_file() => {}
        Err(error @ StorageError::Oversized(record)) => {
            tracing::error!(partition = %log.id(), topic = %log.topic(), %error, "cannot compact a log");
            inner.cleaners.oversized.lock().insert(log.number, record.size);
        }
        Err(StorageError::NoSpace) => {
            log_limited!(warn, log.id(), partition = %log.id(), "not enough disk space to compact a log; trying again later");
        }
        Err(error) => {
            let why = error.to_string();
            let directory = log.directory();
            inner.blocking(move |_| directory.fail_if_broken(&error)).await;
            // A damaged log is compacted again when it has been repaired.
            if log.damaged_from().is_none() {
                inner.give_up(&log, &why);
            }
        }
    }
    false
}

async fn clean(
    inner: &Arc<StoreInner>,
    options: &Arc<CleanerOptions>,
    claim: &mut Claim,
    range: Range,
    now: Timestamp,
) -> Result<Offset, StorageError> {
    let context = &inner.context;
    let log = claim.log.clone();
    let threads = options.threads.max(1) as u64;
    let memory = options.dedupe_buffer_bytes / threads;
    let keys = range.upper.get().saturating_sub(range.first_dirty.get());
    let secret = (context.host.random.u64(), context.host.random.u64());
    let map = OffsetMap::new(memory, options.load_factor, keys.unsigned_abs(), secret);
    let step_bytes = (options.io_buffer_bytes as u64 / threads).max(1);
    let mut cleaning = Cleaning::begin(log.clone(), range, map, now);
    let mut pace = Pace::default();
    let end = loop {
        if claim.is_wanted() {
            context.host.tasks.blocking(move || cleaning.abandon()).await;
            return Err(StorageError::Busy);
        }
        let work = |cleaning: &mut Cleaning, bytes| {
            cleaning.step(bytes).inspect_err(|_| cleaning.abandon())
        };
        let step;
        (step, cleaning) = pace.step(context, cleaning, step_bytes, work).await;
        match step? {
            CleaningProgress::Moved(bytes) => {
                let pause = inner.cleaners.throttle.pause(bytes, options, context.host.clock.now());
                claim.unless_wanted(pause).await;
            }
            CleaningProgress::Replace(new) => {
                cleaning.generation = log.ask(|reply| Job::Replace(new, reply)).await?
            }
            CleaningProgress::Done(end) => break end,
        }
    };
    let stats = cleaning.stats;
    let used = stats.keys as u64 * offset_map::ENTRY_BYTES;
    inner.cleaners.metrics.lock().last_buffer_ratio = used as f64 / memory.max(1) as f64;
    log_grouped!(
        info, log.id(), "compacted a log", topic = %log.topic(), from = %range.first_dirty,
        to = %end, keys = stats.keys, read_bytes = stats.read_bytes, left_bytes = stats.left_bytes
    );
    Ok(end)
}

impl StoreInner {
    /// The log that needs compaction most. It is claimed.
    fn claim_dirtiest(&self, now: Timestamp) -> Option<(Claim, Range)> {
        let mut dirtiest: Option<(Arc<Log>, Range)> = None;
        let _searching = self.cleaners.searching.lock();
        let directories = self.working_directories();
        let mut due: Vec<_> =
            directories.flat_map(|directory| directory.take_due(Duty::Compaction, now)).collect();
        due.sort_by_key(|log| log.id());
        for log in due {
            self.cleaners.dirty_ratios.lock().remove(&log.number);
            if self.cleaners.skips(&log) || self.cleaners.claims.lock().has(&log) {
                continue;
            }
            let range = cleanable_range::of(&log, now);
            match &range {
                Ok(Some(range)) => {
                    log.list_at(Duty::Compaction, range.changes_at);
                    if range.ratio > 0.0 {
                        self.cleaners.dirty_ratios.lock().insert(log.number, range.ratio);
                    }
                }
                Ok(None) | Err(_) => log.list(&[Duty::Compaction]),
            }
            match range {
                Ok(Some(range)) if range.is_due(log.settings().min_cleanable_ppm) => {
                    log.list(&[Duty::Compaction]);
                    let is_dirtier = |(_, best): &(_, Range)| range.ratio > best.ratio;
                    if dirtiest.as_ref().is_none_or(is_dirtier) {
                        dirtiest = Some((log, range));
                    }
                }
                Ok(_) | Err(StorageError::Replaced) => {}
                Err(error) if error.is_missing_file() => {}
                Err(error @ StorageError::Io { .. }) => log.directory().fail(&error),
                Err(error) => self.give_up(&log, &error.to_string()),
            }
        }
        let max_dirty_ratio =
            self.cleaners.dirty_ratios.lock().values().copied().fold(0.0, f64::max);
        let mut metrics = self.cleaners.metrics.lock();
        metrics.searched_at = Some(self.context.host.clock.now());
        metrics.max_dirty_ratio = max_dirty_ratio;
        let (log, range) = dirtiest?;
        Some((self.cleaners.claims.try_claim(&log)?, range))
    }

    fn give_up(&self, log: &Log, why: &str) {
        tracing::error!(partition = %log.id(), topic = %log.topic(), why, "cannot compact a log; it grows until the broker is restarted");
        self.cleaners.uncleanable.lock().insert(log.number);
    }
}
