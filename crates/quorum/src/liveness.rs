//! This node's failure detector: all that it knows about the quorum's leader and the active controller.
//!
//! The Raft service, the broker's session and the controller report evidence here. Elections,
//! replication and `/ready` read the conclusions. The rule and its times are in
//! [`millrace_model::liveness`]. The controller's contacts with brokers follow the same rule; they are in
//! [`millrace_metadata::Sessions`], because pure decisions read them.
//!
//! # Leases
//!
//! A broker acts alone for a session after its metadata was fresh (REPL-1). That time is its lease. No
//! controller fences a broker for silence while its lease lasts:
//!
//! 1. A lease counts from a message of the controller that a majority of the voters has answered.
//! 2. That majority shares a voter with each later election. Each voter knows when the leases end that rest on
//!    its answers, and says so with its vote.
//! 3. A new controller gives each broker a whole session. The previous controller's broker gets only the time
//!    that the votes have named.
//!
//! A broken connection is another matter. It counts as the end of a process unless the peer answers again
//! in a moment, since failover after a crash would otherwise take a session.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_host::{Clock, Mutex};
use millrace_model::ImageVersion;
use millrace_model::liveness::{Contact, QuorumTimes, Timeouts};
use millrace_rpc::SILENCE_LIMIT;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::types::RaftId;

/// How much later than its connection a task may learn of a message.
const DELIVERY_MARGIN: Duration = Duration::from_secs(1);

/// Whether this node may itself have closed a connection that ended after this silence. Such an end does
/// not show that the peer's process has ended.
pub(crate) fn may_have_timed_out(silence: Duration) -> bool {
    silence + DELIVERY_MARGIN >= SILENCE_LIMIT
}

/// How long after a reply a broker sends its next heartbeat at the latest.
pub(crate) fn longest_heartbeat_gap(interval: Duration) -> Duration {
    interval * 5 / 4
}

pub(crate) struct Liveness {
    clock: Clock,
    times: QuorumTimes,
    /// The timeouts of a broker's session with the controller.
    pub(crate) session_timeouts: Timeouts,
    /// Changes with each Raft heartbeat that this node sends or receives. Other periodic work runs then,
    /// since waking an idle process costs more than the work.
    pub(crate) heartbeats: watch::Sender<()>,
    /// Changes when the leader reports that it has lost its majority.
    pub(crate) leader_isolated: watch::Sender<()>,
    /// Whether this broker has a stream to a controller that is alive and has lately had a majority.
    pub(crate) controller_reachable: watch::Sender<bool>,
    quorum: Mutex<QuorumEvidence>,
    session: Mutex<SessionEvidence>,
}

struct QuorumEvidence {
    /// The last other node that led.
    leader: Option<(RaftId, Contact<Instant>)>,
    /// The contact with any controller that had a majority. It counts from the start of this node.
    majority: Contact<Instant>,
    /// The last contact with a majority that this node had as the leader.
    own_majority: Contact<Instant>,
    /// When the last lease ends that rests on an answer of this node, or of one that voted for it.
    leases_end_at: Instant,
    /// A leader that reported the loss of its majority, and until when that is remembered.
    isolated: Option<(RaftId, Instant)>,
    /// When this node last stepped aside as the leader.
    stepped_aside_at: Option<Instant>,
    /// When a leader last named its successor.
    handover_at: Option<Instant>,
}

struct SessionEvidence {
    controller: Contact<Instant>,
    /// When the replicas last followed all metadata that the controller had. A reply alone does not prove
    /// that: after a network partition, replies arrive before the missed records do.
    metadata: Contact<Instant>,
    /// The moment that a reply vouches for. It confirms `metadata` once the image has this version.
    awaited: Option<(Instant, ImageVersion)>,
    /// The versions that the replies of the last session have named, each with the time of the first
    /// such reply.
    named: VecDeque<(Instant, ImageVersion)>,
    /// The newest version that a reply named a whole session before the latest reply.
    overdue: ImageVersion,
}

impl SessionEvidence {
    fn new(now: Instant) -> SessionEvidence {
        let controller = Contact::new(now);
        let metadata = Contact::new(now);
        let overdue = ImageVersion::default();
        SessionEvidence { controller, metadata, awaited: None, named: VecDeque::new(), overdue }
    }
}

