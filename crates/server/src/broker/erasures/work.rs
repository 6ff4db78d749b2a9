//! The task that erases keys from this broker's disks, and reports to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_host::{Backoff, log_limited};
use millrace_metadata::{Erasure, ErasureReport, Image, UNASSIGNED_DIRECTORY};
use millrace_model::{BrokerId, DirectoryId, PartitionId, TopicId, TopicName, Uuid};
use millrace_storage::{Presence, StorageError, Stray};
use tokio::time::Instant;

use super::{Erasures, rule};
use crate::broker::reconcile::reconciled_image;
use millrace_data_path::node::Node;

/// The delay before unfinished work is looked at again.
const RETRY: Duration = Duration::from_millis(200);

/// The pauses before a log that cannot be erased is tried again.
const FAILED_LOGS: Backoff = Backoff::doubling(RETRY, Duration::from_secs(30));

/// How long a round waits for a replica to get its log.
const LOG_WAIT: Duration = Duration::from_secs(1);

/// The delay before looking again whether a replica has its log.
const LOG_RETRY: Duration = Duration::from_millis(2);

struct Work {
    node: Arc<Node>,
    erasures: Erasures,
    /// When each log that has failed is tried again, and its further pauses.
    retries: BTreeMap<PartitionId, (Instant, Backoff)>,
    /// For each open order whose logs are done, the set-aside folders that it has not been through.
    folders: BTreeMap<Uuid, Folders>,
    /// The open orders for which the disks are done.
    erased: BTreeSet<Uuid>,
    /// The newest complete order when the copies of all erased topics were last removed.
    swept_for: Option<Uuid>,
}

/// The set-aside folders that wait for an order, each with its topic.
struct Folders {
    left: Vec<(TopicId, PathBuf)>,
    /// When they are tried again.
    due: Instant,
    backoff: Backoff,
}

/// Follows the images that the replicas follow.
pub(super) async fn run(node: Arc<Node>, erasures: Erasures) {
    let mut reconciled = node.lifecycle.reconciled.subscribe();
    let mut work = Work {
        node,
        erasures,
        retries: BTreeMap::new(),
        folders: BTreeMap::new(),
        erased: BTreeSet::new(),
        swept_for: None,
    };
    while let Some(image) = reconciled_image(&work.node, &mut reconciled).await {
        let is_done = work.round(&image).await;
        drop(image);
        if !is_done {
            tokio::time::sleep(RETRY).await;
        } else if reconciled.changed().await.is_err() {
            return;
        }
    }
}

impl Work {
    /// Does what an image asks for. Returns false if something is left.
    async fn round(&mut self, image: &Image) -> bool {
        let open = image.open_erasures();
        self.erased.retain(|id| open.iter().any(|order| order.id == *id));
        self.folders.retain(|id, _| open.iter().any(|order| order.id == *id));
        if open.is_empty() {
            self.retries.clear();
        }
        // All logs come first, since replicas may wait for them and the controller may not answer.
        for order in open {
            if order.brokers.contains(&self.node.id) {
                self.erased.insert(order.id);
            } else if !self.folders.contains_key(&order.id) {
                self.erase_logs(image, order).await;
            }
        }
        for order in open {
            if self.erase_folders(order).await {
                self.erased.insert(order.id);
            }
        }
        let mut is_done = self.sweep(image).await;
        for order in open {
            is_done &= self.erased.contains(&order.id) && self.report(image, order).await;
        }
        is_done
    }

    /// Erases the logs, and removes their deleted copies. When that is done, the order has its entry in `folders`.
    async fn erase_logs(&mut self, image: &Image, order: &Erasure) {
        let node = self.node.clone();
        let broker = node.broker();
        let mut is_done = true;
        for (id, topic, _) in order.partitions() {
            if broker.store.must_erase(id, order.id) {
                is_done &= self.erase_replica(image, order.id, id, &topic.name).await;
            }
        }
        let topics = order.topics.iter().map(|topic| (topic.id, topic.name.clone()));
        if is_done && let Some(left) = self.remove_copies(topics.collect()).await {
            let due = node.host.clock.now();
            self.folders.insert(order.id, Folders { left, due, backoff: FAILED_LOGS });
        }
    }

    /// Returns whether no set-aside folder holds a record of the order any more (ERASE-20).
    async fn erase_folders(&mut self, order: &Erasure) -> bool {
        let Work { node, erasures, folders, .. } = self;
        let (Some(folders), Some(removed)) =
            (folders.get_mut(&order.id), erasures.removed(order.id))
        else {
            return false;
        };
        if folders.left.is_empty() || node.host.clock.now() < folders.due {
            return folders.left.is_empty();
        }
        for (id, path) in std::mem::take(&mut folders.left) {
            let Some((_, topic, end)) = order.partitions().find(|(found, ..)| found.topic == id)
            else {
                continue;
            };
            let erasing = node.broker().store.erase_stray(&path, rule(order, topic, end), &removed);
            if let Err(error) = erasing.await {
                log_limited!(warn, id, erasure = %order.id, path = %path.display(), %error,
                    "an erasure waits for a directory that was set aside");
                folders.left.push((id, path));
            }
        }
        folders.due = node.host.clock.now() + folders.backoff.advance();
        folders.left.is_empty()
    }

