//! Logs that may have missed an erasure, as a start finds them: their directory has not been through its
//! order (ERASE-16), or is not the recorded one (ERASE-15).

use std::collections::BTreeSet;

use millrace_host::log_limited;
use millrace_metadata::{Image, Partition, UNASSIGNED_DIRECTORY};
use millrace_model::{BrokerId, PartitionId};

use super::passed;
use crate::node::Node;

/// What becomes of such a log.
enum Fate {
    /// A leader has all committed records, and does not count on this log.
    Deleted,
    /// The log is kept until another replica leads, and is then copied anew.
    Unproven,
    /// The log may be the last copy, or has only moved.
    Kept,
}

/// Settles what becomes of each such log, before the first replica starts. Returns those that the caller
/// must delete before it shows the placement.
pub(super) async fn settle(node: &Node, image: &Image) -> Vec<PartitionId> {
    let store = &node.broker().store;
    let mut deleted = Vec::new();
    let mut replaced = BTreeSet::new();
    for (id, fate) in find(node, image).await {
        // The mark also outlasts a crash before the deletion.
        let is_marked = !matches!(fate, Fate::Kept) && store.note_outdated(id).await.is_ok();
        if matches!(fate, Fate::Deleted) {
            deleted.push(id);
        }
        let is_replaced = is_marked || matches!(fate, Fate::Deleted);
        replaced.extend(is_replaced.then_some(id));
        let Some(topic) = image.topic(id.topic).map(|topic| &topic.name) else { continue };
        if is_replaced {
            log_limited!(warn, topic, %topic, partition = id.index,
                "this replica may have missed an erasure, so it is copied anew from another one");
        } else {
            log_limited!(warn, topic, %topic, partition = id.index,
                "this replica stays as it is, since it may be the last copy; if its disk was away during an erasure or is a snapshot from before one, erase the keys again");
        }
    }
    note_topics_without_logs(node, image, &replaced).await;
    store.remove_cuts_of(replaced).await;
    deleted
}

/// A new disk, or a snapshot, does not know earlier erasures. It learns them for the topics whose logs it is
/// about to copy (ERASE-17).
async fn note_topics_without_logs(node: &Node, image: &Image, replaced: &BTreeSet<PartitionId>) {
    if !image.has_snapshot_tags() {
        return;
    }
    let store = &node.broker().store;
    let is_kept = |id: PartitionId| store.directory_of(id).is_some() && !replaced.contains(&id);
    let mut topics = Vec::new();
    for topic in image.erased_topics() {
        if !image.partitions_of(topic).any(|(id, _)| is_kept(id)) {
            let count = image.partitions_of(topic).count();
            topics.push((topic, count.try_into().unwrap_or(i32::MAX)));
        }
    }
    store.note_erased_before(topics, image.erased_topics().collect()).await;
}

async fn find(node: &Node, image: &Image) -> Vec<(PartitionId, Fate)> {
    let missed = passed::missed_topics(node, image).await;
    let store = &node.broker().store;
    let judge = |(id, partition): (PartitionId, &Partition)| {
        let recorded = partition.directory(node.id)?;
        let found = store.directory_of(id)?;
        let has_missed = missed.get(&found).is_some_and(|topics| topics.contains(&id.topic));
        let is_elsewhere = ![found, UNASSIGNED_DIRECTORY].contains(&recorded);
        (has_missed || is_elsewhere).then(|| (id, fate(partition, node.id, has_missed)))
    };
    image.erased_topics().flat_map(|topic| image.partitions_of(topic)).filter_map(judge).collect()
}

/// A member of ISR or ELR is doubted only if its directory `has_missed` an order. It may be the only sound
/// replica, and a crash can come between a move and its report.
fn fate(partition: &Partition, me: BrokerId, has_missed: bool) -> Fate {
    let is_member = partition.is_in_isr_or_elr(me);
    let has_other_member = partition.isr_and_elr().any(|member| member != me);
    if !is_member && partition.leader.is_some() {
        Fate::Deleted
    } else if has_other_member && (has_missed || !is_member) {
        Fate::Unproven
    } else {
        Fate::Kept
    }
}
