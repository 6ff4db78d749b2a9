//! Damage that only the cluster can show: leader epochs that no leader has had yet, and batches that the
//! leader does not have.

use millrace_model::LeaderEpoch;

use super::{Log, LogMode};
use crate::damaged_ranges::DamagedRange;
use crate::segment_view::SegmentView;

impl Log {
    /// Calls the whole log damaged, since its batches end at other offsets than the leader's. Its files
    /// are then those of another log, such as a former topic of the same name.
    pub fn distrust_all(&self) {
        let mut state = self.state();
        if state.mode != LogMode::Open || state.log_start >= state.written_end {
            return;
        }
        let view = state.view(state.floor(state.log_start));
        let segment = view.base();
        state.damages.set(segment, vec![whole(&view)]);
        drop(state);
        tracing::error!(
            partition = %self.id, topic = %self.topic,
            "the batches of this log differ from the leader's, so the log is damaged; check \
             whether its files were replaced"
        );
        let log = self.arc();
        self.context.host.tasks.spawn(async move { log.context.options.events.damaged(log.id) });
    }

    /// Handles epochs above `current`, the partition's leader epoch. If the manifest vouches for them, the metadata is
    /// outdated: the log keeps them, and refuses appends. An unproven log is damaged from their first batch on.
    pub(super) fn limit_epochs(&self, current: LeaderEpoch) {
        let mut state = self.state();
        let start = state.epochs.start_of_next(current);
        let Some(start) = start.filter(|_| state.mode == LogMode::Open) else { return };
        let newest = state.epochs.last();
        if start < state.log_end && state.facts.unproven_from.is_none() {
            return tracing::error!(
                partition = %self.id, topic = %self.topic, epoch = %newest, %current,
                "this log is newer than the cluster's metadata, so it rejects writes; if the \
                 metadata was restored from a backup, stop all nodes, and run `millrace quorum \
                 recover`"
            );
        }
        state.epochs.truncate_from_end(start);
        state.must_announce = true;
        self.note_change();
        let start = start.max(state.log_start);
        if start >= state.written_end {
            return;
        }
        if state.epochs.entries().is_empty() {
            // Without an entry, a batch could have any epoch.
            state.epochs.assign(LeaderEpoch(0), start);
        }
        // The place of the batch is not known without the disk. Until then its whole segment counts.
        let place = state.floor(start);
        let view = state.view(place);
        let segment = view.base();
        state.damages.set(segment, vec![whole(&view)]);
        let suspects = Vec::from_iter(state.segments[place..].iter().map(|suspect| suspect.base));
        drop(state);
        tracing::error!(
            partition = %self.id, topic = %self.topic, %start, epoch = %newest, %current,
            "a batch has a leader epoch that the partition has not reached, so the log is damaged; check the disk"
        );
        let log = self.arc();
        let tasks = self.context.host.tasks.clone();
        self.context.host.tasks.spawn(async move {
            let verified = log.clone();
            tasks.blocking(move || verified.verify_suspects(&suspects)).await;
            log.context.options.events.damaged(log.id);
        });
    }
}

fn whole(view: &SegmentView) -> DamagedRange {
    let segment = view.base();
    DamagedRange { from: segment, to: view.end, segment, position: 0, resume: view.size }
}
