//! Finds and asks the coordinator of a group or of a transactional id.

use std::fmt;

use futures::future::BoxFuture;
use millrace_model::BrokerId;
use millrace_protocol::messages::find_coordinator_request::FindCoordinatorRequest;

use crate::{BrokerNode, ClientError, ClusterClient, Connection, KafkaRequest};

/// What a coordinator is responsible for.
#[derive(Clone, Copy)]
enum Key<'a> {
    Group(&'a str),
    Transaction(&'a str),
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Group(id) => write!(f, "group {id}"),
            Key::Transaction(id) => write!(f, "transactional id {id}"),
        }
    }
}

impl ClusterClient {
    /// The coordinator of a group and a connection to it; waits until there is one.
    pub async fn coordinator(&self, group: &str) -> Result<(BrokerNode, Connection), ClientError> {
        self.wait_for_coordinator(Key::Group(group)).await
    }

    /// Asks the coordinator of a group, and again after a retriable error. `code` finds the error
    /// code in an answer.
    pub async fn call_coordinator<R: KafkaRequest>(
        &self,
        group: &str,
        request: &R,
        max_version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<(BrokerNode, R::Response), ClientError> {
        self.call_by_key(Key::Group(group), request, max_version, code).await
    }

    /// Like [`ClusterClient::call_coordinator`], for a transactional id. Brokers create
    /// `__transaction_state` if it is missing.
    pub async fn call_transaction_coordinator<R: KafkaRequest>(
        &self,
        id: &str,
        request: &R,
        max_version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<(BrokerNode, R::Response), ClientError> {
        self.call_by_key(Key::Transaction(id), request, max_version, code).await
    }

    fn wait_for_coordinator<'a>(
        &'a self,
        key: Key<'a>,
    ) -> BoxFuture<'a, Result<(BrokerNode, Connection), ClientError>> {
        Box::pin(async move {
            self.retry_with(&self.retry_policy(&key.to_string()), || self.find_coordinator(key))
                .await
        })
    }

    async fn find_coordinator(
        &self,
        key: Key<'_>,
    ) -> Result<(BrokerNode, Connection), ClientError> {
        let (key_type, id) = match key {
            Key::Group(id) => (0, id),
            Key::Transaction(id) => (1, id),
        };
        let several = self.version_of::<FindCoordinatorRequest>().await? >= 4;
        let request = FindCoordinatorRequest {
            key: if several { String::new() } else { id.to_owned() },
            key_type,
            coordinator_keys: several.then(|| id.to_owned()).into_iter().collect(),
            ..Default::default()
        };
        let answer = self.call(&request).await?;
        let (code, message, id, host, port) = match answer.coordinators.into_iter().next() {
            Some(c) => (c.error_code, c.error_message, c.node_id, c.host, c.port),
            None => {
                (answer.error_code, answer.error_message, answer.node_id, answer.host, answer.port)
            }
        };
        ClientError::check(code, message)?;
        let node = BrokerNode {
            id: BrokerId(id),
            host,
            port: u16::try_from(port).unwrap_or(0),
            rack: None,
        };
        let connection = self.connect(&node).await?;
        Ok((node, connection))
    }

    async fn call_by_key<R: KafkaRequest>(
        &self,
        key: Key<'_>,
        request: &R,
        max_version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<(BrokerNode, R::Response), ClientError> {
        let attempt = || async {
            let (node, connection) = self.wait_for_coordinator(key).await?;
            let limit = self.request_timeout();
            let response = connection.call_up_to_version(request, max_version, limit).await?;
            ClientError::check(code(&response), None)?;
            Ok((node, response))
        };
        self.retry_with(&self.retry_policy(&key.to_string()), attempt).await
    }
}
