//! What clients do, one step at a time. They learn leaders from the simulation and never repeat a
//! request. Faults explain any error, so only answers without an error are judged, and
//! OFFSET_OUT_OF_RANGE, which makes a consumer skip records.

mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use millrace_client::admin::partitions::ElectionType;
use millrace_client::{ClientError, ClusterClient, Connection, NewTopic};
use millrace_host::{Host, Mutex};
use millrace_model::{BrokerId, ErrorCode, PartitionId, TopicId};
use millrace_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::PartitionData;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use rand::RngExt;
use rand::seq::{IteratorRandom, SliceRandom};
use tokio::sync::oneshot;

pub use self::transactions::Producer;
use super::invariant::{NOT_HIDDEN, STAYS_DELETED};
use super::ledger::{Acked, Ledger, Log};
use super::plan::{Kind, Topic};
use super::{NODES, Run};
use crate::churn::batches::{self, Batch, Record};
use crate::cluster::{CLIENT_PORT, Cluster, broker_name};
use crate::trace::event;
use crate::workload::tiers::KNOWN_VALUE;
use crate::workload::transactions::STATE;

/// How long a client waits for one answer.
const ANSWER: Duration = Duration::from_millis(400);
/// How long the brokers may take to learn of a decision of the controller.
const SPREADING: Duration = Duration::from_millis(200);
/// More than a log ever has.
const FETCH_BYTES: i32 = 1 << 20;

/// The records of a batch, and its bytes.
type Unsent = (Vec<Acked>, Vec<u8>);

/// The machine of the clients.
pub struct Clients {
    host: Host,
    /// A client for each broker, which knows only that one at first.
    of_broker: BTreeMap<i32, ClusterClient>,
}

/// The leader of a log, and the way to it.
struct Leader {
    broker: i32,
    epoch: i32,
    /// What was known of the log before the first request.
    log: Log,
    client: ClusterClient,
    ledger: Arc<Mutex<Ledger>>,
}

impl Clients {
    /// Starts the process of the clients.
    pub fn new(cluster: &mut Cluster) -> Clients {
        let mut kept = None;
        cluster.clients[0].start(|host| {
            kept = Some(host);
            async {}
        });
        Clients { host: kept.expect("the process has started"), of_broker: BTreeMap::new() }
    }

    /// Forgets the connections to a broker's last process.
    pub fn reconnect(&mut self, id: i32) {
        self.of_broker.insert(id, self.fresh(id));
    }

    fn fresh(&self, id: i32) -> ClusterClient {
        let address = format!("{}:{CLIENT_PORT}", broker_name(id));
        ClusterClient::new(&self.host, &address, "client", ANSWER).expect("the address is valid")
    }
}

impl Run {
    /// Begins some requests on the machine of the clients. The result tells whether all succeeded.
    fn begin(
        &mut self,
        requests: Vec<BoxFuture<'static, Result<(), ClientError>>>,
    ) -> oneshot::Receiver<bool> {
        let (sender, receiver) = oneshot::channel();
        let _runtime = self.cluster.clients[0].enter();
        self.clients.host.tasks.spawn(async move {
            let errors =
                Vec::from_iter(join_all(requests).await.into_iter().filter_map(Result::err));
            errors.iter().for_each(|error| event!("a request failed: {error}"));
            // The run does not wait for all requests.
            let _ = sender.send(errors.is_empty());
        });
        receiver
    }

    fn finish(&mut self, mut begun: oneshot::Receiver<bool>) -> Result<bool, String> {
        loop {
            self.step()?;
            if let Ok(has_succeeded) = begun.try_recv() {
                return Ok(has_succeeded);
            }
        }
    }

    fn call(
        &mut self,
        request: impl Future<Output = Result<(), ClientError>> + Send + 'static,
    ) -> Result<bool, String> {
        let begun = self.begin(vec![request.boxed()]);
        self.finish(begun)
    }

    /// The leader by the newest metadata of any running node, if it runs.
    fn leader(&mut self, topic: Topic) -> Option<Leader> {
        let log = self.ledger.lock().logs.get(topic.name)?.clone();
        let image = self.cluster.newest_image()?;
        let partition = image.partition(PartitionId { topic: log.id, index: 0 })?;
        let broker = partition.leader?.get();
        self.cluster.broker(broker).node()?;
        Some(Leader {
            broker,
            epoch: partition.leader_epoch.get(),
            log,
            client: self.clients.of_broker[&broker].clone(),
            ledger: self.ledger.clone(),
        })
    }

