//! The task that erases keys from tiers. It is apart from the work on disks, which must not wait for
//! a store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::log_limited;
use millrace_metadata::{Erasure, ErasureReport, Image};
use millrace_model::PartitionId;
use millrace_storage::ErasureRule;
use millrace_tier::{BatchFilter, Remote, RemoteSegment, TierError, TierRef};

use super::{Erasures, rule};
use crate::broker::reconcile::reconciled_image;
use millrace_data_path::node::Node;
use millrace_partition::tiers::{Tiers, led_epoch, name_of};

/// The shortest delay before unfinished work is tried again.
const RETRY: Duration = Duration::from_millis(100);

struct Filter(ErasureRule);

impl BatchFilter for Filter {
    fn may_change<'a>(
        &'a self,
        remote: &'a Remote,
        tier: &'a TierRef,
        segment: &'a RemoteSegment,
    ) -> BoxFuture<'a, bool> {
        Box::pin(remote.may_hold_any(tier, segment, &self.0.keys.fingerprints))
    }

    fn filter(&self, batch: &[u8]) -> Result<Option<Bytes>, String> {
        Ok(self.0.apply(batch)?.map(|(left, _)| left))
    }
}

/// Follows the images that the replicas follow.
pub(super) async fn run(node: Arc<Node>, tiers: Arc<Tiers>, erasures: Erasures) {
    let mut reconciled = node.lifecycle.reconciled.subscribe();
    let mut failures = 0;
    while let Some(image) = reconciled_image(&node, &mut reconciled).await {
        let mut is_done = true;
        for order in image.open_erasures() {
            let unerased = image.unerased_tiers(order);
            if unerased.is_empty() && !erasures.has_left_tiers(order.id) {
                let has_left = leave(&node, &tiers, &image, order).await;
                erasures.note_left_tiers(order.id, has_left);
                is_done &= has_left;
            }
            for (id, topic, end) in order.partitions() {
                let is_own = image.tier(id).is_some() && led_epoch(&image, id, node.id).is_some();
                if is_own && !order.tiers.contains(&id) {
                    is_done &= rewrite(&node, &tiers, id, rule(order, topic, end)).await;
                }
            }
        }
        drop(image);
        if !is_done {
            tokio::time::sleep(tiers.times.pause(failures).max(RETRY)).await;
        } else if reconciled.changed().await.is_err() {
            return;
        }
        failures = if is_done { 0 } else { failures.saturating_add(1) };
    }
}

/// Rewrites the tier of a partition that this broker leads, and reports that.
async fn rewrite(node: &Arc<Node>, tiers: &Arc<Tiers>, id: PartitionId, rule: ErasureRule) -> bool {
    let order = rule.order;
    let newest = node.image();
    if newest.open_erasures().iter().all(|open| open.id != order || open.tiers.contains(&id)) {
        return true;
    }
    drop(newest);
    let below = rule.end.offset;
    let records = match tiers
        .rewrite(node.broker().partitions.broker(), id, order, below, Arc::new(Filter(rule)))
        .await
    {
        Ok(rewritten) => rewritten.records,
        Err(error) => return failed(node, id, &error),
    };
    let report = ErasureReport { id: order, broker: None, tiers: vec![id], records };
    node.quorum.report_erasure(&report).await.is_ok()
}

/// Drops what this broker still has of the tiers of an order, which are all rewritten.
async fn leave(node: &Arc<Node>, tiers: &Arc<Tiers>, image: &Image, order: &Erasure) -> bool {
    for (id, ..) in order.partitions() {
        let is_replica = image.partition(id).is_some_and(|known| known.replicas.contains(&node.id));
        if is_replica
            && image.tier(id).is_some()
            && !order.brokers.contains(&node.id)
            && let Err(error) =
                tiers.delete_late_uploads(node.broker().partitions.broker(), id).await
        {
            return failed(node, id, &error);
        }
        tiers.remote.forget(id);
    }
    true
}

fn failed(node: &Node, id: PartitionId, error: &TierError) -> bool {
    if *error != TierError::Changed {
        let partition = name_of(&node.image(), id);
        log_limited!(warn, partition, partition, %error, "cannot erase keys from a tier yet; trying again");
    }
    false
}
