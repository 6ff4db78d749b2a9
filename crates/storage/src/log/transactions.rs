//! Opens and ends transactions as the leader, and finds the last stable offset.

use std::sync::atomic::Ordering;

use bytes::BytesMut;
use millrace_model::{LeaderEpoch, Offset, Planted, ProducerEpoch, ProducerId, Timestamp};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, ControlType};

use super::append::Content;
use super::{Appended, Log, LogState};
use crate::agenda::Duty;
use crate::error::AppendError;
use crate::producers::{Joined, Marker, ProducerInfo};
use crate::settings::LogSettings;

impl Log {
    /// Whether a transactional batch of this producer needs [`Log::join`] first.
    pub fn must_join(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        if Planted::AppendsWithoutJoin.is_here() {
            return false;
        }
        self.state().producers.would_open(producer, epoch)
    }

    /// Accepts the batches of a transaction from now on, until its marker or the next leader epoch.
    ///
    /// # Errors
    /// If the transaction has ended, or the log knows a newer producer or coordinator.
    pub fn join(&self, joined: Joined) -> Result<(), AppendError> {
        let now = self.context.host.clock.wall();
        let state = &mut *self.state();
        self.list(&[Duty::ProducerExpiry]);
        state.admissions.admit(joined, &state.producers, now)
    }

    /// Appends a marker as the leader of `epoch`. The topic's limits for batches do not apply. If the
    /// transaction has ended already, the result is a duplicate that ends with the log.
    ///
    /// # Errors
    /// If the log takes no appends, or a tool's marker has an old epoch.
    pub fn append_marker(
        &self,
        marker: Marker,
        epoch: LeaderEpoch,
    ) -> Result<Appended, AppendError> {
        let now = self.context.host.clock.wall();
        let state = &mut *self.state();
        self.check_leader(state, epoch, Content::Markers)?;
        self.list(&[Duty::ProducerExpiry]);
        let is_new = state.admissions.end(&marker, &state.producers)?;
        if is_new {
            let batch = marker_batch(&state.settings, marker, state.log_end, epoch, now);
            self.append_batches(state, batch.freeze(), now, false);
        }
        let last = state.log_end.plus(-1);
        let log_start = state.start_for_clients();
        let append_time = Timestamp::NONE;
        Ok(Appended { first: last, last, append_time, log_start, duplicate: !is_new })
    }

    /// The first offset of the oldest transaction that has no marker below the noted high watermark.
    /// It may lie before the log start. Takes no lock.
    pub fn first_unstable(&self) -> Option<Offset> {
        Some(Offset(self.first_unstable.load(Ordering::Acquire))).filter(|at| *at >= Offset::ZERO)
    }

    /// Updates [`Log::first_unstable`] after a change of the producers or the high watermark.
    pub(crate) fn publish_unstable(&self, state: &mut LogState) {
        state.producers.unstable.note_high_watermark(state.high_watermark);
        let first = state.producers.unstable.first();
        self.first_unstable.store(first.map_or(-1, Offset::get), Ordering::Release);
    }

    /// The producer of the oldest open transaction.
    pub fn oldest_open_transaction(&self) -> Option<ProducerInfo> {
        self.state().producers.describe_oldest_open()
    }
}

/// The control batch of a marker, at its final offset.
pub(super) fn marker_batch(
    settings: &LogSettings,
    marker: Marker,
    base_offset: Offset,
    epoch: LeaderEpoch,
    now: Timestamp,
) -> BytesMut {
    let mut batch = BatchBuilder::new(BatchOptions {
        timestamp_type: settings.timestamp_type,
        append_time: now,
        base_offset,
        leader_epoch: epoch,
        producer_id: marker.producer,
        producer_epoch: marker.epoch,
        transactional: true,
        control: true,
        ..BatchOptions::default()
    });
    let kind = if marker.commit { ControlType::Commit } else { ControlType::Abort };
    // The value is version 0 of Kafka's `EndTxnMarker`.
    let mut value = [0; 6];
    value[2..].copy_from_slice(&marker.coordinator_epoch.to_be_bytes());
    batch.push(now, Some(&kind.key()), Some(&value), &[]);
    batch.build().expect("only compression can fail")
}
