//! With encryption, no object holds a record's value. Without it the same search finds values.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Invariant, View};
use crate::book::Book;
use crate::cluster::Cluster;
use crate::workload::tiers::{KNOWN_VALUE, Tiers};

/// The bucket is searched at one look of so many. An object lives for longer than that.
const LOOKS_APART: u64 = 8;

/// The check.
pub struct Check {
    tiers: Arc<Tiers>,
    searched: BTreeSet<String>,
    readable: Vec<String>,
    looks: u64,
}

impl Check {
    /// Nothing is searched yet.
    pub fn new(tiers: Arc<Tiers>) -> Check {
        Check { tiers, searched: BTreeSet::new(), readable: Vec::new(), looks: 0 }
    }
}

impl Invariant for Check {
    fn watch(&mut self, _: &View) -> Vec<String> {
        self.looks += 1;
        if self.looks.is_multiple_of(LOOKS_APART) {
            for (key, content) in self.tiers.bucket.content() {
                if self.searched.insert(key.clone()) && has_value(&content) {
                    self.readable.push(key);
                }
            }
        }
        Vec::new()
    }

    fn judge(&mut self, _: &Cluster, _: &Book) -> Vec<String> {
        if !self.tiers.plan.is_encrypted {
            let blind = self.readable.is_empty().then_some("the search finds no plain value");
            return blind.into_iter().map(str::to_owned).collect();
        }
        self.readable.iter().map(|place| format!("{place} holds a value")).collect()
    }
}

fn has_value(bytes: &[u8]) -> bool {
    bytes.windows(KNOWN_VALUE.len()).any(|window| window == KNOWN_VALUE)
}
