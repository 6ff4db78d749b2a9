//! Settings of topics, brokers, loggers, groups and client metrics (KIP-226, KIP-339).

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{BrokerId, map_of, set_of};
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::alter_configs_request as whole;
use millrace_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
pub use millrace_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as ConfigEntry;
use millrace_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;

use super::shared_configs::{self, SharedConfigs};
use crate::{ClientError, ClusterClient, KafkaRequest};

/// Values of `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// What has settings (`ConfigResource.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    /// A topic.
    Topic = 2,
    /// A node by its id. The empty name stands for the defaults of all brokers.
    Broker = 4,
    /// The log levels of a node.
    BrokerLogger = 8,
    /// A subscription to the metrics of clients (KIP-714).
    ClientMetrics = 16,
    /// A group.
    Group = 32,
}

/// A topic's name, and new values of its settings. A setting without a value is deleted.
pub type TopicChanges<'a> = (&'a str, Vec<(&'a str, Option<&'a str>)>);

impl ClusterClient {
    /// All settings of a resource with their synonyms and documentation, by name.
    pub async fn describe_configs(
        &self,
        kind: ConfigKind,
        name: &str,
    ) -> Result<Vec<ConfigEntry>, ClientError> {
        let resources = vec![DescribeConfigsResource::new(kind as i8, name.to_owned(), None)];
        let request = DescribeConfigsRequest {
            resources,
            include_synonyms: true,
            include_documentation: true,
            ..Default::default()
        };
        let mut entries = Vec::new();
        for result in self.call_owner(kind, name, &request).await?.results {
            ClientError::check(result.error_code, result.error_message)?;
            entries.extend(result.configs);
        }
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(entries)
    }

    /// All settings of topics with their synonyms, by topic, in one request without retries. It
    /// leaves out the topics that fail; [`ClusterClient::describe_configs`] tells why.
    pub async fn try_describe_topic_configs(
        &self,
        names: &[&str],
    ) -> BTreeMap<String, SharedConfigs> {
        if names.is_empty() {
            return BTreeMap::new();
        }
        let resource = |name: &&str| {
            DescribeConfigsResource::new(ConfigKind::Topic as i8, (*name).to_owned(), None)
        };
        let resources = names.iter().map(resource).collect();
        let request =
            DescribeConfigsRequest { include_synonyms: true, ..shared_configs::request(resources) };
        let answer = Box::pin(self.call_controller(&request)).await.unwrap_or_default();
        let results = shared_configs::results(answer).into_iter();
        map_of(results.filter_map(|(name, configs)| Some((name, configs.ok()?))))
    }

