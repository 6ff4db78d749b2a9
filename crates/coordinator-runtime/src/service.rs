//! A coordinator: one driver for each partition of its topic that this broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millrace_config::Config;
use millrace_host::{Budget, Host, RwLock};
use millrace_metadata::{Delta, Image};
use millrace_model::{ErrorCode, LeaderEpoch, Offset, PartitionId, map_of};
use millrace_replication::{AppendFailure, Replicas};
use millrace_storage::Marker;
use tokio::sync::oneshot;
use tokio_util::sync::DropGuard;

use crate::connections::ProducerConnection;
use crate::driver::{Driver, DriverTimes, InlineResult, QueuedRequest, ResponseResult};
use crate::handle::{Command, ShardHandle};
use crate::kind::{CoordinatorKind, ShardId};
use crate::ledger::Ledger;
use crate::log::ReplicaLog;

/// A kind of coordinator on this broker.
pub struct Coordinator<K: CoordinatorKind> {
    kind: Arc<K>,
    host: Host,
    replicas: Replicas,
    drivers: RwLock<BTreeMap<i32, PartitionDriver<K>>>,
    stopped: AtomicBool,
    times: Arc<DriverTimes>,
    memory: Arc<Budget>,
}

/// What must hold for a request to be decided.
#[derive(Default)]
pub struct Conditions {
    /// The shard was loaded in this leader epoch.
    pub epoch: Option<LeaderEpoch>,
    /// This connection is open, and the newest of its producer.
    pub connection: Option<ProducerConnection>,
}

/// The drivers of one coordinator at one instant.
pub struct DriverMetrics {
    /// The coordinator's label in metrics.
    pub name: &'static str,
    /// How long the drivers have waited for loads and commits.
    pub times: Arc<DriverTimes>,
    /// Drivers that take requests.
    pub active: usize,
    /// Drivers that still read their log.
    pub loading: usize,
    /// Drivers that have ended, although this broker leads their partition.
    pub failed: usize,
    /// Requests in the queues of all drivers.
    pub queued_requests: usize,
}

/// One partition's driver. Dropping it ends the driver's task.
struct PartitionDriver<K: CoordinatorKind> {
    _running: DropGuard,
    id: PartitionId,
    epoch: LeaderEpoch,
    handle: Arc<ShardHandle<K, ReplicaLog>>,
}

impl<K: CoordinatorKind> Coordinator<K> {
    /// A coordinator without partitions. Its shards count in `memory`.
    pub(crate) fn new(
        kind: K,
        host: Host,
        replicas: Replicas,
        memory: Arc<Budget>,
    ) -> Coordinator<K> {
        Coordinator {
            kind: Arc::new(kind),
            host,
            replicas,
            drivers: Default::default(),
            stopped: Default::default(),
            times: Default::default(),
            memory,
        }
    }

