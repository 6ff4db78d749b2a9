//! Logs that may have missed an erasure, as a start finds them: their directory has not been through its
//! order (ERASE-16), or is not the recorded one (ERASE-15).

use std::collections::BTreeSet;

use millrace_host::log_limited;
use millrace_metadata::{Image, Partition, UNASSIGNED_DIRECTORY};
use millrace_model::{BrokerId, PartitionId, TopicId};
use millrace_storage::Presence;

use super::passed::MissedTopics;
use millrace_data_path::node::Node;

/// What becomes of such a log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// The log is kept until another replica leads, and is then set aside and copied anew.
    Unproven,
    /// The log may be the last copy, or has only moved.
    Kept,
}

/// Settles what becomes of each such log, before the first replica starts. Returns the outdated logs whose
/// disks had no room for a mark.
pub(super) async fn settle(node: &Node, image: &Image, missed: &MissedTopics) -> Vec<PartitionId> {
    let store = &node.broker().store;
    let mut unmarked = Vec::new();
    let mut replaced = BTreeSet::new();
    for (id, fate) in find(node, image, missed) {
        let Some(topic) = image.topic(id.topic).map(|topic| &topic.name) else { continue };
        if fate == Fate::Kept {
            log_limited!(warn, topic, %topic, partition = id.index,
                "this replica stays as it is, since it may be the last copy; if its disk was away during an erasure or is a snapshot from before one, erase the keys again");
            continue;
        }
        log_limited!(warn, topic, %topic, partition = id.index,
            "this replica may have missed an erasure, so it is copied anew from another one");
        unmarked.extend(store.note_outdated(id).await.is_err().then_some(id));
        replaced.insert(id);
    }
    note_topics_without_logs(node, image, missed, &replaced).await;
    store.remove_cuts_of(replaced).await;
    // The missed orders would have removed these.
    for (directory, topics) in missed {
        store.remove_cuts_in(*directory, topics).await;
    }
    unmarked
}

/// A new disk, or a snapshot, does not know earlier erasures. It learns them for the topics whose logs it is
/// about to copy (ERASE-17). An erasure that it knows stays as it is, since a sound log may only be away.
async fn note_topics_without_logs(
    node: &Node,
    image: &Image,
    missed: &MissedTopics,
    replaced: &BTreeSet<PartitionId>,
) {
    if !image.has_snapshot_tags() {
        return;
    }
    let store = &node.broker().store;
    let is_unknown = |topic: &TopicId| {
        let is_missed = !missed.is_empty() && missed.values().all(|topics| topics.contains(topic));
        is_missed || !store.knows_erasure_of(*topic)
    };
    let is_kept = |(id, partition): (PartitionId, &Partition)| {
        // A folder that is missing may be put back.
        let presence = image.topic(id.topic).map(|topic| store.presence(id, &topic.name, None));
        partition.replicas.contains(&node.id)
            && !matches!(presence, Some(Presence::Empty))
            && !replaced.contains(&id)
    };
    let mut topics = Vec::new();
    for topic in image.erased_topics().filter(is_unknown) {
        if !image.partitions_of(topic).any(is_kept) {
            let count = image.partitions_of(topic).count();
            topics.push((topic, count.try_into().unwrap_or(i32::MAX)));
        }
    }
    store.note_erased_before(topics, image.erased_topics().collect()).await;
}

fn find(node: &Node, image: &Image, missed: &MissedTopics) -> Vec<(PartitionId, Fate)> {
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
    if has_other_member && (has_missed || !is_member) { Fate::Unproven } else { Fate::Kept }
}
