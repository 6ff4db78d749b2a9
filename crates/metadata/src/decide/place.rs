//! Gives new partitions their replicas, with the refusals of Kafka's `StripedReplicaPlacer`. A cordoned broker gets no
//! new replicas (KIP-1066).

use millrace_model::{BrokerId, ErrorCode, TopicId};
use millrace_placement::{Candidate, MAX_SEARCHED_LISTS, NewPartitions};

use super::Refusal;
use crate::image::Image;

/// A source of random numbers.
pub(super) type Random<'a> = &'a mut dyn FnMut() -> u64;

/// Refuses new replicas on a cordoned broker with INVALID_REPLICA_ASSIGNMENT.
pub(super) fn check_uncordoned(image: &Image, added: &[BrokerId]) -> Result<(), Refusal> {
    let Some(id) = added.iter().find(|id| image.is_cordoned(**id)) else { return Ok(()) };
    let why = format!(
        "The manual partition assignment includes broker {id}, but all its log directories are \
         cordoned."
    );
    Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, why))
}

/// Places `count` partitions, beside those that `topic` has already.
///
/// # Errors
/// INVALID_REPLICATION_FACTOR, when there are too few brokers or none serves.
pub(super) fn place(
    image: &Image,
    topic: Option<TopicId>,
    count: usize,
    replication_factor: i16,
    random: Random<'_>,
) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    let refuse = |why: String| Err(Refusal::new(ErrorCode::InvalidReplicationFactor, why));
    let Ok(factor @ 1..) = usize::try_from(replication_factor) else {
        return refuse(format!(
            "Invalid replication factor {replication_factor}: the replication factor must be \
             positive."
        ));
    };
    let usable = || image.brokers().filter(|one| !one.shutting_down && !image.is_cordoned(one.id));
    if usable().all(|broker| broker.fenced) {
        let has_cordoned = image.brokers().any(|broker| image.is_cordoned(broker.id));
        let or = if has_cordoned { ", or have all their log directories cordoned" } else { "" };
        return refuse(format!("All brokers are currently fenced{or}."));
    }
    let candidates = usable().map(|broker| Candidate {
        id: broker.id,
        rack: broker.rack.as_deref(),
        standing: broker.standing(),
        replicas: image.load(broker.id).replicas,
        preferred: image.load(broker.id).preferred,
    });
    let known = |leader: BrokerId, length: usize| {
        let lists = image.replica_lists(leader).filter(|list| list.len() == length);
        lists.take(MAX_SEARCHED_LISTS).map(<[BrokerId]>::to_vec).collect()
    };
    let Some(mut new) = NewPartitions::new(candidates.collect(), factor, &known) else {
        return refuse(format!(
            "The target replication factor of {factor} cannot be reached because only {} \
             broker(s) are registered or some brokers have all their log directories cordoned.",
            usable().count()
        ));
    };
    for (_, partition) in topic.into_iter().flat_map(|id| image.partitions_of(id)) {
        new.count_existing(&partition.replicas);
    }
    Ok((0..count).map(|_| new.place(random)).collect())
}
