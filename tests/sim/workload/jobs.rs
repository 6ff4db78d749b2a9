//! An administrator who starts and cancels jobs, beside a balancer that replaces a broker after a second.

use millrace_client::{ClientError, ClusterClient};
use millrace_model::ErrorCode;
use millrace_protocol::messages::alter_moves_request::{AlterMovesRequest, WantedMove};
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::moves::{action, goal};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{Client, Stage, millis};

/// The brokers' settings in a run with this workload.
pub const PROPERTIES: &str =
    "millrace.balancer.lost.broker.wait.ms=1000\nmillrace.move.bytes.per.second=200000\n";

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
                _ => (goal::DRAIN, vec![rng.random_range(1..=4)]),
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
