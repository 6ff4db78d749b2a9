//! `--probe`: does what a client does. Each broker leads one partition of a new topic, takes a record
//! with `acks=all`, and serves it. Cordoned brokers take no new replica, and are left out.

use bytes::Bytes;
use futures::future::join_all;
use millrace_client::{
    ClientError, ClusterClient, NewTopic, Producer, ProducerOptions, ProducerRecord,
};
use millrace_command_support::failure::Failure;
use millrace_command_support::stop::Stop;
use millrace_model::topic_names::PROBE_PREFIX;
use millrace_model::{BrokerId, ErrorCode};

use super::facts::Facts;

/// A step of the probe may take so many times `--timeout`: it waits for the controller, or for new logs.
pub const ANSWERS_PER_STEP: u32 = 3;

/// The most replicas of a partition.
const REPLICAS: usize = 3;

const SUBJECT: &str = "a write and a read";

/// Why a step failed.
enum Trouble {
    Denied,
    Failed(String),
}

/// Probes the brokers that serve, and adds the outcome to `facts`. Fails only after a signal.
pub async fn run(cluster: &ClusterClient, facts: &mut Facts) -> Result<(), Failure> {
    let brokers = facts.open_brokers();
    for (id, broker) in &facts.brokers {
        if broker.serves() && !brokers.contains(id) {
            let reason = format!("broker {id} is cordoned, so it cannot host a new topic");
            facts.unchecked.entry(reason).or_default().insert(SUBJECT);
        }
    }
    if brokers.is_empty() {
        note(facts, Trouble::Failed("no broker can host a new topic".to_owned()));
        return Ok(());
    }
    let topic = new_topic(cluster, &brokers);
    let name = &topic.name;
    let stop = Stop::on_signal();
    if let Err(error) = cluster.create_topic(&topic).await {
        note(facts, trouble("a topic could not be created", &error));
        // After a timeout the topic may exist.
        if !error.is_temporary() {
            return stop.verdict();
        }
    } else {
        let trips = brokers
            .iter()
            .zip(0..)
            .map(|(id, index)| Box::pin(round_trip(cluster, name, index, *id)));
        for (id, outcome) in brokers.iter().zip(join_all(trips).await) {
            match outcome {
                Ok(()) => facts.probe.passed.push(*id),
                Err(trouble) => note(facts, trouble),
            }
        }
    }
    // A write that still waits would hold up the answer on its connection.
    let refusal = cluster.with_own_connections().delete_topic(name).await.err();
    let refusal = refusal.filter(|error| error.code() != Some(ErrorCode::UnknownTopicOrPartition));
    facts.probe.leftover = refusal.map(|error| (name.clone(), error.to_string()));
    stop.verdict()
}

fn new_topic(cluster: &ClusterClient, brokers: &[BrokerId]) -> NewTopic {
    let factor = REPLICAS.min(brokers.len());
    let replicas = |first| brokers.iter().copied().cycle().skip(first).take(factor).collect();
    NewTopic {
        name: format!("{PROBE_PREFIX}{:016x}", cluster.host().random.u64()),
        assignment: (0..brokers.len()).map(replicas).collect(),
        ..NewTopic::default()
    }
}

async fn round_trip(
    cluster: &ClusterClient,
    topic: &str,
    partition: i32,
    leader: BrokerId,
) -> Result<(), Trouble> {
    let unwritten = format!("a record could not be written at broker {leader}");
    let unread = format!("a record could not be read at broker {leader}");
    cluster.wait_topic_ready(topic, false).await.map_err(|error| trouble(&unwritten, &error))?;
    let limit = cluster.request_timeout();
    let options =
        ProducerOptions { delivery_timeout: limit, request_timeout: limit, ..Default::default() };
    // A topic that is compacted by default demands a key.
    let text = Some(Bytes::from_static(b"probe"));
    let record = ProducerRecord {
        partition: Some(partition),
        key: text.clone(),
        value: text,
        ..Default::default()
    };
    let written = Producer::new(cluster, options).send_and_wait(topic, record).await;
    let offset = written.map_err(|error| trouble(&unwritten, &error))?.offset;
    let reading = async {
        while !cluster.fetch_committed(topic, partition, offset, 1).await?.offsets.contains(&offset)
        {
        }
        Ok::<(), ClientError>(())
    };
    match tokio::time::timeout(limit, Box::pin(reading)).await {
        Ok(read) => read.map_err(|error| trouble(&unread, &error)),
        Err(_) => Err(Trouble::Failed(format!("{unread} within {} ms", limit.as_millis()))),
    }
}

fn trouble(step: &str, error: &ClientError) -> Trouble {
    match error.code() {
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
            Trouble::Denied
        }
        _ => Trouble::Failed(format!("{step}: {error}")),
    }
}

fn note(facts: &mut Facts, trouble: Trouble) {
    match trouble {
        Trouble::Denied => {
            let reason =
                format!("this user lacks Create, Write or Read on the topics {PROBE_PREFIX}*");
            facts.unchecked.entry(reason).or_default().insert(SUBJECT);
        }
        Trouble::Failed(problem) => facts.probe.failures.push(problem),
    }
}
