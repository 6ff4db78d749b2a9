//! An administrator who starts and cancels jobs, beside a balancer that fills a new broker, replaces a broker after
//! a second, and relieves full disks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{ClientError, ClusterClient};
use millrace_metadata::JobOutcome;
use millrace_model::{ErrorCode, Uuid};
use millrace_protocol::messages::alter_moves_request::{AlterMovesRequest, WantedMove};
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::moves::{action, goal};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{Client, Stage, millis};
use crate::invariants::View;
use crate::soak::COUNTS;

/// How long a broker is down before the balancer replaces it.
pub const LOST_BROKER_WAIT: Duration = Duration::from_secs(1);

/// The broker that a run with this workload has beside the controllers. Without it, replicas would have nowhere to go.
pub const NEW_BROKER: i32 = 4;

/// That broker starts after the topics are created, so the balancer fills it when the load begins.
pub const NEW_BROKER_DELAY: Duration = Duration::from_secs(2);

/// The jobs that have ended.
#[derive(Default)]
pub struct Outcomes(BTreeMap<Uuid, Arc<JobOutcome>>);

impl Outcomes {
    /// The metadata keeps only the latest outcomes.
    pub fn note(&mut self, view: &View) {
        for outcome in view.newest().into_iter().flat_map(|image| image.job_outcomes()) {
            self.0.entry(outcome.job.id).or_insert_with(|| outcome.clone());
        }
    }
}

/// A line with the number of partitions that each kind of job has changed, or nothing if no job has run.
impl fmt::Display for Outcomes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut moved: BTreeMap<&str, u32> = BTreeMap::new();
        for JobOutcome { job, .. } in self.0.values().map(Arc::as_ref) {
            let kind = job.title.split(' ').next().unwrap_or_default();
            *moved.entry(kind).or_default() += job.moves.saturating_sub(job.dropped);
        }
        let counts = moved.iter().map(|(kind, count)| format!("{count} moves of a {kind}"));
        match Vec::from_iter(counts).join(", ") {
            counts if counts.is_empty() => Ok(()),
            counts => write!(out, "\n{COUNTS}{counts}"),
        }
    }
}

/// The brokers' settings in a run with this workload.
pub fn properties() -> String {
    format!(
        "millrace.balancer.lost.broker.wait.ms={}\nmillrace.balancer.new.broker.wait.ms=1000\n\
         millrace.move.bytes.per.second=200000\n",
        LOST_BROKER_WAIT.as_millis()
    )
}

/// Does one thing after the other until the load ends.
pub async fn keep_balancing(client: Client) {
    let mut rng = client.rng(1_002);
    let cluster = client.cluster("balancer");
    loop {
        tokio::time::sleep(millis(&mut rng, 200..1_500)).await;
        if client.stage() != Stage::Load {
            return;
        }
        // The verdict waits until no job can begin any more.
        client.book.open().under_way += 1;
        let done = Box::pin(one_thing(&cluster, &mut rng)).await;
        client.book.open().under_way -= 1;
        match done {
            Ok(()) => client.book.open().administered += 1,
            Err(error) if error.code() == Some(ErrorCode::ReassignmentInProgress) => {}
            Err(error) => client.book.met("balancing", &error),
        }
    }
}

async fn one_thing(cluster: &ClusterClient, rng: &mut StdRng) -> Result<(), ClientError> {
    let mut request = AlterMovesRequest::default();
    match rng.random_range(0..10) {
        0 => request.action = action::CANCEL,
        1..3 => request.action = action::RESUME,
        choice => {
            // No broker is cordoned, so a rebalance fills the drained broker again.
            let (goal, brokers) = match choice {
                ..6 => (goal::REBALANCE, Vec::new()),
                _ => (goal::DRAIN, vec![rng.random_range(1..=NEW_BROKER)]),
            };
            let plan = cluster
                .describe_moves(&DescribeMovesRequest { goal, brokers, ..Default::default() })
                .await?;
            let moves = plan.moves.into_iter().map(|planned| WantedMove {
                topic_id: planned.topic_id,
                partition_index: planned.partition_index,
                before: planned.before,
                after: planned.after,
                bytes: planned.bytes,
                ..Default::default()
            });
            request.job_id = cluster.host().random.uuid();
            request.title = plan.title;
            request.batch = rng.random_range(0..4);
            request.moves = moves.collect();
        }
    }
    let answer = cluster.call(&request).await?;
    ClientError::check(answer.error_code, answer.error_message)
}
