//! The state that the request handlers and tasks of one node share.

pub mod budgets;
pub mod deferred_batches;
pub mod fetch_sessions;
pub(crate) mod image_cache;
pub mod move_state;
pub mod slow_state;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_config::{Config, broker};
use millrace_coordinator_runtime::Coordinators;
use millrace_coordinator_runtime::producer_ids::ProducerIds;
use millrace_host::{Budget, Host, Tasks};
use millrace_metadata::{Broker, Image, Listener};
use millrace_model::{BrokerId, ImageVersion, Incarnation, Timestamp};
use millrace_partition::Partitions;
use millrace_quorum::{ControllerSession, Quorum};
use millrace_replication::Replicas;
use millrace_rpc::PeerChannels;
use millrace_storage::{ScrubStats, Store};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access::audit::Audit;
use crate::access::authorize::Authorizer;
use crate::access::quota::Quotas;
use crate::net::tls::NodeTls;
use crate::node::budgets::Budgets;
use crate::node::deferred_batches::DeferredBatches;
use crate::node::fetch_sessions::FetchSessionCache;
use crate::node::move_state::MoveState;
use crate::telemetry::client_metrics::ClientMetrics;
use crate::telemetry::metrics::Metrics;

/// Turns the question of another node into its answer.
pub type Answerer = Box<dyn Fn(&[u8]) -> Vec<u8> + Send + Sync>;

/// A running broker or controller.
pub struct Node {
    /// `node.id`.
    pub id: BrokerId,
    /// The cluster that the node belongs to.
    pub cluster_id: Arc<str>,
    /// This run of the process.
    pub incarnation: Incarnation,
    /// When this run began.
    pub started_at: millrace_model::Timestamp,
    /// Network, disk, time, randomness and tasks.
    pub host: Host,
    /// The metadata quorum: images, decisions, forwarding.
    pub quorum: Quorum,
    /// The parts that only a broker has; set once its logs are open.
    pub broker: OnceLock<BrokerServices>,
    /// Decides what clients may do.
    pub authorizer: Arc<Authorizer>,
    /// The log of denials, failed logins and administrative changes.
    pub audit: Arc<Audit>,
    /// The quotas of clients, and their usage.
    pub quotas: Arc<Quotas>,
    /// Counters for operators.
    pub metrics: Arc<Metrics>,
    /// The metrics that clients push.
    pub client_metrics: ClientMetrics,
    /// Answers the claims of client ids; set once the node has an MQTT gateway.
    pub mqtt_claims: OnceLock<Answerer>,
    /// The memory and the files that clients may take.
    pub budgets: Budgets,
    /// The batches that were deferred because a former leader may have lost their predecessors.
    pub deferred_batches: DeferredBatches,
    /// The progress of the running job, on the active controller.
    pub moves: MoveState,
    /// A permit for each thread that may work on a long answer.
    pub long_answers: tokio::sync::Semaphore,
    /// The keys and certificates of the node's listeners.
    pub tls: Arc<NodeTls>,
    /// The current settings.
    pub config: watch::Sender<Arc<Config>>,
    /// How far the node has come with its start and its stop.
    pub lifecycle: Lifecycle,
}

/// How far a node has come with its start and its stop.
#[derive(Default)]
pub struct Lifecycle {
    /// Whether clients are served.
    pub serving: watch::Sender<bool>,
    /// How many replicas have not been in sync since the start; `None` until clients are served.
    pub replicas_behind: watch::Sender<Option<usize>>,
    /// The replicas follow the image of this version; `None` before they get their first one.
    /// The metadata counts as fresh only up to this version (REPL-1).
    pub reconciled: watch::Sender<Option<ImageVersion>>,
    /// Why the node must stop, once it has failed.
    pub failed: watch::Sender<Option<String>>,
    /// Why the master keys could not be renewed last time.
    pub key_problem: watch::Sender<Option<String>>,
    /// Ends listeners and connections.
    pub closing: CancellationToken,
    /// Ends the tasks that follow the metadata.
    pub stopping: CancellationToken,
    /// The open connections.
    pub connections: TaskTracker,
}

