//! The cluster as a client sees it: its brokers, its topics, and who leads what.

pub(crate) mod lanes;
mod metadata;
mod retry;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use millrace_host::{Budget, Host, Mutex};
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, Secret, TopicId};
use millrace_protocol::Message;
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};

use crate::connection::Dialer;
use crate::waits::{Retries, Wait, Waits};
use crate::{ClientError, Connection, KafkaRequest, ReadMemory, Security};

pub use metadata::{BrokerNode, PartitionMetadata, TopicMetadata};
pub use retry::{Refresh, RetryLimit, RetryPolicy};

/// The pause before a failed call is tried again.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The pause before a client that waits for brokers connects again.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// Most topics in one request. The settings of each take some kilobytes in an answer, and one call
/// has one time limit.
pub const MAX_TOPICS_PER_REQUEST: usize = 1_000;

/// Connections to a cluster, and its metadata as last seen; clones share both.
#[derive(Clone)]
pub struct ClusterClient(Arc<ClusterState>);

struct ClusterState {
    host: Host,
    bootstrap: Vec<BrokerNode>,
    client_id: String,
    security: Security,
    limit: Duration,
    cache: Mutex<MetadataCache>,
    waits: Waits,
    waits_for_brokers: AtomicBool,
    read_memory: OnceLock<ReadMemory>,
    lanes: [lanes::Lanes; 3],
}

#[derive(Default)]
struct MetadataCache {
    nodes: BTreeMap<BrokerId, BrokerNode>,
    controller: Option<BrokerId>,
    topics: BTreeMap<String, Arc<TopicMetadata>>,
    connections: BTreeMap<BrokerNode, Connection>,
    /// How often the metadata of a broker were wrong: the next request goes to another broker.
    stale_answers: usize,
    /// Whether the last request is counted in `stale_answers`. Several partitions may report the
    /// same stale answer, and counting each could lead back to the same broker.
    is_counted_stale: bool,
}

impl MetadataCache {
    fn remember(&mut self, mut seen: TopicMetadata) -> Arc<TopicMetadata> {
        if let Some(before) = self.topics.get(&seen.name) {
            seen.keep_newer_epochs(before);
        }
        let seen = Arc::new(seen);
        self.topics.insert(seen.name.clone(), seen.clone());
        seen
    }
}

/// Why a topic cannot be used yet.
#[derive(Debug, thiserror::Error)]
enum NotReady {
    #[error("{}", ClientError::of(ErrorCode::LeaderNotAvailable))]
    NoLeader(TopicMetadata),
    #[error(
        "{0}; brokers create it only with auto.create.topics.enable=true and a majority of the \
         controllers"
    )]
    NotCreated(ClientError),
    #[error("{0}")]
    Failed(ClientError),
}

impl NotReady {
    fn is_retriable(&self) -> bool {
        match self {
            NotReady::NoLeader(_) => true,
            NotReady::NotCreated(error) | NotReady::Failed(error) => error.is_retriable(),
        }
    }
}

impl ClusterClient {
    /// A cluster behind `bootstrap`, a list `host:port,host:port`; nothing is connected yet. A call
    /// to one broker may take `limit`.
    ///
    /// # Errors
    /// If an address is malformed.
    pub fn new(
        host: &Host,
        bootstrap: &str,
        client_id: &str,
        limit: Duration,
    ) -> Result<ClusterClient, ClientError> {
        ClusterClient::secured(host, bootstrap, client_id, limit, Security::default())
    }

