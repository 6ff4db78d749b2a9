//! Where each leader epoch began in one log (Kafka class `LeaderEpochFileCache`).

use millrace_model::{LeaderEpoch, Offset};

use crate::batch::Header;

/// The leader epochs of one log with their first offsets. Both rise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs {
    entries: Vec<(LeaderEpoch, Offset)>,
}

impl Epochs {
    /// These entries. An entry that contradicts a later one is dropped.
    pub(crate) fn of(entries: &[(LeaderEpoch, Offset)]) -> Epochs {
        let mut epochs = Epochs::default();
        entries.iter().for_each(|(epoch, start)| epochs.assign(*epoch, *start));
        epochs
    }

    pub(crate) fn entries(&self) -> &[(LeaderEpoch, Offset)] {
        &self.entries
    }

    /// The newest epoch; `NONE` if the log never had one.
    pub(crate) fn last(&self) -> LeaderEpoch {
        self.entries.last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch)
    }

    /// Begins `epoch` at `start`, unless the log has the epoch. Removes entries that contradict it:
    /// those at or after `start`, and those with a larger epoch.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) {
        if epoch < LeaderEpoch(0) {
            return;
        }
        while let Some((last, last_start)) = self.entries.last()
            && (*last > epoch || *last_start > start || (*last < epoch && *last_start == start))
        {
            self.entries.pop();
        }
        if self.last() != epoch {
            self.entries.push((epoch, start));
        }
    }

    /// Begins `epoch` at `start`, if it fits between the known epochs. It is the epoch of records that were lost
    /// and are back.
    pub(crate) fn insert(&mut self, epoch: LeaderEpoch, start: Offset) {
        let place = self.entries.partition_point(|(_, first)| *first <= start);
        let follows =
            self.entries[..place].last().is_none_or(|last| last.0 < epoch && last.1 < start);
        match self.entries.get_mut(place) {
            _ if !follows || epoch < LeaderEpoch(0) => {}
            Some((next, first)) if *next == epoch => *first = start,
            Some((next, _)) if *next < epoch => {}
            _ => self.entries.insert(place, (epoch, start)),
        }
    }

    /// The largest epoch that is not above `epoch`, and its end: the start of the next epoch, or
    /// `log_end` for the newest (KIP-279). `None` if the log has none.
    pub(crate) fn end_offset_for(
        &self,
        epoch: LeaderEpoch,
        log_end: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        let after = self.entries.partition_point(|(known, _)| *known <= epoch);
        let (floor, _) = self.entries.get(after.checked_sub(1)?)?;
        let end = self.entries.get(after).map_or(log_end, |(_, start)| *start);
        Some((*floor, end))
    }

    /// The first offset of the first epoch above `epoch`.
    pub(crate) fn start_of_next(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let after = self.entries.partition_point(|(known, _)| *known <= epoch);
        self.entries.get(after).map(|(_, start)| *start)
    }

    /// The epoch of the record at `offset`.
    pub(crate) fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        let after = self.entries.partition_point(|(_, start)| *start <= offset);
        self.entries[..after].last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch)
    }

    /// Whether a batch can have its epoch in a log that begins at `start`. That of a deleted batch is not known.
    pub(crate) fn allow(&self, header: &Header, start: Offset) -> bool {
        header.next_offset() <= start
            || self.agree(header.base_offset.max(start), header.leader_epoch)
    }

    /// Whether the record at `offset` can be of `epoch`. Offsets before the first entry can be of
    /// any.
    pub(crate) fn agree(&self, offset: Offset, epoch: LeaderEpoch) -> bool {
        let known = self.epoch_at(offset);
        known == epoch || [known, epoch].contains(&LeaderEpoch::NONE)
    }

    /// Removes epochs that begin at or after `end`.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        self.entries.truncate(self.entries.partition_point(|(_, start)| *start < end));
    }

    /// Removes epochs that end at or before `start`, and moves the first offset of the one at
    /// `start` there.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        let after = self.entries.partition_point(|(_, begin)| *begin <= start);
        let Some(floor) = after.checked_sub(1) else { return };
        if floor > 0 || self.entries[floor].1 < start {
            self.entries.drain(..floor);
            self.entries[0].1 = start;
        }
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, i64)]) -> Epochs {
        let entries = entries.iter().map(|(e, o)| (LeaderEpoch(*e), Offset(*o)));
        Epochs::of(&Vec::from_iter(entries))
    }

    #[test]
    fn the_end_of_an_epoch_is_the_start_of_the_next() {
        let epochs = epochs(&[(2, 10), (5, 20), (6, 30)]);
        let end =
            |epoch| epochs.end_offset_for(LeaderEpoch(epoch), Offset(40)).map(|(e, o)| (e.0, o.0));
        assert_eq!(end(1), None);
        assert_eq!(end(2), Some((2, 20)));
        assert_eq!(end(4), Some((2, 20)));
        assert_eq!(end(5), Some((5, 30)));
        assert_eq!(end(6), Some((6, 40)));
        assert_eq!(end(9), Some((6, 40)));
        assert_eq!(epochs.epoch_at(Offset(9)), LeaderEpoch::NONE);
        assert_eq!(epochs.epoch_at(Offset(20)), LeaderEpoch(5));
        assert_eq!(epochs.epoch_at(Offset(29)), LeaderEpoch(5));
    }

    #[test]
    fn a_new_epoch_removes_what_contradicts_it() {
        let mut cache = epochs(&[(0, 0), (3, 10)]);
        cache.assign(LeaderEpoch(3), Offset(15));
        assert_eq!(cache, epochs(&[(0, 0), (3, 10)]));
        cache.assign(LeaderEpoch(4), Offset(10));
        assert_eq!(cache.entries(), epochs(&[(0, 0), (4, 10)]).entries());
        cache.assign(LeaderEpoch(2), Offset(5));
        assert_eq!(cache.entries(), epochs(&[(0, 0), (2, 5)]).entries());
        let mut cache = epochs(&[(3, 0), (5, 100)]);
        cache.assign(LeaderEpoch(3), Offset(50));
        assert_eq!(cache.entries(), epochs(&[(3, 0)]).entries());
    }

    #[test]
    fn truncation_works_from_both_ends() {
        let mut cache = epochs(&[(0, 0), (3, 10), (4, 20)]);
        cache.truncate_from_end(Offset(20));
        assert_eq!(cache.entries(), epochs(&[(0, 0), (3, 10)]).entries());
        cache.truncate_from_start(Offset(12));
        assert_eq!(cache.entries(), epochs(&[(3, 12)]).entries());
        cache.truncate_from_start(Offset(5));
        assert_eq!(cache.entries(), epochs(&[(3, 12)]).entries());
    }
}
