//! The task of the active controller that runs the job, watches all reassignments, and gives the balancer its turns.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use millrace_config::broker;
use millrace_data_path::node::Node;
use millrace_data_path::node::move_state::JobProgress;
use millrace_metadata::decide::{JobStep, take_step};
use millrace_metadata::moves::{LeaderTurns, Relocation, Survey, next_step};
use millrace_metadata::{Image, Job, JobOutcome};
use millrace_model::Uuid;
use tokio::time::{Instant, sleep, timeout};

use super::balancer::{BalancerTask, DECISION_TIMEOUT};
use super::reports;

/// The longest time between two looks at the cluster while nothing moves.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time between two looks at the disks while replicas move.
const MOVING_INTERVAL: Duration = Duration::from_millis(250);

/// The shortest time between two looks while replicas move.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// A job is given up after this long without a move that can run, unless a broker counts as lost sooner. The balancer
/// does nothing while a job exists.
const BLOCKED_LIMIT: Duration = Duration::from_secs(600);

/// A job that is only waiting for deleted replicas to be removed must not be given up.
const MIN_BLOCKED_LIMIT: Duration = Duration::from_secs(90);

/// The remaining time follows from the progress during this time.
const RATE_SPAN: Duration = Duration::from_secs(30);

/// What this controller has seen of the running job.
#[derive(Default)]
struct Watch {
    job: Option<Uuid>,
    /// The moves between directories that brokers have been asked for.
    requested: BTreeSet<Relocation>,
    turns: LeaderTurns,
    looked_at: Option<Instant>,
    blocked_since: Option<Instant>,
    /// The bytes that were left at recent times, the oldest first.
    samples: VecDeque<(Instant, u64)>,
}

/// Runs on every node with the controller role.
pub(crate) async fn run(node: Arc<Node>) {
    loop {
        if node.quorum.is_active() {
            Box::pin(lead(&node)).await;
            *node.moves.balancer_note.lock() = None;
        }
        sleep(IDLE_INTERVAL).await;
    }
}

/// One term as the active controller.
async fn lead(node: &Arc<Node>) {
    let term = node.quorum.epoch();
    let mut images = node.quorum.images();
    let mut balancer = BalancerTask::new(node.host.clock.now());
    let mut watch = Watch::default();
    let mut logged = images.borrow().job_outcomes().last().map(|outcome| outcome.job.id);
    while node.quorum.is_active() && node.quorum.epoch() == term {
        let began = node.host.clock.now();
        let image = images.borrow_and_update().clone();
        if let Some(outcome) =
            image.job_outcomes().last().filter(|last| Some(last.job.id) != logged)
        {
            logged = Some(outcome.job.id);
            log_outcome(outcome);
        }
        let is_moving = image.job().is_some() || image.reassigning().next().is_some();
        if is_moving {
            watch.look(node, &image).await;
        }
        let took = node.host.clock.now() - began;
        balancer.take_turn(node, &image).await;
        drop(image);
        // Looks at very many moves take at most half of the time.
        sleep(took.clamp(MIN_PAUSE, IDLE_INTERVAL)).await;
        let interval = if is_moving { MOVING_INTERVAL } else { IDLE_INTERVAL };
        if timeout(interval, images.changed()).await.is_ok_and(|changed| changed.is_err()) {
            return;
        }
    }
}

impl Watch {
    async fn look(&mut self, node: &Arc<Node>, image: &Arc<Image>) {
        let job = image.job();
        if self.job != job.map(|job| job.id) {
            *self = Watch { job: job.map(|job| job.id), ..Watch::default() };
        }
        self.requested.retain(|relocation| image.job_move(relocation.partition).is_some());
        let relocating = self.requested.iter().map(|relocation| relocation.partition);
        let reports = reports::of_moving(node, image, Vec::from_iter(relocating).into_iter()).await;
        let seen = image.clone();
        let requested = self.requested.clone();
        let mut turns = self.turns_at(node.host.clock.now());
        let choose = move || (next_step(&seen, &reports, &requested, &mut turns), turns);
        let mut survey;
        (survey, self.turns) = node.host.service.blocking(choose).await;
        if let Some(job) = job {
            let now = node.host.clock.now();
            survey.step.gives_up = self.reason_to_give_up(node, &survey, now);
            let config = node.config();
            let mode: &str = config.settings.get(broker::MILLRACE_BALANCER_MODE);
            if job.is_automatic && mode != "on" {
                survey.step.gives_up = Some(format!("millrace.balancer.mode is {mode}"));
                survey.relocations.clear();
            }
            *node.moves.progress.lock() = self.progress(job, &survey, now);
        }
        let asked = survey.relocations.iter().map(|wanted| reports::relocate(node, *wanted));
        let answered = survey.relocations.iter().zip(join_all(asked).await);
        self.requested.extend(answered.filter(|(_, is_handled)| *is_handled).map(|(one, _)| *one));
        let is_over = job.is_some() && image.job_moves().len() == 0;
        if is_over || !survey.step.is_empty() {
            decide(node, survey.step).await;
        }
    }

