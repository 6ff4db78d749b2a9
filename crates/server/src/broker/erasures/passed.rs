//! The file `.millrace-erasures`: the orders that a log directory has been through (ERASE-16).
//!
//! A directory that was away, or has gone back to a snapshot, lacks the later ones. A damaged file
//! tells nothing, and formats before 11 have none.
//!
//! Older releases erase without the file, so it counts only once they cannot return.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use millrace_host::frame::Format;
use millrace_host::{Disk, disk, log_limited};
use millrace_metadata::Image;
use millrace_model::limits::{MAX_COMPLETE_ERASURES, MAX_PASSED_ERASURES_BYTES};
use millrace_model::{DirectoryId, TopicId, Uuid};
use prost::Message;

use crate::node::Node;

const FILE: &str = ".millrace-erasures";
const FORMAT: Format = Format(*b"ERAS");

/// The content of the file.
#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(bytes = "vec", repeated, tag = "1")]
    orders: Vec<Vec<u8>>,
}

/// The orders that the files of all working directories have; `None` before the first write.
#[derive(Default)]
pub(super) struct PassedOrders {
    stored: tokio::sync::Mutex<Option<BTreeSet<Uuid>>>,
    is_frozen: AtomicBool,
}

/// For each working directory, the topics whose erasures it has missed.
pub(super) type MissedTopics = BTreeMap<DirectoryId, BTreeSet<TopicId>>;

impl PassedOrders {
    /// Leaves the files as they are in this run, since they are the only sign that a log is outdated.
    pub(super) fn freeze(&self) {
        self.is_frozen.store(true, Ordering::Relaxed);
    }

    /// Durably adds the orders that are complete in `image` or that this broker has reported, and `erased`.
    pub(super) async fn note(&self, node: &Node, image: &Image, erased: Option<Uuid>) {
        if !image.has_snapshot_tags() || self.is_frozen.load(Ordering::Relaxed) {
            return;
        }
        let mut stored = self.stored.lock().await;
        let has = |id: &Uuid| stored.as_ref().is_some_and(|stored| stored.contains(id));
        if stored.is_some() && expected(node, image).chain(erased).all(|id| has(&id)) {
            return;
        }
        let current = node.image();
        let mut orders = stored.clone().unwrap_or_default();
        orders.extend(expected(node, image).chain(erased));
        orders.retain(|id| image.erasure(*id).is_some() || current.erasure(*id).is_some());
        let disk = node.host.disk.clone();
        let paths = directories(node);
        let content = orders.clone();
        let write_all = move || paths.values().for_each(|path| write(&*disk, path, &content));
        node.host.tasks.blocking(write_all).await;
        *stored = Some(orders);
    }
}

/// Gives a directory that is new, or was restored without its hidden files, a file without any order. Waits for the disk.
pub(in crate::broker) fn begin_without_orders(disk: &dyn Disk, directory: &Path) {
    if !disk.exists(&directory.join(FILE)) {
        write(disk, directory, &BTreeSet::new());
    }
}

/// Removes the files while an older release can return. They would not learn of its erasures.
pub(super) async fn remove_files(node: &Node) {
    let disk = node.host.disk.clone();
    let paths = directories(node);
    let remove_all = move || {
        for directory in paths.values().filter(|path| disk.exists(&path.join(FILE))) {
            if let Err(error) = remove(&*disk, directory) {
                tracing::debug!(directory = %directory.display(), %error, "cannot remove {FILE}");
            }
        }
    };
    node.host.tasks.blocking(remove_all).await;
}

/// Compares the files with the orders of the first image.
pub(super) async fn missed_topics(node: &Node, image: &Image) -> MissedTopics {
    if !image.has_snapshot_tags() || expected(node, image).next().is_none() {
        return MissedTopics::new();
    }
    let disk = node.host.disk.clone();
    let paths = directories(node);
    let read_all =
        move || Vec::from_iter(paths.iter().filter_map(|(id, at)| Some((*id, read(&*disk, at)?))));
    let mut missed = MissedTopics::new();
    for (directory, passed) in node.host.tasks.blocking(read_all).await {
        let topics = missed.entry(directory).or_default();
        let orders = expected(node, image).filter(|id| !passed.contains(id));
        for order in orders.filter_map(|id| image.erasure(id)) {
            topics.extend(order.topics.iter().map(|topic| topic.id));
        }
        let complete = image.complete_erasures();
        // The directory may also have missed orders that the cluster has forgotten.
        if complete.len() >= MAX_COMPLETE_ERASURES && !passed.contains(&complete[0].id) {
            topics.extend(image.erased_topics());
        }
    }
    missed
}

/// The orders for which the cluster expects no more work of this broker.
fn expected(node: &Node, image: &Image) -> impl Iterator<Item = Uuid> {
    let done = image.erasures();
    done.filter(|order| order.completed_at.is_some() || order.brokers.contains(&node.id))
        .map(|order| order.id)
}

fn directories(node: &Node) -> BTreeMap<DirectoryId, PathBuf> {
    let mut working = BTreeMap::new();
    for directory in node.broker().store.directories() {
        if directory.offline().is_none() {
            working.insert(directory.id, directory.path);
        }
    }
    working
}

fn read(disk: &dyn Disk, directory: &Path) -> Option<BTreeSet<Uuid>> {
    let content = disk::read_file(disk, &directory.join(FILE), MAX_PASSED_ERASURES_BYTES).ok()?;
    let stored = Stored::decode(FORMAT.content_of(&content)?).ok()?;
    stored.orders.into_iter().map(|id| id.try_into().ok().map(Uuid)).collect()
}

/// If the disk is full, the file is removed. An older one would make sound logs look outdated.
fn write(disk: &dyn Disk, directory: &Path, orders: &BTreeSet<Uuid>) {
    if read(disk, directory).as_ref() == Some(orders) {
        return;
    }
    let stored = Stored { orders: orders.iter().map(|id| id.0.to_vec()).collect() };
    let path = directory.join(FILE);
    if let Err(error) = disk::replace_file(disk, &path, FORMAT.encode(&stored.encode_to_vec())) {
        let removed = remove(disk, directory);
        let path = path.display();
        log_limited!(warn, path, %error, is_removed = removed.is_ok(),
            "cannot write {path}; a snapshot of this disk will not show which erasures it lacks");
    }
}

fn remove(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    disk.remove_file(&directory.join(FILE))?;
    disk.open_directory(directory)?.sync()
}
