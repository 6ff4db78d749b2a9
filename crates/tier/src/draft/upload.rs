//! Copies records of the leader's log into a draft (TIER-1 and TIER-2).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::Tasks;
use millrace_model::Offset;
use millrace_storage::{AbortedTransaction, Log, ReadError, snapshot_without_producers};

use super::Draft;
use super::writer::{SegmentWriter, split};
use crate::attachment::Attachment;
use crate::error::TierError;
use crate::limits::LOCAL_READ_BYTES;
use crate::manifest::SnapshotRef;
use crate::names::ObjectKind;

type Reading<'a, T> = BoxFuture<'a, Result<T, ReadError>>;

/// What an upload reads of a log.
pub trait Source: Sync {
    /// The first batches within these offsets, verified.
    fn batches<'a>(&'a self, offsets: Range<Offset>, tasks: &'a Tasks) -> Reading<'a, Vec<Bytes>>;
    /// The aborted transactions that overlap these offsets.
    fn aborted(&self, offsets: Range<Offset>) -> Reading<'_, Vec<AbortedTransaction>>;
    /// The state of the producers at an offset between two batches.
    fn producers(&self, at: Offset) -> Reading<'_, Bytes>;
}

impl Source for Arc<Log> {
    fn batches<'a>(&'a self, offsets: Range<Offset>, tasks: &'a Tasks) -> Reading<'a, Vec<Bytes>> {
        Box::pin(async move {
            self.read(offsets.start, LOCAL_READ_BYTES, offsets.end, true)?
                .load_verified(tasks)
                .await
        })
    }

    fn aborted(&self, offsets: Range<Offset>) -> Reading<'_, Vec<AbortedTransaction>> {
        Box::pin(self.aborted_between(offsets.start, offsets.end))
    }

    fn producers(&self, at: Offset) -> Reading<'_, Bytes> {
        Box::pin(self.producer_snapshot_at(at))
    }
}

impl Draft {
    /// Adds one remote segment for each of the `segments`, and the snapshot at the end of the last.
    /// They begin at the tier's end or later, and end between two batches.
    pub async fn upload(
        &mut self,
        source: &dyn Source,
        segments: &[Range<Offset>],
        attachment: &(dyn Fn() -> Option<Box<dyn Attachment>> + Sync),
    ) -> Result<(), TierError> {
        let Some(first) = segments.first() else { return Ok(()) };
        if self.manifest.segments.is_empty() {
            self.pointer.start = self.pointer.start.max(first.start);
            self.pointer.cleaned = self.pointer.start;
        }
        for offsets in segments {
            if offsets.is_empty() || offsets.start < self.manifest.end {
                let why =
                    format!("the local segment at offset {} does not fit the tier", offsets.start);
                return Err(TierError::Local(why));
            }
            self.upload_segment(source, offsets.clone(), attachment()).await?;
        }
        self.upload_snapshot(source).await
    }

    /// Adds the producers at the end of the draft.
    pub(super) async fn upload_snapshot(&mut self, source: &dyn Source) -> Result<(), TierError> {
        let plain = source.producers(self.manifest.end).await?;
        self.put_snapshot(&plain).await
    }

    /// Drops the state of the producers, whose epochs and transactions no coordinator knows (TIER-20, TIER-22).
    ///
    /// # Errors
    /// If the store fails.
    pub async fn forget_producers(&mut self) -> Result<(), TierError> {
        if self.manifest.segments.is_empty() {
            return Ok(());
        }
        self.put_snapshot(&snapshot_without_producers()).await
    }

    async fn put_snapshot(&mut self, plain: &[u8]) -> Result<(), TierError> {
        let name = self.next_name();
        let object = (name, ObjectKind::Snapshot);
        let seal = self.new_seal();
        let mut content = Vec::new();
        seal.write(&self.remote.0.host.random, object, 0, plain, &mut content);
        let bytes = self.put_description(object, content).await?;
        let checksum = crc32c::crc32c(plain);
        self.manifest.snapshot = Some(SnapshotRef { name, bytes, checksum, seal });
        Ok(())
    }

    async fn upload_segment(
        &mut self,
        source: &dyn Source,
        offsets: Range<Offset>,
        attachment: Option<Box<dyn Attachment>>,
    ) -> Result<(), TierError> {
        let mut has_transactions = false;
        let mut epochs = self.manifest.epochs.clone();
        let mut end_epoch = self.pointer.end_epoch;
        let mut writer = SegmentWriter::new(self, attachment);
        let mut next = offsets.start;
        while next < offsets.end {
            let from = next;
            for read in source.batches(from..offsets.end, &self.remote.0.host.tasks).await? {
                for (header, batch) in split(&read)? {
                    end_epoch = header.leader_epoch;
                    if epochs.last().is_none_or(|(last, _)| *last < end_epoch) {
                        epochs.push((end_epoch, header.base_offset.max(offsets.start)));
                    }
                    next = header.next_offset();
                    has_transactions |= header.is_transactional();
                    writer.add(&header, batch).await?;
                }
            }
            if next <= from || next > offsets.end {
                let why = format!("the local log gives no fitting batch at offset {from}");
                return Err(TierError::Local(why));
            }
            // Reads from the page cache never wait, and downloads share this thread.
            tokio::task::yield_now().await;
        }
        let aborted =
            if has_transactions { source.aborted(offsets.clone()).await? } else { Vec::new() };
        let segment = writer.finish(offsets.start, aborted).await?;
        self.manifest.end = segment.end;
        self.manifest.segments.push(segment);
        self.manifest.epochs = epochs;
        self.pointer.end_epoch = end_epoch;
        Ok(())
    }
}
