//! What clients do, one step at a time. They learn leaders from the simulation, and never repeat a request.

use std::time::Duration;

use millrace_client::{ClientError, ClusterClient, Connection, NewTopic};
use millrace_model::{BrokerId, Offset, TopicId};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use rand::RngExt;
use tokio::sync::oneshot;

use super::invariant::NOT_HIDDEN;
use super::{Run, Side, partition_in};
use crate::churn::batches::{self, Record};
use crate::cluster::{CLIENT_PORT, broker_name};
use crate::trace::event;
use crate::workload::tiers::KEPT;

/// Each value that the clone gets begins with this.
pub const OF_CLONE: &[u8] = b"of the clone";

/// How long a client waits for one answer.
const ANSWER: Duration = Duration::from_millis(700);
/// Two or three records fill a segment.
const VALUE_BYTES: usize = 500;

/// A request under way. `None` stands for any error.
pub type Begun<T> = oneshot::Receiver<Option<T>>;

/// The number of a record, and its offset once it is acknowledged.
pub type Write = (u32, Begun<i64>);

/// A connection to the only broker that a new client knows.
pub async fn connect(client: &ClusterClient) -> Result<Connection, ClientError> {
    client.connect(&client.bootstrap()[0]).await
}

impl Run {
    /// Begins some work of a new client of one broker.
    pub(super) fn begin<T, F>(
        &mut self,
        side: Side,
        broker: i32,
        work: impl FnOnce(ClusterClient) -> F,
    ) -> Begun<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let site = self.site(side);
        let (sender, receiver) = oneshot::channel();
        let _runtime = site.cluster.clients[0].enter();
        let address = format!("{}:{CLIENT_PORT}", broker_name(broker));
        let client = ClusterClient::new(&site.clients, &address, "client", ANSWER);
        let working = Box::pin(work(client.expect("the address is valid")));
        site.clients.tasks.spawn(async move {
            let outcome = working.await.inspect_err(|error| event!("a request failed: {error}"));
            // The run may have ended.
            let _ = sender.send(outcome.ok());
        });
        receiver
    }

    pub(super) fn finish<T>(&mut self, mut begun: Begun<T>) -> Result<Option<T>, String> {
        loop {
            self.step()?;
            if let Ok(outcome) = begun.try_recv() {
                return Ok(outcome);
            }
        }
    }

    /// The topic's id and its leader, by the newest metadata of any running node.
    pub(super) fn leader(&mut self, side: Side) -> Option<(TopicId, i32)> {
        let image = self.site(side).cluster.newest_image()?;
        let id = partition_in(&image)?;
        Some((id.topic, image.partition(id)?.leader?.get()))
    }

    /// Makes the topic, and returns whether it exists.
    pub(super) fn create(&mut self) -> Result<bool, String> {
        let new = NewTopic {
            name: KEPT.to_owned(),
            assignment: vec![self.owner.ids().into_iter().map(BrokerId).collect()],
            configs: self.settings.clone(),
            ..NewTopic::default()
        };
        let begun = self.begin(Side::Owner, 1, async move |client| client.create_topic(&new).await);
        self.finish(begun)?;
        Ok(self.leader(Side::Owner).is_some())
    }

    /// Writes one record, and returns whether it was acknowledged.
    pub(super) fn write(&mut self, side: Side) -> Result<bool, String> {
        let begun = self.begin_write(side, Duration::ZERO);
        self.finish_write(side, begun)
    }

    pub(super) fn begin_write(&mut self, side: Side, delay: Duration) -> Option<Write> {
        let (topic, leader) = self.leader(side)?;
        self.serials += 1;
        let mut value = if side == Side::Clone { OF_CLONE.to_vec() } else { Vec::new() };
        value.resize(VALUE_BYTES, 0);
        let record = Record { key: None, value: Some(value), serial: Some(self.serials) };
        let batch = batches::encode(&[record], self.owner.clients.clock.wall().get(), None);
        let begun = self.begin(side, leader, async move |client| {
            tokio::time::sleep(delay).await;
            produce(&client, topic, &batch, ANSWER).await
        });
        Some((self.serials, begun))
    }

    pub(super) fn finish_write(
        &mut self,
        side: Side,
        write: Option<Write>,
    ) -> Result<bool, String> {
        let Some((serial, begun)) = write else { return Ok(false) };
        let Some(offset) = self.finish(begun)? else { return Ok(false) };
        event!("the {side:?} takes record {serial} at offset {offset}");
        if side == Side::Clone {
            self.count("writes to a clone");
        } else if self.acked.insert(offset, serial).is_some() {
            return Err(format!("{NOT_HIDDEN}: offset {offset} was acknowledged twice"));
        }
        Ok(true)
    }

    /// Deletes the clone's topic, or all its records.
    pub(super) fn delete_in_clone(&mut self) -> Result<(), String> {
        let Some((_, leader)) = self.leader(Side::Clone) else { return Ok(()) };
        let is_whole: bool = self.rng.random();
        event!("the clone deletes {}", if is_whole { "its topic" } else { "its records" });
        let begun = self.begin(Side::Clone, leader, async move |client| match is_whole {
            true => client.delete_topic(KEPT).await,
            false => client.delete_records(KEPT, 0, Offset(-1)).await.map(drop),
        });
        if self.finish(begun)?.is_some() {
            self.count("deletions in a clone");
        }
        Ok(())
    }

    /// Reads from the owner, and returns whether it has got to the last acknowledged record.
    pub(super) fn read(&mut self) -> Result<bool, String> {
        let Some((topic, leader)) = self.leader(Side::Owner) else { return Ok(false) };
        let mut from = 0;
        while self.acked.range(from..).next().is_some() {
            let begun = self
                .begin(Side::Owner, leader, async move |client| fetch(&client, topic, from).await);
            let fetched = batches::parse(&self.finish(begun)?.unwrap_or_default())?;
            let Some(end) = fetched.last().map(|batch| batch.end) else { return Ok(false) };
            self.count("fetches");
            let records = Vec::from_iter(fetched.iter().flat_map(|batch| &batch.records));
            for (offset, serial) in self.acked.range(from..end) {
                let found = records.iter().find(|(at, _)| at == offset);
                let found = found.and_then(|(_, record)| record.serial);
                if found != Some(*serial) {
                    return Err(format!(
                        "{NOT_HIDDEN}: offset {offset} has {found:?}, not {serial}"
                    ));
                }
            }
            from = end;
        }
        Ok(true)
    }
}

