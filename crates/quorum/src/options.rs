//! What a node's part in the quorum depends on.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::Host;
use millrace_metadata::{ControllerRegistration, ScramUser};
use millrace_model::liveness::QuorumTimes;
use millrace_model::{ImageVersion, NodeAddress, Voter};
use millrace_rpc::PeerChannels;

use crate::error::ForwardError;

/// The quorum's directory within the metadata directory.
pub const METADATA_FOLDER: &str = "__millrace_metadata";

/// A file in [`METADATA_FOLDER`] by which a broker notes that this metadata is that of the only voter. It must go
/// when the metadata goes. So a start without metadata removes it.
pub const ONLY_VOTER_FILE: &str = "only-voter";

/// A file beside [`METADATA_FOLDER`], which says that this node has been in a cluster that had formed.
pub const JOINED_FILE: &str = "millrace.joined";

/// Everything that [`crate::Quorum::start`] needs; this node's identity is that of `channels`.
pub struct QuorumOptions {
    /// `controller.quorum.voters`, or the initial controllers of a formatted quorum.
    pub voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`: where to ask for the leader.
    pub bootstrap_servers: Vec<NodeAddress>,
    /// Whether `process.roles` holds `controller`.
    pub is_controller: bool,
    /// `controller.quorum.auto.join.enable`: this controller asks to become a voter.
    pub auto_join: bool,
    /// Where the others of the quorum reach this node: its controller listener, or the
    /// inter-broker listener of a node without one.
    pub place: NodeAddress,
    /// `metadata.log.dir`; the quorum keeps its files in `__millrace_metadata` within.
    pub metadata_dir: PathBuf,
    /// The usable directories of `log.dirs`. The node ends if a clone of the cluster has used one.
    pub log_dirs: Vec<PathBuf>,
    /// The machine.
    pub host: Host,
    /// Channels to the peers.
    pub channels: PeerChannels,
    /// The timeouts of elections and of calls between the members.
    pub times: QuorumTimes,
    /// When the quorum tidies up, and how long it waits at a start.
    pub timing: Timing,
    /// `broker.session.timeout.ms`, and at least four heartbeat intervals.
    pub session_timeout: Duration,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// Automatic preferred leaders; `None` where `auto.leader.rebalance.enable` is false.
    pub balance: Option<Balance>,
    /// The first records of a new cluster.
    pub bootstrap: Bootstrap,
    /// This controller's registration (KIP-919), written when it becomes the active one.
    pub registration: Option<ControllerRegistration>,
    /// Handles admin requests where the controller is active.
    pub forward: Arc<dyn ForwardHandler>,
}

/// What a cluster begins with; of no effect in one that exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bootstrap {
    /// Finalized features.
    pub features: Vec<(String, i16)>,
    /// Cluster-wide settings.
    pub settings: Vec<(String, String)>,
    /// The users of `format --add-scram`.
    pub users: Vec<ScramUser>,
    /// Whether the cluster needs its secret even without SCRAM users, because an authorizer must accept MQTT routes.
    pub needs_secret: bool,
}

/// When the quorum tidies up, and how long it waits at a start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// A checkpoint is made after this many entries.
    pub entries_per_checkpoint: u64,
    /// A checkpoint is also made after this many bytes of entries, or after as many as the last
    /// checkpoint has if that is more.
    pub bytes_per_checkpoint: u64,
    /// An observer that is silent for this long is no longer listed.
    pub observer_timeout: Duration,
    /// `millrace.quorum.start.wait.ms`: after its start a voter waits this long for the other voters, before it
    /// takes part in an election without them. One of them may have entries that this voter's disk has lost.
    pub start_wait: Duration,
    /// How often a voter syncs its counter and those of the other voters. A counter is on another voter's disk after
    /// two intervals, or after three by way of a third voter. The manual promises 20 seconds.
    pub counter_interval: Duration,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            entries_per_checkpoint: 5_000,
            bytes_per_checkpoint: 20 * 1024 * 1024,
            observer_timeout: Duration::from_secs(300),
            start_wait: Duration::from_secs(2),
            counter_interval: Duration::from_secs(5),
        }
    }
}

/// Automatic preferred-leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Balance {
    /// `leader.imbalance.check.interval.seconds`.
    pub interval: Duration,
    /// `leader.imbalance.per.broker.percentage`.
    pub percentage: u32,
}

/// A client's request on its way to the active controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forwarded {
    /// The API's number.
    pub api_key: i16,
    /// The version that `body` is in.
    pub api_version: i16,
    /// Who asks, for instance `User:ANONYMOUS`.
    pub principal: String,
    /// Whether the client has logged in with a delegation token.
    pub by_token: bool,
    /// The listener that the client reached.
    pub listener: String,
    /// Kafka's number of the connection's security protocol.
    pub security_protocol: i16,
    /// `client.id`.
    pub client_id: String,
    /// The client's address.
    pub client_address: String,
    /// The request without its header.
    pub body: Bytes,
    /// Within how many milliseconds the client wants its answer.
    pub deadline_ms: u64,
}

/// Answers forwarded requests on the node where the controller is active.
pub trait ForwardHandler: Send + Sync + 'static {
    /// The response without its header, and the version of the image that holds what was done.
    fn handle(
        &self,
        request: Forwarded,
    ) -> BoxFuture<'_, Result<(Bytes, ImageVersion), ForwardError>>;
}
