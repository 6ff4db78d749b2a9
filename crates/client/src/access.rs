//! What a cluster tells an administrator about logins and rights.

use std::collections::BTreeMap;

use millrace_model::{BrokerId, Principal};
use millrace_protocol::messages::describe_acls_request::DescribeAclsRequest;
use millrace_protocol::messages::describe_acls_response::DescribeAclsResource;
use millrace_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millrace_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;

use crate::admin::DEFAULT_CONFIG_SOURCE;
use crate::{ClientError, ClusterClient};

const BROKER_RESOURCE_TYPE: i8 = 4;

/// Matches every value in a filter of ACLs.
const ANY: i8 = 1;

impl ClusterClient {
    /// All ACLs, by resource. Needs Describe on the cluster.
    pub async fn acls(&self) -> Result<Vec<DescribeAclsResource>, ClientError> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let answer = self.call(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        Ok(answer.resources)
    }

    /// The settings of a broker that are not at their default; `None` for a value that it hides.
    /// Needs DescribeConfigs on the cluster.
    pub async fn broker_settings(
        &self,
        id: BrokerId,
    ) -> Result<BTreeMap<String, Option<String>>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: BROKER_RESOURCE_TYPE,
            resource_name: id.to_string(),
            configuration_keys: None,
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let answer = self.broker(id).await?.call(&request, self.request_timeout()).await?;
        let mut settings = BTreeMap::new();
        for result in answer.results {
            ClientError::check(result.error_code, result.error_message)?;
            let given =
                result.configs.into_iter().filter(|c| c.config_source != DEFAULT_CONFIG_SOURCE);
            settings.extend(given.map(|config| (config.name, config.value)));
        }
        Ok(settings)
    }

    /// The owner of a delegation token, if the token exists and this client may describe it.
    pub async fn token_owner(&self, token_id: &str) -> Result<Option<Principal>, ClientError> {
        let answer = self
            .call(&DescribeDelegationTokenRequest { owners: None, ..Default::default() })
            .await?;
        ClientError::check(answer.error_code, None)?;
        let token = answer.tokens.iter().find(|token| token.token_id == token_id);
        Ok(token.map(|token| Principal::new(&token.principal_type, &token.principal_name)))
    }
}