// The quorum's leader and its majority.
impl Liveness {
    pub(crate) fn new(clock: Clock, times: QuorumTimes, session_timeouts: Timeouts) -> Liveness {
        let majority = Contact::new(clock.now());
        let quorum = QuorumEvidence {
            leader: None,
            majority,
            own_majority: majority,
            // An earlier process of this node may have answered until now.
            leases_end_at: majority.expires_at(session_timeouts.dead_after),
            isolated: None,
            stepped_aside_at: None,
            handover_at: None,
        };
        Liveness {
            quorum: Mutex::new(quorum),
            session: Mutex::new(SessionEvidence::new(clock.now())),
            clock,
            times,
            session_timeouts,
            heartbeats: watch::Sender::default(),
            leader_isolated: watch::Sender::default(),
            controller_reachable: watch::Sender::default(),
        }
    }

    /// A message of the leader has arrived.
    pub(crate) fn confirm_leader(&self, leader: RaftId) {
        let now = self.clock.now();
        let mut quorum = self.quorum.lock();
        quorum.leader = Some((leader, Contact::new(now)));
        if quorum.isolated.is_none_or(|(id, until)| id != leader || until <= now) {
            quorum.majority.confirm(now);
        }
        self.heartbeats.send_replace(());
    }

    /// This node is about to answer a leader, which may then grant leases.
    pub(crate) fn back_leases(&self) {
        self.note_lease_left(None);
    }

    /// A voter has said how much longer the leases last that rest on it; `None` stands for a whole session.
    pub(crate) fn note_lease_left(&self, left: Option<Duration>) {
        let session = self.session_timeouts.dead_after;
        let end = self.clock.now() + left.map_or(session, |left| left.min(session));
        let mut quorum = self.quorum.lock();
        quorum.leases_end_at = quorum.leases_end_at.max(end);
    }

    /// How much longer the leases last that this node knows of, also those that it granted as the leader.
    pub(crate) fn lease_left(&self) -> Duration {
        let quorum = self.quorum.lock();
        let own_end = quorum.own_majority.expires_at(self.session_timeouts.dead_after);
        own_end.max(quorum.leases_end_at).saturating_duration_since(self.clock.now())
    }

    /// This node stands for election. Its vote for itself counts as any other.
    pub(crate) fn note_own_vote(&self) {
        self.note_lease_left(Some(self.lease_left()));
    }

    /// For a node that was just elected: when the last lease of an earlier term ends.
    pub(crate) fn earlier_leases_end_at(&self) -> Instant {
        self.quorum.lock().leases_end_at
    }

    /// The leader is dead until its next message, and its lease has ended with it.
    pub(crate) fn note_leader_gone(&self) {
        let now = self.clock.now();
        let mut quorum = self.quorum.lock();
        let Some((_, contact)) = &mut quorum.leader else { return };
        contact.ends_at = Some(now);
        if !may_have_timed_out(now.saturating_duration_since(contact.confirmed_at)) {
            quorum.leases_end_at = now;
        }
    }

    /// The leader has reported that it has had no majority for a session.
    pub(crate) fn note_leader_isolated(&self, leader: RaftId) {
        let until = self.clock.now() + self.times.isolation_memory();
        self.quorum.lock().isolated = Some((leader, until));
        self.note_leader_gone();
        self.leader_isolated.send_replace(());
    }

    /// The last other node that led, alive or not.
    pub(crate) fn last_leader(&self) -> Option<(RaftId, Contact<Instant>)> {
        self.quorum.lock().leader
    }

    /// The last known leader, if it is another node and is alive.
    pub(crate) fn live_leader(&self) -> Option<RaftId> {
        let (leader, contact) = self.last_leader()?;
        (!contact.is_dead(self.times.lease(), self.clock.now())).then_some(leader)
    }

    /// A controller had a majority at `at`.
    pub(crate) fn confirm_majority(&self, at: Instant) {
        self.quorum.lock().majority.confirm(at);
    }

