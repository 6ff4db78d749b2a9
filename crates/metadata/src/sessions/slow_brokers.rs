//! Decides which brokers are slow, and when the metadata records that (REPL-36 and REPL-37).
//!
//! Each heartbeat leads to a list of the broker's directories that should count as slow. A change of that list is
//! recorded once it has lasted for a while. Before a directory is recorded as slow, the controller asks the broker to
//! prepare the hand-over of its leaderships, and waits for the confirmation.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::limits::SLOW_REPORT_DELAY;
use millrace_model::sickness::{
    HealthVerdict, HealthyPeriod, Measurements, SLOW_FACTOR, SlowLink, SlowPart, Slowness, is_slow,
    median,
};
use millrace_model::{BrokerId, DirectoryId};

use super::Sessions;
use crate::broker::Broker;
use crate::heartbeat::Heartbeat;
use crate::image::Image;

/// A comparison must find a broker slow for this long. If all disks become slow together, the readings of the other
/// brokers follow within this time.
const COMPARISON_DELAY: Duration = Duration::from_secs(3);

/// The healthy period of a broker that has had no relapse.
const FIRST_HEALTHY_PERIOD: Duration = Duration::from_secs(5);

/// How long the controller waits for a broker to prepare its hand-over. The broker itself gives up after 5 s.
const LONGEST_PREPARATION: Duration = Duration::from_secs(7);

/// A request to prepare stays in force for this long after its reason has gone, because the record that moves the
/// leaderships may already be under way.
const REQUEST_LIFETIME: Duration = Duration::from_secs(10);

/// What the controller knows about the speed of one broker.
#[derive(Clone, Debug, Default)]
pub(super) struct Health {
    /// `None` if only the fixed threshold applies to the broker.
    measurements: Option<Measurements>,
    /// The directories that should count as slow.
    wanted: Vec<DirectoryId>,
    /// When `wanted` has lasted long enough to be recorded.
    due_at: Duration,
    /// Whether this controller has had a heartbeat. Until then, the slow directories in the image stay.
    is_known: bool,
    evidence: Option<Slowness>,
    is_sick: bool,
    healthy_period: HealthyPeriod,
    /// Until when the broker is asked to be prepared for a hand-over.
    asked_until: Duration,
    is_prepared: bool,
}

/// A broker whose slow directories are not those in the image.
struct Difference<'a> {
    broker: &'a Broker,
    health: &'a Health,
}

impl Sessions {
    /// Judges the broker of a heartbeat.
    pub(super) fn note_health(&mut self, image: &Image, beat: &Heartbeat, now: Duration) {
        let Some(broker) = image.broker(beat.id) else { return };
        self.of(beat.id, beat.epoch, now).health.measurements.clone_from(&beat.measurements);
        let compared = self.compare(image, broker);
        let health = &mut self.of(beat.id, beat.epoch, now).health;
        health.update(broker, &beat.degraded.slow_sync, compared, now);
        let is_asked = health.adds_to(broker)
            && self.differences(image).any(|other| other.adds() && now >= other.health.due_at);
        let health = &mut self.of(beat.id, beat.epoch, now).health;
        if is_asked {
            health.asked_until = now + REQUEST_LIFETIME;
        }
        health.is_prepared = !beat.is_unprepared && now < health.asked_until;
    }

    /// What the reply to a heartbeat tells the broker.
    pub(crate) fn health_verdict(
        &self,
        image: &Image,
        broker: &Broker,
        now: Duration,
    ) -> HealthVerdict {
        let is_recorded = broker.is_slow();
        let session = self.brokers.get(&broker.id).filter(|session| session.epoch == broker.epoch);
        let health = session.map(|session| &session.health);
        let hands_over = is_recorded || health.is_some_and(|health| now < health.asked_until);
        HealthVerdict {
            hands_over,
            slowness: health.filter(|_| hands_over).and_then(|health| health.evidence),
            has_recovered: is_recorded && health.is_some_and(|health| !health.is_sick),
            has_laggard: self.all_measurements(image).any(|(_, measured)| measured.has_laggard),
        }
    }

