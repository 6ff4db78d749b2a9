//! The options of replication, and what it needs of the rest of the broker.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::Host;
use millrace_model::{
    BrokerId, DamageKind, DirectoryId, LeaderEpoch, Offset, PartitionId, Tier, TierId, TopicName,
};
use millrace_rpc::PeerChannels;
use millrace_storage::{LogSettings, Store};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::core::{Assignment, Claim, IsrChange};

/// What [`crate::Replicas::start`] needs.
pub struct ReplicaOptions {
    /// This broker.
    pub node: BrokerId,
    /// Network, disk, time, randomness and tasks.
    pub host: Host,
    /// The logs.
    pub store: Store,
    /// Connections to other brokers.
    pub channels: PeerChannels,
    /// Requests to the controller.
    pub link: Arc<dyn ControllerLink>,
    /// Time limits and sizes.
    pub settings: ReplicaSettings,
}

/// Time limits and sizes.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaSettings {
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
    /// `broker.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `num.replica.fetchers`: the lanes of each stream that this broker opens to a leader, until
    /// [`crate::Replicas::set_lanes`] changes it.
    pub lanes: usize,
    /// Most bytes that may be in flight to a follower broker on each lane. A slow follower gets fewer.
    pub live_window_bytes: u64,
    /// Bytes that may be in flight to a follower broker on the `CatchUp` call.
    pub catch_up_window_bytes: u64,
    /// Bytes of one partition in a message before the next partition has its turn.
    pub chunk_bytes: usize,
    /// Bytes of batches after which a message is sent.
    pub message_bytes: usize,
    /// How long a new high watermark may wait for batches to be sent with.
    pub advance_delay: Duration,
    /// The same while the ISR is larger than `min.insync.replicas`. A new leader then finds the high
    /// watermark by itself, so only consumers that read from followers wait for it.
    pub lazy_advance_delay: Duration,
    /// `millrace.replica.idle.ms`: how long a replica stays awake without use; `None` for ever.
    pub idle: Option<Duration>,
    /// `millrace.replicas.awake.max`: above this number, the replicas that are idle longest sleep.
    pub max_awake: usize,
}

impl ReplicaSettings {
    /// How often brokers send keep-alives to each other while no controller with a majority answers them.
    pub(crate) fn heartbeat(&self) -> Duration {
        self.session_timeout / 4
    }

    /// How long the answers of all followers let a leader without fresh metadata acknowledge on its own (REPL-1).
    /// The controller counts a session from the last heartbeat before a hang. The remaining third is for that
    /// heartbeat's age. The answers also outlast two keep-alives: the leader's question and the follower's answer.
    pub(crate) fn answers_last(&self) -> Duration {
        self.session_timeout * 2 / 3
    }

    /// Bytes that this broker handles on a lane before it tells the leader by a message of its own.
    pub(crate) fn unreported_bytes(&self) -> u64 {
        (self.live_window_bytes / 64).max(1)
    }

    /// The least and the most bytes of a lane's window, for a follower with these
    /// [`ReplicaSettings::unreported_bytes`]. A window within those could stay full for ever.
    pub(crate) fn live_window_sizes(&self, unreported_bytes: u64) -> RangeInclusive<u64> {
        let most = self.live_window_bytes;
        unreported_bytes.saturating_mul(2).min(most)..=most
    }

    /// These settings for a broker that sends consumers to followers, if `reads_from_followers`.
    #[must_use]
    pub fn with_follower_reads(self, reads_from_followers: bool) -> ReplicaSettings {
        let lazy_advance_delay =
            if reads_from_followers { self.advance_delay } else { self.lazy_advance_delay };
        ReplicaSettings { lazy_advance_delay, ..self }
    }
}

impl Default for ReplicaSettings {
    fn default() -> ReplicaSettings {
        ReplicaSettings {
            lag_max: Duration::from_secs(30),
            session_timeout: Duration::from_secs(1),
            lanes: 1,
            live_window_bytes: 32 << 20,
            catch_up_window_bytes: 8 << 20,
            chunk_bytes: 1 << 20,
            message_bytes: 1 << 20,
            advance_delay: Duration::from_millis(3),
            lazy_advance_delay: Duration::from_millis(100),
            idle: Some(Duration::from_secs(120)),
            max_awake: 100_000,
        }
    }
}

