//! Scans a segment with checksums, and decides where its sound batches end.

use std::io;
use std::sync::Arc;

use millrace_host::DiskFile;
use millrace_model::{Offset, Timestamp};

use super::Segment;
use crate::batch::{self, BatchPlace, Header};
use crate::damaged_ranges::DamagedRange;
use crate::end_mark::EndMark;
use crate::index;
use crate::scan::{Scanned, Scanner};
use crate::segment_files::SegmentFiles;

/// The result of [`rebuild`].
#[derive(Debug)]
pub(crate) struct RebuiltSegment {
    /// The segment. All its index entries are in memory.
    pub(crate) segment: Segment,
    /// The offset that follows its last batch.
    pub(crate) end: Offset,
    /// Bytes behind the last batch, and why they are no batch.
    pub(crate) torn: Option<(u64, String)>,
    /// Durable batches with wrong checksums.
    pub(crate) damaged: Vec<DamagedRange>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RebuildParams {
    pub(crate) base: Offset,
    /// Bytes of the file.
    pub(crate) size: u64,
    /// `index.interval.bytes`.
    pub(crate) interval_bytes: u64,
    pub(crate) now: Timestamp,
    /// Everything before this offset was synced. A wrong checksum there is damage, not a torn end.
    pub(crate) durable: Offset,
    /// The base of the next segment, if there is one.
    pub(crate) below: Option<Offset>,
    /// The last known high watermark, where a batch began.
    pub(crate) committed: Offset,
    /// The last known recovery point, where a batch ended.
    pub(crate) recovery_point: Offset,
    /// The checkpointed log start.
    pub(crate) log_start: Offset,
    /// Compaction has left gaps up to this offset, by its checkpoint. The others may lie in them.
    pub(crate) cleaned: Offset,
    pub(crate) end_mark: Option<EndMark>,
    /// The log should have an end mark. Those of Kafka and of older releases have none.
    pub(crate) had_end_mark: bool,
    /// The end mark also knows of the batches in this segment that lack records.
    pub(crate) has_known_holes: bool,
}

/// A batch behind a gap. The next batch decides whether its offsets are right.
struct PendingBatch {
    position: u64,
    header: Header,
    intact: bool,
}

impl RebuildParams {
    /// Whether a batch cannot belong behind one that ends at `end`.
    fn is_misplaced(&self, header: &Header, end: Offset) -> bool {
        let limit = self.below.unwrap_or(Offset(i64::MAX));
        BatchPlace { limit, ..BatchPlace::at(end) }.check(header).is_err()
            || index::relative(self.base, header.last_offset()).is_none()
    }

    /// Whether the end mark rules out a batch that no checkpoint covers, behind one that ends at
    /// `end`. Before the high watermark the epoch file decides on epochs.
    fn contradicts_mark(&self, header: &Header, end: Offset) -> bool {
        let Some(mark) = self.end_mark.filter(|_| end >= self.recovery_point) else { return false };
        let is_in_file = end < self.committed.max(self.log_start);
        let has_holes = self.has_known_holes && batch::lacks_records(header);
        (has_holes && header.next_offset() > mark.gaps_end)
            || !mark.allows_offset(header, end)
            || !(is_in_file || mark.allows_epoch(header))
    }

    /// Whether the end mark rules out the gap from `end` to a batch of the last segment. The batch behind that
    /// one and the checkpoints may be wrong too.
    fn is_unknown_gap(&self, header: &Header, end: Offset) -> bool {
        self.below.is_none() && self.end_mark.is_some_and(|mark| !mark.allows_offset(header, end))
    }

    /// Whether neither a checkpoint nor a mark speaks for the gap before the last batch of the log. Only a
    /// follower writes a batch behind a gap, so another replica has had that batch too.
    fn lacks_witness(&self, last: &Header) -> bool {
        let is_covered = last.next_offset() <= self.recovery_point.max(self.committed);
        self.had_end_mark && self.below.is_none() && self.end_mark.is_none() && !is_covered
    }

    /// Whether the gap from `end` to the last batch of the log has swallowed the high watermark, where
    /// a batch began. Elsewhere such a gap is compaction's, which may be ahead of the checkpoint.
    fn skips_high_watermark(&self, last: &Header, end: Offset) -> bool {
        self.below.is_none() && end < self.committed && self.committed <= last.base_offset
    }

