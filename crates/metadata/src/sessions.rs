//! The active controller's sessions with brokers. They are not replicated: a new controller starts anew.
//!
//! A broker's state follows from its [`Contact`]. All times are on the controller's active clock, which
//! stands still while the process is paused.

mod slow_brokers;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use millrace_model::liveness::{Contact, QuorumTimes, session_timeout};
use millrace_model::{BrokerEpoch, BrokerId, ImageVersion};

use self::slow_brokers::Health;
use crate::heartbeat::Heartbeat;
use crate::image::Image;

/// A broker gets its leaderships back this long after its directories became healthy. The delay keeps
/// leaders from moving to and fro. Afterwards the ordinary rebalance does the rest.
const LEADER_RETURN: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(600);

/// What the controller knows of one broker beside the image.
#[derive(Clone, Debug)]
pub(crate) struct BrokerSession {
    epoch: BrokerEpoch,
    contact: Contact<Duration>,
    /// Open streams. A new one can open before the controller sees the old one close.
    streams: usize,
    /// The version of the image that the broker has applied.
    image_version: ImageVersion,
    /// The broker's heartbeat interval; zero until its first heartbeat.
    interval: Duration,
    health: Health,
    /// When the broker first asked for a controlled shutdown.
    pub(crate) stops_since: Option<Duration>,
    /// In controlled shutdown: the first version of the image in which the broker leads nothing.
    pub(crate) handed_over: Option<ImageVersion>,
    /// When a degraded directory became healthy, until the broker has its leaderships back.
    pub(crate) healthy_since: Option<Duration>,
}

/// The sessions of all brokers.
#[derive(Clone, Debug)]
pub struct Sessions {
    /// The controller's `broker.session.timeout.ms`.
    timeout: Duration,
    times: QuorumTimes,
    brokers: BTreeMap<BrokerId, BrokerSession>,
    /// The controller's contact with a majority of the voters.
    majority: Contact<Duration>,
    /// Until this time missing heartbeats do not count, since the controller was cut off or paused.
    grace_until: Duration,
    /// Whether no broker has been heard since this controller became active.
    has_heard_no_broker: bool,
}

impl Sessions {
    /// No sessions yet. A session expires after `timeout` without a heartbeat, or after four of the
    /// broker's heartbeat intervals if that is longer.
    pub fn new(timeout: Duration) -> Sessions {
        Sessions {
            timeout,
            times: QuorumTimes::default(),
            brokers: BTreeMap::new(),
            majority: Contact::new(Duration::ZERO),
            grace_until: Duration::ZERO,
            has_heard_no_broker: false,
        }
    }

    /// Uses the times of a quorum in place of the default ones.
    pub fn with_times(self, times: QuorumTimes) -> Sessions {
        Sessions { times, ..self }
    }

