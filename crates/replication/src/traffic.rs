//! What clients write and read of each topic (Kafka class `BrokerTopicStats`).
//!
//! The replicas of a topic share its counters. Counting also sets one of a fixed number of marks,
//! by which a scrape finds the active topics. So counting takes no lock, and a scrape reads no idle
//! topic, except those that share a mark with an active one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

use millrace_model::limits::{MAX_SLEEPING_TRAFFIC_COUNTERS, METRICS_IDLE_AFTER};
use millrace_model::{TopicId, TopicName};
use tokio::time::Instant;

const MARKS: u16 = 1024;

/// The counters of one topic on this broker.
pub struct TopicTraffic {
    produced_bytes: AtomicU64,
    produced_records: AtomicU64,
    fetched_bytes: AtomicU64,
    fetched_records: AtomicU64,
    mark: Arc<AtomicBool>,
}

/// The values of a [`TopicTraffic`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficTotals {
    /// Bytes of batches from producers.
    pub produced_bytes: u64,
    /// Records in the batches from producers.
    pub produced_records: u64,
    /// Bytes of batches for consumers.
    pub fetched_bytes: u64,
    /// Records in the batches for consumers.
    pub fetched_records: u64,
}

/// The counters of a topic that is not idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecentTraffic {
    /// The present totals.
    pub totals: TrafficTotals,
    /// The totals while the topic was last idle.
    pub earlier: TrafficTotals,
}

impl TopicTraffic {
    /// A producer's batch was appended.
    pub fn produced(&self, bytes: u64, records: u64) {
        self.produced_bytes.fetch_add(bytes, Relaxed);
        self.produced_records.fetch_add(records, Relaxed);
        self.mark.store(true, Release);
    }

    /// A consumer was given batches.
    pub fn fetched(&self, bytes: u64, records: u64) {
        self.fetched_bytes.fetch_add(bytes, Relaxed);
        self.fetched_records.fetch_add(records, Relaxed);
        self.mark.store(true, Release);
    }

    fn totals(&self) -> TrafficTotals {
        TrafficTotals {
            produced_bytes: self.produced_bytes.load(Relaxed),
            produced_records: self.produced_records.load(Relaxed),
            fetched_bytes: self.fetched_bytes.load(Relaxed),
            fetched_records: self.fetched_records.load(Relaxed),
        }
    }
}

/// The counters of all topics with a replica here that is awake, or has been so lately.
#[derive(Default)]
pub(crate) struct Traffic {
    by_mark: BTreeMap<u16, (Arc<AtomicBool>, BTreeMap<TopicId, Entry>)>,
    active: BTreeMap<TopicName, (RecentTraffic, Instant)>,
    /// The replicas that still count although they have fallen asleep, the earliest first.
    asleep: VecDeque<(Instant, TopicId)>,
}

struct Entry {
    name: TopicName,
    replicas: usize,
    counters: Arc<TopicTraffic>,
    seen: TrafficTotals,
}

/// The last bytes of an id are random.
fn mark_of(topic: TopicId) -> u16 {
    u16::from_be_bytes([topic.0.0[14], topic.0.0[15]]) % MARKS
}

impl Traffic {
    /// The counters for a new replica.
    pub(crate) fn add_replica(&mut self, topic: TopicId, name: &TopicName) -> Arc<TopicTraffic> {
        let (mark, topics) = self.by_mark.entry(mark_of(topic)).or_default();
        let entry = topics.entry(topic).or_insert_with(|| {
            let mark = mark.clone();
            let counters = TopicTraffic {
                produced_bytes: Default::default(),
                produced_records: Default::default(),
                fetched_bytes: Default::default(),
                fetched_records: Default::default(),
                mark,
            };
            let seen = TrafficTotals::default();
            Entry { name: name.clone(), replicas: 0, counters: Arc::new(counters), seen }
        });
        entry.replicas += 1;
        entry.counters.clone()
    }