    /// Whether the last batch of the log would end at the later checkpoint if it began at `end`, without
    /// its gap. The earlier checkpoint may lie in a gap that compaction has left since.
    fn is_raised_from_checkpoint(&self, last: &Header, end: Offset) -> bool {
        let true_end = end.plus(last.next_offset().get() - last.base_offset.get());
        self.below.is_none() && true_end == self.committed.max(self.recovery_point)
    }
}

impl RebuiltSegment {
    /// Adds the next batch.
    fn add(&mut self, batch: PendingBatch, interval_bytes: u64, visit: &mut impl FnMut(&Header)) {
        let PendingBatch { position, mut header, intact } = batch;
        if !intact {
            self.damaged.push(DamagedRange {
                from: self.end,
                to: header.next_offset(),
                segment: self.segment.base,
                position,
                resume: position + header.size as u64,
            });
            // The timestamp of a damaged batch may be wrong too, so the batch counts as empty.
            header.record_count = 0;
        }
        self.end = header.next_offset();
        self.segment.add(&header, interval_bytes);
        if intact {
            visit(&header);
        } else {
            self.segment.batches = None;
        }
    }
}

/// Scans a segment with checksums and makes its indexes anew in memory. Calls `visit` for each
/// intact batch (Kafka method `LogSegment.recover`).
pub(crate) fn rebuild(
    files: &Arc<SegmentFiles>,
    file: &dyn DiskFile,
    params: &RebuildParams,
    mut visit: impl FnMut(&Header),
) -> io::Result<RebuiltSegment> {
    let mut scanner = Scanner::whole(file, 0, params.size);
    let segment = Segment::new(files.clone(), params.now, 0);
    let mut rebuilt = RebuiltSegment { segment, end: params.base, torn: None, damaged: Vec::new() };
    let misplaced = |header: &Header| format!("offset {} comes out of order", header.base_offset);
    let mut behind_gap: Option<PendingBatch> = None;
    let torn = loop {
        let (next, intact) = scanner.next_checked()?;
        if let Some(batch) = behind_gap.take() {
            let is_shifted = match &next {
                Scanned::Batch(_, next) => next.base_offset < batch.header.next_offset(),
                _ if batch.header.next_offset() <= params.cleaned => {
                    params.lacks_witness(&batch.header)
                }
                Scanned::End | Scanned::Torn(_) => {
                    params.skips_high_watermark(&batch.header, rebuilt.end)
                        || params.is_raised_from_checkpoint(&batch.header, rebuilt.end)
                        || params.lacks_witness(&batch.header)
                }
            };
            if is_shifted || params.is_unknown_gap(&batch.header, rebuilt.end) {
                break Some(misplaced(&batch.header));
            }
            rebuilt.add(batch, params.interval_bytes, &mut visit);
        }
        let (position, header) = match next {
            Scanned::End => break None,
            Scanned::Torn(why) => break Some(why),
            Scanned::Batch(position, header) => (position, header),
        };
        if params.is_misplaced(&header, rebuilt.end) {
            break Some(misplaced(&header));
        }
        if !intact && header.next_offset() > params.durable {
            break Some("a checksum does not match".to_owned());
        }
        if params.contradicts_mark(&header, rebuilt.end) {
            let offset = header.base_offset;
            let epoch = header.leader_epoch;
            break Some(format!("no batch of epoch {epoch} at offset {offset} was synced"));
        }
        let batch = PendingBatch { position, header, intact };
        if header.base_offset > rebuilt.end {
            behind_gap = Some(batch);
        } else {
            rebuilt.add(batch, params.interval_bytes, &mut visit);
        }
    };
    let segment = &mut rebuilt.segment;
    segment.written = segment.size;
    segment.add_time();
    rebuilt.torn = torn.map(|why| (params.size - segment.size, why));
    Ok(rebuilt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_later_checkpoint_shows_that_a_last_batch_was_raised() {
        let mut bytes = [0; crate::batch::HEADER_BYTES];
        bytes[..8].copy_from_slice(&14_i64.to_be_bytes());
        bytes[8..12].copy_from_slice(&49_i32.to_be_bytes());
        bytes[16] = 2;
        let last = crate::batch::parse(&bytes).unwrap();
        let is_raised = |committed| {
            let params =
                RebuildParams { committed, recovery_point: Offset(10), ..RebuildParams::default() };
            params.is_raised_from_checkpoint(&last, Offset(9))
        };
        assert!(is_raised(Offset(9)));
        assert!(!is_raised(Offset(15)), "compaction has removed offsets 9 to 13");
    }

    #[test]
    fn the_end_mark_rules_out_a_later_epoch_before_the_start_of_its_own() {
        let mut bytes = [0; crate::batch::HEADER_BYTES];
        bytes[8..12].copy_from_slice(&49_i32.to_be_bytes());
        bytes[16] = 2;
        let end_mark = EndMark {
            epoch: millrace_model::LeaderEpoch(4),
            epoch_start: Offset(20),
            gaps_end: Offset(20),
            known_from: Offset::ZERO,
            ..EndMark::NEW
        };
        let params = RebuildParams { end_mark: Some(end_mark), ..RebuildParams::default() };
        let is_ruled_out = [3, 4, 5, 65_539].map(|epoch: i32| {
            bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
            params.contradicts_mark(&crate::batch::parse(&bytes).unwrap(), Offset::ZERO)
        });
        assert_eq!(is_ruled_out, [false, true, true, true]);
    }
}
