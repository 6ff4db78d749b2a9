//! Finds the records that an erasure will remove. That needs Read, which the erasure itself does not.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::schemas::RecordPart;
use millrace_client::{
    ClientError, ClusterClient, Consumer, ConsumerOptions, ConsumerRecord, KeyQuery, StartPosition,
    TopicPartition,
};
use millrace_command_support::failure::Failure;
use millrace_model::special_timestamps::LATEST;
use millrace_model::{ErrorCode, Offset};

/// The records of one key in one partition.
pub struct KeyRecords {
    pub records: u64,
    pub first: Offset,
    pub last: Offset,
    /// How many of them name the schema of their key in a header.
    pub with_schema_header: u64,
}

/// By topic, place of the key, and partition.
pub type Findings<'a> = BTreeMap<(&'a str, usize, i32), KeyRecords>;

/// The first place of each key among the options.
pub type Places<'a> = BTreeMap<&'a [u8], usize>;

pub fn places_of(keys: &[Bytes]) -> Places<'_> {
    keys.iter().enumerate().rev().map(|(place, key)| (key.as_ref(), place)).collect()
}

/// Finds the committed records of the keys. Unless it `needs_all`, it passes over topics that it may not read.
/// Also returns whether it has read all.
pub async fn find<'a>(
    cluster: &ClusterClient,
    topics: &'a [String],
    keys: &[Bytes],
    needs_all: bool,
) -> Result<(Findings<'a>, bool), Failure> {
    let places = places_of(keys);
    let mut findings = Findings::new();
    let mut has_read_all = true;
    for topic in topics {
        let mut note = |record: &ConsumerRecord| {
            let Some(place) = record.key.as_deref().and_then(|key| places.get(key)) else { return };
            let first = record.offset;
            let new = KeyRecords { records: 0, first, last: first, with_schema_header: 0 };
            let found = findings.entry((topic, *place, record.partition)).or_insert(new);
            found.records += 1;
            found.last = record.offset;
            found.with_schema_header += u64::from(RecordPart::Key.schema_header(record).is_some());
        };
        // Without an index, each look-up reads the whole topic.
        let searched = if places.len() == 1 || Box::pin(has_index(cluster, topic)).await {
            Box::pin(look_up(cluster, topic, &places, &mut note)).await
        } else {
            Box::pin(read_topic(cluster, topic, true, &mut BTreeMap::new(), &mut note)).await
        };
        match searched {
            Ok(()) => {}
            Err(error)
                if error.code() == Some(ErrorCode::TopicAuthorizationFailed) && !needs_all =>
            {
                has_read_all = false;
                eprintln!(
                    "WARN: the records of {topic} are not shown, because that requires the Read \
                     permission on the topic."
                );
            }
            Err(error) => {
                return Err(Failure::new(format!(
                    "cannot search {topic}: {error}\nNothing was erased; --no-search starts the \
                     erasure without a search."
                )));
            }
        }
    }
    Ok((findings, has_read_all))
}

async fn has_index(cluster: &ClusterClient, topic: &str) -> bool {
    let settings = cluster.describe_configs(ConfigKind::Topic, topic).await.unwrap_or_default();
    let index = settings.into_iter().find(|setting| setting.name == "millrace.key.index");
    index.and_then(|index| index.value).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

async fn look_up(
    cluster: &ClusterClient,
    topic: &str,
    places: &Places<'_>,
    note: &mut dyn FnMut(&ConsumerRecord),
) -> Result<(), ClientError> {
    for key in places.keys() {
        let mut history = cluster.key_history(&KeyQuery::new(topic, key.to_vec())).await?;
        while let Some(page) = history.next_page().await? {
            page.iter().for_each(&mut *note);
        }
    }
    Ok(())
}

/// Reads the records of each partition from its offset in `read_to` on, and moves that to the end.
pub async fn read_topic(
    cluster: &ClusterClient,
    topic: &str,
    read_committed: bool,
    read_to: &mut BTreeMap<i32, Offset>,
    note: &mut dyn FnMut(&ConsumerRecord),
) -> Result<(), ClientError> {
    let partitions = cluster.fetch_topic(topic, false).await?.partitions;
    let partitions = Vec::from_iter(partitions.iter().map(|one| (topic.to_owned(), one.index)));
    let ends = cluster.list_offsets(&partitions, LATEST, read_committed).await;
    for partition in &partitions {
        let (end, _) = ends
            .get(partition)
            .ok_or(ClientError::Broker { code: ErrorCode::LeaderNotAvailable, message: None })?;
        let from = read_to.get(&partition.1).copied();
        let start = from.map_or(StartPosition::Earliest, StartPosition::At);
        let range = PartitionRange { start, end: *end, read_committed };
        Box::pin(range.read(cluster, partition, note)).await?;
        read_to.insert(partition.1, *end);
    }
    Ok(())
}

/// Some records of a partition.
pub struct PartitionRange {
    pub start: StartPosition,
    pub end: Offset,
    pub read_committed: bool,
}

impl PartitionRange {
    /// Hands each record to `note`. It fails if the leader sends nothing for a request's timeout.
    pub async fn read(
        &self,
        cluster: &ClusterClient,
        partition: &TopicPartition,
        note: &mut dyn FnMut(&ConsumerRecord),
    ) -> Result<(), ClientError> {
        let (topic, index) = partition;
        let PartitionRange { start, end, read_committed } = *self;
        let clock = &cluster.host().clock;
        let out_of_range = Some(StartPosition::Earliest);
        let options =
            ConsumerOptions { out_of_range, read_committed, ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(cluster, options);
        let mut next = consumer.assign(topic, *index, start).await?;
        let limit = cluster.request_timeout();
        let mut deadline = clock.now() + limit;
        while next < end {
            consumer.poll().await?.iter().filter(|record| record.offset < end).for_each(&mut *note);
            let reached = consumer.position(topic, *index).map_or(next, |(offset, _)| offset);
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
}
