//! `millrace rebalance`: evens out the replicas, leaders and bytes of the brokers.

use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::moves::layout::{Layout, Move};

use super::job::Job;
pub use super::job::MoveArgs;
use super::planner;

/// Runs `millrace rebalance`.
pub async fn run(args: MoveArgs) -> Result<(), Failure> {
    let mut job = Job::open("rebalance", args).await?;
    let path = job.journal.path().display();
    refuse_if(
        job.args.undo && job.journal.notes.partitions.is_empty(),
        format!(
            "There is no rollback plan for this cluster in {path}; specify the right file with \
             --state-file."
        ),
    )?;
    let layout = job.survey().await?;
    let moves = if job.args.undo { job.way_back(&layout)? } else { plan(&layout)? };
    if job.propose(&layout, &moves, (!moves.is_empty()).then_some("Execute this plan?"))? {
        job.carry_out(&layout, moves).await?;
        job.finish()?;
        job.print_result(&[]);
    }
    Ok(())
}

/// Plans a rebalance, but not while a broker with replicas is down: if that broker is only
/// restarting, the plan would have to be taken back afterwards.
fn plan(layout: &Layout) -> Result<Vec<Move>, Failure> {
    match layout.loads().iter().find(|(id, load)| layout.is_down(**id) && load.replicas > 0) {
        Some((id, _)) => Err(Failure::new(format!(
            "Broker {id} is down; start it, or remove it with `millrace broker drain {id}`."
        ))),
        None => Ok(planner::rebalance(layout)),
    }
}
