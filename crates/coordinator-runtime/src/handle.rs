//! The way of a request to a driver: through a queue to the driver's task, or decided in the
//! caller's task.
//!
//! A heartbeat costs less than two task switches. So the caller of a brief request
//! ([`CoordinatorKind::can_run_inline`]) locks the driver, if it is free, and lets it decide at
//! once. The lock is never held across an await, and callers never wait for it: if the driver is
//! busy, the request goes to the queue, and the driver handles all queued requests together.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use millrace_coordinator::Input;
use millrace_model::Offset;
use millrace_replication::AppendFailure;
use millrace_storage::Marker;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::connections::ProducerConnection;
use crate::driver::{Driver, InlineResult, QueuedRequest};
use crate::kind::CoordinatorKind;
use crate::log::CoordinatorLog;

/// The most decisions that are taken before their records are appended.
const MAX_DECISIONS_IN_BATCH: usize = 512;

/// Requests that wait for one driver; further callers wait for a place in the queue.
const MAX_QUEUED_REQUESTS: usize = 1024;

/// A driver and its queues, shared by its task and callers.
pub(super) struct ShardHandle<K: CoordinatorKind, L> {
    /// Set once the shard is loaded. A panic may leave the shard half changed, so it poisons the lock.
    driver: OnceLock<Mutex<Driver<K, L>>>,
    /// Notified when the driver must act earlier than its task has planned.
    wakeup: Notify,
    pub(super) requests: mpsc::Sender<QueuedRequest<K>>,
    /// Not bounded: commands come with new images, metric scrapes, and transactions that end.
    pub(super) commands: mpsc::UnboundedSender<Command<K>>,
}

impl<K: CoordinatorKind, L: CoordinatorLog> ShardHandle<K, L> {
    /// Returns the handle of `driver`, the task that runs it, and a guard whose drop ends the task.
    pub(super) fn new(driver: Driver<K, L>) -> (Arc<Self>, impl Future<Output = ()>, DropGuard) {
        let (request_sender, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let (command_sender, commands) = mpsc::unbounded_channel();
        let handle = Arc::new(ShardHandle {
            driver: OnceLock::new(),
            wakeup: Notify::new(),
            requests: request_sender,
            commands: command_sender,
        });
        let log = driver.log.clone();
        let stopping = CancellationToken::new();
        let guard = stopping.clone().drop_guard();
        let task = DriverTask { handle: handle.clone(), log, requests, commands, stopping };
        (handle, task.run(driver), guard)
    }

    /// Whether the shard is loaded.
    pub(super) fn is_loaded(&self) -> bool {
        self.driver.get().is_some()
    }

    /// Decides a request at once, if the driver is free and the log has room. Only then is
    /// `connection` taken.
    pub(super) fn try_inline(
        &self,
        request: K::Request,
        connection: &mut Option<ProducerConnection>,
    ) -> InlineResult<K> {
        let Some(Ok(mut driver)) = self.driver.get().map(Mutex::try_lock) else {
            return InlineResult::MustQueue(request);
        };
        if !driver.kind.can_run_inline(&request) || !driver.log.has_room() {
            return InlineResult::MustQueue(request);
        }
        let decided = driver.decide_inline(request, connection.take());
        if driver.needs_earlier_wakeup() {
            self.wakeup.notify_one();
        }
        decided
    }

    /// The driver; none before it is loaded, and none after a decision has panicked.
    fn lock(&self) -> Option<MutexGuard<'_, Driver<K, L>>> {
        self.driver.get()?.lock().ok()
    }
}

/// Messages to a driver from within the broker.
pub(super) enum Command<K: CoordinatorKind> {
    /// The cluster has changed, or the broker has done work for the shard.
    Event(K::Event),
    /// A transaction ends in this partition.
    AppendMarker(Marker, oneshot::Sender<Result<Offset, AppendFailure>>),
    /// Metrics are collected.
    CollectMetrics(oneshot::Sender<K::Metrics>),
}

