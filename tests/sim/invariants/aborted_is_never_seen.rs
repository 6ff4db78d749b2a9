//! Clients see only transactions that their producers asked to commit, and no record twice. A group's
//! stable offset never goes back, and is never older than a confirmed commit.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use crate::book::Book;
use crate::book::transactions::{Commit, FetchedOffset};
use crate::cluster::Cluster;

/// The check.
pub struct Check;

impl Invariant for Check {
    fn judge(&mut self, _: &Cluster, book: &Book) -> Vec<String> {
        let book = &book.transactions;
        let mut findings = Vec::new();
        for number in book.committed() {
            if book.all[number].commit == Commit::NotAsked {
                findings.push(format!("a client saw transaction {number}: {:?}", book.all[number]));
            }
        }
        for reading in &book.readings {
            let mut seen = BTreeSet::new();
            let twice = reading.records.values().filter(|label| !seen.insert(**label));
            findings
                .extend(twice.map(|label| format!("{label:?} is twice in {:?}", reading.place)));
        }
        let mut before = BTreeMap::new();
        for FetchedOffset { id, found, confirmed } in &book.offsets {
            let least = before.insert(id, *found).flatten().max(*confirmed);
            if *found < least {
                findings.push(format!("group {id} had the offset {found:?} after {least:?}"));
            }
        }
        findings
    }
}
