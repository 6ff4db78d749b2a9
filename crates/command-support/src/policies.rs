//! Topic policies as text and as JSON, for the commands and the console.

use millrace_protocol::messages::describe_policies_response::{
    DescribedPolicy, DescribedViolation,
};
use serde_json::{Value, json};

/// A violation in words, such as `shop.a has 1 replica(s), against the rule "min-replicas 3"`.
pub fn violation_text(violation: &DescribedViolation) -> String {
    let DescribedViolation { topic, rule, found, .. } = violation;
    let subject = if topic.is_empty() { "the policy" } else { topic };
    format!("{subject} has {found}, against the rule \"{rule}\"")
}

/// A policy whose topics were checked.
pub fn document(policy: &DescribedPolicy) -> Value {
    let rules = policy.rules.iter().map(|rule| json!({"name": rule.name, "value": rule.value}));
    let violations = policy.violations.iter().map(|violation| {
        let topic = Some(&violation.topic).filter(|topic| !topic.is_empty());
        json!({"topic": topic, "rule": violation.rule, "found": violation.found})
    });
    json!({
        "name": policy.name, "rules": Value::from_iter(rules), "topics": policy.topic_count,
        "partitions": policy.partition_count, "violation_count": policy.violation_count,
        "violations": Value::from_iter(violations),
    })
}