    /// Takes the turns out of this watch, as they stand `now`.
    fn turns_at(&mut self, now: Instant) -> LeaderTurns {
        let mut turns = std::mem::take(&mut self.turns);
        turns.pass(now - self.looked_at.replace(now).unwrap_or(now));
        turns
    }

    fn reason_to_give_up(&mut self, node: &Node, survey: &Survey, now: Instant) -> Option<String> {
        let is_blocked = survey.moving == 0 && survey.step.ended.is_empty();
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or(now));
        let lost_wait: Duration =
            node.config().settings.get(broker::MILLRACE_BALANCER_LOST_BROKER_WAIT_MS);
        let is_due = now - self.blocked_since? >= lost_wait.clamp(MIN_BLOCKED_LIMIT, BLOCKED_LIMIT);
        survey.obstacle.clone().filter(|_| is_due)
    }

    fn progress(&mut self, job: &Job, survey: &Survey, now: Instant) -> JobProgress {
        let left_bytes = survey.left_bytes;
        if self.samples.back().is_none_or(|(at, _)| now - *at >= IDLE_INTERVAL) {
            self.samples.push_back((now, left_bytes));
        }
        while self.samples.get(1).is_some_and(|(at, _)| now - *at >= RATE_SPAN) {
            self.samples.pop_front();
        }
        let (since, earlier) = self.samples.front().copied().unwrap_or((now, left_bytes));
        let gained = u128::from(earlier.saturating_sub(left_bytes));
        let left_ms = (u128::from(left_bytes) * (now - since).as_millis()).checked_div(gained);
        let turns_ms = survey.left_turns.as_millis();
        let left_ms = match left_ms {
            Some(copying_ms) => Some(copying_ms.max(turns_ms)),
            None => (left_bytes == 0 && turns_ms > 0).then_some(turns_ms),
        };
        let is_losing = gained == 0 && left_bytes > 0 && now - since >= RATE_SPAN;
        let losing = is_losing.then(|| match job.pace.throttle {
            Some(rate) => format!(
                "the copies do not gain on the producers; the throttle of {rate} bytes per second may \
                 be too low"
            ),
            None => "the copies do not gain on the producers; run `millrace doctor`".to_owned(),
        });
        JobProgress {
            job: Some(job.id),
            left_bytes,
            left_seconds: left_ms.map(|ms| u64::try_from(ms.div_ceil(1_000)).unwrap_or(u64::MAX)),
            obstacle: survey.obstacle.clone().or(losing),
        }
    }
}

async fn decide(node: &Node, step: JobStep) {
    for (_, reason) in step.stopped.iter().take(1) {
        millrace_host::log_limited!(
            warn,
            "",
            "cancelling a reassignment; no record is lost: {reason}"
        );
    }
    let id = node.host.random.uuid();
    let now = node.host.clock.wall();
    let deadline = node.host.clock.now() + DECISION_TIMEOUT;
    // After a failure, the next look finds the same step.
    let _ = node.quorum.decide(deadline, move |image, _, _| take_step(image, &step, id, now)).await;
}

fn log_outcome(JobOutcome { job, is_cancelled, .. }: &JobOutcome) {
    let Job { title, moves, dropped, reason, .. } = job;
    if *is_cancelled || *dropped == 0 {
        let end = if *is_cancelled { "was cancelled" } else { "is complete" };
        tracing::info!(moved = moves.saturating_sub(*dropped), "the {title} {end}");
    } else {
        tracing::warn!(moves, dropped, "the {title} has stopped before its end: {reason}");
    }
}
