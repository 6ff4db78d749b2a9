//! No position of an encrypted file gets two different bytes under one salt. Two images of the disk
//! would reveal both texts.

use super::{Invariant, View};
use crate::book::Book;
use crate::cluster::Cluster;
use crate::encryption::Encryption;

/// The check.
pub struct Check(pub Encryption);

impl Invariant for Check {
    fn watch(&mut self, _: &View) -> Vec<String> {
        std::mem::take(&mut self.0.writes.lock().reused)
    }

    fn judge(&mut self, cluster: &Cluster, _: &Book) -> Vec<String> {
        // If the faults leave no quorum during the whole load, there is nothing to encrypt.
        let view = View::of(cluster);
        let mut replicas = view.brokers.iter().flat_map(|broker| &broker.replicas);
        let has_records = replicas.any(|(_, state)| state.log_end > state.log_start);
        let is_blind =
            has_records && !self.0.begins_plain && self.0.writes.lock().keystreams() == 0;
        Vec::from_iter(is_blind.then(|| "no encrypted file was written".to_owned()))
    }
}
