//! Partition directories that failed to open. They are kept until replication confirms that another
//! replica has the data.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_model::{Offset, PartitionId, TopicName};
use tokio::sync::oneshot;

use super::making::MakerJob;
use super::{Store, StoreInner};
use crate::directory::{Closed, Directory};
use crate::error::{IfExists, OpenFailure, StorageError};
use crate::names::{self, LogName, STRAY_DIRECTORY};
use crate::strays::{StrayLabel, StrayReason};
use crate::writer::Reply;

/// A job to give up a log that failed to open.
pub(super) struct GiveUp {
    pub(super) name: LogName,
    reason: StrayReason,
    reply: Reply<()>,
}

impl Store {
    /// Why the directory of this partition failed to open; `None` if it did not.
    pub fn unusable(&self, topic: &TopicName, index: i32) -> Option<OpenFailure> {
        let name = (topic.clone(), index);
        let is_missing =
            |directory: &Arc<Directory>| !directory.table.lock().missing_named(&name).is_empty();
        let failure = self.0.unusable.lock().get(&name).and_then(|failed| failed.flaw);
        failure.or_else(|| {
            self.0.working_directories().any(is_missing).then_some(OpenFailure::Missing)
        })
    }

    /// The partitions whose directories failed to open.
    pub fn failed_partitions(&self) -> Vec<(TopicName, i32)> {
        let mut names: Vec<LogName> = self.0.unusable.lock().keys().cloned().collect();
        for directory in self.0.working_directories() {
            names.extend(directory.table.lock().missing().map(|(name, _)| name.clone()));
        }
        names.sort();
        names.dedup();
        names
    }

    /// Renames the directory of a partition that failed to open with `-stray`, if there is one. Its
    /// files stay. If the directory is missing, forgets that it had records. Concurrent calls share
    /// their syncs. `successor` is the partition that gets a new folder of this name.
    pub async fn rename_failed_to_stray(
        &self,
        topic: &TopicName,
        index: i32,
        successor: Option<PartitionId>,
    ) -> Result<(), StorageError> {
        let name = (topic.clone(), index);
        // Nothing shows which erasures the folder has been through.
        let is_erased = successor.is_some_and(|id| self.0.context.erasures.required(id) > 0);
        let reason = if is_erased { StrayReason::Unerased } else { StrayReason::Repaired };
        let (reply, done) = oneshot::channel();
        self.0.makers.of(topic, index).submit(MakerJob::GiveUp(GiveUp { name, reason, reply }));
        done.await.unwrap_or_else(|_| Err(StorageError::closed()))
    }
}

impl StoreInner {
    /// Drops the rows of this name that have no folder, but for that of the partition `kept`.
    pub(super) fn forget_missing(&self, name: &LogName, kept: Option<PartitionId>) {
        for directory in self.working_directories() {
            let missing = directory.table.lock().missing_named(name);
            missing
                .into_iter()
                .filter(|id| Some(*id) != kept)
                .for_each(|id| directory.drop_row(id));
        }
    }

    /// Gives up logs of different names, with one write of each directory's table. Runs on the
    /// maker of the names, so no new folder can take them meanwhile.
    pub(super) fn give_up_all(&self, jobs: Vec<GiveUp>) {
        if jobs.is_empty() || self.closed.load(Ordering::SeqCst) {
            // Their callers see that the reply channels are closed.
            return;
        }
        let released = Vec::from_iter(jobs.iter().map(|job| self.stop_keeping_failed(&job.name)));
        // Other errors take a directory offline, and its logs with it.
        self.working_directories().for_each(|directory| _ = directory.flush_removals_if_space());
        for (GiveUp { name, reason, reply }, directories) in jobs.into_iter().zip(released) {
            let mut result = Ok(());
            for directory in directories {
                if let Err(error) = set_aside(directory, &name, reason) {
                    directory.kept.lock().insert(name.clone(), Closed::Damaged);
                    result = Err(error);
                }
            }
            if result.is_ok() {
                self.unusable.lock().remove(&name);
            }
            let _ = reply.send(result);
        }
    }

    /// Returns the directories that kept a failed log. After an interrupted move, there may be two.
    fn stop_keeping_failed(&self, name: &LogName) -> Vec<&Directory> {
        self.forget_missing(name, None);
        if !self.unusable.lock().contains_key(name) {
            return Vec::new();
        }
        let keeps =
            |directory: &&Directory| directory.kept.lock().get(name) == Some(&Closed::Damaged);
        let keepers =
            Vec::from_iter(self.directories.iter().map(|open| &*open.directory).filter(keeps));
        keepers.iter().for_each(|directory| directory.stop_keeping(name));
        keepers
    }
}

/// Renames the folder of a log that is given up, if it has one.
fn set_aside(
    directory: &Directory,
    key: &LogName,
    reason: StrayReason,
) -> Result<(), StorageError> {
    let path = directory.path.join(names::partition(&key.0, key.1));
    directory.check_online()?;
    let aside = directory.retired_path(key, STRAY_DIRECTORY);
    if let Some(aside) = directory.rename(&path, aside).if_exists()? {
        tracing::warn!(path = %aside.display(), "set aside a partition directory that could not be opened; the broker keeps it for seven days, or until the disk needs the space");
        let since = directory.context.host.clock.wall();
        let offsets = Offset::ZERO..Offset::ZERO;
        let label = StrayLabel::new(reason, since, offsets);
        directory.strays.label(&directory.context.folder(aside), &label);
    }
    Ok(())
}
