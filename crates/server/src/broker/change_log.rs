//! Logs what happens to this broker's replicas: one line for a change of any number of partitions.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::{Delta, Image, Partition};
use millrace_model::{BrokerId, set_of};

use millrace_data_path::node::Node;

/// The changes within this time after a line share the next line.
const INTERVAL: Duration = Duration::from_secs(1);

/// The most topics that a line names.
const MAX_NAMED: usize = 5;

/// If more partitions changed, a line names examples of their topics and does not count the others.
const MAX_LOOKED_UP: usize = 10_000;

/// Follows the images from the time at which the broker serves clients.
pub(super) async fn log_changes(node: Arc<Node>) {
    if node.lifecycle.serving.subscribe().wait_for(|serving| *serving).await.is_err() {
        return;
    }
    let mut images = node.quorum.images();
    let mut logged = images.borrow_and_update().clone();
    while images.changed().await.is_ok() {
        let image = images.borrow_and_update().clone();
        let has_written = log_difference(node.id, &logged, &image);
        logged = image;
        if has_written {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Logs how this broker's replicas differ between two images. Returns whether they differ.
fn log_difference(own: BrokerId, old: &Image, new: &Image) -> bool {
    let delta = Delta::between(old, new).partitions;
    let mut counts = [0_usize; 6];
    let mut changed = 0;
    let mut ids = Vec::new();
    for change in delta.by_state() {
        let happened = events(own, change.before, change.after);
        for (count, _) in counts.iter_mut().zip(happened).filter(|(_, happened)| *happened) {
            *count += change.partitions;
        }
        if happened.contains(&true) {
            changed += change.partitions;
            ids.push(change.example);
        }
    }
    if changed == 0 {
        return false;
    }
    let counts_topics = changed <= MAX_LOOKED_UP;
    if counts_topics {
        let own = delta.iter().filter(|one| events(own, one.before, one.after).contains(&true));
        ids = own.map(|change| change.id).take(changed).collect();
    }
    let topics = ids.iter().filter_map(|id| new.topic(id.topic).or_else(|| old.topic(id.topic)));
    let topics = set_of(topics.map(|topic| topic.name.as_str()));
    let if_any = |count: usize| (count > 0).then_some(count);
    let [added, removed, began_leading, stopped_leading, isr_grew, isr_shrank] = counts.map(if_any);
    tracing::info!(
        added,
        removed,
        began_leading,
        stopped_leading,
        isr_grew,
        isr_shrank,
        topics = Vec::from_iter(topics.iter().copied().take(MAX_NAMED)).join(","),
        more_topics = if_any(topics.len().saturating_sub(MAX_NAMED)).filter(|_| counts_topics),
        "replicas of this broker changed"
    );
    true
}

/// What happened to one partition, in the order of the line's fields. Only the leader reports the ISR.
fn events(own: BrokerId, before: Option<&Partition>, after: Option<&Partition>) -> [bool; 6] {
    let held = before.is_some_and(|partition| partition.replicas.contains(&own));
    let holds = after.is_some_and(|partition| partition.replicas.contains(&own));
    let led = before.is_some_and(|partition| partition.leader == Some(own));
    let leads = after.is_some_and(|partition| partition.leader == Some(own));
    let both = before.zip(after).filter(|_| leads);
    let isr_grew = both.is_some_and(|(before, after)| after.isr.len() > before.isr.len());
    let isr_shrank = both.is_some_and(|(before, after)| after.isr.len() < before.isr.len());
    [holds && !held, held && !holds, leads && !led, led && !leads, isr_grew, isr_shrank]
}
