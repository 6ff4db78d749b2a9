//! DescribePolicies (key 10007), version 0; Millrace's own. The active controller answers.
//!
//! The response has the topic policies by name. With `ChecksTopics`, each also has the number of its topics and
//! partitions, and its first violations. A violation of a rule about all topics together has an empty `Topic`.
//! This needs Describe on the cluster.
//!
//! With `Topic`, the response has only the rules of the policies that cover that name, whether or not the topic
//! exists. This needs only Describe on the topic, so a team can read its own rules.

use millrace_config::rules::TableRules;
use millrace_metadata::decide::{Violation, violations};
use millrace_metadata::{Image, Policy, Refusal};
use millrace_model::{Operation, ResourceKind};
use millrace_protocol::messages::describe_policies_request::DescribePoliciesRequest;
use millrace_protocol::messages::describe_policies_response::{
    DescribePoliciesResponse, DescribedPolicy, DescribedRule, DescribedViolation,
};

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// The violations of one policy that a response lists. It counts all of them.
const MAX_LISTED_VIOLATIONS: usize = 1_000;

/// Describes all topic policies, or those of one topic.
pub async fn handle(
    context: &Context,
    request: &DescribePoliciesRequest,
) -> Result<DescribePoliciesResponse, Refusal> {
    let image = context.node.image();
    let mut policies = if let Some(topic) = &request.topic {
        context.authorize(Operation::Describe, ResourceKind::Topic, topic).await?;
        Vec::from_iter(image.policies_of(topic).map(describe))
    } else {
        context.authorize_cluster(Operation::Describe).await?;
        let settings = context.node.config().settings.clone();
        let checks_topics = request.checks_topics;
        let describe_all = move || {
            let table = TableRules::new(&settings, &image);
            let described = image.policies().map(|policy| match checks_topics {
                true => with_topics(&image, &table, policy),
                false => describe(policy),
            });
            Vec::from_iter(described)
        };
        context.node.host.service.blocking(describe_all).await
    };
    policies.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(DescribePoliciesResponse { error_message: None, policies, ..Default::default() })
}

/// The response to a request that failed.
pub fn refuse(_request: &DescribePoliciesRequest, why: Refusal) -> DescribePoliciesResponse {
    let error_code = why.code.code();
    DescribePoliciesResponse { error_code, error_message: why.message, ..Default::default() }
}

fn describe(policy: &Policy) -> DescribedPolicy {
    let rules = policy.rules().iter().cloned().map(|(name, value)| DescribedRule {
        name,
        value,
        ..Default::default()
    });
    DescribedPolicy { name: policy.name().to_owned(), rules: rules.collect(), ..Default::default() }
}

fn with_topics(image: &Image, table: &TableRules<'_>, policy: &Policy) -> DescribedPolicy {
    let mut found = violations(image, table, policy);
    let first = found.by_ref().take(MAX_LISTED_VIOLATIONS);
    let listed = Vec::from_iter(first.map(|Violation { topic, rule, found }| DescribedViolation {
        topic,
        rule,
        found,
        ..Default::default()
    }));
    DescribedPolicy {
        topic_count: image.topics_under(policy).count() as i32,
        partition_count: image.partitions_under(policy) as i32,
        violation_count: (listed.len() + found.count()) as i32,
        violations: listed,
        ..describe(policy)
    }
}
