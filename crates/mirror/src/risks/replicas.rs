//! Topics with fewer replicas than their source (MIRROR-22).

use millrace_command_support::mirror_notes::{Level, Risk};

use super::risk;
use crate::core::replicas::factor;
use crate::mirror::{Mirror, Offer, Topic};

/// The risks of these mirrors, and of the source's topics that are `missing` here.
pub async fn assess(
    mirror: &Mirror,
    offer: &Offer,
    topics: &[Topic],
    missing: &[String],
) -> Vec<Risk> {
    let Mirror { here, settings, .. } = mirror;
    let mut lacking = Vec::new();
    for source_name in topics.iter().map(|topic| &topic.source_name).chain(missing) {
        let Some(origin) = offer.topics.get(source_name) else { continue };
        let name = settings.name_here(source_name);
        let needed = settings.stated_factor().unwrap_or_else(|| factor(origin));
        let known = here.client.cached_topic(&name).filter(|_| !missing.contains(source_name));
        let present = known.map(|topic| factor(&topic));
        if present.unwrap_or(1) < needed {
            lacking.push((name, present, needed));
        }
    }
    if lacking.is_empty() {
        return Vec::new();
    }
    let brokers = here.usable_brokers().await.len();
    let whose = if settings.stated_factor().is_some() { "mirror's file" } else { "source" };
    let risks = lacking.into_iter().filter_map(|(name, present, needed)| {
        let (level, cause, remedy) = if brokers < needed {
            let cause = format!("only {brokers} broker(s) can take a replica here");
            let remedy = "start more brokers, and the mirror adds the replicas, or set a lower \
                          replication.factor in the mirror's file";
            (Level::Obstacle, cause, remedy)
        } else {
            let cause = format!("the copy has {} replica(s)", present?);
            let remedy = "a running mirror adds the missing replicas, unless this cluster's \
                          balancer is paused; see `millrace moves status`";
            (Level::Pending, cause, remedy)
        };
        let problem = format!("the {whose} has the replication factor {needed}, but {cause}");
        Some(risk(&name, level, problem, remedy))
    });
    risks.collect()
}
