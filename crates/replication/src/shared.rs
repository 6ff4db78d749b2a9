//! State that all replicas of this broker share.

pub(crate) mod claims;
pub(crate) mod dormancy;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use millrace_host::{ActiveClock, Host, Mutex, RwLock, log_grouped};
use millrace_model::{BrokerId, Offset, PartitionId};
use millrace_rpc::PeerChannels;
use millrace_storage::Store;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::claims::Claims;
use self::dormancy::{Dormancy, Shard, WakeReason};
use crate::core::{ActiveTime, FollowerBrokers, IsrChange, Rules, View};
use crate::follower_stream::FollowerStream;
use crate::leader_connection::LeaderConnection;
use crate::metrics::ReplicationMetrics;
use crate::options::{ControllerLink, ReplicaOptions, ReplicaSettings, TierSource};
use crate::probes::ProbeCalls;
use crate::replica::Replica;
use crate::replica::succession::Inquiry;
use crate::shards::{SHARDS, shard};
use crate::throttle::Throttle;
use crate::traffic::Traffic;
use crate::watchers::Watchers;

/// The delay before a refused or lost ISR change is requested again.
const ISR_BACKOFF: Duration = Duration::from_millis(100);

/// Most logs that one image has deleted at a time.
const MAX_DELETING: usize = 1024;

/// How long to wait for the controller's answer before a request may be repeated.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that all replicas of a broker share.
pub(crate) struct ReplicationContext {
    pub(crate) node: BrokerId,
    pub(crate) host: Host,
    pub(crate) store: Store,
    pub(crate) channels: PeerChannels,
    pub(crate) link: Arc<dyn ControllerLink>,
    pub(crate) tier_source: RwLock<Option<Arc<dyn TierSource>>>,
    pub(crate) settings: ReplicaSettings,
    pub(crate) rules: Rules,
    pub(crate) clock: ActiveClock,
    /// Set when this broker is about to give up all its leaderships (REPL-4).
    pub(crate) handing_over: AtomicBool,
    /// Set while the controller may move this broker's leaderships for being slow (REPL-37).
    pub(crate) is_slow: AtomicBool,
    pub(crate) follower_brokers: Mutex<FollowerBrokers>,
    pub(crate) probe_calls: ProbeCalls,
    pub(crate) stopping: CancellationToken,
    pub(crate) metrics: ReplicationMetrics,
    pub(crate) traffic: Mutex<Traffic>,
    /// The replicas that have failed.
    pub(crate) offline: Mutex<BTreeSet<PartitionId>>,
    /// The replicas whose log could not be opened, or lacked records. Some may be repaired by now.
    pub(crate) unusable: Mutex<BTreeMap<PartitionId, Weak<Replica>>>,
    /// Takes replicas that begin to need regular ticks. Each is in there at most once.
    pub(crate) tick_list: mpsc::UnboundedSender<Arc<Replica>>,
    pub(crate) throttle: Throttle,
    pub(crate) watchers: Arc<Watchers>,
    pub(crate) view: RwLock<Arc<View>>,
    pub(crate) shards: Vec<RwLock<Shard>>,
    pub(crate) dormancy: Dormancy,
    started: Instant,
    /// Notified when a replica was made, and with each placement.
    pub(crate) arrivals: Notify,
    follower_streams: Mutex<BTreeMap<BrokerId, Arc<FollowerStream>>>,
    leader_connections: Mutex<BTreeMap<BrokerId, Arc<LeaderConnection>>>,
    pub(crate) next_stream: AtomicU64,
    /// The lanes that the settings want for each stream to a leader.
    pub(crate) wanted_lanes: AtomicUsize,
    /// Takes requests to the controller. A leadership has one at a time.
    pub(crate) isr_changes: mpsc::UnboundedSender<(Arc<Replica>, IsrChange)>,
    pub(crate) claims: Claims,
    /// Takes requests to successors. A tenure has at most one.
    pub(crate) inquiries: mpsc::UnboundedSender<Inquiry>,
    deleting: watch::Sender<BTreeSet<PartitionId>>,
    /// The number of tasks that make the log of each partition.
    making: watch::Sender<BTreeMap<PartitionId, usize>>,
}