    /// This node's contact with a majority. `age` is that of the newest message that a majority has
    /// answered; `None` if this node does not lead, which confirms nothing.
    pub(crate) fn own_majority(&self, age: Option<Duration>) -> Contact<Instant> {
        let mut quorum = self.quorum.lock();
        // A leader that has stepped aside has declared its leases ended. A late answer does not renew them.
        let sent_at = age.map(|age| self.clock.now() - age);
        if let Some(sent_at) = sent_at.filter(|at| Some(*at) > quorum.stepped_aside_at) {
            quorum.own_majority = Contact::new(sent_at);
        }
        quorum.own_majority
    }

    /// How long ago a controller was last known to have a majority.
    pub(crate) fn time_since_majority(&self) -> Duration {
        self.clock.now().saturating_duration_since(self.quorum.lock().majority.confirmed_at)
    }

    /// Stops this leader's messages for a while, so that the voters that still receive them can elect
    /// another. Returns false if it did so too recently.
    pub(crate) fn step_aside(&self) -> bool {
        let now = self.clock.now();
        let mut quorum = self.quorum.lock();
        let interval = self.times.step_aside_interval();
        let is_due = quorum.stepped_aside_at.is_none_or(|at| now >= at + interval);
        if is_due {
            quorum.stepped_aside_at = Some(now);
        }
        is_due
    }

    pub(crate) fn note_handover(&self) {
        self.quorum.lock().handover_at = Some(self.clock.now());
    }

    pub(crate) fn last_handover(&self) -> Option<Instant> {
        self.quorum.lock().handover_at
    }

    pub(crate) fn is_stepping_aside(&self) -> bool {
        let since = self.quorum.lock().stepped_aside_at;
        since.is_some_and(|at| self.clock.now() < at + self.times.step_aside_time())
    }

    /// Whether this leader has lately found that no majority answers it.
    pub(crate) fn lacks_majority(&self) -> bool {
        let since = self.quorum.lock().stepped_aside_at;
        since.is_some_and(|at| self.clock.now() < at + 2 * self.times.step_aside_interval())
    }
}

// This broker's session with the controller.
impl Liveness {
    /// The session's contacts count from now.
    pub(crate) fn begin_session(&self) {
        *self.session.lock() = SessionEvidence::new(self.clock.now());
    }

    /// The controller was active at `at`, with the image `version`. If its reply renews the lease, no
    /// controller had a later image at `newest_at`.
    pub(crate) fn confirm_controller(
        &self,
        at: Instant,
        newest_at: Option<Instant>,
        version: ImageVersion,
    ) {
        self.confirm_majority(at);
        let mut session = self.session.lock();
        session.controller.confirm(at);
        // An older reply stays: the image might never reach the newest version of a busy controller.
        if let Some(newest_at) = newest_at {
            session.awaited.get_or_insert_with(|| (newest_at.min(at), version));
        }
        if version > session.named.back().map_or(session.overdue, |(_, newest)| *newest) {
            session.named.push_back((at, version));
        }
        while let Some((since, named)) = session.named.front().copied()
            && since + self.session_timeouts.dead_after <= at
        {
            session.named.pop_front();
            session.overdue = named;
        }
    }

    /// This broker's replicas follow the image `own`.
    pub(crate) fn note_image(&self, own: ImageVersion) {
        let mut session = self.session.lock();
        if let Some((newest_at, _)) = session.awaited.take_if(|(_, version)| *version <= own) {
            session.metadata.confirm(newest_at);
        }
    }

    pub(crate) fn set_controller_reachable(&self, now: bool) {
        self.controller_reachable.send_if_modified(|was| std::mem::replace(was, now) != now);
    }

    pub(crate) fn controller_confirmed_at(&self) -> Instant {
        self.session.lock().controller.confirmed_at
    }

    /// The version that this node must have applied, unless it lags a session behind a controller
    /// that answers.
    pub(crate) fn overdue_version(&self) -> ImageVersion {
        self.session.lock().overdue
    }

