//! One pass of an erasure over one segment, in steps that may wait for the disk: a search for the
//! first erased record, or a copy without such records.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_model::Offset;

use super::cleaned_segment::CleanedSegment;
use super::cleaning::YIELD_INTERVAL_BYTES;
use super::pace::Stepwise;
use crate::batch::BatchPlace;
use crate::erasures::LogErasure;
use crate::error::StorageError;
use crate::log::Log;
use crate::log::offset_check::{OffsetCheck, SHIFTED};
use crate::manifest::Prefix;
use crate::names::FileKind;
use crate::producers::TxnIndexBuilder;
use crate::scan::{ReadBuffer, Scanned, Scanner};
use crate::segment_view::{CompleteSegment, FOREIGN, SegmentView};
use crate::txn_index::TxnIndex;
use crate::writer::{Replacement, remove_cleaned};

pub(super) struct SegmentPass {
    log: Arc<Log>,
    tasks: Arc<[LogErasure]>,
    source: SegmentView,
    at: u64,
    window: ReadBuffer,
    place: BatchPlace,
    offsets: OffsetCheck,
    /// The batches that were read.
    read: Prefix,
    /// The records that each task has met.
    found: Vec<u64>,
    copies: bool,
    output: Option<CleanedSegment>,
    /// Time in which other tasks ran.
    yielded_time: Duration,
}

impl Stepwise for SegmentPass {
    fn take_yielded_time(&mut self) -> Duration {
        std::mem::take(&mut self.yielded_time)
    }
}

impl SegmentPass {
    pub(super) fn search(
        log: Arc<Log>,
        tasks: Arc<[LogErasure]>,
        source: SegmentView,
    ) -> SegmentPass {
        SegmentPass {
            log,
            found: vec![0; tasks.len()],
            tasks,
            at: 0,
            window: ReadBuffer::default(),
            place: BatchPlace { limit: source.end, ..BatchPlace::at(source.base()) },
            offsets: OffsetCheck::default(),
            read: source.nothing_read(),
            source,
            copies: false,
            output: None,
            yielded_time: Duration::ZERO,
        }
    }

    pub(super) fn rewrite(
        log: Arc<Log>,
        tasks: Arc<[LogErasure]>,
        source: &CompleteSegment,
    ) -> Self {
        SegmentPass { copies: true, ..SegmentPass::search(log, tasks, SegmentView::clone(source)) }
    }

    pub(super) fn has_found(&self) -> bool {
        self.found.iter().any(|count| *count > 0)
    }

    /// Reads about `limit` bytes. Returns false at the end of the pass.
    pub(super) fn step(&mut self, limit: u64) -> Result<bool, StorageError> {
        self.walk(limit).map_err(|error| {
            if let Some(output) = self.output.take() {
                // The next attempt or start removes what remains.
                let _ = remove_cleaned(&output.segment.files);
            }
            match self.log.handle_read_error(error) {
                // The log records the damage, so that the replica is repaired.
                damage @ StorageError::Corrupt { .. } => {
                    self.log.verify_segment(&self.source.files).err().unwrap_or(damage)
                }
                other => other,
            }
        })
    }

