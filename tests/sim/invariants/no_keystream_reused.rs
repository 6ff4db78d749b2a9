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

    fn judge(&mut self, _: &Cluster, _: &Book) -> Vec<String> {
        let is_blind = !self.0.begins_plain && self.0.writes.lock().keystreams() == 0;
        Vec::from_iter(is_blind.then(|| "no encrypted file was written".to_owned()))
    }
}
