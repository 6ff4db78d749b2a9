//! A topic whose acknowledged records are known, and the requests that write, delete and read them.

use std::collections::BTreeMap;
use std::time::SystemTime;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DeleteRecordsRequest, FetchRequest, ProduceRequest, TopicName};
use millrace_testkit::admin::{Admin, NewTopic, NodeId};
use millrace_testkit::{Cluster, wait};
use millrace_tests::churn::batches::{self, Record};

use super::MINUTE;

/// DeleteRecords removes the offsets before this one. It lies within the first segment.
const DELETED: i64 = 2;
/// Room for four batches.
const SEGMENT_BYTES: &str = "340";
const TIMEOUT_MS: i32 = 2_000;

/// A topic with three replicas.
pub struct Topic {
    pub name: &'static str,
    /// What happens to each partition, for a report.
    labels: Vec<String>,
    /// The number in each acknowledged record, by partition and offset.
    acked: Vec<BTreeMap<i64, u32>>,
    /// The number in the last record that was sent.
    serial: u32,
    /// The records before this offset are deleted.
    start: i64,
}

/// Why a partition was not read to its end.
enum Unread {
    /// The broker cannot serve it now.
    Later(String),
    /// The broker has broken a promise.
    Wrong(String),
}

impl Topic {
    /// Makes a topic with a partition for each label. Broker 1 leads them.
    pub fn create(cluster: &Cluster, name: &'static str, labels: Vec<String>) -> Topic {
        let assignment = vec![vec![1, 2, 3]; labels.len()];
        let configs = vec![("internal.segment.bytes", SEGMENT_BYTES), ("retention.ms", "-1")];
        let new = NewTopic { name, assignment, partitions: -1, replication: -1, configs };
        wait::until("the topic to be made", MINUTE, || cluster.admin().create_topic(&new));
        cluster.wait_in_sync(name, MINUTE);
        Topic { name, acked: vec![BTreeMap::new(); labels.len()], labels, serial: 0, start: 0 }
    }

    /// Deletes the topic and makes it again.
    pub fn make_anew(&mut self, cluster: &Cluster) {
        cluster.admin().delete_topic(self.name).expect("the topic exists");
        wait::until("all brokers to forget the topic", MINUTE, || {
            let mut answers = cluster.admin().partitions_by_broker(self.name).into_iter();
            answers
                .find(|(_, known)| known.is_ok())
                .map_or(Ok(()), |known| Err(format!("{known:?}")))
        });
        *self =
            Topic { serial: self.serial, ..Topic::create(cluster, self.name, self.labels.clone()) };
    }

    /// The indexes of the partitions.
    pub fn partitions(&self) -> Vec<i32> {
        (0..).take(self.labels.len()).collect()
    }

    /// Asks for `leader` to lead all partitions. `Ok` if it does, and all replicas are in sync.
    pub fn try_lead(&self, cluster: &Cluster, leader: NodeId) -> Result<(), String> {
        let admin = broker(cluster, leader);
        let states = admin.partitions(self.name)?;
        let open =
            states.iter().filter(|state| state.leader != Some(leader) || state.isr.len() < 3);
        let open = Vec::from_iter(open);
        if open.is_empty() {
            return Ok(());
        }
        let replicas = [vec![leader], cluster.all_but(leader)].concat();
        let unordered = open.iter().filter(|state| state.replicas != replicas);
        let moves = Vec::from_iter(unordered.map(|state| (state.index, Some(replicas.clone()))));
        if !moves.is_empty() {
            admin.reassign(self.name, &moves)?;
        }
        let elected = admin.elect_preferred(self.name, &self.partitions());
        let open = open.iter().map(|state| format!("{}: {state:?}", self.label(state.index)));
        Err(format!("{}; the election gave {elected:?}", Vec::from_iter(open).join(", ")))
    }

    /// Writes so many batches of one record to each partition, with acks=all.
    pub fn write(&mut self, cluster: &Cluster, batches: usize) {
        for _ in 0..batches {
            let mut waiting = self.partitions();
            wait::until("acknowledgements", MINUTE, || {
                let states = cluster.admin().partitions(self.name)?;
                let leader = states[waiting[0] as usize].leader.ok_or("there is no leader")?;
                let errors = self.produce(&broker(cluster, leader), &waiting)?;
                waiting = errors.keys().copied().collect();
                let errors =
                    errors.iter().map(|(index, code)| format!("{}: {code}", self.label(*index)));
                if waiting.is_empty() { Ok(()) } else { Err(Vec::from_iter(errors).join(", ")) }
            });
        }
    }

