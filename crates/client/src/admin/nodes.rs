//! The nodes of a cluster, and which of them a request goes to.
//!
//! A client whose bootstrap addresses are listeners of controllers talks only to controllers
//! (KIP-919). It learns this from the APIs that the listener announces.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use millrace_protocol::messages::unregister_controller_request::UnregisterControllerRequest;

use super::configs::ConfigKind;
use crate::cluster::not_in_metadata;
use crate::{BrokerNode, ClientError, ClusterClient, Connection, KafkaRequest};

/// Values of `EndpointType`.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// A cluster, from DescribeCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The cluster id.
    pub id: String,
    /// The brokers by id, or the controllers if a controller was asked.
    pub nodes: Vec<BrokerNode>,
    /// The nodes that are fenced.
    pub fenced: BTreeSet<BrokerId>,
    /// A controller names the active controller here, and a broker names any broker.
    pub controller: BrokerId,
}

impl ClusterClient {
    /// Whether this client is connected to listeners of controllers.
    pub async fn is_at_controllers(&self) -> Result<bool, ClientError> {
        Ok(!self.any_broker().await?.versions().contains_key(&ApiKey::Metadata.code()))
    }

    /// The id and the live nodes of the cluster; on request also the fenced brokers (KIP-1073).
    pub fn describe_cluster(
        &self,
        include_fenced_brokers: bool,
    ) -> BoxFuture<'_, Result<ClusterDescription, ClientError>> {
        Box::pin(async move {
            let endpoint_type = if self.is_at_controllers().await? { CONTROLLERS } else { BROKERS };
            let request = DescribeClusterRequest {
                endpoint_type,
                include_fenced_brokers,
                ..Default::default()
            };
            let answer = self.call(&request).await?;
            ClientError::check(answer.error_code, answer.error_message)?;
            let fenced = answer.brokers.iter().filter(|node| node.is_fenced);
            let fenced = fenced.map(|node| BrokerId(node.broker_id)).collect();
            let mut nodes = Vec::from_iter(answer.brokers.into_iter().map(|node| BrokerNode {
                id: BrokerId(node.broker_id),
                host: node.host,
                port: u16::try_from(node.port).unwrap_or(0),
                rack: node.rack,
            }));
            nodes.sort();
            let controller = BrokerId(answer.controller_id);
            Ok(ClusterDescription { id: answer.cluster_id, nodes, fenced, controller })
        })
    }

    /// The ids of the live nodes.
    pub async fn node_ids(&self) -> Result<BTreeSet<BrokerId>, ClientError> {
        Ok(self.describe_cluster(false).await?.nodes.iter().map(|node| node.id).collect())
    }

    /// Changes settings of a broker as [`ClusterClient::alter_configs`] does. If the broker is down,
    /// another one takes the request, which Kafka's brokers refuse.
    pub async fn alter_broker(
        &self,
        id: BrokerId,
        changes: &[(&str, Option<&str>)],
    ) -> Result<(), ClientError> {
        match self.alter_configs(ConfigKind::Broker, &id.to_string(), changes).await {
            Err(error) if error.is_retriable() => {}
            outcome => return outcome,
        }
        let configs = changes.iter().map(|&(key, value)| {
            let set_or_delete = i8::from(value.is_none());
            AlterableConfig::new(key.to_owned(), set_or_delete, value.map(str::to_owned))
        });
        let resource =
            AlterConfigsResource::new(ConfigKind::Broker as i8, id.to_string(), configs.collect());
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut results = self.call_controller(&request).await?.responses.into_iter();
        results.try_for_each(|result| ClientError::check(result.error_code, result.error_message))
    }

    /// Removes the registration of a broker that is gone for good.
    pub async fn unregister_broker(&self, id: BrokerId) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest { broker_id: id.get(), ..Default::default() };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)
    }

    /// Removes the registration of a controller that is gone for good (KIP-1312).
    pub async fn unregister_controller(&self, id: BrokerId) -> Result<(), ClientError> {
        let request = UnregisterControllerRequest { controller_id: id.get(), ..Default::default() };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)
    }

    /// Asks any broker, which forwards what the controller decides. At listeners of controllers it
    /// asks the active controller, and waits until there is one.
    pub async fn call_controller<R: KafkaRequest>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        if !self.is_at_controllers().await? {
            return self.call(request).await;
        }
        self.active_controller().await?.call(request, self.request_timeout()).await
    }

    fn active_controller(&self) -> BoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(self.retry("the active controller", || async {
            let cluster = self.describe_cluster(false).await?;
            let active = cluster.nodes.iter().find(|node| node.id == cluster.controller);
            self.connect(active.ok_or_else(|| ClientError::of(ErrorCode::NotController))?).await
        }))
    }

    /// Asks one node; [`ErrorCode::BrokerNotAvailable`] if it is not among the live nodes.
    pub async fn call_node<R: KafkaRequest>(
        &self,
        id: BrokerId,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.connect_node(id).await?.call(request, self.request_timeout()).await
    }

    pub(super) async fn connect_node(&self, id: BrokerId) -> Result<Connection, ClientError> {
        let nodes = self.describe_cluster(false).await?.nodes;
        self.connect(nodes.iter().find(|node| node.id == id).ok_or_else(|| not_in_metadata(id))?)
            .await
    }
}
