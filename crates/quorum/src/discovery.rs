//! How a node finds the quorum when voters have been replaced or have moved.
//!
//! The leader calls every member, so a member searches only while it gets no calls. It asks the voters
//! of its log, the configured addresses and, if none of these answers, other observers. The question
//! carries its own address. An address replaces the one in use only after the right node has answered there.

use std::time::Duration;

use futures::future::join_all;
use millrace_host::log_limited;
use millrace_model::{NodeAddress, set_of};
use millrace_rpc::{ChannelPurpose, PeerChannel};

use crate::hello::{self, Hello};
use crate::member::Member;
use crate::peers::Peers;
use crate::types::{RaftId, StoredMembership};

/// How many observers one search asks. During an outage all nodes search at once.
const OBSERVERS_ASKED: usize = 3;

/// How often an address in the membership is tried while the node does not answer there.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Asks other nodes for the leader, and learns its address. Returns one answer for each node.
pub(crate) async fn search(member: &Member) -> Vec<Hello> {
    let peers = &member.peers;
    let membership = member.status.borrow().membership.clone();
    let mut hellos = ask(member, controllers(member, &membership), &membership).await;
    if hellos.is_empty() {
        hellos = ask(member, observers(member, &membership), &membership).await;
    }
    let voters = hellos.iter().filter(|hello| membership.voter_ids().any(|id| id == hello.id));
    let voters = voters.filter_map(|hello| Some((hello.id, hello.place.clone()?)));
    let leader = hello::newest_leader(&hellos).cloned();
    let found = set_of(voters.chain(leader.clone()));
    join_all(found.iter().map(|(id, place)| switch_if_silent(peers, *id, place))).await;
    if let Some((leader, _)) = leader {
        peers.learn_leader(leader.node);
    }
    hellos
}

/// Asks each other controller that the configuration names. Returns the answers, and the addresses that gave none.
pub(crate) async fn ask_configured(member: &Member) -> (Vec<Hello>, Vec<NodeAddress>) {
    let Member { peers, options, .. } = member;
    let voters = options.voters.iter().filter(|voter| voter.id != peers.me.node);
    let mut places = set_of(voters.map(|voter| &voter.place).chain(&options.bootstrap_servers));
    places.remove(&options.place);
    let asking = places
        .iter()
        .map(|at| hello::announce(member, peers.channels.channel_to_address(&at.host, at.port)));
    let answers = join_all(Vec::from_iter(asking)).await;
    let silent = places.iter().zip(&answers).filter(|(_, answer)| answer.is_none());
    let silent = silent.map(|(place, _)| NodeAddress::clone(place)).collect();
    (answers.into_iter().flatten().collect(), silent)
}

/// A channel to each address at which a controller may be.
fn controllers(member: &Member, membership: &StoredMembership) -> Vec<PeerChannel> {
    let Member { peers, options, .. } = member;
    let in_use = peers.voters.borrow().clone();
    let configured = options.voters.iter().filter(|voter| voter.id != peers.me.node);
    let configured = configured.map(|voter| &voter.place);
    let recorded = membership.voter_ids().filter(|id| *id != peers.me);
    let recorded = recorded.filter_map(|id| membership.get_node(&id));
    let mut places = set_of(configured.chain(recorded).chain(&options.bootstrap_servers));
    places.retain(|place| **place != options.place && !in_use.values().any(|used| used == *place));
    let voters = peers.other_voters().into_iter();
    let voters = voters.map(|node| peers.channels.channel(node, ChannelPurpose::Control));
    let others = places.iter().map(|at| peers.channels.channel_to_address(&at.host, at.port));
    voters.chain(others).collect()
}