    /// This node has become the active controller: every unfenced broker gets a whole session from now.
    pub fn activate(&mut self, image: &Image, now: Duration) {
        self.majority.confirm(now);
        self.has_heard_no_broker = true;
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            self.of(broker.id, broker.epoch, now);
        }
    }

    /// A registered broker is known to run.
    pub fn broker_heard(&mut self) {
        self.has_heard_no_broker = false;
    }

    /// Whether all brokers may have died at once, as in a power cut.
    pub(crate) fn has_heard_no_broker(&self) -> bool {
        self.has_heard_no_broker
    }

    /// A majority of the voters has answered what the controller sent at `sent_at`.
    pub fn majority_answered(&mut self, sent_at: Duration, now: Duration) {
        if self.majority.is_dead(self.times.lease(), sent_at) {
            self.grant_grace(now);
        }
        self.majority.confirm(sent_at);
    }

    /// The controller was cut off or paused until now. Heartbeats may need a moment to arrive again.
    pub fn grant_grace(&mut self, now: Duration) {
        self.grace_until = now + self.times.reconnect_grace();
    }

    /// A heartbeat has arrived from a broker that has applied the image `at`.
    pub fn confirm(&mut self, id: BrokerId, epoch: BrokerEpoch, at: ImageVersion, now: Duration) {
        self.broker_heard();
        let session = self.of(id, epoch, now);
        session.contact.confirm(now);
        session.image_version = session.image_version.max(at);
    }

    /// Renews the session of a registered broker, and notes what its heartbeat reports.
    pub(crate) fn note_heartbeat(&mut self, image: &Image, beat: &Heartbeat, now: Duration) {
        self.confirm(beat.id, beat.epoch, beat.image_version, now);
        let session = self.of(beat.id, beat.epoch, now);
        session.interval = beat.interval;
        if beat.wants_shutdown {
            session.stops_since.get_or_insert(now);
        }
        self.note_health(image, beat, now);
    }

    /// The broker has opened a stream. That does not extend its session, since it does not prove that
    /// the broker receives anything. A heartbeat does: it is sent only after a reply.
    pub fn stream_began(&mut self, id: BrokerId, epoch: BrokerEpoch, now: Duration) {
        self.broker_heard();
        let session = self.of(id, epoch, now);
        session.streams += 1;
        session.contact.ends_at = None;
    }

    /// A stream of the broker has ended. Returns whether it was the last one.
    pub fn stream_ended(&mut self, id: BrokerId, epoch: BrokerEpoch, now: Duration) -> bool {
        let Some(session) = self.brokers.get_mut(&id).filter(|s| s.epoch == epoch) else {
            return false;
        };
        session.streams = session.streams.saturating_sub(1);
        if session.streams == 0 {
            let ends_at = now + self.times.reconnect_grace();
            session.contact.ends_at.get_or_insert(ends_at);
        }
        session.streams == 0
    }

    /// A probe has found the broker dead. Ends its session, unless it has a stream again; returns
    /// whether it did.
    pub fn end(&mut self, id: BrokerId, epoch: BrokerEpoch) -> bool {
        self.brokers.get(&id).is_some_and(|s| s.epoch == epoch && s.streams == 0)
            && self.brokers.remove(&id).is_some()
    }

    fn timeout_of(&self, session: &BrokerSession) -> Duration {
        session_timeout(self.timeout, session.interval)
    }

    fn is_live(&self, id: BrokerId, now: Duration) -> bool {
        let session = self.brokers.get(&id);
        session.is_some_and(|session| !session.contact.is_dead(self.timeout_of(session), now))
    }

    /// Whether a process may still use this broker id, so that a second one must not register.
    pub fn is_taken(&self, id: BrokerId, now: Duration) -> bool {
        self.is_live(id, now) && self.brokers[&id].contact.ends_at.is_none()
    }

    /// The brokers to fence. While no broker has been heard, these are all unfenced ones or none. Brokers
    /// that are fenced together all stay eligible, so any two of them can verify each other (REPL-26).
    pub fn expired(&self, image: &Image, now: Duration) -> Vec<BrokerId> {
        let unfenced = || image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id);
        if self.has_heard_no_broker && !unfenced().all(|id| self.has_expired(id, now)) {
            return Vec::new();
        }
        unfenced().filter(|id| self.has_expired(*id, now)).collect()
    }

    /// The controller may itself be cut off. So missing heartbeats count against a broker only if its
    /// stream closed, or if a majority of the voters still answered well after the last of them.
    fn has_expired(&self, id: BrokerId, now: Duration) -> bool {
        let Some(session) = self.brokers.get(&id) else {
            return true;
        };
        let contact = session.contact;
        let timeout = self.timeout_of(session);
        let answered_for = self.majority.confirmed_at.saturating_sub(contact.confirmed_at);
        let counts = contact.ends_at.is_some() || answered_for >= timeout / 2;
        counts && now >= self.grace_until && contact.is_dead(timeout, now)
    }

    /// The brokers that are due to get their leaderships back.
    pub fn healthy_again(&self, now: Duration) -> Vec<BrokerId> {
        let is_due = |since| LEADER_RETURN.contains(&now.saturating_sub(since));
        let due = self.brokers.iter().filter(|(_, s)| s.healthy_since.is_some_and(is_due));
        due.map(|(id, _)| *id).collect()
    }

    /// Takes over what decisions have noted in `decided`, an earlier copy of these sessions.
    pub fn adopt(&mut self, decided: &Sessions) {
        for (id, session) in &mut self.brokers {
            if let Some(copy) = decided.brokers.get(id).filter(|copy| copy.epoch == session.epoch) {
                session.handed_over = copy.handed_over;
                session.healthy_since = copy.healthy_since;
            }
        }
    }

    /// The broker has its leaderships back.
    pub(crate) fn settled(&mut self, id: BrokerId) {
        self.brokers.entry(id).and_modify(|session| session.healthy_since = None);
    }

    /// When the next session expires, of those that last beyond `after`.
    pub fn next_deadline(&self, after: Duration) -> Option<Duration> {
        let sessions = self.brokers.values();
        let ends = sessions.map(|session| session.contact.expires_at(self.timeout_of(session)));
        ends.filter(|end| *end > after).min()
    }

    /// The newest version of the image that all live, active brokers but `except` have applied.
    pub fn known_to_all(&self, image: &Image, except: BrokerId, now: Duration) -> ImageVersion {
        let counts = |id| id != except && self.is_live(id, now) && image.is_active(id);
        let others = self.brokers.iter().filter(|(id, _)| counts(**id));
        others.map(|(_, session)| session.image_version).min().unwrap_or(ImageVersion(u64::MAX))
    }

    /// The session of this registration; begins it if it is new.
    pub(crate) fn of(
        &mut self,
        id: BrokerId,
        epoch: BrokerEpoch,
        now: Duration,
    ) -> &mut BrokerSession {
        if self.brokers.get(&id).is_some_and(|session| session.epoch != epoch) {
            self.brokers.remove(&id);
        }
        self.brokers.entry(id).or_insert_with(|| BrokerSession {
            epoch,
            contact: Contact::new(now),
            streams: 0,
            image_version: ImageVersion::default(),
            interval: Duration::ZERO,
            health: Health::default(),
            stops_since: None,
            handed_over: None,
            healthy_since: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: BrokerId = BrokerId(1);
    const EPOCH: BrokerEpoch = BrokerEpoch(7);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn sessions() -> Sessions {
        let mut sessions = Sessions::new(ms(1000)).with_times(QuorumTimes::SHORTEST);
        sessions.confirm(ID, EPOCH, ImageVersion(3), ms(0));
        sessions
    }

    #[test]
    fn silence_ends_a_session() {
        let sessions = sessions();
        assert!(sessions.is_live(ID, ms(999)));
        assert!(!sessions.is_live(ID, ms(1000)));
    }

    #[test]
    fn a_broker_with_a_second_stream_outlives_the_first_and_its_probe() {
        let mut sessions = sessions();
        sessions.stream_began(ID, EPOCH, ms(0));
        sessions.stream_began(ID, EPOCH, ms(50));
        assert!(!sessions.stream_ended(ID, EPOCH, ms(60)));
        assert!(!sessions.end(ID, EPOCH) && sessions.is_live(ID, ms(999)));
        assert!(sessions.stream_ended(ID, EPOCH, ms(70)));
        assert!(!sessions.end(ID, BrokerEpoch(6)), "the probe was of an older registration");
        assert!(sessions.end(ID, EPOCH) && !sessions.is_live(ID, ms(70)));
    }

    #[test]
    fn the_end_of_a_stream_leaves_a_short_grace() {
        let mut sessions = sessions();
        assert!(sessions.is_taken(ID, ms(100)));
        sessions.stream_ended(ID, EPOCH, ms(100));
        assert!(sessions.is_live(ID, ms(349)));
        assert!(!sessions.is_live(ID, ms(350)));
        assert!(!sessions.is_taken(ID, ms(101)));
        sessions.stream_began(ID, EPOCH, ms(200));
        assert!(sessions.is_live(ID, ms(999)));
    }

    #[test]
    fn the_next_end_is_that_of_a_session_that_lasts() {
        let mut sessions = sessions();
        sessions.confirm(BrokerId(2), EPOCH, ImageVersion(3), ms(400));
        assert_eq!(sessions.next_deadline(ms(0)), Some(ms(1000)));
        // A broker that has been silent for long has no deadline any more.
        assert_eq!(sessions.next_deadline(ms(1000)), Some(ms(1400)));
        assert_eq!(sessions.next_deadline(ms(1400)), None);
    }

    #[test]
    fn a_stream_that_begins_proves_nothing() {
        let mut sessions = sessions();
        sessions.stream_ended(ID, EPOCH, ms(900));
        sessions.stream_began(ID, EPOCH, ms(910));
        assert!(sessions.is_live(ID, ms(999)) && !sessions.is_live(ID, ms(1000)));
    }

    #[test]
    fn a_new_registration_begins_a_new_session() {
        let mut sessions = sessions();
        sessions.confirm(ID, BrokerEpoch(9), ImageVersion(1), ms(50));
        let session = &sessions.brokers[&ID];
        assert_eq!((session.epoch, session.image_version), (BrokerEpoch(9), ImageVersion(1)));
    }
}