/// Writes a batch to partition 0, and returns its offset. The broker may wait for `timeout`.
pub async fn produce(
    client: &ClusterClient,
    id: TopicId,
    batch: &[u8],
    timeout: Duration,
) -> Result<i64, ClientError> {
    let partition = PartitionProduceData { records: Some(batch), ..Default::default() };
    let topic =
        TopicProduceData { topic_id: id.0, partition_data: vec![partition], ..Default::default() };
    let timeout_ms = timeout.as_millis() as i32;
    let request =
        ProduceRequest { acks: -1, timeout_ms, topic_data: vec![topic], ..Default::default() };
    let answer = connect(client).await?.call(&request, ANSWER).await?;
    let answer = &answer.responses[0].partition_responses[0];
    ClientError::check(answer.error_code, None).map(|()| answer.base_offset)
}

/// The batches of partition 0 from an offset on.
pub async fn fetch(client: &ClusterClient, id: TopicId, from: i64) -> Result<Vec<u8>, ClientError> {
    let partition =
        FetchPartition { fetch_offset: from, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic { topic_id: id.0, partitions: vec![partition], ..Default::default() };
    let request =
        FetchRequest { topics: vec![topic], max_wait_ms: 300, min_bytes: 1, ..Default::default() };
    let answer = connect(client).await?.call(&request, ANSWER).await?;
    ClientError::check(answer.error_code, None)?;
    let data = &answer.responses[0].partitions[0];
    ClientError::check(data.error_code, None)?;
    let bytes = data.records.as_ref().and_then(|records| records.as_bytes());
    Ok(bytes.map(|bytes| bytes.to_vec()).unwrap_or_default())
}
