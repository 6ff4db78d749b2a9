//! Decides when the tiers that this broker leads need work, and runs a bounded number of visits.
//!
//! A *look* reads memory only, and wakes no replica. A partition gets one each task interval while it
//! moves, and ever fewer while it is idle. Only a look that finds work leads to a *visit*.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use millrace_config::{Config, broker};
use millrace_host::log_limited;
use millrace_metadata::{Delta, Image, ResourceKind};
use millrace_model::{LeaderEpoch, Offset, PartitionId, Tier, TierId, TierSettings, Timestamp};
use millrace_replication::{PartitionWatcher, TierBacklog};
use millrace_tier::core::retention::expiry;
use millrace_tier::limits::{MAX_IDLE_LOOK, MAX_LOOKS_OF_A_ROUND};
use millrace_tier::{TierError, key_tag};
use tokio::time::Instant;

use super::visit::{Local, Visit, VisitOutcome, copies_at_once, needs_manifest, settings_of};
use crate::broker::LocalBroker;
use crate::tiers::agenda::Agenda;
use crate::tiers::{Tiers, led_epoch, name_of, tier_of};

/// An idle partition is looked at after this part of the time for which it has been idle.
const IDLE_SHARE: u32 = 8;

/// The trusted time has jumped if it has gained this much beyond one interval.
const TIME_JUMP: Duration = Duration::from_secs(60);

/// A tiered partition that this broker leads.
struct Led {
    epoch: LeaderEpoch,
    tier: TierId,
    /// What the partition adds to the metric of all tiers.
    bytes: u64,
    /// The log end at the last look, and when the partition last moved.
    log_end: Offset,
    active_at: Instant,
    /// Whether the prefix is on the agenda of sweeps.
    is_swept: bool,
    /// Whether a visit waits or runs.
    is_busy: bool,
    failures: u32,
    retry_at: Instant,
    /// A visit has found nothing to do in this state, and would not before this time.
    settled: Option<Box<(LocalLogState, Timestamp)>>,
}

/// All that decides what a visit finds in the local log.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LocalLogState {
    pointer: Tier,
    settings: TierSettings,
    high_watermark: Option<Offset>,
    has_closed: bool,
}

struct EndedVisit {
    id: PartitionId,
    epoch: LeaderEpoch,
    /// As it was when the visit began.
    state: LocalLogState,
    outcome: Result<VisitOutcome, TierError>,
}

struct Leaderships {
    node: Arc<LocalBroker>,
    tiers: Arc<Tiers>,
    /// The image, the settings and the master key that `led` follows.
    image: Arc<Image>,
    config: Arc<Config>,
    key: u64,
    /// The trusted time at the last round.
    time: Timestamp,
    led: BTreeMap<PartitionId, Led>,
    watcher: PartitionWatcher,
    looks: Agenda<PartitionId>,
    waiting: VecDeque<(Visit, LocalLogState)>,
    running: FuturesUnordered<BoxFuture<'static, EndedVisit>>,
}

pub(super) async fn run(node: Arc<LocalBroker>, tiers: Arc<Tiers>) {
    let mut images = node.quorum.images();
    images.mark_changed();
    let clock = node.host.clock.clone();
    let interval = tiers.times.interval;
    let mut leaderships = Leaderships {
        image: Arc::default(),
        config: node.config(),
        key: 0,
        time: Timestamp(0),
        led: BTreeMap::new(),
        watcher: node.replicas.watchers().watcher(),
        looks: Agenda::default(),
        waiting: VecDeque::new(),
        running: FuturesUnordered::new(),
        node,
        tiers,
    };
    let mut next_round = clock.now();
    loop {
        let wake = leaderships.looks.next_due().map_or(next_round, |due| due.min(next_round));
        tokio::select! {
            biased;
            Some(visited) = leaderships.running.next() => leaderships.visited(visited),
            changed = images.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(wake) => {}
        }
        let image = images.borrow_and_update().clone();
        leaderships.follow(image);
        let now = clock.now();
        if now >= next_round {
            next_round = now + interval;
            leaderships.note_moves(now);
        }
        for id in leaderships.looks.take(now, MAX_LOOKS_OF_A_ROUND) {
            leaderships.look(id, now);
        }
        leaderships.start_visits();
        // Downloads share this thread.
        tokio::task::yield_now().await;
    }
}