/// Requests and reports to the controller. No method may block.
pub trait ControllerLink: Send + Sync + 'static {
    /// Requests changes, and returns for each, in their order, whether it was granted. A change
    /// without an answer counts as refused, although it may still be granted.
    fn alter_partitions(&self, changes: Vec<IsrChange>) -> BoxFuture<'static, Vec<bool>>;
    /// The last time at which this broker had all metadata that the controller had. A replica
    /// calls this under its lock, so it must take no lock that is held around
    /// [`crate::Replicas::update`].
    fn metadata_fresh_at(&self) -> Instant;
    /// Whether this broker's newest image has lagged for a session behind a controller that answers.
    /// A replica calls this under its lock too.
    fn lags_behind(&self) -> bool;
    /// Whether a controller with a majority answers this broker. While one does, brokers send each other no
    /// keep-alives.
    fn controller_reachable(&self) -> watch::Receiver<bool>;
    /// Whether the newest image shows this broker as fenced.
    fn is_fenced(&self, broker: BrokerId) -> bool;
    /// The leader of a partition in the newest image, also if this broker has no replica of it.
    fn leader_of(&self, id: PartitionId) -> Option<BrokerId>;
    /// The log of a replica is open in this directory. Reports it if the image shows another one.
    fn opened(&self, id: PartitionId, directory: DirectoryId);
    /// A log directory is short of space or slow, or no longer. Reports it, since other brokers
    /// should lead its partitions meanwhile.
    fn condition_changed(&self);
    /// Reports a replica whose log is damaged on its disk. True if the controller has removed it
    /// from ISR and ELR, because another replica can lead.
    fn replica_damaged(&self, report: DamageReport) -> BoxFuture<'static, bool>;
    /// Requests leaderships, and returns for each, in their order, whether it was granted. The list is
    /// empty if the controller did not answer.
    fn claim_leaderships(&self, claims: Vec<Claim>) -> BoxFuture<'static, Vec<bool>>;
    /// Reports a log directory that has failed.
    fn directory_failed(&self, directory: DirectoryId, why: &str);
    /// Requests a new start of a tier. An image shows whether it was granted.
    fn move_tier_start(&self, start: TierStart) -> BoxFuture<'static, ()>;
}

/// A replica whose log is damaged on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamageReport {
    /// Which partition.
    pub id: PartitionId,
    /// The leader epoch in this broker's image.
    pub leader_epoch: LeaderEpoch,
    /// What is wrong with the replica in that epoch.
    pub kind: DamageKind,
}

/// A leader's request to delete the records of a tiered partition before `start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierStart {
    /// Which partition.
    pub id: PartitionId,
    /// The epoch in which this broker leads it.
    pub leader_epoch: LeaderEpoch,
    /// The id of the tier.
    pub tier: TierId,
    /// The new log start.
    pub start: Offset,
    /// The leader epoch of the record before `start`, if the leader's own log has that.
    pub epoch_before: LeaderEpoch,
}

/// What a log must know to begin at the end of a tier.
#[derive(Clone, Debug)]
pub struct TierSnapshot {
    /// The producers there, as [`millrace_storage::Log::producer_snapshot_at`] gave them.
    pub producers: Bytes,
    /// The leader epochs of the tier, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// The store that has the tiers.
pub trait TierSource: Send + Sync + 'static {
    /// One attempt to read the snapshot at the end of a tier that is not empty. The error is for the
    /// operator. The replica asks again, with its newest pointer.
    fn snapshot(
        &self,
        id: PartitionId,
        tier: Tier,
    ) -> BoxFuture<'static, Result<TierSnapshot, String>>;
}

/// A replica that the image wants on this broker.
#[derive(Clone, Debug)]
pub struct AssignedReplica {
    /// Which partition.
    pub id: PartitionId,
    /// The topic's name.
    pub topic: TopicName,
    /// The recorded log directory; `None` if this broker is to choose one.
    pub directory: Option<DirectoryId>,
    /// Settings of the log.
    pub settings: LogSettings,
    /// The traffic that is limited while followers are not in sync.
    pub throttled: ThrottledTraffic,
    /// The replicas that a reassignment adds. Metrics show their traffic apart.
    pub adding: Vec<BrokerId>,
    /// Whether the replica leads or follows.
    pub assignment: Assignment,
}

/// The limited traffic of a partition, by its topic's settings and by the running job. Traffic to ISR members is never
/// limited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottledTraffic {
    /// Whether traffic to all followers is limited (`leader.replication.throttled.replicas`).
    pub leading: bool,
    /// The followers to which it is limited (`follower.replication.throttled.replicas`).
    pub followers: Vec<BrokerId>,
    /// The followers that the running job adds. The job's limits apply to them.
    pub moved: Vec<BrokerId>,
}

/// The limits of throttled traffic, in bytes a second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottleRates {
    /// For all partitions together whose leader's traffic is limited
    /// (`leader.replication.throttled.rate`).
    pub leading: Option<u64>,
    /// For each of these followers: this broker's share of the follower's limit
    /// (`follower.replication.throttled.rate`).
    pub followers: BTreeMap<BrokerId, u64>,
    /// For all replicas together that the running job adds.
    pub job_leading: Option<u64>,
    /// For each follower to which the job adds replicas: this broker's share of the job's limit.
    pub job_followers: BTreeMap<BrokerId, u64>,
    /// Whether the job's limits leave out as many bytes as producers write to the moving partitions.
    pub job_spares_writes: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_holds_more_than_its_follower_leaves_unreported() {
        let settings = ReplicaSettings::default();
        assert_eq!(settings.live_window_sizes(settings.unreported_bytes()), 1 << 20..=32 << 20);
        assert_eq!(settings.live_window_sizes(u64::MAX), 32 << 20..=32 << 20);
    }
}
