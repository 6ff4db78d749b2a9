//! Readers that fetch old offsets from leaders and followers, in small pieces. Followers keep no
//! batches in memory, and leaders only those that are new and not compacted, so they read their files.

use std::collections::BTreeSet;

use millrace_client::{ClientError, ClusterClient};
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::PartitionData;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::producers::Producer;
use super::{BACKOFF, Churn, Route, Topic, batches, route};

/// A reader makes up to so many fetches in a row before it goes elsewhere.
const MAX_FETCHES: u32 = 16;
/// The size of a fetch when everything is read back.
const READ_BACK_BYTES: i32 = 1 << 16;

/// One replica, as a reader sees it.
struct Source<'a> {
    churn: &'a Churn,
    cluster: &'a ClusterClient,
    topic: &'a Topic,
    route: &'a Route,
    broker: BrokerId,
}

/// What a fetch brought.
#[derive(Clone, Copy, Debug)]
struct Fetched {
    /// The offset for the next fetch.
    next: i64,
    log_start: i64,
    high_watermark: i64,
}

/// Reads here and there until the load ends.
pub(super) async fn run(churn: Churn) {
    let cluster = churn.cluster("churn-reader");
    let mut rng = churn.rng();
    while churn.goes_on() {
        churn.pause(&mut rng, 1..10).await;
        let topic = churn.plan.topics.choose(&mut rng).expect("there are topics");
        let Ok(route) = route(&cluster, topic).await else { continue };
        let broker = *route.partition.replicas.choose(&mut rng).expect("there are replicas");
        let source = Source { churn: &churn, cluster: &cluster, topic, route: &route, broker };
        let (start, end) = source.known_offsets();
        let mut from = match rng.random_range(0..10) {
            0 => rng.random_range(0..=start),
            1..5 => start,
            _ => rng.random_range(start..=end.max(start)),
        };
        let max_bytes = 1 << rng.random_range(6..11);
        let isolation_level = rng.random_range(0..2);
        for _ in 0..rng.random_range(1..=MAX_FETCHES) {
            match source.fetch(from, max_bytes, isolation_level).await {
                Ok(fetched) if fetched.next > from => from = fetched.next,
                Ok(_) => break,
                // A fetch at the end tells the log start.
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => from = end,
                Err(_) => {
                    cluster.refresh_after_error(topic.name).await;
                    break;
                }
            }
        }
    }
}

/// Writes a last record, and reads each replica from its start to that record.
pub(super) async fn read_back(churn: Churn, topic: Topic) {
    let cluster = churn.cluster("churn-read-back");
    let wait_for = |what: String| churn.ledger.lock().pending.insert(topic.name.to_owned(), what);
    let mut producer = Producer::new(&churn, &cluster, &topic);
    let mut written = None;
    let mut done = BTreeSet::new();
    loop {
        let route = match route(&cluster, &topic).await {
            Ok(route) if written == Some(route.id) => route,
            Ok(_) => {
                wait_for("a last record to be acknowledged".to_owned());
                written = producer.produce(1).await;
                done = BTreeSet::new();
                continue;
            }
            Err(error) => {
                wait_for(format!("metadata: {error}"));
                // The load may have ended between the deletion and the creation.
                if topic.is_remade {
                    super::admin::create(&churn, &cluster, &topic).await;
                }
                tokio::time::sleep(BACKOFF).await;
                continue;
            }
        };
        let Some(&broker) =
            route.partition.replicas.iter().find(|replica| !done.contains(*replica))
        else {
            break;
        };
        let source =
            Source { churn: &churn, cluster: &cluster, topic: &topic, route: &route, broker };
        match source.read_all().await {
            Ok(()) => _ = done.insert(broker),
            Err(why) => {
                wait_for(format!("broker {broker} to serve all records: {why}"));
                cluster.refresh_after_error(topic.name).await;
            }
        }
    }
    churn.ledger.lock().pending.remove(topic.name);
}

