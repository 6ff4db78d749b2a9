//! The state of the quorum, as DescribeQuorum tells it (KIP-595, KIP-836, KIP-853).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Mutex;
use millrace_model::{BrokerId, DirectoryId, NodeAddress, Timestamp, set_of};
use millrace_rpc::proto::control as wire;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::QuorumInner;
use crate::member::Member;
use crate::types::RaftId;
use crate::wire::{Malformed, decode_id, decode_place, encode_id, encode_place};

/// How often the leader notes which members are caught up; it also does so for each request.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// How far a member of the quorum has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// `node.id`.
    pub id: BrokerId,
    /// The member's metadata directory.
    pub directory: DirectoryId,
    /// Where the member listens for the quorum.
    pub place: NodeAddress,
    /// A voter, or an observer.
    pub voter: bool,
    /// The member's log end offset, -1 while it is not known.
    pub log_end: i64,
    /// When the member last answered; [`Timestamp::NONE`] if it never did.
    pub last_fetch: Timestamp,
    /// When the member last had everything the leader had.
    pub last_caught_up: Timestamp,
}

/// The quorum as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The leader; -1 where there is none.
    pub leader: BrokerId,
    /// The leader's term.
    pub epoch: i32,
    /// Entries below this offset are committed.
    pub high_watermark: i64,
    /// Voters first, then observers, by number.
    pub replicas: Vec<ReplicaProgress>,
}

/// When each member last answered, and when it was last caught up.
#[derive(Default)]
pub(crate) struct MemberContacts(Mutex<BTreeMap<RaftId, MemberContact>>);

struct MemberContact {
    fetch: Timestamp,
    caught_up: Timestamp,
    /// The last answer, or else when this leader first called the member.
    silent_since: Instant,
}

impl MemberContacts {
    fn get(&self, id: RaftId) -> (Timestamp, Timestamp) {
        let contacts = self.0.lock();
        contacts.get(&id).map_or((Timestamp::NONE, Timestamp::NONE), |at| (at.fetch, at.caught_up))
    }

    /// The members that have not answered this leader within the observer timeout.
    pub(crate) fn silent(&self, member: &Member) -> BTreeSet<RaftId> {
        self.refresh(member);
        let now = member.host.clock.now();
        let timeout = member.options.timing.observer_timeout;
        let contacts = self.0.lock();
        let silent = contacts.iter().filter(|(_, contact)| contact.silent_since + timeout < now);
        set_of(silent.map(|(id, _)| *id))
    }

    fn refresh(&self, member: &Member) {
        let metrics = member.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut contacts = self.0.lock();
        let (Some(replication), Some(heartbeat)) = (&metrics.replication, &metrics.heartbeat)
        else {
            contacts.clear();
            return;
        };
        let now = member.host.clock.now();
        let wall = member.host.clock.wall();
        contacts.retain(|id, _| heartbeat.contains_key(id));
        for (id, answered) in heartbeat {
            let never = Timestamp::NONE;
            let new = MemberContact { fetch: never, caught_up: never, silent_since: now };
            let MemberContact { fetch, caught_up, silent_since } =
                contacts.entry(*id).or_insert(new);
            let Some(ago) = answered.as_ref().map(|at| at.elapsed()) else { continue };
            *silent_since = now - ago;
            *fetch = (*fetch).max(wall_time_of(ago, wall));
            let matched = replication.get(id).copied().flatten().map(|id| id.index);
            if matched == metrics.last_log_index {
                *caught_up = *fetch;
            }
        }
    }
}

/// The wall-clock time that lies `ago` before `wall`.
fn wall_time_of(ago: Duration, wall: Timestamp) -> Timestamp {
    Timestamp(wall.get() - i64::try_from(ago.as_millis()).unwrap_or(i64::MAX))
}

/// Refreshes the contacts while this node leads; runs until openraft stops.
pub(crate) async fn track_members(mut member: Member, contacts: Arc<MemberContacts>) {
    while let Some(status) = member.running_status() {
        if status.leads().is_some() {
            contacts.refresh(&member);
            tokio::time::sleep(REFRESH_INTERVAL).await;
        } else {
            contacts.0.lock().clear();
            if member.status.changed().await.is_err() {
                return;
            }
        }
    }
}

/// The state of the quorum, if this node leads.
pub(crate) fn local(inner: &QuorumInner) -> Option<wire::DescribeReply> {
    let term = inner.member.status.borrow().leads()?;
    let mut unlisted = inner.contacts.silent(&inner.member);
    let metrics = inner.member.raft.metrics();
    let metrics = metrics.borrow_watched();
    let replication = metrics.replication.as_ref()?;
    // A change counts once both its steps are committed: before, it must not be relied upon.
    let membership = &metrics.committed_membership_config;
    let voters = membership.membership().get_joint_config().first()?;
    let wall = inner.member.host.clock.wall();
    let progress = |(id, place): (&RaftId, &NodeAddress)| {
        let (matched, (fetch, caught_up)) = if *id == inner.member.peers.me {
            (metrics.last_log_index, (wall, wall))
        } else {
            (replication.get(id).copied().flatten().map(|id| id.index), inner.contacts.get(*id))
        };
        wire::ReplicaProgress {
            id: Some(encode_id(id)),
            place: Some(encode_place(place)),
            voter: voters.contains(id),
            log_end: matched.map_or(-1, offset_after),
            last_fetch_ms: fetch.get(),
            last_caught_up_ms: caught_up.get(),
        }
    };
    unlisted.retain(|id| !voters.contains(id));
    let listed = membership.nodes().filter(|(id, _)| !unlisted.contains(*id));
    let mut replicas: Vec<_> = listed.map(progress).collect();
    // The membership is ordered by id, and the sort is stable.
    replicas.sort_by_key(|replica| !replica.voter);
    Some(wire::DescribeReply {
        leader: inner.member.peers.me.node.get(),
        term: i32::try_from(term).unwrap_or(i32::MAX),
        high_watermark: metrics.cluster_committed.map_or(0, |id| offset_after(id.index)),
        replicas,
    })
}

fn offset_after(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX - 1) + 1
}

pub(crate) fn decode(reply: wire::DescribeReply) -> Result<QuorumDescription, Malformed> {
    let replicas = reply.replicas.into_iter().map(|replica| {
        let id = replica.id.as_ref().ok_or(Malformed("replica"))?;
        let id = decode_id(id)?;
        Ok(ReplicaProgress {
            id: id.node,
            directory: id.directory,
            place: decode_place(replica.place.as_ref())?,
            voter: replica.voter,
            log_end: replica.log_end,
            last_fetch: Timestamp(replica.last_fetch_ms),
            last_caught_up: Timestamp(replica.last_caught_up_ms),
        })
    });
    Ok(QuorumDescription {
        leader: BrokerId(reply.leader),
        epoch: reply.term,
        high_watermark: reply.high_watermark,
        replicas: replicas.collect::<Result<_, _>>()?,
    })
}
