//! How the uploads keep up, and what is wrong with the store. It needs no disk and no store.

use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_model::{BrokerId, PartitionId};
use millrace_objects::ObjectError;
use millrace_protocol::report::{TierProblem, TierProblemReport, TierReport};
use millrace_storage::LocalSegment;
use millrace_tier::{Counters, Problem, TierError, Unreadable};
use tokio::time::Instant;

use super::{Tiers, led_epoch};

/// Work that fails is repeated within a task interval, and one attempt takes less than this.
const LONGEST_ATTEMPT: Duration = Duration::from_secs(120);

/// A broker's work on its store, at one moment.
pub struct TierMetrics<'a> {
    /// The requests to the store, and the use of the cache.
    pub counters: &'a Counters,
    /// The bytes in the tiers that the broker leads.
    pub led_bytes: u64,
    /// The bytes of the segments that are due for an upload.
    pub lag_bytes: u64,
    /// The number of those segments.
    pub lag_segments: usize,
    /// The longest time for which a partition has had such segments, and no upload has succeeded.
    pub lag: Duration,
    /// The objects that wait for their deletion.
    pub garbage_objects: usize,
    /// The bytes in the cache.
    pub cached_bytes: usize,
    /// Whether the store has no known problem.
    pub is_store_usable: bool,
    /// The objects that are missing or damaged.
    pub unreadable_objects: usize,
}

/// The segments of a partition that are due for an upload.
#[derive(Clone, Copy)]
pub(super) struct Lag {
    bytes: u64,
    segments: usize,
    /// Since when the partition has had such segments without an upload that succeeded.
    since: Instant,
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

impl Tiers {
    /// Notes which segments of a led partition are due.
    pub(crate) fn note_lag(&self, id: PartitionId, due: &[LocalSegment]) {
        let mut lags = self.lags.lock();
        let since = lags.remove(&id).map_or_else(|| self.clock.now(), |lag| lag.since);
        if !due.is_empty() {
            let bytes = due.iter().map(|segment| segment.bytes).sum();
            lags.insert(id, Lag { bytes, segments: due.len(), since });
        }
    }

    /// The number of lagging partitions, and the sum of their lags with the earliest beginning.
    fn total_lag(&self) -> (usize, Lag) {
        let lags = self.lags.lock();
        let none = Lag { bytes: 0, segments: 0, since: self.clock.now() };
        let total = lags.values().fold(none, |total, lag| Lag {
            bytes: total.bytes + lag.bytes,
            segments: total.segments + lag.segments,
            since: total.since.min(lag.since),
        });
        (lags.len(), total)
    }

    fn problems(&self) -> Vec<Problem> {
        self.remote.store().health.problems(self.times.interval * 2 + LONGEST_ATTEMPT)
    }

    /// A leader sees each manifest. Another broker cannot tell whether a newer one names the object.
    fn unreadable(&self, image: &Image, broker: BrokerId) -> Vec<Unreadable> {
        self.remote.store().health.unreadable(&|object| {
            let leads = led_epoch(image, object.id, broker).is_some();
            let tier = image.tier(object.id).filter(|tier| tier.id == object.tier);
            tier.is_some_and(|tier| leads || tier.manifest == object.manifest)
        })
    }

    /// What the node `broker` tells `millrace doctor` of its store.
    pub fn report(&self, image: &Image, broker: BrokerId) -> TierReport {
        let (partitions, lag) = self.total_lag();
        let now = self.clock.now();
        let describe = |problem: Problem| TierProblemReport {
            kind: kind_of(&problem.error) as i8,
            since_ms: millis(now - problem.since),
            message: problem.error.to_string(),
            ..TierProblemReport::default()
        };
        let of_objects =
            self.unreadable(image, broker).into_iter().map(|object| TierProblemReport {
                topic: image
                    .topic(object.id.topic)
                    .map(|one| one.name.to_string())
                    .unwrap_or_default(),
                partition: object.id.index,
                ..describe(object.problem)
            });
        TierReport {
            store: self.remote.store().url(),
            lagging_partitions: u32::try_from(partitions).unwrap_or(u32::MAX),
            lag_bytes: i64::try_from(lag.bytes).unwrap_or(i64::MAX),
            lag_ms: millis(now - lag.since),
            problems: self.problems().into_iter().map(describe).chain(of_objects).collect(),
        }
    }

    /// The metrics of the node `broker`.
    pub fn metrics(&self, image: &Image, broker: BrokerId) -> TierMetrics<'_> {
        let (_, lag) = self.total_lag();
        let garbage_objects = self.garbage.lock().len();
        TierMetrics {
            counters: &self.remote.store().counters,
            led_bytes: self.led_bytes.load(Ordering::Relaxed),
            lag_bytes: lag.bytes,
            lag_segments: lag.segments,
            lag: self.clock.now() - lag.since,
            garbage_objects,
            cached_bytes: self.remote.cached_bytes(),
            is_store_usable: self.problems().is_empty(),
            unreadable_objects: self.unreadable(image, broker).len(),
        }
    }
}

fn kind_of(error: &TierError) -> TierProblem {
    match error {
        TierError::Store(ObjectError::WrongBucket(_)) => TierProblem::WrongBucket,
        TierError::Store(ObjectError::Denied(_)) => TierProblem::Denied,
        TierError::Store(ObjectError::Unavailable(_)) => TierProblem::Unavailable,
        TierError::NotOwner(_) => TierProblem::NotOwner,
        TierError::Missing(_) => TierProblem::MissingObject,
        TierError::Damaged(_) => TierProblem::DamagedObject,
        _ => TierProblem::Other,
    }
}
