//! The bytes that each topic and each topic policy takes on this broker and in its tiers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::{Clock, Mutex};
use millrace_metadata::Image;
use millrace_model::{BrokerId, TopicId};
use millrace_partition::Partitions;
use tokio::time::Instant;

/// Scrapes use a measurement for this many times as long as it took, so that it costs 1 % of a core at most.
const REUSE_FACTOR: u32 = 100;

/// A measurement of up to this many replicas takes a few milliseconds, and each scrape repeats it.
const ALWAYS_MEASURED_REPLICAS: usize = 5_000;

/// The bytes of one topic, or of all topics of a policy.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    /// The bytes of this broker's replicas.
    pub local_bytes: u64,
    /// The bytes in the object store of the partitions that this broker leads.
    pub tiered_bytes: u64,
}

/// One measurement.
#[derive(Debug)]
pub struct Sizes {
    /// The topics that are not empty, the largest first.
    pub topics: Vec<(String, Size)>,
    /// The number of further topics that are not empty.
    pub omitted_topics: usize,
    /// All policies, by name.
    pub policies: BTreeMap<String, Size>,
}

/// The measurement of the last scrape, and the time until which scrapes use it.
#[derive(Default)]
pub struct RecentSizes(Mutex<Option<(Arc<Sizes>, Instant)>>);

impl Size {
    fn add(&mut self, other: Size) {
        self.local_bytes += other.local_bytes;
        self.tiered_bytes += other.tiered_bytes;
    }

    fn total(self) -> u64 {
        self.local_bytes + self.tiered_bytes
    }
}

impl Sizes {
    /// Visits all replicas of this broker, without waking any. Call it on a blocking thread.
    pub fn measure(
        me: BrokerId,
        partitions: &Partitions,
        image: &Image,
        max_topics: usize,
    ) -> Sizes {
        let mut by_id = BTreeMap::<TopicId, Size>::new();
        for (id, state) in image.hosted_by(me) {
            let local = partitions.get(id).local_size(image);
            // A partition without a leader still has its tier.
            let counts_tier = state.leader.unwrap_or(state.replicas[0]) == me;
            let size = Size {
                local_bytes: local.map_or(0, |(_, bytes)| bytes),
                tiered_bytes: image.tier(id).filter(|_| counts_tier).map_or(0, |tier| tier.bytes),
            };
            if size.total() > 0 {
                by_id.entry(id.topic).or_default().add(size);
            }
        }
        let named = by_id.into_iter().filter_map(|(id, size)| Some((&image.topic(id)?.name, size)));
        let mut topics = Vec::from_iter(named);
        let empty = image.policies().map(|policy| (policy.name().to_owned(), Size::default()));
        let mut policies = BTreeMap::from_iter(empty);
        for (name, size) in &topics {
            for policy in image.policies_of(name.as_str()) {
                policies.get_mut(policy.name()).expect("all policies are listed").add(*size);
            }
        }
        topics.sort_unstable_by_key(|(name, size)| (Reverse(size.total()), *name));
        let largest = topics.iter().take(max_topics).map(|(name, size)| (name.to_string(), *size));
        let omitted_topics = topics.len().saturating_sub(max_topics);
        Sizes { topics: largest.collect(), omitted_topics, policies }
    }
}

impl RecentSizes {
    /// The result of `measure`. A broker with many `replicas` may get an earlier measurement instead.
    pub fn get(
        &self,
        clock: &Clock,
        replicas: usize,
        measure: impl FnOnce() -> Sizes,
    ) -> Arc<Sizes> {
        let mut recent = self.0.lock();
        let began = clock.now();
        let is_costly = replicas > ALWAYS_MEASURED_REPLICAS;
        if let Some((sizes, _)) = recent.as_ref().filter(|(_, until)| is_costly && began < *until) {
            return sizes.clone();
        }
        let sizes = Arc::new(measure());
        *recent = Some((sizes.clone(), began + (clock.now() - began) * REUSE_FACTOR));
        sizes
    }
}
