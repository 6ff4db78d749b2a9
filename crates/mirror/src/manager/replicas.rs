//! Adds the replicas that mirrors and the topic of the notes lack (MIRROR-22). They lack some if this cluster had too
//! few brokers, if the source's factor was raised, or if release 0.5.0 created them.

use std::collections::BTreeMap;

use millrace_client::TopicPartition;
use millrace_model::{BrokerId, set_of};

use crate::core::replicas::{factor, grown, proven_factor};
use crate::error::Result;
use crate::limits::GROWING_PARTITIONS;
use crate::mirror::{Mirror, Offer, Survey};

/// Begins to add replicas. `default` is this cluster's default replication factor.
pub async fn grow(mirror: &Mirror, survey: &Survey, offer: &Offer, default: usize) -> Result<()> {
    let Mirror { here, settings, journal, .. } = mirror;
    let mut goals = BTreeMap::new();
    for topic in survey.topics.iter().filter(|topic| topic.is_following()) {
        if let Some(origin) = offer.origin_of(topic) {
            let usual = proven_factor(origin).max(default);
            goals.insert(topic.name.as_str(), settings.stated_factor().unwrap_or(usual));
        }
    }
    let Some(highest) = goals.values().max().copied() else { return Ok(()) };
    here.look_up(&[&journal.topic]).await?;
    goals.insert(&journal.topic, highest);
    let running = here.client.nodes().len();
    goals.retain(|name, goal| {
        here.client.cached_topic(name).is_some_and(|topic| factor(&topic) < running.min(*goal))
    });
    if goals.is_empty() {
        return Ok(());
    }
    let moves = plan(mirror, survey, &goals).await?;
    if moves.is_empty() {
        return Ok(());
    }
    let targets = Vec::from_iter(moves.iter().map(|(key, to)| (key, Some(&to[..]))));
    let results = here.ask("add replicas", here.client.alter_reassignments(&targets, true)).await?;
    for topic in set_of(moves.iter().map(|((topic, _), _)| topic)) {
        tracing::info!(topic, "adding replicas, so that the copy is as safe as its source");
    }
    results.into_iter().try_for_each(|((topic, index), result)| {
        result.map_err(|error| here.failed(format_args!("add replicas to {topic}-{index}"), &error))
    })
}

/// The new replicas of the next partitions. A partition that is being moved is left alone.
async fn plan(
    mirror: &Mirror,
    survey: &Survey,
    goals: &BTreeMap<&str, usize>,
) -> Result<Vec<(TopicPartition, Vec<BrokerId>)>> {
    let here = &mirror.here;
    let brokers = here.usable_brokers().await;
    let moving = here.ask("list the reassignments", here.client.list_reassignments()).await?;
    // A move that has just ended has changed the replicas.
    let names = Vec::from_iter(goals.keys().copied().take(GROWING_PARTITIONS));
    here.look_up(&names).await?;
    let mut load = BTreeMap::new();
    for topic in survey.topics.iter().filter_map(|topic| here.client.cached_topic(&topic.name)) {
        for id in topic.partitions.iter().flat_map(|one| &one.replicas) {
            *load.entry(*id).or_default() += 1;
        }
    }
    let mut moves = Vec::new();
    for topic in names.into_iter().filter_map(|name| here.client.cached_topic(name)) {
        for one in &topic.partitions {
            let key = (topic.name.clone(), one.index);
            if moves.len() + moving.len() < GROWING_PARTITIONS && !moving.contains_key(&key) {
                let to = grown(&one.replicas, goals[topic.name.as_str()], &brokers, &mut load);
                moves.extend((to != one.replicas).then_some((key, to)));
            }
        }
    }
    Ok(moves)
}
