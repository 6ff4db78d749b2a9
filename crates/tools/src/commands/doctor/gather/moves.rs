//! The cluster's jobs, and what a rebalance would change.

use millrace_client::ClientError;
use millrace_model::Operation;
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::moves::goal;

use super::survey::{Subject, Survey};
use crate::commands::doctor::facts::{Facts, Quorum};

const SUBJECT: Subject = Subject::of_cluster("moves");

/// Asks the controller for its jobs. A plan costs a look at all partitions, so one is asked for only if `wants_plan`.
pub async fn gather(survey: &Survey, facts: &mut Facts, wants_plan: bool) {
    if matches!(facts.quorum, Quorum::Lost) || !survey.tries(Operation::Describe, SUBJECT) {
        return;
    }
    let request = DescribeMovesRequest::default();
    match survey.cluster.describe_moves(&request).await {
        Ok(status) => facts.jobs = Some(status),
        Err(ClientError::NeedsMillrace { .. }) => return,
        Err(error) => return survey.failed(SUBJECT, &error),
    }
    if wants_plan {
        // The controller refuses while a broker is down or partitions move. A rebalance is then no advice.
        let request = DescribeMovesRequest { goal: goal::REBALANCE, omits_moves: true, ..request };
        facts.rebalance = survey.cluster.describe_moves(&request).await.ok();
    }
}
