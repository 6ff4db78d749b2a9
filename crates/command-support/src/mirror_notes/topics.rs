//! What commands have done to a topic of a mirror, and the six states that users see.

use millrace_model::{Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use super::{Notes, State};

/// The key of a [`TopicNote`] has this before the topic's name in the mirror's cluster.
pub const TOPICS: &str = "topic/";

/// What commands have done to a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicNote {
    /// The id of the topic here.
    pub id: String,
    /// The value of its `millrace.mirror.of`, which a promotion removes.
    pub origin: String,
    /// Whether the topic had records before `demote` made it a mirror.
    pub is_adopted: bool,
    /// Whether the topic was demoted for a swap of sites, and the source's topic is not promoted yet.
    /// Nothing is copied to the topic in this state (MIRROR-17).
    #[serde(rename = "is_handing_over")]
    pub is_swapping: bool,
    /// Whether the demotion has only taken back a promotion here. The applications still run here then, so their
    /// groups and ACLs stay as they are.
    pub is_resumed: bool,
    /// The source's log starts at the demotion. Only retention deletes the records before them.
    pub kept_before: Vec<i64>,
    /// Where the source's records end in each partition. Empty before a promotion or failover.
    pub cuts: Vec<i64>,
    /// When the cuts were noted.
    pub cut_ms: i64,
    /// Where the topic's own records begin in each partition. Empty without a failover.
    pub gap_ends: Vec<i64>,
    /// Whether `return` has begun to write to the source.
    pub is_returned: bool,
    /// Whether `return` has finished.
    pub is_back: bool,
    /// Where the records that `return` has brought to the source end in each partition here.
    pub returned_ends: Vec<i64>,
}

/// The state of a topic as commands and the console show it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ShownState {
    /// `copying`, `following`, `waiting`, `stopped`, `promoted` or `returned`.
    pub name: &'static str,
    /// Why the topic is waiting or has stopped; otherwise empty.
    pub reason: String,
}

impl TopicNote {
    /// The key of the note of the topic with this name.
    pub fn key(topic: &str) -> String {
        format!("{TOPICS}{topic}")
    }

    /// Whether a failover has begun, after which nothing is copied.
    pub fn has_gap(&self) -> bool {
        !self.gap_ends.is_empty()
    }
}

impl Notes {
    /// The note of a topic. A topic that was deleted and created again has none.
    pub fn topic(&self, name: &str, id: TopicId) -> Option<TopicNote> {
        self.get::<TopicNote>(&TopicNote::key(name)).filter(|note| note.id == id.0.to_string())
    }

    /// The state of a topic that is a mirror, or was one until its promotion or failover.
    pub fn shown_state(
        &self,
        name: &str,
        id: TopicId,
        is_mirror: bool,
        now: Timestamp,
    ) -> ShownState {
        let note = self.topic(name, id).unwrap_or_default();
        let status = self.status(id, now);
        let (name, reason) = match (is_mirror, status.state) {
            (false, _) if note.is_back => ("returned", ""),
            (false, _) if note.is_returned => ("waiting", "`return` has not finished"),
            (false, _) => ("promoted", ""),
            (true, _) if note.has_gap() => ("waiting", "`failover` has not finished"),
            (true, State::Unattended) => ("waiting", "no mirror process is copying the topic"),
            (true, _) if note.is_swapping => ("waiting", "the other site is not promoted yet"),
            (true, state) => (state.name(), status.problem.as_str()),
        };
        ShownState { name, reason: reason.to_owned() }
    }
}
