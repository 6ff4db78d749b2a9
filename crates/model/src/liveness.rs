//! Whether another node is alive: the one rule, and its times.
//!
//! A node keeps a [`Contact`] for each peer that it depends on, and derives a [`PeerState`] from it:
//!
//! ```text
//!          no confirmation               no confirmation
//!          for suspect_after             for dead_after
//!   Alive ------------------> Suspect ------------------> Dead
//!     |                          |                         ^
//!     +--------------------------+-------------------------+
//!       connection refused, another process answers, or the stream stays closed
//! ```
//!
//! | observer | peer | confirmed by | when suspect | when dead |
//! |---|---|---|---|---|
//! | voter | quorum leader | Raft heartbeat | runs the election timer | asks for a new leader |
//! | controller | majority of voters | Raft reply | fences no broker | steps aside |
//! | controller | broker | session heartbeat | | fences it |
//! | broker | controller | heartbeat reply | asks its peers for signs of life | opens a new stream |
//! | partition leader | controller or ISR | fresh metadata, follower's reply | | stops acknowledging |
//!
//! A node does not hold its own pause against a peer, so a stall of all nodes fences no broker and
//! elects no controller. Only a leader judges its right to lead by real time, since it may be
//! replaced during a pause.

use std::ops::Add;
use std::time::Duration;

/// The interval of the quorum leader's heartbeats. It is no setting: voters of older releases expect it.
pub const RAFT_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// How long a voter probes its leader before it answers another voter's pre-vote.
pub const PRE_VOTE_PROBE_TIMEOUT: Duration = Duration::from_millis(60);

/// The active controller checks the sessions at least this often.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(125);

/// Of a gap between two checks of the sessions, at most this much counts against a broker.
pub const LONGEST_SWEEP_GAP: Duration = Duration::from_millis(200);

/// A gap longer than this between two checks of the sessions means that the controller's process
/// was paused.
pub const PAUSE_GAP: Duration = Duration::from_millis(400);

/// A session lasts at least this many heartbeat intervals.
const HEARTBEATS_IN_SESSION: u32 = 4;

const _: () = assert!(SWEEP_INTERVAL.as_millis() < LONGEST_SWEEP_GAP.as_millis());

/// The session timeout of a broker with this heartbeat interval, if `broker.session.timeout.ms` is
/// `configured`.
pub fn session_timeout(configured: Duration, heartbeat_interval: Duration) -> Duration {
    configured.max(heartbeat_interval * HEARTBEATS_IN_SESSION)
}

/// The times of the quorum. All follow from three settings. The quorum holds at round trips of up to
/// about a sixth of the fetch timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumTimes {
    fetch: Duration,
    election: Duration,
    request: Duration,
}

impl Default for QuorumTimes {
    /// Kafka's defaults.
    fn default() -> QuorumTimes {
        QuorumTimes::new(Duration::from_secs(2), Duration::from_secs(1), Duration::from_secs(2))
    }
}

impl QuorumTimes {
    /// The shortest times that work with [`RAFT_HEARTBEAT_INTERVAL`].
    pub const SHORTEST: QuorumTimes = QuorumTimes {
        fetch: Duration::from_millis(800),
        election: Duration::from_millis(960),
        request: Duration::from_secs(1),
    };

    /// From `controller.quorum.fetch.timeout.ms`, `.election.timeout.ms` and `.request.timeout.ms`.
    /// A value below that of [`QuorumTimes::SHORTEST`] is raised to it.
    pub fn new(fetch: Duration, election: Duration, request: Duration) -> QuorumTimes {
        QuorumTimes {
            fetch: fetch.max(Self::SHORTEST.fetch),
            election: election.max(Self::SHORTEST.election),
            request: request.max(Self::SHORTEST.request),
        }
    }

    /// A voter whose leader is silent stands for election after this at the earliest.
    pub fn earliest_election(self) -> Duration {
        self.fetch * 13 / 16
    }

    /// A voter whose leader is silent stands for election after this at the latest.
    pub fn latest_election(self) -> Duration {
        self.fetch
    }

    /// The longest time that a candidate has until the next one stands.
    pub fn longest_round(self) -> Duration {
        self.election
    }

    /// How long a voter refuses other candidates after a message of its leader. After as long, the
    /// leader or its majority counts as lost.
    pub fn lease(self) -> Duration {
        self.fetch / 2
    }

    /// How long the leader waits for the answer to a Raft heartbeat.
    pub fn heartbeat_timeout(self) -> Duration {
        self.fetch / 4
    }

    /// How long an append with entries may take, beside the time for its bytes. The receiver syncs its
    /// disk before it answers.
    pub fn append_timeout(self) -> Duration {
        self.request
    }

    /// How long a broker has to reach the controller again: after its stream closed, or after the
    /// controller itself was cut off or paused. It is also how long the controller probes a broker.
    pub fn reconnect_grace(self) -> Duration {
        self.fetch * 5 / 16
    }

    /// How long a voter probes a leader whose connection broke, or asks the other voters for one.
    pub fn leader_probe_timeout(self) -> Duration {
        self.fetch * 3 / 16
    }