    /// Sends some batches to each of these topics that has a leader.
    pub(super) fn begin_writes(&mut self, topics: &[Topic]) -> oneshot::Receiver<bool> {
        let now = self.clients.host.clock.wall().get();
        let mut requests = Vec::new();
        for topic in topics {
            let Some(leader) = self.leader(*topic) else { continue };
            let count = self.rng.random_range(1..4);
            let batches = Vec::from_iter((0..count).map(|_| self.next_batch(&leader.log, now)));
            let transacts = topic.kind == Kind::Transactional && self.rng.random_ratio(5, 6);
            requests.push(match transacts.then(|| self.draw_step()).flatten() {
                Some(step) => leader.transact(step, batches).boxed(),
                None => async move { leader.produce(batches, None).await }.boxed(),
            });
        }
        self.begin(requests)
    }

    /// Writes to these topics, and returns whether all batches were acknowledged.
    pub(super) fn write(&mut self, topics: &[Topic]) -> Result<bool, String> {
        let have_leaders = topics.iter().all(|topic| self.leader(*topic).is_some());
        let begun = self.begin_writes(topics);
        Ok(self.finish(begun)? && have_leaders)
    }

    fn next_batch(&mut self, log: &Log, now: i64) -> Unsent {
        let mut ledger = self.ledger.lock();
        let mut marks = Vec::new();
        let mut records = Vec::new();
        for _ in 0..self.rng.random_range(1..4) {
            ledger.serials += 1;
            let serial = ledger.serials;
            let current = ledger.log(log.id).expect("the log has a leader");
            current.sent.insert(serial);
            let stays = log.topic.kind != Kind::Compacted || self.rng.random_ratio(1, 3);
            let is_mortal = !stays && self.rng.random_ratio(1, 2);
            let mortals = log.acked.iter().filter(|(_, record)| record.is_mortal);
            let dead = mortals.choose(&mut self.rng).filter(|_| !stays && !is_mortal);
            let dead = dead.filter(|(offset, _)| current.buried.insert(**offset));
            let own_key = if stays || is_mortal { serial } else { 0 };
            let key = dead.map_or(own_key, |(_, record)| record.serial).to_be_bytes().to_vec();
            let deletes = dead.map(|(offset, _)| *offset);
            marks.push(Acked { serial, stays, is_mortal, deletes });
            let value = deletes.is_none().then(|| [KNOWN_VALUE, &serial.to_be_bytes()].concat());
            records.push(Record { key: Some(key), value, serial: Some(serial) });
        }
        (marks, batches::encode(&records, now, None))
    }

    /// Reads these topics from their leaders, and returns whether each was read to its end.
    pub(super) fn read(&mut self, topics: &[Topic]) -> Result<bool, String> {
        let leaders = Vec::from_iter(topics.iter().filter_map(|topic| self.leader(*topic)));
        let have_leaders = leaders.len() == topics.len();
        let begun = self.begin(leaders.into_iter().map(|leader| leader.read().boxed()).collect());
        Ok(self.finish(begun)? && have_leaders)
    }

    /// Deletes the first records of a topic.
    pub(super) fn trim(&mut self) -> Result<(), String> {
        let Some(leader) = self.leader(self.topic(Kind::Trimmed)) else { return Ok(()) };
        let room = leader.log.end() - leader.log.delete_asked;
        if room > 0 {
            let before = leader.log.delete_asked + self.rng.random_range(1..=(room + 1) / 2);
            self.call(leader.delete_records(before))?;
        }
        Ok(())
    }

    /// Asks the controller to make this broker the leader of these topics, and their coordinator.
    pub(super) fn elect(&mut self, topics: &[Topic], leader: i32) -> Result<(), String> {
        let Some(controller) = self.controller().filter(|_| !topics.is_empty()) else {
            return Ok(());
        };
        let client = self.clients.fresh(controller);
        let state = topics.iter().any(|topic| topic.kind == Kind::Transactional).then_some(STATE);
        let names = topics.iter().map(|topic| topic.name).chain(state);
        let names = Vec::from_iter(names.map(|name| (name.to_owned(), 0)));
        event!("broker {leader} is to lead {names:?}");
        let mut replicas = NODES.map(BrokerId);
        replicas.shuffle(&mut self.rng);
        replicas.sort_by_key(|id| id.get() != leader);
        let has_answered = self.call(async move {
            let targets = Vec::from_iter(names.iter().map(|name| (name, Some(&replicas[..]))));
            client.alter_reassignments(&targets, false).await?;
            client.elect_leaders(ElectionType::Preferred, Some(names)).await.map(drop)
        })?;
        if has_answered {
            self.ledger.lock().count("elections");
            self.let_metadata_spread()?;
        }
        Ok(())
    }

