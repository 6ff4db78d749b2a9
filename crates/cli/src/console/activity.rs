//! Carries the console's query to the brokers, and their reports back. Neither crate knows the other.

use std::sync::Arc;

use millrace_console::activity::{
    ActivityQuery, BrokerActivity, ClusterActivity, Durations, GroupActivity, TopicActivity,
    Traffic,
};
use millrace_data_path::node::Node;
use millrace_server::http::activity::{self, ActivityReport, ActivityRequest, Counters, Limits};

/// Asks all brokers.
pub async fn ask(node: Arc<Node>, query: ActivityQuery) -> ClusterActivity {
    let limits = Limits {
        topics: capped(query.max_topics),
        groups: capped(query.max_groups),
        offsets: capped(query.max_offsets),
        group_name_bytes: capped(query.max_group_name_bytes),
        active_ms: capped(query.active_for.as_millis()),
    };
    let ActivityQuery { groups, wants_idle_groups, .. } = query;
    let request = ActivityRequest { groups, wants_idle_groups, limits: Some(limits) };
    let answer = activity::of_cluster(node, request).await;
    let brokers = answer.reports.into_iter().map(|(id, report)| (id, report.map(broker)));
    ClusterActivity { brokers: brokers.collect(), ends: answer.ends }
}

fn broker(report: ActivityReport) -> BrokerActivity {
    let buckets = report.produce_buckets.iter();
    let up_to = buckets.map(|bucket| (bucket.bound_micros.unwrap_or(u64::MAX), bucket.count));
    let topics = report.topics.into_iter().map(|topic| {
        (
            topic.name,
            TopicActivity { totals: traffic(topic.totals), earlier: traffic(topic.earlier) },
        )
    });
    let groups = report.groups.into_iter().map(|group| {
        let commits = group.commits.into_iter();
        let offsets = commits.map(|commit| ((commit.topic, commit.partition), commit.offset));
        let has_committed_lately = group.has_committed_lately;
        (group.name, GroupActivity { has_committed_lately, offsets: offsets.collect() })
    });
    BrokerActivity {
        incarnation: report.incarnation.to_vec(),
        totals: traffic(report.totals),
        produce: Durations { sum_micros: report.produce_micros, up_to: up_to.collect() },
        topics: topics.collect(),
        has_more_topics: report.has_more_topics,
        groups: groups.collect(),
        has_more_groups: report.has_more_groups,
    }
}

fn traffic(counters: Option<Counters>) -> Traffic {
    let Counters { records_in, bytes_in, records_out, bytes_out } = counters.unwrap_or_default();
    Traffic { records_in, bytes_in, records_out, bytes_out }
}

fn capped(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}
