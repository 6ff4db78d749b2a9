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
//! | controller | broker | session heartbeat | hides it from clients | fences it |
//! | broker | controller | heartbeat reply | hides it from clients | opens a new stream |
//! | partition leader | controller or ISR | fresh metadata, follower's reply | | stops acknowledging |
//!
//! The controller judges brokers by the time in which its own process ran, so that its pause fences
//! none of them. A leader judges its right to lead by real time, since it may be replaced during a pause.

use std::ops::Add;
use std::time::Duration;

/// The quorum's leader, or its majority, counts as lost after this long: four Raft heartbeats.
pub const QUORUM_TIMEOUT: Duration = Duration::from_millis(400);

/// How long a broker has to reach the controller again: after its stream closed, after an election, or
/// after the controller itself was cut off or paused. It is also how long the controller probes a broker.
pub const RECONNECT_GRACE: Duration = Duration::from_millis(250);

/// How long a voter probes a leader whose connection broke.
pub const LEADER_PROBE_TIMEOUT: Duration = Duration::from_millis(150);

/// How long a voter probes its leader before it answers another voter's pre-vote.
pub const PRE_VOTE_PROBE_TIMEOUT: Duration = Duration::from_millis(60);

/// How long a new controller probes the previous one, which has missed an election timeout already.
pub const PREVIOUS_LEADER_PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// How long a node waits for a peer's answer where no failover depends on it.
pub const SLOW_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The active controller checks the sessions at least this often.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(125);

/// A longer gap between two of these checks means that the controller's process was paused.
pub const LONGEST_SWEEP_GAP: Duration = Duration::from_millis(200);

/// How long a leader without a majority sends nothing: longer than an election timeout.
pub const STEP_ASIDE_TIME: Duration = Duration::from_millis(1500);

/// How often such a leader steps aside. In between it tries to reach the voters again.
pub const STEP_ASIDE_INTERVAL: Duration = Duration::from_millis(2500);

/// How long a member remembers that its leader reported the loss of its majority.
pub const ISOLATION_MEMORY: Duration = Duration::from_secs(3);

const _: () = assert!(SWEEP_INTERVAL.as_millis() < LONGEST_SWEEP_GAP.as_millis());
const _: () = assert!(STEP_ASIDE_TIME.as_millis() < STEP_ASIDE_INTERVAL.as_millis());
const _: () = assert!(STEP_ASIDE_INTERVAL.as_millis() < ISOLATION_MEMORY.as_millis());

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
    /// For both ends of a broker's session: the peer is suspect when two heartbeats are missing.
    pub fn of_session(heartbeat_interval: Duration, session_timeout: Duration) -> Timeouts {
        Timeouts { suspect_after: heartbeat_interval * 5 / 2, dead_after: session_timeout }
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
