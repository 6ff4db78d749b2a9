//! Replaces the records of a tier through a filter, and leaves no copy of the old ones in the store.

use std::sync::Arc;

use millrace_model::{Offset, PartitionId};
use millrace_tier::{BatchFilter, Rewritten, TierError, object_key};

use super::attachment::attachment_for;
use super::{Change, Tiers, led_epoch, tier_of};
use crate::broker::LocalBroker;

impl Tiers {
    /// Filters the remote segments that begin before `below`, in changes of bounded size between which
    /// uploads go on. Then it deletes at once all objects that the manifest does not name, and drops the
    /// partition from this broker's cache. It goes on if its caller is dropped.
    ///
    /// # Errors
    /// [`TierError::Changed`] if this broker does not lead. After any error, call it again.
    pub async fn rewrite(
        self: &Arc<Self>,
        node: &Arc<LocalBroker>,
        id: PartitionId,
        below: Offset,
        filter: Arc<dyn BatchFilter>,
    ) -> Result<Rewritten, TierError> {
        let tiers = self.clone();
        let node = node.clone();
        let rewriting = Box::pin(async move {
            let rewritten = tiers.rewrite_in_turns(&node, id, below, &filter).await;
            tiers.remote.forget(id);
            rewritten
        });
        self.tasks.run(rewriting).await
    }

    async fn rewrite_in_turns(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        below: Offset,
        filter: &Arc<dyn BatchFilter>,
    ) -> Result<Rewritten, TierError> {
        let mut rewritten = Rewritten::default();
        let mut from = Offset::ZERO;
        let (_turn, tier) = loop {
            let turn = self.turn(id).await;
            let image = node.image();
            let epoch = led_epoch(&image, id, node.id).ok_or(TierError::Changed)?;
            let Some(tier) = tier_of(&image, id) else { return Ok(rewritten) };
            let mut change = Change::begin(node, self, &tier, epoch).await?;
            let attachment = || attachment_for(node, &image, id);
            let (more, left) = change.draft.rewrite(from..below, filter, &attachment).await?;
            rewritten.segments += more.segments;
            rewritten.batches += more.batches;
            rewritten.records += more.records;
            // The last commit also drops expired segments, and proves the leadership.
            if more.segments > 0 || left.is_none() {
                change.commit(node).await?;
            }
            let Some(left) = left else { break (turn, tier) };
            from = left;
            drop(turn);
            // An upload that waits for the turn takes it now.
            tokio::task::yield_now().await;
        };
        let listed = self.list(node, id, &tier.prefix).await?;
        let orphans = self.all_orphans(node, id, &tier.prefix, &listed).await?;
        let keys = orphans.into_iter().map(|(name, kind)| object_key(&tier.prefix, name, kind));
        let keys = Vec::from_iter(keys);
        self.delete_all(node, keys).await?;
        Ok(rewritten)
    }
}
