//! Replaces the records of a tier through a filter, and leaves no copy of the old ones in the store.

use std::sync::Arc;

use millrace_model::{Offset, PartitionId, Uuid};
use millrace_tier::{BatchFilter, Rewritten, TierError, object_key};

use super::attachment::attachment_for;
use super::{Change, Tiers, led_epoch, tier_of};
use crate::broker::LocalBroker;

impl Tiers {
    /// Filters the remote segments that begin before `below`, in changes of bounded size between which
    /// uploads go on. Each manifest says how far the erasure `order` has come. Then it deletes at once all objects that the manifest does not name, and drops the
    /// partition from this broker's cache. It goes on if its caller is dropped.
    ///
    /// # Errors
    /// [`TierError::Changed`] if this broker does not lead, or the order has ended. After any error, call it again.
    pub async fn rewrite(
        self: &Arc<Self>,
        node: &Arc<LocalBroker>,
        id: PartitionId,
        order: Uuid,
        below: Offset,
        filter: Arc<dyn BatchFilter>,
    ) -> Result<Rewritten, TierError> {
        let tiers = self.clone();
        let node = node.clone();
        let rewriting = Box::pin(async move {
            let rewritten = tiers.rewrite_in_turns(&node, id, order, below, &filter).await;
            tiers.remote.forget(id);
            rewritten
        });
        self.tasks.run(rewriting).await
    }

    async fn rewrite_in_turns(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        order: Uuid,
        below: Offset,
        filter: &Arc<dyn BatchFilter>,
    ) -> Result<Rewritten, TierError> {
        let mut rewritten = Rewritten::default();
        let (_turn, tier) = loop {
            let turn = self.turn(id).await;
            let image = node.image();
            let epoch = led_epoch(&image, id, node.id).ok_or(TierError::Changed)?;
            let Some(tier) = tier_of(&image, id) else { return Ok(rewritten) };
            if image.open_erasures().iter().all(|open| open.id != order) {
                return Err(TierError::Changed);
            }
            let mut change = Change::begin(node, self, &tier, epoch).await?;
            let from = change.draft.progress(order).min(below);
            let attachment = || attachment_for(node, &image, id);
            let (more, left) = change.draft.rewrite(from..below, filter, &attachment).await?;
            rewritten.segments += more.segments;
            rewritten.batches += more.batches;
            rewritten.records += more.records;
            change.draft.note_progress(order, left.unwrap_or(below));
            // A commit also drops expired segments, and proves the leadership.
            change.commit(node).await?;
            if left.is_none() {
                break (turn, tier);
            }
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
