//! Turns the brokers' counters into the traffic and the latency of one round.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::BrokerId;

use crate::activity::{BrokerActivity, Durations, TopicActivity, Traffic};
use crate::limits::MAX_CHARTED_TOPICS;

/// The share of the requests that the upper line of latency covers.
const QUANTILE: f64 = 0.99;

/// Each bound of the brokers' histograms is this many times the one before.
const BUCKET_FACTOR: f64 = 4.0;

/// The last report of each broker.
#[derive(Default)]
pub struct Meter {
    reports: BTreeMap<BrokerId, BrokerActivity>,
    /// The topics of the last round. Rounds share their names.
    names: BTreeSet<Arc<str>>,
}

/// The traffic of one round.
pub struct Flows {
    /// `None` if no broker is counted.
    pub cluster: Option<Flow>,
    /// The counted brokers.
    pub brokers: BTreeMap<BrokerId, Flow>,
    /// The busiest topics, by name.
    topics: Box<[(Arc<str>, Flow)]>,
    /// Whether a topic that is not in `topics` may have had traffic at a counted broker.
    pub has_more_topics: bool,
    /// The brokers that did not report at both ends of the round, in one run.
    pub uncounted: Vec<BrokerId>,
}

/// The traffic of the cluster or of a topic in one round.
#[derive(Clone, Copy, Default)]
pub struct Flow {
    pub traffic: Traffic,
    /// Of all Produce requests; for a topic, at the brokers that took its records.
    pub latency: Option<Latency>,
    /// Whether some of the traffic may be missing.
    pub is_partial: bool,
}

/// How long requests took, in milliseconds.
#[derive(Clone, Copy)]
pub struct Latency {
    pub mean_ms: f32,
    /// An estimate: brokers count durations in coarse buckets.
    pub p99_ms: f32,
}

/// A flow while the brokers' parts are added up.
#[derive(Default)]
struct Sum {
    traffic: Traffic,
    durations: Durations,
    /// How many brokers that have left topics out are counted in this sum.
    crowded_brokers: usize,
}

impl Meter {
    /// The traffic since the last reports.
    pub fn measure(&mut self, reports: BTreeMap<BrokerId, Option<BrokerActivity>>) -> Flows {
        let mut cluster = Sum::default();
        let mut topics: BTreeMap<&str, Sum> = BTreeMap::new();
        let mut uncounted = Vec::new();
        let mut brokers = BTreeMap::new();
        for (id, report) in &reports {
            let both = self.reports.get(id).zip(report.as_ref());
            let Some((before, after)) =
                both.filter(|(old, new)| old.incarnation == new.incarnation)
            else {
                uncounted.push(*id);
                continue;
            };
            let durations = durations_between(&before.produce, &after.produce);
            let is_crowded = before.has_more_topics || after.has_more_topics;
            let traffic = between(before.totals, after.totals);
            brokers.insert(*id, Flow { traffic, latency: latency(&durations), is_partial: false });
            cluster.add(traffic, Some(&durations), is_crowded);
            for (name, topic) in &after.topics {
                if let Some(base) = baseline(before, name, topic) {
                    let traffic = between(base, topic.totals);
                    let durations = (traffic.bytes_in > 0).then_some(&durations);
                    topics.entry(name).or_default().add(traffic, durations, is_crowded);
                }
            }
        }
        let lacks_brokers = !uncounted.is_empty();
        let mut busiest = Vec::from_iter(topics);
        busiest.retain(|(_, sum)| sum.traffic != Traffic::default());
        busiest.sort_by_key(|(_, sum)| Reverse(sum.traffic.bytes_in + sum.traffic.bytes_out));
        let has_more_topics = cluster.crowded_brokers > 0 || busiest.len() > MAX_CHARTED_TOPICS;
        busiest.truncate(MAX_CHARTED_TOPICS);
        busiest.sort_by_key(|(name, _)| *name);
        let topics = Box::from_iter(busiest.into_iter().map(|(name, sum)| {
            let name = self.names.get(name).map_or_else(|| name.into(), Arc::clone);
            (name, sum.flow(lacks_brokers || sum.crowded_brokers < cluster.crowded_brokers))
        }));
        let cluster = (uncounted.len() < reports.len()).then(|| cluster.flow(lacks_brokers));
        self.names = topics.iter().map(|(name, _)| name.clone()).collect();
        self.reports = reports.into_iter().filter_map(|(id, report)| Some((id, report?))).collect();
        Flows { cluster, brokers, topics, has_more_topics, uncounted }
    }
}