    /// Changes settings of topics in one request without retries, and returns the topics for which
    /// that succeeded. For the others, [`ClusterClient::alter_configs`] tells why it failed.
    pub async fn try_alter_topic_configs(&self, topics: &[TopicChanges<'_>]) -> BTreeSet<String> {
        if topics.is_empty() {
            return BTreeSet::new();
        }
        let resources =
            topics.iter().map(|(name, changes)| altered(ConfigKind::Topic, name, changes));
        let request =
            IncrementalAlterConfigsRequest { resources: resources.collect(), ..Default::default() };
        let answer = Box::pin(self.call_controller(&request)).await.unwrap_or_default();
        let done = answer.responses.into_iter().filter(|result| result.error_code == 0);
        set_of(done.map(|result| result.resource_name))
    }

    /// Changes settings of a resource, all or none. A setting without a value is deleted.
    pub async fn alter_configs(
        &self,
        kind: ConfigKind,
        name: &str,
        changes: &[(&str, Option<&str>)],
    ) -> Result<(), ClientError> {
        let is_incremental = self.any_broker().await?.serves(ApiKey::IncrementalAlterConfigs);
        if let Some(source) = own_source(kind, name).filter(|_| !is_incremental) {
            return Box::pin(self.replace_configs(kind, name, source, changes)).await;
        }
        let resources = vec![altered(kind, name, changes)];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        // A broker checks a change of its own settings and forwards it. Kafka's controllers do not
        // forward.
        let answer = if kind == ConfigKind::Broker && self.is_at_controllers().await? {
            self.call_controller(&request).await?
        } else {
            self.call_owner(kind, name, &request).await?
        };
        answer
            .responses
            .into_iter()
            .try_for_each(|result| ClientError::check(result.error_code, result.error_message))
    }

    /// Asks whether [`ClusterClient::alter_configs`] would take these changes, and changes nothing.
    pub async fn validate_configs(
        &self,
        kind: ConfigKind,
        name: &str,
        changes: &[(&str, Option<&str>)],
    ) -> Result<(), ClientError> {
        let resources = vec![altered(kind, name, changes)];
        let request =
            IncrementalAlterConfigsRequest { resources, validate_only: true, ..Default::default() };
        let mut results = self.call_owner(kind, name, &request).await?.responses.into_iter();
        results.try_for_each(|result| ClientError::check(result.error_code, result.error_message))
    }

    /// Kafka before 2.3 only replaces all settings of a resource, so this writes the others back. A
    /// change by another client in between is lost, as with Kafka's tools of that time.
    async fn replace_configs(
        &self,
        kind: ConfigKind,
        name: &str,
        own_source: i8,
        changes: &[(&str, Option<&str>)],
    ) -> Result<(), ClientError> {
        let mut values = BTreeMap::new();
        for entry in self.describe_configs(kind, name).await? {
            if entry.config_source != own_source
                || changes.iter().any(|(key, _)| *key == entry.name)
            {
                continue;
            }
            let hidden = || {
                let name = &entry.name;
                ClientError::too_old(format!(
                    "a change that keeps the secret {name}; set it again too"
                ))
            };
            values.insert(entry.name.clone(), entry.value.clone().ok_or_else(hidden)?);
        }
        let set = changes.iter().filter_map(|&(key, value)| Some((key.into(), value?.into())));
        values.extend(set);
        let configs =
            values.into_iter().map(|(key, value)| whole::AlterableConfig::new(key, Some(value)));
        let resource = whole::AlterConfigsResource::new(kind as i8, name.into(), configs.collect());
        let request =
            whole::AlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut results = self.call_owner(kind, name, &request).await?.responses.into_iter();
        results.try_for_each(|result| ClientError::check(result.error_code, result.error_message))
    }

    /// The sorted names of the resources of a kind that have settings (KIP-1142).
    pub async fn list_config_resources(
        &self,
        kind: ConfigKind,
    ) -> Result<Vec<String>, ClientError> {
        let mut request = ListConfigResourcesRequest::default();
        // Version 0 has no filter and lists only client metrics.
        if self.version_of::<ListConfigResourcesRequest>().await? > 0 {
            request.resource_types.push(kind as i8);
        }
        let answer = self.call(&request).await?;
        ClientError::check(answer.error_code, None)?;
        let listed = answer
            .config_resources
            .into_iter()
            .filter(|resource| resource.resource_type == kind as i8);
        let mut names = Vec::from_iter(listed.map(|resource| resource.resource_name));
        names.sort();
        Ok(names)
    }

    /// Only a node itself knows its static settings and its loggers.
    async fn call_owner<R: KafkaRequest>(
        &self,
        kind: ConfigKind,
        name: &str,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        match (kind, name.parse()) {
            (ConfigKind::Broker | ConfigKind::BrokerLogger, Ok(id)) => {
                self.call_node(BrokerId(id), request).await
            }
            _ => self.call_controller(request).await,
        }
    }
}

fn altered(kind: ConfigKind, name: &str, changes: &[(&str, Option<&str>)]) -> AlterConfigsResource {
    let configs = changes.iter().map(|&(key, value)| {
        let operation = if value.is_some() { SET } else { DELETE };
        AlterableConfig::new(key.to_owned(), operation, value.map(str::to_owned))
    });
    AlterConfigsResource::new(kind as i8, name.to_owned(), configs.collect())
}

/// The `ConfigSource` of what is set on a topic or broker itself.
fn own_source(kind: ConfigKind, name: &str) -> Option<i8> {
    match kind {
        ConfigKind::Topic => Some(1),
        ConfigKind::Broker if name.is_empty() => Some(3),
        ConfigKind::Broker => Some(2),
        _ => None,
    }
}
