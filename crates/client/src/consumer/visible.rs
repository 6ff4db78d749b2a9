//! Which batches of a fetch an application sees (KIP-98).
//!
//! A broker sends aborted batches too, with a list of where the aborted transactions begin. Each
//! of them lasts until the next abort marker of its producer.

use std::collections::BTreeSet;
use std::ops::Range;

use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_model::{Offset, set_of};
use millrace_protocol::batch::{self, BatchError, ControlType, RawBatch};
use millrace_protocol::messages::fetch_response::AbortedTransaction;

/// The outcome for one partition of a fetch.
pub struct Visible {
    /// The positions, in bytes, of runs of batches to hand on.
    pub runs: Vec<Range<usize>>,
    /// The offset after the last whole batch, visible or not.
    pub next_offset: Offset,
}

/// Leaves out control batches, those of `aborted` transactions, and a last batch that is cut off.
pub fn select(batches: &[u8], aborted: &[AbortedTransaction]) -> Result<Visible, BatchError> {
    let ahead: BTreeSet<_> =
        set_of(aborted.iter().map(|a| (Offset(a.first_offset), a.producer_id)));
    let mut ahead = ahead.into_iter().peekable();
    let mut aborting = BTreeSet::new();
    let mut visible = Visible { runs: Vec::new(), next_offset: Offset::ZERO };
    let mut end = 0;
    for batch in batch::batches(batches).map_while(Result::ok) {
        let header = batch.header()?;
        let start = end;
        end += batch.bytes.len();
        visible.next_offset = header.next_offset();
        while let Some((_, producer)) = ahead.next_if(|(first, _)| *first <= header.last_offset()) {
            aborting.insert(producer);
        }
        let producer = header.producer_id.get();
        if header.is_control() {
            if aborting.contains(&producer) && is_abort_marker(&batch)? {
                aborting.remove(&producer);
            }
        } else if !(header.is_transactional() && aborting.contains(&producer)) {
            match visible.runs.last_mut() {
                Some(run) if run.end == start => run.end = end,
                _ => visible.runs.push(start..end),
            }
        }
    }
    Ok(visible)
}

/// Compaction may leave a control batch without its record. Such a batch ends nothing.
fn is_abort_marker(batch: &RawBatch<'_>) -> Result<bool, BatchError> {
    let records = batch.records(MAX_DECOMPRESSED_BATCH_BYTES)?;
    let key = records.iter().next().transpose()?.and_then(|record| record.key);
    Ok(key.and_then(ControlType::of_key) == Some(ControlType::Abort))
}

#[cfg(test)]
mod tests {
    use millrace_model::{ProducerId, Timestamp};
    use millrace_protocol::batch::{BatchBuilder, BatchOptions};

    use super::*;

    /// Each word of `log` is a batch of one record, from offset 10 on: its kind (plain,
    /// transactional, abort, commit) and its producer. `aborted` has producers and first offsets.
    fn check(log: &str, aborted: &[(i64, i64)], expected: &[i64]) {
        let mut bytes = Vec::new();
        for (word, offset) in log.split(' ').zip(10..) {
            let (kind, producer) = word.split_at(1);
            let mut builder = BatchBuilder::new(BatchOptions {
                base_offset: Offset(offset),
                producer_id: ProducerId(producer.parse().unwrap()),
                transactional: kind != "p",
                control: kind == "a" || kind == "c",
                ..BatchOptions::default()
            });
            let marker = if kind == "c" { ControlType::Commit } else { ControlType::Abort };
            builder.push(Timestamp(1), Some(&marker.key()), Some(&[0; 6]), &[]);
            bytes.extend(builder.build().unwrap());
        }
        bytes.extend_from_within(..30);
        let aborted = aborted.iter().map(|&(producer_id, first_offset)| AbortedTransaction {
            producer_id,
            first_offset,
            ..Default::default()
        });
        let visible = select(&bytes, &Vec::from_iter(aborted)).unwrap();
        let seen = visible.runs.into_iter().flat_map(|run| batch::batches(&bytes[run]));
        let seen: Vec<i64> = seen.map(|batch| batch.unwrap().base_offset().get()).collect();
        assert_eq!(seen, expected, "{log}");
        assert_eq!(visible.next_offset.get(), 10 + log.split(' ').count() as i64, "{log}");
    }

    #[test]
    fn markers_and_aborted_batches_are_skipped() {
        check("t1 a1 t1 c1", &[], &[10, 12]);
        check("t1 a1 t1 c1", &[(1, 10)], &[12]);
        check("t1 c1 t1 a1 t1 c1 t1", &[(1, 16), (1, 12)], &[10, 14]);
        check("t1 t2 p3 t1 a2 t1 a1", &[(2, 11), (1, 10)], &[12]);
        // The transaction began before the fetch.
        check("t1 t2 a1 t1", &[(1, 3)], &[11, 13]);
        check("a1", &[(1, 3)], &[]);
    }
}
