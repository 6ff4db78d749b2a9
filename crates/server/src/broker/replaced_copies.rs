//! The task that compares a repaired log with the copy that it has replaced.
//!
//! A damaged replica sets its records aside before it has seen the leader's log. If a second node was wrong,
//! that copy may be the only one. So it counts as spare only when the replica is in sync again, and has its records.
//! The task also removes the losses that an operator has acknowledged.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::log_grouped;
use millrace_metadata::Image;
use millrace_model::PartitionId;
use millrace_storage::{Coverage, LossCause, Stray, StrayReason};

use super::reconcile::reconciled_image;
use millrace_data_path::node::Node;

/// The delay before a log that is not open is looked at again.
const RETRY: Duration = Duration::from_secs(1);

/// Follows the images that the replicas follow, since one of them brings the replica back into the ISR.
pub(super) async fn run(node: Arc<Node>) {
    let mut reconciled = node.lifecycle.reconciled.subscribe();
    loop {
        reconciled.mark_unchanged();
        let store = &node.broker().store;
        if !store.losses(None).is_empty() {
            store.remove_acknowledged_losses(node.acknowledged_loss()).await;
        }
        // An image from before a copy was made may still show its replica in the ISR.
        let copies = store.uncompared_strays();
        let mut is_done = true;
        if !copies.is_empty() {
            let Some(image) = reconciled_image(&node, &mut reconciled.clone()).await else {
                return;
            };
            for copy in &copies {
                let Some(id) = copy.cut_from() else { continue };
                is_done &= compare(&node, &image, id, copy).await;
            }
        }
        if !is_done {
            tokio::time::sleep(RETRY).await;
        } else if reconciled.changed().await.is_err() {
            return;
        }
    }
}

/// Returns false if the replica is in sync, and its log cannot be compared yet.
async fn compare(node: &Node, image: &Image, id: PartitionId, copy: &Stray) -> bool {
    let in_sync_in = |image: &Image| {
        let partition = image.partition(id).filter(|found| found.isr.contains(&node.id))?;
        Some(partition.leader_epoch)
    };
    let Some(epoch) = in_sync_in(image) else { return true };
    let broker = node.broker();
    let _awake = broker.replicas.awake(id).await;
    let Some(log) = broker.store.log(id) else { return false };
    let coverage = log.coverage_of(copy);
    if log.damaged_from().is_some() || in_sync_in(&node.image()) != Some(epoch) {
        return false;
    }
    // The copy may have missed an erasure (ERASE-16).
    let is_erased = image.erased_topics().any(|topic| topic == id.topic);
    let reason = match coverage {
        Coverage::All if is_erased => {
            broker.store.remove_stray(copy).await;
            return true;
        }
        Coverage::Unknown | Coverage::Committed if is_erased => StrayReason::Unerased,
        Coverage::All | Coverage::Unknown => StrayReason::Repaired,
        // After a crash, the last records may have been committed too.
        Coverage::Committed => StrayReason::Doubtful,
        Coverage::LacksCommitted => {
            let offsets = copy.label.as_ref().map(|label| label.offsets.clone());
            if log.note_loss(offsets.unwrap_or_default(), LossCause::Dropped).await.is_err() {
                return false;
            }
            log_grouped!(
                warn,
                copy.path.display(),
                "the leader lacks committed records that a repair has set aside in this \
                 directory; unless an unclean election or an accepted loss explains that, check \
                 the leader's disk"
            );
            StrayReason::Cut
        }
    };
    broker.store.note_compared(copy, reason).await;
    true
}
