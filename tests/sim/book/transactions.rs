//! What transactional producers did, and what `read_committed` consumers saw of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use millrace_model::{BrokerId, LeaderEpoch};
use millrace_replication::Replica;

/// A topic and a partition.
pub type Place = (&'static str, i32);

/// A record: the number of its transaction, and its number in that.
pub type Label = (usize, usize);

/// Everything about transactions.
#[derive(Default)]
pub struct TransactionBook {
    /// All transactions by number, in the order in which they began.
    pub all: Vec<Transaction>,
    /// What consumers have read.
    pub readings: Vec<Reading>,
    /// The stable offsets of groups, in the order in which they were fetched.
    pub offsets: Vec<FetchedOffset>,
    /// The newest leader of each partition. Clients look here in place of Metadata requests.
    pub leaders: BTreeMap<Place, Leader>,
}

/// A broker that has begun to lead a partition.
#[derive(Clone)]
pub struct Leader {
    /// The broker.
    pub broker: i32,
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    /// The brokers that have the partition.
    pub replicas: Vec<BrokerId>,
    /// The leader's own replica.
    pub replica: Weak<Replica>,
    /// Its log end when the simulation last looked. A dormant replica has no more than that.
    pub log_end: i64,
}

/// One transaction, as its producer saw it.
#[derive(Debug, Default)]
pub struct Transaction {
    /// The transactional id, which is also the name of its group.
    pub id: &'static str,
    /// The transaction's records, each with its offset once it is acknowledged.
    pub records: Vec<(Place, Option<i64>)>,
    /// Whether it has sent its own number as the offset of its group.
    pub has_offset: bool,
    /// How far the transaction's commit got.
    pub commit: Commit,
}

/// The progress of a commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Commit {
    /// The producer has not asked for it.
    #[default]
    NotAsked,
    /// The producer has asked, and does not know the outcome.
    Asked,
    /// The coordinator has confirmed the commit.
    Confirmed,
}

/// One consumer's way through a partition, from offset 0 on.
pub struct Reading {
    /// The partition.
    pub place: Place,
    /// The records that it kept, by offset.
    pub records: BTreeMap<i64, Label>,
    /// Everything before this offset was read; `i64::MAX` if reading lasted to the end of the run.
    pub position: i64,
}

/// An answer to OffsetFetch with `requireStable`.
pub struct FetchedOffset {
    /// The group.
    pub id: &'static str,
    /// The offset, which is the number of a transaction.
    pub found: Option<usize>,
    /// The newest transaction with an offset whose commit was confirmed before the request.
    pub confirmed: Option<usize>,
}

impl TransactionBook {
    /// The transactions whose commit was confirmed, or of which a client has seen a part.
    pub fn committed(&self) -> BTreeSet<usize> {
        let confirmed =
            (0..self.all.len()).filter(|index| self.all[*index].commit == Commit::Confirmed);
        let read = self.readings.iter().flat_map(|reading| reading.records.values());
        let fetched = self.offsets.iter().filter_map(|offset| offset.found);
        confirmed.chain(read.map(|(number, _)| *number)).chain(fetched).collect()
    }
}
