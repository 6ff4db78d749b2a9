//! All replicas of this broker, and what images, the store and time change in them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use millrace_host::ActiveClock;
use millrace_host::task::run_woken_here;
use millrace_model::sickness::Measurements;
use millrace_model::{BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionId, TopicName};
use millrace_rpc::Routes;
use millrace_storage::StoreEvents;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::time::Instant;

use crate::core::{Assignment, IsrChange, Leadership, Role, View};
use crate::follower_stream::SendQueue;
use crate::metrics::ReplicationMetrics;
use crate::options::{AssignedReplica, ReplicaOptions, ThrottleRates, TierSource};
use crate::replica::{Actions, Replica, TierBacklog, succession};
use crate::shared::dormancy::{DormantReplica, Placement, WakeReason, sleeping, waking};
use crate::shared::{ReplicationContext, claims, request_isr_changes};
use crate::traffic::RecentTraffic;
use crate::watchers::Watchers;
use crate::{remote_high_watermarks, service, ticks};

/// The brokers as the newest image shows them, and this one as the controller registered it.
pub type ClusterView = View;

/// Most ISR changes in one request to the controller.
const MAX_CHANGES: usize = 2000;

/// All replicas of one broker; cheap to clone.
#[derive(Clone)]
pub struct Replicas(pub(crate) Arc<ReplicationContext>);

/// The numbers of this broker's replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// Replicas that have a [`Replica`] and a log.
    pub awake: usize,
    /// Replicas that have at most a row.
    pub dormant: usize,
}

/// Receives the events of a [`millrace_storage::Store`]. It is made before the store, and bound to
/// the replicas when they start. Earlier events are not needed: a replica reads its log's bounds
/// when it opens the log.
#[derive(Default)]
pub struct Events(OnceLock<Weak<ReplicationContext>>);

impl Events {
    fn shared(&self) -> Option<Arc<ReplicationContext>> {
        self.0.get()?.upgrade()
    }

    fn logs_moved(&self, logs: impl Iterator<Item = PartitionId>, start_moved: bool) {
        let Some(shared) = self.shared() else {
            return;
        };
        let mut actions = Actions::default();
        for replica in logs.filter_map(|id| shared.replica(id)) {
            replica.decide(&mut actions, |inner, log, now, fx| {
                inner.core.log_moved(log, now, fx);
                fx.low_watermark_moved |= start_moved;
            });
        }
        actions.run(&shared);
    }
}

impl StoreEvents for Events {
    fn durable(&self, progress: &[(PartitionId, Offset)]) {
        // The caller sends the acknowledgements, which is cheaper than to wake a thread for them.
        run_woken_here(|| self.logs_moved(progress.iter().map(|(id, _)| *id), false));
    }

    fn start_moved(&self, logs: &[PartitionId]) {
        self.logs_moved(logs.iter().copied(), true);
    }

    fn relocated(&self, id: PartitionId, directory: DirectoryId) {
        if let Some(shared) = self.shared() {
            shared.link.opened(id, directory);
        }
    }

    fn condition_changed(&self) {
        if let Some(shared) = self.shared() {
            shared.link.condition_changed();
        }
    }

    fn damaged(&self, log: PartitionId) {
        if let Some(replica) = self.shared().and_then(|shared| shared.replica(log)) {
            replica.start_repair();
        }
    }

    fn wake_wanted(&self, logs: &[PartitionId]) {
        if let Some(shared) = self.shared() {
            shared.dormancy.wake_later(logs.iter().copied());
        }
    }

    fn offline(&self, directory: DirectoryId, why: &str) {
        let Some(shared) = self.shared() else {
            return;
        };
        tracing::error!(%directory, why, "a log directory has failed; its replicas are offline until the broker restarts");
        for replica in shared.replicas() {
            if replica.open_log().is_some_and(|log| log.directory_id() == directory) {
                replica.fail();
            }
        }
        shared.link.directory_failed(directory, why);
    }
}