    async fn erase_replica(
        &mut self,
        image: &Image,
        order: Uuid,
        id: PartitionId,
        topic: &TopicName,
    ) -> bool {
        let node = self.node.clone();
        let store = &node.broker().store;
        let recorded = image.partition(id).and_then(|partition| partition.directory(node.id));
        let place = recorded.filter(|directory| *directory != UNASSIGNED_DIRECTORY);
        let wait = match (store.presence(id, topic, place), recorded) {
            // A former log goes with the other copies, or at the start that finds its directory.
            (Presence::Empty, _) | (Presence::Unavailable, None) => {
                store.note_nothing_to_erase(id, order);
                return true;
            }
            // The log is about to be deleted, or a newer image has given it back to this broker.
            (_, None) => return false,
            // A failed directory may have thousands of logs, and the closed replicas of others wait.
            (Presence::Unavailable, Some(_)) => Duration::ZERO,
            (_, Some(_)) => LOG_WAIT,
        };
        let retry = self.retries.get(&id).copied();
        if retry.is_some_and(|(due, _)| node.host.clock.now() < due) {
            return false;
        }
        let Err(why) = erase_log(&node, id, wait).await else {
            self.retries.remove(&id);
            return true;
        };
        let mut backoff = retry.map_or(FAILED_LOGS, |(_, backoff)| backoff);
        let due = node.host.clock.now() + backoff.advance();
        self.retries.insert(id, (due, backoff));
        log_limited!(warn, id, erasure = %order, %topic, partition = id.index, why,
            "cannot erase keys from a replica yet; if this continues, check its disk or move it \
             to another broker");
        false
    }

    /// A broker that was offline and without a replica is not waited for. It removes its old copies
    /// when it learns that an order is complete, and at each start.
    async fn sweep(&mut self, image: &Image) -> bool {
        let newest = image.newest_fulfilled_erasure();
        if newest != self.swept_for
            && self.remove_copies(image.erased_topic_names().into_iter().collect()).await.is_some()
        {
            self.swept_for = newest;
        }
        newest == self.swept_for
    }

    /// Returns the set-aside folders that stay; `None` after a failure.
    async fn remove_copies(
        &self,
        topics: Vec<(TopicId, TopicName)>,
    ) -> Option<Vec<(TopicId, PathBuf)>> {
        let broker = self.node.broker();
        broker.replicas.wait_for_deletions().await;
        let image = self.node.image();
        let me = self.node.id;
        let removing = broker.store.remove_copies(topics, move |topic, stray, directory| {
            is_up_to_date(&image, me, topic, stray, directory)
        });
        let report = |error: &StorageError| {
            log_limited!(warn, me, %error,
                "cannot remove the deleted or stray directories of an erased topic yet; if this \
                 continues, check the log directories");
        };
        removing.await.inspect_err(report).ok()
    }

    /// Reports the disks if the order waits for that. Returns false if that is still to do.
    async fn report(&self, image: &Image, order: &Erasure) -> bool {
        let node = &self.node;
        let Some(removed) = self.erasures.removed(order.id) else { return true };
        if order.brokers.contains(&node.id) {
            if !image.erasure_waits(order).is_empty() {
                return true;
            }
        } else if !self.erasures.has_left_tiers(order.id) || self.has_open_transaction(order) {
            return false;
        }
        let records = removed.load(Ordering::Relaxed);
        let report =
            ErasureReport { id: order.id, broker: Some(node.id), tiers: Vec::new(), records };
        node.quorum.report_erasure(&report).await.is_ok()
    }

    /// Whether a transaction that began before the order has not ended.
    fn has_open_transaction(&self, order: &Erasure) -> bool {
        let store = &self.node.broker().store;
        order.partitions().any(|(id, _, end)| {
            let first = store.log(id).and_then(|log| log.first_unstable());
            first.is_some_and(|first| first < end.offset)
        })
    }
}

/// Whether a set-aside folder in `directory` of the broker `me` has been through all complete orders of its topic.
fn is_up_to_date(
    image: &Image,
    me: BrokerId,
    topic: TopicId,
    stray: &Stray,
    directory: DirectoryId,
) -> bool {
    if image.topic(topic).is_none() {
        return false;
    }
    let required = image.erased_up_to(topic).number;
    let is_named = |order: &&Arc<Erasure>| order.topics.iter().any(|named| named.id == topic);
    let is_fulfilled = |order: &Arc<Erasure>| order.completed_at.is_some() && !order.is_cancelled;
    // For orders without a number, only the remembered ones show whether one is complete.
    let mut orders = image.erasures().filter(is_named).peekable();
    let has_none = required == 0 && orders.peek().is_some() && !orders.any(is_fulfilled);
    // Each order has waited for this broker's replicas, and has filtered what was cut from them before.
    let is_of_replica =
        stray.cut_from().and_then(|id| image.partition(id)).is_some_and(|partition| {
            let is_replica = partition.replicas.contains(&me);
            let was_waited_for = is_replica && !partition.adding.contains(&me);
            // Another directory may have been away during an order, which has not waited for it.
            let is_erased = partition.directory(me) == Some(directory);
            (was_waited_for && is_erased) || (is_replica && stray.awaits_comparison())
        });
    has_none || is_of_replica || stray.erasure >= Some(required)
}

/// Wakes a replica, and erases its log. The error says why not.
async fn erase_log(node: &Node, id: PartitionId, wait: Duration) -> Result<(), String> {
    let broker = node.broker();
    broker.replicas.wake(id);
    // The replica stays awake while it is held.
    let _replica = broker.replicas.get(id);
    let deadline = node.host.clock.now() + wait;
    loop {
        if let Some(log) = broker.store.log(id) {
            return broker.store.erase(&log).await.map_err(|error| error.to_string());
        }
        if node.host.clock.now() >= deadline {
            return Err("its log is not open".to_owned());
        }
        tokio::time::sleep(LOG_RETRY).await;
    }
}
