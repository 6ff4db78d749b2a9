//! More partitions for topics that exist (KIP-195).

use millrace_model::{BrokerId, ErrorCode};

use super::create_topics::{MAX_PARTITIONS_AT_ONCE, too_many_partitions};
use super::place::{Random, place};
use super::size_limits::check_new_partitions;
use super::{Decision, Draft, Refusal, internal_topics, policies, refuse};
use crate::image::{Image, Topic};

/// How many partitions a topic is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MorePartitions {
    /// The topic's name.
    pub topic: String,
    /// The new number of partitions.
    pub count: i32,
    /// The replicas of each new partition, for a manual assignment.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

/// Adds partitions; each topic has its own answer, in order. With `validate_only` nothing changes.
///
/// Codes: UNKNOWN_TOPIC_OR_PARTITION, INVALID_PARTITIONS, INVALID_REPLICA_ASSIGNMENT,
/// INVALID_REPLICATION_FACTOR, POLICY_VIOLATION when one topic wants too many at once or
/// exceeds a limit of the cluster or of a topic policy.
pub fn create_partitions(
    image: &Image,
    topics: &[MorePartitions],
    validate_only: bool,
    random: &mut dyn FnMut() -> u64,
) -> Decision<Vec<Result<(), Refusal>>> {
    let mut draft = Draft::of(image);
    let results = topics.iter().map(|topic| draft.grow(topic, random)).collect();
    draft.finish(results).dry_run_if(validate_only)
}

impl Draft {
    fn grow(&mut self, asked: &MorePartitions, random: Random<'_>) -> Result<(), Refusal> {
        let topic = self.image.topic_named(&asked.topic).cloned();
        let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let additional = check_count(&topic, asked)?;
        internal_topics::check_more_partitions(&asked.topic)?;
        self.image.check_not_registry(&asked.topic, "get more partitions")?;
        if additional > MAX_PARTITIONS_AT_ONCE {
            return Err(too_many_partitions());
        }
        // While a partition moves, it lists both its former and its new replicas.
        let first = self.image.partitions_of(topic.id).next();
        let factor = first.map_or(1, |(_, partition)| partition.target().len());
        let assignments = match &asked.assignments {
            Some(assignments) => {
                for (index, replicas) in (topic.partitions..).zip(assignments) {
                    self.check_assignment(replicas, Some(factor))?;
                    self.check_active(index, replicas)?;
                }
                assignments.clone()
            }
            None => {
                let factor = i16::try_from(factor).unwrap_or(i16::MAX);
                place(&self.image, Some(topic.id), additional, factor, random)?
            }
        };
        check_new_partitions(&self.image, &assignments)?;
        let present = topic.partitions as usize;
        policies::check_new_partitions(&self.image, &asked.topic, present, additional, factor)?;
        self.add_partitions(topic.id, topic.partitions, &assignments);
        Ok(())
    }
}

fn check_count(topic: &Topic, asked: &MorePartitions) -> Result<usize, Refusal> {
    let has = topic.partitions;
    if asked.count == has {
        let why = format!("Topic already has {has} partition(s).");
        return refuse(ErrorCode::InvalidPartitions, why);
    }
    if asked.count < has {
        let why = format!(
            "The topic {} currently has {has} partition(s); {} would not be an increase.",
            asked.topic, asked.count
        );
        return refuse(ErrorCode::InvalidPartitions, why);
    }
    let additional = usize::try_from(asked.count - has).unwrap_or(usize::MAX);
    match &asked.assignments {
        Some(assignments) if assignments.len() != additional => {
            let why = format!(
                "Attempted to add {additional} additional partition(s), but only {} assignment(s) \
                 were specified.",
                assignments.len()
            );
            refuse(ErrorCode::InvalidReplicaAssignment, why)
        }
        _ => Ok(additional),
    }
}