impl Replicas {
    /// Starts without replicas; [`Replicas::update`] adds them. `events` are those of the store.
    pub fn start(options: ReplicaOptions, events: &Events) -> Replicas {
        let beat = ticks::beat(options.settings.session_timeout);
        let clock = ActiveClock::new(options.host.clock.clone(), 3 * beat);
        let (isr_changes, requested) = mpsc::unbounded_channel();
        let (tick_list, added) = mpsc::unbounded_channel();
        let (inquiries, inquired) = mpsc::unbounded_channel();
        let shared = ReplicationContext::new(options, clock, tick_list, isr_changes, inquiries);
        if events.0.set(Arc::downgrade(&shared)).is_err() {
            tracing::error!("the events of the store belong to other replicas already");
        }
        let host = &shared.host;
        let stopping = || shared.stopping.clone();
        let asking = stopping().run_until_cancelled_owned(alter_isrs(shared.clone(), requested));
        host.spawn_essential(&host.tasks, "ISR requests", asking);
        let claiming = stopping().run_until_cancelled_owned(claims::send(shared.clone()));
        host.spawn_essential(&host.tasks, "claims of leaderships", claiming);
        let ticking = stopping().run_until_cancelled_owned(ticks::run(shared.clone(), beat, added));
        host.spawn_essential(&host.tasks, "replication clock", ticking);
        let inquiring = succession::inquire(shared.clone(), inquired);
        let inquiring = stopping().run_until_cancelled_owned(inquiring);
        host.spawn_essential(&host.tasks, "questions to successors", inquiring);
        let sleeping = stopping().run_until_cancelled_owned(sleeping::run(shared.clone()));
        host.spawn_essential(&host.tasks, "idle replicas", sleeping);
        let waking = stopping().run_until_cancelled_owned(waking::run(shared.clone()));
        host.spawn_essential(&host.tasks, "waking replicas", waking);
        Replicas(shared)
    }

    /// The gRPC services for other brokers.
    pub fn routes(&self) -> Routes {
        service::routes(&self.0)
    }

    /// Begins a new image, once all brokers know dormant replicas. Replicas that wake from now on
    /// take their roles from `placement`. Then pass [`Replicas::update`] the changes of those that
    /// are awake.
    pub fn show(&self, view: ClusterView, placement: Arc<dyn Placement>) {
        self.set_view(view);
        self.0.show(placement);
    }

    /// Takes over a new image: the brokers, the replicas that are new or changed and are to be
    /// awake, and those that are gone, whose logs are deleted. To be called in the order of images.
    pub fn update(
        &self,
        view: ClusterView,
        assigned: Vec<AssignedReplica>,
        removed: Vec<PartitionId>,
    ) {
        self.set_view(view);
        if !removed.is_empty() {
            self.0.remove(removed);
        }
        let any = !assigned.is_empty();
        for replica in assigned {
            self.assign(replica);
        }
        if any {
            self.release_throttled();
        }
    }

    /// Sets the store from which replicas get the snapshots of tiers. Those that need one wait for it.
    pub fn set_tier_source(&self, source: Arc<dyn TierSource>) {
        *self.0.tier_source.write() = Some(source);
    }

    /// What this broker may have to upload of a partition that it leads. A dormant replica wakes only
    /// if its row cannot tell.
    pub fn tier_backlog(&self, id: PartitionId) -> Option<TierBacklog> {
        if let Some(replica) = self.get(id) {
            return replica.tier_backlog();
        }
        let Some(dormant) = self.dormant(id) else {
            let leads = self.0.dormancy.placement()?.placed(id)?.leader == Some(self.0.node);
            self.0.dormancy.wake_later(leads.then_some(id));
            return None;
        };
        dormant.tier_backlog()
    }