/// The parts of a node that only a broker has.
pub struct BrokerServices {
    /// The logs.
    pub store: Store,
    /// The replicas.
    pub replicas: Replicas,
    /// Incremental fetch sessions.
    pub fetch_sessions: FetchSessionCache,
    /// The block of producer ids this broker hands out from.
    pub producer_ids: ProducerIds,
    /// The coordinators of groups and transactions.
    pub coordinators: Coordinators,
    /// The records of the partitions, wherever they lie.
    pub partitions: Arc<Partitions>,
    /// The share of cold records in the memory for answers (TIER-16).
    pub cold_memory: Arc<Budget>,
    /// A permit for each blocking thread that may check produced batches.
    pub batch_checks: Arc<tokio::sync::Semaphore>,
    /// The channels to other nodes.
    pub channels: PeerChannels,
    /// Held while an internal topic is being made.
    pub internal_topic_creation: tokio::sync::Mutex<()>,
    /// The session with the controller; set when the broker begins to register.
    pub session: Arc<OnceLock<Arc<ControllerSession>>>,
}

impl BrokerServices {
    /// The replicas with damaged batches, and those whose damage keeps their log closed.
    pub fn damaged_replicas(&self, scrubbed: &ScrubStats) -> u64 {
        scrubbed.damaged_logs + self.replicas.unusable_count() as u64
    }
}

impl Node {
    /// The newest metadata this node has applied.
    pub fn image(&self) -> Arc<Image> {
        self.quorum.image()
    }

    /// Waits until the replicas, coordinators and settings follow `image`, but at most for `limit`.
    pub(crate) async fn wait_until_in_force(&self, image: &Image, limit: Duration) {
        let wanted = image.version();
        let mut reconciled = self.lifecycle.reconciled.subscribe();
        let in_force = reconciled.wait_for(|version| version.is_none_or(|seen| seen >= wanted));
        let _ = tokio::time::timeout(limit, in_force).await;
    }

    /// The current settings: those that the node was started with, and dynamic changes.
    pub fn config(&self) -> Arc<Config> {
        self.config.borrow().clone()
    }

    /// When the newest loss of records was found that an operator has acknowledged for this broker.
    pub fn acknowledged_loss(&self) -> Timestamp {
        let settings = self.config().settings.at_image(&self.image(), Some(self.id));
        Timestamp(settings.get(broker::MILLRACE_ACKNOWLEDGED_LOSS))
    }

    /// The session with the controller; `None` until a broker begins to register.
    pub fn session(&self) -> Option<&Arc<ControllerSession>> {
        self.broker.get()?.session.get()
    }

    /// Runs an essential task on the reconciler's thread until the node stops. It waits while the
    /// reconciler works on an image.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_on(&self.host.reconciler, name, task);
    }

    /// Runs an essential task on `tasks` until the node stops.
    pub fn spawn_on(
        &self,
        tasks: &Tasks,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = self.lifecycle.stopping.clone().run_until_cancelled_owned(task);
        self.host.spawn_essential(tasks, name, task);
    }

    /// The parts that only a broker has. Listeners of controllers serve no API that needs them.
    ///
    /// # Panics
    /// On a node that is only a controller, and before its logs are open.
    pub fn broker(&self) -> &BrokerServices {
        self.broker
            .get()
            .expect("this API is served on listeners of brokers only, once the logs are open")
    }
}

/// A live broker as clients reach it through a listener.
pub fn endpoint<'a>(
    image: &'a Image,
    id: BrokerId,
    listener: &str,
) -> Option<(&'a Broker, &'a Listener)> {
    let broker = image.broker(id).filter(|broker| !broker.fenced)?;
    Some((broker, broker.listener(listener)?))
}