    /// A topic is forgotten with its last replica.
    pub(crate) fn remove_replica(&mut self, topic: TopicId) {
        let Some((_, topics)) = self.by_mark.get_mut(&mark_of(topic)) else { return };
        let Some(entry) = topics.get_mut(&topic) else { return };
        entry.replicas -= 1;
        if entry.replicas == 0 {
            self.active.remove(&entry.name);
            topics.remove(&topic);
        }
    }

    /// A replica has fallen asleep. It is removed when its last traffic is no longer shown.
    pub(crate) fn replica_sleeps(&mut self, topic: TopicId, now: Instant) {
        self.asleep.push_back((now, topic));
        self.remove_long_asleep(now);
    }

    fn remove_long_asleep(&mut self, now: Instant) {
        while let Some(&(since, topic)) = self.asleep.front()
            && (now - since >= METRICS_IDLE_AFTER
                || self.asleep.len() > MAX_SLEEPING_TRAFFIC_COUNTERS)
        {
            self.asleep.pop_front();
            self.remove_replica(topic);
        }
    }

    /// The topics whose totals have grown within [`METRICS_IDLE_AFTER`], by name.
    pub(crate) fn active(&mut self, now: Instant) -> Vec<(TopicName, RecentTraffic)> {
        self.remove_long_asleep(now);
        let marked = self.by_mark.values_mut().filter(|(mark, _)| mark.swap(false, Acquire));
        for entry in marked.flat_map(|(_, topics)| topics.values_mut()) {
            let totals = entry.counters.totals();
            let seen = std::mem::replace(&mut entry.seen, totals);
            if seen != totals {
                let known = self.active.get(&entry.name);
                let earlier = known.map_or(seen, |(recent, _)| recent.earlier);
                self.active.insert(entry.name.clone(), (RecentTraffic { totals, earlier }, now));
            }
        }
        self.active.retain(|_, (_, at)| now - *at < METRICS_IDLE_AFTER);
        self.active.iter().map(|(name, (recent, _))| (name.clone(), *recent)).collect()
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::Uuid;

    use super::*;

    #[test]
    fn a_topic_is_shown_while_it_has_traffic_and_keeps_its_totals() {
        let mut traffic = Traffic::default();
        let start = Instant::now();
        // Both have the same mark.
        let [busy, idle] = [1u128, 2].map(|id| TopicId(Uuid(id.to_le_bytes())));
        let name = |name| TopicName::new(name).unwrap();
        let replicas = [(); 2].map(|()| traffic.add_replica(busy, &name("busy")));
        traffic.add_replica(idle, &name("idle"));
        replicas.iter().for_each(|counters| counters.produced(10, 1));
        let earlier = TrafficTotals::default();
        let totals = TrafficTotals { produced_bytes: 20, produced_records: 2, ..earlier };
        assert_eq!(traffic.active(start), [(name("busy"), RecentTraffic { totals, earlier })]);
        let later = start + METRICS_IDLE_AFTER;
        assert_eq!(traffic.active(later), []);
        traffic.remove_replica(busy);
        replicas[0].fetched(5, 1);
        let grown = TrafficTotals { fetched_bytes: 5, fetched_records: 1, ..totals };
        assert_eq!(traffic.active(later)[0].1, RecentTraffic { totals: grown, earlier: totals });
        traffic.remove_replica(busy);
        assert_eq!(traffic.active(later), []);
    }

    #[test]
    fn the_totals_of_a_topic_outlast_a_short_sleep() {
        let mut traffic = Traffic::default();
        let start = Instant::now();
        let topic = TopicId(Uuid([1; 16]));
        let name = TopicName::new("batch-job").unwrap();
        let mut now = start;
        for runs in 1..=10 {
            traffic.add_replica(topic, &name).produced(10, 1);
            traffic.replica_sleeps(topic, now);
            now += METRICS_IDLE_AFTER / 3;
            assert_eq!(traffic.active(now)[0].1.totals.produced_records, runs);
        }
        assert_eq!(traffic.active(now + METRICS_IDLE_AFTER), []);
        assert!(traffic.by_mark.values().all(|(_, topics)| topics.is_empty()));
    }
}