    /// Sets the limits of throttled traffic.
    pub fn throttle(&self, throttles: ThrottleRates) {
        if self.0.throttle.set(throttles, self.0.host.clock.now()) {
            self.release_throttled();
        }
    }

    /// Sets the lanes of each stream to a leader; more than 16 count as 16. If the number changes, the
    /// streams are opened anew.
    pub fn set_lanes(&self, lanes: usize) {
        if self.0.wanted_lanes.swap(lanes, Ordering::Relaxed) != lanes {
            for connection in self.0.leader_connections() {
                connection.needs_check.notify_one();
            }
        }
    }

    /// Queues throttled replicas again, since their limits may have changed.
    fn release_throttled(&self) {
        for stream in self.0.follower_streams() {
            stream.lanes.iter().for_each(SendQueue::release_throttled);
            stream.catch_up.release_throttled();
        }
    }

    /// Tells the awake replicas of the brokers that have changed, if they share a partition.
    fn set_view(&self, view: ClusterView) {
        let shared = &self.0;
        let former = shared.view.read().clone();
        if *former == view {
            return;
        }
        let view = Arc::new(view);
        *shared.view.write() = view.clone();
        let brokers = former.brokers.keys().chain(view.brokers.keys()).copied();
        let changed =
            Vec::from_iter(brokers.filter(|id| former.brokers.get(id) != view.brokers.get(id)));
        let concerns_all = former.own_epoch != view.own_epoch
            || former.isolates_sick_brokers != view.isolates_sick_brokers
            || former.slow_directories != view.slow_directories
            || changed.contains(&shared.node);
        let mut actions = Actions::default();
        for replica in shared.replicas() {
            if concerns_all || replica.lock().core.depends_on(&changed) {
                shared.metrics.replica_visits.fetch_add(1, Ordering::Relaxed);
                replica.decide(&mut actions, |inner, log, now, fx| {
                    inner.core.set_view(view.clone(), log, now, fx);
                });
            }
        }
        actions.run(shared);
        for connection in shared.leader_connections() {
            connection.needs_check.notify_one();
            connection.may_need_probes.notify_one();
        }
    }

    fn assign(&self, assigned: AssignedReplica) {
        let shared = &self.0;
        let Some(replica) = shared.wake_or_add(assigned.id, WakeReason::Use, Some(&assigned))
        else {
            return;
        };
        shared.metrics.replica_visits.fetch_add(1, Ordering::Relaxed);
        replica.reconfigure(&assigned.settings);
        replica.lock().throttled = assigned.throttled;
        replica.lock().adding = assigned.adding;
        // The assignment may name brokers whose changes did not concern the replica so far.
        let view = shared.view.read().clone();
        if !replica.lock().core.has_view(&view) {
            replica.act(|inner, log, now, fx| inner.core.set_view(view, log, now, fx));
        }
        if let Assignment::Lead(lead) = &assigned.assignment {
            if !shared.dormancy.is_allowed() {
                self.count_isr_change(&replica, lead);
            }
            replica.assigned_leadership(lead.epoch);
        }
        replica.act(|inner, log, now, fx| inner.core.assign(assigned.assignment, log, now, fx));
        if assigned.settings.tier.is_some() {
            replica.follow_tier_start();
        }
    }

