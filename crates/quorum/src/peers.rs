//! The other nodes of the quorum: their addresses, and whether they are alive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::BrokerId;
use millrace_model::liveness::Timeouts;
use millrace_rpc::{PeerChannels, PeerListener};
use tokio::sync::watch;

use crate::liveness::Liveness;
use crate::options::{QuorumOptions, Voter};
use crate::types::{NodeAddress, RaftId};

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) me: RaftId,
    pub(crate) channels: PeerChannels,
    pub(crate) liveness: Arc<Liveness>,
    /// The address of each voter that this node knows of.
    pub(crate) voters: watch::Sender<BTreeMap<BrokerId, NodeAddress>>,
    /// Nodes whose address the configuration gives.
    configured: Arc<BTreeSet<BrokerId>>,
}

impl Peers {
    pub(crate) fn new(options: &QuorumOptions) -> Peers {
        let (channels, identity) = (options.channels.clone(), options.channels.identity());
        for Voter { id, place, .. } in &options.voters {
            channels.set_address(*id, PeerListener::Controller, &place.host, place.port);
        }
        let timeouts = Timeouts::of_session(options.heartbeat_interval, options.session_timeout);
        let voters = options.voters.iter().map(|voter| (voter.id, voter.place.clone()));
        Peers {
            me: RaftId { node: identity.node, directory: identity.directory },
            channels,
            liveness: Arc::new(Liveness::new(options.host.clock.clone(), timeouts)),
            voters: watch::Sender::new(voters.collect()),
            configured: Arc::new(options.voters.iter().map(|voter| voter.id).collect()),
        }
    }

    /// Sets a member's address, unless the configuration gives one.
    pub(crate) fn learn_address(&self, node: BrokerId, place: &NodeAddress) {
        if !self.configured.contains(&node) && place.port != 0 {
            self.channels.set_address(node, PeerListener::Controller, &place.host, place.port);
        }
    }

    /// Like [`Peers::learn_address`], for a voter.
    pub(crate) fn learn_voter(&self, node: BrokerId, place: &NodeAddress) {
        self.learn_address(node, place);
        if !self.configured.contains(&node) {
            self.voters.send_if_modified(|voters| {
                voters.insert(node, place.clone()).as_ref() != Some(place)
            });
        }
    }

    /// Every configured voter but this node.
    pub(crate) fn other_voters(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.configured.iter().copied().filter(|node| *node != self.me.node)
    }
}
