//! Idempotent and transactional producers of the tiered topics. All records of a batch have one value.

use std::time::Duration;

use millrace_client::{ClientError, Producer, ProducerOptions, ProducerRecord};
use millrace_model::{ErrorCode, PartitionId, ProducerEpoch, ProducerId, Sequence, TopicId};
use millrace_protocol::batch::{BatchBuilder, BatchOptions};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};

use super::{KNOWN_VALUE, Route, TIMEOUT, TierClient, Topic};
use crate::book::transactions::Commit;
use crate::trace::event;

/// The transactional id.
const ID: &str = "tiers";
/// The producer of the first batch of the kept topic. It writes no other, so a new replica knows it
/// only from the tier's snapshot.
pub const FIRST_PRODUCER: i64 = 1 << 40;

const TRANSACTION_TIMEOUT: Duration = Duration::from_millis(800);
/// A value has up to so many bytes behind its serial number.
const MAX_PADDING: usize = 30;

/// An idempotent producer that never sends a batch again.
struct Writer<'a> {
    client: &'a TierClient,
    topic: &'a Topic,
    rng: StdRng,
    /// The log that it writes to, its producer id there, and its next sequence number.
    identity: Option<(TopicId, i64, i32)>,
}

/// Produces until the load ends.
pub async fn run(client: TierClient, topic: Topic) {
    let mut writer = Writer::new(&client, &topic);
    while client.goes_on() {
        if writer.write().await.is_err() {
            client.cluster.refresh_after_error(topic.name).await;
        }
        // Now and then the log is idle, so that its segment is closed and its replicas sleep.
        let longest = if writer.rng.random_ratio(1, 60) { 1_000 } else { topic.pause_ms };
        client.pause(&mut writer.rng, 0..longest).await;
    }
}

/// Writes until the tier, if there is one, has a new batch. Returns the offset after the last batch's
/// first record.
pub async fn fill_tier(client: &TierClient, topic: &Topic) -> i64 {
    let mut writer = Writer::new(client, topic);
    let mut first = None;
    loop {
        let (id, base) = match writer.write().await {
            Ok(written) => written,
            Err(error) => {
                client.retry(topic, format!("an acknowledgement: {error}")).await;
                continue;
            }
        };
        let first = *first.get_or_insert(base);
        let image = client.tiers.ledger().image.clone();
        let tier = image.and_then(|image| image.tier(PartitionId { topic: id, index: 0 }));
        if tier.is_none_or(|tier| !tier.is_empty() && tier.end.get() > first) {
            return base + 1;
        }
        client.tiers.ledger().pending.insert(topic.name, format!("{first} to be in {tier:?}"));
        sleep(Duration::from_millis(20)).await;
    }
}

/// Writes the batch of [`FIRST_PRODUCER`]. Never gives up.
pub async fn write_first_batch(client: &TierClient) {
    let serial = client.tiers.ledger().next_serial(None);
    let batch = batch(client, &value(serial, 0), 1, FIRST_PRODUCER, 0);
    client.tiers.ledger().first_batch = Some((serial, batch));
    while send_first_batch(client).await.is_err() {
        client.cluster.refresh_after_error(super::KEPT).await;
    }
}

/// Sends the batch of [`FIRST_PRODUCER`]. The leader must recognise it, however old it is.
pub async fn send_first_batch(client: &TierClient) -> Result<(), ClientError> {
    let (serial, batch) = client.tiers.ledger().first_batch.clone().expect("it is made first");
    let route = client.route(&client.tiers.plan.topics[0]).await?;
    send(client, &route, serial, &batch).await.map(drop)
}

/// Runs transactions over the first two topics until the load ends.
pub async fn transact(client: TierClient) {
    let mut rng = client.rng();
    while client.goes_on() {
        let Ok(Ok(producer)) = timeout(TIMEOUT, transactional(&client)).await else {
            client.pause(&mut rng, 10..30).await;
            continue;
        };
        while client.goes_on() {
            let transaction = timeout(2 * TIMEOUT, one_transaction(&client, &producer, &mut rng));
            if transaction.await != Ok(Some(())) {
                break;
            }
        }
    }
}

/// Ends the open transaction. Never gives up.
pub async fn fence(client: &TierClient) {
    while let Err(error) = transactional(client).await {
        event!("fencing {ID} failed: {error}");
        sleep(Duration::from_millis(20)).await;
    }
}

async fn transactional(client: &TierClient) -> Result<Producer, ClientError> {
    let options = ProducerOptions {
        delivery_timeout: TIMEOUT,
        request_timeout: TIMEOUT / 2,
        ..ProducerOptions::default()
    };
    Producer::transactional(&client.cluster, options, ID, TRANSACTION_TIMEOUT).await
}