    /// Whether a node should give up the role of the active controller, because its broker is slow.
    pub fn is_too_slow_to_control(&self, image: &Image, id: BrokerId) -> bool {
        image.broker(id).is_some_and(|broker| broker.is_slow() && self.measurements(id).is_some())
    }

    /// Whether the slow directories of this broker are not those in the image.
    pub(crate) fn has_slow_report(&self, broker: &Broker) -> bool {
        self.brokers.get(&broker.id).is_some_and(|session| session.health.differs_from(broker))
    }

    /// The brokers whose slow directories are to be recorded now. Brokers that become slow are recorded together, once the
    /// first of them is due, and so are brokers that recover. So no leader moves between two slow disks.
    pub(crate) fn due_slow_reports(
        &self,
        image: &Image,
        now: Duration,
    ) -> Vec<(BrokerId, Vec<DirectoryId>)> {
        let (slower, quicker): (Vec<_>, Vec<_>) =
            self.differences(image).partition(Difference::adds);
        let are_prepared = slower.iter().all(|one| one.health.is_prepared || one.broker.fenced);
        let patience = if are_prepared { Duration::ZERO } else { LONGEST_PREPARATION };
        let due = [(slower, patience), (quicker, Duration::ZERO)]
            .into_iter()
            .filter(|(group, wait)| group.iter().any(|one| now >= one.health.due_at + *wait));
        let due = due.flat_map(|(group, _)| group);
        due.map(|one| (one.broker.id, one.health.wanted.clone())).collect()
    }

    fn differences<'a>(&'a self, image: &'a Image) -> impl Iterator<Item = Difference<'a>> {
        self.brokers.iter().filter_map(|(id, session)| {
            let broker = image.broker(*id).filter(|broker| broker.epoch == session.epoch)?;
            let health = &session.health;
            health.differs_from(broker).then_some(Difference { broker, health })
        })
    }

    fn measurements(&self, id: BrokerId) -> Option<&Measurements> {
        self.brokers.get(&id)?.health.measurements.as_ref()
    }

    /// The measurements of all brokers that are not fenced.
    fn all_measurements<'a>(
        &'a self,
        image: &'a Image,
    ) -> impl Iterator<Item = (BrokerId, &'a Measurements)> {
        let unfenced = image.brokers().filter(|broker| !broker.fenced);
        unfenced.filter_map(|broker| Some((broker.id, self.measurements(broker.id)?)))
    }

    /// The directories of `broker` that are slow by comparison, and the evidence. A slow network makes all of them slow.
    fn compare(&self, image: &Image, broker: &Broker) -> Option<(Vec<DirectoryId>, Slowness)> {
        let own = self.measurements(broker.id)?;
        let of_network =
            || Some((broker.directories.clone(), self.slow_network(image, broker.id)?));
        let found = self.slow_disks(image, broker.id, own).or_else(of_network)?;
        (broker.is_slow() || self.stays_minority(image, broker.id)).then_some(found)
    }

    fn slow_disks(
        &self,
        image: &Image,
        id: BrokerId,
        own: &Measurements,
    ) -> Option<(Vec<DirectoryId>, Slowness)> {
        let conclusive = || own.syncs.iter().filter(|sync| sync.is_conclusive);
        let time = conclusive()
            .map(|sync| sync.time)
            .max()
            .filter(|time| is_slow(*time, Duration::ZERO))?;
        let peers = self.all_measurements(image).filter(|(peer, _)| *peer != id);
        let times = peers.flat_map(|(_, measured)| &measured.syncs).map(|sync| sync.time);
        let usual = median(times.collect()).filter(|usual| is_slow(time, *usual))?;
        let slow = conclusive().filter(|sync| is_slow(sync.time, usual)).map(|sync| sync.directory);
        Some((slow.collect(), Slowness { part: SlowPart::Disk, time, usual }))
    }

    /// A slow link has two ends. The broker is to blame if it has more slow links than quick ones, and if that excess is
    /// greater than at the other end of one of its slow links.
    ///
    /// A round trip includes the wait for a core. So the link must also have grown five times as much as the quick links.
    fn slow_network(&self, image: &Image, id: BrokerId) -> Option<Slowness> {
        let excess = |broker: BrokerId| {
            let quick = self.measurements(broker).map_or(0, |measured| measured.quick_links);
            self.slow_links_of(image, broker).len().saturating_sub(quick as usize)
        };
        let links = self.slow_links_of(image, id);
        let own_excess = if links.is_empty() { 0 } else { excess(id) };
        let (_, link) = links.into_iter().find(|(peer, _)| own_excess > excess(*peer))?;
        let with_quick =
            self.all_measurements(image).filter(|(_, measured)| measured.quick_links > 0);
        let common = median(with_quick.map(|(_, measured)| measured.quick_link_delay).collect());
        let stands_out =
            link.time.saturating_sub(link.usual) >= common.unwrap_or_default() * SLOW_FACTOR;
        stands_out.then_some(Slowness {
            part: SlowPart::Network,
            time: link.time,
            usual: link.usual,
        })
    }

    /// The slow links of a broker by their other ends, whichever end has measured them.
    fn slow_links_of(&self, image: &Image, id: BrokerId) -> BTreeMap<BrokerId, SlowLink> {
        let mut links = BTreeMap::new();
        for (reporter, measured) in self.all_measurements(image) {
            for link in &measured.slow_links {
                if reporter == id {
                    links.insert(link.peer, *link);
                } else if link.peer == id {
                    links.insert(reporter, *link);
                }
            }
        }
        links
    }

    /// Whether fewer than half of the unfenced brokers would be slow with this one.
    fn stays_minority(&self, image: &Image, id: BrokerId) -> bool {
        let unfenced = || image.brokers().filter(|broker| !broker.fenced);
        let is_wanted = |id| self.brokers.get(&id).is_some_and(|one| !one.health.wanted.is_empty());
        let slow = unfenced().filter(|one| one.id == id || one.is_slow() || is_wanted(one.id));
        2 * slow.count() < unfenced().count()
    }
}

