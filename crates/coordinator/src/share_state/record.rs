//! The records of `__share_group_state`. Each is a whole state, in Kafka's ShareSnapshot record.

use std::sync::Arc;

use bytes::Bytes;
use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp};
use millrace_protocol::messages::share_snapshot_key::ShareSnapshotKey;
use millrace_protocol::messages::share_snapshot_value::{ShareSnapshotValue, StateBatch};
use millrace_protocol::{DecodeError, EncodeError, Message, Reader};
use millrace_queue::{Cause, SavedRange, SavedState, Snapshot};

use crate::wire::{key_bytes, read_key, read_value, value_bytes};

/// The tagged field with [`ShareState::order`] in 64 bits, and [`ShareState::saved_in`] in 32.
const ORDER_TAG: u32 = 10_000;

/// The tagged field with a byte for each Archiving range: 1 if the records were rejected, else 0.
const CAUSES_TAG: u32 = 10_001;

/// Kafka's numbers of the states of a record.
const AVAILABLE: i8 = 0;
const ACQUIRED: i8 = 1;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

/// A range as Kafka's messages have it: first offset, last offset, state and delivery count.
pub type WireRange = (i64, i64, i8, i16);

/// The stored state of one partition of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// The number of the order that made this state.
    pub order: Offset,
    /// The epoch of the newest leader that has loaded the state.
    pub leader_epoch: LeaderEpoch,
    /// Counts the snapshots, and wraps.
    pub number: i32,
    /// The leader epoch whose log the snapshot's offsets refer to; -1 if that is not known.
    pub saved_in: LeaderEpoch,
    /// The start offset and the ranges.
    pub snapshot: Snapshot,
    /// Kafka's state epoch. Only callers of Kafka's APIs for the state set it.
    pub state_epoch: i32,
    /// When the state shard wrote the record.
    pub written_at: Timestamp,
}

/// A record of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The group.
    pub group: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The new state; `None` for a tombstone.
    pub state: Option<ShareState>,
}

impl ShareState {
    /// The state that an order makes.
    pub fn first(order: Offset, start: Offset, saved_in: LeaderEpoch) -> ShareState {
        ShareState {
            order,
            leader_epoch: LeaderEpoch::NONE,
            number: 0,
            saved_in,
            snapshot: Snapshot::starting_at(start),
            state_epoch: 0,
            written_at: Timestamp::NONE,
        }
    }

    /// The most bytes that [`ShareState::encode`] returns.
    pub fn size(&self) -> usize {
        96 + 21 * self.snapshot.ranges.len()
    }

    /// The value of the state's record.
    pub fn encode(&self) -> Bytes {
        let batches = state_batches(&self.snapshot).map(|(first, last, state, count)| StateBatch {
            first_offset: first,
            last_offset: last,
            delivery_state: state,
            delivery_count: count,
            ..Default::default()
        });
        let mut value = ShareSnapshotValue {
            snapshot_epoch: self.number,
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch.get(),
            start_offset: self.snapshot.start.get(),
            delivery_complete_count: self.snapshot.finished().try_into().unwrap_or(i32::MAX),
            create_timestamp: self.written_at.get(),
            write_timestamp: self.written_at.get(),
            state_batches: batches.collect(),
            ..Default::default()
        };
        let order = [&self.order.get().to_be_bytes()[..], &self.saved_in.get().to_be_bytes()];
        value.unknown_tagged_fields.push(ORDER_TAG, &order.concat());
        let causes = self.snapshot.ranges.iter().filter_map(|range| match range.state {
            SavedState::Archiving(cause) => Some(u8::from(cause == Cause::Rejected)),
            _ => None,
        });
        let causes = Vec::from_iter(causes);
        if !causes.is_empty() {
            value.unknown_tagged_fields.push(CAUSES_TAG, &causes);
        }
        value_bytes(&value, 0).expect("a snapshot has no text that could be too long")
    }