    /// Sends a new record to these partitions. Returns the error codes by partition.
    fn produce(
        &mut self,
        leader: &Admin,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, i16>, String> {
        self.serial += 1;
        let record = Record { key: None, value: Some(vec![0; 4]), serial: Some(self.serial) };
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is later").as_millis() as i64;
        let batch = bytes::Bytes::from(batches::encode(&[record], now, None));
        let data = partitions.iter().map(|index| {
            PartitionProduceData::default().with_index(*index).with_records(Some(batch.clone()))
        });
        let topic = TopicProduceData::default().with_name(self.wire_name());
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(TIMEOUT_MS)
            .with_topic_data(vec![topic.with_partition_data(data.collect())]);
        let mut errors = BTreeMap::new();
        for answer in &leader.ask(&request, 9)?.responses[0].partition_responses {
            if answer.error_code != 0 {
                errors.insert(answer.index, answer.error_code);
            } else if self.acked[answer.index as usize]
                .insert(answer.base_offset, self.serial)
                .is_some()
            {
                panic!(
                    "{}: offset {} is given twice",
                    self.label(answer.index),
                    answer.base_offset
                );
            }
        }
        Ok(errors)
    }

    /// Deletes the first records of all partitions, which have one leader.
    pub fn delete_first_records(&mut self, cluster: &Cluster) {
        let partitions = self.partitions().into_iter().map(|index| {
            DeleteRecordsPartition::default().with_partition_index(index).with_offset(DELETED)
        });
        let topic = DeleteRecordsTopic::default().with_name(self.wire_name());
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic.with_partitions(partitions.collect())])
            .with_timeout_ms(TIMEOUT_MS);
        wait::until("the deletion", MINUTE, || {
            let answer = broker(cluster, cluster.leader_of(self.name, 0)).ask(&request, 2)?;
            let failed = answer.topics[0].partitions.iter().find(|result| result.error_code != 0);
            failed.map_or(Ok(()), |result| Err(format!("{result:?}")))
        });
        self.start = DELETED;
    }

    /// Reads all partitions from `leader`. `Err` if it cannot serve one of them now.
    ///
    /// # Panics
    /// If a record is missing, is another one, or is back after its deletion.
    pub fn read(&self, cluster: &Cluster, leader: NodeId) -> Result<(), String> {
        let mut wrong = Vec::new();
        let mut later = Vec::new();
        for index in self.partitions() {
            match self.read_partition(&broker(cluster, leader), index) {
                Ok(()) => {}
                Err(Unread::Later(why)) => later.push(format!("{}: {why}", self.label(index))),
                Err(Unread::Wrong(why)) => wrong.push(format!("{}: {why}", self.label(index))),
            }
        }
        assert!(wrong.is_empty(), "at broker {leader}, {}", wrong.join("; "));
        if later.is_empty() { Ok(()) } else { Err(later.join("; ")) }
    }

    fn read_partition(&self, leader: &Admin, index: i32) -> Result<(), Unread> {
        if self.start > 0
            && self.fetch(leader, index, self.start - 1)?.is_some_and(|found| !found.is_empty())
        {
            return Err(Unread::Wrong("deleted records are back".to_owned()));
        }
        let acked = &self.acked[index as usize];
        let mut found = BTreeMap::new();
        for (offset, serial) in acked.range(self.start..) {
            if !found.contains_key(offset) {
                let fetched = self.fetch(leader, index, *offset)?;
                found = fetched
                    .ok_or_else(|| Unread::Wrong(format!("offset {offset} is out of range")))?;
            }
            match found.get(offset) {
                Some(read) if read == serial => {}
                // The high watermark of a new leader may lag.
                None if found.is_empty() => {
                    return Err(Unread::Later(format!("nothing at offset {offset}")));
                }
                None => return Err(Unread::Wrong(format!("offset {offset} is skipped"))),
                Some(_) => {
                    return Err(Unread::Wrong(format!("offset {offset} has another record")));
                }
            }
        }
        Ok(())
    }

    /// The numbers in the records from this offset on. `None` if the offset is out of range.
    fn fetch(
        &self,
        leader: &Admin,
        index: i32,
        from: i64,
    ) -> Result<Option<BTreeMap<i64, u32>>, Unread> {
        let partition = FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(from)
            .with_partition_max_bytes(1 << 20);
        let topic =
            FetchTopic::default().with_topic(self.wire_name()).with_partitions(vec![partition]);
        // Only a leader answers a Fetch before version 11.
        let answer = leader.ask(&FetchRequest::default().with_topics(vec![topic]), 10);
        let answer = answer.map_err(Unread::Later)?;
        let data = &answer.responses[0].partitions[0];
        match ResponseError::try_from_code(data.error_code) {
            None => {}
            Some(ResponseError::OffsetOutOfRange) => return Ok(None),
            Some(error) => return Err(Unread::Later(error.to_string())),
        }
        let fetched =
            batches::parse(data.records.as_deref().unwrap_or_default()).map_err(Unread::Wrong)?;
        let records = fetched.into_iter().flat_map(|batch| batch.records);
        Ok(Some(records.map(|(offset, record)| (offset, record.serial.unwrap_or(0))).collect()))
    }

    fn label(&self, index: i32) -> String {
        format!("{}-{index} ({})", self.name, self.labels[index as usize])
    }

    fn wire_name(&self) -> TopicName {
        TopicName(self.name.into())
    }
}

fn broker(cluster: &Cluster, id: NodeId) -> Admin {
    Admin::new(vec![cluster.node(id).client_port()])
}
