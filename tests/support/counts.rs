//! A reader of committed records for writers that count: the values of each key must be 1, 2, 3 and
//! so on. A record that is lost, repeated or from an aborted transaction breaks the row.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_testkit::wait;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::load::client;

/// How long counts may stand still on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// The newest count of each key.
pub type Counts = BTreeMap<String, i64>;

/// Reads a topic from its beginning with `read_committed`.
pub struct CountReader {
    consumer: BaseConsumer,
    counts: Counts,
}

impl CountReader {
    /// Begins to fetch.
    pub fn start(bootstrap: &str, topic: &str, partitions: i32) -> CountReader {
        let mut settings = client(bootstrap);
        settings.set("group.id", "not-joined").set("enable.auto.commit", "false");
        settings.set("isolation.level", "read_committed").set("auto.offset.reset", "error");
        settings.set("fetch.wait.max.ms", "50").set("fetch.error.backoff.ms", "20");
        let consumer: BaseConsumer = settings.create().expect("the settings are right");
        let mut all = TopicPartitionList::new();
        all.add_partition_range(topic, 0, partitions - 1);
        all.set_all_offsets(Offset::Beginning).expect("it is a valid offset");
        consumer.assign(&all).expect("partitions can be assigned");
        CountReader { consumer, counts: Counts::new() }
    }

    /// Takes the records that have arrived.
    ///
    /// # Panics
    /// When a value is not the next count of its key.
    pub fn read(&mut self) -> &Counts {
        while let Some(polled) = self.consumer.poll(Duration::from_millis(1)) {
            // The client reports brokers that are down, and goes on.
            let Ok(record) = polled else { continue };
            let [key, value] = [record.key(), record.payload()]
                .map(|bytes| String::from_utf8_lossy(bytes.unwrap_or_default()));
            let count = self.counts.entry(key.to_string()).or_default();
            *count += 1;
            let partition = record.partition();
            let offset = record.offset();
            assert_eq!(value, count.to_string(), "{key}, partition {partition}, offset {offset}");
        }
        &self.counts
    }

    /// Reads until the counts are as wanted.
    pub fn wait_until(&mut self, what: &str, mut wanted: impl FnMut(&Counts) -> bool) {
        wait::until(what, PATIENCE, || {
            let counts = self.read();
            if wanted(counts) { Ok(()) } else { Err(format!("{counts:?}")) }
        });
    }

    /// Reads until so many keys have each risen by `more`.
    pub fn wait_progress(&mut self, keys: usize, more: i64) {
        let before = self.read().clone();
        self.wait_until("further committed records", |now| {
            let risen = now.iter().map(|(key, count)| count - before.get(key).unwrap_or(&0));
            risen.filter(|risen| *risen >= more).count() == keys
        });
    }
}
