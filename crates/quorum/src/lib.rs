//! The metadata quorum: the cluster's state, agreed on by openraft.
//!
//! - The log, the vote and checkpoints on disk: `log`, `checkpoint`; the state machine: `state_machine`.
//! - Calls between members: `network`, `raft_service`; becoming a member: `formation`; elections
//!   sooner than by timeout: `elections`.
//! - Changes of the members: `membership`; of the voters (KIP-853): `voters`, `own_voter`; finding
//!   voters that have changed: `discovery`.
//! - A node whose files are old or damaged: `open` and `repair` set them aside, `standing` and `survey` keep
//!   it from harming an election. A majority that is lost for good: `controller_loss`, `recover`.
//! - A node that has started from an older copy: `counters`, `counter_rounds`.
//! - A node with the disk of a clone of the cluster: `runs`, `clone_check`, `runs_watch`.
//! - Whether the leader and the controller are alive: `liveness`; probes: `hello`.
//! - The clock of a second node, which confirms that records have expired: `clocks`.
//! - The active controller, one task on the leader that decides: `controller`; what brokers ask of
//!   it: `controller_session` and `session_server`, `controller_requests` and `control_service`.
//!
//! Raft and the sessions run on the control thread. All work that grows with the metadata runs on the
//! metadata thread or its blocking threads: deciding, applying, snapshots, and freeing old images.
//!
//! openraft stays inside this crate: others see [`Quorum`], images and decisions.

mod checkpoint;
mod checkpoint_trigger;
mod clocks;
mod clone_check;
mod control_service;
mod control_wire;
mod controller;
mod controller_loss;
mod controller_registration;
mod controller_requests;
mod controller_session;
mod convert;
mod counter_rounds;
mod counters;
mod describe;
mod discovery;
mod elections;
mod erasure_reports;
mod error;
mod formation;
mod former_majority;
mod health_wire;
mod hello;
pub mod inspect;
mod liveness;
mod log;
mod lost_terms;
mod member;
mod membership;
mod metrics;
mod network;
mod open;
mod options;
mod own_voter;
mod peers;
mod quorum_status;
mod raft_service;
mod recover;
mod repair;
mod runs;
mod runs_watch;
mod sealing;
mod session_server;
mod sole_voter;
mod standing;
mod start;
mod state_machine;
mod survey;
mod tier_requests;
mod timers;
mod types;
mod voters;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Mutex, SecondClock};
use millrace_metadata::{Decision, Image, Sessions};
use millrace_model::{BrokerEpoch, BrokerId, ImageVersion, NodeAddress, Timestamp, limits, set_of};
use millrace_rpc::proto::control::control_server::ControlServer;
use millrace_rpc::proto::raft::raft_server::RaftServer;
use millrace_rpc::{ChannelPurpose, PeerChannel, PeerIdentity, Routes};
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::controller_loss::Outage;
pub use self::controller_session::{BrokerHealth, BrokerStatus, ControllerSession, Measure};
pub use self::convert::convert;
pub use self::describe::{QuorumDescription, ReplicaProgress};
pub use self::error::{ControllerRequestError, DecideError, ForwardError, QuorumError};
pub use self::metrics::{DecisionMetrics, QuorumMetrics};
pub use self::options::{
    Balance, Bootstrap, ForwardHandler, Forwarded, JOINED_FILE, METADATA_FOLDER, ONLY_VOTER_FILE,
    QuorumOptions, Timing,
};
pub use self::recover::Survivor;
pub use self::types::RaftId;
pub use self::voters::VoterChange;

use self::control_service::ControlService;
use self::controller::{ControllerEvent, ControllerHandle, DecisionResult, Priority, new_decision};
use self::log::LogStore;
use self::member::Member;
use self::raft_service::RaftService;
use self::state_machine::{Machine, Published};
use self::types::TypeConfig;

pub(crate) type Raft = openraft::Raft<TypeConfig, Machine>;

/// This node's part in the quorum; cheap to clone.
#[derive(Clone)]
pub struct Quorum(Arc<QuorumInner>);

pub(crate) struct QuorumInner {
    member: Member,
    log: LogStore,
    published: Published,
    /// `None` on a node without the controller role.
    controller: Option<ControllerHandle>,
    membership_change: Arc<tokio::sync::Mutex<()>>,
    contacts: Arc<describe::MemberContacts>,
    own_epoch: Mutex<Option<BrokerEpoch>>,
    decisions: Arc<DecisionMetrics>,
}

