//! Decides which positions of a group are stored here (MIRROR-13, MIRROR-14).

use std::collections::BTreeMap;

use millrace_client::TopicPartition;
use millrace_model::Planted;
use serde::{Deserialize, Serialize};

use crate::limits::NOTED_POSITIONS;

/// The key of a [`GroupNote`] has this before the group's id.
pub const GROUPS: &str = "group/";

/// A committed offset, or the start offset of a share group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub offset: i64,
    pub metadata: String,
}

/// The positions of one group.
pub type Positions = BTreeMap<TopicPartition, Position>;

/// What the mirror has done to a group here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupNote {
    /// Whether the group has run here.
    pub is_moved: bool,
    /// When all its positions are to be committed again.
    pub renew_ms: i64,
    /// The offsets that the mirror may have committed, by topic and partition, the newest first.
    offsets: BTreeMap<String, BTreeMap<i32, Vec<i64>>>,
}

impl GroupNote {
    pub fn key(group: &str) -> String {
        format!("{GROUPS}{group}")
    }

    /// Whether the mirror has stored this position.
    pub fn has(&self, (topic, index): &TopicPartition, offset: i64) -> bool {
        let noted = self.offsets.get(topic).and_then(|partitions| partitions.get(index));
        noted.is_some_and(|offsets| offsets.contains(&offset))
    }

    /// Whether a group with these positions here has moved.
    pub fn shows_move(&self, here: &Positions) -> bool {
        if Planted::MovedGroupOverwritten.is_here() {
            return false;
        }
        self.is_moved || here.iter().any(|(key, position)| !self.has(key, position.offset))
    }

    /// Forgets the older offsets where the newest has arrived, so that a reset to one of them counts as a move.
    pub fn settle(&mut self, here: &Positions) {
        for ((topic, index), position) in here {
            let noted =
                self.offsets.get_mut(topic).and_then(|partitions| partitions.get_mut(index));
            if let Some(noted) = noted.filter(|noted| noted.first() == Some(&position.offset)) {
                noted.truncate(1);
            }
        }
    }

    /// Notes positions as the mirror's own.
    pub fn add(&mut self, positions: &Positions) {
        for ((topic, index), position) in positions {
            let noted = self.offsets.entry(topic.clone()).or_default().entry(*index).or_default();
            noted.retain(|offset| *offset != position.offset);
            noted.insert(0, position.offset);
            noted.truncate(NOTED_POSITIONS);
        }
    }
}

/// The source's positions that differ from those here, each at most at its limit. A partition without a
/// limit is left out.
pub fn differing(
    there: &Positions,
    here: &Positions,
    limits: &BTreeMap<TopicPartition, i64>,
) -> Positions {
    let wanted = there.iter().filter_map(|(key, position)| {
        let mut offset = position.offset.min(*limits.get(key)?);
        if Planted::PositionBeyondEnd.is_here() {
            offset = position.offset;
        }
        // Metadata may describe the records behind its offset, so it fits no other offset.
        let wanted = if offset == position.offset {
            position.clone()
        } else {
            Position { offset, ..Position::default() }
        };
        (here.get(key) != Some(&wanted)).then(|| (key.clone(), wanted))
    });
    wanted.collect()
}
