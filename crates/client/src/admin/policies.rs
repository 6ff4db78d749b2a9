//! Topic policies, by Millrace's own APIs.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use millrace_model::map_of;
use millrace_protocol::messages::alter_policy_request::{AlterPolicyRequest, WantedRule};
use millrace_protocol::messages::describe_policies_request::DescribePoliciesRequest;
use millrace_protocol::messages::describe_policies_response::DescribedPolicy;

use crate::{ClientError, ClusterClient};

/// The name and the value of each rule of a policy. `millrace_model::policy_rules` has the names.
pub type Rules = Vec<(String, String)>;

/// The rules of a described policy.
pub fn rules_of(policy: &DescribedPolicy) -> Rules {
    policy.rules.iter().map(|rule| (rule.name.clone(), rule.value.clone())).collect()
}

impl ClusterClient {
    /// All policies by name; if `checks_topics`, with their topics and violations. It makes one attempt.
    pub fn describe_policies(
        &self,
        checks_topics: bool,
    ) -> BoxFuture<'_, Result<Vec<DescribedPolicy>, ClientError>> {
        self.ask_for_policies(DescribePoliciesRequest { checks_topics, ..Default::default() })
    }

    /// The policies that cover a topic's name, with only their rules. Kafka and release 0.5.0 have none.
    pub async fn policies_of(&self, topic: &str) -> Result<Vec<DescribedPolicy>, ClientError> {
        let request = DescribePoliciesRequest { topic: Some(topic.into()), ..Default::default() };
        match self.retry("the controller", || self.ask_for_policies(request.clone())).await {
            Err(ClientError::NeedsMillrace { .. }) => Ok(Vec::new()),
            described => described,
        }
    }

    fn ask_for_policies(
        &self,
        request: DescribePoliciesRequest,
    ) -> BoxFuture<'_, Result<Vec<DescribedPolicy>, ClientError>> {
        Box::pin(async move {
            let answer = self.call_controller(&request).await?;
            ClientError::check(answer.error_code, answer.error_message)?;
            Ok(answer.policies)
        })
    }

    /// The rules of all policies, by name. Kafka and release 0.5.0 have none. It makes one attempt.
    pub async fn policy_rules(&self) -> Result<BTreeMap<String, Rules>, ClientError> {
        let policies = match self.describe_policies(false).await {
            Err(ClientError::NeedsMillrace { .. }) => Vec::new(),
            described => described?,
        };
        Ok(map_of(policies.iter().map(|policy| (policy.name.clone(), rules_of(policy)))))
    }

    /// Replaces the rules of a policy, or deletes the policy if `rules` is `None`.
    pub fn alter_policy<'a>(
        &'a self,
        name: &'a str,
        rules: Option<&'a Rules>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(self.retry("the controller", move || async move {
            let wanted = |(name, value): &(String, String)| WantedRule {
                name: name.into(),
                value: value.into(),
                ..Default::default()
            };
            let rules = rules.map(|rules| rules.iter().map(wanted).collect());
            let request = AlterPolicyRequest { name: name.to_owned(), rules, ..Default::default() };
            let answer = self.call_controller(&request).await?;
            ClientError::check(answer.error_code, answer.error_message)
        }))
    }
}
