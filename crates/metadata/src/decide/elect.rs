//! Elections that an operator asks for (KIP-460).

use millrace_model::{ErrorCode, PartitionId};

use super::change::Election;
use super::{Change, Decision, Draft, Refusal, refuse};
use crate::image::Image;
use crate::partition::SharedState;

/// Which leaders an operator wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionKind {
    /// The preferred leaders.
    Preferred,
    /// Any live replica, for partitions that have no leader; records may be lost.
    Unclean,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionOutcome {
    /// The topic's name, as it was asked for.
    pub topic: String,
    /// The partition's number.
    pub index: i32,
    /// Whether an election was held.
    pub result: Result<(), Refusal>,
}

/// Elects leaders for the named partitions. If `partitions` is `None`, it covers all partitions and
/// leaves those that need no election out of the reply. An unclean election overrules a damaged or
/// unverified leader only in a partition that is named.
///
/// Codes: UNKNOWN_TOPIC_OR_PARTITION, ELECTION_NOT_NEEDED, PREFERRED_LEADER_NOT_AVAILABLE,
/// ELIGIBLE_LEADERS_NOT_AVAILABLE.
pub fn elect(
    image: &Image,
    kind: ElectionKind,
    partitions: Option<&[(String, Vec<i32>)]>,
) -> Decision<Vec<ElectionOutcome>> {
    let mut draft = Draft::of(image);
    let mut elect_one = |topic: &str, index| {
        let result = draft.elect(kind, topic, index);
        ElectionOutcome { topic: topic.to_owned(), index, result }
    };
    let mut outcomes = Vec::new();
    if let Some(topics) = partitions {
        for (topic, indexes) in topics {
            outcomes.extend(indexes.iter().map(|index| elect_one(topic, *index)));
        }
    } else {
        let needed = image.partitions_where(|count| !kind.is_satisfied(count.state));
        let named = needed.filter_map(|(id, _)| Some((&image.topic(id.topic)?.name, id.index)));
        let mut named = Vec::from_iter(named);
        named.sort_unstable();
        outcomes.extend(named.into_iter().map(|(topic, index)| elect_one(topic.as_str(), index)));
    }
    draft.finish(outcomes)
}

impl Draft {
    fn elect(&mut self, kind: ElectionKind, name: &str, index: i32) -> Result<(), Refusal> {
        let unknown = |why| refuse(ErrorCode::UnknownTopicOrPartition, why);
        let Some(topic) = self.image.topic_named(name) else {
            return unknown(format!("No such topic as {name}"));
        };
        let id = PartitionId { topic: topic.id, index };
        let Some(partition) = self.image.partition(id) else {
            return unknown(format!("No such partition as {name}-{index}"));
        };
        let mut unclean = Change::of(&self.image, id);
        unclean.election = Election::Unclean;
        let is_overruled = kind == ElectionKind::Unclean && unclean.overrules_doubted_leader();
        if kind.is_satisfied(partition) && !is_overruled {
            let why = "Leader election not needed for topic partition.";
            return refuse(ErrorCode::ElectionNotNeeded, why);
        }
        let (election, code, why) = match kind {
            ElectionKind::Preferred => (
                Election::Preferred,
                ErrorCode::PreferredLeaderNotAvailable,
                "The preferred leader was not available.",
            ),
            ElectionKind::Unclean => (
                Election::Unclean,
                ErrorCode::EligibleLeadersNotAvailable,
                "Eligible topic partition leaders are not available.",
            ),
        };
        self.change_each(vec![id], |change| change.election = election);
        let is_elected = self.image.partition(id).is_some_and(|after| kind.is_satisfied(after));
        if is_elected { Ok(()) } else { refuse(code, why) }
    }
}

impl ElectionKind {
    /// Whether a partition has the leader that this election wants.
    fn is_satisfied(self, state: &SharedState) -> bool {
        match self {
            ElectionKind::Preferred => state.leader == state.preferred_leader(),
            ElectionKind::Unclean => state.leader.is_some(),
        }
    }
}
