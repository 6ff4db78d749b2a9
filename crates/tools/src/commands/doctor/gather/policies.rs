//! The topic policies, and the topics that violate them.

use millrace_client::ClientError;
use millrace_model::Operation;

use super::survey::{Subject, Survey};
use crate::commands::doctor::facts::{Facts, Quorum};

const SUBJECT: Subject = Subject::of_cluster("topic policies");

/// Asks the controller, which checks all topics.
pub async fn gather(survey: &Survey, facts: &mut Facts) {
    if matches!(facts.quorum, Quorum::Lost) || !survey.tries(Operation::Describe, SUBJECT) {
        return;
    }
    match survey.cluster.describe_policies(true).await {
        Ok(policies) => facts.policies = policies,
        Err(ClientError::NeedsMillrace { .. }) => {}
        Err(error) => survey.failed(SUBJECT, &error),
    }
}