impl Source<'_> {
    /// The highest log start and log end that any client has seen.
    fn known_offsets(&self) -> (i64, i64) {
        let mut ledger = self.churn.ledger.lock();
        let log = ledger.log(self.route.id, self.topic);
        (log.start, log.end())
    }

    async fn read_all(&self) -> Result<(), String> {
        let fetch = async |from| {
            self.fetch(from, READ_BACK_BYTES, 0).await.map_err(|error| error.to_string())
        };
        let (_, end) = self.known_offsets();
        let at_end = fetch(end).await?;
        if at_end.high_watermark < end {
            return Err(format!("its high watermark is {}, not {end}", at_end.high_watermark));
        }
        let mut from = at_end.log_start;
        while from < end {
            let next = fetch(from).await?.next;
            if next == from {
                return Err(format!("it has nothing at offset {from} of {end}"));
            }
            from = next;
        }
        Ok(())
    }

    /// Fetches once, and judges the answer.
    async fn fetch(
        &self,
        from: i64,
        max_bytes: i32,
        isolation_level: i8,
    ) -> Result<Fetched, ClientError> {
        let partition = FetchPartition {
            fetch_offset: from,
            partition_max_bytes: max_bytes,
            current_leader_epoch: self.route.partition.leader_epoch.get(),
            ..Default::default()
        };
        let topic = FetchTopic {
            topic_id: self.route.id.0,
            partitions: vec![partition],
            ..Default::default()
        };
        let request = FetchRequest { isolation_level, topics: vec![topic], ..Default::default() };
        let connection = self.cluster.broker(self.broker).await?;
        let deleted = self.churn.ledger.lock().log(self.route.id, self.topic).delete_firm;
        let answer = connection.call(&request, self.churn.timeout).await?;
        ClientError::check(answer.error_code, None)?;
        let data = &answer.responses[0].partitions[0];
        let next = self.judge(from, data, deleted).unwrap_or_else(|what| {
            let name = self.topic.name;
            let broker = self.broker;
            let finding = format!("{what}; the fetch at {from} of {name} from broker {broker}");
            self.churn.ledger.lock().findings.push(finding);
            from
        });
        ClientError::check(data.error_code, None)?;
        Ok(Fetched { next, log_start: data.log_start_offset, high_watermark: data.high_watermark })
    }

    /// Returns the offset for the next fetch. `deleted` is what was firmly deleted before the request.
    fn judge(
        &self,
        from: i64,
        data: &PartitionData,
        deleted: Option<(super::ledger::Deletion, i64)>,
    ) -> Result<i64, String> {
        let mut ledger = self.churn.ledger.lock();
        if let Err(error) = ClientError::check(data.error_code, None) {
            let is_expected = match error.code() {
                Some(ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError) => {
                    ledger.faulty_disks.contains(&self.broker.get())
                }
                code => code == Some(ErrorCode::OffsetOutOfRange) || error.is_retriable(),
            };
            let what = || format!("a sound broker answered with an error: {:?}", error.code());
            return if is_expected { Ok(from) } else { Err(what()) };
        }
        ledger.count("fetches");
        let bytes = data.records.as_ref().and_then(|records| records.as_bytes());
        let batches = batches::parse(bytes.map_or(&[], |bytes| bytes))?;
        let now = (!ledger.clocks_jump).then(|| self.churn.host.clock.wall().get());
        let log = ledger.log(self.route.id, self.topic);
        log.check_fetched(from, &batches)?;
        log.check_start(data.log_start_offset, now)?;
        if let (Some((deletion, later)), Some(first)) = (deleted, batches.first()) {
            // A deposed leader, and a follower that was down, have not heard of the deletion. A new
            // replica begins with the whole batch that holds the log start.
            let leads =
                self.route.partition.leader == Some(self.broker) && data.high_watermark > later;
            let has_acknowledged = self.broker.get() == deletion.broker;
            if (leads && from < deletion.before)
                || (has_acknowledged && first.end <= deletion.before)
            {
                return Err(format!("deleted records are back: those before {}", deletion.before));
            }
        }
        Ok(batches.last().map_or(from, |batch| batch.end))
    }
}
