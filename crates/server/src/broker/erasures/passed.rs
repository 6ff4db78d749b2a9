//! The file `.millrace-erasures`: the orders that a log directory has been through (ERASE-16).
//!
//! A directory that was away, or has gone back to a snapshot, lacks the later ones. The store's history has
//! the orders too, so an old history or a snapshot without this file is found as well. Formats before 11 have neither.
//!
//! Older releases erase without the file, so it counts only once they cannot return.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use millrace_host::frame::Format;
use millrace_host::{Disk, disk, log_limited};
use millrace_metadata::Image;
use millrace_model::limits::{MAX_COMPLETE_ERASURES, MAX_PASSED_ERASURES_BYTES};
use millrace_model::{DirectoryId, PartitionId, TopicId, Uuid, set_of};
use millrace_storage::Store;
use prost::Message;

use millrace_data_path::node::Node;

const FILE: &str = ".millrace-erasures";
/// Takes the place of [`FILE`] while the history lacks orders because it cannot be written. A rename needs no space.
const UNWRITTEN: &str = ".millrace-erasures.unwritten";
const FORMAT: Format = Format(*b"ERAS");

/// The content of the file.
#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(bytes = "vec", repeated, tag = "1")]
    orders: Vec<Vec<u8>>,
}

/// For each working directory, the orders that it has missed.
pub(super) type MissedOrders = BTreeMap<DirectoryId, BTreeSet<Uuid>>;

/// For each working directory, the topics of those orders.
pub(super) type MissedTopics = BTreeMap<DirectoryId, BTreeSet<TopicId>>;

/// Keeps the files of all working directories current.
#[derive(Default)]
pub(super) struct PassedOrders(tokio::sync::Mutex<Progress>);

#[derive(Default)]
struct Progress {
    orders: BTreeSet<Uuid>,
    /// Whether all files have `orders`, but for those that are withheld.
    is_stored: bool,
    /// Outdated logs whose disks had no room for a mark, until they are replaced.
    unmarked: Vec<PartitionId>,
    /// What the files must lack meanwhile, since nothing else shows those logs to the next start.
    withheld: MissedOrders,
}

impl PassedOrders {
    /// Leaves the `missed` orders out of the files until the `unmarked` logs are replaced.
    pub(super) async fn withhold(&self, missed: MissedOrders, unmarked: Vec<PartitionId>) {
        let mut progress = self.0.lock().await;
        progress.withheld = missed;
        progress.unmarked = unmarked;
    }

    /// Durably adds the orders that are complete in `image` or that this broker has reported, and `erased`.
    /// The next call repeats a write that has failed.
    pub(super) async fn note(&self, node: &Node, image: &Image, erased: Option<Uuid>) {
        if !image.has_snapshot_tags() {
            return;
        }
        let progress = &mut *self.0.lock().await;
        progress.unmarked.retain(|id| is_still_outdated(&node.broker().store, *id));
        if progress.unmarked.is_empty() && !progress.withheld.is_empty() {
            progress.withheld.clear();
            progress.is_stored = false;
        }
        for order in expected(node, image).chain(erased) {
            progress.is_stored &= !progress.orders.insert(order);
        }
        if progress.is_stored {
            return;
        }
        let current = node.image();
        progress.orders.retain(|id| image.erasure(*id).is_some() || current.erasure(*id).is_some());
        let disk = node.host.disk.clone();
        let paths = directories(node);
        let orders = progress.orders.clone();
        let withheld = progress.withheld.clone();
        let is_missed_by_all = |order: &Uuid| {
            paths.keys().all(|id| withheld.get(id).is_some_and(|missed| missed.contains(order)))
        };
        let of_store = orders.iter().copied().filter(|order| !is_missed_by_all(order)).collect();
        let is_in_history = node.broker().store.store_passed_orders(Some(of_store)).await;
        let write_all = move || {
            let mut is_stored = true;
            for (id, path) in &paths {
                is_stored &= match withheld.get(id).filter(|missed| !missed.is_empty()) {
                    Some(missed) => write(&*disk, path, &(&orders - missed)).is_ok(),
                    None if is_in_history => {
                        write_or_remove(&*disk, path, &orders)
                            && (orders.is_empty() || end_unwritten(&*disk, path).is_ok())
                    }
                    None => note_unwritten(&*disk, path).is_ok(),
                };
            }
            is_stored
        };
        progress.is_stored = node.host.tasks.blocking(write_all).await && is_in_history;
    }
}

