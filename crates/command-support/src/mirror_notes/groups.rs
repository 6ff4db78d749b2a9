//! How old the copied offsets of groups are (MIRROR-14).

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::Timestamp;
use serde::{Deserialize, Serialize};

use super::Notes;

/// The key of a group's note has this before the group's id.
pub const GROUPS: &str = "group/";
/// The key of the [`GroupTimes`].
pub const GROUP_TIMES: &str = "group-times";

/// When this cluster last had the progress that each group has made at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupTimes {
    /// The start of the last round that read the source's offsets. It applies to all groups but those
    /// in `behind`.
    pub round_ms: i64,
    /// The groups that this round left behind the source, each with the last round that did not.
    pub behind: BTreeMap<String, i64>,
}

/// A group whose offsets a mirror copies, or has copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupStatus {
    /// The group's id.
    pub group: String,
    /// Whether the group has members in this cluster, or has committed here. Its offsets do not follow then.
    pub has_moved: bool,
    /// Whether the last round left the group's offsets behind those of the source.
    pub is_behind: bool,
    /// The time since this cluster had the group's progress at the source. Version 0.4.0 did not record it.
    pub age_ms: Option<i64>,
}

/// The part of a group's note that other programs read.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Move {
    is_moved: bool,
}

impl GroupTimes {
    /// The time since this cluster had the progress of a group at the source.
    pub fn age_ms(&self, group: &str, now: Timestamp) -> Option<i64> {
        let copied_ms = self.behind.get(group).copied().unwrap_or(self.round_ms);
        (copied_ms > 0).then(|| now.get().saturating_sub(copied_ms).max(0))
    }
}

impl Notes {
    /// All groups of the mirror, by id. It needs no source.
    pub fn groups(&self, now: Timestamp) -> Vec<GroupStatus> {
        let times: GroupTimes = self.get(GROUP_TIMES).unwrap_or_default();
        let noted = self.keys(GROUPS).map(|key| &key[GROUPS.len()..]);
        let ids = BTreeSet::from_iter(noted.chain(times.behind.keys().map(String::as_str)));
        let statuses = ids.into_iter().map(|id| GroupStatus {
            group: id.to_owned(),
            has_moved: self.get::<Move>(&format!("{GROUPS}{id}")).unwrap_or_default().is_moved,
            is_behind: times.behind.contains_key(id),
            age_ms: times.age_ms(id, now),
        });
        statuses.collect()
    }
}