    /// Like [`ClusterClient::new`], with TLS or a login on every connection.
    ///
    /// # Errors
    /// If an address is malformed.
    pub fn secured(
        host: &Host,
        bootstrap: &str,
        client_id: &str,
        limit: Duration,
        security: Security,
    ) -> Result<ClusterClient, ClientError> {
        let bootstrap = bootstrap
            .split(',')
            .map(str::trim)
            .filter(|address| !address.is_empty())
            .map(bootstrap_node)
            .collect::<Result<Vec<_>, _>>()?;
        if bootstrap.is_empty() {
            return Err(ClientError::Codec("no bootstrap server was given".to_owned()));
        }
        let client_id = client_id.to_owned();
        let host = host.clone();
        let waits = Waits::new(host.clock.clone());
        let cache = Mutex::default();
        let state = ClusterState {
            host,
            bootstrap,
            client_id,
            security,
            limit,
            cache,
            waits,
            waits_for_brokers: AtomicBool::new(false),
            read_memory: OnceLock::new(),
            lanes: Default::default(),
        };
        Ok(ClusterClient(Arc::new(state)))
    }

    /// A client like this one that shares nothing with it. Answers come in the order of the requests,
    /// so a call that may wait long would delay the others.
    #[must_use]
    pub fn with_own_connections(&self) -> ClusterClient {
        self.with_security(self.0.security.clone())
    }

    /// Like [`ClusterClient::with_own_connections`], but each connection shows an MQTT gateway's proof after its login.
    #[must_use]
    pub fn with_route_proof(&self, proof: Secret<Vec<u8>>) -> ClusterClient {
        let mut security = self.0.security.clone();
        security.route_proof = Some(Arc::new(proof));
        self.with_security(security)
    }

    pub(crate) fn route_proof(&self) -> Option<&[u8]> {
        Some(self.0.security.route_proof.as_ref()?.expose())
    }

    fn with_security(&self, security: Security) -> ClusterClient {
        let state = &self.0;
        ClusterClient(Arc::new(ClusterState {
            host: state.host.clone(),
            bootstrap: state.bootstrap.clone(),
            client_id: state.client_id.clone(),
            security,
            limit: state.limit,
            cache: Mutex::default(),
            waits: Waits::new(state.host.clock.clone()),
            waits_for_brokers: AtomicBool::new(false),
            read_memory: state.read_memory.clone(),
            lanes: Default::default(),
        }))
    }

    /// Gives the consumers of this client budgets. Only the first call counts.
    pub fn read_within(&self, memory: ReadMemory) {
        self.0.read_memory.get_or_init(|| memory);
    }

    pub(crate) fn read_memory(&self) -> Option<&ReadMemory> {
        self.0.read_memory.get()
    }

