//! Placement of replicas: spread over racks, even in replicas and in leaders.
//!
//! The requirements and refusals are those of Kafka's `StripedReplicaPlacer`: no broker twice, an
//! unfenced leader, and fenced brokers only if there are too few others. Kafka draws a random stripe
//! for each topic. Here a replica goes to the broker with the fewest replicas of this topic, then
//! with the fewest overall, and chance only breaks ties. So many topics of one partition spread as
//! evenly as one topic of many.
//!
//! A cordoned broker gets no new replicas (KIP-1066).
//!
//! Each distinct list of replicas makes distinct partition states. So a leader that has many lists
//! already gets the best of those.

mod reuse;

use std::collections::BTreeMap;

use millrace_model::{BrokerId, ErrorCode, TopicId};

use super::Refusal;
use crate::config::Resource;
use crate::image::Image;

/// The dynamic setting of a broker whose value `*` cordons it.
pub(super) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// A source of random numbers.
pub(super) type Random<'a> = &'a mut dyn FnMut() -> u64;

#[derive(Default)]
struct Candidate<'a> {
    id: BrokerId,
    rack: Option<&'a str>,
    fenced: bool,
    /// The broker's replicas of the topic that is being placed.
    replicas: usize,
    preferred: usize,
    /// For each leader, how often this broker is the second replica and so its successor.
    second_behind: BTreeMap<BrokerId, usize>,
    /// The broker's replicas of all topics.
    all_replicas: usize,
    all_preferred: usize,
}

impl Image {
    /// Whether all log directories of a broker are cordoned, so that it gets no new replicas.
    pub fn is_cordoned(&self, id: BrokerId) -> bool {
        self.config(&Resource::broker(id), CORDONED_LOG_DIRS).map(str::trim) == Some("*")
    }
}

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
    let mut candidates = candidates(image, topic);
    let refuse = |why: String| Err(Refusal::new(ErrorCode::InvalidReplicationFactor, why));
    let Ok(factor @ 1..) = usize::try_from(replication_factor) else {
        return refuse(format!(
            "Invalid replication factor {replication_factor}: the replication factor must be \
             positive."
        ));
    };
    if candidates.iter().all(|c| c.fenced) {
        let has_cordoned = image.brokers().any(|broker| image.is_cordoned(broker.id));
        let or = if has_cordoned { ", or have all their log directories cordoned" } else { "" };
        return refuse(format!("All brokers are currently fenced{or}."));
    }
    if factor > candidates.len() {
        return refuse(format!(
            "The target replication factor of {factor} cannot be reached because only {} \
             broker(s) are registered or some brokers have all their log directories cordoned.",
            candidates.len()
        ));
    }
    let mut lists = reuse::Lists::of(image);
    let placed = (0..count).map(|_| {
        let replicas = lists.limit(best_list(&candidates, factor, random), &candidates);
        count_replicas(&mut candidates, &replicas);
        replicas
    });
    Ok(placed.collect())
}

fn candidates(image: &Image, topic: Option<TopicId>) -> Vec<Candidate<'_>> {
    let usable = image.brokers().filter(|b| !b.shutting_down && !image.is_cordoned(b.id));
    let candidates = usable.map(|broker| Candidate {
        id: broker.id,
        rack: broker.rack.as_deref(),
        fenced: broker.fenced,
        all_replicas: image.load(broker.id).replicas,
        all_preferred: image.load(broker.id).preferred,
        ..Candidate::default()
    });
    let mut candidates: Vec<_> = candidates.collect();
    let known = topic.into_iter().flat_map(|id| image.partitions_of(id));
    for (_, partition) in known {
        for (position, replica) in partition.replicas.iter().enumerate() {
            if let Some(candidate) = candidates.iter_mut().find(|c| c.id == *replica) {
                candidate.replicas += 1;
                candidate.preferred += usize::from(position == 0);
            }
        }
    }
    candidates
}

fn best_list(candidates: &[Candidate<'_>], factor: usize, random: Random<'_>) -> Vec<BrokerId> {
    let mut replicas: Vec<BrokerId> = Vec::with_capacity(factor);
    let mut racks: Vec<Option<&str>> = Vec::with_capacity(factor);
    while replicas.len() < factor {
        let leader = replicas.first().copied();
        let second_behind = leader.filter(|_| replicas.len() == 1);
        // The lowest rank wins.
        let rank = |c: &Candidate<'_>| {
            if leader.is_none() {
                return [c.preferred, c.all_preferred, 0, 0, 0];
            }
            let in_rack = racks.iter().filter(|rack| **rack == c.rack).count();
            let second = second_behind.and_then(|leader| c.second_behind.get(&leader).copied());
            // A fenced broker comes last within a rack, as in Kafka.
            [in_rack, usize::from(c.fenced), c.replicas, second.unwrap_or(0), c.all_replicas]
        };
        let fits = |c: &Candidate<'_>| !replicas.contains(&c.id) && (leader.is_some() || !c.fenced);
        let open = candidates.iter().enumerate().filter(|(_, candidate)| fits(candidate));
        let best = open.map(|(place, candidate)| (rank(candidate), random(), place)).min();
        let (.., place) = best.expect("there are enough brokers, and one is unfenced");
        replicas.push(candidates[place].id);
        racks.push(candidates[place].rack);
    }
    replicas
}

/// The place of a broker among `candidates`, which are sorted by id.
fn place_of(candidates: &[Candidate<'_>], broker: BrokerId) -> Option<usize> {
    candidates.binary_search_by_key(&broker, |candidate| candidate.id).ok()
}

fn count_replicas(candidates: &mut [Candidate<'_>], replicas: &[BrokerId]) {
    for (position, broker) in replicas.iter().enumerate() {
        let place = place_of(candidates, *broker).expect("replicas go to candidates");
        let chosen = &mut candidates[place];
        chosen.replicas += 1;
        chosen.all_replicas += 1;
        if position == 0 {
            chosen.preferred += 1;
            chosen.all_preferred += 1;
        } else if position == 1 {
            *chosen.second_behind.entry(replicas[0]).or_default() += 1;
        }
    }
}
