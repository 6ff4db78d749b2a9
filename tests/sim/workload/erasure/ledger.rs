//! What the clients know about records and orders, and what follows for an answer or a file.
//!
//! The rules use only what clients were told, in the order in which they were told it:
//!
//! - An order *covers* a record with one of its keys that was acknowledged or read before the order was planned.
//! - An order *spares* a record with another key, and one that was sent after the order was planned.
//! - Any other record may be erased or not.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use millrace_model::Uuid;

use super::COMPACTED;
use crate::book::transactions::Place;
use crate::soak::COUNTS;

/// The events of all clients are numbered.
pub type Tick = u64;

/// What the clients of one run know.
#[derive(Default)]
pub struct Ledger {
    /// Broken promises that were found so far.
    pub findings: Vec<String>,
    /// The orders that were sent.
    pub orders: Vec<Order>,
    /// What the conclusion still waits for, by client.
    pub pending: BTreeMap<String, String>,
    /// Whether clients are at work.
    pub is_busy: bool,
    /// Whether the clients of the load must end.
    pub has_load_ended: bool,
    /// The outcome of each transaction, as far as it is known.
    pub transactions: Vec<Outcome>,
    /// The highest offset in any DeleteRecords.
    pub trimmed: BTreeMap<Place, i64>,
    /// All records, by their numbers.
    pub sent: Vec<Sent>,
    /// The numbers of the records whose offsets are known.
    placed: BTreeMap<(Place, i64), usize>,
    /// The numbers of the records of each key.
    by_key: BTreeMap<(Place, u32), Vec<usize>>,
    /// When each broker was last seen without a process.
    down_at: BTreeMap<i32, Tick>,
    counts: BTreeMap<&'static str, u64>,
    now: Tick,
}

/// A record. Producers never send one twice.
pub struct Sent {
    /// The record's partition.
    pub place: Place,
    /// The number of its key.
    pub key: u32,
    /// The number of its transaction.
    pub transaction: Option<usize>,
    at: Tick,
    /// Its offset, and since when that is known.
    placed: Option<(i64, Tick)>,
}

/// What a producer knows about the end of its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The producer has not asked for a commit.
    Uncommitted,
    /// The producer has asked for a commit.
    Unknown,
    /// The commit was acknowledged.
    Committed,
}

/// An order to erase keys.
#[derive(Debug)]
pub struct Order {
    /// The order's id.
    pub id: Uuid,
    /// The order's topics.
    pub topics: Vec<&'static str>,
    /// The numbers of the keys.
    pub keys: Vec<u32>,
    /// While the client asked for the ends of the logs.
    pub planned: Range<Tick>,
    /// When the order was acknowledged.
    pub accepted: Option<Tick>,
    /// When a status first called the order complete.
    pub completed: Option<Tick>,
}

/// When a request for records was sent.
#[derive(Clone, Copy)]
pub struct Asked {
    at: Tick,
    /// When its broker was last seen without a process; 0 if the broker is not known.
    down_at: Tick,
}

impl Order {
    fn has_key_of(&self, sent: &Sent) -> bool {
        self.topics.contains(&sent.place.0) && self.keys.contains(&sent.key)
    }

    fn covers(&self, sent: &Sent) -> bool {
        self.has_key_of(sent) && sent.placed.is_some_and(|(_, since)| since < self.planned.start)
    }

    fn spares(&self, sent: &Sent) -> bool {
        !self.has_key_of(sent) || self.planned.end < sent.at
    }
}

impl Ledger {
    /// The number of a new event.
    pub fn tick(&mut self) -> Tick {
        self.now += 1;
        self.now
    }

    /// Counts a success.
    pub fn count(&mut self, what: &'static str) {
        self.add(what, 1);
    }

    /// Adds to a number in the figures of the run.
    pub fn add(&mut self, what: &'static str, count: u64) {
        *self.counts.entry(what).or_default() += count;
    }

    /// How many records were acknowledged or read.
    pub fn placed_records(&self) -> usize {
        self.placed.len()
    }

    /// The orders that no status has called complete, each with its place in [`Ledger::orders`].
    pub fn open_orders(&self) -> impl Iterator<Item = (usize, &Order)> {
        self.orders.iter().enumerate().filter(|(_, order)| order.completed.is_none())
    }

    /// Notes that a broker has no process.
    pub fn note_down(&mut self, broker: i32) {
        let now = self.tick();
        self.down_at.insert(broker, now);
    }

    /// Notes that a request for records is sent now.
    pub fn ask(&mut self, broker: Option<i32>) -> Asked {
        let down_at = broker.and_then(|broker| self.down_at.get(&broker).copied());
        Asked { at: self.tick(), down_at: down_at.unwrap_or(0) }
    }

    /// Notes a record before it is sent, and returns its number.
    pub fn send(&mut self, place: Place, key: u32, transaction: Option<usize>) -> usize {
        let at = self.tick();
        let number = self.sent.len();
        self.sent.push(Sent { place, key, transaction, at, placed: None });
        self.by_key.entry((place, key)).or_default().push(number);
        number
    }

