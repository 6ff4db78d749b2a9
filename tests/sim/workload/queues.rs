//! Share groups: workers that stall, release, reject and vanish, and an observer of their lag and their
//! dead letters.
//!
//! - `workers` read the topic of jobs, which gets a further partition on the way;
//! - `auditors` read a topic of transactions with `read_committed`, in seeds that have one;
//! - `replayers` has no members, and is reset again and again while an old session stays open.

mod members;
pub mod scenarios;
mod session;

use std::time::Duration;

use bytes::Bytes;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{
    ClientError, ClusterClient, Consumer, ConsumerOptions, ConsumerRecord, Producer,
    ProducerOptions, ProducerRecord, StartPosition,
};
use millrace_model::special_timestamps::LATEST;
use millrace_model::{ErrorCode, PartitionId};
use millrace_protocol::messages::alter_share_group_offsets_request as alter;
use millrace_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use millrace_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponsePartition;
use rand::RngExt;
use tokio::time::sleep;

use super::transactions;
use super::{ANSWER, Client, Stage, Topic, millis};
use crate::book::Promise;
use crate::book::queues::{QueueBook, RecordId};
use crate::invariants::View;
use crate::plan::{Feature, Plan};

/// `share.delivery.count.limit` of the workers.
pub const DELIVERY_LIMIT: i16 = 4;

/// The jobs, and their dead letters.
pub const TOPICS: &[Topic] = &[
    Topic { name: JOBS, partitions: 2, promise: Promise::Kept, configs: &[CLOSED_SOON] },
    Topic {
        name: LETTERS,
        partitions: 1,
        promise: Promise::Kept,
        configs: &[("errors.deadletterqueue.group.enable", "true"), CLOSED_SOON],
    },
];

/// The scrub finds a flipped bit only in a closed segment.
const CLOSED_SOON: (&str, &str) = ("segment.ms", "3000");

const JOBS: &str = "jobs";
/// The topic of the dead letters.
pub const LETTERS: &str = "dlq.jobs";
/// The partitions of the jobs once the topic has grown.
const GROWN: i32 = 3;
const WORKERS: &str = "workers";
const AUDITORS: &str = "auditors";
const REPLAYERS: &str = "replayers";

/// What workers do with a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// It is accepted, though not always at the first attempt.
    Plain,
    /// It is rejected.
    Invalid,
    /// It is released every time.
    Poison,
}

impl Job {
    /// The kind of the job at an offset.
    pub fn at(offset: i64) -> Job {
        match offset % 23 {
            5 | 6 | 14 => Job::Invalid,
            19 => Job::Poison,
            _ => Job::Plain,
        }
    }
}

/// Notes the time, and the leader epochs that the brokers have for the jobs.
pub fn note_epochs(view: &View, book: &mut QueueBook) {
    book.now = view.now;
    let Some(topic) = view.newest().and_then(|image| image.topic_named(JOBS)) else { return };
    for (broker, index) in (1..=3).flat_map(|broker| (0..GROWN).map(move |index| (broker, index))) {
        let running = view.brokers.iter().filter(|running| running.id == broker);
        let mut replicas = running.flat_map(|running| &running.replicas);
        let replica = replicas.find(|(id, _)| *id == PartitionId { topic: topic.id, index });
        let epoch = replica.map(|(_, state)| state.leader_epoch);
        let changes = book.epochs.entry((broker, index)).or_default();
        if changes.last().is_none_or(|(_, last)| *last != epoch) {
            changes.push((view.now, epoch));
        }
    }
}

/// Sets the groups up. The workers keep `latest`, which must not apply to the added partition.
pub async fn prepare(cluster: &ClusterClient) {
    let limit = DELIVERY_LIMIT.to_string();
    let settings = [
        (WORKERS, "share.delivery.count.limit", &*limit),
        (WORKERS, "errors.deadletterqueue.topic.name", LETTERS),
        (WORKERS, "errors.deadletterqueue.copy.record.enable", "true"),
        (AUDITORS, "share.isolation.level", "read_committed"),
        (AUDITORS, "share.auto.offset.reset", "earliest"),
    ];
    for (group, name, value) in settings {
        while cluster.alter_configs(ConfigKind::Group, group, &[(name, Some(value))]).await.is_err()
        {
            sleep(Duration::from_millis(50)).await;
        }
    }
    while reset(cluster, WORKERS).await.is_err() {
        sleep(Duration::from_millis(50)).await;
    }
}

/// Starts the members of one machine, and on one machine all other tasks.
pub fn spawn(client: &Client, plan: Plan, administers: bool) {
    let tasks = &client.host.tasks;
    for part in 8_000..8_002 {
        tasks.spawn(members::keep_a_member(client.clone(), WORKERS, JOBS, part));
    }
    let audits = plan.has(Feature::Transactions);
    if administers {
        tasks.spawn(keep_producing(client.clone()));
        tasks.spawn(observe(client.clone(), audits));
        tasks.spawn(members::keep_replaying(client.clone()));
    } else {
        tasks.spawn(members::keep_stealing(client.clone()));
        if audits {
            let ledger = transactions::TOPICS[0].name;
            tasks.spawn(members::keep_a_member(client.clone(), AUDITORS, ledger, 8_010));
        }
    }
}

