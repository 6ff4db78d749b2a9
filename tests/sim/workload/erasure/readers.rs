//! Readers that fetch from leaders and followers and look keys up. Each answer is judged at once.

use std::collections::BTreeSet;

use millrace_client::{ClientError, ClusterClient, KeyQuery};
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::batch::{ControlType, batches, check_crc};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::PartitionData;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::ledger::{Asked, Ledger, Outcome};
use super::{Clients, PLACES, TIMEOUT, records};
use crate::book::transactions::Place;
use crate::workload::transactions::marker_of;

/// A reader makes up to so many fetches in a row before it goes elsewhere.
const MAX_FETCHES: u32 = 8;
/// The size of a fetch when everything is read back.
const READ_BACK_BYTES: i32 = 1 << 16;

/// One replica, as a reader sees it.
struct Source<'a> {
    clients: &'a Clients,
    cluster: &'a ClusterClient,
    place: Place,
    broker: BrokerId,
    is_read_committed: bool,
}

/// Reads here and there until the load ends.
pub async fn fetch(clients: Clients) {
    let cluster = clients.cluster();
    let mut rng = clients.rng();
    while clients.goes_on() {
        clients.pause(&mut rng, 30).await;
        let place = *PLACES.choose(&mut rng).expect("there are partitions");
        // Also a broker that should have no replica is asked.
        let broker = BrokerId(rng.random_range(1..=3));
        let is_read_committed = rng.random();
        let source =
            Source { clients: &clients, cluster: &cluster, place, broker, is_read_committed };
        let mut from = {
            let ledger = clients.ledger.lock();
            let start = ledger.trimmed.get(&place).copied().unwrap_or(0);
            rng.random_range(start..=ledger.end(place).max(start))
        };
        let max_bytes = 1 << rng.random_range(7..14);
        for _ in 0..rng.random_range(1..=MAX_FETCHES) {
            match source.fetch(from, max_bytes).await {
                Ok(next) if next > from => from = next,
                _ => break,
            }
        }
    }
}

/// Looks up the keys of orders until the load ends.
pub async fn look_up(clients: Clients) {
    let cluster = clients.cluster();
    let mut rng = clients.rng();
    while clients.goes_on() {
        clients.pause(&mut rng, 100).await;
        let order = clients
            .ledger
            .lock()
            .orders
            .choose(&mut rng)
            .map(|order| (order.topics[0], order.keys[0]));
        if let Some((topic, key)) = order
            && history(&clients, &cluster, topic, key).await.is_err()
        {
            cluster.refresh_after_error(topic).await;
        }
    }
}

/// For a cluster that is whole again: reads each replica to its end, with both isolation levels.
pub async fn read_back(clients: Clients, place: Place) {
    let cluster = clients.cluster();
    let name = format!("the reader of {place:?}");
    while let Err(why) = read_replicas(&clients, &cluster, place).await {
        clients.wait_for(&name, why);
        cluster.refresh_after_error(place.0).await;
    }
    clients.ledger.lock().pending.remove(&name);
}

/// For a cluster whose transactions have ended: the history of a key of each order has all that must stay.
pub async fn look_up_all(clients: &Clients) {
    let cluster = clients.cluster();
    let mut keys = BTreeSet::new();
    for order in &clients.ledger.lock().orders {
        keys.extend(order.topics.iter().map(|topic| (*topic, order.keys[0])));
    }
    for (topic, key) in keys {
        clients.wait_for("a look-up", format!("the key {key} in {topic}"));
        let found = loop {
            match history(clients, &cluster, topic, key).await {
                Ok(found) => break found,
                Err(error) => {
                    clients.wait_for("a look-up", error.to_string());
                    cluster.refresh_after_error(topic).await;
                }
            }
        };
        let mut ledger = clients.ledger.lock();
        let places = PLACES.into_iter().filter(|place| place.0 == topic);
        let staying = Vec::from_iter(places.flat_map(|place| ledger.staying(place, key)));
        if let Some((offset, number)) = staying.iter().find(|(_, number)| !found.contains(number)) {
            let finding = format!("{}; in a look-up in {topic}", ledger.lost(*offset, *number));
            ledger.findings.push(finding);
        }
    }
}

/// Judges the history of a key, and returns the numbers of its records.
async fn history(
    clients: &Clients,
    cluster: &ClusterClient,
    topic: &'static str,
    key: u32,
) -> Result<BTreeSet<usize>, ClientError> {
    let asked = clients.ledger.lock().ask(None);
    let query = KeyQuery::new(topic, records::key_bytes(key));
    let mut search = cluster.key_history(&query).await?;
    let mut found = BTreeSet::new();
    while let Some(page) = search.next_page().await? {
        let mut ledger = clients.ledger.lock();
        for record in page {
            let mut headers = record.headers.iter();
            let number = headers.find_map(|(_, value)| records::number_in(value.as_ref()?));
            let number = number.expect("each record has a mark");
            let place = (topic, record.partition);
            let checked = ledger.check_served(asked, place, record.offset.get(), number);
            let checked =
                checked.and_then(|()| check_visible(&ledger, record.offset.get(), number, true));
            let finding = checked.err().map(|what| format!("{what}; in a look-up in {place:?}"));
            ledger.findings.extend(finding);
            found.insert(number);
        }
    }
    clients.ledger.lock().count("look-ups");
    Ok(found)
}