impl ReplicationContext {
    pub(crate) fn new(
        options: ReplicaOptions,
        clock: ActiveClock,
        tick_list: mpsc::UnboundedSender<Arc<Replica>>,
        isr_changes: mpsc::UnboundedSender<(Arc<Replica>, IsrChange)>,
        inquiries: mpsc::UnboundedSender<Inquiry>,
    ) -> Arc<ReplicationContext> {
        let ReplicaSettings { lag_max, session_timeout: session, .. } = options.settings;
        Arc::new(ReplicationContext {
            node: options.node,
            started: options.host.clock.now(),
            host: options.host,
            store: options.store,
            channels: options.channels,
            link: options.link,
            tier_source: RwLock::default(),
            settings: options.settings,
            rules: Rules { lag_max, session, isr_backoff: ISR_BACKOFF },
            clock,
            handing_over: AtomicBool::new(false),
            is_slow: AtomicBool::new(false),
            follower_brokers: Mutex::default(),
            probe_calls: ProbeCalls::default(),
            stopping: CancellationToken::new(),
            metrics: ReplicationMetrics::default(),
            traffic: Mutex::default(),
            offline: Mutex::default(),
            unusable: Mutex::default(),
            tick_list,
            throttle: Throttle::default(),
            watchers: Arc::default(),
            view: RwLock::default(),
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            dormancy: Dormancy::default(),
            arrivals: Notify::new(),
            follower_streams: Mutex::default(),
            leader_connections: Mutex::default(),
            next_stream: AtomicU64::new(1),
            wanted_lanes: AtomicUsize::new(options.settings.lanes),
            isr_changes,
            claims: Claims::default(),
            inquiries,
            deleting: watch::Sender::new(BTreeSet::new()),
            making: watch::Sender::new(BTreeMap::new()),
        })
    }

    /// The time since replication started.
    pub(crate) fn uptime(&self) -> ActiveTime {
        self.host.clock.now() - self.started
    }

    pub(crate) fn shard(&self, id: PartitionId) -> &RwLock<Shard> {
        &self.shards[shard(id)]
    }

    /// The replica of a partition, if it is awake.
    pub(crate) fn replica(&self, id: PartitionId) -> Option<Arc<Replica>> {
        self.shard(id).read().awake.get(&id).cloned()
    }

    /// The high watermark of a replica that serves reads, awake or dormant.
    pub(crate) fn high_watermark(&self, id: PartitionId, allow_follower: bool) -> Option<Offset> {
        let offsets = match self.dormant(id) {
            Some(dormant) => dormant.offsets(None, allow_follower),
            None => self.replica(id)?.offsets(None, allow_follower),
        };
        Some(offsets.ok()?.high_watermark)
    }

    /// The replica that a message names.
    pub(crate) fn replica_named(&self, topic: &[u8], index: i32) -> Option<Arc<Replica>> {
        self.replica(crate::wire::partition(topic, index)?)
    }

    /// Waits until there is a replica of this id, and wakes it if it is dormant.
    pub(crate) async fn wait_for_replica(self: &Arc<Self>, id: PartitionId) -> Arc<Replica> {
        loop {
            let mut arrival = std::pin::pin!(self.arrivals.notified());
            arrival.as_mut().enable();
            if let Some(replica) = self.wake(id, WakeReason::Use) {
                return replica;
            }
            arrival.await;
        }
    }

    pub(crate) fn remove_replica(&self, id: PartitionId) -> Option<Arc<Replica>> {
        let replica = self.shard(id).write().awake.remove(&id)?;
        self.dormancy.awake.fetch_sub(1, Ordering::Relaxed);
        self.traffic.lock().remove_replica(id.topic);
        self.offline.lock().remove(&id);
        self.unusable.lock().remove(&id);
        Some(replica)
    }

    /// All awake replicas.
    pub(crate) fn replicas(&self) -> Vec<Arc<Replica>> {
        let mut all = Vec::new();
        for shard in &self.shards {
            all.extend(shard.read().awake.values().cloned());
        }
        all
    }

    /// The open stream of a follower broker.
    pub(crate) fn follower_stream(&self, follower: BrokerId) -> Option<Arc<FollowerStream>> {
        self.follower_streams.lock().get(&follower).cloned()
    }

    /// The open streams of all follower brokers.
    pub(crate) fn follower_streams(&self) -> Vec<Arc<FollowerStream>> {
        self.follower_streams.lock().values().cloned().collect()
    }

