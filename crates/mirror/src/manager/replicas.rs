//! Adds the replicas that mirrors and the topic of the notes lack (MIRROR-22). They lack some if this cluster had too
//! few brokers, if the source's factor was raised, or if release 0.5.0 created them.

use std::collections::BTreeMap;

use millrace_client::admin::moves::wanted_move;
use millrace_model::{ErrorCode, set_of};
use millrace_protocol::messages::alter_moves_request::AlterMovesRequest;
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::moves::{action, goal, state};

use crate::core::replicas::{factor, proven_factor};
use crate::error::Result;
use crate::limits::GROWING_TOPICS;
use crate::mirror::{Mirror, Offer, Survey};
use crate::side::Side;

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
    let status = DescribeMovesRequest::default();
    let status = here.ask("list the jobs", here.client.describe_moves(&status)).await?;
    // The plan would be refused, or its job would replace one of the balancer.
    let is_busy = status.jobs.iter().any(|job| job.state == state::RUNNING);
    // An operator who has paused the balancer wants no moves that start by themselves.
    if is_busy || status.is_paused {
        return Ok(());
    }
    let usable = here.usable_brokers().await.len();
    let mut topics_by_factor: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for (name, goal) in goals {
        let goal = goal.min(usable);
        if here.client.cached_topic(name).is_some_and(|topic| factor(&topic) < goal) {
            topics_by_factor.entry(goal).or_default().push(name.to_owned());
        }
    }
    // One job runs at a time, so the topics with another factor wait for a later round.
    let Some((factor, mut topics)) = topics_by_factor.pop_first() else { return Ok(()) };
    topics.truncate(GROWING_TOPICS);
    match start_job(here, topics, factor).await {
        Err(error) if error.code == Some(ErrorCode::ReassignmentInProgress) => Ok(()),
        outcome => outcome,
    }
}

/// Lets the controller plan where the new replicas go, and starts the job.
async fn start_job(here: &Side, topics: Vec<String>, factor: usize) -> Result<()> {
    let request = DescribeMovesRequest {
        goal: goal::ASSIGN,
        topics,
        replication_factor: factor as i32,
        ..Default::default()
    };
    let mut plan = here.ask("plan more replicas", here.client.describe_moves(&request)).await?;
    // A partition that already has more replicas keeps them.
    plan.moves.retain(|one| one.after.len() > one.before.len());
    if plan.moves.is_empty() {
        return Ok(());
    }
    let request = AlterMovesRequest {
        action: action::START,
        job_id: here.client.host().random.uuid(),
        title: format!("{} by a mirror", plan.title),
        moves: plan.moves.iter().map(wanted_move).collect(),
        ..Default::default()
    };
    here.ask("add replicas", here.client.alter_moves(&request)).await?;
    for topic in set_of(plan.moves.iter().map(|one| &one.topic)) {
        tracing::info!(topic, "adding replicas, so that the copy is as safe as its source");
    }
    Ok(())
}