    /// Starts and ends drivers for a new image. Call it after the replicas have been updated.
    pub(crate) fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta) {
        self.kind.update(config, image, delta);
        let topic = image.topic_named(K::TOPIC).filter(|_| K::owns_topic(image));
        let partitions = topic.into_iter().flat_map(|topic| image.partitions_of(topic.id));
        let led: BTreeMap<PartitionId, LeaderEpoch> = map_of(
            partitions
                .filter(|(_, partition)| partition.leader == Some(config.node_id))
                .map(|(id, partition)| (id, partition.leader_epoch)),
        );
        let mut drivers = self.drivers.write();
        if self.stopped.load(Ordering::Acquire) {
            return;
        }
        drivers.retain(|_, driver| led.get(&driver.id) == Some(&driver.epoch));
        for (id, epoch) in led {
            if !drivers.contains_key(&id.index)
                && let Some(started) = self.start(id, epoch)
            {
                drivers.insert(id.index, started);
            }
        }
        for driver in drivers.values() {
            for event in self.kind.events(delta) {
                // The driver may have ended.
                let _ = driver.handle.commands.send(Command::Event(event));
            }
        }
    }

    fn start(&self, id: PartitionId, epoch: LeaderEpoch) -> Option<PartitionDriver<K>> {
        let log = ReplicaLog::new(self.replicas.get(id)?, epoch, self.host.tasks.clone());
        let mut driver = Driver::new(self.kind.clone(), id.index, log, self.host.clock.clone());
        driver.times = self.times.clone();
        driver.ledger = Ledger::new(&self.memory, K::CHARGES);
        let (handle, task, _running) = ShardHandle::new(driver);
        self.host.spawn_essential(&self.host.tasks, "coordinator", task);
        Some(PartitionDriver { _running, id, epoch, handle })
    }

    /// Sends a request to the shard of a partition.
    ///
    /// # Errors
    /// NOT_COORDINATOR if another broker leads the partition, or begins to while the request waits;
    /// COORDINATOR_LOAD_IN_PROGRESS; the log's error if it refused the records; REQUEST_TIMED_OUT
    /// if the records may or may not be committed.
    pub async fn call(&self, partition: i32, request: K::Request) -> ResponseResult<K> {
        self.call_if(partition, Conditions::default(), request).await
    }

    /// Sends a request to the shard of a partition, which decides it only if the conditions hold.
    ///
    /// # Errors
    /// Those of [`Coordinator::call`], and NOT_COORDINATOR if a condition does not hold.
    pub async fn call_if(
        &self,
        partition: i32,
        Conditions { epoch, mut connection }: Conditions,
        request: K::Request,
    ) -> ResponseResult<K> {
        let handle = self.handle(partition, epoch).ok_or(ErrorCode::NotCoordinator)?;
        // If the shard could not be loaded, the queue is closed and the send below fails.
        if !handle.is_loaded() && !handle.requests.is_closed() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let answer = match handle.try_inline(request, &mut connection) {
            InlineResult::Answered(answer) => return answer,
            InlineResult::Pending(answer) => answer,
            InlineResult::MustQueue(request) => {
                let (reply, answer) = oneshot::channel();
                let sent = handle.requests.send(QueuedRequest { request, connection, reply }).await;
                sent.map_err(|_| ErrorCode::NotCoordinator)?;
                answer
            }
        };
        // A waiting request must not keep the driver alive.
        drop(handle);
        answer.await.unwrap_or(Err(ErrorCode::NotCoordinator))
    }

    /// Puts a request into the queue of a partition's shard, without waiting. Queued requests are decided in
    /// their order. The future resolves as [`Coordinator::call`] does.
    ///
    /// # Errors
    /// Gives the request back if the shard is not here or not loaded, or if its queue is full.
    pub fn enqueue(
        &self,
        partition: i32,
        request: K::Request,
    ) -> Result<impl Future<Output = ResponseResult<K>> + use<K>, K::Request> {
        let handle = self.handle(partition, None).filter(|handle| handle.is_loaded());
        let Some(handle) = handle else { return Err(request) };
        let (reply, answer) = oneshot::channel();
        let sent = handle.requests.try_send(QueuedRequest { request, connection: None, reply });
        sent.map_err(|refused| refused.into_inner().request)?;
        Ok(async move { answer.await.unwrap_or(Err(ErrorCode::NotCoordinator)) })
    }

    /// Gives an event to one shard, if that still runs.
    pub fn notify(&self, shard: ShardId, event: K::Event) {
        self.command(shard, Command::Event(event));
    }

    /// Appends a transaction's marker through a shard, which sees it in the order of the log.
    /// Returns the offset that must be committed.
    ///
    /// # Errors
    /// If the shard no longer runs, or the log refuses the marker. Nothing is appended.
    pub async fn append_marker(
        &self,
        shard: ShardId,
        marker: Marker,
    ) -> Result<Offset, AppendFailure> {
        let (reply, answer) = oneshot::channel();
        self.command(shard, Command::AppendMarker(marker, reply));
        answer.await.unwrap_or(Err(AppendFailure::NotLeader))
    }

    fn command(&self, (partition, epoch): ShardId, command: Command<K>) {
        if let Some(handle) = self.handle(partition, Some(epoch)) {
            // The driver may have ended.
            let _ = handle.commands.send(command);
        }
    }

    fn handle(
        &self,
        partition: i32,
        epoch: Option<LeaderEpoch>,
    ) -> Option<Arc<ShardHandle<K, ReplicaLog>>> {
        let drivers = self.drivers.read();
        let driver = drivers.get(&partition)?;
        epoch.is_none_or(|epoch| epoch == driver.epoch).then(|| driver.handle.clone())
    }

    /// The budget of all coordinators of this broker.
    pub(crate) fn memory(&self) -> Arc<Budget> {
        self.memory.clone()
    }

    /// The partitions with a driver, loaded or not.
    pub fn partitions(&self) -> Vec<i32> {
        self.drivers.read().keys().copied().collect()
    }

    /// The metrics of all loaded shards, with their leader epochs.
    pub async fn collect_metrics(&self) -> Vec<(ShardId, K::Metrics)> {
        let mut asked = Vec::new();
        for driver in self.drivers.read().values().filter(|driver| driver.handle.is_loaded()) {
            let (reply, answer) = oneshot::channel();
            // A driver that has ended drops the sender, which ends the wait below.
            let _ = driver.handle.commands.send(Command::CollectMetrics(reply));
            asked.push(((driver.id.index, driver.epoch), answer));
        }
        let mut measured = Vec::new();
        for (shard, answer) in asked {
            measured.extend(answer.await.map(|metrics| (shard, metrics)));
        }
        measured
    }

    /// How many drivers are in which state, and how many requests wait for them.
    pub(crate) fn driver_metrics(&self) -> DriverMetrics {
        let mut counts = DriverMetrics {
            name: K::NAME,
            times: self.times.clone(),
            active: 0,
            loading: 0,
            failed: 0,
            queued_requests: 0,
        };
        for PartitionDriver { handle, .. } in self.drivers.read().values() {
            counts.queued_requests += handle.requests.max_capacity() - handle.requests.capacity();
            match (handle.requests.is_closed(), handle.is_loaded()) {
                (true, _) => counts.failed += 1,
                (false, true) => counts.active += 1,
                (false, false) => counts.loading += 1,
            }
        }
        counts
    }

    /// Ends all drivers; waiting requests get NOT_COORDINATOR.
    pub(crate) fn stop(&self) {
        let mut drivers = self.drivers.write();
        self.stopped.store(true, Ordering::Release);
        drivers.clear();
    }
}
