//! The invariants of `crates/queue/QUEUES.md`: one holder, finished stays finished, nothing is skipped,
//! dead letters arrive, counts rise, and aborted is never delivered.

use super::Invariant;
use crate::book::Book;
use crate::book::queues::{Exchange, QueueBook, RecordId};
use crate::book::transactions::Commit;
use crate::cluster::Cluster;
use crate::workload::queues::{DELIVERY_LIMIT, Job};

/// The most findings that are reported; one fault often hits many records.
const MAX_FINDINGS: usize = 5;

/// The check.
pub struct Check;

impl Invariant for Check {
    fn judge(&mut self, _: &Cluster, book: &Book) -> Vec<String> {
        let queues = &book.queues;
        let mut findings = Vec::new();
        for (id, deliveries) in &queues.deliveries {
            findings.extend(wrong_delivery(queues, *id, deliveries));
        }
        let ends = queues.drained.iter().flat_map(|(_, ends)| ends);
        for (partition, end) in (0..).zip(ends) {
            findings.extend((0..*end).filter_map(|offset| wrong_end(queues, (partition, offset))));
        }
        let committed = book.transactions.committed();
        for number in &queues.audited {
            let transaction = &book.transactions.all[*number];
            if transaction.commit == Commit::NotAsked || !committed.contains(number) {
                findings.push(format!("a share group got aborted records: {transaction:?}"));
            }
        }
        if queues.confirmed.is_empty() || queues.letters.is_empty() {
            findings.push("no job was confirmed, or none became a dead letter".to_owned());
        }
        findings.truncate(MAX_FINDINGS);
        findings
    }
}

/// Judges the deliveries of one job.
fn wrong_delivery(
    book: &QueueBook,
    id: RecordId,
    deliveries: &[(Exchange, i16)],
) -> Option<String> {
    let epochs = |exchange| book.epochs_of(exchange, id.0);
    for (place, (exchange, count)) in deliveries.iter().enumerate() {
        if !(1..=DELIVERY_LIMIT).contains(count) {
            return Some(format!("job {id:?} was delivered with the count {count}"));
        }
        let Some(own) = epochs(exchange) else { continue };
        if let Some(confirmed) = book.confirmed.get(&id)
            && confirmed.answered < exchange.asked
            && epochs(confirmed).is_some_and(|confirmed| confirmed.end() <= own.start())
        {
            return Some(format!("job {id:?} came again in {exchange:?}, after {confirmed:?}"));
        }
        for (earlier, earlier_count) in &deliveries[..place] {
            let is_in_order = earlier.answered < exchange.asked;
            let is_one_leader = own.start() == own.end() && epochs(earlier) == Some(own.clone());
            if is_one_leader && (count == earlier_count || (is_in_order && count < earlier_count)) {
                return Some(format!("one leader delivered job {id:?} as {deliveries:?}"));
            }
        }
    }
    None
}

/// Judges what has become of a finished job.
fn wrong_end(book: &QueueBook, id: RecordId) -> Option<String> {
    let why = match (Job::at(id.1), book.letters.get(&id)) {
        (_, Some((false, DELIVERY_LIMIT))) | (Job::Invalid, Some((true, _))) => return None,
        (Job::Plain, None) if book.accepted.contains(&id) => return None,
        (Job::Plain, None) => "was skipped",
        (_, None) => "has no dead letter",
        (_, Some(_)) => "has a wrong dead letter",
    };
    Some(format!("job {id:?} {why}; its deliveries: {:?}", book.deliveries.get(&id)))
}
