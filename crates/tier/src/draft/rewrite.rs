//! Replaces remote segments by copies that have passed a filter.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{Offset, Uuid};
use millrace_protocol::batch::emptied;

use super::Draft;
use super::writer::{SegmentWriter, split};
use crate::attachment::Attachment;
use crate::core::prefetch;
use crate::error::TierError;
use crate::index::SegmentIndex;
use crate::limits::{MAX_BYTES_OF_A_CHANGE, MAX_REQUEST_BYTES};
use crate::manifest::{PROGRESS, RemoteSegment};
use crate::names::TierRef;
use crate::remote::Remote;

/// Decides what becomes of the batches of a tier.
pub trait BatchFilter: Send + Sync {
    /// False skips the segment unread.
    fn may_change<'a>(
        &'a self,
        remote: &'a Remote,
        tier: &'a TierRef,
        segment: &'a RemoteSegment,
    ) -> BoxFuture<'a, bool>;

    /// `None` keeps the batch. Else the bytes replace it: whole batches that end where it ends, or
    /// nothing for an empty batch. It runs on a blocking thread, and may see a batch twice.
    ///
    /// # Errors
    /// A sentence for the operator, which ends the rewriting.
    fn filter(&self, batch: &[u8]) -> Result<Option<Bytes>, String>;
}

/// What a filter has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rewritten {
    /// The segments that were replaced.
    pub segments: usize,
    /// The batches that were replaced.
    pub batches: u64,
    /// The records that are gone.
    pub records: u64,
}

/// The batches of one download after the filter.
struct Filtered {
    runs: Vec<Bytes>,
    changed: Rewritten,
    /// The first block that has not been read.
    next: usize,
}

impl Draft {
    /// The segments that begin before this offset have passed the filter of the rewriting `task`.
    pub fn progress(&self, task: Uuid) -> Offset {
        let wanted = format!("{PROGRESS}{task}");
        let entry = self.manifest.settings.iter().find(|(name, _)| *name == wanted);
        entry.and_then(|(_, offset)| offset.parse().ok()).map_or(Offset::ZERO, Offset)
    }

    /// Has the manifest keep the [`Draft::progress`] of a rewriting, for the next leader too.
    pub fn note_progress(&mut self, task: Uuid, offset: Offset) {
        self.drop_progress(|other| other == task);
        self.manifest.settings.push((format!("{PROGRESS}{task}"), offset.to_string()));
    }

    /// Drops the progress of the rewritings that have ended.
    pub fn drop_progress(&mut self, has_ended: impl Fn(Uuid) -> bool) {
        let task_of = |name: &str| name.strip_prefix(PROGRESS)?.parse().ok();
        self.manifest.settings.retain(|(name, _)| !task_of(name).is_some_and(&has_ended));
    }

    /// Filters the first segments that begin within `offsets`, as many as one change takes. They are read past the
    /// cache. Returns the base of the first segment that is left.
    pub async fn rewrite(
        &mut self,
        offsets: Range<Offset>,
        filter: &Arc<dyn BatchFilter>,
        attachment: &(dyn Fn() -> Option<Box<dyn Attachment>> + Sync),
    ) -> Result<(Rewritten, Option<Offset>), TierError> {
        let mut total = Rewritten::default();
        let mut read_bytes = 0;
        let place_of = |offset| self.manifest.segments.partition_point(|one| one.base < offset);
        let places = place_of(offsets.start)..place_of(offsets.end);
        for place in places {
            let segment = &self.manifest.segments[place];
            if read_bytes >= MAX_BYTES_OF_A_CHANGE {
                return Ok((total, Some(segment.base)));
            }
            if !filter.may_change(&self.remote, &self.before, segment).await {
                continue;
            }
            read_bytes += segment.bytes;
            let index = self.remote.index(&self.before, segment).await?;
            if !self.is_changed(segment, &index, filter).await? {
                continue;
            }
            let mut writer = SegmentWriter::new(self, attachment());
            let mut next = 0;
            while next < index.blocks.len() {
                let filtered = self.filter_from(segment, &index, next, filter).await?;
                for run in &filtered.runs {
                    for (header, batch) in split(run)? {
                        writer.add(&header, batch).await?;
                    }
                }
                total.batches += filtered.changed.batches;
                total.records += filtered.changed.records;
                next = filtered.next;
            }
            let copy = writer.finish(segment.base, index.aborted.clone()).await?;
            let expires_from = segment.expires_from;
            self.manifest.segments[place] = RemoteSegment { expires_from, ..copy };
            total.segments += 1;
        }
        Ok((total, None))
    }

    async fn is_changed(
        &self,
        segment: &RemoteSegment,
        index: &SegmentIndex,
        filter: &Arc<dyn BatchFilter>,
    ) -> Result<bool, TierError> {
        let mut next = 0;
        while next < index.blocks.len() {
            let filtered = self.filter_from(segment, index, next, filter).await?;
            if filtered.changed.batches > 0 {
                return Ok(true);
            }
            next = filtered.next;
        }
        Ok(false)
    }

    async fn filter_from(
        &self,
        segment: &RemoteSegment,
        index: &SegmentIndex,
        first: usize,
        filter: &Arc<dyn BatchFilter>,
    ) -> Result<Filtered, TierError> {
        let numbers = prefetch::request(&index.blocks, first, MAX_REQUEST_BYTES, &|_| true);
        let next = numbers.end;
        let blocks = self.remote.download_blocks(&self.before, segment, index, numbers).await?;
        let filter = filter.clone();
        let filtering = move || {
            let mut filtered = Filtered { runs: Vec::new(), changed: Rewritten::default(), next };
            for block in blocks {
                filtered.add(&block?, &*filter)?;
            }
            Ok(filtered)
        };
        self.remote.0.host.tasks.blocking(filtering).await
    }
}

impl Filtered {
    fn add(&mut self, block: &Bytes, filter: &dyn BatchFilter) -> Result<(), TierError> {
        for (header, batch) in split(block)? {
            let Some(mut new) = filter.filter(batch).map_err(TierError::Local)? else {
                self.runs.push(block.slice_ref(batch));
                continue;
            };
            if new.is_empty() {
                new = emptied(&header).freeze();
            }
            let headers = Vec::from_iter(split(&new)?.into_iter().map(|(header, _)| header));
            let fits = headers.first().is_some_and(|first| first.base_offset >= header.base_offset)
                && headers.last().is_some_and(|last| last.next_offset() == header.next_offset());
            if !fits {
                let base = header.base_offset;
                return Err(TierError::Local(format!("a filter has moved the batch at {base}")));
            }
            let left: i64 = headers.iter().map(|header| i64::from(header.record_count)).sum();
            self.changed.records +=
                u64::try_from(i64::from(header.record_count) - left).unwrap_or(0);
            self.changed.batches += 1;
            self.runs.push(new);
        }
        Ok(())
    }
}