impl Leaderships {
    fn follow(&mut self, image: Arc<Image>) {
        let before = std::mem::replace(&mut self.image, image.clone());
        if Arc::ptr_eq(&before, &image)
            || (self.led.is_empty() && image.tiered_topics().next().is_none())
        {
            return;
        }
        let delta = Delta::between(&before, &image);
        let mut changed = delta.tiers.clone();
        let is_tiered = |id: &PartitionId| {
            before.tier_id(id.topic).is_some() || image.tier_id(id.topic).is_some()
        };
        changed.extend(delta.partitions.iter().map(|change| change.id).filter(is_tiered));
        let configured =
            delta.configs.iter().filter(|resource| resource.kind == ResourceKind::Topic);
        let configured =
            configured.filter_map(|resource| Some(image.topic_named(&resource.name)?.id));
        let mut topics = Vec::from_iter(configured.filter(|topic| image.tier_id(*topic).is_some()));
        topics.extend(&delta.tiered_topics);
        if before.tier_home() != image.tier_home() {
            topics.extend(image.tiered_topics().map(|(topic, _)| topic));
        }
        changed.extend(
            topics.into_iter().flat_map(|topic| image.partitions_of(topic)).map(|(id, _)| id),
        );
        let now = self.node.host.clock.now();
        changed.into_iter().for_each(|id| self.update(id, now));
    }

    /// Follows the image for a partition whose leader, pointer or settings may have changed.
    fn update(&mut self, id: PartitionId, now: Instant) {
        let wanted = led_epoch(&self.image, id, self.node.id).zip(self.image.tier(id));
        let is_same = |led: &Led| {
            wanted.is_some_and(|(epoch, tier)| (led.epoch, led.tier) == (epoch, tier.id))
        };
        if self.led.get(&id).is_some_and(|led| !is_same(led))
            && let Some(ended) = self.led.remove(&id)
        {
            self.tiers.led_bytes.fetch_sub(ended.bytes, Ordering::Relaxed);
            self.tiers.note_lag(id, &[]);
            self.watcher.unwatch(id);
            self.looks.remove(&id);
        }
        let Some((epoch, pointer)) = wanted else { return };
        self.watcher.watch(id);
        let led = self.led.entry(id).or_insert(Led {
            epoch,
            tier: pointer.id,
            bytes: 0,
            log_end: Offset::ZERO,
            active_at: now,
            is_swept: false,
            is_busy: false,
            failures: 0,
            retry_at: now,
            settled: None,
        });
        self.tiers.led_bytes.fetch_add(pointer.bytes, Ordering::Relaxed);
        self.tiers.led_bytes.fetch_sub(led.bytes, Ordering::Relaxed);
        led.bytes = pointer.bytes;
        led.active_at = now;
        // The partition's own uploads move its pointer. They go on with the next interval.
        if !led.is_busy {
            self.looks.add(id, now);
        }
    }

    /// Looks at the partitions that have moved; at all, if the settings or the master key have changed, or the
    /// trusted time has jumped. It does so when a second node first confirms the clock.
    fn note_moves(&mut self, now: Instant) {
        let config = self.node.config();
        let key = self.node.host.keys.as_ref().map_or(0, |keys| key_tag(&keys.current_id()));
        let before = std::mem::replace(&mut self.time, self.node.store.trusted_time());
        let has_jumped = self.time > before.after(self.tiers.times.interval + TIME_JUMP);
        if has_jumped || key != self.key || !Arc::ptr_eq(&config, &self.config) {
            (self.key, self.config) = (key, config);
            self.led.keys().for_each(|id| self.looks.add(*id, now));
        }
        self.watcher.take_moved().into_iter().for_each(|id| self.looks.add(id, now));
    }

