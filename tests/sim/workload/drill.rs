//! The load of a drill: one topic is written, and the others stay idle.

use std::time::Duration;

use bytes::Bytes;
use millrace_client::{ClusterClient, NewTopic, Producer, ProducerOptions, ProducerRecord};
use millrace_model::ErrorCode;
use millrace_testkit::history::{Mark, Placed};

use super::{Client, Stage, Topic, consumers};

/// Partitions of one idle topic.
const IDLE_TOPIC_PARTITIONS: usize = 1000;
/// Between two records of one partition.
const PAUSE: Duration = Duration::from_millis(500);
const RECORD_BYTES: usize = 100;

impl Client {
    /// Makes `idle` partitions and the topic `written`. Writes that until the load ends, and reads it back.
    pub async fn drill(self, written: Topic, idle: usize) {
        let cluster = self.cluster("drill");
        for first in (0..idle).step_by(IDLE_TOPIC_PARTITIONS) {
            let partitions = i32::try_from(IDLE_TOPIC_PARTITIONS.min(idle - first));
            create(&cluster, &format!("idle-{first}"), partitions.expect("it is small")).await;
        }
        create(&cluster, written.name, written.partitions).await;
        self.book.open().topics.entry(written.name.to_owned()).or_default();
        let options =
            ProducerOptions { request_timeout: super::ANSWER, ..ProducerOptions::default() };
        let producer = Producer::new(&cluster, options);
        let writers =
            (0..written.partitions).map(|index| self.write(&producer, written.name, index));
        futures::future::join_all(writers).await;
        consumers::read_back(self, written).await;
    }

    /// Writes one record at a time to one partition. No record may fail.
    async fn write(&self, producer: &Producer, topic: &str, partition: i32) {
        self.book.open().under_way += 1;
        for sequence in (0..).take_while(|_| self.stage() == Stage::Load) {
            let mark = Mark { producer: partition.unsigned_abs(), sequence };
            let record = ProducerRecord {
                partition: Some(partition),
                value: Some(Bytes::from(mark.value(RECORD_BYTES))),
                ..ProducerRecord::default()
            };
            let answer = match producer.send(topic, record).await {
                Ok(answer) => answer.await.expect("the producer outlives its records"),
                Err(error) => Err(error.into()),
            };
            match answer {
                Ok(at) => {
                    let mut book = self.book.open();
                    book.acked += 1;
                    let acked = &mut book.topics.entry(topic.to_owned()).or_default().acked;
                    acked.push(Placed { partition, offset: at.offset.get(), mark });
                }
                Err(error) => {
                    self.book.open().findings.push(format!("{topic}-{partition}: {error}"));
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.book.open().under_way -= 1;
    }
}

async fn create(cluster: &ClusterClient, name: &str, partitions: i32) {
    let new =
        NewTopic { name: name.to_owned(), partitions: Some(partitions), ..NewTopic::default() };
    while let Err(error) = cluster.create_topic(&new).await
        && error.code() != Some(ErrorCode::TopicAlreadyExists)
    {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
