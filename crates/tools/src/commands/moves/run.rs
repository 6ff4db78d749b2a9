//! The options and the steps that a drain and a rebalance share.

use std::cell::OnceCell;
use std::path::PathBuf;

use clap::Args;
use millrace_client::ClusterClient;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::stop::Stop;
use millrace_model::BrokerId;
use millrace_protocol::messages::describe_moves_request::{DescribeMovesRequest, FormerReplicas};
use millrace_protocol::messages::describe_moves_response::DescribeMovesResponse;
use millrace_protocol::moves::{goal, state};
use serde_json::json;

use super::job::{self, Pace};
use super::report;
use super::state_file::{Origin, StateFile};
use crate::admin::confirm;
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
pub struct Run {
    /// The options of the command.
    pub args: MoveArgs,
    /// The client of the cluster.
    pub cluster: ClusterClient,
    /// The rollback plan.
    pub file: StateFile,
    /// Listens for signals from the first job on. Until then, a signal ends the process at once.
    stop: OnceCell<Stop>,
    changed: usize,
}

impl Run {
    /// Connects, and opens the state file.
    pub async fn open(name: &str, args: MoveArgs) -> Result<Run, Failure> {
        let cluster = args.bootstrap.cluster(name)?;
        // From here on the client asks one broker, which has applied each change that it has answered.
        let cluster_id = cluster.refresh(Some(&[]), false).await?.cluster_id.unwrap_or_default();
        let path =
            args.state_file.clone().unwrap_or_else(|| format!("millrace-{name}.json").into());
        let file = StateFile::open(path, cluster_id)?;
        Ok(Run { args, cluster, file, stop: OnceCell::new(), changed: 0 })
    }

    /// The request for the moves back to the replicas in the state file.
    pub fn way_back(&self) -> DescribeMovesRequest {
        let origins = self.file.notes.partitions.iter().map(|origin| {
            FormerReplicas::new(origin.topic.clone(), origin.partition, origin.replicas.clone())
        });
        DescribeMovesRequest {
            goal: goal::RESTORE,
            origins: origins.collect(),
            ..Default::default()
        }
    }

    /// Shows a plan, and returns whether to carry it out. The user must confirm only if there is a `question`.
    pub fn propose(
        &self,
        plan: &DescribeMovesResponse,
        question: Option<&str>,
    ) -> Result<bool, Failure> {
        if job::already_running(plan).is_some() {
            self.args.output.note(format!("The {} is already running.", plan.title));
            return Ok(!self.args.dry_run);
        }
        report::print(plan, self.args.output);
        if let Some(question) = question.filter(|_| !self.args.yes && !self.args.dry_run) {
            confirm(question, "Nothing was moved")?;
        }
        Ok(!self.args.dry_run)
    }

    /// Runs the plan for `request`, and further plans while the goal needs them. Makes the moves that can end, and then
    /// fails if there are others. Returns the last plan.
    pub async fn carry_out(
        &mut self,
        request: &DescribeMovesRequest,
        mut plan: DescribeMovesResponse,
    ) -> Result<DescribeMovesResponse, Failure> {
        loop {
            let id = self.cluster.host().random.uuid();
            let former_notes = self.file.notes.clone();
            if !plan.moves.is_empty() && !self.args.undo {
                let is_last = request.goal == goal::REBALANCE && !job::is_partial(&plan);
                self.note_origins(&plan, is_last.then(|| id.to_string()))?;
            }
            let stop = self.stop().clone();
            let started = job::start(&self.cluster, &plan, id, self.args.pace).await;
            // After any other failure the job may be running, so its rollback plan must stay.
            if started.as_ref().is_err_and(|error| error.code().is_some() && !error.is_retriable())
            {
                self.file.restore(former_notes)?;
            }
            if let Some(id) = started? {
                self.changed += job::wait(&self.cluster, &plan, id, &stop).await?;
            }
            stop.verdict()?;
            // Topics may have been created on a drained broker between the plan and the cordon.
            let has_run = !plan.moves.is_empty() || job::already_running(&plan).is_some();
            if !(job::is_partial(&plan) || (has_run && request.goal != goal::REBALANCE)) {
                refuse_if(!plan.obstacle.is_empty(), format!("{}.", plan.obstacle))?;
                return Ok(plan);
            }
            plan = job::describe(&self.cluster, request).await?;
        }
    }

    /// Adds the former replicas of the plan to the state file. The entries of an unfinished command stay, so that a rollback
    /// goes back to before that command. `last_job` is the id of the plan's job if the command ends with that job; the command
    /// then counts as finished once the job is complete, even if its terminal was closed.
    fn note_origins(
        &mut self,
        plan: &DescribeMovesResponse,
        last_job: Option<String>,
    ) -> Result<(), Failure> {
        let notes = &mut self.file.notes;
        let earlier = plan.jobs.iter().find(|known| known.job_id.to_string() == notes.job);
        let has_ended =
            !notes.job.is_empty() && earlier.is_none_or(|job| job.state == state::COMPLETE);
        if notes.finished || has_ended {
            notes.partitions.clear();
        }
        notes.job = last_job.unwrap_or_default();
        self.file.add(plan.moves.iter().map(|planned| Origin {
            topic: planned.topic.clone(),
            partition: planned.partition_index,
            replicas: planned.before.clone(),
        }))
    }

    /// The signals that cancel the job. A closed terminal ends only this process.
    pub fn stop(&self) -> &Stop {
        self.stop.get_or_init(Stop::on_signal)
    }

    /// Closes the state file after the last move.
    pub fn finish(&mut self) -> Result<(), Failure> {
        let changed = format!("Changed {} partition{}.", self.changed, plural(self.changed));
        if self.args.undo {
            self.args.output.line(changed);
            return self.file.remove();
        }
        self.file.finish()?;
        if self.changed > 0 && self.file.notes.partitions.is_empty() {
            self.args.output.line(changed);
        } else if self.changed > 0 {
            let path = self.file.path().display();
            self.args.output.line(format!("{changed} The rollback plan for --undo is in {path}."));
        }
        Ok(())
    }

    /// Prints the last document of `-o json`.
    pub fn print_result(&self, unregistered: &[BrokerId]) {
        self.args
            .output
            .json(&json!({"changed": self.changed, "unregistered": numbers(unregistered)}));
    }
}