impl QuorumInner {
    fn images(&self) -> watch::Receiver<Arc<Image>> {
        self.published.images.subscribe()
    }

    fn is_active(&self) -> bool {
        self.controller.as_ref().is_some_and(|controller| controller.active.borrow().is_some())
    }

    fn identity(&self) -> PeerIdentity {
        let me = self.member.peers.channels.identity();
        PeerIdentity { node: me.node, directory: me.directory, incarnation: me.incarnation }
    }

    async fn decide<T: Send + 'static>(
        &self,
        priority: Priority,
        deadline: Instant,
        decide: impl FnMut(&Image, &mut Sessions, Duration) -> Decision<T> + Send + 'static,
    ) -> DecisionResult<T> {
        let controller = self.controller.as_ref().ok_or_else(|| self.member.not_controller())?;
        let (pending, answer) = new_decision(deadline, decide);
        let pending = self.decisions.measure(pending, &self.member.host.clock);
        let deciding = controller.ask(ControllerEvent::Decide(priority, pending), answer);
        let decided = tokio::time::timeout_at(deadline, deciding).await;
        decided.unwrap_or(Err(DecideError::Unconfirmed))
    }
}

impl Quorum {
    /// The services to mount on the listener for peers.
    pub fn routes(&self) -> Routes {
        let inner = &self.0;
        let limit = limits::MAX_PEER_MESSAGE_BYTES;
        let raft = RaftService::new(inner);
        let raft =
            RaftServer::new(raft).max_decoding_message_size(limit).max_encoding_message_size(limit);
        let control = ControlServer::new(ControlService(inner.clone()))
            .max_decoding_message_size(limit)
            .max_encoding_message_size(limit);
        Routes::new(raft).add_service(control)
    }

    /// The cluster's state as this node has applied it, image after image.
    pub fn images(&self) -> watch::Receiver<Arc<Image>> {
        self.0.images()
    }

    /// The addresses of the current voters, as this node learns them.
    pub fn voters(&self) -> watch::Receiver<BTreeMap<BrokerId, NodeAddress>> {
        self.0.member.peers.voters.subscribe()
    }

    /// The address at which the other members call this node.
    pub fn address(&self) -> &NodeAddress {
        &self.0.member.options.place
    }

    /// A channel to the listener at which the quorum calls a member.
    pub fn channel_to(&self, node: BrokerId) -> PeerChannel {
        self.0.member.peers.channels.channel(node, ChannelPurpose::Control)
    }

    /// The newest image.
    pub fn image(&self) -> Arc<Image> {
        self.0.published.images.borrow().clone()
    }

    /// The node that leads the quorum, as far as this one knows.
    pub fn leader(&self) -> Option<BrokerId> {
        self.0.member.status.borrow().leader.map(|leader| leader.node)
    }

    /// The newest leader epoch of the quorum that this node knows.
    pub fn epoch(&self) -> i32 {
        i32::try_from(self.0.member.status.borrow().term).unwrap_or(i32::MAX)
    }

    /// Whether this node is the active controller.
    pub fn is_active(&self) -> bool {
        self.0.is_active()
    }

    /// Whether this node is part of the quorum, as a voter or as a learner.
    pub fn is_member(&self) -> bool {
        self.0.member.status.borrow().is_member()
    }

    /// Whether this node is the only voter by its own metadata.
    pub fn is_only_voter(&self) -> bool {
        self.0.member.status.borrow().membership.voter_ids().eq([self.0.member.peers.me])
    }

    /// The folder with this node's metadata. A repair moves all its files away.
    pub fn folder(&self) -> PathBuf {
        self.0.member.options.metadata_dir.join(METADATA_FOLDER)
    }

    /// Whether this node votes, and no node id has two voters, as it has while a lost disk is replaced.
    pub fn is_complete(&self) -> bool {
        if self.0.member.standing.has_lost_metadata() {
            return false;
        }
        let status = self.0.member.status.borrow();
        let mut seen = BTreeSet::new();
        let mut voters = status.membership.voter_ids();
        status.is_voter() && voters.all(|voter| seen.insert(voter.node))
    }

    /// Takes a decision on the active controller, which must be this node; resolves when its
    /// records are committed and applied here. `decide` gets the image, the brokers' sessions and
    /// the time on their clock. It is called again if the image changed before its batch was applied.
    ///
    /// # Errors
    /// [`DecideError::NotController`] where nothing was done; [`DecideError::Unconfirmed`] where
    /// that is not known.
    pub async fn decide<T, F>(
        &self,
        deadline: Instant,
        decide: F,
    ) -> Result<(T, ImageVersion), DecideError>
    where
        T: Send + 'static,
        F: FnMut(&Image, &mut Sessions, Duration) -> Decision<T> + Send + 'static,
    {
        self.0.decide(Priority::Ordinary, deadline, decide).await
    }