async fn read_replicas(
    clients: &Clients,
    cluster: &ClusterClient,
    place: Place,
) -> Result<(), String> {
    let topic = cluster.fetch_topic(place.0, false).await.map_err(|error| error.to_string())?;
    let replicas = &topic.partition(place.1).expect("the partition exists").replicas;
    for &broker in replicas {
        for is_read_committed in [false, true] {
            let source = Source { clients, cluster, place, broker, is_read_committed };
            let mut from = clients.ledger.lock().trimmed.get(&place).copied().unwrap_or(0);
            let end = clients.ledger.lock().end(place);
            while from < end {
                from = match source.fetch(from, READ_BACK_BYTES).await {
                    Ok(next) if next > from => next,
                    Ok(_) => return Err(format!("broker {broker} has nothing at {from} of {end}")),
                    Err(error) => return Err(format!("broker {broker} at {from}: {error}")),
                };
            }
        }
    }
    Ok(())
}

impl Source<'_> {
    /// Fetches once, judges the answer, and returns the offset for the next fetch.
    async fn fetch(&self, from: i64, max_bytes: i32) -> Result<i64, ClientError> {
        let Source { place, broker, .. } = *self;
        let partition = FetchPartition {
            partition: place.1,
            fetch_offset: from,
            partition_max_bytes: max_bytes,
            ..Default::default()
        };
        let topic_id = self.cluster.topic(place.0).await?.id.0;
        let topics =
            vec![FetchTopic { topic_id, partitions: vec![partition], ..Default::default() }];
        let isolation_level = i8::from(self.is_read_committed);
        let request = FetchRequest { isolation_level, topics, ..Default::default() };
        let connection = self.cluster.broker(broker).await?;
        let asked = self.clients.ledger.lock().ask(Some(broker.get()));
        let answer = connection.call(&request, TIMEOUT).await?;
        ClientError::check(answer.error_code, None)?;
        let data = &answer.responses[0].partitions[0];
        let judged = self.judge(asked, from, data);
        let next = judged.unwrap_or_else(|what| {
            self.clients
                .find(format!("{what}; the fetch at {from} of {place:?} from broker {broker}"));
            from
        });
        ClientError::check(data.error_code, None).map(|()| next)
    }

    fn judge(&self, asked: Asked, from: i64, data: &PartitionData) -> Result<i64, String> {
        if data.error_code == ErrorCode::CorruptMessage.code() && self.clients.is_sound(self.broker)
        {
            return Err("a sound broker answered with CORRUPT_MESSAGE".to_owned());
        }
        let mut ledger = self.clients.ledger.lock();
        let bytes = data.records.as_ref().and_then(|records| records.as_bytes());
        let mut aborted = data.aborted_transactions.clone().unwrap_or_default();
        let mut aborting = BTreeSet::new();
        let mut next = from;
        for batch in batches(bytes.map_or(&[], |bytes| bytes)) {
            let batch = batch.map_err(|error| error.to_string())?;
            let header = check_crc(batch.bytes).map_err(|error| error.to_string())?;
            let end = header.next_offset().get();
            if end <= next {
                return Err(format!("a fetch went back: from {next} to {end}"));
            }
            let begun = aborted.extract_if(.., |transaction| transaction.first_offset < end);
            aborting.extend(begun.map(|transaction| transaction.producer_id));
            let producer = header.producer_id.get();
            if marker_of(&batch) == Some(ControlType::Abort) {
                aborting.remove(&producer);
            }
            let records =
                if header.is_control() { Vec::new() } else { records::decode(batch.bytes)? };
            for (offset, number) in records {
                ledger.check_served(asked, self.place, offset, number)?;
                if offset >= from {
                    ledger.check_skipped(self.place, next..offset)?;
                    next = offset + 1;
                    if self.is_read_committed {
                        check_visible(&ledger, offset, number, !aborting.contains(&producer))?;
                    }
                }
            }
            ledger.check_skipped(self.place, next..end)?;
            next = end;
        }
        if next > from {
            ledger.count("fetches");
        }
        Ok(next)
    }
}

/// Judges whether a `read_committed` consumer gets a record, or drops it as aborted.
fn check_visible(
    ledger: &Ledger,
    offset: i64,
    number: usize,
    is_visible: bool,
) -> Result<(), String> {
    match (ledger.outcome(number), is_visible) {
        (Outcome::Uncommitted, true) => Err(format!("an uncommitted record is visible: {offset}")),
        (Outcome::Committed, false) => {
            Err(format!("a committed record counts as aborted: {offset}"))
        }
        _ => Ok(()),
    }
}
