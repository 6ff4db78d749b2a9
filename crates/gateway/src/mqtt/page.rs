//! The retained messages of one range of MQTT topics. Pure.
//!
//! A page that runs out of memory shortens its range. So it never lacks a message within its range, and
//! its reader knows where to go on.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use millrace_client::ConsumerRecord;
use millrace_host::{Budget, Reservation};
use millrace_model::{Offset, Timestamp};

use super::filter::{is_past, matches};
use super::publication::Publication;

/// See the module.
pub struct Page {
    /// The first MQTT topic of the range.
    pub from: Arc<str>,
    /// Whether the page has seen all earlier records of the log.
    pub is_loaded: bool,
    /// Whether the first message may be larger than the limit, because a subscriber waits for it.
    pub is_awaited: bool,
    /// The first MQTT topic after the range; `None` if the range has no end.
    until: Option<Arc<str>>,
    /// Covers `until`. The messages have reservations of their own, in the same budget.
    memory: Reservation,
    limit: usize,
    bytes: usize,
    /// The bytes when the load ended, or the range last got shorter.
    full_bytes: usize,
    messages: BTreeMap<Arc<str>, Kept>,
    /// The names of the messages without a payload. They hide older ones that are read later.
    cleared: BTreeSet<Arc<str>>,
}

/// A retained message, and where its record is.
pub struct Kept {
    pub publication: Arc<Publication>,
    pub partition: i32,
    pub offset: Offset,
}

impl Page {
    /// An empty page that takes up to `limit` bytes of `budget`.
    pub fn new(from: Arc<str>, budget: &Arc<Budget>, limit: usize) -> Page {
        Page {
            from,
            is_loaded: false,
            is_awaited: false,
            until: None,
            memory: Reservation::empty(budget),
            limit,
            bytes: 0,
            full_bytes: 0,
            messages: BTreeMap::new(),
            cleared: BTreeSet::new(),
        }
    }

    /// Whether the MQTT topic `name` is in the range.
    pub fn covers(&self, name: &str) -> bool {
        *self.from <= *name && self.until.as_deref().is_none_or(|until| name < until)
    }

    /// The end of the range, if `filter` can match MQTT topics from there on.
    pub fn rest_of(&self, filter: &str) -> Option<&Arc<str>> {
        self.until.as_ref().filter(|until| !is_past(filter, until))
    }

    /// Takes in a record that sets or clears a retained message. Records may come in any order.
    /// Returns the message if it changes what subscribers get.
    pub fn note(
        &mut self,
        topic: &Arc<str>,
        name: &str,
        record: &ConsumerRecord,
    ) -> Option<Arc<Publication>> {
        let ConsumerRecord { partition, offset, timestamp, .. } = *record;
        let is_newer = |kept: &Kept| kept.is_newer_than(partition, offset, timestamp);
        if !self.covers(name) || self.messages.get(name).is_some_and(is_newer) {
            return None;
        }
        let had_payload =
            self.messages.get(name).is_some_and(|kept| kept.publication.has_payload());
        self.remove(name);
        let cost = Publication::cost(record);
        let Some(memory) = self.make_room(name, cost) else {
            self.end_at(name.into());
            return None;
        };
        let publication = Arc::new(Publication::new(topic, name, record, memory));
        let name = publication.name.clone();
        self.cleared.extend((!publication.has_payload()).then(|| name.clone()));
        self.bytes += cost;
        self.messages.insert(name, Kept { publication: publication.clone(), partition, offset });
        (had_payload || publication.has_payload()).then_some(publication)
    }

    /// The messages from the name `from` on whose MQTT topics match `filter`.
    pub fn matching<'a>(
        &'a self,
        filter: &'a str,
        from: &str,
    ) -> impl Iterator<Item = &'a Kept> + use<'a> {
        self.messages
            .range::<str, _>((Bound::Included(from), Bound::Unbounded))
            .take_while(move |(name, _)| !is_past(filter, name))
            .filter(move |(name, kept)| kept.publication.has_payload() && matches(filter, name))
            .map(|(_, kept)| kept)
    }

    /// Frees the messages before the name `from`, which becomes the start of the range.
    pub fn start_at(&mut self, from: &Arc<str>) {
        while let Some(first) = self.messages.keys().next().filter(|name| *name < from).cloned() {
            self.remove(&first);
        }
        self.from = from.clone();
    }

    /// Shortens the range until the page has at most `limit` bytes, or one message.
    pub fn shrink_to(&mut self, limit: usize) {
        self.limit = self.limit.min(limit);
        while self.bytes > limit && self.messages.len() > 1 {
            let last = self.messages.keys().next_back().expect("there are several").clone();
            self.end_at(last);
        }
    }

    /// Drops the messages whose records lie before these offsets.
    pub fn forget_before(&mut self, starts: &BTreeMap<i32, Offset>) {
        let gone = self.messages.iter();
        let gone = gone.filter(|(_, kept)| starts.get(&kept.partition) > Some(&kept.offset));
        for name in Vec::from_iter(gone.map(|(name, _)| name.clone())) {
            self.remove(&name);
        }
    }

    /// Notes that the page has seen all earlier records.
    pub fn finish_load(&mut self) {
        self.is_loaded = true;
        self.forget_cleared();
        self.full_bytes = self.bytes;
    }

    /// Whether the page has lost half of its bytes since it was full, so that a new one would reach further.
    pub fn has_emptied(&self) -> bool {
        self.is_loaded && self.until.is_some() && self.bytes < self.full_bytes / 2
    }

    /// Frees the messages without a payload, unless the page still needs them for its load.
    pub fn forget_cleared(&mut self) {
        while self.is_loaded
            && let Some(name) = self.cleared.pop_first()
        {
            self.remove(&name);
        }
    }

    /// Memory for a message of the MQTT topic `name`. Messages with later names give way.
    fn make_room(&mut self, name: &str, cost: usize) -> Option<Reservation> {
        loop {
            let budget = self.memory.budget();
            if self.bytes + cost <= self.limit
                && let Some(memory) = budget.try_take(cost)
            {
                return Some(memory);
            }
            match self.messages.keys().next_back() {
                Some(_) if self.is_loaded && !self.cleared.is_empty() => self.forget_cleared(),
                Some(last) if **last > *name => self.end_at(last.clone()),
                None if self.is_awaited => return budget.admit(cost),
                _ => return None,
            }
        }
    }

    /// Ends the range before `name`. No message may have a later name.
    fn end_at(&mut self, name: Arc<str>) {
        self.remove(&name);
        self.memory.resize(name.len());
        self.until = Some(name);
        self.full_bytes = self.bytes;
    }

    fn remove(&mut self, name: &str) {
        if let Some(kept) = self.messages.remove(name) {
            self.bytes -= kept.publication.bytes();
            self.cleared.remove(name);
        }
    }
}

impl Kept {
    /// Kafka's clients differ in the partition that they choose for a key, so a key may be in several.
    fn is_newer_than(&self, partition: i32, offset: Offset, timestamp: Timestamp) -> bool {
        if self.partition == partition {
            self.offset >= offset
        } else {
            self.publication.timestamp > timestamp
        }
    }
}