impl Health {
    /// `over_threshold` has the directories that the broker itself has found slow by the fixed threshold.
    fn update(
        &mut self,
        broker: &Broker,
        over_threshold: &[DirectoryId],
        compared: Option<(Vec<DirectoryId>, Slowness)>,
        now: Duration,
    ) {
        let (by_comparison, evidence) = compared.unzip();
        let by_comparison = by_comparison.unwrap_or_default();
        let is_sick = |id: &DirectoryId| over_threshold.contains(id) || by_comparison.contains(id);
        let recorded = &broker.degraded.slow_sync;
        self.is_sick = broker.directories.iter().any(is_sick);
        if self.is_sick {
            self.evidence = evidence;
        }
        if recorded.iter().any(is_sick) {
            self.healthy_period.restart(FIRST_HEALTHY_PERIOD, now);
        }
        let stays_out = self.measurements.is_some() && self.healthy_period.lasts(now);
        let directories = broker.directories.iter().copied();
        let wanted: Vec<DirectoryId> =
            directories.filter(|id| is_sick(id) || (stays_out && recorded.contains(id))).collect();
        let is_compared = |id: &DirectoryId| !recorded.contains(id) && !over_threshold.contains(id);
        let delay =
            if wanted.iter().any(is_compared) { COMPARISON_DELAY } else { SLOW_REPORT_DELAY };
        // A directory may pass the fixed threshold while it waits for the longer delay.
        let is_same = self.is_known && wanted == self.wanted;
        self.due_at = if is_same { self.due_at.min(now + delay) } else { now + delay };
        self.wanted = wanted;
        self.is_known = true;
    }

    fn differs_from(&self, broker: &Broker) -> bool {
        let recorded = &broker.degraded.slow_sync;
        let differs = |id: &DirectoryId| self.wanted.contains(id) != recorded.contains(id);
        self.is_known && broker.directories.iter().any(differs)
    }

    /// Whether a directory should become slow, so that leaderships would move.
    fn adds_to(&self, broker: &Broker) -> bool {
        let recorded = &broker.degraded.slow_sync;
        broker.directories.iter().any(|id| self.wanted.contains(id) && !recorded.contains(id))
    }
}

impl Difference<'_> {
    fn adds(&self) -> bool {
        self.health.adds_to(self.broker)
    }
}
