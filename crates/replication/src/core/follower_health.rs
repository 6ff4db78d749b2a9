//! What a leader broker knows about each of its follower brokers, over all partitions (REPL-35, REPL-36 and REPL-39).
//!
//! A *probe* is an empty message on a connection of its own, to which the follower responds at once.
//! Probes measure the round trip, and tell a process that hangs from one that is busy or waits for its disk. They are sent only while
//! records flow, or while a link is slow.
//!
//! Silence is counted in ticks, not by the clock, so that a pause of the leader does not count against a follower.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::sickness::{
    HealthyPeriod, Measurements, READING_INTERVAL, READING_LIFETIME, Readings, SlowLink, is_slow,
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

/// A sick follower is overloaded if it would need longer than this to catch up. The requests that producers have
/// under way come on top.
const LONGEST_BACKLOG: Duration = Duration::from_millis(2500);

/// A smaller backlog is no overload. The follower's rate says nothing after a quiet time.
const HARMLESS_BACKLOG_BYTES: u64 = 4 << 20;

/// An overload lasts this long after the backlog has fallen to half its limit. Otherwise producers with full buffers would
/// rush in whenever the follower has acknowledged a large commit.
const OVERLOAD_MEMORY: Duration = Duration::from_secs(2);

/// The rate at which a follower works off its backlog is an average over about this time.
const COPY_RATE_SPAN: Duration = Duration::from_secs(10);

/// A follower's disk has stopped if it lacks records, and acknowledges none for this long.
const STOPPED_AFTER: Duration = Duration::from_secs(3);

/// The same for a follower that has been working off a backlog. A narrow disk needs seconds for one large commit.
const STOPPED_WHILE_COPYING_AFTER: Duration = Duration::from_secs(12);

/// The state of a follower broker, as far as it concerns each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The follower lacks records, and responds to nothing.
    pub hangs: bool,
    /// The follower has hung, and its healthy period is not over.
    pub has_hung: bool,
    /// The follower lacks records, and has acknowledged none for seconds.
    pub has_stopped: bool,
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
    /// An entry for each follower that lacks records, or has just acknowledged its last ones.
    pub(super) backlogs: BTreeMap<BrokerId, Backlog>,
    /// Whether a slow replica is outside an ISR, and could not return within seconds.
    pub(super) has_laggard: bool,
}

/// The work of a follower broker in the partitions in which it is kept close.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    /// The bytes that it lacks.
    pub(super) bytes: u64,
    /// The bytes that it has acknowledged since the last tick.
    pub(super) copied_bytes: u64,
}

/// All follower brokers of this broker. Times are since the start of replication.
#[derive(Debug, Default)]
pub struct FollowerBrokers {
    brokers: BTreeMap<BrokerId, FollowerBroker>,
    last_tick_at: Duration,
    has_laggard: bool,
}

#[derive(Debug, Default)]
struct FollowerBroker {
    /// A restarted broker has no history. It may have moved to another place.
    epoch: BrokerEpoch,
    /// `None` while the broker has no stream.
    activity: Option<Activity>,
    sent_per_second: u64,
    copied: CopyRate,
    /// For how long the broker has had a backlog without working any of it off.
    copying_for: Duration,
    /// For how long the broker has lacked records without acknowledging any.
    ack_gap: Duration,
    overloaded_until: Duration,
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
    /// The broker has hung, and has not responded since. A fenced broker lacks no records, so it no longer `hangs`.
    is_unheard: bool,
}

/// The bytes of its backlog that a follower has lately worked off, and the milliseconds that this took. A narrow disk
/// acknowledges in rare bursts, so only the sums tell its rate.
#[derive(Clone, Copy, Debug, Default)]
struct CopyRate {
    bytes: u64,
    millis: u64,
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
                broker.register(stream.broker_epoch, now);
            }
        }
        let mut survey = Survey::default();
        let mut new_hangs = Vec::new();
        for (id, broker) in &mut self.brokers {
            let hung_before = broker.hangs;
            broker
                .note_activity(streams.iter().find(|stream| stream.broker == *id).copied(), passed);
            broker.count_silence(length, now);
            broker.count_gaps(length);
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
        self.has_laggard = survey.has_laggard;
        for (id, broker) in &mut self.brokers {
            broker.note_backlog(survey.backlogs.get(id).copied(), now);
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
        broker.note_response(now);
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

    /// The measurements of links and followers. The caller adds those of the disks.
    pub fn measurements(&self, now: Duration) -> Measurements {
        let mut measured =
            Measurements { has_laggard: self.has_laggard, ..Measurements::default() };
        for (peer, broker) in &self.brokers {
            measured.has_laggard |= broker.backlog_bytes > Some(2 * broker.backlog_limit());
            let is_conclusive =
                broker.round_trips.are_enough() && now < broker.responded_at + READING_LIFETIME;
            match broker
                .round_trips
                .shortest()
                .zip(broker.shortest_round_trip)
                .filter(|_| is_conclusive)
            {
                Some((time, usual)) if is_slow(time, usual) => {
                    measured.slow_links.push(SlowLink { peer: *peer, time, usual });
                }
                Some((time, usual)) => {
                    measured.quick_links += 1;
                    measured.quick_link_delay =
                        measured.quick_link_delay.max(time.saturating_sub(usual));
                }
                None => {}
            }
        }
        measured
    }

    /// The brokers whose healthy period after a hang is not over, each with the length of that period.
    pub fn held_out(&self, now: Duration) -> Vec<(BrokerId, Duration)> {
        let held_out = self.brokers.iter().filter(|(_, broker)| broker.healthy_period.lasts(now));
        held_out.map(|(id, broker)| (*id, broker.healthy_period.length())).collect()
    }

    /// Whether the broker must stay out after a hang. The answer is right before a tick has seen the broker's new stream.
    pub fn has_hung(&self, id: BrokerId, now: Duration) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.has_hung(now))
    }

    fn registered(&mut self, id: BrokerId, epoch: BrokerEpoch) -> Option<&mut FollowerBroker> {
        self.brokers.get_mut(&id).filter(|broker| broker.epoch == epoch)
    }
}