/// The task of a driver. When it ends, waiting requests get NOT_COORDINATOR.
struct DriverTask<K: CoordinatorKind, L: CoordinatorLog> {
    handle: Arc<ShardHandle<K, L>>,
    log: Arc<L>,
    requests: mpsc::Receiver<QueuedRequest<K>>,
    commands: mpsc::UnboundedReceiver<Command<K>>,
    stopping: CancellationToken,
}

enum DriverEvent<K: CoordinatorKind> {
    Requests,
    Command(Command<K>),
    LogChanged,
    TimerDue,
    Stopped,
}

impl<K: CoordinatorKind, L: CoordinatorLog> DriverTask<K, L> {
    /// Loads the shard, and runs the driver until this broker no longer leads the partition.
    async fn run(mut self, mut driver: Driver<K, L>) {
        if self.stopping.run_until_cancelled(driver.load()).await != Some(Ok(())) {
            return;
        }
        driver.decide_exclusively(Input::Loaded);
        let topic = K::TOPIC;
        let partition = driver.partition;
        // Only this task sets `handle.driver`, so setting it cannot fail.
        let _ = self.handle.driver.set(Mutex::new(driver));
        let mut inbox = Vec::new();
        while let Some(until) = self.schedule_wakeup() {
            let event = self.next(until, &mut inbox).await;
            if matches!(event, DriverEvent::Requests) {
                self.log.wait_for_queue_capacity().await;
            }
            if !self.handle_event(event, &mut inbox) {
                break;
            }
        }
        tracing::debug!(topic, partition, "this broker no longer coordinates the partition");
    }

    /// Sends committed answers; returns when the driver must act next.
    fn schedule_wakeup(&self) -> Option<Instant> {
        let mut driver = self.handle.lock()?;
        driver.answer_committed().ok()?;
        Some(driver.schedule_wakeup())
    }

    async fn next(&mut self, until: Instant, inbox: &mut Vec<QueuedRequest<K>>) -> DriverEvent<K> {
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => DriverEvent::Stopped,
            () = self.log.wait_for_change() => DriverEvent::LogChanged,
            () = self.handle.wakeup.notified() => DriverEvent::TimerDue,
            Some(command) = self.commands.recv() => DriverEvent::Command(command),
            // The handle holds a sender, so the queue stays open.
            _ = self.requests.recv_many(inbox, MAX_DECISIONS_IN_BATCH) => DriverEvent::Requests,
            () = tokio::time::sleep_until(until) => DriverEvent::TimerDue,
        }
    }

    /// Handles one event; returns whether the driver continues.
    fn handle_event(&self, event: DriverEvent<K>, inbox: &mut Vec<QueuedRequest<K>>) -> bool {
        let Some(mut driver) = self.handle.lock() else {
            return false;
        };
        // The task may have waited for long before this event.
        if driver.answer_committed().is_err() {
            return false;
        }
        match event {
            DriverEvent::Requests => driver.handle_requests(inbox),
            DriverEvent::Command(Command::Event(event)) => {
                driver.decide_exclusively(Input::Event(event))
            }
            DriverEvent::Command(Command::CollectMetrics(reply)) => {
                // The request for metrics may have been cancelled.
                let _ = reply.send(driver.kind.collect_metrics(&driver.shard));
            }
            DriverEvent::Command(Command::AppendMarker(marker, reply)) => {
                // The sender may have stopped waiting; it sends the marker again then.
                let _ = reply.send(driver.append_marker(marker));
            }
            DriverEvent::LogChanged => {}
            DriverEvent::TimerDue => driver.tick(),
            DriverEvent::Stopped => return false,
        }
        true
    }
}

impl<K: CoordinatorKind, L: CoordinatorLog> Drop for DriverTask<K, L> {
    fn drop(&mut self) {
        if let Some(driver) = self.handle.driver.get() {
            // This runs after a panic too, so that no request waits for ever.
            let mut driver = driver.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            driver.close();
        }
    }
}