    /// How long a node waits for a peer's answer where no failover depends on it.
    pub fn slow_probe_timeout(self) -> Duration {
        self.heartbeat_timeout().max(Duration::from_millis(500))
    }

    /// How long a leader waits for the successor that it named. No voter stands against the successor
    /// meanwhile, since slow disks may delay its votes.
    pub fn handover_timeout(self) -> Duration {
        self.lease().max(Duration::from_millis(500))
    }

    /// How long a leader without a majority sends nothing: longer than an election timeout.
    pub fn step_aside_time(self) -> Duration {
        self.fetch + Duration::from_millis(700)
    }

    /// How often a leader without a majority steps aside. In between it tries to reach the voters
    /// again.
    pub fn step_aside_interval(self) -> Duration {
        self.step_aside_time() + self.lease().max(Duration::from_secs(1))
    }

    /// How long a member remembers that its leader reported the loss of its majority.
    pub fn isolation_memory(self) -> Duration {
        self.step_aside_interval() + Duration::from_millis(500)
    }
}

/// What an observer concludes about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// The peer answers.
    Alive,
    /// An answer is overdue. The peer may be slow, or the observer may be cut off.
    Suspect,
    /// The observer stops relying on the peer.
    Dead,
}

/// How long a confirmation lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The peer is suspect after more than this.
    pub suspect_after: Duration,
    /// The peer is dead after this.
    pub dead_after: Duration,
}

impl Timeouts {
    /// For a broker's session: the controller is suspect when two replies are missing, and a quarter of
    /// the session has passed. So a distant controller is not suspect between two replies.
    pub fn of_session(heartbeat_interval: Duration, session_timeout: Duration) -> Timeouts {
        let suspect_after = (heartbeat_interval * 5 / 2).max(session_timeout / 4);
        Timeouts { suspect_after, dead_after: session_timeout }
    }
}

/// The evidence that a peer is alive. `T` is a moment on the observer's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contact<T> {
    /// The latest moment at which the peer is known to have been alive.
    pub confirmed_at: T,
    /// If the connection to the peer is lost: when it is dead at the latest.
    pub ends_at: Option<T>,
}

impl<T: Copy + Ord + Add<Duration, Output = T>> Contact<T> {
    /// A peer that was alive at `confirmed_at`.
    pub fn new(confirmed_at: T) -> Contact<T> {
        Contact { confirmed_at, ends_at: None }
    }

    /// The peer was alive at `at`. Evidence that arrives out of order changes nothing.
    pub fn confirm(&mut self, at: T) {
        self.confirmed_at = self.confirmed_at.max(at);
    }

    /// When the evidence expires, if a confirmation lasts for `timeout`.
    pub fn expires_at(&self, timeout: Duration) -> T {
        let timed_out = self.confirmed_at + timeout;
        self.ends_at.map_or(timed_out, |ends_at| ends_at.min(timed_out))
    }

    /// Whether the peer is [`PeerState::Dead`].
    pub fn is_dead(&self, dead_after: Duration, now: T) -> bool {
        now >= self.expires_at(dead_after)
    }

    /// The peer's state at `now`.
    pub fn state(&self, timeouts: Timeouts, now: T) -> PeerState {
        if self.is_dead(timeouts.dead_after, now) {
            PeerState::Dead
        } else if now > self.confirmed_at + timeouts.suspect_after {
            PeerState::Suspect
        } else {
            PeerState::Alive
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PeerState::{Alive, Dead, Suspect};
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn states<const N: usize>(contact: Contact<Duration>, at_ms: [u64; N]) -> [PeerState; N] {
        at_ms.map(|now| contact.state(Timeouts::of_session(ms(100), ms(1000)), ms(now)))
    }

    #[test]
    fn a_silent_peer_is_suspect_and_then_dead() {
        let contact = Contact::new(ms(0));
        assert_eq!(states(contact, [250, 251, 999, 1000]), [Alive, Suspect, Suspect, Dead]);
    }

    #[test]
    fn a_session_has_at_least_four_heartbeats() {
        assert_eq!(session_timeout(ms(1000), ms(100)), ms(1000));
        assert_eq!(session_timeout(ms(3000), ms(2000)), ms(8000));
        assert_eq!(session_timeout(ms(9000), ms(2000)), ms(9000));
    }

    #[test]
    fn times_that_are_too_short_for_the_heartbeats_are_raised() {
        assert_eq!(QuorumTimes::new(ms(0), ms(0), ms(0)), QuorumTimes::SHORTEST);
        assert!(QuorumTimes::SHORTEST.heartbeat_timeout() > RAFT_HEARTBEAT_INTERVAL);
    }

    #[test]
    fn the_newest_confirmation_counts() {
        let mut contact = Contact::new(ms(0));
        contact.confirm(ms(2000));
        contact.confirm(ms(500));
        assert_eq!(states(contact, [2250, 3000]), [Alive, Dead]);
    }

    #[test]
    fn a_lost_connection_shortens_the_timeout_and_never_extends_it() {
        let lost = |at| Contact { confirmed_at: ms(0), ends_at: Some(ms(at)) };
        assert_eq!(states(lost(100), [99, 100]), [Alive, Dead]);
        assert_eq!(states(lost(1200), [999, 1000]), [Suspect, Dead]);
    }
}
