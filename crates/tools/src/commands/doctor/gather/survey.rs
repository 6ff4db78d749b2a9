//! Calls to single brokers, without retries. A call that fails leaves a note, and the work goes on.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::configs::ConfigKind;
use millrace_client::admin::shared_configs;
use millrace_client::{BrokerNode, ClientError, ClusterClient, Connection, KafkaRequest};
use millrace_host::Mutex;
use millrace_model::{BrokerId, ErrorCode, Operation, map_of};
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;

use crate::commands::doctor::facts::Settings;

/// The most topics, groups or partitions in one request, so that its answer comes within the
/// timeout.
pub const BATCH: usize = 500;

/// What a call is for.
#[derive(Clone, Copy)]
pub struct Subject {
    /// What is not checked if the call fails.
    pub name: &'static str,
    /// The right that the call needs.
    pub right: &'static str,
}

impl Subject {
    /// A subject that needs Describe on the cluster.
    pub const fn of_cluster(name: &'static str) -> Subject {
        Subject { name, right: "Describe on the cluster" }
    }
}

/// The subject of the calls for settings.
pub const SETTINGS: Subject =
    Subject { name: "settings", right: "DescribeConfigs on cluster and topics" };

/// The subject of the calls for settings of share groups.
pub const DEAD_LETTERS: Subject =
    Subject { name: "dead letters", right: "DescribeConfigs on some share groups" };

/// What a survey leaves out. By default it leaves out nothing.
#[derive(Clone, Copy, Default)]
pub struct Restraint {
    /// Whether calls that the client's rights would refuse are left out, so that a survey that
    /// repeats does not fill the audit log.
    pub avoids_denials: bool,
    /// Whether partitions and groups are left out.
    pub skips_partitions: bool,
    /// The lag of a broker's groups is left out if it has more groups than this.
    pub max_groups: Option<usize>,
    /// Whether standard error is told before a survey of very many topics.
    pub announces_long_work: bool,
}

/// The brokers that answer, and notes of what could not be checked.
pub struct Survey {
    pub cluster: ClusterClient,
    pub restraint: Restraint,
    /// The bits of the operations on the cluster that the survey tries.
    operations: i32,
    answering: Mutex<BTreeMap<BrokerId, BrokerNode>>,
    unchecked: Mutex<BTreeMap<String, BTreeSet<&'static str>>>,
}

impl Survey {
    /// A survey that knows no broker yet.
    pub async fn new(cluster: ClusterClient, restraint: Restraint) -> Result<Survey, ClientError> {
        let mut operations = !0;
        if restraint.avoids_denials {
            let request = DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                ..Default::default()
            };
            operations = cluster.call(&request).await?.cluster_authorized_operations;
        }
        let answering = Mutex::default();
        Ok(Survey { cluster, restraint, operations, answering, unchecked: Mutex::default() })
    }

    /// Whether to send the calls that need an operation on the cluster. If not, it notes why.
    pub fn tries(&self, operation: Operation, subject: Subject) -> bool {
        let is_tried = self.operations & operation.bit() != 0;
        if !is_tried {
            self.denied(subject);
        }
        is_tried
    }

    /// Adds a broker that has answered.
    pub fn add(&self, node: BrokerNode) {
        self.answering.lock().insert(node.id, node);
    }

    /// A connection to a broker. A broker that takes none is not tried again, so a frozen broker
    /// does not cost a timeout for each call.
    pub async fn connect(&self, id: BrokerId, subject: Subject) -> Option<Connection> {
        let node = self.answering.lock().get(&id).cloned();
        if let Some(node) = node
            && let Ok(connection) = Box::pin(self.cluster.connect(&node)).await
        {
            return Some(connection);
        }
        self.answering.lock().remove(&id);
        self.skip(subject, format!("broker {id} does not answer"));
        None
    }

    /// Sends a request to a broker. If that fails, it notes why and returns `None`.
    pub async fn ask<R: KafkaRequest>(
        &self,
        id: BrokerId,
        subject: Subject,
        request: &R,
    ) -> Option<R::Response> {
        self.ask_up_to_version(id, subject, request, i16::MAX).await
    }

    /// Sends a request as [`Survey::ask`] does, in no version above `version`.
    pub async fn ask_up_to_version<R: KafkaRequest>(
        &self,
        id: BrokerId,
        subject: Subject,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let connection = self.connect(id, subject).await?;
        let limit = self.cluster.request_timeout();
        let answer = connection.call_up_to_version(request, version, limit).await;
        if let Err(error) = &answer {
            // On this connection the next answer would wait behind the missing one.
            connection.close();
            self.failed(subject, error);
        }
        answer.ok()
    }

    /// Some settings of topics, of groups, or of the asked broker.
    pub async fn settings(
        &self,
        id: BrokerId,
        kind: ConfigKind,
        names: &[String],
        keys: &[&str],
    ) -> BTreeMap<String, Settings> {
        let keys = Vec::from_iter(keys.iter().map(|key| (*key).to_owned()));
        let resource = |name| DescribeConfigsResource::new(kind as i8, name, Some(keys.clone()));
        let subject = if kind == ConfigKind::Group { DEAD_LETTERS } else { SETTINGS };
        let mut found = Vec::new();
        for batch in names.chunks(BATCH) {
            let mut request =
                shared_configs::request(batch.iter().cloned().map(resource).collect());
            // Only the synonyms show a value of the properties file that a dynamic setting overrides.
            request.include_synonyms = kind == ConfigKind::Broker;
            let Some(answer) = self.ask(id, subject, &request).await else { break };
            for (name, configs) in shared_configs::results(answer) {
                match configs {
                    Ok(configs) => found.push((name, Settings(configs))),
                    Err(error) => self.failed(subject, &error),
                }
            }
        }
        map_of(found)
    }

    /// Whether an error code is 0. Notes any other.
    pub fn is_ok(&self, subject: Subject, code: i16) -> bool {
        ClientError::check(code, None).inspect_err(|error| self.failed(subject, error)).is_ok()
    }

    /// Notes a failed call.
    pub fn failed(&self, subject: Subject, error: &ClientError) {
        match error.code() {
            Some(
                ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed,
            ) => self.denied(subject),
            // The topic or group was deleted meanwhile.
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound) => {}
            _ => self.skip(subject, error.to_string()),
        }
    }

    /// Notes a missing right.
    pub fn denied(&self, subject: Subject) {
        self.skip(subject, format!("this user lacks {}", subject.right));
    }

    /// Notes why a subject is not checked, or only in part.
    pub fn skip(&self, subject: Subject, reason: String) {
        self.unchecked.lock().entry(reason).or_default().insert(subject.name);
    }

    /// The subjects that were not checked, by reason.
    pub fn into_unchecked(self) -> BTreeMap<String, BTreeSet<&'static str>> {
        std::mem::take(&mut *self.unchecked.lock())
    }
}