    /// Registers a follower's new stream and ends its older one. False if this one is the older.
    pub(crate) fn open_follower_stream(&self, stream: &Arc<FollowerStream>) -> bool {
        let mut streams = self.follower_streams.lock();
        if let Some(old) = streams.get(&stream.peer) {
            if old.key() >= stream.key() && !old.closed.is_cancelled() {
                return false;
            }
            old.closed.cancel();
        }
        streams.insert(stream.peer, stream.clone());
        true
    }

    pub(crate) fn close_follower_stream(&self, stream: &Arc<FollowerStream>) {
        stream.closed.cancel();
        self.follower_streams.lock().retain(|_, open| !Arc::ptr_eq(open, stream));
    }

    /// The connection to a leader broker, made if there is none.
    pub(crate) fn leader_connection(self: &Arc<Self>, leader: BrokerId) -> Arc<LeaderConnection> {
        let mut connections = self.leader_connections.lock();
        connections.entry(leader).or_insert_with(|| LeaderConnection::start(self, leader)).clone()
    }

    pub(crate) fn leader_connections(&self) -> Vec<Arc<LeaderConnection>> {
        self.leader_connections.lock().values().cloned().collect()
    }

    pub(crate) fn is_deleting(&self, id: PartitionId) -> bool {
        self.deleting.borrow().contains(&id)
    }

    /// Whether this partition has a replica, or a task that makes or deletes its log.
    pub(crate) fn looks_after(&self, id: PartitionId) -> bool {
        self.replica(id).is_some() || self.making.borrow().contains_key(&id) || self.is_deleting(id)
    }

    /// Waits while this partition's log is being deleted.
    pub(crate) async fn wait_until_deleted(&self, id: PartitionId) {
        let mut deleting = self.deleting.subscribe();
        let _ = deleting.wait_for(|ids| !ids.contains(&id)).await;
    }

    /// Runs a task that makes a log, and deletes it again if its partition has left meanwhile.
    pub(crate) fn make_log(
        self: &Arc<Self>,
        id: PartitionId,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.making.send_modify(|tasks| *tasks.entry(id).or_default() += 1);
        let shared = self.clone();
        self.host.tasks.spawn(async move {
            task.await;
            shared.making.send_modify(|tasks| match tasks.get_mut(&id) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(tasks.remove(&id)),
            });
        });
    }

    /// Waits until the partitions that have left this broker have no logs any more.
    pub(crate) async fn wait_for_deletions(&self) {
        let are_assigned =
            |tasks: &BTreeMap<_, _>| tasks.keys().all(|id| self.replica(*id).is_some());
        let _ = self.making.subscribe().wait_for(are_assigned).await;
        let _ = self.deleting.subscribe().wait_for(BTreeSet::is_empty).await;
    }

    /// Ends the replicas of these partitions, and deletes their logs in the background. A replica
    /// that wakes meanwhile waits for the deletion.
    pub(crate) fn remove(self: &Arc<Self>, ids: Vec<PartitionId>) {
        self.note_deleting(&ids);
        for replica in ids.iter().filter_map(|id| self.remove_replica(*id)) {
            replica.stop();
        }
        self.delete(ids);
    }

    fn note_deleting(&self, ids: &[PartitionId]) {
        self.deleting.send_modify(|deleting| deleting.extend(ids));
    }

    /// Deletes logs in the background.
    pub(crate) fn delete(self: &Arc<Self>, ids: Vec<PartitionId>) {
        self.note_deleting(&ids);
        let shared = self.clone();
        self.host.tasks.spawn(async move {
            let deletions = futures::stream::iter(ids);
            deletions.for_each_concurrent(MAX_DELETING, |id| shared.delete_log(id)).await;
        });
    }

    async fn delete_log(&self, id: PartitionId) {
        tokio::task::coop::consume_budget().await;
        if let Err(error) = self.store.delete(id).await {
            log_grouped!(warn, id, "cannot delete the log of a partition that has left this broker; check the log directory", %error);
        }
        self.deleting.send_if_modified(|ids| ids.remove(&id));
    }
}

/// Asks the controller for changes, and returns for each whether it was granted. The list is empty
/// if the controller did not answer.
pub(crate) async fn request_isr_changes(
    shared: &ReplicationContext,
    changes: Vec<IsrChange>,
) -> Vec<bool> {
    let count = changes.len();
    tracing::debug!(changes = count, "sending ISR changes to the controller");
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
    let failed = count.saturating_sub(granted.iter().filter(|granted| **granted).count());
    shared.metrics.failed_isr_updates.fetch_add(failed as u64, Ordering::Relaxed);
    granted
}