    fn look(&mut self, id: PartitionId, now: Instant) {
        let broker = &self.node;
        let times = &self.tiers.times;
        let known = self.image.tier(id).zip(settings_of(&self.node, &self.image, id));
        let Some((led, (pointer, settings))) = self.led.get_mut(&id).zip(known) else { return };
        let backlog = broker.replicas.tier_backlog(id).filter(|log| log.leader_epoch == led.epoch);
        let Some(backlog) = backlog else {
            // The replica has not taken up the leadership yet.
            return self
                .looks
                .add(id, now + times.pause(0).max((now - led.active_at).min(times.interval)));
        };
        if std::mem::replace(&mut led.log_end, backlog.log_end) != backlog.log_end {
            led.active_at = now;
        }
        if !led.is_swept
            && backlog.log_end > Offset::ZERO
            && let Some(tier) = tier_of(&self.image, id)
        {
            led.is_swept = true;
            self.tiers.sweep_soon(&tier);
        }
        // While the store fails, visits are few and slow. The lag must grow all the same.
        if copies_at_once(&settings)
            && let Some(local) =
                broker.replicas.get(id).and_then(|awake| Local::of(awake, led.epoch).ok())
        {
            self.tiers.note_lag(id, &local.due(pointer, &settings, Offset(i64::MAX)));
        }
        if led.is_busy {
            return;
        }
        if now < led.retry_at {
            return self.looks.add(id, led.retry_at);
        }
        let has_closed = backlog.closed_end > pointer.end.max(backlog.local_start);
        let high_watermark = broker.replicas.high_watermark(id);
        let state = LocalLogState { pointer, settings, high_watermark, has_closed };
        let time = broker.store.trusted_time();
        let settled =
            led.settled.as_deref().filter(|(known, until)| *known == state && time < *until);
        let reads_log = settled.is_none() && (has_closed || may_exceed_size(&state, &backlog));
        let expires =
            expiry(pointer.expires_from, settings.retention_ms).filter(|_| !pointer.is_empty());
        if reads_log || expires.is_some_and(|at| at <= time) || needs_manifest(&self.node, pointer)
        {
            led.is_busy = true;
            let reads_log = has_closed || reads_log;
            let visit = Visit { id, epoch: led.epoch, settings, reads_log, has_closed };
            return self.waiting.push_back((visit, state));
        }
        // Storage closes an idle segment in its own time, and tells no watcher.
        let has_tail = backlog.log_end > pointer.end.max(backlog.local_start);
        let idle = if has_tail { (now - led.active_at) / IDLE_SHARE } else { MAX_IDLE_LOOK };
        let due = expires.into_iter().chain(settled.map(|(_, until)| *until)).min();
        let until_due =
            due.map(|at| Duration::from_millis(at.get().saturating_sub(time.get()).unsigned_abs()));
        let wait = until_due.map_or(idle, |until_due| until_due.min(idle));
        self.looks.add(id, now + wait.min(MAX_IDLE_LOOK).max(times.interval));
    }

    fn start_visits(&mut self) {
        let limit: usize =
            self.node.config().settings.get(broker::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE);
        while self.running.len() < limit
            && let Some((visit, state)) = self.waiting.pop_front()
        {
            let node = self.node.clone();
            let tiers = self.tiers.clone();
            self.running.push(Box::pin(async move {
                let outcome = visit.run(&node, &tiers, state.pointer.id).await;
                EndedVisit { id: visit.id, epoch: visit.epoch, state, outcome }
            }));
        }
    }

    fn visited(&mut self, EndedVisit { id, epoch, state, outcome }: EndedVisit) {
        // The image with the visit's own move must find the partition busy.
        self.follow(self.node.image());
        let now = self.node.host.clock.now();
        let led =
            self.led.get_mut(&id).filter(|led| (led.epoch, led.tier) == (epoch, state.pointer.id));
        let Some(led) = led else { return self.tiers.note_lag(id, &[]) };
        led.is_busy = false;
        led.settled = None;
        let failures = std::mem::take(&mut led.failures);
        let times = &self.tiers.times;
        let wait = match outcome {
            Ok(VisitOutcome::Unfinished) => Duration::ZERO,
            Ok(VisitOutcome::Changed) => times.interval,
            Ok(VisitOutcome::Settled(until)) => {
                led.settled = Some(Box::new((state, until)));
                times.interval
            }
            Err(error) => {
                // The store's health has logged the failures of the store as a whole.
                if !matches!(error, TierError::Changed | TierError::Store(_)) {
                    let partition = name_of(&self.image, id);
                    log_limited!(warn, partition, partition, %error,
                        "cannot upload or expire records of a tier; trying again");
                }
                led.failures = failures.saturating_add(1);
                led.retry_at = now + times.pause(failures);
                times.pause(failures)
            }
        };
        self.looks.add(id, now + wait);
    }
}

/// Whether retention by size may delete a segment. This counts uploaded local segments twice.
fn may_exceed_size(state: &LocalLogState, backlog: &TierBacklog) -> bool {
    let limit = u64::try_from(state.settings.retention_bytes);
    !state.pointer.is_empty()
        && limit.is_ok_and(|limit| state.pointer.bytes + backlog.bytes > limit)
}
