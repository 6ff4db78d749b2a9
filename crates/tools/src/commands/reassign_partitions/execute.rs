//! `--execute` and `--cancel`: begin the moves of a plan, or call them back.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use millrace_client::admin::partitions::PartitionResults;
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::ErrorCode;
use serde_json::{Value, json};

use super::placement;
use super::plan::{Plan, Replica, plural};
use super::throttle::{self, Transfers};
use crate::admin::{AdminError, Given, join, partition_name};

/// The pause until a broker is asked again to move a replica that it did not have yet.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const ALREADY_ACTIVE: &str = "Cannot execute because there is an existing partition assignment.  \
    Use --additional to override this and create a new partition assignment in addition to the \
    existing one. The --additional flag can also be used to change the throttle by resubmitting \
    the current reassignment.";

/// The options of `--execute`.
#[derive(Args, Debug)]
pub struct ExecuteArgs {
    /// Execute even if reassignments are in progress, for example to change their throttle
    #[arg(long)]
    additional: bool,
    /// Limit the moves between brokers to this rate on each broker
    #[arg(long, value_name = "BYTES/S")]
    throttle: Option<i64>,
    /// Limit the moves between log directories to this rate on each broker
    #[arg(long, value_name = "BYTES/S")]
    replica_alter_log_dirs_throttle: Option<i64>,
    /// Refuse to change the number of a partition's replicas
    #[arg(long)]
    disallow_replication_factor_change: bool,
}

impl ExecuteArgs {
    /// The options of `--execute`, each with whether it is given.
    pub fn given(&self) -> [Given; 4] {
        [
            ("additional", self.additional),
            ("throttle", self.throttle.is_some()),
            ("replica-alter-log-dirs-throttle", self.replica_alter_log_dirs_throttle.is_some()),
            ("disallow-replication-factor-change", self.disallow_replication_factor_change),
        ]
    }
}

/// Prints the plan that undoes `plan`, sets the throttles, and begins the moves.
pub async fn start(
    cluster: &ClusterClient,
    plan: &Plan,
    args: &ExecuteArgs,
    timeout: Duration,
    output: Output,
) -> Result<Value, AdminError> {
    plan.check_executable()?;
    let active = cluster.list_reassignments().await?;
    if !args.additional && !active.is_empty() {
        return Err(output.fail("", ALREADY_ACTIVE).into());
    }
    if let Some(id) = plan.brokers().difference(&cluster.node_ids().await?).next() {
        return Err(Failure::new(format!("Unknown broker id {id}")).into());
    }
    let rollback = rollback_of(cluster, plan).await?;
    output.line(format!("Current partition replica assignment\n\n{rollback}\n"));
    output.line("Save this to use as the --reassignment-json-file option during rollback");
    let transfers = Transfers::of(&plan.replicas, &rollback.replicas, &active);
    set_throttles(cluster, plan, &transfers, args, output).await?;

    let targets = Vec::from_iter(
        plan.replicas.iter().map(|(partition, brokers)| (partition, Some(&brokers[..]))),
    );
    let results =
        cluster.alter_reassignments(&targets, !args.disallow_replication_factor_change).await?;
    let (started, errors) = split(&results);
    let document = json!({"rollback": rollback.to_file(), "started": started});
    let outcome = if errors.is_empty() {
        let ending = plural(started.len());
        let names = started.join(",");
        output.line(format!("Successfully started partition reassignment{ending} for {names}"));
        move_logs(cluster, plan.log_dirs.clone(), timeout, output).await
    } else {
        Err(output
            .fail("", format!("Error reassigning partition(s):\n{}", errors.join("\n")))
            .into())
    };
    // Some moves may have begun, so the operator needs the rollback also after an error.
    outcome.inspect_err(|_| output.json(&document))?;
    Ok(document)
}

/// Cancels those moves of a plan that are in progress.
pub async fn cancel(
    cluster: &ClusterClient,
    plan: &Plan,
    timeout: Duration,
    output: Output,
) -> Result<Value, AdminError> {
    let active = cluster.list_reassignments().await?;
    let planned = active.keys().filter(|partition| plan.replicas.contains_key(partition));
    let targets = Vec::from_iter(planned.map(|partition| (partition, None)));
    let (cancelled, errors) = split(&cluster.alter_reassignments(&targets, true).await?);
    if !errors.is_empty() {
        let ending = plural(errors.len());
        let errors = errors.join("\n");
        return Err(output
            .fail("", format!("Error cancelling partition reassignment{ending} for:\n{errors}"))
            .into());
    }
    if cancelled.is_empty() {
        output.line("None of the specified partition reassignments are active.");
    } else {
        let ending = plural(cancelled.len());
        let names = cancelled.join(",");
        output.line(format!("Successfully cancelled partition reassignment{ending} for: {names}"));
    }
    // A move to the current directory ends the move to another one.
    let found = placement::directories(cluster, plan).await?;
    let mut moving = found.current;
    moving.retain(|replica, _| {
        plan.log_dirs.contains_key(replica) && found.future.contains_key(replica)
    });
    if moving.is_empty() && !output.is_json() {
        print!("None of the specified partition moves are active.");
    }
    let replicas = Vec::from_iter(moving.keys().map(Replica::to_string));
    move_logs(cluster, moving, timeout, output).await?;
    Ok(json!({"cancelled": cancelled, "cancelledLogDirMoves": replicas}))
}