fn is_still_outdated(store: &Store, id: PartitionId) -> bool {
    match store.log(id) {
        Some(log) => log.has_unproven_segment(),
        None => store.directory_of(id).is_some(),
    }
}

/// Gives a directory that was restored without its hidden files a file without any order. Waits for the disk.
pub(in crate::broker) fn begin_without_orders(disk: &dyn Disk, directory: &Path) {
    if !disk.exists(&directory.join(FILE)) {
        write_or_remove(disk, directory, &BTreeSet::new());
    }
}

/// Removes the files while an older release can return. They would not learn of its erasures.
pub(super) async fn remove_files(node: &Node) {
    node.broker().store.store_passed_orders(None).await;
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

/// Compares the files and the history with the orders of the first image.
pub(super) async fn missed_orders(node: &Node, image: &Image) -> MissedOrders {
    let expected = set_of(expected(node, image));
    if !image.has_snapshot_tags() || expected.is_empty() {
        return MissedOrders::new();
    }
    let disk = node.host.disk.clone();
    let paths = directories(node);
    let of_store = node.broker().store.passed_orders();
    let compare = move || {
        let is_unwritten = paths.values().any(|path| disk.exists(&path.join(UNWRITTEN)));
        let of_store = of_store.filter(|_| !is_unwritten);
        let missed_in = |path: &Path| {
            let passed = [read(&*disk, path), of_store.clone()].into_iter().flatten();
            passed.map(|passed| &expected - &passed).reduce(|one, other| &one | &other)
        };
        paths.iter().filter_map(|(id, path)| Some((*id, missed_in(path)?))).collect()
    };
    node.host.tasks.blocking(compare).await
}

pub(super) fn topics_of(missed: &MissedOrders, image: &Image) -> MissedTopics {
    let complete = image.complete_erasures();
    let mut all = MissedTopics::new();
    for (directory, orders) in missed {
        let topics = all.entry(*directory).or_default();
        for order in orders.iter().filter_map(|id| image.erasure(*id)) {
            topics.extend(order.topics.iter().map(|topic| topic.id));
        }
        // The directory may also have missed orders that the cluster has forgotten.
        let oldest = complete.iter().find(|order| !order.is_cancelled);
        if complete.len() >= MAX_COMPLETE_ERASURES
            && oldest.is_some_and(|one| orders.contains(&one.id))
        {
            topics.extend(image.erased_topics());
        }
    }
    all
}

/// The orders for which the cluster expects no more work of this broker.
fn expected(node: &Node, image: &Image) -> impl Iterator<Item = Uuid> {
    let done = image.erasures().filter(|order| !order.is_cancelled);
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

fn write(disk: &dyn Disk, directory: &Path, orders: &BTreeSet<Uuid>) -> io::Result<()> {
    if read(disk, directory).as_ref() == Some(orders) {
        return Ok(());
    }
    let stored = Stored { orders: orders.iter().map(|id| id.0.to_vec()).collect() };
    disk::replace_file(disk, &directory.join(FILE), FORMAT.encode(&stored.encode_to_vec()))
}

/// Returns whether the file is written. If the disk is full, it is removed: an older one would make sound
/// logs look outdated.
fn write_or_remove(disk: &dyn Disk, directory: &Path, orders: &BTreeSet<Uuid>) -> bool {
    let Err(error) = write(disk, directory, orders) else { return true };
    let is_removed = remove(disk, directory).is_ok();
    let path = directory.display();
    log_limited!(warn, path, %error, is_removed,
        "cannot write {FILE} in {path}; until that works, a snapshot of this disk does not show which erasures it lacks");
    false
}

/// An older history, or an older file, would make sound logs look outdated.
fn note_unwritten(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    let path = directory.display();
    log_limited!(
        warn,
        path,
        "cannot write .millrace-history in {path}; until that works, a snapshot of this disk does not show which erasures it lacks"
    );
    let unwritten = directory.join(UNWRITTEN);
    if disk.exists(&directory.join(FILE)) {
        disk.rename(&directory.join(FILE), &unwritten)?;
    } else {
        disk.open(&unwritten, disk::OpenMode::Create)?;
    }
    disk.open_directory(directory)?.sync()
}

fn end_unwritten(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    let unwritten = directory.join(UNWRITTEN);
    if disk.exists(&unwritten) { disk.remove_file(&unwritten) } else { Ok(()) }
}

fn remove(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    disk.remove_file(&directory.join(FILE))?;
    disk.open_directory(directory)?.sync()
}
