//! Lists the folders that are set aside, and removes them when their time has come.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use millrace_host::{log_grouped, log_limited};
use millrace_model::limits::{STRAYS_REMOVED_FOR_ROOM, STRAYS_VISITED, STRAYS_VISITED_EVERY};
use millrace_model::{Offset, PartitionId, TopicId};
use tokio::time::Instant;

use super::{Store, StoreInner};
use crate::directory::Directory;
use crate::error::StorageError;
use crate::space;
use crate::strays::{Stray, StrayLabel, StrayReason};

impl Store {
    /// The number of folders that are set aside, and at most `limit` of them. Those with records that
    /// their partitions may lack come first. Waits for no disk.
    pub fn strays(&self, limit: usize) -> (usize, Vec<Stray>) {
        let mut count = 0;
        let mut shown = Vec::new();
        for directory in self.0.working_directories() {
            let known = directory.strays.known.lock();
            let losses = known.values().filter(|stray| stray.is_loss());
            let others = known.values().filter(|stray| !stray.is_loss());
            count += known.len();
            shown.extend(losses.chain(others).take(limit).cloned());
        }
        shown.sort_by_key(|stray| !stray.is_loss());
        shown.truncate(limit);
        (count, shown)
    }

    /// Gives the folders without a label a reason, and so lets them expire, if other brokers have their partitions.
    pub async fn expire_strays_of(
        &self,
        reason: StrayReason,
        is_elsewhere: impl Fn(PartitionId) -> bool,
    ) {
        let is_spare = |stray: &Stray| {
            let id = stray.topic_id.map(|topic| PartitionId { topic, index: stray.index });
            stray.label.is_none() && id.is_some_and(&is_elsewhere)
        };
        let since = self.0.context.host.clock.wall();
        let offsets = Offset::ZERO..Offset::ZERO;
        let label = StrayLabel::new(reason, since, offsets);
        let write = move |directory: &Directory, path: PathBuf| {
            directory.strays.label(&directory.context.folder(path), &label);
        };
        self.with_strays(is_spare, write).await;
    }

    /// Removes the folders of topics that were deleted.
    pub async fn remove_strays_of(&self, topics: BTreeSet<TopicId>) {
        let is_deleted = |stray: &Stray| stray.topic_id.is_some_and(|id| topics.contains(&id));
        self.with_strays(is_deleted, remove).await;
    }

    /// The folders that [await a comparison](Stray::awaits_comparison). Waits for no disk.
    pub fn uncompared_strays(&self) -> Vec<Stray> {
        let mut found = Vec::new();
        for directory in self.0.working_directories() {
            let known = directory.strays.known.lock();
            found.extend(known.values().filter(|stray| stray.awaits_comparison()).cloned());
        }
        found
    }

    /// Ends that comparison, and gives the folder this reason.
    pub async fn note_compared(&self, copy: &Stray, reason: StrayReason) {
        let Some(before) = copy.label.clone() else { return };
        let label = StrayLabel::new(reason, before.since, before.offsets);
        let write = move |directory: &Directory, path: PathBuf| {
            directory.strays.relabel(&directory.context.host.disk, path, &label);
        };
        self.with_strays(|stray| stray.path == copy.path, write).await;
    }

    /// Removes one folder.
    pub async fn remove_stray(&self, spare: &Stray) {
        self.with_strays(|stray| stray.path == spare.path, remove).await;
    }

    /// Deals with what was cut from the logs of these partitions, which may have missed an erasure (ERASE-21).
    pub async fn settle_unerased_cuts(&self, ids: BTreeSet<PartitionId>) {
        let is_cut = |stray: &Stray| stray.cut_from().is_some_and(|id| ids.contains(&id));
        let settle = |directory: &Directory, path: PathBuf| {
            let stray = directory.strays.known.lock().get(&path).cloned();
            if let Some(stray) = stray {
                let disk = &directory.context.host.disk;
                report(directory, directory.strays.settle_unerased(disk, &stray).map(drop));
            }
        };
        self.with_strays(is_cut, settle).await;
    }

    /// Calls `change` for each wanted folder, on a thread that may wait for the disk.
    async fn with_strays(
        &self,
        is_wanted: impl Fn(&Stray) -> bool,
        change: impl Fn(&Directory, PathBuf) + Send + 'static,
    ) {
        let mut found = Vec::new();
        for directory in self.0.working_directories() {
            let known = directory.strays.known.lock();
            let wanted = known.values().filter(|stray| is_wanted(stray));
            found.extend(wanted.map(|stray| (directory.clone(), stray.path.clone())));
        }
        if !found.is_empty() {
            let change_all = move |_: &StoreInner| {
                found.into_iter().for_each(|(directory, path)| change(&directory, path));
            };
            self.0.blocking(change_all).await;
        }
    }
}

/// Removes folders if the directory is short of space, or if they have expired. Forgets those that an
/// operator has removed. Waits for the disk.
pub(super) fn maintain(directory: &Directory, now: Instant) {
    if directory.is_offline() || directory.strays.known.lock().is_empty() {
        return;
    }
    if directory.is_full() {
        report(directory, make_room(directory));
    }
    let last = directory.strays.visit.lock().clone();
    let (due, after) = last.unwrap_or((now, PathBuf::new()));
    if due <= now {
        let after = visit(directory, after);
        *directory.strays.visit.lock() = Some((now + STRAYS_VISITED_EVERY, after));
    }
}

fn remove(directory: &Directory, path: PathBuf) {
    report(directory, directory.strays.remove(&directory.context.host.disk, &path));
}

fn make_room(directory: &Directory) -> Result<(), StorageError> {
    for _ in 0..STRAYS_REMOVED_FOR_ROOM {
        if !directory.strays.make_room(&directory.context.host.disk)? {
            break;
        }
        space::measure(directory);
        if !directory.low.load(Ordering::Relaxed) {
            break;
        }
    }
    Ok(())
}

/// Visits the folders that follow `after`. Returns where the next visit goes on.
fn visit(directory: &Directory, after: PathBuf) -> PathBuf {
    let disk = &directory.context.host.disk;
    let now = directory.context.trusted_now();
    let known = directory.strays.known.lock();
    let next = known.range((Bound::Excluded(after), Bound::Unbounded)).take(STRAYS_VISITED);
    let next = Vec::from_iter(next.map(|(path, stray)| (path.clone(), stray.expires())));
    drop(known);
    for (path, expires) in &next {
        if !disk.exists(path) {
            directory.strays.known.lock().remove(path);
        } else if expires.is_some_and(|expires| expires <= now) {
            let removed = directory.strays.remove(disk, path).inspect(|()| {
                log_grouped!(
                    info,
                    path.display(),
                    "removed a directory that was set aside seven days ago"
                );
            });
            report(directory, removed);
        }
    }
    next.get(STRAYS_VISITED - 1).map(|(path, _)| path.clone()).unwrap_or_default()
}

/// An operator may have put files of another user into a stray folder. So an error here does not take
/// the directory offline.
fn report(directory: &Directory, removed: Result<(), StorageError>) {
    if let Err(error) = removed {
        let directory = directory.path.display();
        log_limited!(warn, directory, %directory, %error, "cannot remove a directory that was set aside; remove it by hand");
    }
}
