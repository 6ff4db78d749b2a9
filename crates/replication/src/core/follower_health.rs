//! What a leader broker knows about each of its follower brokers, over all partitions (REPL-35, REPL-36 and REPL-39).
//!
//! A *probe* is a small request on a connection of its own, to which the follower responds without touching its disk.
//! Probes measure the round trip, and tell a process that hangs from one that waits for its disk. They are sent only while
//! records flow, or while a link is slow.
//!
//! Silence is counted in ticks, not by the clock, so that a pause of the leader does not count against a follower.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::sickness::{
    HealthyPeriod, READING_INTERVAL, READING_LIFETIME, Readings, SlowLink, is_slow,
};
use millrace_model::{BrokerEpoch, BrokerId};

/// A near follower under a light load hangs if it responds to nothing for this long.
const SHORT_SILENCE: Duration = Duration::from_millis(120);

/// The same for a follower that is distant, or gets many bytes.
const LONG_SILENCE: Duration = Duration::from_millis(880);

/// A follower with a longer round trip is distant.
const NEAR_ROUND_TRIP: Duration = Duration::from_millis(30);

/// From this rate on, a follower's machine may be too busy to respond within [`SHORT_SILENCE`].
const BUSY_BYTES_PER_SECOND: u64 = 10 << 20;

/// The healthy period of a follower that has had no relapse.
const FIRST_HEALTHY_PERIOD: Duration = Duration::from_secs(2);

/// A sick follower is overloaded if it would need more seconds than this to catch up.
const LONGEST_BACKLOG_SECONDS: u64 = 3;

/// A smaller backlog is no overload. The follower's rate says nothing after a quiet time.
const HARMLESS_BACKLOG_BYTES: u64 = 8 << 20;

/// The state of a follower broker, as far as it concerns each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The follower lacks records, and responds to nothing.
    pub hangs: bool,
    /// The follower has hung, and its healthy period is not over.
    pub has_hung: bool,
    /// The follower would need too long to catch up in the partitions whose ISRs it has left for being sick.
    pub is_overloaded: bool,
}

/// What has happened on the stream of a follower broker.
#[derive(Clone, Copy, Debug)]
pub struct Activity {
    pub broker: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// Whether the follower has acknowledged records since the last tick.
    pub has_acknowledged: bool,
    /// The bytes of all batches that were sent on the stream.
    pub sent_bytes: u64,
}

/// One tick's visit of the partitions. It takes the conditions to them, and collects what the followers lack.
#[derive(Debug, Default)]
pub struct Survey {
    pub(super) conditions: BTreeMap<BrokerId, Condition>,
    /// An entry for each follower that lacks records, with the bytes that count towards an overload.
    pub(super) backlogs: BTreeMap<BrokerId, u64>,
}

/// All follower brokers of this broker. Times are since the start of replication.
#[derive(Debug, Default)]
pub struct FollowerBrokers {
    brokers: BTreeMap<BrokerId, FollowerBroker>,
    last_tick_at: Duration,
}

#[derive(Debug, Default)]
struct FollowerBroker {
    /// A restarted broker has no history. It may have moved to another place.
    epoch: BrokerEpoch,
    /// `None` while the broker has no stream.
    activity: Option<Activity>,
    bytes_per_second: u64,
    /// `None` if the broker lacked no records at the last tick.
    backlog_bytes: Option<u64>,
    is_probed: bool,
    probed_at: Option<Duration>,
    /// For how long the broker has lacked records, and has neither acknowledged any nor responded to a probe.
    silence: Duration,
    round_trips: Readings,
    shortest_round_trip: Option<Duration>,
    responded_at: Duration,
    healthy_period: HealthyPeriod,
    hangs: bool,
}

impl FollowerBrokers {
    /// Begins a tick that was `length` after the last one. `streams` has an entry for each open stream.
    ///
    /// Also returns the brokers that have begun to hang, each with the length of its healthy period.
    pub fn begin_tick(
        &mut self,
        streams: &[Activity],
        length: Duration,
        now: Duration,
    ) -> (Survey, Vec<(BrokerId, Duration)>) {
        let passed = now.saturating_sub(std::mem::replace(&mut self.last_tick_at, now));
        for stream in streams {
            let broker = self.brokers.entry(stream.broker).or_default();
            if broker.epoch != stream.broker_epoch {
                *broker =
                    FollowerBroker { epoch: stream.broker_epoch, ..FollowerBroker::default() };
            }
        }
        let mut survey = Survey::default();
        let mut new_hangs = Vec::new();
        for (id, broker) in &mut self.brokers {
            let hung_before = broker.hangs;
            broker
                .note_activity(streams.iter().find(|stream| stream.broker == *id).copied(), passed);
            broker.count_silence(length, now);
            if broker.hangs && !hung_before {
                new_hangs.push((*id, broker.healthy_period.length()));
            }
            survey.conditions.insert(*id, broker.condition(now));
        }
        (survey, new_hangs)
    }