    fn let_metadata_spread(&mut self) -> Result<(), String> {
        let newest = self.cluster.newest_image().map(|image| image.version());
        self.wait(SPREADING, |run| {
            run.cluster.nodes().iter().all(|(_, node)| Some(node.image().version()) >= newest)
        })?;
        Ok(())
    }

    /// Makes a topic, and returns whether it exists.
    pub(super) fn create(&mut self, topic: Topic) -> Result<bool, String> {
        let Some(controller) = self.controller() else { return Ok(false) };
        let client = self.clients.fresh(controller);
        let mut replicas = NODES.map(BrokerId);
        replicas.shuffle(&mut self.rng);
        let policy = if topic.kind == Kind::Compacted { "compact" } else { "delete" };
        let mut configs = vec![
            ("cleanup.policy", policy.to_owned()),
            ("internal.segment.bytes", self.plan.segment_bytes.to_string()),
            ("retention.ms", "-1".to_owned()),
            ("delete.retention.ms", "100".to_owned()),
        ];
        if self.plan.is_tiered(topic) {
            configs.push(("remote.storage.enable", "true".to_owned()));
            configs.push(("local.retention.bytes", "1".to_owned()));
        }
        let new = NewTopic {
            name: topic.name.to_owned(),
            assignment: vec![replicas.to_vec()],
            configs: configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            ..NewTopic::default()
        };
        self.call(async move { client.create_topic(&new).await })?;
        self.let_metadata_spread()?;
        let image = self.cluster.newest_image();
        let id = image.and_then(|image| Some(image.topic_named(topic.name)?.id));
        let mut ledger = self.ledger.lock();
        let Some(id) = id.filter(|id| !ledger.deleted.contains(id)) else { return Ok(false) };
        ledger.logs.insert(topic.name, Log::new(topic, id));
        Ok(true)
    }

    /// Deletes a topic, makes it anew and writes to it. If a request fails, the run goes on without this
    /// topic: a late deletion could hit the next one of its name.
    pub(super) fn remake(&mut self) -> Result<(), String> {
        let topic = self.topic(Kind::Remade);
        let controller = self.controller().filter(|_| self.cluster.nodes().len() >= 2);
        let Some(controller) = controller else { return Ok(()) };
        let Some(log) = self.ledger.lock().logs.remove(topic.name) else { return Ok(()) };
        event!("{} is made anew", topic.name);
        let client = self.clients.fresh(controller);
        if self.call(async move { client.delete_topic(topic.name).await })? {
            self.ledger.lock().deleted.push(log.id);
            if self.create(topic)? {
                self.ledger.lock().count("topics made anew");
                self.write(&[topic])?;
            }
        }
        Ok(())
    }
}

impl Leader {
    async fn connect(&self) -> Result<Connection, ClientError> {
        self.client.connect(&self.client.bootstrap()[0]).await
    }

    fn report(&self, finding: &str) {
        let name = self.log.topic.name;
        let finding =
            format!("{finding}; {name} at broker {} in epoch {}", self.broker, self.epoch);
        self.ledger.lock().findings.push(finding);
    }

    async fn produce(
        &self,
        batches: Vec<Unsent>,
        transactional_id: Option<&str>,
    ) -> Result<(), ClientError> {
        let connection = self.connect().await?;
        for (records, bytes) in batches {
            let request =
                ProduceRequest { transactional_id, ..produce_request(self.log.id, &bytes) };
            let answer = connection.call(&request, ANSWER).await?;
            let answer = &answer.responses[0].partition_responses[0];
            ClientError::check(answer.error_code, None)?;
            let name = self.log.topic.name;
            let base = answer.base_offset;
            event!("{name} takes offset {base} at broker {} in epoch {}", self.broker, self.epoch);
            let mut ledger = self.ledger.lock();
            for (offset, record) in (base..).zip(records) {
                ledger.count("records");
                let placed = ledger.log(self.log.id).map(|log| log.place(offset, record));
                ledger.findings.extend(placed.and_then(Result::err));
            }
        }
        Ok(())
    }

    async fn delete_records(self, before: i64) -> Result<(), ClientError> {
        let name = self.log.topic.name;
        event!("the records of {name} before {before} are to be deleted");
        self.ledger.lock().log(self.log.id).expect("this topic stays").delete_asked = before;
        let partitions = vec![DeleteRecordsPartition { offset: before, ..Default::default() }];
        let topic = DeleteRecordsTopic { name: name.to_owned(), partitions, ..Default::default() };
        let timeout_ms = ANSWER.as_millis() as i32;
        let request =
            DeleteRecordsRequest { topics: vec![topic], timeout_ms, ..Default::default() };
        let answer = self.connect().await?.call(&request, ANSWER).await?;
        ClientError::check(answer.topics[0].partitions[0].error_code, None)?;
        let mut ledger = self.ledger.lock();
        ledger.log(self.log.id).expect("this topic stays").delete_acked = before;
        ledger.count("deletions of records");
        Ok(())
    }

