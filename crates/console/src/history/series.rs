//! The history of the cluster, a broker, a topic or a group as JSON: one array for each line of a chart.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_model::{BrokerId, Timestamp, set_of};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::ends::Age;
use super::flow::{Flow, Latency};
use super::lags::Lag;
use super::{History, Round};
use crate::activity::Traffic;
use crate::limits::{
    HISTORY_LENGTH, MAX_CHARTED_GROUPS, MAX_CHARTED_TOPICS, MAX_ROUND_LENGTH, ROUND_INTERVAL,
};

/// What charts are about.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    Cluster,
    Broker(BrokerId),
    Topic(&'a str),
    Group(&'a str),
}

/// What a person may see of the history of a subject.
#[derive(Default)]
pub struct Visible {
    /// The groups whose lags count.
    pub groups: BTreeSet<String>,
    /// The topics whose lags count.
    pub topics: BTreeSet<String>,
    /// Whether the person may describe the cluster, and so see the brokers' latency.
    pub has_cluster: bool,
}

/// The sum of some lags in one round.
#[derive(Default)]
struct LagSum {
    unread: Option<(u64, Age)>,
    rate: Option<f32>,
    is_partial: bool,
}

impl Subject<'_> {
    fn covers(self, lag: &Lag) -> bool {
        match self {
            Subject::Cluster => true,
            Subject::Broker(_) => false,
            Subject::Topic(topic) => *lag.topic == *topic,
            Subject::Group(group) => *lag.group == *group,
        }
    }

    fn flow(self, round: &Round) -> Option<Flow> {
        match self {
            Subject::Cluster => round.flows.cluster,
            Subject::Broker(id) => round.flows.brokers.get(&id).copied(),
            Subject::Topic(topic) => round.flows.of_topic(topic),
            Subject::Group(_) => None,
        }
    }
}

impl History {
    /// The groups and the topics that the lags of a subject name.
    pub fn names(&self, subject: Subject<'_>) -> (BTreeSet<String>, BTreeSet<String>) {
        let lags = self.rounds.iter().flat_map(|round| &round.lags.all);
        let names = lags.filter(|lag| subject.covers(lag)).map(|lag| (&*lag.group, &*lag.topic));
        let mut groups = BTreeSet::new();
        let mut topics = BTreeSet::new();
        for (group, topic) in names {
            groups.insert(group);
            topics.insert(topic);
        }
        let owned = |names: BTreeSet<&str>| names.into_iter().map(str::to_owned).collect();
        (owned(groups), owned(topics))
    }

    /// The charts of a subject. `wall` is the time of day at `now`.
    pub fn show(
        &self,
        subject: Subject<'_>,
        visible: &Visible,
        now: Instant,
        wall: Timestamp,
    ) -> Value {
        let now_ms = self.millis(now);
        let age = |round: &Round| Duration::from_millis(now_ms.saturating_sub(round.ended_ms));
        let rounds = Vec::from_iter(self.rounds.iter().filter(|round| age(round) < HISTORY_LENGTH));
        let times = rounds.iter().map(|round| wall.get() - age(round).as_millis() as i64);
        let uncounted = rounds.iter().flat_map(|round| &round.flows.uncounted);
        let mut answer = json!({
            "now": wall.get().to_string(),
            "times": Value::from_iter(times.map(|time| time.to_string())),
            "seconds": Value::from_iter(rounds.iter().map(|round| round.length_ms as f64 / 1e3)),
            "interval_seconds": ROUND_INTERVAL.as_secs(),
            "gap_seconds": MAX_ROUND_LENGTH.as_secs(),
            "uncounted_brokers": set_of(uncounted.map(|id| id.get())),
            "max_topics": MAX_CHARTED_TOPICS,
            "max_groups": MAX_CHARTED_GROUPS,
            "lag": lag_columns(&rounds, subject, visible),
        });
        answer["flow"] = match subject {
            Subject::Group(_) => Value::Null,
            _ => flow_columns(&rounds, subject, visible.has_cluster),
        };
        answer
    }
}