/// Has a group begin at offset 0 of the first two partitions.
async fn reset(cluster: &ClusterClient, group: &str) -> Result<(), ClientError> {
    let partitions =
        (0..2).map(|index| alter::AlterShareGroupOffsetsRequestPartition::new(index, 0));
    let topics =
        vec![alter::AlterShareGroupOffsetsRequestTopic::new(JOBS.into(), partitions.collect())];
    let request = alter::AlterShareGroupOffsetsRequest {
        group_id: group.into(),
        topics,
        ..Default::default()
    };
    let (_, answer) =
        cluster.call_coordinator(group, &request, 0, |answer| answer.error_code).await?;
    let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|partition| ClientError::check(partition.error_code, None))
}

/// Sends small batches of jobs. After some seconds it adds a partition, and writes to it at once.
async fn keep_producing(client: Client) {
    let mut rng = client.rng(8_100);
    let cluster = client.cluster("jobs");
    let grows_at = client.host.clock.now() + millis(&mut rng, 1_000..8_000);
    let mut partitions = TOPICS[0].partitions;
    while client.stage() == Stage::Load {
        let options = ProducerOptions {
            delivery_timeout: ANSWER,
            request_timeout: ANSWER,
            idempotent: false,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(&cluster, options);
        let mut is_sound = true;
        while is_sound && client.stage() == Stage::Load {
            if partitions < GROWN && client.host.clock.now() >= grows_at {
                // An error may hide a success, so the metadata tell how many there are.
                let _ = cluster.create_partitions(JOBS, GROWN, &[]).await;
                let topic = cluster.fetch_topic(JOBS, false).await;
                partitions = topic.map_or(partitions, |topic| topic.partitions.len() as i32);
            }
            for _ in 0..rng.random_range(1..8) {
                let partition = Some(rng.random_range(0..partitions));
                let value = Some(Bytes::from_static(b"job"));
                let record = ProducerRecord { partition, value, ..ProducerRecord::default() };
                is_sound &= producer.send(JOBS, record).await.is_ok();
            }
            sleep(millis(&mut rng, 10..80)).await;
        }
    }
}

/// Follows the dead letters, and notes whenever no group has a lag.
async fn observe(client: Client, audits: bool) {
    let cluster = client.cluster("watch-queues");
    let options =
        ConsumerOptions { max_wait: Duration::from_millis(50), ..ConsumerOptions::default() };
    let mut letters = Consumer::new(&cluster, options);
    while client.stage() < Stage::ReadBack {
        if let Err(error) = look(&client, &cluster, &mut letters, audits).await {
            client.book.met("observing share groups", &error);
        }
        sleep(Duration::from_millis(200)).await;
    }
}

async fn look(
    client: &Client,
    cluster: &ClusterClient,
    letters: &mut Consumer,
    audits: bool,
) -> Result<(), ClientError> {
    let began = client.book.open().queues.now;
    let ends = ends_without_lag(cluster, WORKERS, JOBS).await?;
    let is_audited = !audits
        || ends_without_lag(cluster, AUDITORS, transactions::TOPICS[0].name).await?.is_some();
    let end = cluster.list_offset(LETTERS, 0, LATEST).await?;
    if letters.position(LETTERS, 0).is_none() {
        letters.assign(LETTERS, 0, StartPosition::Earliest).await?;
    }
    while letters.position(LETTERS, 0).is_some_and(|(next, _)| next < end) {
        for record in letters.poll().await? {
            let mut book = client.book.open();
            match read_letter(&record) {
                Some((id, letter)) => _ = book.queues.letters.insert(id, letter),
                None => book.findings.push(format!("a dead letter is incomplete: {record:?}")),
            }
        }
    }
    if let Some(ends) = ends.filter(|_| is_audited) {
        client.book.open().queues.drained = Some((began, ends));
    }
    Ok(())
}

/// The start offsets of a group, if it has no lag in any partition of the topic.
async fn ends_without_lag(
    cluster: &ClusterClient,
    group: &str,
    topic: &str,
) -> Result<Option<Vec<i64>>, ClientError> {
    let count = cluster.fetch_topic(topic, false).await?.partitions.len();
    let partitions = offsets_of(cluster, group).await?;
    let drained = partitions
        .iter()
        .filter(|partition| partition.error_code == ErrorCode::None.code() && partition.lag == 0);
    let ends = Vec::from_iter(drained.map(|partition| partition.start_offset));
    Ok((ends.len() == count).then_some(ends))
}

/// The start offset and the lag of each partition of a group.
async fn offsets_of(
    cluster: &ClusterClient,
    group: &str,
) -> Result<Vec<DescribeShareGroupOffsetsResponsePartition>, ClientError> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup::new(group.into(), None)];
    let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
    let (_, answer) =
        cluster.call_coordinator(group, &request, 1, |answer| answer.groups[0].error_code).await?;
    let topics = answer.groups.into_iter().flat_map(|group| group.topics);
    Ok(topics.flat_map(|topic| topic.partitions).collect())
}

/// The job of a dead letter, whether it was rejected, and its delivery count.
fn read_letter(record: &ConsumerRecord) -> Option<(RecordId, (bool, i16))> {
    let header = |name: &str| {
        let (_, value) = record
            .headers
            .iter()
            .find(|(key, _)| key.strip_prefix("__dlq.errors.") == Some(name))?;
        str::from_utf8(value.as_ref()?).ok()
    };
    record.value.as_ref().filter(|value| **value == b"job"[..])?;
    let id = (header("partition")?.parse().ok()?, header("offset")?.parse().ok()?);
    Some((id, (header("message")?.contains("rejected"), header("delivery.count")?.parse().ok()?)))
}
