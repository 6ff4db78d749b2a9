//! Spaces out the changes of leader in a job with the default throttle.
//!
//! A producer pauses a partition for `retry.backoff.ms`, 100 ms by default, when its leader changes. A throttle in bytes does
//! not limit these pauses, because small partitions move at once. So the partitions of a topic take turns.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::TopicId;

use crate::image::Topic;

/// The time in which all partitions of a topic get a turn. The pauses then hold up 0.2 % of the topic's records.
const ROUND: Duration = Duration::from_secs(50);

/// The longest turn. A move of a topic with two partitions would otherwise take half a round.
const MAX_TURN: Duration = Duration::from_secs(4);

/// Turns may begin this much too early. The controller looks at a job a few times a second, and a large topic has many
/// turns between two looks.
const ADVANCE: Duration = Duration::from_millis(500);

/// For each topic, the time until the turns that its partitions have taken are over.
#[derive(Clone, Debug, Default)]
pub struct LeaderTurns(BTreeMap<TopicId, Duration>);

impl LeaderTurns {
    /// Lets time pass.
    pub fn pass(&mut self, elapsed: Duration) {
        self.0.retain(|_, left| {
            *left = left.saturating_sub(elapsed);
            !left.is_zero()
        });
    }

    /// Whether another partition of the topic may change its leader now.
    pub(super) fn is_free(&self, topic: &Topic) -> bool {
        self.0.get(&topic.id).is_none_or(|left| *left < ADVANCE)
    }

    /// Takes the next turn for one partition of the topic, and returns the time until that turn.
    pub(super) fn take(&mut self, topic: &Topic) -> Duration {
        let turn = ROUND / topic.partitions.unsigned_abs().max(1);
        let left = self.0.entry(topic.id).or_default();
        std::mem::replace(left, *left + turn.min(MAX_TURN))
    }

    /// The time until the last of several partitions has its turn. `topics` has the topic of each partition.
    pub(super) fn wait_of<'a>(&self, topics: impl Iterator<Item = &'a Topic>) -> Duration {
        let mut later = self.clone();
        topics.map(|topic| later.take(topic)).max().unwrap_or_default()
    }
}
