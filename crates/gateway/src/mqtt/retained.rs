//! The retained messages of one topic: for each MQTT topic, the newest record with the retain flag. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::ConsumerRecord;
use millrace_host::Budget;
use millrace_model::{Offset, Timestamp, Uuid};

use super::filter::{below, matches};
use super::publication::{Publication, has_retain_flag};

/// The erasures of a topic, each with whether it is still open.
pub type Erasures = Vec<(Uuid, bool)>;

/// See the module.
pub struct Retained {
    topic: Arc<str>,
    budget: Arc<Budget>,
    messages: BTreeMap<Arc<str>, Kept>,
    /// Whether a message without a payload is kept. It hides older ones in other partitions.
    has_cleared: bool,
    log_starts: BTreeMap<i32, Offset>,
    erasures: Erasures,
}

struct Kept {
    publication: Arc<Publication>,
    partition: i32,
    offset: Offset,
    timestamp: Timestamp,
}

impl Retained {
    /// No message is retained.
    pub fn new(topic: Arc<str>, budget: Arc<Budget>) -> Retained {
        Retained {
            topic,
            budget,
            messages: BTreeMap::new(),
            has_cleared: false,
            log_starts: BTreeMap::new(),
            erasures: Vec::new(),
        }
    }

    /// Takes in the next record of a partition. Returns false if the budget has no room for it; the
    /// older message of its MQTT topic is gone even then.
    pub fn note(&mut self, name: &str, record: &ConsumerRecord) -> bool {
        let ConsumerRecord { partition, offset, timestamp, .. } = *record;
        // Kafka's clients differ in the partition that they choose for a key.
        let is_newer = |kept: &Kept| kept.partition != partition && kept.timestamp > timestamp;
        let counts = has_retain_flag(record) || record.value.is_none();
        if !counts || self.messages.get(name).is_some_and(is_newer) {
            return true;
        }
        self.messages.remove(name);
        let Some(memory) = self.budget.try_take(Publication::cost(record)) else { return false };
        let publication = Arc::new(Publication::new(&self.topic, name, record, memory));
        self.has_cleared |= !publication.has_payload();
        self.messages
            .insert(publication.name.clone(), Kept { publication, partition, offset, timestamp });
        true
    }

    /// Drops all messages if the erasures have changed, and says so. An order does not name its keys, so
    /// the topic must be read anew.
    pub fn note_erasures(&mut self, erasures: Erasures) -> bool {
        let has_changed = erasures != self.erasures;
        if has_changed {
            self.erasures = erasures;
            self.clear();
        }
        has_changed
    }

    /// Drops the messages that retention or DeleteRecords has removed from the log.
    pub fn note_log_starts(&mut self, starts: &BTreeMap<i32, Offset>) {
        if *starts != self.log_starts {
            self.messages.retain(|_, kept| starts.get(&kept.partition) <= Some(&kept.offset));
            self.log_starts.clone_from(starts);
        }
    }

    /// Frees the messages without a payload. Call it when all partitions are read to their ends.
    pub fn forget_cleared(&mut self) {
        if std::mem::take(&mut self.has_cleared) {
            self.messages.retain(|_, kept| kept.publication.has_payload());
        }
    }

    /// Drops all messages.
    pub fn clear(&mut self) {
        self.messages.clear();
    }

    /// The messages whose MQTT topics match `filter`.
    pub fn matching<'a>(&'a self, filter: &'a str) -> impl Iterator<Item = &'a Arc<Publication>> {
        let stem = filter.split(['+', '#']).next().unwrap_or_default().trim_end_matches('/');
        let candidates = below(&self.messages, stem).map(|(_, kept)| &kept.publication);
        candidates.filter(move |message| message.has_payload() && matches(filter, &message.name))
    }
}
