//! Plans for the balancer's triggers, and starts its jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_config::broker;
use millrace_data_path::node::Node;
use millrace_metadata::Image;
use millrace_metadata::decide::{NewJob, start_job};
use millrace_metadata::moves::{Balancer, title_of};
use millrace_model::limits::MAX_JOB_MOVES;
use millrace_model::space::Size;
use millrace_placement::{Goal, Move};
use tokio::time::Instant;

use super::{marks, planning};

/// The time limit of one decision about a job.
pub(super) const DECISION_TIMEOUT: Duration = Duration::from_secs(30);

/// The time between two plans for one trigger, unless a waiting period is shorter.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// A plan that starts no job is repeated after this time for each partition, if that is longer. A plan takes about
/// 13 µs for each partition, so a large cluster spends little of a core on a goal that it cannot reach.
const RETRY_PER_PARTITION: Duration = Duration::from_millis(1);

/// The time before the balancer repeats a job that it had to stop.
const RETRY_AFTER_STOP: Duration = Duration::from_secs(600);

/// The balancer of one term.
pub(super) struct BalancerTask {
    began: Instant,
    balancer: Balancer,
    /// For the title of each goal that is due and was planned: when to plan again, and what came of the plan.
    planned: BTreeMap<String, (Instant, Option<String>)>,
}

impl BalancerTask {
    pub fn new(now: Instant) -> BalancerTask {
        BalancerTask { began: now, balancer: Balancer::default(), planned: BTreeMap::new() }
    }

    /// Notes the state of the brokers, and starts a job if one is due.
    pub async fn take_turn(&mut self, node: &Arc<Node>, image: &Image) {
        let config = node.config();
        let mode: &str = config.settings.get(broker::MILLRACE_BALANCER_MODE);
        let lost_wait: Duration =
            config.settings.get(broker::MILLRACE_BALANCER_LOST_BROKER_WAIT_MS);
        let new_wait: Duration = config.settings.get(broker::MILLRACE_BALANCER_NEW_BROKER_WAIT_MS);
        let triggers =
            self.balancer.observe(image, node.host.clock.now() - self.began, lost_wait, new_wait);
        if mode == "off" || image.job().is_some() {
            self.planned.retain(|_, (_, note)| note.is_none());
            *node.moves.balancer_note.lock() = None;
            return;
        }
        let interval = RETRY_INTERVAL.min(lost_wait).min(new_wait);
        let partitions = u32::try_from(image.partition_count()).unwrap_or(u32::MAX);
        let mut planned = BTreeMap::new();
        for goal in triggers.due {
            let title = title_of(image, &goal, true);
            let key = format!("{mode} {title}");
            let recent = self.planned.remove(&key).filter(|(due, _)| *due > node.host.clock.now());
            let entry = match recent {
                Some(recent) => recent,
                None if node.image().job().is_some() => continue,
                None if has_just_stopped(node, image, &title, lost_wait) => continue,
                None => {
                    let note = Box::pin(act(node, goal, title, mode == "advise")).await;
                    let pause =
                        note.as_ref().map_or(Duration::ZERO, |_| RETRY_PER_PARTITION * partitions);
                    (node.host.clock.now() + interval.max(pause), note)
                }
            };
            planned.insert(key, entry);
        }
        self.planned = planned;
        let notes = self.planned.values().filter_map(|(_, note)| note.clone()).chain(triggers.note);
        *node.moves.balancer_note.lock() = notes.reduce(|all, note| format!("{all}; {note}"));
    }
}

fn has_just_stopped(node: &Node, image: &Image, title: &str, lost_wait: Duration) -> bool {
    let last = image.job_outcomes().iter().rfind(|outcome| outcome.job.title == title);
    last.is_some_and(|last| {
        let is_recent =
            node.host.clock.wall() < last.ended_at.after(RETRY_AFTER_STOP.min(lost_wait));
        is_recent && last.job.dropped > 0 && !last.is_cancelled
    })
}

/// Plans for a goal, and starts the job unless the balancer only advises. Returns a note if no job has started.
async fn act(node: &Arc<Node>, goal: Goal, title: String, only_advises: bool) -> Option<String> {
    let (image, mut plan) = match planning::plan(node, goal.clone(), true).await {
        Ok(planned) => planned,
        Err(refusal) => {
            return Some(format!("the balancer cannot plan the {title}: {}", refusal.message?));
        }
    };
    let moves = plan.moves.len();
    let bytes = Size(plan.moves.iter().map(Move::copied_bytes).sum());
    let newcomers = match goal {
        // A broker has its share once the plan is empty, so a filling that was interrupted goes on.
        Goal::Fill(newcomers) if moves == 0 => newcomers,
        _ => Vec::new(),
    };
    if moves == 0 && newcomers.is_empty() {
        // A directory keeps its mark until the broker has removed the replicas that have left it.
        let limit = u128::from(marks::limit_percent(node));
        let mut directories = plan.brokers.iter().flat_map(|broker| &broker.directories);
        let is_any_full = directories
            .any(|one| u128::from(one.used_before) * 100 > u128::from(one.total) * limit);
        if !is_any_full && plan.obstacles.is_empty() {
            return None;
        }
        let why = planning::explain(&image, plan.obstacles.iter());
        let why =
            why.unwrap_or_else(|| "no other disk has room for a replica that may move".to_owned());
        return Some(format!("the balancer has no moves for the {title}: {why}"));
    }
    if only_advises && moves > 0 {
        return Some(format!(
            "with millrace.balancer.mode=on, the balancer would start the {title}, which changes \
             {moves} partition(s) and copies {bytes}"
        ));
    }
    plan.moves.truncate(MAX_JOB_MOVES);
    let new = NewJob {
        id: node.host.random.uuid(),
        title: title.clone(),
        is_automatic: true,
        moves: plan.moves.into_iter().map(Arc::new).collect(),
        newcomers,
        ..NewJob::default()
    };
    let now = node.host.clock.wall();
    let deadline = node.host.clock.now() + DECISION_TIMEOUT;
    let (started, _) =
        node.quorum.decide(deadline, move |image, _, _| start_job(image, &new, now)).await.ok()?;
    if started.is_ok() && moves > 0 {
        tracing::info!(moves, %bytes, "the balancer has started the {title}");
    }
    None
}
