//! Continues a log without records that no replica has. `FILES.md` gives the order of the steps.
//!
//! The lost offsets become a gap between two segments, which readers skip. So no offset is used again, and a
//! segment file that an operator puts back finds its place free.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_host::log_grouped;
use millrace_model::{LeaderEpoch, Offset, ProducerId, Timestamp};
use millrace_protocol::batch::restored::{self, LostPart};
use millrace_protocol::batch::stamp;

use super::transactions::marker_batch;
use super::{Log, LogState};
use crate::error::StorageError;
use crate::log_loader;
use crate::losses::{Loss, LossCause};
use crate::producers::{Marker, MarkerSource, ProducerInfo};
use crate::segment::Segment;

/// The offsets that are skipped beyond the last known end after a crash. That end is only as new as the last
/// checkpoint, and no partition takes this many records between two checkpoints.
const CRASH_MARGIN: i64 = 1_000_000_000;

impl LogState {
    /// The offsets that are missing between two segments without being accepted, each with the base of the segment
    /// before them. A replicated log has none, since it is repaired.
    fn holes(&self) -> Vec<(Offset, Range<Offset>)> {
        let pairs = self.live_segments().windows(2).filter(|pair| !pair[0].entry.ends_early);
        let holes =
            pairs.map(|pair| (pair[0].base, pair[0].batches.end.max(self.log_start)..pair[1].base));
        holes.filter(|(_, hole)| !hole.is_empty() && !self.settings.is_replicated).collect()
    }

    fn tier_end(&self) -> Offset {
        self.settings.tier.as_ref().map_or(Offset::ZERO, |tier| tier.end)
    }

    /// The local start from which readers find all records, if the tier may have records of a gap.
    fn start_after_tiered_gaps(&self) -> Option<Offset> {
        let tier_end = self.tier_end();
        let is_tiered_gap = |one: &Segment| one.entry.ends_early && one.batches.end < tier_end;
        let pair = self.live_segments().windows(2).rfind(|pair| is_tiered_gap(&pair[0]))?;
        Some(pair[1].base.min(tier_end)).filter(|start| *start > self.log_start)
    }

    /// What the partition has lost. Records in the tier are not lost.
    fn lost_offsets(&self) -> Vec<(Range<Offset>, LossCause)> {
        let holes = self.holes().into_iter().map(|(_, hole)| (hole, LossCause::Missing));
        let cause =
            if self.may_lack_more { LossCause::MissingAfterCrash } else { LossCause::Missing };
        let end = self.missing_records_end.map(|former_end| {
            // A log that is long enough has another record at the last known offset.
            let from = self.log_end.min(former_end.plus(-1)).max(self.log_start);
            (from..former_end, cause)
        });
        let beyond_tier = |(offsets, cause): (Range<Offset>, LossCause)| {
            let from = offsets.start.max(self.tier_end());
            let is_loss = from < offsets.end || cause == LossCause::MissingAfterCrash;
            is_loss.then(|| (from..offsets.end.max(from), cause))
        };
        holes.chain(end).filter_map(beyond_tier).collect()
    }
}

impl Log {
    /// Whether [`Log::skip_lost_records`] has work to do in a log without another replica.
    pub fn has_records_to_skip(&self) -> bool {
        let state = self.state();
        state.missing_records_end.is_some()
            || !state.holes().is_empty()
            || state.lacks_loss_marker
            || state.start_after_tiered_gaps().is_some()
    }

    /// Whether the file `accept-loss` allows the log to go on without its [missing end](Log::missing_records_end).
    pub fn is_loss_accepted(&self) -> bool {
        self.state().is_loss_accepted
    }

    /// Stores the losses of this log, and continues it above every offset that it may have had, as the leader of
    /// `epoch`. Transactions that may have lost their markers are aborted. Call this before the log serves.
    ///
    /// # Errors
    /// After [`StorageError::NoSpace`] and [`StorageError::Busy`], the caller may try again.
    pub async fn skip_lost_records(&self, epoch: LeaderEpoch) -> Result<(), StorageError> {
        let lost = self.state().lost_offsets();
        let first_lost = lost.iter().map(|(offsets, _)| offsets.start).min();
        for (offsets, cause) in lost {
            log_grouped!(
                error,
                format!("{}-{}", self.topic, self.id.index),
                "committed records are lost, since their files are missing and no other replica \
                 has them; consumers skip their offsets; run `millrace doctor`",
                from = %offsets.start,
                to = %offsets.end
            );
            self.note_loss(offsets, cause).await?;
        }
        let log = self.arc();
        let aborted = self.context.host.tasks.blocking(move || log.transactions_to_abort()).await?;
        // Their records are intact, but consumers of committed records will not get them.
        let starts = aborted.iter().filter_map(|producer| producer.transaction_start);
        let first = starts.min().filter(|first| Some(*first) < first_lost);
        if let Some((first, end)) = first.zip(first_lost) {
            self.note_loss(first..end, LossCause::Aborted).await?;
        }
        self.append_loss_markers(epoch, &aborted)?;
        self.make_durable().await?;
        self.accept_holes().await?;
        let start = self.state().start_after_tiered_gaps();
        if let Some(start) = start {
            self.advance_log_start(start);
        }
        self.remove_orders().await?;
        self.accept_missing_records();
        Ok(())
    }

    /// Durably lists committed records of this partition as lost. See [`crate::Store::losses`].
    ///
    /// # Errors
    /// After [`StorageError::NoSpace`], the loss is listed in memory only.
    pub async fn note_loss(
        &self,
        offsets: Range<Offset>,
        cause: LossCause,
    ) -> Result<(), StorageError> {
        let found = self.context.host.clock.wall();
        let topic = self.topic.clone();
        let loss = Loss { found, id: self.id, topic, offsets, cause, unlisted: 0 };
        let directory = self.directory();
        let add = move || {
            directory.check_online()?;
            directory.losses.add(loss).inspect_err(|error| directory.fail_if_broken(error))
        };
        self.context.host.tasks.blocking(add).await
    }

