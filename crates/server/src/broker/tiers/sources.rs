//! What replicas and share groups read of the store.

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_coordinator_runtime::queues::ColdRecords;
use millrace_model::{Offset, PartitionId, Tier, Timestamp};
use millrace_quorum::Quorum;
use millrace_replication::{TierSnapshot, TierSource};
use millrace_tier::{Remote, TierError, TierRef};

use millrace_partition::tiers::with_pointer;

pub(super) struct Sources {
    pub remote: Remote,
    pub quorum: Quorum,
}

impl Sources {
    fn read<T, F: Future<Output = Result<T, TierError>> + Send + 'static>(
        &self,
        id: PartitionId,
        pointer: Tier,
        read: impl FnOnce(Remote, TierRef) -> F,
    ) -> BoxFuture<'static, Result<T, String>> {
        let tier = with_pointer(&self.quorum.image(), id, pointer);
        let reading = tier.map(|tier| read(self.remote.clone(), tier));
        Box::pin(async move {
            let reading = reading.ok_or_else(|| "the topic was deleted".to_owned())?;
            reading.await.map_err(|error| error.to_string())
        })
    }
}

impl TierSource for Sources {
    fn snapshot(
        &self,
        id: PartitionId,
        tier: Tier,
    ) -> BoxFuture<'static, Result<TierSnapshot, String>> {
        self.read(id, tier, |remote, tier| async move {
            let manifest = remote.manifest(&tier).await?;
            let producers = remote.snapshot(&tier, &manifest).await?;
            let producers = producers.filter(|_| manifest.end == tier.pointer.end);
            let lacking = || TierError::Local("the manifest has no snapshot at its end".to_owned());
            Ok(TierSnapshot {
                producers: producers.ok_or_else(lacking)?,
                epochs: manifest.epochs.clone(),
            })
        })
    }
}

impl ColdRecords for Sources {
    fn batch_at(
        &self,
        id: PartitionId,
        tier: Tier,
        offset: Offset,
    ) -> BoxFuture<'static, Result<Option<Bytes>, String>> {
        self.read(id, tier, |remote, tier| async move { remote.batch_at(&tier, offset).await })
    }

    fn first_at(
        &self,
        id: PartitionId,
        tier: Tier,
        timestamp: Timestamp,
        below: Offset,
    ) -> BoxFuture<'static, Result<Option<Offset>, String>> {
        self.read(id, tier, |remote, tier| async move {
            let found = remote.offset_for_timestamp(&tier, timestamp, below).await?;
            Ok(found.map(|(offset, ..)| offset))
        })
    }
}