    fn cache(&self) -> std::sync::MutexGuard<'_, MetadataCache> {
        self.0.cache.lock()
    }

    /// The machine this client runs on.
    pub fn host(&self) -> &Host {
        &self.0.host
    }

    /// The `client.id` of its requests.
    pub fn client_id(&self) -> &str {
        &self.0.client_id
    }

    /// How this client secures its connections.
    pub fn security(&self) -> &Security {
        &self.0.security
    }

    /// The addresses that this client asks first; at least one.
    pub fn bootstrap(&self) -> &[BrokerNode] {
        &self.0.bootstrap
    }

    /// What this client has been waiting for longest.
    pub fn longest_wait(&self) -> Option<Wait> {
        self.0.waits.longest()
    }

    /// Shows the retries of one call in [`ClusterClient::longest_wait`].
    pub(crate) fn retries(&self) -> Retries {
        Retries::new(&self.0.waits)
    }

    /// How long one call to one broker may take.
    pub fn request_timeout(&self) -> Duration {
        self.0.limit
    }

    /// The brokers as last seen.
    pub fn nodes(&self) -> Vec<BrokerNode> {
        self.cache().nodes.values().cloned().collect()
    }

    /// The broker that the last metadata named as controller.
    pub fn controller(&self) -> Option<BrokerId> {
        self.cache().controller
    }

    /// A connection to this address, an existing one if it still lives.
    pub fn connect<'a>(
        &'a self,
        node: &'a BrokerNode,
    ) -> BoxFuture<'a, Result<Connection, ClientError>> {
        Box::pin(async move {
            let existing = self.cache().connections.get(node).cloned();
            if let Some(connection) = existing.filter(|connection| !connection.is_broken()) {
                return Ok(connection);
            }
            let connection = self.open_dedicated(node).await?;
            self.cache().connections.insert(node.clone(), connection.clone());
            Ok(connection)
        })
    }

    /// A connection for one caller alone. Answers come in the order of the requests, so a slow request on
    /// a shared connection would delay the others.
    pub(crate) async fn open_dedicated(
        &self,
        node: &BrokerNode,
    ) -> Result<Connection, ClientError> {
        self.open_within(node, None).await
    }

    /// A connection for one caller alone, whose answers wait for room in `answer_memory`.
    pub fn open_within<'a>(
        &'a self,
        node: &'a BrokerNode,
        answer_memory: Option<Arc<Budget>>,
    ) -> BoxFuture<'a, Result<Connection, ClientError>> {
        Box::pin(async move {
            let state = &self.0;
            let dialer = Dialer {
                answer_memory,
                host: state.host.clone(),
                host_name: node.host.clone(),
                port: node.port,
                client_id: state.client_id.clone(),
                security: state.security.clone(),
            };
            Connection::open(dialer, &state.waits, state.limit).await
        })
    }

    /// A connection to this broker.
    pub async fn broker(&self, id: BrokerId) -> Result<Connection, ClientError> {
        let node = self.cached_broker(id).ok_or_else(|| not_in_metadata(id))?;
        self.connect(&node).await
    }

    /// From now on, a call that reaches no broker tries again until the request timeout, as Kafka's
    /// clients do. It then fails with [`ClientError::Timeout`].
    pub fn wait_for_brokers(&self) {
        self.0.waits_for_brokers.store(true, Ordering::Relaxed);
    }

    /// A connection to any broker that answers: those in the metadata first, then the bootstrap list.
    pub fn any_broker(&self) -> BoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async move {
            if !self.0.waits_for_brokers.load(Ordering::Relaxed) {
                return self.connect_to_any().await;
            }
            let policy =
                RetryPolicy { pause: RECONNECT_BACKOFF, ..self.retry_policy("the connection") };
            match self.retry_with(&policy, || self.connect_to_any()).await {
                Err(error) if error.is_retriable() => {
                    let doing = format!("waiting for a broker: {error}");
                    Err(ClientError::Timeout { limit_ms: self.0.limit.as_millis(), doing })
                }
                outcome => outcome,
            }
        })
    }

    async fn connect_to_any(&self) -> Result<Connection, ClientError> {
        let mut candidates = self.nodes();
        if !candidates.is_empty() {
            let mut cache = self.cache();
            cache.is_counted_stale = false;
            let first = cache.stale_answers % candidates.len();
            candidates.rotate_left(first);
        }
        candidates.extend(self.0.bootstrap.iter().cloned());
        let mut last = None;
        for node in candidates {
            match self.connect(&node).await {
                Ok(connection) => return Ok(connection),
                // A refused login or certificate says more than a broker that is down.
                Err(_) if last.as_ref().is_some_and(ClientError::is_refusal) => {}
                Err(error) => last = Some(error),
            }
        }
        Err(last.expect("the bootstrap list is not empty"))
    }

    /// Any broker, or the controller if the brokers do not forward requests of this API.
    fn broker_for(&self, api_key: i16) -> BoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async move {
            let connection = self.any_broker().await?;
            if !ApiKey::try_from(api_key).is_ok_and(|api| connection.leaves_to_controller(api)) {
                return Ok(connection);
            }
            let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
            let answer = connection.call(&request, self.0.limit).await;
            if answer.is_err() {
                connection.check_missing_login().await?;
            }
            self.update_cache(&answer?);
            let id = self.controller().ok_or_else(|| ClientError::of(ErrorCode::NotController))?;
            self.broker(id).await
        })
    }

    /// Asks any broker, and another one if the first does not answer.
    pub async fn call<R: KafkaRequest>(&self, request: &R) -> Result<R::Response, ClientError> {
        let mut tries = self.nodes().len() + self.0.bootstrap.len();
        loop {
            let error = match self.broker_for(R::API_KEY).await {
                Ok(connection) => {
                    let lost = match connection.call(request, self.0.limit).await {
                        Err(lost @ ClientError::Network { .. }) => lost,
                        answer => return answer,
                    };
                    connection.check_missing_login().await?;
                    lost
                }
                Err(error) => error,
            };
            tries -= 1;
            if tries == 0 || !matches!(error, ClientError::Network { .. }) {
                return Err(error);
            }
        }
    }

    /// Asks for the metadata of these topics, or of all with `None`. Missing topics are created if `create`
    /// is true and the brokers allow it.
    pub async fn refresh(
        &self,
        topics: Option<&[&str]>,
        create: bool,
    ) -> Result<MetadataResponse, ClientError> {
        let topic = |name: &&str| MetadataRequestTopic {
            name: Some((*name).to_owned()),
            ..MetadataRequestTopic::default()
        };
        let request = MetadataRequest {
            topics: topics.map(|names| names.iter().map(topic).collect()),
            allow_auto_topic_creation: create,
            ..MetadataRequest::default()
        };
        self.refresh_by(&request).await
    }

    /// Sends the caller's Metadata request, and keeps the response as the client's metadata.
    pub fn refresh_by<'a>(
        &'a self,
        request: &'a MetadataRequest,
    ) -> BoxFuture<'a, Result<MetadataResponse, ClientError>> {
        Box::pin(async move {
            let answer = self.call(request).await?;
            self.update_cache(&answer);
            Ok(answer)
        })
    }

    fn update_cache(&self, answer: &MetadataResponse) {
        let mut known = self.cache();
        known.nodes = answer
            .brokers
            .iter()
            .map(|broker| {
                let id = BrokerId(broker.node_id);
                let port = u16::try_from(broker.port).unwrap_or(0);
                (id, BrokerNode { id, host: broker.host.clone(), port, rack: broker.rack.clone() })
            })
            .collect();
        known.controller = Some(BrokerId(answer.controller_id)).filter(|id| *id != BrokerId::NONE);
        for topic in &answer.topics {
            let Some(name) = &topic.name else { continue };
            if ClientError::check(topic.error_code, None).is_ok() {
                known.remember(topic_metadata(name, topic));
            } else {
                known.topics.remove(name);
            }
        }
    }

    /// Keeps a topic as the client's metadata.
    pub(crate) fn remember(&self, seen: TopicMetadata) -> Arc<TopicMetadata> {
        self.cache().remember(seen)
    }

    /// Drops the metadata of all topics, for a caller that works through very many.
    pub fn forget_topics(&self) {
        self.cache().topics.clear();
    }

    /// A topic as last seen.
    pub fn cached_topic(&self, name: &str) -> Option<Arc<TopicMetadata>> {
        self.cache().topics.get(name).cloned()
    }

    /// A broker's address as last seen.
    pub fn cached_broker(&self, id: BrokerId) -> Option<BrokerNode> {
        self.cache().nodes.get(&id).cloned()
    }

    /// A topic as last seen, or looked up now.
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicMetadata>, ClientError> {
        match self.cached_topic(name) {
            Some(topic) => Ok(topic),
            None => self.fetch_topic(name, false).await.map(Arc::new),
        }
    }

    /// A topic, looked up now.
    pub async fn fetch_topic(
        &self,
        name: &str,
        create: bool,
    ) -> Result<TopicMetadata, ClientError> {
        let answer = self.refresh(Some(&[name]), create).await?;
        let topic = answer.topics.first().ok_or_else(|| {
            ClientError::Codec("an answer to Metadata without the topic asked for".to_owned())
        })?;
        ClientError::check(topic.error_code, None)?;
        Ok(topic_metadata(name, topic))
    }

    /// Waits until a topic exists and every partition has a leader. After the request timeout it
    /// returns an existing topic even if leaders are missing.
    pub async fn wait_topic_ready(
        &self,
        name: &str,
        create: bool,
    ) -> Result<TopicMetadata, ClientError> {
        let policy = RetryPolicy {
            subject: Some(name),
            is_retriable: NotReady::is_retriable,
            pause: RETRY_BACKOFF,
            refresh: Refresh::Nothing,
            limit: RetryLimit::FromStart(self.0.limit),
        };
        match self.retry_with(&policy, || self.fetch_ready_topic(name, create)).await {
            Ok(topic) | Err(NotReady::NoLeader(topic)) => Ok(topic),
            Err(NotReady::NotCreated(error) | NotReady::Failed(error)) => Err(error),
        }
    }

    async fn fetch_ready_topic(&self, name: &str, create: bool) -> Result<TopicMetadata, NotReady> {
        let topic = self.fetch_topic(name, create).await.map_err(|error| match error.code() {
            Some(ErrorCode::UnknownTopicOrPartition) if create => NotReady::NotCreated(error),
            _ => NotReady::Failed(error),
        })?;
        let has_leaders = topic.partitions.iter().all(|partition| partition.leader.is_some());
        if has_leaders { Ok(topic) } else { Err(NotReady::NoLeader(topic)) }
    }

    /// A partition, and a connection to its leader; [`ErrorCode::LeaderNotAvailable`] if it has none.
    pub async fn partition_leader(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<(PartitionMetadata, Connection), ClientError> {
        let topic_metadata = self.topic(topic).await?;
        let found = topic_metadata.partition(partition).cloned();
        let found = found.ok_or_else(|| ClientError::of(ErrorCode::UnknownTopicOrPartition))?;
        let leader = found.leader.ok_or_else(|| ClientError::of(ErrorCode::LeaderNotAvailable))?;
        let connection = self.broker(leader).await?;
        Ok((found, connection))
    }

    /// Notes that a broker's metadata were wrong, for instance because it is cut off from the
    /// cluster: the next request goes to another broker.
    pub fn note_stale_metadata(&self) {
        let mut cache = self.cache();
        if !std::mem::replace(&mut cache.is_counted_stale, true) {
            cache.stale_answers += 1;
        }
    }

    /// The newest version of a request that some broker and this client share.
    pub async fn version_of<R: Message>(&self) -> Result<i16, ClientError> {
        self.any_broker().await?.version_of::<R>(i16::MAX)
    }
}