impl FollowerBroker {
    /// A broker may be restarted after a hang. The healthy period lets it catch up before writes wait for its disk.
    fn register(&mut self, epoch: BrokerEpoch, now: Duration) {
        let former = std::mem::replace(self, FollowerBroker { epoch, ..FollowerBroker::default() });
        if former.has_hung(now) {
            self.healthy_period.restart(FIRST_HEALTHY_PERIOD, now);
        }
    }

    fn has_hung(&self, now: Duration) -> bool {
        self.is_unheard || self.healthy_period.lasts(now)
    }

    fn note_response(&mut self, now: Duration) {
        self.silence = Duration::ZERO;
        if std::mem::take(&mut self.is_unheard) {
            self.healthy_period.repeat(now);
        }
    }

    /// The rate is a moving average over about a second.
    fn note_activity(&mut self, activity: Option<Activity>, passed: Duration) {
        let sent = |activity: Option<Activity>| activity.map_or(0, |activity| activity.sent_bytes);
        let new_bytes = sent(activity).saturating_sub(sent(self.activity));
        let kept_ms = u64::from(Duration::from_secs(1).saturating_sub(passed).subsec_millis());
        let new_share = new_bytes / passed.as_secs().max(1);
        self.sent_per_second = self.sent_per_second * kept_ms / 1000 + new_share;
        self.activity = activity;
    }

    fn count_silence(&mut self, tick: Duration, now: Duration) {
        if self.activity.is_some_and(|activity| activity.has_acknowledged) {
            self.note_response(now);
        } else if self.activity.is_none() || self.backlog_bytes.is_none() {
            self.silence = Duration::ZERO;
        } else if self.is_probed {
            self.silence += tick;
        }
        let is_near = self.round_trips.shortest().is_some_and(|time| time <= NEAR_ROUND_TRIP);
        let is_busy = self.sent_per_second >= BUSY_BYTES_PER_SECOND;
        self.hangs = self.silence >= if is_near && !is_busy { SHORT_SILENCE } else { LONG_SILENCE };
        if self.hangs {
            self.is_unheard = true;
            self.healthy_period.restart(FIRST_HEALTHY_PERIOD, now);
        }
    }

    /// The time of a hang says nothing about the speed of the disk.
    fn count_gaps(&mut self, tick: Duration) {
        if self.backlog_bytes.is_none() || self.hangs {
            self.ack_gap = Duration::ZERO;
            self.copying_for = Duration::ZERO;
            return;
        }
        self.ack_gap += tick;
        self.copying_for += tick;
        if self.activity.is_some_and(|activity| activity.has_acknowledged) {
            self.ack_gap = Duration::ZERO;
        }
    }

    fn note_backlog(&mut self, backlog: Option<Backlog>, now: Duration) {
        self.backlog_bytes = backlog.map(|backlog| backlog.bytes);
        let Backlog { bytes, copied_bytes } = backlog.unwrap_or_default();
        let is_overloaded = now < self.overloaded_until;
        if copied_bytes > 0 {
            self.copied.add(copied_bytes, std::mem::take(&mut self.copying_for));
        } else if bytes == 0 {
            self.copying_for = Duration::ZERO;
            if !is_overloaded {
                self.copied = CopyRate::default();
            }
        }
        if bytes > self.backlog_limit() / if is_overloaded { 2 } else { 1 } {
            self.overloaded_until = now + OVERLOAD_MEMORY;
        }
    }

    fn backlog_limit(&self) -> u64 {
        HARMLESS_BACKLOG_BYTES.max(self.copied.bytes_in(LONGEST_BACKLOG))
    }

    fn condition(&self, now: Duration) -> Condition {
        let patience =
            if self.copied.bytes > 0 { STOPPED_WHILE_COPYING_AFTER } else { STOPPED_AFTER };
        Condition {
            hangs: self.hangs,
            // A broker without a stream cannot join, and its partitions need no ticks.
            has_hung: self.activity.is_some() && self.has_hung(now),
            has_stopped: self.ack_gap >= patience,
            is_overloaded: self.activity.is_some() && now < self.overloaded_until,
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

impl CopyRate {
    fn add(&mut self, bytes: u64, took: Duration) {
        let kept =
            |sum: u64| sum * millis(COPY_RATE_SPAN.saturating_sub(took)) / millis(COPY_RATE_SPAN);
        *self =
            CopyRate { bytes: kept(self.bytes) + bytes, millis: kept(self.millis) + millis(took) };
    }

    /// The bytes that the follower works off in this time; 0 while its rate is not known.
    fn bytes_in(self, time: Duration) -> u64 {
        (self.bytes * millis(time)).checked_div(self.millis).unwrap_or(0)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
