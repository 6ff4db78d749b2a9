//! Erases keys from the files of one log: searches each segment, and has the writer replace those
//! that hold such a record, as it does for compaction.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_host::Backoff;
use millrace_model::{Offset, Planted};
use tokio::time::timeout;

use super::claims::Claim;
use super::pace::Pace;
use super::segment_pass::SegmentPass;
use crate::checkpoints;
use crate::erasures::LogErasure;
use crate::error::StorageError;
use crate::log::{Log, LogMode};
use crate::names::{CLEANED_SUFFIX, is_deleted_segment};
use crate::segment_view::{CompleteSegment, SegmentView};
use crate::store::StoreInner;
use crate::writer::Job;

/// Most bytes that one step reads.
const STEP_BYTES: u64 = 512 << 10;

/// The pauses while the log is being truncated, replaced or moved.
const WHILE_BUSY: Backoff = Backoff::doubling(Duration::from_millis(1), Duration::from_millis(10));

/// After waiting so long in a row the attempt ends, so that other logs get their turn.
const PATIENCE: Duration = Duration::from_secs(5);

/// One attempt to erase. No compaction of the log runs meanwhile.
pub(crate) struct Erasing<'a> {
    store: &'a Arc<StoreInner>,
    log: &'a Arc<Log>,
    _claim: Claim,
    tasks: Arc<[LogErasure]>,
    pace: Pace,
    /// The segments before this offset are done.
    from: Offset,
    /// Why a segment was left out.
    damage: Option<StorageError>,
}

impl<'a> Erasing<'a> {
    /// Takes the log from the cleaner. A running compaction gives up, and begins anew later.
    pub(crate) async fn claim(
        store: &'a Arc<StoreInner>,
        log: &'a Arc<Log>,
        tasks: Arc<[LogErasure]>,
    ) -> Result<Erasing<'a>, StorageError> {
        let claim = timeout(PATIENCE, store.cleaners.claims.take_over(log)).await;
        let _claim = claim.map_err(|_| StorageError::Busy)?;
        let pace = Pace::default();
        Ok(Erasing { store, log, _claim, tasks, pace, from: Offset::ZERO, damage: None })
    }

    /// Returns when no file in the log's folder holds an erased record, also after a power cut.
    pub(crate) async fn run(mut self) -> Result<(), StorageError> {
        // Later batches come from a producer after the order, or have passed the filter.
        let end = self.log.bounds().log_end;
        let mut backoff = WHILE_BUSY;
        loop {
            match self.erase_next(end).await {
                Ok(true) => backoff.reset(),
                Ok(false) => break,
                Err(StorageError::Busy | StorageError::Replaced) if backoff.waited() < PATIENCE => {
                    backoff.pause().await;
                }
                Err(error) => return Err(error),
            }
        }
        let log = self.log.clone();
        self.store.blocking(move |_| checkpoints::store_starts(&log.directory(), &[log])).await?;
        self.log.remove_deleted_segments(&self.log.state());
        self.log.ask(Job::Barrier).await?;
        if self.log.has_deleted_segments() {
            return Err(StorageError::Busy);
        }
        self.remove_leftovers().await?;
        self.damage.take().map_or(Ok(()), Err)?;
        self.record_erasure().await
    }

    /// Durably records the number of the newest order. This rewrites the manifest, since its earlier edits have
    /// checksums of the erased records.
    async fn record_erasure(&self) -> Result<(), StorageError> {
        let number = self.tasks.iter().map(|task| task.rule.number).max().unwrap_or_default();
        self.log.make_durable().await?;
        let recording = self.log.with_disk(move |log| {
            log.rewrite_manifest(|state| state.facts.erasure = state.facts.erasure.max(number))
        });
        recording.await
    }

    /// Erases from the next segment. Returns false if that was the last one before `end`.
    async fn erase_next(&mut self, end: Offset) -> Result<bool, StorageError> {
        if self.log.state().written_end < end {
            self.log.make_durable().await?;
        }
        let (view, is_active) = {
            let state = self.log.state();
            match state.mode {
                LogMode::Open => {}
                LogMode::Changing | LogMode::Moving => return Err(StorageError::Busy),
                LogMode::Closed => return Err(StorageError::closed()),
                LogMode::Deleted | LogMode::Dormant => return Err(StorageError::Deleted),
            }
            let place = state.floor(self.from.max(state.log_start));
            (state.view(place), place + 1 == state.segments.len())
        };
        if Planted::ErasureSkipsActive.is_here() && is_active {
            return Ok(false);
        }
        match self.erase_from(&view).await {
            Ok(()) => {}
            Err(error @ StorageError::Corrupt { .. }) => self.damage = Some(error),
            Err(error) => return Err(error),
        }
        self.from = view.end;
        Ok(!is_active && view.end < end)
    }

    async fn erase_from(&mut self, view: &SegmentView) -> Result<(), StorageError> {
        let search = SegmentPass::search(self.log.clone(), self.tasks.clone(), view.clone());
        if !self.complete(search).await?.has_found() {
            return Ok(());
        }
        let (source, generation) = self.close(view).await?;
        let rewrite = SegmentPass::rewrite(self.log.clone(), self.tasks.clone(), &source);
        let rewrite = self.complete(rewrite).await?;
        let finishing = self.store.blocking(move |_| rewrite.finish(source, generation));
        let (replacement, removed) = finishing.await?;
        self.log.ask(|reply| Job::Replace(Box::new(replacement), reply)).await?;
        self.log.evict_written();
        for (task, removed) in self.tasks.iter().zip(removed) {
            task.removed.fetch_add(removed, Ordering::Relaxed);
        }
        self.remove_leftovers().await
    }

    /// Rolls the log if this segment is active, and waits until the writer has completed it. Returns
    /// it with the generation of the log.
    async fn close(&self, view: &SegmentView) -> Result<(CompleteSegment, u64), StorageError> {
        if let Some(closed) = self.log.close_segment(&view.files)? {
            return Ok(closed);
        }
        self.log.make_durable().await?;
        self.log.close_segment(&view.files)?.ok_or(StorageError::Busy)
    }

    /// Runs a pass to its end, with the pauses that compaction makes for producers.
    async fn complete(&mut self, mut pass: SegmentPass) -> Result<SegmentPass, StorageError> {
        let context = &self.store.context;
        loop {
            let has_more;
            (has_more, pass) = self.pace.step(context, pass, STEP_BYTES, SegmentPass::step).await;
            if !has_more? {
                return Ok(pass);
            }
        }
    }

    /// Removes the files that wait for `file.delete.delay.ms`, and those of unfinished compactions.
    async fn remove_leftovers(&self) -> Result<(), StorageError> {
        if Planted::ErasureKeepsLeftovers.is_here() {
            return Ok(());
        }
        let folder = self.log.folder();
        let removing = self.log.with_disk(move |_| {
            let is_left =
                |name: &&String| is_deleted_segment(name) || name.ends_with(CLEANED_SUFFIX);
            folder.list()?.iter().filter(is_left).try_for_each(|name| folder.remove(name))?;
            folder.sync()
        });
        removing.await
    }
}
