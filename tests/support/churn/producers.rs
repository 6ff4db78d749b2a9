//! One producer for each topic, with acks=all. It never sends a record twice.

use std::time::Duration;

use futures::future::join_all;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::{ErrorCode, TopicId};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use rand::RngExt;
use rand::rngs::StdRng;

use super::batches::{self, Record};
use super::{Churn, Topic, route};

/// Keys that are written all the time, and keys that are written now and then. A fifth of the records
/// has a key of its own, and so must stay for ever.
const HOT_KEYS: u32 = 6;
const WARM_KEYS: u32 = 150;
/// Producer ids from here on are far from those that the cluster gives out.
const FIRST_PRODUCER_ID: i64 = 1 << 40;
/// The most batches that are in flight together.
const MAX_BURST: usize = 12;

/// A producer.
pub(super) struct Producer {
    churn: Churn,
    cluster: ClusterClient,
    topic: Topic,
    rng: StdRng,
    /// The log that it writes to, its producer id there, and its next sequence number.
    identity: Option<(TopicId, i64, i32)>,
}

/// Produces until the load ends.
pub(super) async fn run(churn: Churn, topic: Topic) {
    let mut producer = Producer::new(&churn, &churn.cluster("churn-producer"), &topic);
    while churn.goes_on() {
        let is_burst = producer.rng.random_ratio(1, 10);
        let batches = if is_burst { producer.rng.random_range(2..=MAX_BURST) } else { 1 };
        producer.produce(batches).await;
        churn.pause(&mut producer.rng, 0..topic.pause_ms).await;
    }
}

impl Producer {
    pub(super) fn new(churn: &Churn, cluster: &ClusterClient, topic: &Topic) -> Producer {
        let cluster = cluster.clone();
        let topic = topic.clone();
        let rng = churn.rng();
        Producer { churn: churn.clone(), cluster, topic, rng, identity: None }
    }

    /// Sends so many batches at once. Returns their log if all were acknowledged.
    pub(super) async fn produce(&mut self, batches: usize) -> Option<TopicId> {
        let error = match self.try_produce(batches).await {
            Ok(id) => return Some(id),
            Err(error) => error,
        };
        // Batches behind a refused one are out of order, and retention removes producers.
        let is_expected = error.code().is_none_or(|code| {
            error.is_retriable()
                || matches!(
                    code,
                    ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
                )
        });
        if !is_expected {
            let finding = format!("a batch was refused: {error}; {}", self.topic.name);
            self.churn.ledger.lock().findings.push(finding);
        }
        self.identity = None;
        self.cluster.refresh_after_error(self.topic.name).await;
        None
    }

    async fn try_produce(&mut self, batches: usize) -> Result<TopicId, ClientError> {
        let route = route(&self.cluster, &self.topic).await?;
        let no_leader = ClientError::Broker { code: ErrorCode::LeaderNotAvailable, message: None };
        let connection = self.cluster.broker(route.partition.leader.ok_or(no_leader)?).await?;
        let id = route.id;
        let deletion = self.churn.ledger.lock().log(id, &self.topic).delete_acked;
        let deletion =
            deletion.filter(|deletion| deletion.leader_epoch == route.partition.leader_epoch);
        let batches = Vec::from_iter((0..batches).map(|_| self.next_batch(id)));
        let churn = &self.churn;
        let topic = &self.topic;
        let connection = &connection;
        let sending = batches.iter().map(|(records, bytes)| async move {
            let answer = connection.call(&request(id, bytes, churn.timeout), churn.timeout).await?;
            let answer = &answer.responses[0].partition_responses[0];
            ClientError::check(answer.error_code, None)?;
            let mut ledger = churn.ledger.lock();
            let log = ledger.log(id, topic);
            if let Some(deletion) = deletion
                && log.delete_firm.is_none_or(|(firm, _)| firm.before < deletion.before)
            {
                log.delete_firm = Some((deletion, answer.base_offset));
            }
            let mut records = (answer.base_offset..).zip(records);
            if let Err(what) = records.try_for_each(|(offset, record)| log.place(offset, record)) {
                ledger.findings.push(format!("{what}; acknowledged for {}", topic.name));
            }
            ledger.count("batches");
            Ok(())
        });
        join_all(sending).await.into_iter().collect::<Result<(), _>>().map(|()| id)
    }

    /// Makes a batch and notes it as sent.
    fn next_batch(&mut self, id: TopicId) -> (Vec<Record>, Vec<u8>) {
        let count = self.topic.equal_batches.unwrap_or_else(|| self.rng.random_range(1..6));
        let records = Vec::from_iter((0..count).map(|_| self.next_record()));
        let mut ledger = self.churn.ledger.lock();
        let fresh = (id, FIRST_PRODUCER_ID + i64::from(ledger.serials), 0);
        let (_, producer_id, sequence) =
            self.identity.filter(|identity| identity.0 == id).unwrap_or(fresh);
        self.identity = Some((id, producer_id, sequence + count as i32));
        let now = self.churn.host.clock.wall().get();
        let producer = self.topic.is_idempotent.then_some((producer_id, sequence));
        let bytes = batches::encode(&records, now, producer);
        ledger.log(id, &self.topic).send(&records, bytes.len(), now);
        (records, bytes)
    }

    fn next_record(&mut self) -> Record {
        let mut ledger = self.churn.ledger.lock();
        ledger.serials += 1;
        let serial = ledger.serials;
        let rng = &mut self.rng;
        let key = match rng.random_range(0..10) {
            0..5 => rng.random_range(0..HOT_KEYS),
            5..8 => rng.random_range(0..WARM_KEYS),
            _ => WARM_KEYS + serial,
        };
        let length = match self.topic.equal_batches {
            Some(_) => Some(20),
            None => rng.random_ratio(9, 10).then(|| rng.random_range(0..80)),
        };
        let value = length.map(|length| vec![serial as u8; length]);
        Record { key: Some(key.to_be_bytes().to_vec()), value, serial: Some(serial) }
    }
}

/// The request names the topic by its id, so that a late batch cannot reach the next topic of that
/// name.
fn request(id: TopicId, batch: &[u8], timeout: Duration) -> ProduceRequest<'_> {
    let partition = PartitionProduceData { records: Some(batch), ..Default::default() };
    let topic =
        TopicProduceData { topic_id: id.0, partition_data: vec![partition], ..Default::default() };
    let timeout_ms = timeout.as_millis() as i32;
    ProduceRequest { acks: -1, timeout_ms, topic_data: vec![topic], ..Default::default() }
}
