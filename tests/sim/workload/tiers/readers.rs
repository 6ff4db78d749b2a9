//! Readers that fetch old offsets from leaders and followers, in small pieces, from one or two topics at once.

use std::collections::BTreeSet;

use millrace_client::ClientError;
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::PartitionData;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::producers::FIRST_PRODUCER;
use super::{Batch, KEPT, Ledger, Route, TIMEOUT, TierClient, Topic};

/// A reader makes up to so many fetches in a row before it goes elsewhere.
const MAX_FETCHES: u32 = 6;
/// The size of a fetch when everything is read back.
const READ_BACK_BYTES: i32 = 1 << 16;

/// How a reader fetches.
#[derive(Clone, Copy)]
struct Manner {
    broker: BrokerId,
    max_bytes: i32,
    is_committed: bool,
    /// Whether the cluster is whole, so that the replica has the one true log.
    is_final: bool,
}

/// Where a reader is in one log.
struct Position {
    route: Route,
    next: i64,
    /// The log start in the last answer.
    log_start: i64,
}

/// Reads here and there until the load ends.
pub async fn run(client: TierClient) {
    let mut rng = client.rng();
    while client.goes_on() {
        client.pause(&mut rng, 10..150).await;
        let count = rng.random_range(1..3);
        let topics = Vec::from_iter(client.tiers.plan.topics.sample(&mut rng, count));
        let mut positions = Vec::new();
        for topic in topics {
            let Ok(route) = client.route(topic).await else { continue };
            positions.push(somewhere(&client, route, &mut rng));
        }
        let Some(first) = positions.first() else { continue };
        let manner = Manner {
            broker: *first.route.partition.replicas.choose(&mut rng).expect("there are replicas"),
            max_bytes: 1 << rng.random_range(7..13),
            is_committed: rng.random_ratio(2, 3),
            is_final: false,
        };
        positions.retain(|position| position.route.partition.replicas.contains(&manner.broker));
        for _ in 0..rng.random_range(1..=MAX_FETCHES) {
            if fetch(&client, manner, &mut positions).await.is_err() {
                client.cluster.refresh_after_error(positions[0].route.topic.name).await;
                break;
            }
        }
    }
}

/// Reads each replica from the log start up to `end`. Never gives up.
pub async fn read_back(client: &TierClient, topic: &Topic, end: i64) {
    let mut done = BTreeSet::new();
    loop {
        let Ok(route) = client.route(topic).await else {
            client.retry(topic, "metadata".to_owned()).await;
            continue;
        };
        let Some(&broker) = route.partition.replicas.iter().find(|id| !done.contains(*id)) else {
            return;
        };
        match read_replica(client, route, broker, end).await {
            Ok(()) => _ = done.insert(broker),
            Err(why) => client.retry(topic, format!("broker {broker} to serve all: {why}")).await,
        }
    }
}

async fn read_replica(
    client: &TierClient,
    route: Route,
    broker: BrokerId,
    end: i64,
) -> Result<(), String> {
    let topic = route.topic;
    let end = {
        let mut ledger = client.tiers.ledger();
        let log = ledger.log(route.id, &topic);
        if log.is_unclean() { end } else { end.max(log.known_end()) }
    };
    let manner = Manner { broker, max_bytes: READ_BACK_BYTES, is_committed: true, is_final: true };
    let mut at = [Position { route, next: end - 1, log_start: 0 }];
    fetch(client, manner, &mut at).await.map_err(|error| error.to_string())?;
    at[0].next = at[0].log_start;
    while at[0].next < end {
        let from = at[0].next;
        fetch(client, manner, &mut at).await.map_err(|error| format!("{error} at {from}"))?;
        if at[0].next == from {
            return Err(format!("it has nothing at offset {from} of {end}"));
        }
    }
    if topic.name == KEPT {
        let partition = [(KEPT.to_owned(), 0)];
        let described = client.cluster.describe_producers(&partition, Some(broker)).await;
        let mut producers = described.map_err(|error| error.to_string())?.into_values().flatten();
        if !producers.any(|producer| producer.producer_id == FIRST_PRODUCER) {
            let finding = format!("a replica has forgotten a producer: on broker {broker}");
            client.tiers.ledger().findings.push(finding);
        }
    }
    Ok(())
}

fn somewhere(client: &TierClient, route: Route, rng: &mut StdRng) -> Position {
    let mut ledger = client.tiers.ledger();
    let log = ledger.log(route.id, &route.topic);
    let next = match rng.random_range(0..10) {
        0 => rng.random_range(0..=log.start),
        1..3 => log.start,
        3 => (log.tier_end - 1).max(0),
        _ => rng.random_range(log.start..=log.known_end().max(log.start)),
    };
    Position { route, next, log_start: 0 }
}