    fn walk(&mut self, limit: u64) -> Result<bool, StorageError> {
        let files = self.source.files.clone();
        let corrupt = |why: String| StorageError::corrupt(&files.path(FileKind::Log), why);
        if self.source.size == 0 || (self.at == 0 && !self.copies && !self.may_find()) {
            return Ok(false);
        }

        if self.at == 0 && self.copies {
            self.output = Some(CleanedSegment::create(&self.log, &files)?);
        }
        let file = files.open(FileKind::Log)?;
        if files.checked(FileKind::Log, self.source.is_foreign(&*file))? {
            return Err(corrupt(FOREIGN.to_owned()));
        }
        let window = std::mem::take(&mut self.window);
        let mut scanner = Scanner::resume(file.as_ref(), self.at, self.source.size, window);
        let mut yielded_at = self.at;
        while scanner.position() < self.at + limit {
            if scanner.position() - yielded_at >= YIELD_INTERVAL_BYTES {
                yielded_at = scanner.position();
                self.yield_thread();
            }
            let (position, header) = match files.checked(FileKind::Log, scanner.next_verified())? {
                Scanned::Batch(position, header) => (position, header),
                Scanned::End
                    if self.source.must_reach_end && self.place.expected < self.source.end =>
                {
                    return Err(corrupt("it ends before the next segment".to_owned()));
                }
                Scanned::End if self.source.is_other_version(self.read) => {
                    return Err(corrupt(FOREIGN.to_owned()));
                }
                Scanned::End => {
                    let shifted = self.offsets.finish(&self.log, &self.source, self.source.end);
                    return shifted.map_or(Ok(false), |_| Err(corrupt(SHIFTED.to_owned())));
                }
                Scanned::Torn(why) => return Err(corrupt(why)),
            };
            self.read.add(&header);
            let knows_epoch = self.log.state().knows_epoch(&header);
            self.place.advance(&header, knows_epoch).map_err(corrupt)?;
            if self.offsets.add(&self.log, &self.source, position, header).is_some() {
                return Err(corrupt(SHIFTED.to_owned()));
            }
            let bytes = files.checked(FileKind::Log, scanner.batch(position, &header))?;
            let left = self.erase(bytes).map_err(corrupt)?;
            if let Some(output) = &mut self.output {
                output.add(left.as_deref().unwrap_or(bytes), &mut TxnIndexBuilder::default())?;
            } else if left.is_some() {
                return Ok(false);
            }
        }
        self.at = scanner.position();
        self.window = scanner.buffer;
        Ok(true)
    }

    /// False if the segment's key index rules all keys out.
    fn may_find(&self) -> bool {
        let topic = self.log.id().topic.0;
        self.tasks.iter().any(|task| self.source.may_hold_any(topic, &task.rule.keys.fingerprints))
    }

    fn yield_thread(&mut self) {
        let host = &self.log.context.host;
        let began = host.clock.now();
        host.tasks.yield_thread();
        self.yielded_time += host.clock.now() - began;
    }

    /// What remains of a batch; `None` if all of it does.
    fn erase(&mut self, bytes: &[u8]) -> Result<Option<Bytes>, String> {
        let mut left: Option<Bytes> = None;
        for (task, found) in self.tasks.iter().zip(&mut self.found) {
            if let Some((rest, count)) = task.rule.apply(left.as_deref().unwrap_or(bytes))? {
                left = Some(rest);
                *found += count;
            }
        }
        Ok(left)
    }

    /// Completes the copy. Returns it with the number of records that each task has removed.
    pub(super) fn finish(
        self,
        source: CompleteSegment,
        generation: u64,
    ) -> Result<(Replacement, Vec<u64>), StorageError> {
        let SegmentPass { log, output, found, .. } = self;
        let output = output.ok_or(StorageError::Replaced)?;
        let files = output.segment.files.clone();
        let finished = output.finish(&mut TxnIndexBuilder::default()).and_then(|mut segment| {
            segment.txn_index = transactions(&log, &source, segment.size)?;
            Ok(segment)
        });
        let segment = finished.map_err(|error| {
            let _ = remove_cleaned(&files);
            log.handle_read_error(error)
        })?;
        let replacement = Replacement {
            log,
            segment,
            replaced: vec![source],
            generation,
            dropped_marker: false,
            dropped_end: Offset::ZERO,
            mapped_end: Offset::ZERO,
        };
        Ok((replacement, found))
    }
}

/// The index of aborted transactions for a copy of `size` bytes. The copy has every header of its
/// source, so it has the same entries.
fn transactions(log: &Log, source: &SegmentView, size: u64) -> Result<TxnIndex, StorageError> {
    let known = log.state().segment_of(&source.files)?.txn_index.clone();
    let whole = match known.unread_bytes {
        0 => Some(known),
        _ => {
            let identity = log.state().identity(log.id());
            TxnIndex::read(&identity, &source.files, source.size)?
        }
    };
    let unwritten = |index| TxnIndex { written: 0, sealed_bytes: 0, ..index };
    Ok(whole.map_or_else(|| TxnIndex::unread(size), unwritten))
}