/// Channels to a few observers, chosen at random.
fn observers(member: &Member, membership: &StoredMembership) -> Vec<PeerChannel> {
    let nodes = membership.membership().non_write_voter_ids().map(|id| id.node);
    let mut nodes = Vec::from_iter(nodes.filter(|node| *node != member.peers.me.node));
    while nodes.len() > OBSERVERS_ASKED {
        let dropped = member.host.random.range(0..nodes.len() as u64);
        nodes.swap_remove(usize::try_from(dropped).unwrap_or(0));
    }
    nodes.iter().map(|node| member.peers.channels.channel(*node, ChannelPurpose::Control)).collect()
}

async fn ask(member: &Member, channels: Vec<PeerChannel>, own: &StoredMembership) -> Vec<Hello> {
    let asking = channels.into_iter().map(|to| hello::announce(member, to));
    let mut hellos = Vec::from_iter(join_all(asking).await.into_iter().flatten());
    let me = member.peers.me;
    hellos.retain(|hello| hello.id != me && !is_of_another_quorum(hello, me, own));
    hellos.sort_by_key(|hello| hello.id);
    hellos.dedup_by_key(|hello| hello.id);
    hellos
}

/// Controllers that were all formatted again form a new quorum under the old cluster id. Its log must
/// not continue this node's. Directory ids are random, so two such quorums have no member in common.
fn is_of_another_quorum(hello: &Hello, me: RaftId, own: &StoredMembership) -> bool {
    let is_shared = |id: &RaftId| *id == me || own.get_node(id).is_some();
    let is_other =
        own.log_id().is_some() && !hello.members.is_empty() && !hello.members.iter().any(is_shared);
    if is_other {
        let node = hello.id.node;
        log_limited!(
            error,
            node,
            "node {node} is in a quorum that shares no member with this node's metadata; if that \
             quorum is the right one, start this node with an empty metadata directory. If node \
             {node} was formatted by mistake, format it again with --no-initial-controllers"
        );
    }
    is_other
}

/// Tries the addresses that voters announce and, from `kraft.version` 1 on, prefers the membership's
/// addresses to the configured ones. Runs until openraft stops.
pub(crate) async fn follow_addresses(mut member: Member) {
    let peers = member.peers.clone();
    let mut announced = peers.announced.subscribe();
    let mut images = member.images.clone();
    while let Some(status) = member.running_status() {
        let new = peers.announced.send_replace([].into());
        announced.mark_unchanged();
        join_all(new.iter().map(|(id, place)| switch_if_silent(&peers, *id, place))).await;
        let is_dynamic = member.is_dynamic();
        let mut moved = Vec::from_iter(status.membership.nodes().filter(|_| is_dynamic));
        moved.retain(|(id, place)| {
            id.node != peers.me.node && peers.address(id.node).is_some_and(|used| used != **place)
        });
        let switching = moved.iter().map(|(id, place)| switch(&peers, **id, place));
        join_all(Vec::from_iter(switching)).await;
        tokio::select! {
            biased;
            changed = member.status.changed() => if changed.is_err() { return },
            _ = announced.changed() => {}
            Ok(()) = images.changed(), if !is_dynamic => {}
            () = tokio::time::sleep(RETRY_INTERVAL), if !moved.is_empty() => {}
        }
    }
}

async fn switch_if_silent(peers: &Peers, id: RaftId, place: &NodeAddress) {
    match peers.address(id.node) {
        None => peers.learn_address(id.node, place),
        Some(used) if used == *place || id.node == peers.me.node => {}
        Some(_) => {
            let limit = peers.times.slow_probe_timeout();
            let answers = hello::ask_all(peers, [id.node].into_iter(), limit).await;
            if answers.is_empty() {
                switch(peers, id, place).await;
            }
        }
    }
}

/// Calls the node at `place` from now on, if it answers there.
async fn switch(peers: &Peers, id: RaftId, place: &NodeAddress) {
    if hello::ask_at(peers, id, place).await.is_some() {
        tracing::info!("node {} responds at a new address, {place}", id.node);
        peers.set_address(id.node, place);
    }
}
