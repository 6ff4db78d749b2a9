//! All replicas of this broker, and what images, the store and time change in them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use millrace_host::ActiveClock;
use millrace_model::{BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionId, TopicName};
use millrace_rpc::Routes;
use millrace_storage::StoreEvents;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::time::Instant;

use crate::core::{Assignment, IsrChange, Leadership, Role, View};
use crate::metrics::ReplicationMetrics;
use crate::options::{AssignedReplica, ReplicaOptions, ThrottleRates};
use crate::replica::{Actions, Replica, succession};
use crate::shared::ReplicationContext;
use crate::traffic::RecentTraffic;
use crate::watchers::Watchers;
use crate::{remote_high_watermarks, service};

/// The brokers as the newest image shows them, and this one as the controller registered it.
pub type ClusterView = View;

/// Most ISR changes in one request to the controller.
const MAX_CHANGES: usize = 2000;

/// How long to wait for the controller's answer before a request may be repeated.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

/// All replicas of one broker; cheap to clone.
#[derive(Clone)]
pub struct Replicas(pub(crate) Arc<ReplicationContext>);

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
        self.logs_moved(progress.iter().map(|(id, _)| *id), false);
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
        let beat = beat(options.settings.session_timeout);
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
        let ticking = stopping().run_until_cancelled_owned(tick(shared.clone(), beat, added));
        host.spawn_essential(&host.tasks, "replication clock", ticking);
        let inquiring = succession::inquire(shared.clone(), inquired);
        let inquiring = stopping().run_until_cancelled_owned(inquiring);
        host.spawn_essential(&host.tasks, "questions to successors", inquiring);
        Replicas(shared)
    }

    /// The gRPC services for other brokers.
    pub fn routes(&self) -> Routes {
        service::routes(&self.0)
    }

    /// Takes over a new image: the brokers, the replicas of this broker that are new or changed,
    /// and those that are gone, whose logs are deleted. To be called in the order of images.
    pub fn update(
        &self,
        view: ClusterView,
        assigned: Vec<AssignedReplica>,
        removed: Vec<PartitionId>,
    ) {
        let shared = &self.0;
        if **shared.view.read() != view {
            let view = Arc::new(view);
            *shared.view.write() = view.clone();
            let mut actions = Actions::default();
            for replica in shared.replicas() {
                replica.decide(&mut actions, |inner, log, now, fx| {
                    inner.core.set_view(view.clone(), log, now, fx);
                });
            }
            actions.run(shared);
            for connection in shared.leader_connections() {
                connection.needs_check.notify_one();
            }
        }
        for id in removed {
            if let Some(replica) = shared.remove_replica(id) {
                replica.stop();
            }
            shared.delete(id);
        }
        let any = !assigned.is_empty();
        for replica in assigned {
            self.assign(replica);
        }
        if any {
            self.release_throttled();
        }
    }

    /// Sets the limits of throttled traffic.
    pub fn throttle(&self, throttles: ThrottleRates) {
        if self.0.throttle.set(throttles, self.0.host.clock.now()) {
            self.release_throttled();
        }
    }

    /// Queues throttled replicas again, since their limits may have changed.
    fn release_throttled(&self) {
        for stream in self.0.follower_streams() {
            stream.live.release_throttled();
            stream.catch_up.release_throttled();
        }
    }

    fn assign(&self, assigned: AssignedReplica) {
        let replica = self.prepare(&assigned);
        replica.lock().throttled = assigned.throttled;
        replica.lock().adding = assigned.adding;
        if let Assignment::Lead(lead) = &assigned.assignment {
            self.count_isr_change(&replica, lead);
            replica.assigned_leadership(lead.epoch);
        }
        replica.act(|inner, log, now, fx| inner.core.assign(assigned.assignment, log, now, fx));
    }

    fn prepare(&self, assigned: &AssignedReplica) -> Arc<Replica> {
        if let Some(replica) = self.0.replica(assigned.id) {
            replica.reconfigure(&assigned.settings);
            return replica;
        }
        let replica = Replica::new(assigned, self.0.clone());
        self.0.add_replica(replica.clone());
        replica.open();
        replica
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

    /// The replica of a partition, if this broker has one.
    pub fn get(&self, id: PartitionId) -> Option<Arc<Replica>> {
        self.0.replica(id)
    }

    /// All replicas.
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

    /// The topics that clients have lately written or read here, by name.
    pub fn active_topics(&self) -> Vec<(TopicName, RecentTraffic)> {
        self.0.traffic.lock().active(self.0.host.clock.now())
    }

    /// Waits until the logs of the partitions that have left this broker are deleted.
    pub async fn wait_for_deletions(&self) {
        self.0.wait_for_deletions().await;
    }

    /// Makes sure that a hand-over of all leaderships loses no acknowledged record (rule 4). From now
    /// on acks=1 waits for the ISR too. Returns when the ISRs have what was acknowledged before, or
    /// at `deadline`.
    pub async fn prepare_hand_over(&self, deadline: Instant) {
        self.0.handing_over.store(true, Ordering::Relaxed);
        let mut partitions = 0;
        for replica in self.0.replicas() {
            partitions += usize::from(replica.wait_until_copied(deadline).await);
        }
        if partitions > 0 {
            tracing::warn!(
                partitions,
                "followers have not copied all records with acks=1 in time; this stop may lose them"
            );
        }
    }

    /// Ends all streams and all replicas, whose callers get an error. The logs stay open.
    pub fn stop(&self) {
        self.0.stopping.cancel();
        for replica in self.0.replicas() {
            self.0.remove_replica(replica.id());
            replica.stop();
        }
    }
}

/// How often replicas get a tick: several times a session.
fn beat(session: Duration) -> Duration {
    (session / 5).clamp(Duration::from_millis(10), Duration::from_millis(200))
}

/// Ticks the replicas that need it. While there are none, the task sleeps.
async fn tick(
    shared: Arc<ReplicationContext>,
    beat: Duration,
    mut added: UnboundedReceiver<Arc<Replica>>,
) {
    let mut replicas = Vec::new();
    loop {
        if replicas.is_empty() {
            replicas.extend(added.recv().await);
        }
        shared.clock.beat();
        tokio::time::sleep(beat).await;
        shared.clock.beat();
        let mut actions = Actions::default();
        replicas.extend(std::iter::from_fn(|| added.try_recv().ok()));
        replicas.retain(|replica| replica.tick(&mut actions));
        actions.run(&shared);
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
        tracing::debug!(changes = changes.len(), "sending ISR changes to the controller");
        // If the controller's answers do not arrive, acknowledgements of followers may not arrive
        // either. The controller would remove them from the ISR, and later fence this leader, the
        // last member.
        let controller_reachable = *shared.link.controller_reachable().borrow();
        let granted = if controller_reachable {
            let answer = shared.link.alter_partitions(changes);
            tokio::time::timeout(CONTROLLER_TIMEOUT, answer).await.unwrap_or_default()
        } else {
            Vec::new()
        };
        let mut actions = Actions::default();
        for (place, (replica, request)) in newest.into_values().enumerate() {
            let granted = granted.get(place) == Some(&true);
            shared.metrics.failed_isr_updates.fetch_add(u64::from(!granted), Ordering::Relaxed);
            replica.decide(&mut actions, |inner, _, now, fx| {
                inner.core.isr_answered(&request, granted, now, fx);
            });
        }
        actions.run(&shared);
    }
}
