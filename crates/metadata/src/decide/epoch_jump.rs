//! Keeps leader epochs and producer ids unique when the quorum goes on without having heard every voter.
//!
//! The silent voter may have changes that the others lack, if one of them has gone back to a snapshot. Its
//! logs, and clients, may then hold numbers that this image has not given out. Equal epochs would make
//! different records pass for the same. The lost changes may include such a jump, so its length is random.

use std::ops::Range;

use super::{Decision, Draft};
use crate::image::Image;
use crate::record::Record;

/// What is added to each leader epoch.
const LEADER_EPOCHS: Range<u64> = millrace_model::limits::LEAST_EPOCH_JUMP as u64..210_000;

/// At least a million blocks.
const PRODUCER_IDS: Range<u64> = 1_000_000_000..10_000_000_000_000;

/// No jump begins above this leader epoch, so that elections never run out of epochs.
const HIGHEST_EPOCH: i32 = i32::MAX / 2;

/// Raises all leader epochs and the next producer id away from what lost metadata can have held. `draw` picks
/// a random number of a range. The reply says whether they rose.
pub fn jump_epochs(image: &Image, draw: impl Fn(Range<u64>) -> u64) -> Decision<bool> {
    let mut draft = Draft::of(image);
    let has_jumped = draft.jump_epochs(0, draw);
    draft.finish(has_jumped)
}

impl Draft {
    /// Like [`jump_epochs`], with `further` leader epochs on top.
    pub(super) fn jump_epochs(&mut self, further: i32, draw: impl Fn(Range<u64>) -> u64) -> bool {
        let highest = HIGHEST_EPOCH.saturating_sub(further);
        let has_room = || self.image.partitions().all(|(_, row)| row.leader_epoch.get() <= highest);
        if further < 0 || highest < 0 || !has_room() {
            return false;
        }
        let drawn: i32 = draw(LEADER_EPOCHS).try_into().expect("the range fits");
        let producer_ids = draw(PRODUCER_IDS).cast_signed();
        self.push(Record::EpochJump { leader_epochs: drawn + further, producer_ids });
        true
    }
}