    fn count_isr_change(&self, replica: &Replica, lead: &Leadership) {
        let inner = replica.lock();
        let (before, _) = inner.core.isr_and_min();
        if inner.core.epoch() == lead.epoch && before > 0 {
            if lead.isr.len() < before {
                self.0.metrics.isr_shrinks.fetch_add(1, Ordering::Relaxed);
            } else if lead.isr.len() > before {
                self.0.metrics.isr_expands.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// The replica of a partition, if it is awake. It stays awake while the caller holds it.
    pub fn get(&self, id: PartitionId) -> Option<Arc<Replica>> {
        self.0.replica(id)
    }

    /// The replica of a partition, if it is dormant and can answer without waking.
    pub fn dormant(&self, id: PartitionId) -> Option<DormantReplica> {
        self.0.dormant(id)
    }

    /// Like [`Replicas::get`], for a replica that is about to get records. Its idle time begins anew.
    pub fn used(&self, id: PartitionId) -> Option<Arc<Replica>> {
        self.0.replica(id).inspect(|replica| replica.usage.note())
    }

    /// Begins to wake the replica of a partition, if it is dormant.
    pub fn wake(&self, id: PartitionId) {
        if let Some(replica) = self.0.wake(id, WakeReason::Use) {
            replica.usage.note();
        }
    }

    /// The replica of a partition, if this broker has one. If it is dormant or waking, this waits
    /// until it has taken up its role, for at most [`millrace_model::limits::WAKE_WAIT`].
    pub async fn awake(&self, id: PartitionId) -> Option<Arc<Replica>> {
        let replica = self.0.wake(id, WakeReason::Use)?;
        replica.wait_until_awake().await;
        Some(replica)
    }

    /// Wakes these replicas in the background, a bounded number at a time.
    pub fn wake_later(&self, ids: Vec<PartitionId>) {
        self.0.dormancy.wake_later(ids);
    }

    /// The high watermark of this broker's replica, whether that leads or follows. It wakes none.
    pub fn high_watermark(&self, id: PartitionId) -> Option<Offset> {
        self.0.high_watermark(id, true)
    }

    /// How many replicas are awake and dormant.
    pub fn counts(&self) -> ReplicaCounts {
        let awake = self.0.dormancy.awake.load(Ordering::Relaxed);
        let all = self.0.dormancy.placement().map_or(0, |placement| placement.replica_count());
        ReplicaCounts { awake, dormant: all.saturating_sub(awake) }
    }

    /// All awake replicas.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.0.replicas()
    }

    /// Waits until the replica of a partition takes requests as leader of `epoch`, or has failed.
    /// The wait ends at `deadline`, and `patience` after the leadership was assigned. So a replica
    /// that cannot take up its leadership, on a full disk for instance, delays its callers only
    /// once. The caller has checked that the image names this broker the leader.
    pub async fn wait_until_serving(
        &self,
        id: PartitionId,
        epoch: LeaderEpoch,
        patience: Duration,
        deadline: Instant,
    ) {
        if let Ok(replica) = tokio::time::timeout_at(deadline, self.0.wait_for_replica(id)).await {
            replica.wait_until_serving(epoch, patience, deadline).await;
        }
    }

    /// Asks a leader for the high watermarks of these partitions, and returns them in the same
    /// order. `None` for partitions that the broker does not lead, for all if it does not answer,
    /// and for those beyond [`millrace_model::limits::MAX_ENDS_ASKED`].
    pub async fn fetch_high_watermarks(
        &self,
        leader: BrokerId,
        ids: &[PartitionId],
    ) -> Vec<Option<Offset>> {
        remote_high_watermarks::fetch(&self.0, leader, ids).await
    }

    /// The watches by which readers learn that partitions have moved.
    pub fn watchers(&self) -> &Arc<Watchers> {
        &self.0.watchers
    }

    /// Metrics of all replicas.
    pub fn metrics(&self) -> &ReplicationMetrics {
        &self.0.metrics
    }

    /// How many replicas have failed.
    pub fn offline_count(&self) -> usize {
        let failed = self.0.offline.lock().clone();
        let replicas = failed.into_iter().filter_map(|id| self.get(id));
        replicas.filter(|replica| replica.lock().core.role() == Role::Offline).count()
    }

    /// How many replicas serve nothing, because their log cannot be opened or lacks committed records.
    pub fn unusable_count(&self) -> usize {
        let known = Vec::from_iter(self.0.unusable.lock().values().cloned());
        let replicas = known.iter().filter_map(Weak::upgrade);
        replicas.filter(|replica| replica.lock().core.is_opening()).count()
    }

    /// The topics that clients have lately written or read here, by name.
    pub fn active_topics(&self) -> Vec<(TopicName, RecentTraffic)> {
        self.0.traffic.lock().active(self.0.host.clock.now())
    }

    /// Waits until the logs of the partitions that have left this broker are deleted.
    pub async fn wait_for_deletions(&self) {
        self.0.wait_for_deletions().await;
    }

    /// Makes sure that a hand-over of all leaderships loses no acknowledged record (REPL-4). From now
    /// on acks=1 waits for the ISR too. A leader without a possible successor takes no further batch.
    /// Returns when the ISRs have what was acknowledged before and such leaders have committed their last
    /// batches, or at `deadline`.
    pub async fn prepare_hand_over(&self, deadline: Instant) {
        self.0.handing_over.store(true, Ordering::Relaxed);
        self.wait_for_followers(deadline).await;
    }

    /// Like [`Replicas::prepare_hand_over`], for a broker that is slow and keeps running (REPL-37). It keeps the
    /// leaderships that no other broker can take, so it refuses no batch.
    pub async fn prepare_slow_hand_over(&self, deadline: Instant) {
        self.0.is_slow.store(true, Ordering::Relaxed);
        self.wait_for_followers(deadline).await;
    }

    /// The broker is no longer slow, so acks=1 waits only for the leader again.
    pub fn end_slow_hand_over(&self) {
        self.0.is_slow.store(false, Ordering::Relaxed);
    }

    /// The speed of this broker's disks and links; `None` unless it isolates sick brokers. See
    /// [`millrace_storage::Store::sync_times`] for how often to call this.
    pub fn measure(&self) -> Option<Measurements> {
        let shared = &self.0;
        let is_enabled = shared.view.read().isolates_sick_brokers;
        is_enabled.then(|| {
            let of_links = shared.follower_brokers.lock().measurements(shared.uptime());
            Measurements { syncs: shared.store.sync_times(), ..of_links }
        })
    }

    /// The follower brokers that have hung and may not return yet, each with the length of its healthy period.
    pub fn hung_followers(&self) -> Vec<(BrokerId, Duration)> {
        self.0.follower_brokers.lock().held_out(self.0.uptime())
    }

    async fn wait_for_followers(&self, deadline: Instant) {
        let mut partitions = 0;
        for replica in self.0.replicas() {
            partitions += usize::from(replica.wait_until_copied(deadline).await);
            replica.wait_for_last_batches(deadline).await;
        }
        if partitions > 0 {
            tracing::warn!(
                partitions,
                "followers have not copied all records with acks=1 in time; those records may \
                 be lost when another broker takes over"
            );
        }
    }

    /// Ends all streams and all replicas, whose callers get an error. The logs stay open.
    pub fn stop(&self) {
        self.0.stopping.cancel();
        // The source may hold these replicas.
        *self.0.tier_source.write() = None;
        for replica in self.0.replicas() {
            self.0.remove_replica(replica.id());
            replica.stop();
        }
    }
}

/// Sends ISR changes to the controller, all waiting ones in one request.
async fn alter_isrs(
    shared: Arc<ReplicationContext>,
    mut queue: UnboundedReceiver<(Arc<Replica>, IsrChange)>,
) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, MAX_CHANGES).await > 0 {
        // Of each partition only the newest request counts.
        let newest: BTreeMap<_, _> =
            batch.drain(..).map(|(replica, change)| (change.id, (replica, change))).collect();
        let changes: Vec<_> = newest.values().map(|(_, change)| change.clone()).collect();
        let granted = request_isr_changes(&shared, changes).await;
        let mut actions = Actions::default();
        for (place, (replica, request)) in newest.into_values().enumerate() {
            let granted = granted.get(place) == Some(&true);
            replica.decide(&mut actions, |inner, _, now, fx| {
                inner.core.isr_answered(&request, granted, now, fx);
            });
        }
        actions.run(&shared);
    }
}
