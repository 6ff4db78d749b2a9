//! A digest of how far logs reach, for the seal of a clean stop. It is part of that file's format.

use millrace_model::{LeaderEpoch, Offset, PartitionId};

/// The sum of the digests of some logs, so their order does not matter.
pub(crate) type Digest = std::num::Wrapping<u64>;

/// The digest of one log. `last_epoch` is that of its last record. A log that never had a record
/// counts as none, since it needs no file.
pub(crate) fn of_log(
    id: PartitionId,
    log_start: Offset,
    log_end: Offset,
    last_epoch: LeaderEpoch,
) -> Digest {
    if log_end == Offset::ZERO {
        return Digest::default();
    }
    let topic = u128::from_be_bytes(id.topic.0.0);
    let epoch = if log_start < log_end { last_epoch } else { LeaderEpoch::NONE };
    let words = [
        (topic >> 64) as u64,
        topic as u64,
        u64::from(id.index.cast_unsigned()) << 32 | u64::from(epoch.0.cast_unsigned()),
        log_start.get().cast_unsigned(),
        log_end.get().cast_unsigned(),
    ];
    std::num::Wrapping(words.into_iter().fold(0, |state, word| mix(state ^ word)))
}

/// One step of SplitMix64. A start digests a million rows, so this must be cheap.
fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ word >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ word >> 31
}
