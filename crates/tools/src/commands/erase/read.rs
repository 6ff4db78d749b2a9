//! The ways to read a topic. Except for look-ups, they include the records of open and aborted transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{
    ClientError, ClusterClient, Consumer, ConsumerOptions, ConsumerRecord, KeyQuery, StartPosition,
};
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, Offset};

/// The partitions that a sample reads.
const SAMPLED_PARTITIONS: usize = 8;

/// The offsets that a sample reads at the end of each.
const SAMPLED_OFFSETS: i64 = 16;

/// An offset for each partition of a topic, by its number.
pub type Offsets = BTreeMap<i32, Offset>;

/// Gets each record that is read.
pub type Note<'a> = &'a mut dyn FnMut(&ConsumerRecord);

/// The high watermarks, or with `is_stable` the last stable offsets.
pub async fn ends(
    cluster: &ClusterClient,
    topic: &str,
    is_stable: bool,
) -> Result<Offsets, ClientError> {
    offsets_at(cluster, topic, LATEST, is_stable).await
}

async fn offsets_at(
    cluster: &ClusterClient,
    topic: &str,
    time: i64,
    is_stable: bool,
) -> Result<Offsets, ClientError> {
    let partitions = cluster.fetch_topic(topic, false).await?.partitions;
    let partitions = Vec::from_iter(partitions.iter().map(|one| (topic.to_owned(), one.index)));
    let found = cluster.list_offsets(&partitions, time, is_stable).await;
    if found.len() < partitions.len() {
        return Err(ClientError::Broker { code: ErrorCode::LeaderNotAvailable, message: None });
    }
    Ok(found.into_iter().map(|((_, index), (offset, _))| (index, offset)).collect())
}

/// Whether the topic has a key index.
pub async fn has_index(cluster: &ClusterClient, topic: &str) -> bool {
    let settings = cluster.describe_configs(ConfigKind::Topic, topic).await.unwrap_or_default();
    let index = settings.into_iter().find(|setting| setting.name == "millrace.key.index");
    index.and_then(|index| index.value).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Has the brokers find the committed records with exactly these bytes as their key.
pub async fn look_up(
    cluster: &ClusterClient,
    topic: &str,
    key: &Bytes,
    note: Note<'_>,
) -> Result<(), ClientError> {
    let mut history = cluster.key_history(&KeyQuery::new(topic, key.clone())).await?;
    while let Some(page) = history.next_page().await? {
        page.iter().for_each(&mut *note);
    }
    Ok(())
}

/// Reads the last records of some partitions.
pub async fn read_sample(
    cluster: &ClusterClient,
    topic: &str,
    note: Note<'_>,
) -> Result<(), ClientError> {
    let starts = offsets_at(cluster, topic, EARLIEST, false).await?;
    let ends = ends(cluster, topic, false).await?;
    let filled = starts.into_iter().zip(ends.into_values()).filter(|((_, start), end)| start < end);
    for ((index, start), end) in filled.take(SAMPLED_PARTITIONS) {
        let start = StartPosition::At(start.max(end.plus(-SAMPLED_OFFSETS)));
        Box::pin(read_partition(cluster, topic, index, start, end, note)).await?;
    }
    Ok(())
}

/// Reads each partition from its offset in `read_to`, or from its start, and moves that offset to the one in `ends`.
pub async fn read_topic(
    cluster: &ClusterClient,
    topic: &str,
    read_to: &mut Offsets,
    ends: &Offsets,
    note: Note<'_>,
) -> Result<(), ClientError> {
    for (index, end) in ends {
        let start = read_to.get(index).copied().map_or(StartPosition::Earliest, StartPosition::At);
        Box::pin(read_partition(cluster, topic, *index, start, *end, note)).await?;
        read_to.insert(*index, *end);
    }
    Ok(())
}

/// Fails if the leader sends nothing for a request's timeout.
async fn read_partition(
    cluster: &ClusterClient,
    topic: &str,
    index: i32,
    start: StartPosition,
    end: Offset,
    note: Note<'_>,
) -> Result<(), ClientError> {
    let clock = &cluster.host().clock;
    let out_of_range = Some(StartPosition::Earliest);
    let options = ConsumerOptions { out_of_range, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(cluster, options);
    let mut next = consumer.assign(topic, index, start).await?;
    let limit = cluster.request_timeout();
    let mut deadline = clock.now() + limit;
    while next < end {
        consumer.poll().await?.iter().filter(|record| record.offset < end).for_each(&mut *note);
        let reached = consumer.position(topic, index).map_or(next, |(offset, _)| offset);
        if reached > next {
            next = reached;
            deadline = clock.now() + limit;
        } else if clock.now() >= deadline {
            let doing = format!("reading {topic}-{index} from offset {next} to {end}");
            return Err(ClientError::Timeout { limit_ms: limit.as_millis(), doing });
        }
    }
    Ok(())
}
