//! The other nodes of the quorum: their addresses, and whether they are alive.
//!
//! A node is called at its configured address, or else at the one in the membership. `discovery`
//! replaces either by an address at which the node has answered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_host::Mutex;
use millrace_model::liveness::{QuorumTimes, Timeouts};
use millrace_model::{BrokerId, NodeAddress, map_of, set_of};
use millrace_rpc::{PeerChannels, PeerListener};
use tokio::sync::watch;

use crate::clocks::Clocks;
use crate::liveness::Liveness;
use crate::options::QuorumOptions;
use crate::sole_voter::OwnVoterCount;
use crate::types::{RaftId, StoredMembership};

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) me: RaftId,
    pub(crate) channels: PeerChannels,
    pub(crate) times: QuorumTimes,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) clocks: Arc<Clocks>,
    /// The address of each node that votes, as far as this node knows.
    pub(crate) voters: watch::Sender<BTreeMap<BrokerId, NodeAddress>>,
    /// New addresses that voters have announced, until `discovery` tries them.
    pub(crate) announced: watch::Sender<BTreeMap<RaftId, NodeAddress>>,
    pub(crate) voter_count: OwnVoterCount,
    /// Nodes whose address the configuration gives.
    configured: Arc<BTreeSet<BrokerId>>,
    book: Arc<Mutex<AddressBook>>,
}

#[derive(Default)]
struct AddressBook {
    in_use: BTreeMap<BrokerId, NodeAddress>,
    /// The membership's addresses as last seen. Only a change of one replaces the address in use.
    recorded: BTreeMap<RaftId, NodeAddress>,
    /// The voters of the membership; before there is one, those of the configuration.
    voters: BTreeSet<BrokerId>,
    /// A leader that is no voter yet in this node's log.
    new_leader: Option<BrokerId>,
}

impl Peers {
    pub(crate) fn new(options: &QuorumOptions) -> Peers {
        let channels = options.channels.clone();
        let identity = options.channels.identity();
        let timeouts = Timeouts::of_session(options.heartbeat_interval, options.session_timeout);
        let voters = set_of(options.voters.iter().map(|voter| voter.id));
        let peers = Peers {
            me: RaftId { node: identity.node, directory: identity.directory },
            channels,
            times: options.times,
            liveness: Arc::new(Liveness::new(options.host.clock.clone(), options.times, timeouts)),
            clocks: Arc::new(Clocks::new(identity.node, options.host.clock.clone())),
            voters: watch::Sender::default(),
            announced: watch::Sender::default(),
            voter_count: OwnVoterCount::default(),
            configured: Arc::new(voters.clone()),
            book: Arc::new(Mutex::new(AddressBook { voters, ..AddressBook::default() })),
        };
        options.voters.iter().for_each(|voter| peers.set_address(voter.id, &voter.place));
        peers.set_address(peers.me.node, &options.place);
        peers
    }

    /// The address at which this node calls `node`.
    pub(crate) fn address(&self, node: BrokerId) -> Option<NodeAddress> {
        self.book.lock().in_use.get(&node).cloned()
    }

    pub(crate) fn set_address(&self, node: BrokerId, place: &NodeAddress) {
        self.update(|book| {
            book.in_use.insert(node, place.clone());
            self.channels.set_address(node, PeerListener::Controller, &place.host, place.port);
        });
    }

    /// Sets a node's address, unless the configuration gives one.
    pub(crate) fn learn_address(&self, node: BrokerId, place: &NodeAddress) {
        if !self.configured.contains(&node) && place.port != 0 {
            self.set_address(node, place);
        }
    }

    /// Learns the address that the membership has for `id`, if that is new.
    pub(crate) fn learn_member(&self, id: RaftId, place: &NodeAddress) {
        let before = self.book.lock().recorded.insert(id, place.clone());
        if before.as_ref() != Some(place) {
            self.learn_address(id.node, place);
        }
    }

    pub(crate) fn learn_membership(&self, membership: &StoredMembership) {
        if membership.log_id().is_none() {
            return;
        }
        self.voter_count.note_membership(membership);
        self.update(|book| {
            // If a node had two directories, the address of the remaining one counts.
            let gone = book.recorded.keys().filter(|id| membership.get_node(id).is_none());
            let gone = set_of(gone.map(|id| id.node));
            book.recorded.retain(|id, _| !gone.contains(&id.node));
            book.voters = membership.voter_ids().map(|id| id.node).collect();
        });
        membership.nodes().for_each(|(id, place)| self.learn_member(*id, place));
    }

    /// Another node has named this leader.
    pub(crate) fn learn_leader(&self, node: BrokerId) {
        self.update(|book| book.new_leader = Some(node));
    }

    /// Every voter but this node.
    pub(crate) fn other_voters(&self) -> BTreeSet<BrokerId> {
        set_of(self.voters.borrow().keys().copied().filter(|node| *node != self.me.node))
    }

    fn update(&self, change: impl FnOnce(&mut AddressBook)) {
        let book = &mut *self.book.lock();
        change(book);
        book.new_leader.take_if(|leader| book.voters.contains(leader));
        let ids = book.voters.iter().chain(&book.new_leader);
        let now = map_of(ids.filter_map(|id| Some((*id, book.in_use.get(id)?.clone()))));
        self.voters.send_if_modified(|voters| std::mem::replace(voters, now) != *voters);
    }
}
