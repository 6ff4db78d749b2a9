//! [`Partitions`] and [`Partition`]. Each question to them has a file below.

pub(crate) mod by_key;
mod cold;
mod epoch_end;
pub(crate) mod offsets;
pub(crate) mod read;
mod sizes;
pub(crate) mod time;

use std::sync::Arc;

use millrace_metadata::Refusal;
use millrace_model::limits::{MAX_CONCURRENT_LOOK_UPS, MAX_WAKES_OF_A_REQUEST};
use millrace_model::{ErrorCode, LeaderEpoch, Offset, PartitionId, TopicId};
use millrace_protocol::messages::manage_store_request::ManageStoreRequest;
use millrace_protocol::messages::manage_store_response::ManageStoreResponse;
use millrace_protocol::report::TierReport;
use millrace_replication::{DormantReplica, OffsetsView, Replica};
use millrace_storage::ProducerInfo;
use millrace_tier::limits::MAX_CONCURRENT_SEARCHES;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::broker::LocalBroker;
use crate::error::RecordsError;
use crate::tiers::Tiers;

/// All partitions of one broker.
pub struct Partitions {
    node: Arc<LocalBroker>,
    tiers: Option<Arc<Tiers>>,
    /// A permit for each look-up by key that may read at once.
    look_ups: Semaphore,
}

/// One partition. It holds nothing, and does not keep its replica awake.
#[derive(Clone, Copy)]
pub struct Partition<'a> {
    all: &'a Partitions,
    id: PartitionId,
}

/// What a replica checks of a reader.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    /// The leader epoch that the reader knows (KIP-320).
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether a follower may answer (KIP-392).
    pub allow_follower: bool,
}

impl Reader {
    /// A reader that the leader serves, in any epoch.
    pub const OF_LEADER: Reader = Reader { leader_epoch: None, allow_follower: false };
    /// A reader that any replica serves, in any epoch.
    pub const OF_ANY_REPLICA: Reader = Reader { leader_epoch: None, allow_follower: true };
}

/// How long a search goes on if the store fails.
#[derive(Clone, Copy, Debug)]
pub enum Patience {
    /// The first failure ends it.
    OneAttempt,
    /// It is repeated until this time.
    Until(Instant),
}

/// What answers for a replica.
enum RowOrLog {
    Row(DormantReplica),
    Log(Arc<Replica>),
}

impl RowOrLog {
    fn offsets(&self, reader: Reader) -> Result<OffsetsView, RecordsError> {
        Ok(match self {
            RowOrLog::Row(row) => row.offsets(reader.leader_epoch, reader.allow_follower)?,
            RowOrLog::Log(replica) => {
                replica.offsets(reader.leader_epoch, reader.allow_follower)?
            }
        })
    }
}

impl Partitions {
    /// The partitions of a broker, which has `tiers` if it has a store.
    pub fn new(node: LocalBroker, tiers: Option<Arc<Tiers>>) -> Partitions {
        let look_ups = Semaphore::new(MAX_CONCURRENT_LOOK_UPS);
        Partitions { node: Arc::new(node), tiers, look_ups }
    }

    /// The broker that has these partitions.
    pub fn broker(&self) -> &Arc<LocalBroker> {
        &self.node
    }

    /// The broker's store, for the tasks that work on it and for reports. Readers need only [`Partitions::get`].
    pub fn tiers(&self) -> Option<&Arc<Tiers>> {
        self.tiers.as_ref()
    }

    /// What this broker tells `millrace doctor` of its store, if it has one.
    pub fn store_report(&self) -> Option<TierReport> {
        Some(self.tiers.as_ref()?.report(&self.node.image(), self.node.id))
    }

    /// Takes a step of `millrace tier` for an operator.
    ///
    /// # Errors
    /// With a sentence for the operator.
    pub async fn manage_store(
        &self,
        request: ManageStoreRequest,
    ) -> Result<ManageStoreResponse, Refusal> {
        let Some(tiers) = &self.tiers else {
            let why =
                format!("Broker {} has no object store; set millrace.remote.url.", self.node.id);
            return Err(Refusal::new(ErrorCode::InvalidRequest, why));
        };
        tiers.manage(&self.node, request).await
    }

    /// The partition with this id, whether it exists or not.
    pub fn get(&self, id: PartitionId) -> Partition<'_> {
        Partition { all: self, id }
    }

    /// Begins to wake the first dormant replicas in which `reader` has records to search, so that they
    /// share a sync. Returns the place of the first one that is left asleep.
    fn wake_needed(
        &self,
        ids: impl IntoIterator<Item = PartitionId>,
        reader: Reader,
    ) -> Option<usize> {
        let replicas = &self.node.replicas;
        let has_records = |id: PartitionId| {
            let view = replicas.dormant(id).and_then(|row| RowOrLog::Row(row).offsets(reader).ok());
            view.is_some_and(|view| view.log_start < view.log_end)
        };
        let mut needed = ids.into_iter().enumerate().filter(|(_, id)| has_records(*id));
        needed.by_ref().take(MAX_WAKES_OF_A_REQUEST).for_each(|(_, id)| replicas.wake(id));
        needed.next().map(|(place, _)| place)
    }

    /// How many partitions of a topic a request searches at a time. Tiers wait for the store together.
    pub fn searches_at_a_time(&self, topic: TopicId) -> usize {
        if self.node.image().tier_id(topic).is_some() { MAX_CONCURRENT_SEARCHES } else { 1 }
    }
}

impl Partition<'_> {
    /// The producers that this broker's replica knows (KIP-664).
    ///
    /// # Errors
    /// If this broker has no replica that serves.
    pub async fn producers(&self) -> Result<Vec<ProducerInfo>, RecordsError> {
        let holder = self.holder(|row| row.log_end() == Offset::ZERO).await?;
        let RowOrLog::Log(replica) = &holder else { return Ok(Vec::new()) };
        holder.offsets(Reader::OF_ANY_REPLICA)?;
        Ok(replica.log().producers())
    }

    /// The row of a dormant replica if that `suffices`. Otherwise the replica wakes.
    async fn holder(
        &self,
        suffices: impl FnOnce(&DormantReplica) -> bool,
    ) -> Result<RowOrLog, RecordsError> {
        match self.all.node.replicas.dormant(self.id).filter(suffices) {
            Some(row) => Ok(RowOrLog::Row(row)),
            None => Ok(RowOrLog::Log(self.awake().await?)),
        }
    }

    async fn awake(&self) -> Result<Arc<Replica>, RecordsError> {
        let node = &self.all.node;
        node.image().partition(self.id).ok_or(RecordsError::Unknown)?;
        node.replicas.awake(self.id).await.ok_or(RecordsError::NotLeader)
    }
}