async fn rollback_of(cluster: &ClusterClient, plan: &Plan) -> Result<Plan, ClientError> {
    let mut current = placement::current_plan(cluster, &plan.topics()).await?;
    current.replicas.retain(|partition, _| plan.replicas.contains_key(partition));
    let missing =
        plan.replicas.keys().filter(|partition| !current.replicas.contains_key(partition));
    let missing = join(missing.map(partition_name), ", ");
    if !missing.is_empty() {
        return Err(placement::unknown(format!("Unable to find partition: {missing}")));
    }
    Ok(current)
}

async fn set_throttles(
    cluster: &ClusterClient,
    plan: &Plan,
    transfers: &Transfers,
    args: &ExecuteArgs,
    output: Output,
) -> Result<(), ClientError> {
    let rate_text = |rate: Option<i64>| rate.filter(|rate| *rate >= 0).map(|rate| rate.to_string());
    let between_brokers = rate_text(args.throttle);
    let between_dirs = rate_text(args.replica_alter_log_dirs_throttle);
    if between_brokers.is_some() || between_dirs.is_some() {
        output.note(
            "Warning: You must run --verify periodically, until the reassignment completes, to \
             ensure the throttle is removed.",
        );
    }
    if let Some(rate) = between_brokers {
        transfers.limit(cluster, &rate).await?;
        output.line(format!("The inter-broker throttle limit was set to {rate} B/s"));
    }
    if let Some(rate) = between_dirs {
        throttle::limit_log_dirs(cluster, plan, &rate).await?;
        output.line(format!("The replica-alter-dir throttle limit was set to {rate} B/s"));
    }
    Ok(())
}

/// The names of the partitions that succeeded, and a line for each error.
fn split(results: &PartitionResults) -> (Vec<String>, Vec<String>) {
    let mut names = Vec::new();
    let mut errors = Vec::new();
    for (partition, result) in results {
        let name = partition_name(partition);
        match result {
            Ok(()) => names.push(name),
            Err(error) => errors.push(format!("{name}: {}", java::message(error))),
        }
    }
    (names, errors)
}

/// Begins moves between log directories. Waits at most `timeout` for brokers to get new replicas.
async fn move_logs(
    cluster: &ClusterClient,
    mut pending: BTreeMap<Replica, String>,
    timeout: Duration,
    output: Output,
) -> Result<(), AdminError> {
    let clock = &cluster.host().clock;
    let began = clock.now();
    let progress = Progress::new("replicas", Some(pending.len() as u64));
    loop {
        for (replica, path) in try_moves(cluster, &pending).await? {
            pending.remove(&replica);
            let name = partition_name(&replica.partition);
            let broker = replica.broker;
            let line = format!(
                "Successfully started moving log directory to {path} for replica {name} with \
                 broker {broker} "
            );
            progress.suspend(|| output.line(line));
            progress.advance(1);
        }
        if pending.is_empty() {
            return Ok(());
        }
        if clock.now() - began >= timeout {
            let ending = plural(pending.len());
            let names = join(pending.keys(), ",");
            let line = format!(
                "Timed out before log directory move{ending} could be started for: {names}"
            );
            return Err(progress.suspend(|| output.fail("", line)).into());
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Asks the brokers to move logs between directories. Returns the moves that have begun.
async fn try_moves(
    cluster: &ClusterClient,
    moves: &BTreeMap<Replica, String>,
) -> Result<BTreeMap<Replica, String>, AdminError> {
    let mut by_directory: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (replica, path) in moves {
        by_directory.entry((replica.broker, path)).or_default().push(replica.partition.clone());
    }
    let mut begun = BTreeMap::new();
    for ((broker, path), partitions) in by_directory {
        for (partition, result) in cluster.move_to_log_dir(broker, path, partitions).await? {
            let replica = Replica { broker, partition };
            match result {
                Ok(()) => {
                    begun.insert(replica, path.clone());
                }
                Err(error) if error.code() == Some(ErrorCode::ReplicaNotAvailable) => {}
                Err(error) => {
                    let cause = format!("{path} on broker {broker}: {}", java::exception(&error));
                    let text = format!("Failed to alter dir for {replica}");
                    let failure = Failure::new(format!("{text}: {cause}")).or_stock(|_| {
                        eprintln!("ERROR {cause}");
                        Failure::new(text)
                    });
                    return Err(failure.into());
                }
            }
        }
    }
    Ok(begun)
}
