//! The state file of a command: where partitions were before it moved them. The file is written before the moves begin.
//! `kafka-reassign-partitions.sh` takes it as a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use millrace_command_support::failure::{Failure, refuse_if};
use serde::{Deserialize, Serialize};

use crate::admin::read_json;

/// The state file of a command, and its content.
pub struct StateFile {
    /// What the next [`StateFile::save`] writes.
    pub notes: Notes,
    path: PathBuf,
    /// Keeps a second command from using the file.
    lock: Option<File>,
}

/// The content of the state file.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Notes {
    cluster_id: String,
    /// Whether the command came to its end. The next moves then begin a new way back.
    pub finished: bool,
    /// Each partition that has moved, as it was before its first move.
    pub partitions: Vec<Origin>,
    /// The id of the job with which the command ends; empty if the command has more to do.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// For each drained broker, the directories that were cordoned before the drain.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cordons: BTreeMap<i32, String>,
}

/// Where a partition was.
#[derive(Clone, Deserialize, Serialize)]
pub struct Origin {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The brokers that had the replicas.
    pub replicas: Vec<i32>,
}

impl StateFile {
    /// Reads the file if it exists. Fails if it is in use, or has unfinished work of another cluster.
    pub fn open(path: PathBuf, cluster_id: String) -> Result<StateFile, Failure> {
        let mut notes = Notes { cluster_id, ..Notes::default() };
        let mut lock = None;
        if path.exists() {
            let found: Notes = read_json(&path)?;
            let name = path.display();
            refuse_if(
                matches!(lock.insert(File::open(&path)?).try_lock(), Err(TryLockError::WouldBlock)),
                format!("Another command is using {name}; wait for it, or stop it with Ctrl-C."),
            )?;
            let is_own = found.cluster_id == notes.cluster_id;
            refuse_if(
                !is_own && !found.finished,
                format!(
                    "{name} belongs to the cluster {}; choose another --state-file.",
                    found.cluster_id
                ),
            )?;
            if is_own {
                notes = found;
            }
        }
        Ok(StateFile { notes, path, lock })
    }

    /// Where the file is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Adds the partitions that are about to move, unless the file has them.
    pub fn add(&mut self, origins: impl Iterator<Item = Origin>) -> Result<(), Failure> {
        let name = |origin: &Origin| (origin.topic.clone(), origin.partition);
        let mut known = BTreeSet::from_iter(self.notes.partitions.iter().map(name));
        self.notes.partitions.extend(origins.filter(|origin| known.insert(name(origin))));
        self.notes.finished = false;
        self.save()
    }

    /// Goes back to the content from before [`StateFile::add`], because the cluster has refused the moves.
    pub fn restore(&mut self, former: Notes) -> Result<(), Failure> {
        if former.partitions.is_empty() && former.cordons.is_empty() {
            self.remove()?;
        }
        self.notes = former;
        if self.is_unused() { Ok(()) } else { self.save() }
    }

    /// Notes that the command came to its end. A command that moved nothing leaves no file.
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.notes.finished = true;
        if self.is_unused() { Ok(()) } else { self.save() }
    }

    /// Removes the file after the way back.
    pub fn remove(&self) -> Result<(), Failure> {
        if self.is_unused() { Ok(()) } else { Ok(fs::remove_file(&self.path)?) }
    }

    /// Brings the file up to date in one step.
    pub fn save(&mut self) -> Result<(), Failure> {
        self.write().map_err(|error| {
            let name = self.path.display();
            Failure::new(format!("Cannot write {name}: {error}; choose another --state-file."))
        })
    }

    fn is_unused(&self) -> bool {
        self.notes.partitions.is_empty() && self.notes.cordons.is_empty()
    }

    fn write(&mut self) -> io::Result<()> {
        let new = self.path.with_added_extension("new");
        let mut file = File::create(&new)?;
        // Some network file systems have no locks.
        let _ = file.try_lock();
        file.write_all(&serde_json::to_vec(&self.notes)?)?;
        file.sync_all()?;
        fs::rename(new, &self.path)?;
        self.lock = Some(file);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::reassign_partitions::plan::Plan;

    #[test]
    fn the_file_keeps_the_first_replicas_of_each_partition_and_is_a_plan_for_other_tools() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json");
        let origin =
            |partition, broker| Origin { topic: "t".to_owned(), partition, replicas: vec![broker] };
        let mut file = StateFile::open(path.clone(), "c".to_owned()).unwrap();
        file.add([origin(0, 1)].into_iter()).unwrap();
        file.add([origin(0, 2), origin(1, 2)].into_iter()).unwrap();
        let plan = Plan::read(&path).unwrap();
        assert_eq!(
            Vec::from_iter(plan.replicas.values().map(|replicas| replicas[0].get())),
            [1, 2]
        );
    }
}
