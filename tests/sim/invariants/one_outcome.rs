//! On the disks of all brokers, the markers that follow the records of one transaction say the same,
//! and no batch follows one of its producer with a greater epoch.

use std::collections::BTreeMap;

use millrace_protocol::batch::{ControlType, batches};

use super::Invariant;
use super::replicas_are_identical::segments;
use crate::book::Book;
use crate::cluster::Cluster;
use crate::encryption::decrypted;
use crate::workload::transactions::{LEDGERS, label_of, marker_of};

/// The outcome of each transaction, by its number.
#[derive(Default)]
pub struct Check(BTreeMap<usize, ControlType>);

impl Invariant for Check {
    fn judge(&mut self, cluster: &Cluster, book: &Book) -> Vec<String> {
        let mut findings = Vec::new();
        for place in LEDGERS {
            let name = format!("{}-{}", place.0, place.1);
            let hosts = &book.transactions.leaders[&place].replicas;
            for broker in
                cluster.brokers.iter().filter(|broker| hosts.iter().any(|id| id.get() == broker.id))
            {
                let log =
                    segments(&*decrypted(&broker.machine.disk), &name).map_err(|e| e.to_string());
                let wrong = log.and_then(|log| self.read(&log.concat())).err();
                findings
                    .extend(wrong.map(|what| format!("{name} on broker {}: {what}", broker.id)));
            }
        }
        findings
    }
}

impl Check {
    fn read(&mut self, log: &[u8]) -> Result<(), String> {
        let mut epochs = BTreeMap::new();
        let mut open = BTreeMap::new();
        for batch in batches(log) {
            let batch = batch.map_err(|error| error.to_string())?;
            let header = batch.header().map_err(|error| error.to_string())?;
            let at = header.base_offset;
            let producer = header.producer_id;
            let epoch = header.producer_epoch;
            if epochs.insert(producer, epoch) > Some(epoch) {
                return Err(format!("the epoch of producer {producer} goes back at {at}"));
            }
            if let Some(outcome) = marker_of(&batch) {
                if let Some(number) = open.remove(&producer)
                    && *self.0.entry(number).or_insert(outcome) != outcome
                {
                    return Err(format!(
                        "transaction {number} has both outcomes; {outcome:?} at {at}"
                    ));
                }
            } else if let Some((number, _)) = label_of(&batch)
                && *open.entry(producer).or_insert(number) != number
            {
                return Err(format!("transaction {number} begins within another one at {at}"));
            }
        }
        Ok(())
    }
}
