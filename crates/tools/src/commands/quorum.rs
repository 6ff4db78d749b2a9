//! `millrace quorum`: describes the metadata quorum and changes its voters, as
//! `kafka-metadata-quorum.sh` does.

mod voters;

use clap::{Args, Subcommand};
use millrace_client::{ClientError, QuorumInfo, QuorumReplica};
use millrace_command_support::connect::AnyBootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::recover::RecoverArgs;
use millrace_command_support::table::Table;
use millrace_model::{BrokerId, ErrorCode};
use serde_json::{Value, json};

/// Show the metadata quorum, add or remove controllers, or recover it.
#[derive(Args, Debug)]
pub struct QuorumArgs {
    #[command(flatten)]
    bootstrap: AnyBootstrap,
    #[command(flatten)]
    output: Output,
    #[command(subcommand)]
    command: QuorumCommand,
}

#[derive(Subcommand, Debug)]
enum QuorumCommand {
    /// Describe the quorum
    Describe(DescribeArgs),
    /// Add a running controller to the voters
    AddController(voters::AddArgs),
    /// Remove a controller from the voters; it becomes an observer
    RemoveController(voters::RemoveArgs),
    /// Make a stopped controller the only voter, after the loss of a majority or after its metadata
    /// was restored from a copy
    Recover(RecoverArgs),
}

impl QuorumArgs {
    /// The arguments of `recover`, if that is the command.
    pub(crate) fn recovery(&self) -> Option<(RecoverArgs, Output)> {
        match &self.command {
            QuorumCommand::Recover(args) => Some((args.clone(), self.output)),
            _ => None,
        }
    }
}

#[derive(Args, Debug)]
struct DescribeArgs {
    /// Show the leader, the voters and their lag
    #[arg(long)]
    status: bool,
    /// Show the state of each replica of the metadata log
    #[arg(long)]
    replication: bool,
    /// Print timestamps as the time that has passed since then
    #[arg(long)]
    human_readable: bool,
}

/// Runs `millrace quorum`.
pub async fn run(args: QuorumArgs) -> Result<(), Failure> {
    match &args.command {
        QuorumCommand::Describe(what) => describe(&args, what).await,
        QuorumCommand::AddController(add) => add.run(&args.bootstrap, args.output).await,
        QuorumCommand::RemoveController(remove) => remove.run(&args.bootstrap, args.output).await,
        QuorumCommand::Recover(_) => Err(Failure::new(
            "This binary cannot recover a quorum; run the node's millrace binary on the \
             controller's machine.",
        )),
    }
}

async fn describe(args: &QuorumArgs, describe: &DescribeArgs) -> Result<(), Failure> {
    describe.check().map_err(Failure::new)?;
    let cluster = args.bootstrap.cluster("quorum")?;
    let quorum = cluster.describe_quorum().await.map_err(|error| failure(&error))?;
    let now = cluster.host().clock.wall().get();
    if args.output.is_json() {
        args.output.json(&document(&quorum));
    } else if describe.status {
        print!("{}", status(&quorum));
    } else {
        print!("{}", replication(&quorum, describe.human_readable.then_some(now)));
    }
    Ok(())
}

/// The code for a quorum without a leader is one of partitions, and so is its usual text.
fn failure(error: &ClientError) -> Failure {
    match error {
        ClientError::Broker { code: ErrorCode::NotLeaderOrFollower, message, .. } => {
            let why = message.as_deref().filter(|why| !why.is_empty());
            let why = why.unwrap_or("no majority of the controllers answers");
            let class = "org.apache.kafka.common.errors.NotLeaderOrFollowerException";
            Failure::new(java::with_class(class, format!("The quorum has no leader: {why}.")))
        }
        error => Failure::new(java::exception(error)),
    }
}

impl DescribeArgs {
    fn check(&self) -> Result<(), &'static str> {
        match (self.status, self.replication) {
            (true, true) => Err(
                "Only one of --status or --replication should be specified with describe sub-command",
            ),
            (false, false) => {
                Err("One of --status or --replication must be specified with describe sub-command")
            }
            (true, _) if self.human_readable => {
                Err("The option --human-readable is only supported along with --replication")
            }
            _ => Ok(()),
        }
    }
}

