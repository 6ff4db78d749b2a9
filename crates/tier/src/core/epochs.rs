//! Answers from the leader epochs of a manifest: each epoch with its first offset, both rising.

use millrace_model::{LeaderEpoch, Offset};

/// The epoch of the record at `offset`; `NONE` if it lies before all epochs.
pub fn epoch_at(epochs: &[(LeaderEpoch, Offset)], offset: Offset) -> LeaderEpoch {
    let begun = &epochs[..epochs.partition_point(|(_, first)| *first <= offset)];
    begun.last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch)
}

/// The largest epoch that is not above `epoch`, and its end, which is not before the log's `start`.
/// If only newer epochs are left, that is `epoch` itself (Kafka method
/// `LeaderEpochFileCache.endOffsetFor`). `None` if no newer epoch follows in the tier.
pub fn end_of(
    epochs: &[(LeaderEpoch, Offset)],
    epoch: LeaderEpoch,
    start: Offset,
) -> Option<(LeaderEpoch, Offset)> {
    let (older, newer) = epochs.split_at(epochs.partition_point(|(known, _)| *known <= epoch));
    let (_, end) = newer.first()?;
    Some((older.last().map_or(epoch, |(known, _)| *known), start.max(*end)))
}

/// Drops the epochs that end at `start` or before.
pub(crate) fn trim(epochs: &mut Vec<(LeaderEpoch, Offset)>, start: Offset) {
    let begun = epochs.partition_point(|(_, first)| *first <= start);
    epochs.drain(..begun.saturating_sub(1));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_ends_where_the_next_begins() {
        let pair = |(epoch, offset)| (LeaderEpoch(epoch), Offset(offset));
        let mut epochs = [(2, 10), (4, 20), (7, 30)].map(pair).to_vec();
        let ends = [1, 2, 3, 4, 7].map(|epoch| end_of(&epochs, LeaderEpoch(epoch), Offset(12)));
        let expected = [Some((1, 12)), Some((2, 20)), Some((2, 20)), Some((4, 30)), None];
        assert_eq!(ends, expected.map(|end| end.map(pair)));
        assert_eq!([9, 10, 29, 30].map(|at| epoch_at(&epochs, Offset(at)).get()), [-1, 2, 4, 7]);
        trim(&mut epochs, Offset(20));
        assert_eq!(epochs, [(4, 20), (7, 30)].map(pair));
    }
}