    /// How long ago this node last heard from an active controller that a majority of the voters
    /// answers; before the first time, how long ago this node started. A controller that loses its
    /// majority still counts for the session timeout.
    pub fn time_since_controller(&self) -> Duration {
        self.0.member.peers.liveness.time_since_majority()
    }

    /// Whether this node has heard from an active controller with a majority within
    /// [`limits::CONTROLLER_LOST_AFTER`].
    pub fn has_controller(&self) -> bool {
        self.time_since_controller() < limits::CONTROLLER_LOST_AFTER
    }

    /// The clock that confirms this broker's time. Its session with the controller keeps it current.
    pub fn second_clock(&self) -> SecondClock {
        self.0.member.peers.clocks.second.clone()
    }

    /// The active controller's own time, as far as the clock of a broker on another node confirms it.
    pub fn confirmed_time(&self) -> Timestamp {
        let member = &self.0.member;
        let clock = &member.host.clock;
        let second = member.peers.clocks.second_time(member.peers.me.node, &member.images.borrow());
        second.confirm(clock.wall(), clock.now())
    }

    /// Asks the voters why no controller is active.
    pub async fn outage(&self) -> Outage {
        Outage::find(&self.0.member, &self.0.log).await
    }

    /// Probes `nodes`, and returns those that do not answer in time: by default half a second.
    pub async fn unreachable(&self, nodes: BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
        hello::unreachable(&self.0.member.peers, nodes).await
    }

    /// Whether the processes of a majority of the voters answer a probe. They do so also while their
    /// disks stall, so a controller can be expected back.
    pub async fn majority_runs(&self) -> bool {
        let membership = self.0.member.status.borrow().membership.clone();
        let voters: BTreeSet<BrokerId> = set_of(membership.voter_ids().map(|voter| voter.node));
        let count = voters.len();
        2 * (count - self.unreachable(voters).await.len()) > count
    }

    /// Resolves when this broker may use its logs, as far as clones of the cluster are concerned. If a clone has
    /// used one of its directories, [`Quorum::failed`] resolves instead.
    pub async fn wait_until_disks_are_own(&self) {
        let mut has_passed = self.0.member.clone_check.has_passed.subscribe();
        has_passed.wait_for(|passed| *passed).await.expect("this quorum holds the sender");
    }

    /// Stores in the files `millrace.runs` that this run opens the logs. Returns the run that the store is to
    /// write, and all runs of this node's store. On full disks the former is the newest stored run, or 0.
    pub async fn begin_store_run(&self) -> (u64, BTreeSet<u64>) {
        let member = self.0.member.clone();
        let adding = self.0.member.host.tasks.blocking(move || {
            let run = clone_check::present_run(&member.options);
            member.clone_check.add_store_run(&*member.host.disk, run, &member.options.log_dirs)
        });
        adding.await
    }

    /// Resolves when the quorum cannot go on here (a failed disk, metadata of a newer release); the
    /// process must stop then.
    pub async fn failed(&self) -> QuorumError {
        let mut status = self.0.member.status.clone();
        let stopped = status.wait_for(|status| status.stopped.is_some()).await;
        if self.0.member.standing.is_outdated() {
            return QuorumError::Stopped(survey::OUTDATED.to_owned());
        }
        if let Some(why) = self.0.member.clone_check.refusal.lock().clone() {
            return QuorumError::Stopped(why);
        }
        let why = stopped.ok().and_then(|status| status.stopped.clone());
        QuorumError::Stopped(why.unwrap_or_else(|| "it was dropped".to_owned()))
    }

    /// Hands the leadership of the quorum over, if this node has it and another voter can take it,
    /// and waits a moment for the new leader.
    pub async fn resign(&self) {
        let voters = self.0.member.status.borrow().membership.voter_ids().collect();
        elections::hand_over(&self.0.member, &voters).await;
    }

    /// Stops taking part; what was confirmed is durable already.
    pub async fn stop(&self) {
        self.0.log.stop_waiting();
        let raft = self.0.member.raft.clone();
        let stopping = self.0.member.host.control.spawn(async move { raft.shutdown().await });
        if let Ok(Err(error)) = stopping.await {
            tracing::debug!(%error, "the quorum stopped in a panic");
        }
    }
}
