//! The state file of a command: where partitions were, and what is to be taken back if the command is
//! killed. Each change of the cluster is noted before it is made. `kafka-reassign-partitions.sh` takes
//! the file as a plan. If a command was killed after thousands of moves, other tools refuse the file.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use millrace_client::TopicPartition;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::moves::layout::Move;
use serde::{Deserialize, Serialize};

use crate::admin::read_json;
use crate::commands::reassign_partitions::plan::numbers;

/// The state file of a command, and its content.
pub struct Journal {
    /// What the next [`Journal::save`] writes.
    pub notes: Notes,
    path: PathBuf,
    /// Keeps a second command from using the file.
    lock: Option<File>,
    /// The names of `notes.partitions`.
    known: BTreeSet<TopicPartition>,
    /// How many of `notes.partitions` the file in `lock` has, if this command may append to it; else 0.
    written: usize,
}

/// From this many partitions on, a save during the moves appends a document with what is new. To
/// write all of them for each batch would take quadratic time.
const APPEND_FROM: usize = 2_000;

/// Begins a file that may have several documents. It is no JSON, because other tools would read only
/// the first document and take it for the whole plan.
const HEADING: &[u8] = b"Unfinished: run the millrace command again to make this file a plan.\n";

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
#[derive(Clone, Deserialize, Serialize)]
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
            let found = read(&path)?;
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
        let known = notes.partitions.iter().map(Origin::name).collect();
        Ok(Journal { notes, path, lock, known, written: 0 })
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
            self.known.clear();
            self.written = 0;
        }
        notes.moving = moves.iter().map(origin).collect();
        let new = notes.moving.iter().filter(|origin| self.known.insert(origin.name()));
        notes.partitions.extend(new.cloned());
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

    /// Brings the file up to date in one step.
    pub fn save(&mut self) -> Result<(), Failure> {
        // After a failure the file may end in a torn document, so the next save replaces it.
        let written = std::mem::take(&mut self.written);
        let grows = self.notes.partitions.len() >= APPEND_FROM && !self.notes.moving.is_empty();
        let saved = match (grows, written) {
            (false, _) => self.write(b""),
            (true, 0) => self.write(HEADING),
            (true, _) => self.append(written),
        };
        saved.map_err(|error| {
            let name = self.path.display();
            Failure::new(format!("Cannot write {name}: {error}; choose another --state-file."))
        })?;
        self.written = if grows { self.notes.partitions.len() } else { 0 };
        Ok(())
    }

    /// Appends the notes without the first `written` partitions.
    fn append(&mut self, written: usize) -> io::Result<()> {
        let notes = &self.notes;
        let update = Notes {
            cluster_id: notes.cluster_id.clone(),
            finished: notes.finished,
            partitions: notes.partitions[written..].to_vec(),
            moving: notes.moving.clone(),
            throttled: notes.throttled.clone(),
        };
        let file = self.lock.as_mut().expect("a file that was written is open");
        file.write_all(&serde_json::to_vec(&update)?)?;
        file.sync_all()
    }

    fn write(&mut self, heading: &[u8]) -> io::Result<()> {
        let new = self.path.with_added_extension("new");
        let mut file = File::create(&new)?;
        // Some network file systems have no locks.
        let _ = file.try_lock();
        file.write_all(heading)?;
        file.write_all(&serde_json::to_vec(&self.notes)?)?;
        file.sync_all()?;
        fs::rename(new, &self.path)?;
        self.lock = Some(file);
        Ok(())
    }
}

impl Origin {
    fn name(&self) -> TopicPartition {
        (self.topic.clone(), self.partition)
    }
}

/// Reads the first document and the appended ones. Nothing was done on the strength of a torn one.
fn read(path: &Path) -> Result<Notes, Failure> {
    let bytes = fs::read(path).unwrap_or_default();
    let bytes = bytes.strip_prefix(HEADING).unwrap_or(&bytes);
    let documents = serde_json::Deserializer::from_slice(bytes).into_iter::<Notes>();
    let notes = documents.map_while(Result::ok).reduce(|mut earlier, later| {
        earlier.partitions.extend(later.partitions);
        Notes { partitions: earlier.partitions, ..later }
    });
    // The usual reader words the error.
    notes.map_or_else(|| read_json(path), Ok)
}

#[cfg(test)]
mod tests {
    use millrace_model::BrokerId;

    use super::*;
    use crate::commands::reassign_partitions::plan::Plan;

    fn moves(indexes: std::ops::Range<usize>) -> Vec<Move> {
        let planned = |index| Move {
            partition: ("t".to_owned(), index as i32),
            from: vec![BrokerId(1)],
            to: vec![BrokerId(2)],
            bytes: 0,
        };
        indexes.map(planned).collect()
    }

    #[test]
    fn other_tools_read_all_of_the_file_or_refuse_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json");
        let planned = || Plan::read(&path).ok().map(|plan| plan.replicas.len());
        let mut journal = Journal::open(path.clone(), "c".to_owned()).unwrap();
        journal.begin(&moves(0..APPEND_FROM - 1)).unwrap();
        assert_eq!(planned(), Some(APPEND_FROM - 1));
        // A drain may need several rounds of moves.
        for first in [APPEND_FROM - 1, APPEND_FROM + 1] {
            for index in first..first + 2 {
                journal.begin(&moves(index..index + 1)).unwrap();
                assert_eq!(planned(), None);
                assert_eq!(read(&path).unwrap().partitions.len(), index + 1);
            }
            journal.notes.moving.clear();
            journal.save().unwrap();
            assert_eq!(planned(), Some(first + 2));
        }
    }

    #[test]
    fn a_long_journal_grows_at_its_end_and_outlasts_a_torn_write() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state.json");
        let open = || Journal::open(path.clone(), "c".to_owned()).unwrap();
        let mut journal = open();
        journal.begin(&moves(0..APPEND_FROM)).unwrap();
        let first = fs::read(&path).unwrap();
        journal.begin(&moves(APPEND_FROM - 1..APPEND_FROM + 2)).unwrap();
        journal.begin(&moves(APPEND_FROM + 2..APPEND_FROM + 9)).unwrap();
        drop(journal);
        let all = fs::read(&path).unwrap();
        assert!(all.starts_with(&first) && all.len() < first.len() + 2_000);

        fs::write(&path, &all[..all.len() - 5]).unwrap();
        let mut journal = open();
        assert_eq!(
            (journal.notes.partitions.len(), journal.notes.moving.len()),
            (APPEND_FROM + 2, 3)
        );
        journal.begin(&moves(APPEND_FROM..APPEND_FROM + 3)).unwrap();
        journal.notes.moving.clear();
        journal.finish().unwrap();
        assert_eq!(read_json::<Notes>(&path).unwrap().partitions.len(), APPEND_FROM + 3);
    }
}
