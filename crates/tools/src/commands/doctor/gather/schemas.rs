//! Asks the schema registry for its state.

use millrace_client::ClientError;
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{ErrorCode, Operation};
use serde_json::Value;

use super::survey::{Subject, Survey};
use crate::commands::doctor::facts::Facts;

const SUBJECT: Subject = Subject::of_cluster("the schema registry");

/// The registry's status or error. Without a leader of its topic it is not asked, since another check says that.
pub async fn gather(survey: &Survey, facts: &Facts) -> Value {
    let partition = facts.partitions.get(&(SCHEMAS.to_owned(), 0));
    if partition.is_none_or(|partition| partition.leader.is_none())
        || !survey.tries(Operation::Describe, SUBJECT)
    {
        return Value::Null;
    }
    let error = match survey.cluster.call_registry("GET", "/v1/status", b"").await {
        Ok(answer) if answer.status == 403 => {
            ClientError::Broker { code: ErrorCode::ClusterAuthorizationFailed, message: None }
        }
        Ok(answer) => {
            let mut status: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            if answer.status == 200 && status.is_object() {
                status["conflicts"] = conflicts(survey).await;
            }
            return status;
        }
        Err(ClientError::NeedsMillrace { .. }) => return Value::Null,
        Err(error) => error,
    };
    survey.failed(SUBJECT, &error);
    Value::Null
}

/// The versions of Millrace 0.4.0 whose ids can harm.
async fn conflicts(survey: &Survey) -> Value {
    match survey.cluster.call_registry("GET", "/v1/conflicts", b"").await {
        Ok(answer) => serde_json::from_slice(&answer.body).unwrap_or_default(),
        Err(error) => {
            survey.failed(SUBJECT, &error);
            Value::Null
        }
    }
}
