//! `millrace broker drain`: cordons brokers, moves their replicas away, and unregisters them.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use millrace_client::ClientError;
use millrace_command_support::failure::Failure;
use millrace_command_support::moves::layout::{Layout, Move};
use millrace_command_support::moves::survey;
use millrace_model::{BrokerId, ErrorCode};

use super::job::{Job, MoveArgs};
use super::mover::ignore_gone;
use super::{brokers, hosted, planner};
use crate::admin::{join, partition_name};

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
    let mut job = Job::open(&format!("drain-{}", join(&ids, "-")), options).await?;
    let mut layout = job.survey().await?;
    // A broker that an earlier run has unregistered is no mistake.
    let is_first_run = job.journal.notes.partitions.is_empty();
    if let Some(id) = ids.iter().find(|id| is_first_run && !layout.brokers.contains_key(id)) {
        let known = join(layout.brokers.keys(), ", ");
        return Err(Failure::new(format!("The cluster has no broker {id}, only {known}.")));
    }
    if job.args.undo {
        return undo(&mut job, &layout, &ids).await;
    }
    let mut moves = plan(&layout, &ids)?;
    if !job.propose(&layout, &moves, Some(&format!("Drain broker {}?", join(&ids, " and "))))? {
        return Ok(());
    }
    cordon(&job, &ids, Some("*")).await?;
    // Topics may have been created between the survey and the cordon.
    loop {
        job.carry_out(&layout, moves).await?;
        // Two layouts of a million partitions need not be in memory at once.
        drop(layout);
        layout = job.survey().await?;
        moves = plan(&layout, &ids)?;
        if moves.is_empty() {
            break;
        }
    }
    job.finish()?;
    let mut gone = Vec::new();
    job.stop().or(retire(&job, &layout, ids, Duration::from_secs(stop_timeout), &mut gone)).await?;
    job.print_result(&gone);
    job.stop().verdict()
}

fn plan(layout: &Layout, ids: &[BrokerId]) -> Result<Vec<Move>, Failure> {
    planner::drain(layout, ids).map_err(|partition| {
        let name = partition_name(&partition);
        let factor = layout.partitions[&partition].replicas.len();
        Failure::new(format!(
            "Too few brokers would be left for {name} with its replication factor of {factor}; \
             add a broker first."
        ))
    })
}

async fn undo(job: &mut Job, layout: &Layout, ids: &[BrokerId]) -> Result<(), Failure> {
    if job.journal.notes.partitions.is_empty() {
        let path = job.journal.path().display();
        eprintln!(
            "WARN: {path} has no rollback plan for this cluster, so only the cordon is removed."
        );
    }
    let moves = job.way_back(layout)?;
    if job.propose(layout, &moves, Some("Undo the drain?"))? {
        cordon(job, ids, None).await?;
        job.carry_out(layout, moves).await?;
        job.finish()?;
        job.print_result(&[]);
    }
    Ok(())
}

async fn cordon(job: &Job, ids: &[BrokerId], directories: Option<&str>) -> Result<(), ClientError> {
    for id in ids {
        match job.cluster.alter_broker(*id, &[("cordoned.log.dirs", directories)]).await {
            Err(error) if error.code() == Some(ErrorCode::InvalidConfig) => eprintln!(
                "WARN: the controller is too old to cordon broker {id}; create no topics until \
                 that broker is unregistered."
            ),
            outcome => outcome.or_else(ignore_gone)?,
        }
    }
    Ok(())
}

/// Unregisters each of the empty brokers once it has stopped: a broker that runs would register again.
async fn retire(
    job: &Job,
    layout: &Layout,
    mut ids: Vec<BrokerId>,
    limit: Duration,
    gone: &mut Vec<BrokerId>,
) -> Result<(), ClientError> {
    let cluster = &job.cluster;
    let output = job.args.output;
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
    for id in ids.iter().filter(|id| !layout.is_down(**id) && !limit.is_zero()) {
        output
            .note(format!("Broker {id} is empty; stop it now. Waiting up to {limit:?} for that."));
    }
    let live = || cluster.retry("the brokers", || cluster.node_ids());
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
