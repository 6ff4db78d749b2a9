//! The retained messages of one topic: for each MQTT topic, the newest record with the retain flag. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use millrace_client::ConsumerRecord;
use millrace_host::{Budget, Mutex};
use millrace_model::{Offset, Timestamp, Uuid};

use super::filter::matches;
use super::publication::{Publication, has_retain_flag};

/// The erasures of a topic, each with whether it is still open.
pub type Erasures = Vec<(Uuid, bool)>;

/// See the module.
pub struct Retained {
    topic: Arc<str>,
    budget: Arc<Budget>,
    messages: BTreeMap<Arc<str>, Kept>,
    /// The names of the messages without a payload. They hide older ones in other partitions.
    cleared: BTreeSet<Arc<str>>,
    /// Counts the messages that were kept.
    serial: u64,
    log_starts: BTreeMap<i32, Offset>,
    erasures: Erasures,
}

/// Yields the messages that match a filter, one at a time, so a slow subscriber holds no list of them.
/// It leaves out messages that are newer than itself, since the subscriber gets those live.
pub struct Cursor {
    retained: Arc<Mutex<Retained>>,
    filter: Arc<str>,
    serial: u64,
    last: Option<Arc<str>>,
}

struct Kept {
    serial: u64,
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
            cleared: BTreeSet::new(),
            serial: 0,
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
        self.cleared.remove(name);
        let clears = record.value.as_deref().unwrap_or_default().is_empty();
        let cost = Publication::cost(record);
        if self.budget.free() < cost {
            self.forget_cleared();
        }
        let Some(memory) = self.budget.try_take(cost) else { return clears };
        let publication = Arc::new(Publication::new(&self.topic, name, record, memory));
        let name = publication.name.clone();
        self.cleared.extend(clears.then(|| name.clone()));
        self.serial += 1;
        self.messages
            .insert(name, Kept { serial: self.serial, publication, partition, offset, timestamp });
        true
    }

    /// Returns whether the erasures have changed. An order does not name its keys, so the caller must
    /// then clear the messages and read the topic anew.
    pub fn note_erasures(&mut self, erasures: Erasures) -> bool {
        std::mem::replace(&mut self.erasures, erasures) != self.erasures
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
        for name in std::mem::take(&mut self.cleared) {
            self.messages.remove(&name);
        }
    }

    /// Drops all messages.
    pub fn clear(&mut self) {
        self.messages.clear();
        self.cleared.clear();
    }

    /// The messages behind the name `last` whose MQTT topics match `filter`, each with its serial.
    pub fn matching<'a>(
        &'a self,
        filter: &'a str,
        last: Option<&'a str>,
    ) -> impl Iterator<Item = (u64, &'a Arc<Publication>)> {
        let stem = filter.split(['+', '#']).next().unwrap_or_default().trim_end_matches('/');
        let from = last.map_or(Bound::Included(stem), Bound::Excluded);
        self.messages
            .range::<str, _>((from, Bound::Unbounded))
            .take_while(move |(name, _)| name.starts_with(stem))
            .filter(move |(name, kept)| kept.publication.has_payload() && matches(filter, name))
            .map(|(_, kept)| (kept.serial, &kept.publication))
    }
}

impl Cursor {
    /// A cursor before the first message.
    pub fn new(retained: &Arc<Mutex<Retained>>, filter: Arc<str>) -> Cursor {
        Cursor { retained: retained.clone(), filter, serial: retained.lock().serial, last: None }
    }
}

impl Iterator for Cursor {
    type Item = Arc<Publication>;

    fn next(&mut self) -> Option<Arc<Publication>> {
        let retained = self.retained.lock();
        let (_, found) = retained
            .matching(&self.filter, self.last.as_deref())
            .find(|(serial, _)| *serial <= self.serial)?;
        let found = found.clone();
        self.last = Some(found.name.clone());
        Some(found)
    }
}
