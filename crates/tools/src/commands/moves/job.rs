//! The options and the steps that a drain and a rebalance share.

use std::cell::OnceCell;
use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use millrace_client::ClusterClient;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::moves::layout::{Layout, Move};
use millrace_command_support::moves::survey;
use millrace_command_support::output::Output;
use millrace_command_support::stop::Stop;
use millrace_model::BrokerId;
use serde_json::json;
use tokio::signal::unix::SignalKind;

use super::journal::Journal;
use super::mover::{self, Pace};
use super::report;
use crate::admin::{confirm, partition_name};
use crate::commands::reassign_partitions::plan::{numbers, plural};

/// The options of a command that moves replicas.
#[derive(Args, Debug)]
pub struct MoveArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Only show the plan
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Move the replicas back to where they were before the command
    #[arg(long)]
    pub undo: bool,
    #[command(flatten)]
    pace: Pace,
    /// The file that stores the rollback plan [default: millrace-drain-ID.json or
    /// millrace-rebalance.json]
    #[arg(long, value_name = "FILE")]
    state_file: Option<PathBuf>,
    /// Text or JSON.
    #[command(flatten)]
    pub output: Output,
}

/// One run of a drain or a rebalance.
pub struct Job {
    /// The options of the command.
    pub args: MoveArgs,
    /// The client of the cluster.
    pub cluster: ClusterClient,
    /// The state file of the command.
    pub journal: Journal,
    /// Listens for signals from the first move on. Until then, a signal ends the process at once.
    stop: OnceCell<Stop>,
    moved: usize,
}

impl Job {
    /// Connects, and cleans up after a run that was killed.
    pub async fn open(name: &str, args: MoveArgs) -> Result<Job, Failure> {
        let cluster = args.bootstrap.cluster(name)?;
        // From here on the client asks one broker, which has applied each change that it has answered.
        let cluster_id = cluster.refresh(Some(&[]), false).await?.cluster_id.unwrap_or_default();
        let path =
            args.state_file.clone().unwrap_or_else(|| format!("millrace-{name}.json").into());
        let mut journal = Journal::open(path, cluster_id)?;
        if !args.dry_run {
            mover::clean_up(&cluster, &mut journal).await?;
        }
        Ok(Job { args, cluster, journal, stop: OnceCell::new(), moved: 0 })
    }

    /// The layout to plan from. Fails while another command moves partitions, and if topics are hidden.
    pub async fn survey(&self) -> Result<Layout, Failure> {
        if let Some(name) = self.cluster.list_reassignments().await?.keys().next() {
            return Err(Failure::new(format!(
                "{} is already being reassigned; wait until `millrace reassign-partitions --list` \
                 shows no reassignment, or cancel the reassignments. If the move waits for a \
                 broker that is gone, assign the partition to other brokers with `millrace \
                 reassign-partitions --execute --additional`.",
                partition_name(name)
            )));
        }
        let layout = self.cluster.retry("the brokers", || survey::whole(&self.cluster)).await?;
        let hidden = layout.hidden_topics;
        refuse_if(
            hidden > 0,
            format!(
                "This user may not describe {hidden} topic(s), so a plan would miss their \
                 replicas; grant the user Describe on all topics, including internal topics."
            ),
        )?;
        Ok(layout)
    }

    /// The moves that restore the replicas in the journal. Partitions whose replication factor has
    /// changed are left out.
    pub fn way_back(&mut self, layout: &Layout) -> Result<Vec<Move>, Failure> {
        self.journal.notes.finished = false;
        let moves = Vec::from_iter(self.journal.notes.partitions.iter().filter_map(|origin| {
            let name = (origin.topic.clone(), origin.partition);
            let to = survey::brokers(&origin.replicas);
            let now = layout.partitions.get(&name)?;
            (now.replicas != to && now.replicas.len() == to.len()).then(|| Move::of(&name, now, to))
        }));
        match moves.iter().flat_map(|planned| &planned.to).find(|id| layout.is_down(**id)) {
            Some(id) => {
                Err(Failure::new(format!("The rollback needs broker {id}; start it first.")))
            }
            None => Ok(moves),
        }
    }

    /// Shows a plan, and returns whether to carry it out. The user must confirm only if there is a
    /// `question`.
    pub fn propose(
        &self,
        layout: &Layout,
        moves: &[Move],
        question: Option<&str>,
    ) -> Result<bool, Failure> {
        report::print(layout, moves, self.args.output);
        if let Some(why) = obstacles(layout, moves) {
            eprintln!("WARN: {why}");
        }
        if let Some(question) = question.filter(|_| !self.args.yes && !self.args.dry_run) {
            confirm(question, "Nothing was moved")?;
        }
        Ok(!self.args.dry_run)
    }

    /// Makes the moves that can end, and then fails if there are others.
    pub async fn carry_out(
        &mut self,
        layout: &Layout,
        mut moves: Vec<Move>,
    ) -> Result<(), Failure> {
        let blocked = obstacles(layout, &moves);
        moves.retain(|planned| layout.obstacle(planned).is_none());
        self.moved += moves.len();
        let stop = self.stop().clone();
        let unelected =
            mover::run(&self.cluster, &mut self.journal, moves, self.args.pace, &stop).await?;
        self.moved -= unelected.iter().filter(|planned| planned.from == planned.to).count();
        if let Some(Move { partition, to, .. }) = unelected.first() {
            eprintln!(
                "WARN: The preferred leader of {} partition{} cannot lead now, for example broker {} \
                 of {}. That broker is slow or out of sync; run `millrace doctor`.",
                unelected.len(),
                plural(unelected.len()),
                to[0],
                partition_name(partition)
            );
        }
        if let Some(code) = stop.exit_code() {
            let text = "Stopped: no partition is moving, and no throttle is left. Run the command \
                        again to continue, or with --undo to roll back.";
            return Err(Failure::new(text).with_exit_code(code));
        }
        blocked.map(Failure::new).map_or(Ok(()), Err)
    }

    /// The signals that end the command in order.
    pub fn stop(&self) -> &Stop {
        self.stop.get_or_init(|| {
            let mut signals = vec![SignalKind::interrupt(), SignalKind::terminate()];
            // Under `nohup` the output is no terminal, and a hangup stays ignored.
            signals.extend(std::io::stderr().is_terminal().then(SignalKind::hangup));
            Stop::on(&signals)
        })
    }

    /// Closes the journal after the last move.
    pub fn finish(&mut self) -> Result<(), Failure> {
        let moved = format!("Changed {} partition{}.", self.moved, plural(self.moved));
        if self.args.undo {
            self.args.output.line(moved);
            return self.journal.remove();
        }
        self.journal.finish()?;
        if self.moved > 0 {
            let path = self.journal.path().display();
            self.args.output.line(format!("{moved} The rollback plan for --undo is in {path}."));
        }
        Ok(())
    }

    /// Prints the last document of `-o json`.
    pub fn print_result(&self, unregistered: &[BrokerId]) {
        self.args
            .output
            .json(&json!({"changed": self.moved, "unregistered": numbers(unregistered)}));
    }
}

fn obstacles(layout: &Layout, moves: &[Move]) -> Option<String> {
    let mut all = moves.iter().filter_map(|planned| layout.obstacle(planned));
    let first = all.next()?;
    let count = 1 + all.count();
    Some(format!("{count} partition{} cannot move: {first}.", plural(count)))
}
