//! Transactional writers and readers of committed records.
//!
//! A writer's transaction puts its next number into every partition, and stores that number as an
//! offset of the writer's group. Some transactions are aborted, and some abandoned. After that and
//! after any error, a new instance goes on from the stored offset. So a transaction that is only
//! partly visible leaves a gap or a repetition in the numbers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, wait};
use millrace_tests::counts::{CountReader, Counts};
use millrace_tests::groups::OFFSETS;
use millrace_tests::load::client;
use millrace_tests::report;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};

const TOPIC: &str = "transactions";
const PARTITIONS: i32 = 3;
const WRITERS: [&str; 3] = ["first", "second", "third"];

/// How long one call of a writer may take.
const CALL: Duration = Duration::from_secs(5);

/// How long things may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The writers, and a reader at the tail.
pub struct TransactionalLoad {
    stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Writer>>,
    tail: CountReader,
}

struct Writer {
    name: &'static str,
    bootstrap: String,
    stop: Arc<AtomicBool>,
    /// The newest number that is known to be committed.
    committed: i64,
    /// Whether the commit of the next number was asked for, and not answered.
    in_doubt: bool,
    instances: u32,
}

impl TransactionalLoad {
    /// Returns when every writer has committed.
    pub fn start(cluster: &Cluster) -> TransactionalLoad {
        let assignment = Vec::new();
        let configs = Vec::new();
        let topic =
            NewTopic { name: TOPIC, partitions: PARTITIONS, replication: 3, assignment, configs };
        cluster.admin().create_topic(&topic).expect("a live cluster makes topics");
        cluster.wait_in_sync(TOPIC, PATIENCE);
        let stop = Arc::new(AtomicBool::new(false));
        let writers = WRITERS.map(|name| {
            let bootstrap = cluster.bootstrap();
            let stop = stop.clone();
            let writer =
                Writer { name, bootstrap, stop, committed: 0, in_doubt: false, instances: 0 };
            thread::spawn(|| writer.run())
        });
        let tail = CountReader::start(&cluster.bootstrap(), TOPIC, PARTITIONS);
        let mut load = TransactionalLoad { stop, writers: writers.into(), tail };
        load.wait_healed(cluster);
        load
    }

    /// Waits until a further transaction of every writer is visible, and all replicas are in sync.
    pub fn wait_healed(&mut self, cluster: &Cluster) {
        self.tail.wait_progress(WRITERS.len() * PARTITIONS as usize, 1);
        for topic in [TOPIC, OFFSETS, "__transaction_state"] {
            cluster.wait_in_sync(topic, PATIENCE);
        }
    }

    /// Stops the writers. The reader at the tail and a new one must see just what they committed.
    pub fn finish(self, cluster: &Cluster) {
        self.stop.store(true, Ordering::Relaxed);
        let mut expected = Counts::new();
        let mut commits = 0;
        let mut instances = 0;
        for thread in self.writers {
            let writer = wait::joined("a transactional writer", PATIENCE, thread);
            expected.extend((0..PARTITIONS).map(|index| (writer.key(index), writer.committed)));
            commits += writer.committed;
            instances += writer.instances;
        }
        for mut reader in [self.tail, CountReader::start(&cluster.bootstrap(), TOPIC, PARTITIONS)] {
            reader.wait_until(&format!("{expected:?}"), |counts| *counts == expected);
        }
        report::line(format!("transactions: {commits} committed by {instances} instances"));
    }
}

impl Writer {
    fn run(mut self) -> Writer {
        let mut settings = client(&self.bootstrap);
        settings.set("group.id", self.name).set("isolation.level", "read_committed");
        let group: BaseConsumer = settings.create().expect("the settings are right");
        loop {
            self.instances += 1;
            match self.run_instance(&group) {
                Ok(true) => return self,
                Ok(false) => {}
                Err(error) => crate::say(&format!("writer {} starts anew: {error}", self.name)),
            }
        }
    }

    /// Returns whether the writer has stopped with no transaction open.
    fn run_instance(&mut self, group: &BaseConsumer) -> KafkaResult<bool> {
        // If the group's coordinator is down, librdkafka 2.12 looks for the next one only when some
        // connection opens or closes, and ignores the call's timeout. Idle connections provide that.
        let mut settings = client(&self.bootstrap);
        settings.set("transactional.id", self.name).set("connections.max.idle.ms", "1000");
        let producer: ThreadedProducer<DefaultProducerContext> = settings.create()?;
        producer.init_transactions(CALL)?;
        self.recover(group)?;
        let metadata = group.group_metadata().expect("the consumer has a group");
        for round in 1.. {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            let number = self.committed + 1;
            let commits = round % 5 != 0;
            let value = if commits { number.to_string() } else { "never committed".to_owned() };
            producer.begin_transaction()?;
            for index in 0..PARTITIONS {
                let key = self.key(index);
                let record = BaseRecord::to(TOPIC).partition(index).key(&key).payload(&value);
                producer.send(record).map_err(|(error, _)| error)?;
            }
            producer.send_offsets_to_transaction(&position(number)?, &metadata, CALL)?;
            producer.flush(CALL)?;
            if commits {
                self.in_doubt = true;
                producer.commit_transaction(CALL)?;
                self.committed = number;
                self.in_doubt = false;
            } else if round < 50 {
                producer.abort_transaction(CALL)?;
            } else {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Learns from the group's offset how the last instance's transaction has ended.
    fn recover(&mut self, group: &BaseConsumer) -> KafkaResult<()> {
        let stored = group.committed_offsets(position(0)?, CALL)?;
        let stored = &stored.elements()[0];
        stored.error()?;
        let stored = if let Offset::Offset(number) = stored.offset() { number } else { 0 };
        let possible = self.committed..=self.committed + i64::from(self.in_doubt);
        assert!(possible.contains(&stored), "{}: {stored} is not in {possible:?}", self.name);
        self.committed = stored;
        self.in_doubt = false;
        Ok(())
    }

    fn key(&self, partition: i32) -> String {
        format!("{}-{partition}", self.name)
    }
}

fn position(number: i64) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(TOPIC, 0, Offset::Offset(number))?;
    Ok(list)
}
