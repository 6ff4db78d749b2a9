//! The addresses of this node's peers, and the channels to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::{Host, Mutex};
use millrace_model::BrokerId;

use crate::channel::{ChannelOptions, PeerAddress, PeerChannel};
use crate::dial::{Dial, PeerListener, Plaintext};
use crate::executor::TaskExecutor;
use crate::identity::{self, NodeIdentity};

/// The purpose of a connection. Each has a connection of its own, so that none delays another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChannelPurpose {
    /// Votes and entries of the metadata quorum.
    Raft,
    /// Broker sessions, requests to the controller, metadata snapshots.
    Control,
    /// New batches of partitions, from memory, on the lane of this number.
    Replication(usize),
    /// Requests to transaction coordinators, their markers, and relayed offset commits.
    Transactions,
    /// The state of share groups, their dead letters, claims of MQTT client ids, and the schema registry.
    Queues,
    /// Batches from disk for followers that lag.
    CatchUp,
    /// The probes of a leader, and the responses of its follower.
    Probe,
}

impl ChannelPurpose {
    fn listener(self) -> PeerListener {
        match self {
            ChannelPurpose::Raft | ChannelPurpose::Control => PeerListener::Controller,
            ChannelPurpose::Replication(_)
            | ChannelPurpose::Transactions
            | ChannelPurpose::Queues
            | ChannelPurpose::CatchUp
            | ChannelPurpose::Probe => PeerListener::Broker,
        }
    }
}

/// Channels to every peer; cheap to clone.
#[derive(Clone)]
pub struct PeerChannels(Arc<ChannelsInner>);

struct ChannelsInner {
    identity: NodeIdentity,
    host: Host,
    dial: Arc<dyn Dial>,
    peers: Mutex<KnownPeers>,
}

#[derive(Default)]
struct KnownPeers {
    addresses: BTreeMap<(BrokerId, PeerListener), PeerAddress>,
    channels: BTreeMap<(BrokerId, ChannelPurpose), PeerChannel>,
}

impl KnownPeers {
    /// The address for a purpose: that of its listener, or else of the only one.
    fn address(&self, node: BrokerId, purpose: ChannelPurpose) -> Option<PeerAddress> {
        let listeners = [purpose.listener(), PeerListener::Controller, PeerListener::Broker];
        listeners.into_iter().find_map(|listener| self.addresses.get(&(node, listener))).cloned()
    }
}

impl PeerChannels {
    /// No peers yet; connections are not authenticated.
    pub fn new(identity: NodeIdentity, host: Host) -> PeerChannels {
        PeerChannels::with_dial(identity, host, Arc::new(Plaintext))
    }

    /// No peers yet; `dial` authenticates each connection.
    pub fn with_dial(identity: NodeIdentity, host: Host, dial: Arc<dyn Dial>) -> PeerChannels {
        PeerChannels(Arc::new(ChannelsInner { identity, host, dial, peers: Mutex::default() }))
    }

    /// This node's identity.
    pub fn identity(&self) -> &NodeIdentity {
        &self.0.identity
    }

    /// Sets a peer's address. Connections to its former address are closed.
    pub fn set_address(&self, node: BrokerId, listener: PeerListener, host: &str, port: u16) {
        let address = PeerAddress { host: host.into(), port };
        let mut peers = self.0.peers.lock();
        peers.addresses.insert((node, listener), address);
        let from_node = peers.channels.range((node, ChannelPurpose::Raft)..);
        for (&(_, purpose), channel) in from_node.take_while(|((peer, _), _)| *peer == node) {
            channel.set_address(peers.address(node, purpose));
        }
    }

    /// The channel to a peer for one purpose. It connects at its first call; calls fail at once
    /// while the peer's address is not known.
    pub fn channel(&self, node: BrokerId, purpose: ChannelPurpose) -> PeerChannel {
        let mut peers = self.0.peers.lock();
        let address = peers.address(node, purpose);
        let new = || PeerChannel::new(self.options(Some(node), purpose), address);
        peers.channels.entry((node, purpose)).or_insert_with(new).clone()
    }

    /// Forgets the channel to a peer for one purpose. Its connection closes once its calls have ended
    /// and its clones are dropped.
    pub fn release(&self, node: BrokerId, purpose: ChannelPurpose) {
        self.0.peers.lock().channels.remove(&(node, purpose));
    }

    /// A new channel to an address whose node id is not known yet (bootstrap servers).
    pub fn channel_to_address(&self, host: &str, port: u16) -> PeerChannel {
        let address = PeerAddress { host: host.into(), port };
        PeerChannel::new(self.options(None, ChannelPurpose::Control), Some(address))
    }

    fn options(&self, node: Option<BrokerId>, purpose: ChannelPurpose) -> ChannelOptions {
        let host = &self.0.host;
        let listener = purpose.listener();
        let is_urgent = listener == PeerListener::Controller || purpose == ChannelPurpose::Probe;
        let tasks = if is_urgent { host.control.clone() } else { host.tasks.clone() };
        // The writer of a log directory sends a follower's acknowledgements.
        let is_portable = matches!(purpose, ChannelPurpose::Replication(_));
        ChannelOptions {
            network: host.network.clone(),
            dial: self.0.dial.clone(),
            executor: TaskExecutor { tasks, is_portable },
            headers: identity::headers(&self.0.identity, node),
            node,
            listener,
        }
    }
}
