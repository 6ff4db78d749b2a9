//! `millrace broker drain`: cordons brokers, moves their replicas away, and unregisters them.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use millrace_client::ClientError;
use millrace_client::admin::configs::ConfigKind;
use millrace_command_support::failure::Failure;
use millrace_command_support::moves::survey;
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::messages::describe_moves_response::DescribeMovesResponse;
use millrace_protocol::moves::goal;

use super::run::{MoveArgs, Run};
use super::{brokers, hosted, job};
use crate::admin::join;
use crate::commands::reassign_partitions::plan::numbers;

const CORDONED: &str = "cordoned.log.dirs";

/// The `ConfigSource` of a dynamic setting of one broker.
const OWN_SOURCE: i8 = 2;

/// How often the command looks whether a broker has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a broker must be fenced to count as stopped. A stopping broker is fenced a moment
/// before its end, and would register again until then.
const FENCED_FOR: Duration = Duration::from_secs(1);

/// List brokers, or remove them from a cluster.
#[derive(Args, Debug)]
pub struct BrokerArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// List the brokers, with their address, state, replicas and leaders
    List(brokers::ListArgs),
    /// Move all replicas off brokers, and unregister each once it has stopped
    Drain {
        /// The brokers; they may be down
        #[arg(value_name = "ID", required = true, value_delimiter = ',')]
        ids: Vec<i32>,
        /// How long to wait for you to stop the drained brokers
        #[arg(long, value_name = "SECONDS", default_value_t = 60)]
        stop_timeout: u64,
        #[command(flatten)]
        options: MoveArgs,
    },
    /// Count the replicas on brokers, to check that the brokers can be removed
    Replicas(hosted::HostedArgs),
}

/// Runs `millrace broker`.
pub async fn run(args: BrokerArgs) -> Result<(), Failure> {
    match args.verb {
        Verb::List(args) => brokers::run(args).await,
        Verb::Drain { ids, stop_timeout, options } => drain(ids, stop_timeout, options).await,
        Verb::Replicas(args) => hosted::run(args).await,
    }
}

async fn drain(mut ids: Vec<i32>, stop_timeout: u64, options: MoveArgs) -> Result<(), Failure> {
    ids.sort_unstable();
    ids.dedup();
    let ids = survey::brokers(&ids);
    let mut run = Run::open(&format!("drain-{}", join(&ids, "-")), options).await?;
    if run.args.undo {
        return undo(&mut run, &ids).await;
    }
    let request =
        DescribeMovesRequest { goal: goal::DRAIN, brokers: numbers(&ids), ..Default::default() };
    let plan = job::describe(&run.cluster, &request).await?;
    check_known(&run, &plan, &ids)?;
    if !run.propose(&plan, Some(&format!("Drain broker {}?", join(&ids, " and "))))? {
        return Ok(());
    }
    cordon(&mut run, &ids).await?;
    // Topics may have been created between the plan and the cordon.
    let plan =
        if plan.moves.is_empty() { job::describe(&run.cluster, &request).await? } else { plan };
    run.carry_out(&request, plan).await?;
    run.finish()?;
    let mut gone = Vec::new();
    run.stop().or(retire(&run, ids, Duration::from_secs(stop_timeout), &mut gone)).await?;
    run.print_result(&gone);
    run.stop().verdict()
}

/// A broker that an earlier run has unregistered is no mistake.
fn check_known(run: &Run, plan: &DescribeMovesResponse, ids: &[BrokerId]) -> Result<(), Failure> {
    let known = Vec::from_iter(plan.brokers.iter().map(|broker| broker.broker_id));
    let is_first_run = run.file.notes.partitions.is_empty() && job::already_running(plan).is_none();
    match ids.iter().find(|id| is_first_run && !known.contains(&id.get())) {
        Some(id) => Err(Failure::new(format!(
            "The cluster has no broker {id}, only {}.",
            join(known, ", ")
        ))),
        None => Ok(()),
    }
}