/// Fetches once, judges the answer, and moves the positions on.
async fn fetch(
    client: &TierClient,
    manner: Manner,
    positions: &mut [Position],
) -> Result<(), ClientError> {
    let topic = |position: &Position| {
        let partition = FetchPartition {
            fetch_offset: position.next,
            partition_max_bytes: manner.max_bytes,
            current_leader_epoch: position.route.partition.leader_epoch.get(),
            ..Default::default()
        };
        let topic_id = position.route.id.0;
        FetchTopic { topic_id, partitions: vec![partition], ..Default::default() }
    };
    let request = FetchRequest {
        isolation_level: manner.is_committed.into(),
        max_wait_ms: 300,
        min_bytes: 1,
        topics: positions.iter().map(topic).collect(),
        ..Default::default()
    };
    let connection = client.cluster.broker(manner.broker).await?;
    let held = Vec::from_iter(positions.iter().map(|position| {
        let Route { topic, id, partition } = &position.route;
        let mut ledger = client.tiers.ledger();
        let last = ledger.log(*id, topic).held_in(partition.leader_epoch.get()).last();
        last.filter(|_| partition.leader == Some(manner.broker)).map_or(0, |batch| batch.end)
    }));
    let answer = connection.call(&request, TIMEOUT).await?;
    let mut outcome = ClientError::check(answer.error_code, None);
    for (position, held) in positions.iter_mut().zip(held) {
        let mut topics = answer.responses.iter();
        let Some(topic) = topics.find(|topic| topic.topic_id == position.route.id.0) else {
            continue;
        };
        let data = &topic.partitions[0];
        let from = position.next;
        let mut ledger = client.tiers.ledger();
        let judged = match ClientError::check(data.error_code, None) {
            Ok(()) => judge_records(&mut ledger, manner, position, data),
            Err(error) => {
                let is_faulty = client.client.book.open().ledger.lock().faulty_disks.clone();
                let is_faulty = is_faulty.contains(&manner.broker.get());
                let judged = judge_error(&mut ledger, manner, position, &error, held, is_faulty);
                outcome = Err(error);
                judged
            }
        };
        if let Err(what) = judged {
            let name = position.route.topic.name;
            let broker = manner.broker;
            ledger.findings.push(format!("{what}; the fetch at {from} of {name} from {broker}"));
        }
    }
    outcome
}

/// The broker is known to have all offsets below `held`; `is_faulty` says whether its disk got a fault.
fn judge_error(
    ledger: &mut Ledger,
    manner: Manner,
    position: &Position,
    error: &ClientError,
    held: i64,
    is_faulty: bool,
) -> Result<(), String> {
    let is_lagging = ledger.lagging.contains(&manner.broker.get());
    let log = ledger.log(position.route.id, &position.route.topic);
    let is_deleted = position.next < log.highest_start();
    match error.code() {
        Some(ErrorCode::OffsetOutOfRange) if !is_deleted && position.next < held => {
            Err("a consumer is reset".to_owned())
        }
        // The objects of a broker's pointer are deleted if it does not follow the metadata.
        Some(ErrorCode::CorruptMessage) if !(is_deleted || is_lagging || is_faulty) => {
            Err("whole records are called corrupt".to_owned())
        }
        Some(ErrorCode::OffsetOutOfRange) => Ok(()),
        _ if error.is_retriable() => Ok(()),
        _ => Err(format!("a fetch was refused: {error}")),
    }
}

fn judge_records(
    ledger: &mut Ledger,
    manner: Manner,
    position: &mut Position,
    data: &PartitionData,
) -> Result<(), String> {
    let bytes = data.records.as_ref().and_then(|records| records.as_bytes());
    let batches = Batch::parse(bytes.map_or(&[], |bytes| bytes))?;
    let log = ledger.log(position.route.id, &position.route.topic);
    position.log_start = data.log_start_offset;
    if data.log_start_offset > log.highest_start() {
        return Err(format!("no pointer explains a log start: {}", data.log_start_offset));
    }
    let Some(first) = batches.first() else { return Ok(()) };
    if !(first.base..first.end).contains(&position.next) {
        return Err(format!("a fetch began at another offset: {}", first.base));
    }
    for batch in &batches {
        log.note(batch, position.route.partition.leader_epoch.get())?;
        let uploaded = log.uploaded.range(..batch.end).next_back().map(|(_, (known, _))| known);
        if manner.is_final && uploaded.is_some_and(|known| known.end > batch.base && known != batch)
        {
            return Err(format!("a replica differs from the tier: {batch:?}, not {uploaded:?}"));
        }
    }
    let is_cold = log.local_starts.get(&manner.broker.get()) > Some(&position.next);
    ledger.count(if is_cold { "cold reads" } else { "local reads" });
    position.next = batches[batches.len() - 1].end;
    if manner.is_committed { judge_visible(ledger, &batches, data) } else { Ok(()) }
}

/// Drops the records that the Java consumer would (class `CompletedFetch`).
fn judge_visible(
    ledger: &mut Ledger,
    batches: &[Batch],
    data: &PartitionData,
) -> Result<(), String> {
    let mut aborted = data.aborted_transactions.clone().unwrap_or_default();
    let mut skipped = BTreeSet::new();
    for batch in batches {
        let begun = aborted.extract_if(.., |transaction| transaction.first_offset < batch.end);
        skipped.extend(begun.map(|transaction| transaction.producer_id));
        if batch.aborts {
            skipped.remove(&batch.producer);
        }
        ledger.note_visible(batch, !skipped.contains(&batch.producer))?;
    }
    Ok(())
}
