//! Submits a plan to the controller as a job, and follows that job to its end.

use std::time::Duration;

use millrace_client::admin::moves::wanted_move;
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::Failure;
use millrace_command_support::moves::jobs;
use millrace_command_support::stop::Stop;
use millrace_host::Backoff;
use millrace_model::{ErrorCode, Uuid};
use millrace_protocol::messages::alter_moves_request::AlterMovesRequest;
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::messages::describe_moves_response::{DescribeMovesResponse, DescribedJob};
use millrace_protocol::moves::{action, state};

use super::meter::Meter;
use crate::commands::reassign_partitions::plan::plural;

/// The pauses between two looks at a job.
const LOOKS: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_millis(500));

/// How fast partitions move.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub struct Pace {
    /// Limit the bytes per second that each broker sends and receives for the moves, for example
    /// 50000000 or 50M [default: millrace.move.bytes.per.second more than producers write, and
    /// changes of leader are spaced out]
    #[arg(long, value_name = "BYTES/S", value_parser = clap::value_parser!(i64).range(1..))]
    pub throttle: Option<i64>,
    /// How many partitions move at a time [default: 50, and more if they are small]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..=500))]
    pub batch: Option<i16>,
}

/// The jobs and the balancer, with a plan if the request has a goal.
pub async fn describe(
    cluster: &ClusterClient,
    request: &DescribeMovesRequest,
) -> Result<DescribeMovesResponse, Failure> {
    match cluster.retry("the controller", || cluster.describe_moves(request)).await {
        // These are sentences for the operator.
        Err(ClientError::Broker {
            code: ErrorCode::InvalidReplicaAssignment | ErrorCode::ReassignmentInProgress,
            message: Some(why),
        }) => Err(Failure::new(why)),
        answer => Ok(answer?),
    }
}

/// The running job, if it has the goal of the plan. An earlier command has started it.
pub fn already_running(plan: &DescribeMovesResponse) -> Option<&DescribedJob> {
    jobs::running(plan).filter(|job| job.title == plan.title)
}

/// Whether the plan has more moves than one job takes.
pub fn is_partial(plan: &DescribeMovesResponse) -> bool {
    plan.moves.len() < plan.move_count as usize
}

/// Runs the plan as the job `id`, or follows the job that is already running for it. Returns the number of partitions
/// that have changed. A signal cancels the job, but the end of this process does not.
pub async fn run(
    cluster: &ClusterClient,
    plan: &DescribeMovesResponse,
    id: Uuid,
    pace: Pace,
    stop: &Stop,
) -> Result<usize, Failure> {
    match start(cluster, plan, id, pace).await? {
        Some(id) => wait(cluster, plan, id, stop).await,
        None => Ok(0),
    }
}

/// The first half of [`run`]. Returns the id of the job, or `None` if the plan needs no job.
pub async fn start(
    cluster: &ClusterClient,
    plan: &DescribeMovesResponse,
    id: Uuid,
    pace: Pace,
) -> Result<Option<Uuid>, ClientError> {
    let running = already_running(plan);
    if running.is_none() && plan.moves.is_empty() {
        return Ok(None);
    }
    let start = AlterMovesRequest {
        action: action::START,
        job_id: id,
        title: plan.title.clone(),
        throttle: pace.throttle.or_else(|| running.map(|job| job.throttle)).unwrap_or(-1),
        batch: pace.batch.unwrap_or(-1),
        moves: plan.moves.iter().map(wanted_move).collect(),
        ..Default::default()
    };
    Ok(Some(match running {
        Some(job) if pace.throttle.is_none() && pace.batch.is_none() => job.job_id,
        Some(job) => cluster.alter_moves(&start).await.map(|_| job.job_id)?,
        None => cluster.alter_moves(&start).await?,
    }))
}

/// The second half of [`run`].
pub async fn wait(
    cluster: &ClusterClient,
    plan: &DescribeMovesResponse,
    id: Uuid,
    stop: &Stop,
) -> Result<usize, Failure> {
    let ended = tokio::select! {
        biased;
        () = stop.requested() => Box::pin(cancel(cluster, id)).await?,
        ended = Box::pin(follow(cluster, id)) => ended?,
    };
    let changed = conclude(&ended, plan);
    changed.map_err(|failure| failure.with_exit_code(stop.exit_code().unwrap_or(1)))
}

async fn follow(cluster: &ClusterClient, id: Uuid) -> Result<DescribedJob, Failure> {
    let lost = |why: String| {
        Failure::new(format!(
            "Cannot follow the job ({why}). It does not depend on this command; run `millrace moves status`."
        ))
    };
    let mut backoff = LOOKS;
    let mut meter = None;
    loop {
        let status = describe(cluster, &DescribeMovesRequest::default()).await;
        let jobs = status.map_err(|error| lost(error.to_string()))?.jobs;
        let job = jobs.into_iter().find(|job| job.job_id == id);
        let job = job.ok_or_else(|| lost("the cluster no longer lists it".to_owned()))?;
        if job.state != state::RUNNING {
            return Ok(job);
        }
        meter.get_or_insert_with(|| Meter::of(&job)).show(&job);
        backoff.pause().await;
    }
}

async fn cancel(cluster: &ClusterClient, id: Uuid) -> Result<DescribedJob, Failure> {
    let request = AlterMovesRequest { action: action::CANCEL, job_id: id, ..Default::default() };
    match cluster.alter_moves(&request).await {
        Err(error) if error.code() != Some(ErrorCode::NoReassignmentInProgress) => Err(
            Failure::new(format!("Cannot cancel the job ({error}); run `millrace moves cancel`.")),
        ),
        _ => follow(cluster, id).await,
    }
}

fn conclude(job: &DescribedJob, plan: &DescribeMovesResponse) -> Result<usize, Failure> {
    let reason = if job.reason.is_empty() { String::new() } else { format!(": {}", job.reason) };
    if job.state != state::COMPLETE {
        return Err(Failure::new(format!(
            "Stopped: {}{reason}. Finished moves remain; run the command again to continue.",
            jobs::summary(job)
        )));
    }
    let unelected = job.unelected as usize;
    if unelected > 0 {
        eprintln!(
            "WARN: The preferred leader of {unelected} partition{} cannot lead now, because that \
             broker is slow or out of sync; run `millrace doctor`.",
            plural(unelected)
        );
    }
    let elections = plan.moves.iter().filter(|planned| planned.before == planned.after).count();
    Ok(job.moves as usize - unelected.min(elections))
}

#[cfg(test)]
mod tests {
    use clap::Args;
    use millrace_command_support::arguments;

    #[test]
    fn a_rate_may_have_a_unit() {
        let rate = |text: &str| {
            let grammar = super::Pace::augment_args(clap::Command::new("verb"));
            let line = ["verb", "--throttle", text].map(Into::into);
            arguments::parse(grammar, line.into()).ok()?.get_one::<i64>("throttle").copied()
        };
        assert_eq!(["7", "2k", "50M", "1.5G"].map(rate), [7, 2048, 50 << 20, 3 << 29].map(Some));
        for wrong in ["", "0", "0M", "-1", "M", "9999999999999G"] {
            assert_eq!(rate(wrong), None, "{wrong}");
        }
    }
}