    /// Ends a tick. Returns the brokers to probe; each needs a call of [`FollowerBrokers::probe_ended`].
    pub fn end_tick(&mut self, survey: &Survey, now: Duration) -> Vec<(BrokerId, BrokerEpoch)> {
        let mut probes = Vec::new();
        for (id, broker) in &mut self.brokers {
            broker.backlog_bytes = survey.backlogs.get(id).copied();
            let Some(Activity { has_acknowledged, .. }) = broker.activity else { continue };
            let is_wanted = if has_acknowledged {
                broker.is_reading_due(now)
            } else {
                broker.backlog_bytes.is_some()
            };
            if is_wanted && broker.begin_probe(now) {
                probes.push((*id, broker.epoch));
            }
        }
        probes
    }

    /// A probe has ended after this round trip, or has failed. Returns whether the link seems slow, so that it must be
    /// measured again even if no records flow. A slow broker leads nothing, but only it may know its earlier round trips.
    pub fn probe_ended(
        &mut self,
        id: BrokerId,
        epoch: BrokerEpoch,
        round_trip: Option<Duration>,
        now: Duration,
    ) -> bool {
        let Some(broker) = self.registered(id, epoch) else { return false };
        broker.is_probed = false;
        let Some(round_trip) = round_trip else { return false };
        broker.silence = Duration::ZERO;
        broker.responded_at = now;
        broker.round_trips.add(round_trip);
        let shortest = broker.shortest_round_trip.map_or(round_trip, |known| known.min(round_trip));
        broker.shortest_round_trip = Some(shortest);
        is_slow(round_trip, shortest)
    }

    /// Begins a further probe of a link that seems slow. False if a tick has begun one lately.
    pub fn probe_again(&mut self, id: BrokerId, epoch: BrokerEpoch, now: Duration) -> bool {
        let broker = self.registered(id, epoch);
        broker.is_some_and(|broker| broker.is_reading_due(now) && broker.begin_probe(now))
    }

    /// The slow links, and the number of the other links that were measured lately.
    pub fn links(&self, now: Duration) -> (Vec<SlowLink>, u32) {
        let mut slow = Vec::new();
        let mut quick = 0;
        for (peer, broker) in &self.brokers {
            let times = broker.round_trips.shortest().zip(broker.shortest_round_trip);
            match times.filter(|_| now < broker.responded_at + READING_LIFETIME) {
                Some((time, usual)) if is_slow(time, usual) => {
                    slow.push(SlowLink { peer: *peer, time, usual });
                }
                Some(_) => quick += 1,
                None => {}
            }
        }
        (slow, quick)
    }

    fn registered(&mut self, id: BrokerId, epoch: BrokerEpoch) -> Option<&mut FollowerBroker> {
        self.brokers.get_mut(&id).filter(|broker| broker.epoch == epoch)
    }
}

impl FollowerBroker {
    /// The rate is a moving average over about a second.
    fn note_activity(&mut self, activity: Option<Activity>, passed: Duration) {
        let sent = |activity: Option<Activity>| activity.map_or(0, |activity| activity.sent_bytes);
        let new_bytes = sent(activity).saturating_sub(sent(self.activity));
        let kept_ms = u64::from(Duration::from_secs(1).saturating_sub(passed).subsec_millis());
        let new_share = new_bytes / passed.as_secs().max(1);
        self.bytes_per_second = self.bytes_per_second * kept_ms / 1000 + new_share;
        self.activity = activity;
    }

    fn count_silence(&mut self, tick: Duration, now: Duration) {
        let is_silent = self.activity.is_some_and(|activity| !activity.has_acknowledged);
        if !is_silent || self.backlog_bytes.is_none() {
            self.silence = Duration::ZERO;
        } else if self.is_probed {
            self.silence += tick;
        }
        let is_near = self.round_trips.shortest().is_some_and(|time| time <= NEAR_ROUND_TRIP);
        let is_busy = self.bytes_per_second >= BUSY_BYTES_PER_SECOND;
        self.hangs = self.silence >= if is_near && !is_busy { SHORT_SILENCE } else { LONG_SILENCE };
        if self.hangs {
            self.healthy_period.restart(FIRST_HEALTHY_PERIOD, now);
        }
    }

    fn condition(&self, now: Duration) -> Condition {
        let limit = HARMLESS_BACKLOG_BYTES.max(self.bytes_per_second * LONGEST_BACKLOG_SECONDS);
        Condition {
            hangs: self.hangs,
            has_hung: self.healthy_period.lasts(now),
            is_overloaded: self.activity.is_some() && self.backlog_bytes > Some(limit),
        }
    }

    fn is_reading_due(&self, now: Duration) -> bool {
        self.probed_at.is_none_or(|probed_at| now >= probed_at + READING_INTERVAL)
    }

    fn begin_probe(&mut self, now: Duration) -> bool {
        if !self.is_probed {
            self.probed_at = Some(now);
        }
        !std::mem::replace(&mut self.is_probed, true)
    }
}

#[cfg(test)]
mod tests;
