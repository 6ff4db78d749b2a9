//! This broker's part in share groups. "QUEUE-9" and the like refer to `crates/queue/QUEUES.md`.
//!
//! As the leader of partitions:
//! - `sessions`: members open sessions, and acknowledge records in them;
//! - `partition`: one group's window on one partition, and the task that maintains it;
//! - `fetch`: what a ShareFetch does with a window, and whose turn it is;
//! - `sync`: loads and saves windows;
//! - `dead_letters`: writes the records that a group has given up to its dead-letter topic;
//! - `refresh`: compares windows with the state shard when no session would.
//!
//! As the coordinator of groups:
//! - `orders`: has the state shard make and delete states;
//! - `offsets`: asks leaders where a group begins, and how far it lags.
//!
//! `peers` carries the requests of both to other brokers.
//!
//! Locks are taken in this order: all sessions, one session, all partitions, one partition, its
//! replica.

mod dead_letters;
mod fetch;
mod offsets;
mod orders;
mod partition;
mod peers;
mod refresh;
mod sessions;
mod sync;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_config::{Config, broker};
use millrace_coordinator::group::share::Order;
use millrace_coordinator::share_state::Reminder;
use millrace_host::{Backoff, Host, Mutex, RwLock};
use millrace_metadata::{Delta, Image, Resource, ResourceKind};
use millrace_model::{BrokerId, PartitionId, Timestamp};
use millrace_partition::Partitions;
use millrace_queue::Verdict;
use millrace_quorum::Quorum;
use millrace_replication::Replicas;
use millrace_rpc::{ExchangeClient, PeerChannels};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::service::Coordinator;
use crate::share_settings::AllQueueSettings;
pub use crate::share_settings::QueueSettings;
use crate::{Groups, ShardId, ShareStates};
pub use dead_letters::check_topic_name;
pub use fetch::{NextRead, SessionPartition, Turn};
pub use offsets::Progress;
use partition::SharePartition;
use refresh::Occasion;
pub use sessions::{Confirmation, ConnectionSessions, ShareSession};

/// The pauses before a request to another broker is repeated.
const RETRIES: Backoff = Backoff::gentle(Duration::from_millis(5), Duration::from_millis(250));

/// A request that has failed for this long is logged.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The id of a group, and one of its partitions or members.
type InGroup<T> = (Arc<str>, T);

/// This broker's part in share groups.
pub struct Queues {
    /// The state shards that this broker leads.
    pub coordinator: Coordinator<ShareStates>,
    /// What has happened in the windows of this broker.
    pub counters: QueueCounters,
    /// Notified whenever the order of a group on this broker is complete.
    pub order_completed: Notify,
    this: Weak<Queues>,
    node: BrokerId,
    host: Host,
    quorum: Quorum,
    replicas: Replicas,
    records: Arc<Partitions>,
    groups: Arc<Coordinator<Groups>>,
    peers: ExchangeClient<peers::Service>,
    config: RwLock<Arc<Config>>,
    settings: RwLock<AllQueueSettings>,
    /// `share.coordinator.write.timeout.ms`.
    write_timeout: Duration,
    /// The zero of the clock of locks.
    started_at: Instant,
    /// The connection of a session owns it.
    sessions: Mutex<BTreeMap<InGroup<Arc<str>>, Weak<ShareSession>>>,
    /// The task of a partition owns it.
    partitions: Mutex<BTreeMap<InGroup<PartitionId>, Weak<SharePartition>>>,
    stopping: CancellationToken,
}

/// Records, counted since the start of the broker.
#[derive(Default)]
pub struct QueueCounters {
    /// Records that were handed to a member.
    pub delivered: AtomicU64,
    /// Acknowledged records, in the order of [`Verdict::ALL`].
    pub acknowledged: [AtomicU64; Verdict::ALL.len()],
    /// Records whose lock ran out.
    pub timed_out: AtomicU64,
    /// Offsets that the log lost before they were finished.
    pub expired: AtomicU64,
    /// Dead letters that were committed.
    pub dead_letters: AtomicU64,
}

