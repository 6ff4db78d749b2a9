//! `--verify` and `--list`: how far moves are.

use std::time::Duration;

use millrace_client::admin::partitions::Reassignment;
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::BrokerId;
use serde::Serialize;
use serde_json::{Value, json};

use super::placement::{self, Directories};
use super::plan::{Plan, Replica, numbers};
use crate::admin::{join, partition_name};

/// How often `--wait` asks the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How far one move is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum State {
    Completed,
    InProgress,
    /// Nothing moves, and the replicas are not where the plan wants them.
    Elsewhere,
    /// The broker has the replica in no live directory.
    Missing,
}

/// Prints the reassignments in progress.
pub async fn list(cluster: &ClusterClient, output: Output) -> Result<Value, ClientError> {
    let active = cluster.list_reassignments().await?;
    output.line(if active.is_empty() {
        "No partition reassignments found."
    } else {
        "Current partition reassignments:"
    });
    let mut listed = Vec::new();
    for ((topic, index), Reassignment { replicas, adding, removing }) in &active {
        let parts = [("replicas", replicas), ("adding", adding), ("removing", removing)];
        let parts = parts.into_iter().filter(|(_, brokers)| !brokers.is_empty());
        let parts = parts.map(|(label, brokers)| format!("{label}: {}.", join(brokers, ",")));
        output.line(format!("{topic}-{index}: {}", join(parts, " ")));
        listed.push(json!({
            "topic": topic,
            "partition": index,
            "replicas": numbers(replicas),
            "adding": numbers(adding),
            "removing": numbers(removing),
        }));
    }
    Ok(listed.into())
}

/// Prints the state of each move of a plan. Also returns whether all moves have ended. That
/// includes the reassignments of other plans, because they share the throttles of the brokers.
pub async fn run(
    cluster: &ClusterClient,
    plan: &Plan,
    waits: bool,
    output: Output,
) -> Result<(Value, bool), ClientError> {
    if waits {
        wait(cluster, plan).await?;
    }
    let active = cluster.list_reassignments().await?;
    let current = placement::assignment(cluster, &plan.topics()).await?;
    output.line("Status of partition reassignment:");
    let mut partitions = Vec::new();
    for (partition, target) in &plan.replicas {
        let replicas = current.get(partition).map_or(&[][..], Vec::as_slice);
        let (state, line) = partition_state(
            &partition_name(partition),
            active.contains_key(partition),
            replicas,
            target,
        );
        output.line(line);
        let (topic, index) = partition;
        partitions.push(json!({"topic": topic, "partition": index, "state": state}));
    }
    let found = placement::directories(cluster, plan).await?;
    let mut has_ended = active.is_empty();
    let mut lines = Vec::new();
    let mut moves = Vec::new();
    for (replica, target) in &plan.log_dirs {
        let (state, line) = log_state(&found, replica, target);
        has_ended &= matches!(state, State::Completed | State::Elsewhere);
        lines.push(line);
        let broker = replica.broker.get();
        let (topic, index) = &replica.partition;
        moves.push(json!({"topic": topic, "partition": index, "broker": broker, "state": state}));
    }
    output.line(lines.join("\n"));
    Ok((json!({"partitions": partitions, "logDirMoves": moves}), has_ended))
}

async fn wait(cluster: &ClusterClient, plan: &Plan) -> Result<(), ClientError> {
    let total = plan.replicas.len() + plan.log_dirs.len();
    let progress = Progress::new("moves", Some(total as u64));
    loop {
        let active = cluster.list_reassignments().await?;
        let future = placement::directories(cluster, plan).await?.future;
        let left = plan.replicas.keys().filter(|partition| active.contains_key(partition)).count()
            + plan.log_dirs.keys().filter(|replica| future.contains_key(replica)).count();
        if left == 0 {
            return Ok(());
        }
        progress.set((total - left) as u64);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn partition_state(
    name: &str,
    is_active: bool,
    current: &[BrokerId],
    target: &[BrokerId],
) -> (State, String) {
    if is_active {
        return (
            State::InProgress,
            format!("Reassignment of partition {name} is still in progress."),
        );
    }
    if current == target {
        return (State::Completed, format!("Reassignment of partition {name} is completed."));
    }
    let current = join(current, ",");
    let target = join(target, ",");
    let line = format!(
        "There is no active reassignment of partition {name}, but replica set is {current} rather \
         than {target}."
    );
    (State::Elsewhere, line)
}

fn log_state(found: &Directories, replica: &Replica, target: &str) -> (State, String) {
    let name = partition_name(&replica.partition);
    let broker = replica.broker;
    let subject = format!("Partition {name} on broker {broker}");
    match (found.current.get(replica), found.future.get(replica)) {
        (None, _) => (
            State::Missing,
            format!(
                "Partition {name} is not found in any live log dir on broker {broker}. There is \
                 likely an offline log directory on the broker."
            ),
        ),
        (_, Some(future)) if future == target => {
            (State::InProgress, format!("Reassignment of replica {replica} is still in progress."))
        }
        (_, Some(future)) => (
            State::InProgress,
            format!("{subject} is being moved to log dir {future} instead of {target}."),
        ),
        (Some(current), None) if current == target => {
            (State::Completed, format!("Reassignment of replica {replica} completed successfully."))
        }
        (Some(current), None) => (
            State::Elsewhere,
            format!("{subject} is not being moved from log dir {current} to {target}."),
        ),
    }
}
