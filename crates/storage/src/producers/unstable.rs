//! The transactions that hold back the last stable offset: open ones, and those whose marker is
//! above the high watermark and may still be truncated.

use std::collections::{BTreeMap, VecDeque};

use millrace_model::{Offset, Planted, ProducerId};

/// The unstable transactions of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnstableTransactions {
    /// The producers of open transactions, by first offset.
    open: BTreeMap<Offset, ProducerId>,
    /// First offset and marker of ended transactions. Both rise: a transaction that lies within
    /// another one holds nothing back, and is left out.
    ended: VecDeque<(Offset, Offset)>,
    high_watermark: Offset,
}

impl UnstableTransactions {
    pub(super) fn begin(&mut self, first: Offset, producer: ProducerId) {
        self.open.insert(first, producer);
    }

    pub(super) fn end(&mut self, first: Offset, marker: Offset) {
        self.open.remove(&first);
        if Planted::StableBeforeCommit.is_here() {
            return;
        }
        if marker >= self.high_watermark {
            while self.ended.pop_back_if(|(other, _)| *other > first).is_some() {}
            self.ended.push_back((first, marker));
        }
    }

    /// Takes the ended transactions from a longer replay of the same log.
    pub(crate) fn adopt_ended(&mut self, replayed: UnstableTransactions) {
        self.ended = replayed.ended;
    }

    pub(crate) fn note_high_watermark(&mut self, offset: Offset) {
        self.high_watermark = offset;
        while self.ended.pop_front_if(|(_, marker)| *marker < offset).is_some() {}
    }

    /// The producer of the oldest open transaction.
    pub(super) fn oldest_producer(&self) -> Option<ProducerId> {
        self.open.values().next().copied()
    }

    /// The first offset of the oldest open transaction.
    pub(crate) fn first_open(&self) -> Option<Offset> {
        self.open.keys().next().copied()
    }

    /// The first offset of the oldest transaction without a committed marker.
    pub(crate) fn first(&self) -> Option<Offset> {
        let ended = self.ended.front().map(|(first, _)| *first);
        ended.into_iter().chain(self.first_open()).min()
    }
}