impl Queues {
    /// Starts the share coordinator, without partitions, and the tasks that carry out `orders` and
    /// reminders.
    pub(crate) fn start(
        config: Arc<Config>,
        host: Host,
        quorum: Quorum,
        records: Arc<Partitions>,
        groups: Arc<Coordinator<Groups>>,
        channels: PeerChannels,
        mut orders: mpsc::UnboundedReceiver<(ShardId, Order)>,
    ) -> Arc<Queues> {
        let replicas = records.broker().replicas.clone();
        let (reminder_sender, mut reminders) = mpsc::unbounded_channel();
        let queues = Arc::new_cyclic(|this| Queues {
            coordinator: Coordinator::new(
                ShareStates::new(&config, reminder_sender),
                host.clone(),
                replicas.clone(),
                groups.memory(),
            ),
            counters: QueueCounters::default(),
            order_completed: Notify::new(),
            this: this.clone(),
            node: config.node_id,
            started_at: host.clock.now(),
            host,
            quorum,
            replicas,
            records,
            groups,
            peers: ExchangeClient::new(channels),
            settings: RwLock::new(AllQueueSettings::new(&config.settings, &Image::default())),
            write_timeout: config.settings.get(broker::SHARE_COORDINATOR_WRITE_TIMEOUT_MS),
            config: RwLock::new(config),
            sessions: Mutex::default(),
            partitions: Mutex::default(),
            stopping: CancellationToken::new(),
        });
        let this = queues.clone();
        queues.spawn(async move {
            while let Some((shard, order)) = orders.recv().await {
                this.spawn(this.clone().carry_out(shard, order));
            }
        });
        let this = queues.clone();
        queues.spawn(async move {
            while let Some(Reminder { group, partitions }) = reminders.recv().await {
                this.have_refreshed(&group, &partitions, Occasion::DeadLetters);
            }
        });
        queues
    }

    /// Takes the settings of a new image. Call it before the replicas are updated. Else a new leader
    /// could serve a group by older settings, and finish records without their dead letters.
    pub fn update_settings(&self, config: &Arc<Config>, image: &Image, delta: &Delta) {
        let concerns_groups = |resource: &Resource| resource.kind != ResourceKind::Topic;
        if delta.configs.iter().any(concerns_groups) || !delta.features.is_empty() {
            let settings = AllQueueSettings::new(&config.settings, image);
            *self.settings.write() = settings;
            *self.config.write() = config.clone();
        }
    }

    /// Follows a new image. Call it after the replicas have been updated.
    pub(crate) fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta) {
        self.coordinator.update(config, image, delta);
    }

    /// Ends all tasks. The next leaders load what was saved.
    pub(crate) fn stop(&self) {
        self.coordinator.stop();
        self.stopping.cancel();
    }

    /// The present settings of a group.
    pub fn settings_of(&self, group: &str) -> Arc<QueueSettings> {
        self.settings.read().of(group)
    }

    /// How long a client waits for the state shard: `share.coordinator.write.timeout.ms`.
    pub fn write_timeout(&self) -> Duration {
        self.write_timeout
    }

    /// The number of open sessions.
    pub fn session_count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// The number of windows.
    pub fn window_count(&self) -> usize {
        self.partitions.lock().len()
    }

    /// The time by the clock of locks, which never jumps.
    fn now(&self) -> Timestamp {
        Timestamp(0).after(self.host.clock.now().saturating_duration_since(self.started_at))
    }

    /// Runs a task until the broker stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.stopping.clone().run_until_cancelled_owned(task);
        self.host.spawn_essential(&self.host.tasks, "queues", task);
    }
}

/// Whether a request has failed for so long that an operator should know.
fn is_overdue(backoff: &Backoff) -> bool {
    backoff.waited() >= WARN_AFTER
}