/// A transaction lasts long enough to span segments.
async fn one_transaction(client: &TierClient, producer: &Producer, rng: &mut StdRng) -> Option<()> {
    let tiers = &client.tiers;
    let number = tiers.ledger().transactions.len();
    tiers.ledger().transactions.push(Commit::NotAsked);
    for _ in 0..rng.random_range(1..5) {
        let route = client.route(&tiers.plan.topics[rng.random_range(0..2)]).await.ok()?;
        let serial = tiers.ledger().next_serial(Some(number));
        let value = Some(value(serial, rng.random_range(0..MAX_PADDING)).into());
        let record = ProducerRecord { partition: Some(0), value, ..ProducerRecord::default() };
        let written = producer.send_and_wait(route.topic.name, record).await.ok()?;
        acknowledged(client, &route, serial, written.offset.get());
        client.pause(rng, 0..150).await;
    }
    if rng.random_bool(0.5) {
        producer.abort_transaction().await.ok()?;
        tiers.ledger().count("aborts");
        return Some(());
    }
    tiers.ledger().transactions[number] = Commit::Asked;
    producer.commit_transaction().await.ok()?;
    let mut ledger = tiers.ledger();
    ledger.transactions[number] = Commit::Confirmed;
    ledger.count("commits");
    if ledger.visible.get(&number) == Some(&false) {
        ledger.findings.push(format!("a committed record is hidden: of transaction {number}"));
    }
    Some(())
}

impl<'a> Writer<'a> {
    fn new(client: &'a TierClient, topic: &'a Topic) -> Writer<'a> {
        Writer { client, topic, rng: client.rng(), identity: None }
    }

    /// Writes a batch. Returns its log and its offset.
    async fn write(&mut self) -> Result<(TopicId, i64), ClientError> {
        let route = self.client.route(self.topic).await?;
        let serial = self.client.tiers.ledger().next_serial(None);
        let fresh = (route.id, FIRST_PRODUCER + 1 + i64::from(serial), 0);
        let (id, producer, sequence) =
            self.identity.take().filter(|(id, ..)| *id == route.id).unwrap_or(fresh);
        let count = self.rng.random_range(1..4);
        let value = value(serial, self.rng.random_range(0..MAX_PADDING));
        let batch = batch(self.client, &value, count, producer, sequence);
        let base = send(self.client, &route, serial, &batch).await?;
        self.identity = Some((id, producer, sequence + count));
        Ok((id, base))
    }
}

fn value(serial: u32, padding: usize) -> Vec<u8> {
    [KNOWN_VALUE, &serial.to_be_bytes(), &vec![0; padding]].concat()
}

fn batch(client: &TierClient, value: &[u8], count: i32, id: i64, sequence: i32) -> Vec<u8> {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.number(ProducerId(id), ProducerEpoch(0), Sequence(sequence));
    let now = client.client.host.clock.wall();
    (0..count).for_each(|_| batch.push(now, None, Some(value), &[]));
    batch.build().expect("nothing is compressed").to_vec()
}

/// The request names the topic by its id, so that a late batch cannot reach the next topic of that name.
async fn send(
    client: &TierClient,
    route: &Route,
    serial: u32,
    batch: &[u8],
) -> Result<i64, ClientError> {
    let no_leader = ClientError::Broker { code: ErrorCode::LeaderNotAvailable, message: None };
    let connection = client.cluster.broker(route.partition.leader.ok_or(no_leader)?).await?;
    let partition_data = vec![PartitionProduceData { records: Some(batch), ..Default::default() }];
    let topic = TopicProduceData { topic_id: route.id.0, partition_data, ..Default::default() };
    let timeout_ms = TIMEOUT.as_millis() as i32;
    let request =
        ProduceRequest { acks: -1, timeout_ms, topic_data: vec![topic], ..Default::default() };
    let answer = connection.call(&request, TIMEOUT).await?;
    let answer = &answer.responses[0].partition_responses[0];
    if let Err(error) = ClientError::check(answer.error_code, None) {
        // Deleted records take their producers along, and so does an unclean election.
        let is_forgotten = matches!(
            error.code(),
            Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId)
        );
        if !(error.is_retriable() || is_forgotten && route.topic.name != super::KEPT) {
            let finding = format!("a batch was refused: {error}; {}", route.topic.name);
            client.tiers.ledger().findings.push(finding);
        }
        return Err(error);
    }
    acknowledged(client, route, serial, answer.base_offset);
    Ok(answer.base_offset)
}

fn acknowledged(client: &TierClient, route: &Route, serial: u32, base: i64) {
    client.client.book.open().acked += 1;
    let mut ledger = client.tiers.ledger();
    if let Err(what) = ledger.log(route.id, &route.topic).place(base, Some(serial)) {
        ledger.findings.push(format!("{what}; acknowledged for {}", route.topic.name));
    }
}