    /// Asks for the last deleted record and for the last acknowledged one, and then reads all.
    async fn read(self) -> Result<(), ClientError> {
        let log = &self.log;
        let is_out_of_range =
            |error: &ClientError| error.code() == Some(ErrorCode::OffsetOutOfRange);
        if log.delete_acked > 0 {
            let last = log.delete_acked - 1;
            match self.fetch(last).await {
                Ok(fetched) if fetched.is_empty() => {}
                Ok(_) => self.report(&format!("{STAYS_DELETED}: offset {last} can be read")),
                Err(error) if is_out_of_range(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let mut read = BTreeSet::new();
        for mut from in [(log.end() - 1).max(log.delete_asked), log.delete_asked] {
            while from < log.end() {
                let fetched = self.fetch(from).await.inspect_err(|error| {
                    if is_out_of_range(error) {
                        self.report(&format!("{NOT_HIDDEN}: offset {from} is out of range"));
                    }
                })?;
                read.extend(offsets_of(&fetched));
                from = self.advance(from, &fetched)?;
            }
        }
        // Compaction may have dropped a record and its tombstone between two fetches.
        for dead in log.without_tombstone(&read) {
            if offsets_of(&self.fetch(dead).await?).any(|offset| offset == dead) {
                self.report(&format!("{STAYS_DELETED}: offset {dead} has outlived its tombstone"));
            }
        }
        if log.topic.kind == Kind::Transactional {
            self.read_committed().await?;
        }
        Ok(())
    }

    /// Judges what a fetch at `from` has brought, and returns the next offset to fetch.
    fn advance(&self, from: i64, fetched: &[Batch]) -> Result<i64, ClientError> {
        let checked =
            self.ledger.lock().log(self.log.id).map(|log| log.check_fetched(from, fetched));
        checked.and_then(Result::err).iter().for_each(|finding| self.report(finding));
        // The high watermark of a new leader may lag.
        let next = fetched.last().map(|batch| batch.end).filter(|next| *next > from);
        next.ok_or_else(|| ClientError::Broker {
            code: ErrorCode::OffsetNotAvailable,
            message: Some(format!("{} has nothing at offset {from}", self.log.topic.name)),
        })
    }

    async fn fetch(&self, from: i64) -> Result<Vec<Batch>, ClientError> {
        Ok(self.fetch_at_level(from, 0).await?.0)
    }

    async fn fetch_at_level(
        &self,
        from: i64,
        isolation_level: i8,
    ) -> Result<(Vec<Batch>, PartitionData), ClientError> {
        let partition = FetchPartition {
            fetch_offset: from,
            partition_max_bytes: FETCH_BYTES,
            current_leader_epoch: self.epoch,
            ..Default::default()
        };
        let topic_id = self.log.id.0;
        let topic = FetchTopic { topic_id, partitions: vec![partition], ..Default::default() };
        let request = FetchRequest { topics: vec![topic], isolation_level, ..Default::default() };
        let mut answer = self.connect().await?.call(&request, ANSWER).await?;
        ClientError::check(answer.error_code, None)?;
        let data = answer.responses[0].partitions.remove(0);
        ClientError::check(data.error_code, None)?;
        self.ledger.lock().count("fetches");
        let bytes = data.records.as_ref().and_then(|records| records.as_bytes());
        let fetched = batches::parse(bytes.map_or(&[], |bytes| bytes)).map_err(|what| {
            self.report(&format!("{NOT_HIDDEN}: in the answer for offset {from}, {what}"));
            ClientError::Codec(what)
        })?;
        Ok((fetched, data))
    }
}

fn offsets_of(batches: &[Batch]) -> impl Iterator<Item = i64> {
    batches.iter().flat_map(|batch| &batch.records).map(|(offset, _)| *offset)
}

/// The request names the topic by its id, so that a late batch cannot reach the next topic of that name.
fn produce_request(id: TopicId, batch: &[u8]) -> ProduceRequest<'_> {
    let partition = PartitionProduceData { records: Some(batch), ..Default::default() };
    let topic =
        TopicProduceData { topic_id: id.0, partition_data: vec![partition], ..Default::default() };
    let timeout_ms = ANSWER.as_millis() as i32;
    ProduceRequest { acks: -1, timeout_ms, topic_data: vec![topic], ..Default::default() }
}
