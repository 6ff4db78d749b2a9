//! The state file of a command: where partitions were, and what is to be taken back if the command is
//! killed. Each change of the cluster is noted before it is made. `kafka-reassign-partitions.sh` takes
//! the file as a plan.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::layout::Move;
use crate::admin::{read_json, refuse_if};
use crate::commands::reassign_partitions::plan::numbers;
use crate::failure::Failure;

/// The state file of a command, and its content.
pub struct Journal {
    /// What the next [`Journal::save`] writes.
    pub notes: Notes,
    path: PathBuf,
    /// Keeps a second command from using the file.
    lock: Option<File>,
}

/// The content of the state file.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Notes {
    cluster_id: String,
    /// Whether the command came to its end. The next moves then begin a new way back.
    pub finished: bool,
    /// Each partition that has moved, as it was before its first move.
    pub partitions: Vec<Origin>,
    /// The partitions that may be moving, as they were before that move.
    pub moving: Vec<Origin>,
    /// The resources that may have the command's throttle.
    pub throttled: Vec<Throttled>,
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

/// A resource with a throttle.
#[derive(Deserialize, Serialize)]
pub struct Throttled {
    /// The broker or topic.
    pub resource: Resource,
    /// The resource's own throttle settings, for leaders and for followers, before the command.
    pub before: [Option<String>; 2],
}

/// A broker or topic, which has the settings of a throttle.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Resource {
    /// A broker, whose settings hold the rates.
    Broker(i32),
    /// A topic, whose settings list the throttled replicas.
    Topic(String),
}

impl Journal {
    /// Reads the file if it exists. Fails if it is in use, or has unfinished work of another cluster.
    pub fn open(path: PathBuf, cluster_id: String) -> Result<Journal, Failure> {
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
                    "{name} belongs to the cluster {}; name another --state-file.",
                    found.cluster_id
                ),
            )?;
            if is_own {
                notes = found;
            }
        }
        Ok(Journal { notes, path, lock })
    }

    /// Where the file is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Notes that `moves` are about to begin.
    pub fn begin(&mut self, moves: &[Move]) -> Result<(), Failure> {
        let origin = |Move { partition: (topic, index), from, .. }: &Move| Origin {
            topic: topic.clone(),
            partition: *index,
            replicas: numbers(from),
        };
        let notes = &mut self.notes;
        if std::mem::take(&mut notes.finished) {
            notes.partitions.clear();
        }
        notes.moving = moves.iter().map(origin).collect();
        let known = BTreeSet::from_iter(
            notes.partitions.iter().map(|origin| (&origin.topic, origin.partition)),
        );
        let mut new = notes.moving.clone();
        new.retain(|origin| !known.contains(&(&origin.topic, origin.partition)));
        notes.partitions.extend(new);
        self.save()
    }

    /// Notes that the command came to its end. A command that moved nothing leaves no file.
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.notes.finished = true;
        if self.notes.partitions.is_empty() { Ok(()) } else { self.save() }
    }

    /// Removes the file after the way back.
    pub fn remove(&self) -> Result<(), Failure> {
        if self.notes.partitions.is_empty() { Ok(()) } else { Ok(fs::remove_file(&self.path)?) }
    }

    /// Replaces the file in one step.
    pub fn save(&mut self) -> Result<(), Failure> {
        self.write().map_err(|error| {
            let name = self.path.display();
            Failure::new(format!("Cannot write {name}: {error}; name another --state-file."))
        })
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
