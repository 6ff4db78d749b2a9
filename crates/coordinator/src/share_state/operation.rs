//! What a state shard does with one partition of a group.

use millrace_model::{ErrorCode, LeaderEpoch, Offset, Planted};
use millrace_queue::Snapshot;
use millrace_queue::limits::MAX_SAVED_RANGES;

use super::ShareState;

/// An operation on one partition. Each may be repeated, and may come late.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// From the group's coordinator: replace a state of an earlier order by this one.
    Initialize(ShareState),
    /// From the group's coordinator: delete a state of an order before the one with this number.
    Delete(Offset),
    /// From the leader in this epoch: fence earlier leaders, and read the state.
    Load(LeaderEpoch),
    /// From a leader: this state follows the stored one.
    Save(ShareState),
    /// Read the state, if there is one.
    Read,
    /// InitializeShareGroupState: begin anew at an offset.
    Reset {
        /// The caller's state epoch; -1 for any.
        state_epoch: i32,
        /// The new start offset.
        start: Offset,
    },
    /// WriteShareGroupState: lay a snapshot over the stored one.
    Update {
        /// The caller's state epoch; -1 for any.
        state_epoch: i32,
        /// The caller's leader epoch; -1 for any.
        leader_epoch: LeaderEpoch,
        /// The new start offset and ranges.
        snapshot: Snapshot,
    },
}

/// The new state or its deletion; `None` if nothing changes.
type Change = Option<Option<ShareState>>;

impl Operation {
    /// Whether the answer has the state.
    pub(super) fn reads(&self) -> bool {
        matches!(self, Operation::Load(_) | Operation::Read)
    }

    pub(super) fn decide(self, stored: Option<&ShareState>) -> Result<Change, ErrorCode> {
        let is_newer = |order: Offset| {
            if Planted::LateOrderCounts.is_here() {
                return true;
            }
            stored.is_none_or(|stored| stored.order < order)
        };
        let existing = stored.ok_or(ErrorCode::UnknownTopicOrPartition);
        let new = match self {
            Operation::Read => None,
            Operation::Initialize(first) => is_newer(first.order).then_some(first),
            Operation::Delete(order) => {
                return Ok((stored.is_some() && is_newer(order)).then_some(None));
            }
            Operation::Load(epoch) => load(existing?, epoch)?,
            Operation::Save(next) => save(existing?, next)?,
            Operation::Reset { state_epoch, start } => {
                let none = ShareState::first(Offset(-1), start, LeaderEpoch::NONE);
                let state = overruled(stored.unwrap_or(&none), state_epoch)?;
                let first = ShareState::first(state.order, start, LeaderEpoch::NONE);
                Some(ShareState { number: state.number, state_epoch: state.state_epoch, ..first })
            }
            Operation::Update { state_epoch, leader_epoch, snapshot } => {
                let mut state = overruled(existing?, state_epoch)?;
                if leader_epoch != LeaderEpoch::NONE {
                    state = load(&state, leader_epoch)?.unwrap_or(state);
                }
                state.snapshot = state.snapshot.updated(&snapshot);
                if state.snapshot.ranges.len() > MAX_SAVED_RANGES {
                    return Err(ErrorCode::InvalidRequest);
                }
                Some(state)
            }
        };
        Ok(new.map(Some))
    }
}

fn load(stored: &ShareState, epoch: LeaderEpoch) -> Result<Option<ShareState>, ErrorCode> {
    if epoch < stored.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    Ok((epoch > stored.leader_epoch).then(|| ShareState { leader_epoch: epoch, ..stored.clone() }))
}

fn save(stored: &ShareState, next: ShareState) -> Result<Option<ShareState>, ErrorCode> {
    if next.order != stored.order {
        return Err(ErrorCode::FencedStateEpoch);
    }
    if Planted::SaveInAnyEpoch.is_here() && next.leader_epoch < stored.leader_epoch {
        return Ok(Some(ShareState {
            leader_epoch: stored.leader_epoch,
            number: stored.number,
            ..next
        }));
    }
    if next.leader_epoch != stored.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if Planted::OlderSaveCounts.is_here() {
        return Ok(Some(next));
    }
    if next.number == stored.number.wrapping_add(1) {
        return Ok(Some(next));
    }
    // Two windows in one leader epoch may send the same number, so a repetition is known by its content.
    let is_repeated = next.number == stored.number && next.snapshot == stored.snapshot;
    if is_repeated { Ok(None) } else { Err(ErrorCode::FencedStateEpoch) }
}

/// The state for a caller that is not the leader. Its number skips the leader's next one, which
/// fences the leader's window.
fn overruled(stored: &ShareState, state_epoch: i32) -> Result<ShareState, ErrorCode> {
    if (0..stored.state_epoch).contains(&state_epoch) {
        return Err(ErrorCode::FencedStateEpoch);
    }
    let state_epoch = state_epoch.max(stored.state_epoch);
    Ok(ShareState { number: stored.number.wrapping_add(2), state_epoch, ..stored.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(order: i64, epoch: i32, number: i32, start: i64) -> ShareState {
        let first = ShareState::first(Offset(order), Offset(start), LeaderEpoch::NONE);
        ShareState { leader_epoch: LeaderEpoch(epoch), number, ..first }
    }

    #[test]
    fn late_orders_deposed_leaders_and_old_snapshots_change_nothing() {
        use ErrorCode::{FencedLeaderEpoch, FencedStateEpoch};
        use Operation::{Delete, Initialize, Load, Save};
        let stored = state(5, 3, i32::MAX, 10);
        let cases = [
            (Initialize(state(5, -1, 0, 0)), Ok(None)),
            (Initialize(state(6, -1, 0, 0)), Ok(Some(Some(state(6, -1, 0, 0))))),
            (Delete(Offset(5)), Ok(None)),
            (Delete(Offset(6)), Ok(Some(None))),
            (Load(LeaderEpoch(2)), Err(FencedLeaderEpoch)),
            (Load(LeaderEpoch(3)), Ok(None)),
            (Load(LeaderEpoch(4)), Ok(Some(Some(state(5, 4, i32::MAX, 10))))),
            (Save(state(5, 3, i32::MIN, 11)), Ok(Some(Some(state(5, 3, i32::MIN, 11))))),
            (Save(state(5, 3, i32::MAX, 10)), Ok(None)),
            (Save(state(5, 3, i32::MAX, 11)), Err(FencedStateEpoch)),
            (Save(state(5, 3, i32::MAX - 1, 9)), Err(FencedStateEpoch)),
            (Save(state(5, 2, i32::MIN, 11)), Err(FencedLeaderEpoch)),
            (Save(state(4, 3, i32::MIN, 11)), Err(FencedStateEpoch)),
        ];
        for (operation, expected) in cases {
            assert_eq!(operation.clone().decide(Some(&stored)), expected, "{operation:?}");
        }
        assert_eq!(Load(LeaderEpoch(1)).decide(None), Err(ErrorCode::UnknownTopicOrPartition));
    }
}
