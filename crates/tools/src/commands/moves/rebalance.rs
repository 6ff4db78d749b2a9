//! `millrace rebalance`: evens out the replicas, leaders and disks of the brokers.

use millrace_command_support::failure::{Failure, refuse_if};
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::moves::goal;

use super::job;
pub use super::run::MoveArgs;
use super::run::Run;

/// Runs `millrace rebalance`.
pub async fn run(args: MoveArgs) -> Result<(), Failure> {
    let mut run = Run::open("rebalance", args).await?;
    let path = run.file.path().display();
    refuse_if(
        run.args.undo && run.file.notes.partitions.is_empty(),
        format!(
            "There is no rollback plan for this cluster in {path}; specify the right file with \
             --state-file."
        ),
    )?;
    let request = if run.args.undo {
        run.way_back()
    } else {
        DescribeMovesRequest { goal: goal::REBALANCE, ..Default::default() }
    };
    let plan = job::describe(&run.cluster, &request).await?;
    if run.propose(&plan, (!plan.moves.is_empty()).then_some("Execute this plan?"))? {
        run.carry_out(&request, plan).await?;
        run.finish()?;
        run.print_result(&[]);
    }
    Ok(())
}
