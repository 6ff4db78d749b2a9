//! DeleteRecords, `retention.ms` or `retention.bytes` explains each batch that a pointer's start passes.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::Mutex;
use millrace_model::TopicId;

use super::{Invariant, View};
use crate::workload::tiers::{Batch, Log, SWITCHED, Tiers};
use crate::{churn, seal};

/// No offset takes more bytes than a batch with the largest record.
const MAX_BYTES_AN_OFFSET: u64 = 120;

/// The check.
pub struct Check {
    tiers: Arc<Tiers>,
    /// Knows whether a wall clock has been wrong.
    faults: Arc<Mutex<churn::Ledger>>,
    /// The starts that are explained.
    starts: BTreeMap<TopicId, i64>,
}

impl Check {
    /// All logs start at 0.
    pub fn new(tiers: Arc<Tiers>, faults: Arc<Mutex<churn::Ledger>>) -> Check {
        Check { tiers, faults, starts: BTreeMap::new() }
    }
}

impl Invariant for Check {
    fn watch(&mut self, view: &View) -> Vec<String> {
        let mut findings = Vec::new();
        let now = (seal::BEGIN + view.now).as_millis() as i64;
        let now = if self.faults.lock().clocks_jump { i64::MAX } else { now };
        let mut ledger = self.tiers.ledger();
        let mut expiries = 0;
        // A tier that is enabled again starts where its leader's log does.
        for (id, log) in ledger.logs.iter().filter(|(_, log)| log.topic.name != SWITCHED) {
            let before = self.starts.insert(*id, log.start).unwrap_or(0).max(log.delete_asked);
            if log.start <= before {
                continue;
            }
            expiries += 1;
            let has_retention =
                log.topic.retention_ms.is_some() || log.topic.retention_bytes.is_some();
            let passed = log.batches.range(..log.start).map(|(_, batch)| batch);
            let early =
                passed.filter(|batch| batch.end > before).find(|batch| !is_due(log, batch, now));
            if early.is_some() || !has_retention {
                let Log { start, topic, log_end, .. } = log;
                findings.push(format!(
                    "the start went from {before} to {start} of {log_end} at {now}, past {early:?}; {topic:?}"
                ));
            }
        }
        (0..expiries).for_each(|_| ledger.count("expiries"));
        findings
    }
}

fn is_due(log: &Log, batch: &Batch, now: i64) -> bool {
    let later = log.batches.range(batch.end..).map(|(_, later)| later);
    let (bytes, offsets) = later.fold((0, 0), |(bytes, offsets), next| {
        (bytes + next.bytes, offsets + next.end - next.base)
    });
    let unread = (log.log_end - batch.end - offsets).max(0).cast_unsigned();
    log.topic.retention_ms.is_some_and(|limit| batch.timestamp + limit <= now)
        || log
            .topic
            .retention_bytes
            .is_some_and(|limit| bytes + unread * MAX_BYTES_AN_OFFSET >= limit)
}
