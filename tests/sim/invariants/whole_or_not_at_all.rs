//! If a commit was confirmed, or a client saw any part of a transaction, every consumer gets all its
//! records from every replica, and its group has its offset or a later one.

use super::Invariant;
use crate::book::Book;
use crate::cluster::Cluster;
use crate::workload::transactions::is_replaceable;

/// The check.
pub struct Check;

impl Invariant for Check {
    fn judge(&mut self, _: &Cluster, book: &Book) -> Vec<String> {
        let book = &book.transactions;
        let mut findings = Vec::new();
        for number in book.committed() {
            let transaction = &book.all[number];
            for (index, (place, offset)) in transaction.records.iter().enumerate() {
                let label = (number, index);
                let Some(offset) = offset.filter(|_| !is_replaceable(*place, label)) else {
                    continue;
                };
                let mut passed = book
                    .readings
                    .iter()
                    .filter(|reading| reading.place == *place && reading.position > offset);
                if passed.any(|reading| reading.records.get(&offset) != Some(&label)) {
                    findings.push(format!(
                        "a consumer missed record {index} of {number}: {transaction:?}"
                    ));
                }
            }
            let last = book.offsets.iter().rfind(|offset| offset.id == transaction.id);
            if transaction.has_offset && last.and_then(|last| last.found) < Some(number) {
                findings.push(format!("the offset of {number} is lost: {transaction:?}"));
            }
        }
        findings
    }
}