fn document(quorum: &QuorumInfo) -> Value {
    let replica = |replica: &QuorumReplica| {
        json!({
            "id": replica.id.get(),
            "directoryId": replica.directory_id.to_string(),
            "endpoints": quorum.endpoints.get(&replica.id),
            "logEndOffset": replica.log_end_offset,
            "lastFetchTimestamp": replica.last_fetch_ms,
            "lastCaughtUpTimestamp": replica.last_caught_up_ms,
        })
    };
    json!({
        "clusterId": quorum.cluster_id,
        "leaderId": quorum.leader.get(),
        "leaderEpoch": quorum.leader_epoch,
        "highWatermark": quorum.high_watermark,
        "voters": Value::from_iter(quorum.voters.iter().map(replica)),
        "observers": Value::from_iter(quorum.observers.iter().map(replica)),
    })
}

fn status(quorum: &QuorumInfo) -> String {
    let leader = quorum.voters.iter().find(|voter| voter.id == quorum.leader);
    let leader_end = leader.map_or(0, |leader| leader.log_end_offset);
    let slowest = quorum.voters.iter().min_by_key(|voter| voter.log_end_offset);
    let lag = slowest.map_or(0, |voter| leader_end - voter.log_end_offset);
    let lag_ms = match (leader, slowest) {
        (Some(leader), Some(slowest))
            if slowest.last_caught_up_ms >= 0 && leader.id != slowest.id =>
        {
            (leader.last_caught_up_ms - slowest.last_caught_up_ms).max(0)
        }
        (Some(_), Some(slowest)) if slowest.last_caught_up_ms < 0 => -1,
        _ => 0,
    };
    let listed = |replicas: &[QuorumReplica]| {
        let each = replicas.iter().map(|replica| member(quorum, replica));
        format!("[{}]", each.collect::<Vec<_>>().join(", "))
    };
    format!(
        "ClusterId:              {}\nLeaderId:               {}\nLeaderEpoch:            {}\n\
         HighWatermark:          {}\nMaxFollowerLag:         {lag}\nMaxFollowerLagTimeMs:   {lag_ms}\n\
         CurrentVoters:          {}\nCurrentObservers:       {}\n",
        quorum.cluster_id,
        quorum.leader,
        quorum.leader_epoch,
        quorum.high_watermark,
        listed(&quorum.voters),
        listed(&quorum.observers),
    )
}

fn member(quorum: &QuorumInfo, replica: &QuorumReplica) -> String {
    let mut text = format!("{{\"id\": {}", replica.id);
    if !replica.directory_id.is_zero() {
        text += &format!(", \"directoryId\": \"{}\"", replica.directory_id);
    }
    if let Some(endpoints) = quorum.endpoints.get(&replica.id) {
        let quoted: Vec<String> = endpoints.iter().map(|e| format!("\"{e}\"")).collect();
        text += &format!(", \"endpoints\": [{}]", quoted.join(", "));
    }
    text + "}"
}

fn replication(quorum: &QuorumInfo, human_from: Option<i64>) -> String {
    let leader_end = quorum
        .voters
        .iter()
        .find(|voter| voter.id == quorum.leader)
        .map_or(0, |leader| leader.log_end_offset);
    let moment = |time_ms: i64| match human_from {
        Some(now) if time_ms >= 0 => format!("{} ms ago", (now - time_ms).max(0)),
        _ => time_ms.to_string(),
    };
    let headings = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    let mut table = Table::new(&headings);
    let mut add = |replica: &QuorumReplica, status: &str| {
        table.row([
            replica.id.to_string(),
            replica.directory_id.to_string(),
            replica.log_end_offset.to_string(),
            (leader_end - replica.log_end_offset).to_string(),
            moment(replica.last_fetch_ms),
            moment(replica.last_caught_up_ms),
            status.to_owned(),
        ]);
    };
    let is_leader = |id: BrokerId| id == quorum.leader;
    quorum.voters.iter().filter(|v| is_leader(v.id)).for_each(|voter| add(voter, "Leader"));
    quorum.voters.iter().filter(|v| !is_leader(v.id)).for_each(|voter| add(voter, "Follower"));
    quorum.observers.iter().for_each(|observer| add(observer, "Observer"));
    table.tabbed()
}