    /// Notes that a record is committed at this offset.
    ///
    /// # Errors
    /// If that contradicts what is known.
    pub fn place(&mut self, place: Place, offset: i64, number: usize) -> Result<(), String> {
        let now = self.tick();
        let sent = self.sent.get_mut(number).filter(|sent| sent.place == place);
        let sent = sent.ok_or_else(|| format!("the record at {offset} was never sent there"))?;
        let (known, _) = *sent.placed.get_or_insert((offset, now));
        if known != offset {
            return Err(format!("a record has moved: from {known} to {offset}"));
        }
        if *self.placed.entry((place, offset)).or_insert(number) != number {
            return Err(format!("an offset has two records: {offset}"));
        }
        Ok(())
    }

    /// The offset after the last record whose offset is known.
    pub fn end(&self, place: Place) -> i64 {
        let last = self.placed.range((place, 0)..(place, i64::MAX)).next_back();
        last.map_or(0, |((_, offset), _)| offset + 1)
    }

    /// What is known about the transaction of a record. A record without one counts as committed.
    pub fn outcome(&self, number: usize) -> Outcome {
        self.sent[number].transaction.map_or(Outcome::Committed, |at| self.transactions[at])
    }

    /// Judges a record in an answer.
    ///
    /// # Errors
    /// If the record is erased, or has moved.
    pub fn check_served(
        &mut self,
        asked: Asked,
        place: Place,
        offset: i64,
        number: usize,
    ) -> Result<(), String> {
        self.place(place, offset, number)?;
        let sent = &self.sent[number];
        for order in self.orders.iter().filter(|order| order.covers(sent)) {
            if order.completed.is_some_and(|at| at < asked.at) {
                return Err(format!("an erased record is served: {offset}, of {order:?}"));
            }
            if order.accepted.is_some_and(|at| at < asked.down_at) {
                return Err(format!(
                    "a replica has returned and serves an erased record: {offset}, of {order:?}"
                ));
            }
        }
        let is_ordered = |order: &Order| order.has_key_of(sent) && order.completed.is_some();
        if self.orders.iter().any(is_ordered) {
            self.count("reads of later records with an erased key");
        }
        Ok(())
    }

    /// Judges offsets for which a broker has no record.
    ///
    /// # Errors
    /// If one of them has a record that must stay.
    pub fn check_skipped(&self, place: Place, offsets: Range<i64>) -> Result<(), String> {
        let offsets = (place, offsets.start)..(place, offsets.end.max(offsets.start));
        match self.placed.range(offsets).find(|(_, number)| self.must_stay(**number)) {
            None => Ok(()),
            Some(((_, offset), number)) => Err(self.lost(*offset, *number)),
        }
    }

    /// The sentence about a record that is gone and must stay.
    pub fn lost(&self, offset: i64, number: usize) -> String {
        let sent = &self.sent[number];
        match self.orders.iter().find(|order| order.has_key_of(sent)) {
            Some(order) => {
                format!("a record that came after its order is lost: {offset}, {order:?}")
            }
            None => format!("a record with another key is lost: {offset}"),
        }
    }

    /// The offsets and numbers of the committed records of a key that must stay.
    pub fn staying(&self, place: Place, key: u32) -> Vec<(i64, usize)> {
        let numbers = self.by_key.get(&(place, key)).into_iter().flatten().copied();
        let staying = numbers.filter(|number| self.must_stay(*number));
        let committed = staying.filter(|number| self.outcome(*number) == Outcome::Committed);
        committed.filter_map(|number| Some((self.sent[number].placed?.0, number))).collect()
    }

    /// Whether no order, no DeleteRecords and no compaction can have removed a record.
    fn must_stay(&self, number: usize) -> bool {
        let sent = &self.sent[number];
        let Some((offset, _)) = sent.placed else { return false };
        let may_replace =
            |other: &usize| self.sent[*other].placed.is_none_or(|(at, _)| at > offset);
        let may_be_compacted = sent.place.0 == COMPACTED
            && (self.outcome(number) != Outcome::Committed
                || self.by_key[&(sent.place, sent.key)].iter().any(may_replace));
        !may_be_compacted
            && self.trimmed.get(&sent.place).is_none_or(|before| offset >= *before)
            && self.orders.iter().all(|order| order.spares(sent))
    }

    /// The numbers of the records that complete orders cover.
    pub fn erased(&self) -> BTreeSet<usize> {
        let complete = Vec::from_iter(self.orders.iter().filter(|order| order.completed.is_some()));
        let is_erased =
            |number: &usize| complete.iter().any(|order| order.covers(&self.sent[*number]));
        (0..self.sent.len()).filter(is_erased).collect()
    }

    /// Names a record for a report.
    pub fn describe(&self, number: usize) -> String {
        let sent = &self.sent[number];
        let offset = sent.placed.map(|(offset, _)| offset);
        let order =
            self.orders.iter().find(|order| order.completed.is_some() && order.covers(sent));
        format!("{:?} at {offset:?}, of {order:?}", sent.place)
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{COUNTS}{} erased records", self.erased().len())?;
        self.counts.iter().try_for_each(|(what, count)| write!(out, ", {count} {what}"))
    }
}