pub(crate) fn not_in_metadata(id: BrokerId) -> ClientError {
    let message = Some(format!("broker {id} is not in the metadata"));
    ClientError::Broker { code: ErrorCode::BrokerNotAvailable, message }
}

fn topic_metadata(name: &str, topic: &MetadataResponseTopic) -> TopicMetadata {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    let mut partitions: Vec<PartitionMetadata> = topic
        .partitions
        .iter()
        .map(|partition| PartitionMetadata {
            index: partition.partition_index,
            leader: Some(BrokerId(partition.leader_id)).filter(|id| *id != BrokerId::NONE),
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            replicas: ids(&partition.replica_nodes),
            isr: ids(&partition.isr_nodes),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.index);
    let id = TopicId(topic.topic_id);
    TopicMetadata { name: name.to_owned(), id, is_internal: topic.is_internal, partitions }
}

fn bootstrap_node(address: &str) -> Result<BrokerNode, ClientError> {
    let refuse = || {
        ClientError::Codec(format!(
            "Invalid url in bootstrap.servers: {address} (host:port wanted)"
        ))
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(refuse)?;
    // Kafka's clients ignore the name of a listener, as in `PLAINTEXT://kafka:9092`.
    let host = host.split_once("://").map_or(host, |(_, host)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let port = port.parse().map_err(|_| refuse())?;
    Ok(BrokerNode { id: BrokerId::NONE, host, port, rack: None })
}
