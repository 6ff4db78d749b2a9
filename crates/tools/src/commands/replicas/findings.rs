//! What a comparison has found, and which replicas may be copied from.

use std::collections::BTreeSet;

use super::merge::{MergedOffset, Set, places};
use super::offsets::Offsets;

/// The differences between the replicas of a partition that compaction and retention do not explain.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// What is wrong with each replica, by its place.
    pub replicas: Vec<ReplicaFindings>,
    /// Offsets at which replicas have different records.
    pub differing: Offsets,
    /// Offsets that no replica of a topic without compaction has.
    pub gone: Offsets,
    /// For the disputed and the differing records, the replicas that agree about one.
    sides: BTreeSet<Set>,
}

/// What is wrong with one replica.
#[derive(Clone, Debug, Default)]
pub struct ReplicaFindings {
    /// Records that another replica has, and this one must have.
    pub lacking: Offsets,
    /// Tombstones that the replica lacks while it has an older record of their key.
    pub tombstones: Offsets,
    /// Markers that the replica lacks while it has records of their transaction.
    pub markers: Offsets,
    /// Old records that the replica has and at least half of the replicas lack. Either those have
    /// lost the records, or this one has lost the tombstones that the others have removed since.
    pub disputed: Offsets,
}

/// How a partition can be healed.
#[derive(Debug, PartialEq, Eq)]
pub enum Cure {
    /// No replica needs a copy.
    Needless,
    /// The `damaged` replicas are copied from the other ones, which are whole.
    Copy { damaged: Set },
    /// Each replica that might be copied from lacks something.
    NoneWhole,
    /// The records do not show which replicas are right.
    Undecided,
}

impl ReplicaFindings {
    fn is_whole(&self) -> bool {
        self.lacking.is_empty() && self.tombstones.is_empty() && self.markers.is_empty()
    }
}

impl Findings {
    /// Findings without a difference, for `count` replicas.
    pub fn none(count: usize) -> Findings {
        Findings { replicas: vec![ReplicaFindings::default(); count], ..Findings::default() }
    }

    /// Notes the offset of an entry if the replicas have different records there.
    pub fn note_versions(&mut self, entry: &MergedOffset) {
        if !entry.versions.is_empty() {
            self.differing.add(entry.offset);
            self.sides.extend(&entry.versions);
        }
    }

    /// Notes a record that only `holders` have, and that may or may not be deleted.
    pub fn note_disputed(&mut self, offset: i64, holders: Set) {
        places(holders).for_each(|place| self.replicas[place].disputed.add(offset));
        self.sides.insert(holders);
    }

    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        self.cure(None) == Cure::Needless && self.gone.is_empty()
    }

    /// How the partition can be healed. `trusted` is the place of the replica that the operator
    /// takes for right where the records do not show it. Even that replica is never a source if it
    /// lacks something.
    pub fn cure(&self, trusted: Option<usize>) -> Cure {
        let all = Set::MAX >> (Set::BITS as usize - self.replicas.len());
        let mut whole = 0;
        for (place, replica) in self.replicas.iter().enumerate() {
            whole |= Set::from(replica.is_whole()) << place;
        }
        match trusted {
            _ if whole == 0 => return Cure::NoneWhole,
            _ if self.sides.is_empty() => {}
            None => return Cure::Undecided,
            Some(place) if whole & (1 << place) == 0 => return Cure::NoneWhole,
            Some(place) => {
                let own_side = |side: &Set| if side & (1 << place) == 0 { !side } else { *side };
                whole = self.sides.iter().map(own_side).fold(whole, |rest, side| rest & side);
            }
        }
        if whole == all { Cure::Needless } else { Cure::Copy { damaged: all & !whole } }
    }
}