    /// Removes the file `accept-loss`, so that it does not accept a later loss too.
    pub async fn remove_orders(&self) -> Result<(), StorageError> {
        if self.is_loss_accepted() {
            let folder = self.folder();
            let remove = move || folder.remove_orders(&folder.list()?.into_iter().collect());
            self.context.host.tasks.blocking(remove).await?;
            self.state().is_loss_accepted = false;
        }
        Ok(())
    }

    /// The producers whose transaction was open where records are missing. Reads the files.
    fn transactions_to_abort(&self) -> Result<Vec<ProducerInfo>, StorageError> {
        let state = self.state();
        let by_id = state.producers.describe().into_iter().map(|producer| (producer.id, producer));
        let current: BTreeMap<ProducerId, ProducerInfo> = by_id.collect();
        let has_lost_end = state.missing_records_end.is_some() || state.lacks_loss_marker;
        let holes = state.holes();
        let identity = state.identity(self.id);
        let extents = Vec::from_iter(state.segments.iter().map(Segment::extent));
        let start = state.log_start;
        drop(state);
        let mut aborted = current.clone();
        aborted.retain(|_, producer| has_lost_end && producer.transaction_start.is_some());
        let now = self.context.host.clock.wall();
        for (base, hole) in holes.into_iter().filter(|(_, hole)| hole.start > start) {
            let before = &extents[..extents.partition_point(|(files, _)| files.base <= base)];
            let offsets = start..hole.start;
            let loaded =
                log_loader::load_producers(&identity, before, offsets, hole.start, now, &|_| {
                    false
                })?;
            // A later snapshot may know that the transaction has ended, but a new replica has only the batches.
            let producers = loaded.producers.describe().into_iter();
            for open in producers.filter(|producer| producer.transaction_start.is_some()) {
                let producer = current.get(&open.id).copied().unwrap_or(open);
                if producer.transaction_start.is_none_or(|first| first < hole.start) {
                    aborted.insert(producer.id, producer);
                }
            }
        }
        Ok(aborted.into_values().collect())
    }

    /// Leaves the gap at the end, and appends the loss marker and the abort markers in one piece.
    fn append_loss_markers(
        &self,
        epoch: LeaderEpoch,
        aborted: &[ProducerInfo],
    ) -> Result<(), StorageError> {
        let now = self.context.host.clock.wall();
        let state = &mut *self.state();
        self.check_changeable(state)?;
        if self.directory().refuses_appends(true) {
            return Err(StorageError::NoSpace);
        }
        let epoch = epoch.max(state.epochs.last());
        let part = match state.missing_records_end {
            Some(_) => LostPart::End,
            None if state.lacks_loss_marker => LostPart::End,
            None if state.holes().is_empty() => return Ok(()),
            None => LostPart::Middle,
        };
        let mut next = self.leave_gap(state, epoch, now);
        // The loss marker comes first, since it concerns the transactions that are open before it.
        let mut batches = restored::loss_marker(next, part, now);
        stamp(&mut batches, next, epoch);
        for producer in aborted {
            let marker = Marker {
                producer: producer.id,
                epoch: producer.epoch,
                coordinator_epoch: producer.coordinator_epoch.max(0),
                commit: false,
                source: MarkerSource::Tool,
            };
            next = next.next();
            batches.extend_from_slice(&marker_batch(&state.settings, marker, next, epoch, now));
        }
        self.append_batches(state, batches.freeze(), now, false);
        state.lacks_loss_marker = false;
        Ok(())
    }

    /// Begins a segment above the lost end. Returns the offset of the next batch.
    ///
    /// In the only replica, the gap belongs to the old epoch, so no consumer takes it for a truncation. Other
    /// replicas may have records in the gap, and must truncate them. So their leader begins its epoch before it.
    fn leave_gap(&self, state: &mut LogState, epoch: LeaderEpoch, now: Timestamp) -> Offset {
        let Some(former_end) = state.missing_records_end else { return state.log_end };
        let margin = if state.may_lack_more { CRASH_MARGIN } else { 0 };
        let resume = former_end.max(state.log_end).max(state.tier_end()).plus(margin);
        if state.settings.is_replicated {
            let mut filler = restored::filler(state.log_end, state.log_end.next());
            stamp(&mut filler, state.log_end, epoch);
            self.append_batches(state, filler.freeze(), now, false);
        }
        if resume > state.log_end {
            state.active_mut().entry.ends_early = true;
            state.roll_at(resume, now, &self.context.host);
        }
        resume.max(state.log_end)
    }

    /// Lets readers skip the offsets that are missing between segments.
    async fn accept_holes(&self) -> Result<(), StorageError> {
        let bases = {
            let mut state = self.state();
            let bases = Vec::from_iter(state.holes().into_iter().map(|(base, _)| base));
            if bases.is_empty() {
                return Ok(());
            }
            for base in &bases {
                let place = state.floor(*base);
                state.segments[place].entry.ends_early = true;
                state.changed_from = state.changed_from.min(*base);
                state.damages.set(*base, Vec::new());
            }
            // If a crash loses this edit, the next start finds the same holes.
            state.pending.needs_edit = true;
            self.queue(&mut state);
            bases
        };
        let log = self.arc();
        self.context.host.tasks.blocking(move || log.verify_suspects(&bases)).await;
        self.note_change();
        Ok(())
    }
}
