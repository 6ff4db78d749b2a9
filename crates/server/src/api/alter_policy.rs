//! AlterPolicy (key 10008), version 0; Millrace's own. The active controller answers.
//!
//! The `Rules` replace all rules of the topic policy with this `Name`, and null deletes the policy.
//! `model/src/policy_rules.rs` has the names of the rules.

use millrace_config::rules::TableRules;
use millrace_metadata::decide::alter_policy;
use millrace_metadata::{Refusal, Rule};
use millrace_model::Operation;
use millrace_protocol::messages::alter_policy_request::{AlterPolicyRequest, WantedRule};
use millrace_protocol::messages::alter_policy_response::AlterPolicyResponse;

use super::{Context, decide};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

const TIMEOUT_MS: i32 = 30_000;

/// Sets or deletes a topic policy.
pub async fn handle(
    context: &Context,
    request: &AlterPolicyRequest,
) -> Result<AlterPolicyResponse, Refusal> {
    let name = request.name.clone();
    let rule = |rule: &WantedRule| (rule.name.clone(), rule.value.clone());
    let rules: Option<Vec<Rule>> = request.rules.as_ref().map(|all| all.iter().map(rule).collect());
    let change = match &rules {
        Some(rules) => format!("set the topic policy {name} to {rules:?}"),
        None => format!("deleted the topic policy {name}"),
    };
    let settings = context.node.config().settings.clone();
    decide(context, TIMEOUT_MS, move |image| {
        alter_policy(image, &TableRules::new(&settings, image), &name, rules.as_deref())
    })
    .await??;
    context.audit_cluster_change(Operation::Alter, change);
    Ok(AlterPolicyResponse { error_message: None, ..Default::default() })
}

/// The response to a request that failed.
pub fn refuse(_request: &AlterPolicyRequest, why: Refusal) -> AlterPolicyResponse {
    let error_code = why.code.code();
    AlterPolicyResponse { error_code, error_message: why.message, ..Default::default() }
}