fn flow_columns(rounds: &[&Round], subject: Subject<'_>, has_latency: bool) -> Value {
    let flows = Vec::from_iter(rounds.iter().map(|round| subject.flow(round)));
    let rate = |count: fn(Traffic) -> u64| {
        Value::from_iter(flows.iter().zip(rounds).map(|(flow, round)| {
            flow.map(|flow| rounded(count(flow.traffic) as f64 * 1e3 / round.length_ms as f64))
        }))
    };
    let latency = |part: fn(Latency) -> f32| {
        let latencies = flows.iter().map(|flow| flow.and_then(|flow| flow.latency));
        let column = latencies.map(|latency| latency.map(|latency| rounded(part(latency).into())));
        has_latency.then(|| Value::from_iter(column))
    };
    let is_partial = |flow: &Option<Flow>| flow.is_some_and(|flow| flow.is_partial);
    let is_cut = |(flow, round): (&Option<Flow>, &&Round)| {
        let is_topic = matches!(subject, Subject::Topic(_));
        is_topic && round.flows.has_more_topics && flow.is_none_or(|flow| flow.is_partial)
    };
    json!({
        "records_in": rate(|traffic| traffic.records_in),
        "records_out": rate(|traffic| traffic.records_out),
        "bytes_in": rate(|traffic| traffic.bytes_in),
        "bytes_out": rate(|traffic| traffic.bytes_out),
        "produce_mean_ms": latency(|latency| latency.mean_ms),
        "produce_p99_ms": latency(|latency| latency.p99_ms),
        "partial": Value::from_iter(flows.iter().map(is_partial)),
        "limited": flows.iter().zip(rounds).any(is_cut),
    })
}

fn lag_columns(rounds: &[&Round], subject: Subject<'_>, visible: &Visible) -> Value {
    let sums = Vec::from_iter(rounds.iter().map(|round| lag_sum(round, subject, visible)));
    let column = |value: fn(&LagSum) -> Value| Value::from_iter(sums.iter().map(value));
    let is_cut = |round: &&Round| {
        let is_group = matches!(subject, Subject::Group(_));
        let is_kept = is_group && round.lags.all.iter().any(|lag| subject.covers(lag));
        round.lags.has_more_groups && !is_kept
    };
    json!({
        "records": column(|sum| sum.unread.map(|(records, _)| records as f64).into()),
        "seconds": column(|sum| sum.unread.map(|(_, age)| rounded(age.seconds.into())).into()),
        "at_least": column(|sum| sum.unread.is_some_and(|(_, age)| age.is_lower_bound).into()),
        "committed": column(|sum| sum.rate.map(|rate| rounded(rate.into())).into()),
        "partial": column(|sum| sum.is_partial.into()),
        "limited": rounds.iter().any(is_cut),
    })
}

fn lag_sum(round: &Round, subject: Subject<'_>, visible: &Visible) -> LagSum {
    // A broker that does not report may coordinate groups that the history has never heard of.
    let may_lack_groups = round.lags.has_more_groups || !round.flows.uncounted.is_empty();
    let is_partial = may_lack_groups && !matches!(subject, Subject::Group(_));
    let mut sum = LagSum { is_partial, ..LagSum::default() };
    let is_visible =
        |lag: &&Lag| visible.groups.contains(&*lag.group) && visible.topics.contains(&*lag.topic);
    for lag in round.lags.all.iter().filter(|lag| subject.covers(lag)).filter(is_visible) {
        sum.rate = lag.rate.map(|rate| rate + sum.rate.unwrap_or(0.0)).or(sum.rate);
        let Some((records, age)) = lag.unread else {
            sum.is_partial = true;
            continue;
        };
        let (total, oldest) = sum.unread.unwrap_or_default();
        sum.unread = Some((total.saturating_add(records), oldest.max(age)));
    }
    sum
}

/// Three decimal places keep the JSON short.
fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}