    pub(crate) fn metadata_fresh_at(&self) -> Instant {
        self.session.lock().metadata.confirmed_at
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::{BrokerId, DirectoryId, Uuid};
    use tokio::time::advance;

    use super::*;

    const LEADER: RaftId = RaftId { node: BrokerId(1), directory: DirectoryId(Uuid([1; 16])) };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn liveness() -> Liveness {
        Liveness::new(Clock::real(), QuorumTimes::SHORTEST, Timeouts::of_session(ms(100), ms(1000)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_deposed_leader_keeps_its_last_contact_with_a_majority() {
        let liveness = liveness();
        advance(ms(1000)).await;
        let last = liveness.own_majority(Some(ms(30)));
        assert_eq!(last.confirmed_at, Instant::now() - ms(30));
        advance(ms(5000)).await;
        liveness.confirm_leader(LEADER);
        assert_eq!(liveness.own_majority(None), last);
    }

    #[tokio::test(start_paused = true)]
    async fn leases_last_a_session_from_the_latest_answer_that_is_known() {
        let liveness = liveness();
        let left = || liveness.earlier_leases_end_at().saturating_duration_since(Instant::now());
        assert_eq!(left(), ms(1000), "an earlier process may have answered");
        advance(ms(900)).await;
        liveness.note_lease_left(Some(ms(50)));
        assert_eq!(left(), ms(100));
        liveness.note_lease_left(Some(ms(400)));
        assert_eq!(left(), ms(400));
        liveness.own_majority(Some(ms(30)));
        assert_eq!([left(), liveness.lease_left()], [ms(400), ms(970)], "leases of this term");
        liveness.note_own_vote();
        assert_eq!(left(), ms(970));
        liveness.note_lease_left(Some(ms(60_000)));
        assert_eq!(left(), ms(1000));
        liveness.confirm_leader(LEADER);
        liveness.note_leader_gone();
        assert_eq!(left(), ms(0));
        liveness.note_lease_left(None);
        assert_eq!(left(), ms(1000), "a voter that names no time");
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_to_a_message_from_before_stepping_aside_confirms_nothing() {
        let liveness = liveness();
        let before = liveness.own_majority(None);
        advance(ms(2000)).await;
        assert!(liveness.step_aside());
        advance(ms(10)).await;
        assert_eq!(liveness.own_majority(Some(ms(20))), before);
        assert_eq!(liveness.own_majority(Some(ms(5))).confirmed_at, Instant::now() - ms(5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reply_counts_once_the_image_has_its_version() {
        let liveness = liveness();
        let began = Instant::now();
        let reply = |sent, version, own| {
            liveness.confirm_controller(began + ms(sent + 5), Some(began + ms(sent)), version);
            liveness.note_image(own);
        };
        let [old, mid, new] = [7, 8, 9].map(ImageVersion);
        reply(100, old, old);
        assert_eq!(liveness.metadata_fresh_at(), began + ms(100));
        reply(200, new, old);
        reply(300, new, mid);
        assert_eq!(liveness.metadata_fresh_at(), began + ms(100), "records are missing");
        liveness.note_image(new);
        assert_eq!(liveness.metadata_fresh_at(), began + ms(200));
        reply(400, new, new);
        assert_eq!(liveness.metadata_fresh_at(), began + ms(400));
    }

    #[tokio::test(start_paused = true)]
    async fn a_version_is_overdue_when_the_controller_has_answered_for_a_session_since() {
        let liveness = liveness();
        let began = Instant::now();
        let reply = |at, version| {
            liveness.confirm_controller(began + ms(at), None, ImageVersion(version));
            liveness.overdue_version().0
        };
        let replies = [(0, 7), (500, 8), (999, 8), (1000, 9), (1500, 9)];
        assert_eq!(replies.map(|(at, version)| reply(at, version)), [0, 0, 0, 7, 8]);
        advance(ms(60_000)).await;
        assert_eq!(liveness.overdue_version(), ImageVersion(8), "a silent controller adds nothing");
        assert_eq!(reply(60_000, 20), 9, "its news after the silence are not overdue at once");
    }

    #[tokio::test(start_paused = true)]
    async fn messages_of_an_isolated_leader_do_not_prove_a_majority() {
        let liveness = liveness();
        liveness.confirm_leader(LEADER);
        liveness.note_leader_isolated(LEADER);
        assert_eq!(liveness.live_leader(), None);
        advance(ms(2000)).await;
        liveness.confirm_leader(LEADER);
        assert_eq!(liveness.live_leader(), Some(LEADER));
        assert_eq!(liveness.time_since_majority(), ms(2000));
        advance(ms(1000)).await;
        assert_eq!(liveness.live_leader(), None);
        liveness.confirm_leader(LEADER);
        assert_eq!(liveness.time_since_majority(), ms(0));
    }
}