async fn undo(run: &mut Run, ids: &[BrokerId]) -> Result<(), Failure> {
    let request = run.way_back();
    let plan = job::describe(&run.cluster, &request).await?;
    check_known(run, &plan, ids)?;
    if request.origins.is_empty() {
        let path = run.file.path().display();
        eprintln!(
            "WARN: {path} has no rollback plan for this cluster, so only the cordon is removed."
        );
    }
    if run.propose(&plan, Some("Undo the drain?"))? {
        for id in ids {
            set_cordon(run, *id, run.file.notes.cordons.get(&id.get()).map(String::as_str)).await?;
        }
        run.carry_out(&request, plan).await?;
        run.finish()?;
        run.print_result(&[]);
    }
    Ok(())
}

/// A broker may be unregistered at any time.
fn ignore_gone(error: ClientError) -> Result<(), ClientError> {
    if error.code() == Some(ErrorCode::BrokerIdNotRegistered) { Ok(()) } else { Err(error) }
}

/// Cordons the brokers as a whole. The state file keeps a cordon of single directories for `--undo`, if the broker
/// runs and so can tell it.
async fn cordon(run: &mut Run, ids: &[BrokerId]) -> Result<(), Failure> {
    let running = run.cluster.retry("the brokers", || run.cluster.node_ids()).await?;
    for id in ids {
        if running.contains(id)
            && let Ok(entries) =
                run.cluster.describe_configs(ConfigKind::Broker, &id.to_string()).await
            && let Some(entry) = entries.into_iter().find(|entry| entry.name == CORDONED)
            && let Some(paths) =
                entry.value.filter(|paths| paths != "*" && entry.config_source == OWN_SOURCE)
        {
            run.file.notes.cordons.insert(id.get(), paths);
            run.file.save()?;
        }
        set_cordon(run, *id, Some("*")).await?;
        run.args.output.line(format!(
            "Broker {id} is cordoned until it is unregistered, or you run the command with --undo."
        ));
    }
    Ok(())
}

async fn set_cordon(run: &Run, id: BrokerId, value: Option<&str>) -> Result<(), ClientError> {
    run.cluster.alter_broker(id, &[(CORDONED, value)]).await.or_else(ignore_gone)
}

/// Unregisters each of the empty brokers once it has stopped: a broker that runs would register again.
async fn retire(
    run: &Run,
    mut ids: Vec<BrokerId>,
    limit: Duration,
    gone: &mut Vec<BrokerId>,
) -> Result<(), ClientError> {
    let cluster = &run.cluster;
    let output = run.args.output;
    let began = Instant::now();
    for voter in
        cluster.describe_quorum().await?.voters.iter().filter(|voter| ids.contains(&voter.id))
    {
        output.note(format!(
            "Node {0} is also a controller; remove it from the quorum with `millrace quorum \
             remove-controller --controller-id {0}`.",
            voter.id
        ));
    }
    let live = || cluster.retry("the brokers", || cluster.node_ids());
    let running = live().await?;
    for id in ids.iter().filter(|id| running.contains(id) && !limit.is_zero()) {
        output
            .note(format!("Broker {id} is empty; stop it now. Waiting up to {limit:?} for that."));
    }
    while !ids.is_empty() {
        let running = live().await?;
        if ids.iter().all(|id| running.contains(id)) {
            if began.elapsed() >= limit {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        tokio::time::sleep(FENCED_FOR).await;
        let running = &running | &live().await?;
        for id in ids.extract_if(.., |id| !running.contains(id)) {
            cluster
                .retry("the controller", || cluster.unregister_broker(id))
                .await
                .or_else(ignore_gone)?;
            output.line(format!("Broker {id} is no longer registered."));
            gone.push(id);
        }
    }
    for id in ids {
        output.note(format!(
            "Broker {id} is empty but still running; stop it, and run the command again to \
             unregister it."
        ));
    }
    Ok(())
}
