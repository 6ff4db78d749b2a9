//! Asks the leaders where logs begin and end, and which records are old.

use std::collections::BTreeMap;

use futures::future::join_all;
use millrace_client::TopicPartition;
use millrace_model::BrokerId;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

use super::survey::{BATCH, Subject, Survey};
use crate::commands::doctor::facts::Facts;

const SUBJECT: Subject = Subject { name: "lag, transactions", right: "Describe on some topics" };

/// The most partitions whose high watermarks are in memory before the empty ones are dropped.
const PARTITIONS_AT_A_TIME: usize = 100 * BATCH;

/// An offset of each partition whose leader has answered.
pub type ByPartition = BTreeMap<TopicPartition, i64>;

/// The bounds of all logs that have ever had a record. No group lags in the others, and no transaction
/// is open there.
pub struct Offsets {
    pub log_start: ByPartition,
    pub high_watermark: ByPartition,
    /// The last stable offsets. They are asked for after the high watermarks, so one is below its
    /// high watermark only if a transaction was open.
    pub last_stable: ByPartition,
}

#[derive(Clone, Copy)]
enum OffsetRequest {
    /// A timestamp, [`EARLIEST`] or [`LATEST`].
    At(i64),
    LastStable,
}

impl Offsets {
    /// Asks the leaders for the bounds of all logs.
    pub async fn gather(survey: &Survey, facts: &Facts) -> Offsets {
        let all = Vec::from_iter(facts.partitions.keys());
        let mut high_watermark = ByPartition::new();
        for some in all.chunks(PARTITIONS_AT_A_TIME) {
            let ends = list(survey, facts, some, OffsetRequest::At(LATEST)).await;
            high_watermark.extend(ends.into_iter().filter(|(_, end)| *end > 0));
        }
        let written = Vec::from_iter(high_watermark.keys());
        let log_start = list(survey, facts, &written, OffsetRequest::At(EARLIEST)).await;
        let last_stable = list(survey, facts, &written, OffsetRequest::LastStable).await;
        Offsets { log_start, high_watermark, last_stable }
    }
}

/// The first offsets that are younger than `--max-delay`; `i64::MAX` where all are older. The
/// search reads from disks, so pass only the partitions that are in doubt, and in sorted order.
pub async fn first_recent(
    survey: &Survey,
    facts: &Facts,
    partitions: &[&TopicPartition],
) -> ByPartition {
    let since_ms = facts.now.get().saturating_sub(facts.max_delay_ms).max(0);
    let mut found = list(survey, facts, partitions, OffsetRequest::At(since_ms)).await;
    found.values_mut().filter(|offset| **offset < 0).for_each(|offset| *offset = i64::MAX);
    found
}

async fn list(
    survey: &Survey,
    facts: &Facts,
    partitions: &[&TopicPartition],
    wanted: OffsetRequest,
) -> ByPartition {
    let mut by_leader: BTreeMap<BrokerId, Vec<&TopicPartition>> = BTreeMap::new();
    for partition in partitions {
        if let Some(leader) = facts.partitions.get(*partition).and_then(|state| state.leader) {
            by_leader.entry(leader).or_default().push(partition);
        }
    }
    let asking = by_leader.iter().map(|(leader, led)| list_at(survey, *leader, led, wanted));
    join_all(asking).await.into_iter().flatten().collect()
}

async fn list_at(
    survey: &Survey,
    leader: BrokerId,
    led: &[&TopicPartition],
    wanted: OffsetRequest,
) -> ByPartition {
    let mut found = ByPartition::new();
    for batch in led.chunks(BATCH) {
        let Some(answer) = survey.ask(leader, SUBJECT, &request(batch, wanted)).await else {
            break;
        };
        for topic in answer.topics {
            let listed = topic
                .partitions
                .iter()
                .filter(|partition| survey.is_ok(SUBJECT, partition.error_code));
            found.extend(listed.map(|partition| {
                ((topic.name.clone(), partition.partition_index), partition.offset)
            }));
        }
    }
    found
}

fn request(partitions: &[&TopicPartition], wanted: OffsetRequest) -> ListOffsetsRequest {
    let (timestamp, isolation_level) = match wanted {
        OffsetRequest::At(timestamp) => (timestamp, 0),
        OffsetRequest::LastStable => (LATEST, 1),
    };
    let ask =
        |partition_index| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
    let topics = partitions.chunk_by(|one, other| one.0 == other.0).map(|of_topic| {
        ListOffsetsTopic::new(
            of_topic[0].0.clone(),
            of_topic.iter().map(|partition| ask(partition.1)).collect(),
        )
    });
    let topics = topics.collect();
    ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() }
}
