//! How the uploads keep up, and what is wrong with the store. It needs no disk and no store.

use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_model::{BrokerId, PartitionId};
use millrace_objects::ObjectError;
use millrace_protocol::report::{TierProblem, TierProblemReport, TierReport};
use millrace_storage::LocalSegment;
use millrace_tier::{Problem, TierError, Unreadable};
use tokio::time::Instant;

use super::{Tiers, led_epoch};
use crate::telemetry::metrics::{Page, catalog};

/// Work that fails is repeated within a task interval, and one attempt takes less than this.
const LONGEST_ATTEMPT: Duration = Duration::from_secs(120);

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

    pub(crate) fn write_metrics(&self, image: &Image, broker: BrokerId, page: &mut Page) {
        let counters = &self.remote.store().counters;
        for (metric, number) in [
            (catalog::TIER_BYTES, &self.led_bytes),
            (catalog::TIER_COPY_BYTES, &counters.copy_bytes),
            (catalog::TIER_COPY_REQUESTS, &counters.copy_requests),
            (catalog::TIER_COPY_ERRORS, &counters.copy_errors),
            (catalog::TIER_FETCH_BYTES, &counters.fetch_bytes),
            (catalog::TIER_FETCH_REQUESTS, &counters.fetch_requests),
            (catalog::TIER_FETCH_ERRORS, &counters.fetch_errors),
            (catalog::TIER_DELETE_REQUESTS, &counters.delete_requests),
            (catalog::TIER_DELETE_ERRORS, &counters.delete_errors),
            (catalog::TIER_CACHE_HITS, &counters.cache_hits),
            (catalog::TIER_CACHE_MISSES, &counters.cache_misses),
        ] {
            page.set(metric, number.load(Ordering::Relaxed));
        }
        let (_, lag) = self.total_lag();
        page.set(catalog::TIER_COPY_LAG_BYTES, lag.bytes);
        page.set(catalog::TIER_COPY_LAG_SEGMENTS, lag.segments);
        page.set(catalog::TIER_COPY_LAG_SECONDS, (self.clock.now() - lag.since).as_secs());
        page.set(catalog::TIER_DELETE_LAG_OBJECTS, self.garbage.lock().len());
        page.set(catalog::TIER_CACHE_BYTES, self.remote.cached_bytes());
        page.set(catalog::TIER_STORE_USABLE, u8::from(self.problems().is_empty()));
        page.set(catalog::TIER_UNREADABLE_OBJECTS, self.unreadable(image, broker).len());
    }
}

fn kind_of(error: &TierError) -> TierProblem {
    match error {
        TierError::Store(ObjectError::WrongBucket(_)) => TierProblem::WrongBucket,
        TierError::Store(ObjectError::Denied(_)) => TierProblem::Denied,
        TierError::Store(ObjectError::Unavailable(_)) => TierProblem::Unavailable,
        TierError::Missing(_) => TierProblem::MissingObject,
        TierError::Damaged(_) => TierProblem::DamagedObject,
        _ => TierProblem::Other,
    }
}
