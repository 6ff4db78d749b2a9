//! Decides which positions of a group are stored here (MIRROR-13, MIRROR-14).

use std::collections::BTreeMap;

use millrace_client::TopicPartition;
use millrace_command_support::mirror_notes::GROUPS;
use millrace_model::Planted;
use serde::{Deserialize, Serialize};

use crate::limits::NOTED_POSITIONS;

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
    /// Whether the group had members here or had committed here in the last round.
    pub is_moved: bool,
    /// Whether the group has committed here. Its offsets then never follow again, until it is deleted here.
    pub has_committed: bool,
    /// When all its positions are to be committed again.
    pub renew_ms: i64,
    /// The offsets that the mirror may have committed, by topic and partition, the newest first. Once the group has
    /// committed here, also those that it had at the source then.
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

    /// Whether the mirror has stored an offset in one of the topics.
    pub fn has_topic_among(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.offsets.keys().any(|topic| is_wanted(topic))
    }

    /// Whether a group that has committed here has since committed another offset at the source.
    pub fn has_gone_on(&self, key: &TopicPartition, source_offset: i64) -> bool {
        self.has_committed && self.has_partition(key) && !self.has(key, source_offset)
    }

    fn has_partition(&self, key: &TopicPartition) -> bool {
        self.offsets.get(&key.0).is_some_and(|noted| noted.contains_key(&key.1))
    }

    /// Whether a group with these positions here has committed one of them itself.
    ///
    /// A broker that is given one start offset of a share group chooses one for each other partition of the
    /// topic. That is a side effect of the mirror's own write, and shows no commit.
    pub fn shows_commit(&self, here: &Positions, is_share: bool) -> bool {
        if Planted::MovedGroupOverwritten.is_here() {
            return false;
        }
        let is_side_effect = |key: &TopicPartition| {
            is_share && self.offsets.contains_key(&key.0) && !self.has_partition(key)
        };
        self.has_committed
            || here.iter().any(|(key, at)| !self.has(key, at.offset) && !is_side_effect(key))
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
