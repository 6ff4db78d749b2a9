//! Consumers with `read_committed` that go from replica to replica, and observers of groups' offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use millrace_model::ErrorCode;
use millrace_protocol::batch::{ControlType, RawBatch, batches};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use millrace_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestTopic,
};
use millrace_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::wire::{BACKOFF, Wire, is_retriable};
use super::{IDS, LEDGERS, PLACES, group_of, label_of};
use crate::book::transactions::{Commit, FetchedOffset, Place, Reading, Transaction};
use crate::workload::{Client, Stage, millis};

/// Starts a consumer for each partition, and an observer for each of these groups.
pub fn spawn(client: &Client, groups: &[&'static str]) {
    for (part, place) in (5_200..).zip(PLACES) {
        client.host.tasks.spawn(keep_reading(client.clone(), place, client.rng(part)));
    }
    for id in groups.iter().copied() {
        let observer = client.clone();
        client.host.tasks.spawn(async move {
            while observer.stage() == Stage::Load {
                fetch_offset(&observer, id).await;
                sleep(Duration::from_millis(100)).await;
            }
        });
    }
}

/// Reads each replica of each partition to its end.
pub async fn read_back(client: &Client) {
    let read = async |place: Place, broker: i32| {
        let mut consumer = Consumer::new(client, place);
        loop {
            let end = log_end(client, place).await;
            if consumer.fetch(broker, 2_000).await >= end {
                break client.book.open().transactions.readings[consumer.number].position =
                    i64::MAX;
            }
        }
    };
    let mut readings = Vec::new();
    for place in PLACES {
        let replicas = client.book.open().transactions.leaders[&place].replicas.clone();
        readings.extend(replicas.into_iter().map(|broker| read(place, broker.get())));
    }
    join_all(readings).await;
}

/// The log end of a partition's leader.
async fn log_end(client: &Client, place: Place) -> i64 {
    let leader = || client.book.open().transactions.leaders[&place].clone();
    let of_awake = || leader().replica.upgrade().map(|replica| replica.state().log_end.get());
    if let Some(end) = of_awake() {
        return end;
    }
    // The replica may have woken since the simulation last looked.
    sleep(Duration::from_millis(20)).await;
    of_awake().unwrap_or_else(|| leader().log_end)
}

/// Fetches the offset of each group until it is stable.
pub async fn fetch_last_offsets(client: &Client) {
    join_all(IDS.map(|id| async move { while fetch_offset(client, id).await.is_none() {} })).await;
}

/// The type of a marker; `None` for other batches, and if compaction has emptied it.
pub fn marker_of(batch: &RawBatch<'_>) -> Option<ControlType> {
    batch.header().ok().filter(|header| header.is_control())?;
    let records = batch.records(batch.bytes.len()).ok()?;
    ControlType::of_key(records.iter().next()?.ok()?.key?)
}

async fn keep_reading(client: Client, place: Place, mut rng: StdRng) {
    let mut consumer = Consumer::new(&client, place);
    while client.stage() == Stage::Load {
        match rng.random_range(0..50) {
            0 => consumer = Consumer::new(&client, place),
            1..10 => consumer.wire.close(place),
            _ => {}
        }
        consumer.fetch(rng.random_range(1..=3), 1 << rng.random_range(5..14)).await;
        sleep(millis(&mut rng, 0..60)).await;
    }
}

struct Consumer {
    client: Client,
    wire: Wire,
    place: Place,
    /// The number of its reading in the book.
    number: usize,
}

impl Consumer {
    fn new(client: &Client, place: Place) -> Consumer {
        let readings = &mut client.book.open().transactions.readings;
        readings.push(Reading { place, records: BTreeMap::new(), position: 0 });
        let wire = Wire::new(client, "read-committed");
        Consumer { client: client.clone(), wire, place, number: readings.len() - 1 }
    }

    /// Fetches once, from `broker` unless it is connected. Returns its position.
    async fn fetch(&mut self, broker: i32, partition_max_bytes: i32) -> i64 {
        let (topic, partition) = self.place;
        let fetch_offset = self.client.book.open().transactions.readings[self.number].position;
        let partitions = vec![FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes,
            ..Default::default()
        }];
        let topics = vec![FetchTopic { topic, partitions, ..Default::default() }];
        let request = FetchRequest {
            max_wait_ms: 200,
            min_bytes: 1,
            isolation_level: 1,
            topics,
            ..Default::default()
        };
        let answer = self.wire.ask_once::<FetchResponse>(self.place, broker, 12, &request).await;
        if let Some(mut answer) = answer {
            let data = answer.responses.remove(0).partitions.remove(0);
            let mut book = self.client.book.open();
            match ErrorCode::from_code(data.error_code).expect("brokers send known codes") {
                ErrorCode::None => {
                    return consume(data, &mut book.transactions.readings[self.number]);
                }
                // A deposed leader does not have what its successor has shown.
                error if is_retriable(error) || error == ErrorCode::OffsetOutOfRange => {}
                error => book.findings.push(format!("fetching {:?}: {error:?}", self.place)),
            }
        }
        self.wire.close(self.place);
        sleep(BACKOFF).await;
        fetch_offset
    }
}

/// Keeps the records that the Java consumer would (class `CompletedFetch`). Returns the position.
fn consume(data: PartitionData, reading: &mut Reading) -> i64 {
    let mut aborted = data.aborted_transactions.expect("read_committed gets a list");
    let mut skipped = BTreeSet::new();
    let bytes = data.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_default();
    for batch in batches(&bytes) {
        let batch = batch.expect("brokers send whole batches");
        let header = batch.header().expect("a batch has a header");
        let offset = header.base_offset.get();
        let producer = header.producer_id.get();
        skipped.extend(
            aborted
                .extract_if(.., |transaction| transaction.first_offset <= offset)
                .map(|transaction| transaction.producer_id),
        );
        if marker_of(&batch) == Some(ControlType::Abort) {
            skipped.remove(&producer);
        } else if !header.is_control() && !skipped.contains(&producer) {
            reading.records.extend(label_of(&batch).map(|label| (offset, label)));
        }
        reading.position = header.next_offset().get();
    }
    reading.position
}

/// Notes the stable offset of a group, if its coordinator stays the same meanwhile. A member would
/// not ask a deposed coordinator, since it has joined the group at the new one.
async fn fetch_offset(client: &Client, id: &'static str) -> Option<()> {
    let place = group_of(id);
    let counts = |transaction: &Transaction| {
        transaction.id == id && transaction.has_offset && transaction.commit == Commit::Confirmed
    };
    let confirmed = client.book.open().transactions.all.iter().rposition(counts);
    let leader = client.book.open().transactions.leaders[&place].clone();
    let topics = Some(vec![OffsetFetchRequestTopic {
        name: LEDGERS[0].0.to_owned(),
        partition_indexes: vec![0],
        ..Default::default()
    }]);
    let request = OffsetFetchRequest {
        group_id: id.to_owned(),
        topics,
        require_stable: true,
        ..Default::default()
    };
    let answer = Wire::new(client, "observer").ask_once(place, leader.broker, 7, &request).await;
    sleep(BACKOFF).await;
    let answer = answer.filter(|answer: &OffsetFetchResponse| answer.error_code == 0)?;
    let fetched = &answer.topics[0].partitions[0];
    let book = &mut client.book.open().transactions;
    let found = usize::try_from(fetched.committed_offset).ok();
    (fetched.error_code == 0 && book.leaders[&place].epoch == leader.epoch)
        .then(|| book.offsets.push(FetchedOffset { id, found, confirmed }))
}
