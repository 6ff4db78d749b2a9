//! Producers with acks=all: plain, idempotent and transactional ones. None sends a record twice.

use millrace_client::{ClientError, ClusterClient};
use millrace_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence};
use millrace_protocol::batch::BatchOptions;
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::end_txn_request::EndTxnRequest;
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::ledger::Outcome;
use super::records::{self, Draft};
use super::{Clients, PLACES, TIMEOUT};
use crate::book::transactions::Place;

/// So many keys are written all the time.
const HOT_KEYS: u32 = 3;
/// So many other keys are in use at one time, each for some hundred records of the run.
const PASSING_KEYS: u32 = 10;
const RECORDS_FOR_A_NEW_KEY: u32 = 30;
/// Keys from here on are written once.
const FIRST_SINGLE_KEY: u32 = 1_000_000;
/// Producer ids from here on are far from those that the cluster gives out.
const FIRST_PRODUCER_ID: i64 = 1 << 40;
/// The transactional id.
const ID: &str = "eraser";
/// `transaction.timeout.ms`.
const TRANSACTION_TIMEOUT_MS: i32 = 600;

/// Most batches are not compressed.
const CODECS: [Compression; 8] = [
    Compression::None,
    Compression::None,
    Compression::None,
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// A producer.
pub struct Producer {
    clients: Clients,
    cluster: ClusterClient,
    rng: StdRng,
}

/// The producer id and epoch, and the next sequence number for each of [`PLACES`].
struct Identity {
    id: i64,
    epoch: i16,
    sequences: [i32; PLACES.len()],
}

/// Writes to one of [`PLACES`] until the load ends.
pub async fn write(clients: Clients, at: usize) {
    let mut producer = Producer::new(&clients);
    let is_idempotent = producer.rng.random_ratio(2, 3);
    let mut identity = None;
    while clients.goes_on() {
        if is_idempotent && identity.is_none() {
            let tick = clients.ledger.lock().tick();
            identity = Some(Identity::new(FIRST_PRODUCER_ID + tick as i64, 0));
        }
        if let Err(error) = producer.produce(at, identity.as_mut(), None).await {
            // One batch is in flight at a time, so only a broker that has lost a batch's state says this.
            if error.code() == Some(ErrorCode::OutOfOrderSequenceNumber) {
                clients.find(format!("a producer's state is lost: {error}; {:?}", PLACES[at]));
            }
            identity = None;
            producer.cluster.refresh_after_error(PLACES[at].0).await;
        }
        let is_idle = producer.rng.random_ratio(1, 40);
        clients.pause(&mut producer.rng, if is_idle { 700 } else { clients.plan.pause_ms }).await;
    }
}

/// Commits, aborts and abandons transactions until the load ends.
pub async fn transact(clients: Clients) {
    let mut producer = Producer::new(&clients);
    while clients.goes_on() {
        if producer.transact_as_one_instance().await.is_err() {
            producer.cluster.forget_topics();
        }
        clients.pause(&mut producer.rng, 100).await;
    }
}

impl Identity {
    fn new(id: i64, epoch: i16) -> Identity {
        Identity { id, epoch, sequences: [0; PLACES.len()] }
    }
}

impl Producer {
    /// A producer that has sent nothing.
    pub fn new(clients: &Clients) -> Producer {
        Producer { clients: clients.clone(), cluster: clients.cluster(), rng: clients.rng() }
    }

    /// Writes a batch to one of [`PLACES`], and tries new ones until one is acknowledged.
    pub async fn write_one(&mut self, at: usize) {
        while self.produce(at, None, None).await.is_err() {
            self.cluster.refresh_after_error(PLACES[at].0).await;
        }
    }

    async fn transact_as_one_instance(&mut self) -> Result<(), ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(ID.to_owned()),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let cluster = self.cluster.clone();
        let asking =
            cluster.call_transaction_coordinator(ID, &request, 4, |given| given.error_code);
        let (_, given) = asking.await?;
        ClientError::check(given.error_code, None)?;
        let mut identity = Identity::new(given.producer_id, given.producer_epoch);
        while self.clients.goes_on() {
            let number = {
                let transactions = &mut self.clients.ledger.lock().transactions;
                transactions.push(Outcome::Uncommitted);
                transactions.len() - 1
            };
            for _ in 0..self.rng.random_range(1..5) {
                let at = self.rng.random_range(0..PLACES.len());
                self.produce(at, Some(&mut identity), Some(number)).await?;
                self.clients.pause(&mut self.rng, 60).await;
            }
            if self.rng.random_ratio(1, 10) {
                // The transaction stays open, often until its timeout.
                self.clients.pause(&mut self.rng, 1_000).await;
                break;
            }
            let commits = self.rng.random_ratio(3, 5);
            identity = self.end(&identity, number, commits).await?;
        }
        Ok(())
    }

    async fn end(
        &self,
        identity: &Identity,
        number: usize,
        committed: bool,
    ) -> Result<Identity, ClientError> {
        let note = |outcome| {
            if committed {
                self.clients.ledger.lock().transactions[number] = outcome;
            }
        };
        let request = EndTxnRequest {
            transactional_id: ID.to_owned(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            committed,
            ..Default::default()
        };
        note(Outcome::Unknown);
        let asking =
            self.cluster.call_transaction_coordinator(ID, &request, 5, |end| end.error_code);
        let (_, ended) = asking.await?;
        ClientError::check(ended.error_code, None)?;
        note(Outcome::Committed);
        self.clients.ledger.lock().count(if committed { "commits" } else { "aborts" });
        Ok(Identity::new(ended.producer_id, ended.producer_epoch))
    }

    async fn produce(
        &mut self,
        at: usize,
        identity: Option<&mut Identity>,
        transaction: Option<usize>,
    ) -> Result<(), ClientError> {
        let place = PLACES[at];
        let topic = self.cluster.topic(place.0).await?.id;
        let (_, connection) = self.cluster.partition_leader(place.0, place.1).await?;
        let drafts = self.drafts(place, transaction);
        let mut options = BatchOptions {
            compression: *CODECS.choose(&mut self.rng).expect("there are codecs"),
            transactional: transaction.is_some(),
            ..BatchOptions::default()
        };
        if let Some(identity) = identity {
            options.producer_id = ProducerId(identity.id);
            options.producer_epoch = ProducerEpoch(identity.epoch);
            options.base_sequence = Sequence(identity.sequences[at]);
            identity.sequences[at] += drafts.len() as i32;
        }
        let batch = records::encode(options, self.clients.host.clock.wall(), &drafts);
        let data =
            PartitionProduceData { index: place.1, records: Some(&batch), ..Default::default() };
        let data = TopicProduceData {
            topic_id: topic.0,
            partition_data: vec![data],
            ..Default::default()
        };
        let request = ProduceRequest {
            transactional_id: transaction.map(|_| ID),
            acks: -1,
            timeout_ms: TIMEOUT.as_millis() as i32,
            topic_data: vec![data],
            ..Default::default()
        };
        let answer = connection.call(&request, TIMEOUT).await?;
        let answer = &answer.responses[0].partition_responses[0];
        ClientError::check(answer.error_code, None)?;
        for (offset, draft) in (answer.base_offset..).zip(&drafts) {
            let placed = self.clients.ledger.lock().place(place, offset, draft.number);
            placed.unwrap_or_else(|what| self.clients.find(format!("{what}; for {place:?}")));
        }
        Ok(())
    }

    /// The records of a batch. Some batches have one key only, so that nothing is left of them.
    fn drafts(&mut self, place: Place, transaction: Option<usize>) -> Vec<Draft> {
        let rng = &mut self.rng;
        let mut ledger = self.clients.ledger.lock();
        let has_one_key = rng.random_ratio(1, 3);
        let mut drafts: Vec<Draft> = Vec::new();
        for _ in 0..rng.random_range(1..6) {
            let written = ledger.sent.len() as u32;
            let key = match (drafts.first(), rng.random_range(0..10)) {
                (Some(first), _) if has_one_key => first.key,
                (_, 0..2) => rng.random_range(0..HOT_KEYS),
                (_, 2..7) => {
                    HOT_KEYS + written / RECORDS_FOR_A_NEW_KEY + rng.random_range(0..PASSING_KEYS)
                }
                _ => FIRST_SINGLE_KEY + written,
            };
            let padding = rng.random_ratio(9, 10).then(|| rng.random_range(0..60));
            drafts.push(Draft { number: ledger.send(place, key, transaction), key, padding });
        }
        drafts
    }
}