impl Flows {
    /// The flow of a topic. A topic that no broker names was idle only if all reports are whole.
    pub fn of_topic(&self, name: &str) -> Option<Flow> {
        match self.topics.binary_search_by_key(&name, |(known, _)| known) {
            Ok(place) => Some(self.topics[place].1),
            Err(_) => (self.uncounted.is_empty() && !self.has_more_topics).then(Flow::default),
        }
    }
}

impl Sum {
    fn add(&mut self, traffic: Traffic, durations: Option<&Durations>, is_crowded: bool) {
        self.traffic.records_in += traffic.records_in;
        self.traffic.bytes_in += traffic.bytes_in;
        self.traffic.records_out += traffic.records_out;
        self.traffic.bytes_out += traffic.bytes_out;
        self.crowded_brokers += usize::from(is_crowded);
        if let Some(durations) = durations {
            self.durations.sum_micros += durations.sum_micros;
            for (bound, count) in &durations.up_to {
                *self.durations.up_to.entry(*bound).or_default() += count;
            }
        }
    }

    fn flow(&self, is_partial: bool) -> Flow {
        Flow { traffic: self.traffic, latency: latency(&self.durations), is_partial }
    }
}

/// A topic's counters at the time of the report `before`; `None` if that report has left them out.
fn baseline(before: &BrokerActivity, name: &str, topic: &TopicActivity) -> Option<Traffic> {
    let Some(known) = before.topics.get(name) else {
        return (!before.has_more_topics).then_some(topic.earlier);
    };
    // Counters begin anew if the topic was made again, or if its last replica had left the broker.
    let has_begun_anew = topic.totals.bytes_in < known.totals.bytes_in
        || topic.totals.bytes_out < known.totals.bytes_out;
    Some(if has_begun_anew { topic.earlier } else { known.totals })
}

fn between(before: Traffic, after: Traffic) -> Traffic {
    Traffic {
        records_in: after.records_in.saturating_sub(before.records_in),
        bytes_in: after.bytes_in.saturating_sub(before.bytes_in),
        records_out: after.records_out.saturating_sub(before.records_out),
        bytes_out: after.bytes_out.saturating_sub(before.bytes_out),
    }
}

fn durations_between(before: &Durations, after: &Durations) -> Durations {
    let up_to = after.up_to.iter().map(|(bound, count)| {
        (*bound, count.saturating_sub(before.up_to.get(bound).copied().unwrap_or(0)))
    });
    let sum_micros = after.sum_micros.saturating_sub(before.sum_micros);
    Durations { sum_micros, up_to: up_to.collect() }
}

/// The quantile lies within its bucket as if the bucket were filled evenly on a logarithmic scale.
fn latency(durations: &Durations) -> Option<Latency> {
    let total = *durations.up_to.values().next_back().filter(|total| **total > 0)? as f64;
    let sum = durations.sum_micros as f64;
    let rank = total * QUANTILE;
    let (bound, count) = durations.up_to.iter().find(|(_, count)| **count as f64 >= rank)?;
    let below = durations.up_to.range(..bound).next_back();
    let lower = below.map_or(*bound as f64 / BUCKET_FACTOR, |(bound, _)| *bound as f64);
    let count_below = below.map_or(0.0, |(_, count)| *count as f64);
    let share = (rank - count_below) / (*count as f64 - count_below);
    // No request took longer than all together, which matters if there were few.
    let p99 = (lower * BUCKET_FACTOR.powf(share)).min(sum);
    Some(Latency { mean_ms: (sum / total / 1e3) as f32, p99_ms: (p99 / 1e3) as f32 })
}
