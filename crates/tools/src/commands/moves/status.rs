//! `millrace moves`: shows and cancels the cluster's job, and pauses the balancer.

use clap::{Args, Subcommand};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::moves::jobs;
use millrace_command_support::output::Output;
use millrace_model::ErrorCode;
use millrace_protocol::messages::alter_moves_request::AlterMovesRequest;
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::messages::describe_moves_response::DescribeMovesResponse;
use millrace_protocol::moves::action;

use super::job;

/// Show or cancel the moves that the cluster runs, or pause its balancer.
#[derive(Args, Debug)]
pub struct MovesArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Show the running job, the last jobs, and what the balancer waits for
    Status(Options),
    /// Cancel the running job; cancelling a job of the balancer pauses the balancer
    Cancel(Options),
    /// Keep the balancer from moving replicas, and cancel its job
    Pause(Options),
    /// Let the balancer move replicas again
    Resume(Options),
}

#[derive(Args, Debug)]
struct Options {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace moves`. Each verb prints the state that follows.
pub async fn run(args: MovesArgs) -> Result<(), Failure> {
    let (action, Options { bootstrap, output }) = match args.verb {
        Verb::Status(options) => (None, options),
        Verb::Cancel(options) => (Some(action::CANCEL), options),
        Verb::Pause(options) => (Some(action::PAUSE), options),
        Verb::Resume(options) => (Some(action::RESUME), options),
    };
    let cluster = bootstrap.cluster("moves")?;
    if let Some(action) = action {
        match cluster.alter_moves(&AlterMovesRequest { action, ..Default::default() }).await {
            Ok(_) if action == action::CANCEL => output.line("Cancelled the job."),
            Err(error) if error.code() != Some(ErrorCode::NoReassignmentInProgress) => {
                return Err(error.into());
            }
            _ => {}
        }
    }
    let status = job::describe(&cluster, &DescribeMovesRequest::default()).await?;
    output.print(text(&status), &jobs::document(&status));
    Ok(())
}

fn text(status: &DescribeMovesResponse) -> String {
    let mut lines =
        Vec::from_iter(jobs::running(status).is_none().then(|| "No job is running.".to_owned()));
    for job in status.jobs.iter().rev() {
        let when = match job.ended_time_ms {
            ..0 => "Now".to_owned(),
            ms => millrace_model::Timestamp(ms).to_utc().to_string(),
        };
        lines.push(format!("{when}: {}.", jobs::summary(job)));
        lines.extend((!job.reason.is_empty()).then(|| format!("  Reason: {}.", job.reason)));
    }
    lines.push(if status.is_paused {
        "The balancer is paused until you run `millrace moves resume`.".to_owned()
    } else {
        format!("The balancer's mode is {}.", status.balancer_mode)
    });
    lines.extend(
        (!status.balancer_note.is_empty()).then(|| format!("  Note: {}.", status.balancer_note)),
    );
    lines.join("\n")
}
