//! What applications do in either cluster, one step at a time. `None` stands for any error.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::{
    Acks, ClientError, ClusterClient, Producer, ProducerOptions, ProducerRecord,
};
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, Offset};
use rand::RngExt;

use super::{ANSWER, Run};
use crate::churn::batches;
use crate::trace::event;

pub const TOPIC: &str = "orders";
pub const PARTITIONS: [i32; 2] = [0, 1];
/// A step that meets a fault is given up after this time, so that further steps meet the fault too.
const STEP: Duration = Duration::from_millis(250);

/// The number of each record, by partition and offset.
pub type Records = BTreeMap<(i32, i64), u32>;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    Source,
    Target,
}

/// What a consumer with `read_committed` finds in the topic.
#[derive(Default)]
pub struct Content {
    pub records: Records,
    /// The last stable offset of each partition.
    pub ends: [i64; 2],
}

/// A producer never repeats a batch, so the run knows when the source falls quiet.
fn options(acks: Acks) -> ProducerOptions {
    ProducerOptions {
        acks,
        idempotent: false,
        retries: 0,
        delivery_timeout: STEP,
        request_timeout: STEP,
        ..Default::default()
    }
}

impl Run {
    pub(super) fn ask<T, F>(
        &mut self,
        at: At,
        work: impl FnOnce(ClusterClient) -> F,
    ) -> Result<Option<T>, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let client =
            if at == At::Source { self.source.client.clone() } else { self.target.client.clone() };
        let outcome = self.finish(STEP, Box::pin(work(client.clone())))?;
        let outcome = outcome.and_then(|done| {
            done.inspect_err(|error| event!("a step at the {at:?} failed: {error}")).ok()
        });
        if outcome.is_none() {
            let site = if at == At::Source { &mut self.source } else { &mut self.target };
            site.client = client.with_own_connections();
        }
        Ok(outcome)
    }

    fn new_serials(&mut self) -> Vec<u32> {
        let first = self.ledger.serials;
        self.ledger.serials += self.rng.random_range(1..4);
        (first..self.ledger.serials).collect()
    }

    /// Writes a few records.
    pub(super) fn write(
        &mut self,
        at: At,
        index: i32,
        acks: Acks,
    ) -> Result<Option<Records>, String> {
        let serials = self.new_serials();
        if at == At::Target {
            self.ledger.own.extend(&serials);
        }
        let written = self.ask(at, async move |client| {
            send(&Producer::new(&client, options(acks)), index, serials).await
        })?;
        event!("the {at:?} takes {written:?}");
        if at == At::Source {
            self.ledger.acked.extend(written.iter().flatten());
        }
        Ok(written)
    }

    /// Begins a transaction at the source, or ends the open one.
    pub(super) fn transact(&mut self, index: i32) -> Result<(), String> {
        if let Some((producer, serials)) = self.transaction.take() {
            let commits = self.rng.random();
            event!("the transaction of {serials:?} ends; it commits: {commits}");
            self.ledger.aborted.retain(|serial| !(commits && serials.contains(serial)));
            self.count(if commits { "commits" } else { "aborts" });
            let ending = async move |_| match commits {
                true => producer
                    .commit_transaction()
                    .await
                    .map_err(|error| ClientError::Codec(error.to_string())),
                false => producer.abort_transaction().await,
            };
            return self.ask(At::Source, ending).map(drop);
        }
        let serials = self.new_serials();
        self.ledger.aborted.extend(&serials);
        self.transaction = self.ask(At::Source, async move |client| {
            let producer = transactional(&client).await?;
            send(&producer, index, serials.clone()).await.map(|_| (producer, serials))
        })?;
        Ok(())
    }

    /// Aborts what the last transactional producer has left open.
    pub(super) fn fence(&mut self, at: At) -> Result<Option<()>, String> {
        self.ask(at, async |client| transactional(&client).await.map(drop))
    }

    /// A transactional producer tries the mirror before its promotion.
    pub(super) fn intrude(&mut self, index: i32) -> Result<(), String> {
        let serials = self.new_serials();
        self.ask(At::Target, async move |client| {
            send(&transactional(&client).await?, index, serials).await
        })?;
        self.count("early producers");
        self.fence(At::Target).map(drop)
    }

    pub(super) fn read(&mut self, at: At) -> Result<Option<Content>, String> {
        self.ask(at, async |client| {
            let mut content = Content::default();
            for index in PARTITIONS {
                let start = client.list_offset(TOPIC, index, EARLIEST).await?;
                let end = client.list_visible_offset(TOPIC, index, LATEST, true).await?;
                let mut from = start;
                while from < end {
                    let fetched = client.fetch_committed(TOPIC, index, from, 1 << 20).await?;
                    let all = batches::parse(&fetched.runs.concat())
                        .expect("a broker sends whole batches");
                    let records = all.into_iter().flat_map(|batch| batch.records);
                    content
                        .records
                        .extend(records.filter_map(|(offset, record)| {
                            Some(((index, offset), record.serial?))
                        }));
                    from = fetched.offsets.end;
                }
                content.ends[index as usize] = from.get();
            }
            Ok(content)
        })
    }

    /// An offset of partition 0, which is the one that groups read.
    pub(super) fn offset(&mut self, at: At, which: i64) -> Result<Option<i64>, String> {
        self.ask(at, async move |client| client.list_offset(TOPIC, 0, which).await.map(Offset::get))
    }

    pub(super) fn commit(
        &mut self,
        at: At,
        group: &'static str,
        offset: i64,
    ) -> Result<Option<()>, String> {
        event!("group {group} commits {offset} at the {at:?}");
        let offsets = BTreeMap::from([((TOPIC.to_owned(), 0), Offset(offset))]);
        self.ask(at, async move |client| client.commit_offsets(group, &offsets).await)
    }

    /// The position of a group; -1 if it has none.
    pub(super) fn position(&mut self, at: At, group: &'static str) -> Result<Option<i64>, String> {
        let found = self.ask(at, async move |client| client.committed_offsets(group).await)?;
        Ok(found
            .map(|offsets| offsets.values().next().map_or(-1, |position| position.offset.get())))
    }
}

async fn transactional(client: &ClusterClient) -> Result<Producer, ClientError> {
    Producer::transactional(client, options(Acks::All), "writer", ANSWER * 10).await
}

async fn send(producer: &Producer, index: i32, serials: Vec<u32>) -> Result<Records, ClientError> {
    let mut receipts = Vec::new();
    for serial in serials {
        let headers = vec![("n".to_owned(), Some(Bytes::copy_from_slice(&serial.to_be_bytes())))];
        let record = ProducerRecord { partition: Some(index), headers, ..Default::default() };
        receipts.push((serial, producer.send(TOPIC, record).await?));
    }
    let mut written = Records::new();
    for (serial, receipt) in receipts {
        match receipt.await {
            Ok(Ok(place)) => written.insert((index, place.offset.get()), serial),
            other => {
                return Err(ClientError::Broker {
                    code: ErrorCode::UnknownServerError,
                    message: Some(format!("{other:?}")),
                });
            }
        };
    }
    Ok(written)
}
