//! Connects transaction coordinators with the leaders of partitions. "TXN-9" and the like refer to
//! `crates/coordinator/TRANSACTIONS.md`.
//!
//! - `join`: before a transaction's first batch, the leader asks the coordinator;
//! - `end`: after its outcome is committed, the coordinator has the leaders write markers;
//! - `peers`: carries both requests to other brokers;
//! - `wire`: their form in `proto/transactions.proto`.

mod end;
mod join;
mod peers;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use millrace_config::{Config, broker};
use millrace_host::{Budget, Host};
use millrace_metadata::{Delta, Image};
use millrace_model::{BrokerId, LeaderEpoch, PartitionId};
use millrace_quorum::Quorum;
use millrace_replication::Replicas;
use millrace_rpc::{ExchangeClient, PeerChannels};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::service::Coordinator;
use crate::{Groups, TransactionalIds};
pub use join::TransactionalWriter;

/// As in Kafka, a transaction counts as late this long after `transaction.max.timeout.ms`.
const LATE_AFTER: Duration = Duration::from_secs(5 * 60);

/// A partition in one leader epoch.
type Leadership = (PartitionId, LeaderEpoch);

/// This broker's part in transactions.
pub struct Transactions {
    /// The transactional ids that this broker coordinates.
    pub coordinator: Coordinator<TransactionalIds>,
    /// Partitions that have asked a coordinator to join a transaction.
    pub joins: AtomicU64,
    /// Partitions that have asked a coordinator to join a transaction, and could not join.
    pub failed_joins: AtomicU64,
    node: BrokerId,
    host: Host,
    quorum: Quorum,
    replicas: Replicas,
    groups: Arc<Coordinator<Groups>>,
    peers: ExchangeClient<peers::Service>,
    /// `transaction.partition.verification.enable`.
    verifies_partitions: AtomicBool,
    /// `transaction.max.timeout.ms`.
    max_timeout: Duration,
    stopping: CancellationToken,
}

impl Transactions {
    /// Starts the transaction coordinator, without partitions, and the task that sends its markers.
    pub(crate) fn start(
        config: Arc<Config>,
        host: Host,
        quorum: Quorum,
        replicas: Replicas,
        groups: Arc<Coordinator<Groups>>,
        channels: PeerChannels,
        memory: Arc<Budget>,
    ) -> Arc<Transactions> {
        let (sender, mut decided) = mpsc::unbounded_channel();
        let kind = TransactionalIds::new(&config, sender);
        let transactions = Arc::new(Transactions {
            coordinator: Coordinator::new(kind, host.clone(), replicas.clone(), memory),
            joins: AtomicU64::new(0),
            failed_joins: AtomicU64::new(0),
            node: config.node_id,
            host,
            quorum,
            replicas,
            groups,
            peers: ExchangeClient::new(channels),
            verifies_partitions: true.into(),
            max_timeout: config.settings.get(broker::TRANSACTION_MAX_TIMEOUT_MS),
            stopping: CancellationToken::new(),
        });
        let this = transactions.clone();
        transactions.spawn(async move {
            while let Some((shard, markers)) = decided.recv().await {
                this.spawn(this.clone().send_markers(shard, markers));
            }
        });
        transactions
    }

    /// Follows a new image. Call it after the replicas have been updated.
    pub(crate) fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta) {
        let verifies = config.settings.get(broker::TRANSACTION_PARTITION_VERIFICATION_ENABLE);
        self.verifies_partitions.store(verifies, Ordering::Relaxed);
        self.coordinator.update(config, image, delta);
    }

    /// Ends all tasks. The next coordinators send the markers that are missing.
    pub(crate) fn stop(&self) {
        self.coordinator.stop();
        self.stopping.cancel();
    }

    /// A transaction is late if it is still open this long after its last batch.
    pub fn late_after(&self) -> Duration {
        self.max_timeout + LATE_AFTER
    }

    /// Runs a task until the broker stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.stopping.clone().run_until_cancelled_owned(task);
        self.host.spawn_essential(&self.host.tasks, "transactions", task);
    }

    /// Returns when one of these partitions has another leader epoch, or is deleted.
    async fn leader_changed(&self, partitions: &[Leadership]) {
        let has_changed = |image: &Arc<Image>| {
            let epoch_of = |id| Some(image.partition(id)?.leader_epoch);
            partitions.iter().any(|(id, epoch)| epoch_of(*id) != Some(*epoch))
        };
        if self.quorum.images().wait_for(has_changed).await.is_err() {
            std::future::pending().await
        }
    }
}
