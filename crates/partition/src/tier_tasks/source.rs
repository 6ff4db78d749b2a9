//! What a replica reads of the store when its log begins anew at the tier's end.

use futures::future::BoxFuture;
use millrace_model::{PartitionId, Tier};
use millrace_quorum::Quorum;
use millrace_replication::{TierSnapshot, TierSource};
use millrace_tier::{Remote, TierError, TierRef};

use crate::tiers::with_pointer;

pub(super) struct StoreSnapshots {
    pub remote: Remote,
    pub quorum: Quorum,
}

impl TierSource for StoreSnapshots {
    fn snapshot(
        &self,
        id: PartitionId,
        pointer: Tier,
    ) -> BoxFuture<'static, Result<TierSnapshot, String>> {
        let tier = with_pointer(&self.quorum.image(), id, pointer);
        let remote = self.remote.clone();
        Box::pin(async move {
            let tier = tier.ok_or_else(|| "the topic was deleted".to_owned())?;
            snapshot(&remote, &tier).await.map_err(|error| error.to_string())
        })
    }
}

async fn snapshot(remote: &Remote, tier: &TierRef) -> Result<TierSnapshot, TierError> {
    let manifest = remote.manifest(tier).await?;
    let producers = remote.snapshot(tier, &manifest).await?;
    let producers = producers.filter(|_| manifest.end == tier.pointer.end);
    let lacking = || TierError::Local("the manifest has no snapshot at its end".to_owned());
    Ok(TierSnapshot { producers: producers.ok_or_else(lacking)?, epochs: manifest.epochs.clone() })
}