    /// Reads the value of a record; `None` for a tombstone.
    ///
    /// # Errors
    /// If the bytes are no ShareSnapshot.
    pub fn decode(value: Option<&[u8]>) -> Result<Option<ShareState>, DecodeError> {
        let Some(value): Option<ShareSnapshotValue> = read_value(value)? else { return Ok(None) };
        let field = |wanted| {
            let found = value.unknown_tagged_fields.iter().find(|(tag, _)| *tag == wanted);
            Reader::new(found.map_or(&[], |(_, bytes)| bytes))
        };
        let mut ranges = saved_ranges(value.state_batches.iter().map(|batch| {
            (batch.first_offset, batch.last_offset, batch.delivery_state, batch.delivery_count)
        }));
        let mut causes = field(CAUSES_TAG);
        for range in &mut ranges {
            if let SavedState::Archiving(cause) = &mut range.state
                && causes.i8().is_ok_and(|byte| byte == 1)
            {
                *cause = Cause::Rejected;
            }
        }
        let mut order = field(ORDER_TAG);
        Ok(Some(ShareState {
            order: Offset(order.i64().unwrap_or(-1)),
            leader_epoch: LeaderEpoch(value.leader_epoch),
            number: value.snapshot_epoch,
            saved_in: LeaderEpoch(order.i32().unwrap_or(-1)),
            snapshot: Snapshot { start: Offset(value.start_offset), ranges },
            state_epoch: value.state_epoch,
            written_at: Timestamp(value.write_timestamp),
        }))
    }
}

/// The ranges of a snapshot in Kafka's numbers.
pub fn state_batches(snapshot: &Snapshot) -> impl Iterator<Item = WireRange> {
    snapshot.ranges.iter().map(|range| {
        let state = match range.state {
            SavedState::Available => AVAILABLE,
            SavedState::Archiving(_) => ARCHIVING,
            SavedState::Finished => ACKNOWLEDGED,
        };
        (range.offsets.start.get(), range.offsets.end.get() - 1, state, range.count)
    })
}

/// Reads ranges in Kafka's numbers. It leaves out those that are malformed, or do not ascend.
pub fn saved_ranges(batches: impl Iterator<Item = WireRange>) -> Vec<SavedRange> {
    let mut ranges: Vec<SavedRange> = Vec::new();
    for (first, last, state, count) in batches {
        let state = match state {
            AVAILABLE | ACQUIRED => SavedState::Available,
            ARCHIVING => SavedState::Archiving(Cause::Exhausted),
            ACKNOWLEDGED | ARCHIVED => SavedState::Finished,
            _ => continue,
        };
        let lowest = ranges.last().map_or(0, |range| range.offsets.end.get());
        if lowest <= first && first <= last && last < i64::MAX && count >= 0 {
            ranges.push(SavedRange { offsets: Offset(first)..Offset(last + 1), state, count });
        }
    }
    ranges
}

impl Record {
    /// About the size of the record in a batch, in bytes.
    pub(super) fn size(&self) -> usize {
        self.group.len() + 48 + self.state.as_ref().map_or(0, ShareState::size)
    }

    /// The key's bytes.
    ///
    /// # Errors
    /// If the group's id is longer than the format can say.
    pub fn encode_key(&self) -> Result<Bytes, EncodeError> {
        let PartitionId { topic, index } = self.partition;
        let group_id = self.group.to_string();
        key_bytes(&ShareSnapshotKey { group_id, topic_id: topic.0, partition: index })
    }

    /// Reads a record of the log; `None` if it is of another type.
    ///
    /// # Errors
    /// If the bytes are not what their type says.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, DecodeError> {
        let mut key = Reader::new(key);
        if key.i16()? != ShareSnapshotKey::API_KEY {
            return Ok(None);
        }
        let key: ShareSnapshotKey = read_key(&mut key)?;
        let partition = PartitionId { topic: key.topic_id.into(), index: key.partition };
        Ok(Some(Record {
            group: key.group_id.into(),
            partition,
            state: ShareState::decode(value)?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_read_as_it_was_written() {
        let mut state = ShareState::first(Offset(1 << 40), Offset(7), LeaderEpoch(3));
        let states = [
            SavedState::Archiving(Cause::Exhausted),
            SavedState::Available,
            SavedState::Finished,
            SavedState::Archiving(Cause::Rejected),
        ];
        for (first, saved) in (7..).step_by(3).map(Offset).zip(states) {
            let range = SavedRange { offsets: first..first.plus(2), state: saved, count: 2 };
            state.snapshot.ranges.push(range);
        }
        let bytes = state.encode();
        assert!(bytes.len() <= state.size());
        assert_eq!(ShareState::decode(Some(&bytes)).unwrap(), Some(state));
    }
}
