//! `millrace topics alter --replication-factor`: adds or removes replicas in a job of the cluster.

use millrace_client::ClusterClient;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::stop::Stop;
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::moves::goal;

use crate::commands::moves::job::{self, Pace};
use crate::commands::reassign_partitions::plan::plural;

/// The lowest factor at which a partition keeps two copies of each write while one broker is down.
const SAFE_FACTOR: i32 = 3;

/// Gives all partitions of the topics `factor` replicas, and waits until the new replicas are in sync.
pub async fn change(
    cluster: &ClusterClient,
    topics: &[String],
    factor: i32,
    pace: Pace,
    output: Output,
) -> Result<(), Failure> {
    refuse_if(
        !(1..=i32::from(i16::MAX)).contains(&factor),
        "The replication factor must be between 1 and 32767 inclusive",
    )?;
    let request = DescribeMovesRequest {
        goal: goal::ASSIGN,
        topics: topics.to_vec(),
        replication_factor: factor,
        ..Default::default()
    };
    let stop = Stop::on_signal();
    let mut changed = 0;
    loop {
        let plan = job::describe(cluster, &request).await?;
        stop.verdict()?;
        // A topic whose partitions have different factors would be worse than an unchanged one.
        refuse_if(!plan.obstacle.is_empty(), format!("{}.", plan.obstacle))?;
        if plan.moves.is_empty() && job::already_running(&plan).is_none() {
            break;
        }
        if factor < SAFE_FACTOR && plan.moves.iter().any(|one| one.after.len() < one.before.len()) {
            let risk = match factor {
                1 => "a failed disk loses the records, whatever min.insync.replicas says",
                _ => "each restart of a broker blocks writes unless min.insync.replicas is 1",
            };
            eprintln!("WARN: With a replication factor of {factor}, {risk}.");
        }
        changed += job::run(cluster, &plan, cluster.host().random.uuid(), pace, &stop).await?;
    }
    output.line(format!(
        "The replication factor is {factor}. Changed {changed} partition{}.",
        plural(changed)
    ));
    Ok(())
}
