//! A running node: its parts, and the order in which they start and stop.
//!
//! 1. Directories are checked and listeners bound. A configuration that cannot work fails here.
//! 2. The node joins the metadata quorum.
//! 3. The logs are recovered. From now on other brokers are served.
//! 4. The broker registers. Clients are served once the controller has unfenced it.

mod assignments;
mod change_log;
mod controller_client;
mod directory_failures;
pub mod encryption;
mod erasures;
pub mod format;
mod forward;
mod health;
pub mod inspect;
mod log_settings;
mod logs;
mod may_stop;
mod only_voter;
mod quorum;
mod reconcile;
mod replaced_copies;
mod slowness;
mod start;
mod tiers;
mod token_expiry;
pub mod upgrade_gate;
mod watchers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_config::{broker, millis_or_zero};
use millrace_model::BrokerEpoch;
use millrace_quorum::ControllerSession;
use millrace_rpc::PeerServer;

use millrace_data_path::node::Node;

/// Why a node did not start, as one sentence for the operator.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);

/// How long a controlled shutdown may take before the broker stops without it. The controller needs
/// much less to move the leaderships.
const CONTROLLED_SHUTDOWN_LIMIT: Duration = Duration::from_secs(10);

/// How long a stopping or slow broker waits for its followers to copy what it acknowledged with acks=1. It
/// exceeds the default session, after which a dead follower leaves the ISR.
const FOLLOWERS_LIMIT: Duration = Duration::from_secs(5);

/// How long a stopping broker waits for a controller, beyond its heartbeat interval, if too few voters
/// run to elect one.
const CONTROLLER_LOSS_LIMIT: Duration = Duration::from_secs(2);

/// How long a stopping broker waits for logs that are being deleted. The next start would keep what is
/// left of them as stray directories, for the operator to remove.
const DELETION_LIMIT: Duration = Duration::from_secs(5);

/// How long a stopping broker waits for the answers to open requests.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);

/// A running node.
pub struct Broker {
    node: Arc<Node>,
    peers: Vec<PeerServer>,
    /// The port of each listener.
    ports: BTreeMap<String, u16>,
    http_port: Option<u16>,
}

impl Broker {
    /// The state that request handlers share.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// The port of a listener, also where the system chose it.
    pub fn port(&self, listener: &str) -> Option<u16> {
        self.ports.get(listener).copied()
    }

    /// The port of the HTTP listener, if there is one.
    pub fn http_port(&self) -> Option<u16> {
        self.http_port
    }

    /// Returns when clients are served; on a node that is only a controller, when it knows a
    /// leader of its quorum.
    ///
    /// # Errors
    /// If the node failed before.
    pub async fn ready(&self) -> Result<(), StartError> {
        let mut serving = self.node.lifecycle.serving.subscribe();
        tokio::select! {
            biased;
            error = self.wait() => Err(error),
            _ = serving.wait_for(|serving| *serving) => Ok(()),
        }
    }

    /// Returns when clients are served, and each replica that can catch up has been in sync since
    /// the start.
    pub async fn caught_up(&self) {
        let mut behind = self.node.lifecycle.replicas_behind.subscribe();
        behind.wait_for(|count| *count == Some(0)).await.expect("the node holds the sender");
    }

    /// What the node waits for while it is not [`ready`](Broker::ready).
    pub fn awaited(&self) -> String {
        health::awaited(&self.node)
    }

    /// Returns when the node has failed and must stop.
    pub async fn wait(&self) -> StartError {
        let mut failed = self.node.lifecycle.failed.subscribe();
        let why = failed.wait_for(Option::is_some).await.expect("the node holds the sender");
        StartError(why.clone().unwrap_or_default())
    }

    /// Asks the controller to move this broker's leaderships away. Gives up early if there can be no
    /// controller, as when all brokers stop together. A quorum whose disks stall is waited for.
    async fn transfer_leadership(&self, session: &ControllerSession) {
        let clock = &self.node.host.clock;
        if let Some(broker) = self.node.broker.get() {
            broker.replicas.prepare_hand_over(clock.now() + FOLLOWERS_LIMIT).await;
        }
        let interval =
            millis_or_zero(self.node.config().settings.get(broker::BROKER_HEARTBEAT_INTERVAL_MS));
        let limit = CONTROLLER_LOSS_LIMIT + interval;
        let no_controller = async {
            let mut expected_at = session.last_controller_contact();
            loop {
                tokio::time::sleep(CONTROLLER_LOSS_LIMIT / 10).await;
                if self.node.quorum.majority_runs().await {
                    expected_at = clock.now();
                } else if clock.now() - expected_at.max(session.last_controller_contact()) >= limit
                {
                    break;
                }
            }
        };
        let why = tokio::select! {
            biased;
            () = session.controlled_shutdown() => return,
            () = no_controller => "there is no controller",
            () = tokio::time::sleep(CONTROLLED_SHUTDOWN_LIMIT) => "the controller took too long",
        };
        tracing::warn!(
            why,
            "stopping before the controller has confirmed that this broker leads no partitions"
        );
    }

    /// Waits until no log is left of the partitions that the current image has taken from this broker.
    async fn finish_deletions(&self) {
        let Some(broker) = self.node.broker.get() else { return };
        let current = self.node.image().version();
        let mut reconciled = self.node.lifecycle.reconciled.subscribe();
        let _ =
            reconciled.wait_for(|version| version.is_none_or(|version| version >= current)).await;
        broker.replicas.wait_for_deletions().await;
    }

    /// Hands over this broker's leaderships, ends its connections, and closes its logs.
    pub async fn stop(self) {
        let lifecycle = &self.node.lifecycle;
        let epoch = self.node.session().and_then(|session| session.epoch());
        if let Some(session) = self.node.session()
            && epoch.is_some()
            && self.node.config().settings.get(broker::CONTROLLED_SHUTDOWN_ENABLE)
        {
            self.transfer_leadership(session).await;
        }
        // Another controller takes over before this one ends, so that no election is needed.
        self.node.quorum.resign().await;
        // Waiting group members get NOT_COORDINATOR and look for the new coordinator.
        if let Some(broker) = self.node.broker.get() {
            broker.coordinators.stop();
        }
        lifecycle.closing.cancel();
        lifecycle.connections.close();
        // Other nodes do not close their connections by themselves.
        for peers in &self.peers {
            peers.stop();
        }
        let _ = tokio::time::timeout(DRAIN_LIMIT, lifecycle.connections.wait()).await;
        let _ = tokio::time::timeout(DELETION_LIMIT, self.finish_deletions()).await;
        lifecycle.stopping.cancel();
        if let Some(broker) = self.node.broker.get() {
            broker.replicas.stop();
            if let Err(error) = broker.store.close(epoch.unwrap_or(BrokerEpoch(-1))).await {
                tracing::error!(%error, "cannot close the logs; the next start will recover them");
            }
        }
        self.node.quorum.stop().await;
    }
}
