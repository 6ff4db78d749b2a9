//! Keeps the file `millrace.runs` in each directory of this node and in the folder of its metadata, and judges the directories by it.
//!
//! A start reads the files once, and only those count. They are replaced when the node has passed the check.
//! A voter tells its list in its answer to `survey`. The rules are in `runs`.
//! The files also list the runs in which this node has opened its logs. A log names the run that wrote it, so the
//! store knows a log of another node or of a clone.
//! An operator overrules the check with the file `accept-disk`, which keeps that list and this node's own runs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::{Disk, Mutex, disk, log_limited};
use millrace_model::BrokerId;
use millrace_model::limits::{MAX_RUNS_FILE_BYTES, REMEMBERED_RUNS, REMEMBERED_STORE_RUNS};
use millrace_rpc::proto::raft;
use tokio::sync::watch;

use crate::options::{METADATA_FOLDER, QuorumOptions};
use crate::runs::{self, Answers, Origin, RunsFile};
use crate::types::RaftId;

const FILE: &str = "millrace.runs";

/// The operator's word that this node's directories are no clone's. It lies in the metadata directory.
const ACCEPT_DISK: &str = "accept-disk";

/// A mount point lacks this file while its disk is away.
const IDENTITY: &str = "meta.properties";

pub(crate) struct CloneCheck {
    me: RaftId,
    /// What each directory held at the start. The metadata directory comes first.
    found: Vec<(PathBuf, RunsFile)>,
    /// The present run, if this node is a controller.
    run: Option<u64>,
    /// The start has found the file [`ACCEPT_DISK`].
    is_accepted: bool,
    /// The runs of this node's store that any of the files has. Held while the files are written.
    store_starts: Mutex<Vec<u64>>,
    /// This controller's runs with the present one; empty if that could not be stored.
    own: Mutex<Vec<u64>>,
    heard: Mutex<Answers>,
    /// Whether this node may use its logs.
    pub(crate) has_passed: watch::Sender<bool>,
    /// Why this node must end.
    pub(crate) refusal: Mutex<Option<String>>,
}

impl CloneCheck {
    /// Reads the files. A controller adds this run to its own list.
    pub(crate) async fn open(options: &QuorumOptions, me: RaftId) -> Arc<CloneCheck> {
        let others = options.log_dirs.iter().filter(|path| **path != options.metadata_dir);
        // The folder of the metadata may be copied without its directory.
        let own = [options.metadata_dir.clone(), options.metadata_dir.join(METADATA_FOLDER)];
        let paths = Vec::from_iter(own.into_iter().chain(others.cloned()));
        let run = options.is_controller.then(|| present_run(options));
        let disk = options.host.disk.clone();
        let opening = options.host.control.blocking(move || {
            let files = Vec::from_iter(paths.iter().map(|path| read(&*disk, path)));
            let own = run.and_then(|run| add_run(&*disk, &paths[0], files[0].clone(), me, run));
            let store_starts = merged_store_starts(&files);
            let is_accepted = disk.exists(&paths[0].join(ACCEPT_DISK));
            let found = Vec::from_iter(paths.into_iter().zip(files));
            (found, is_accepted, store_starts, own.unwrap_or_default())
        });
        let (found, is_accepted, store_starts, own) = opening.await;
        if is_accepted {
            tracing::warn!(
                "found {}, so this start does not check whether a clone of the cluster has used this \
                 node's disks; the node removes the file when it has joined the cluster",
                options.metadata_dir.join(ACCEPT_DISK).display()
            );
        }
        // A controller follows no leader before it has passed.
        let has_passed =
            options.is_controller || found.iter().all(|(_, file)| file.runs.0.is_empty());
        Arc::new(CloneCheck {
            me,
            found,
            run,
            is_accepted,
            store_starts: Mutex::new(store_starts),
            own: Mutex::new(own),
            heard: Mutex::default(),
            has_passed: watch::Sender::new(has_passed),
            refusal: Mutex::default(),
        })
    }

    /// This controller's runs. The present one is the last.
    pub(crate) fn own_runs(&self) -> Vec<u64> {
        self.own.lock().clone()
    }

    /// The runs of a `voter` that this node knows. The caller has checked that the node is trusted, or they could
    /// be those of a clone.
    pub(crate) fn runs_of(&self, voter: RaftId) -> Vec<u64> {
        let mut runs = self.heard.lock().runs.0.get(&voter).cloned().unwrap_or_default();
        runs::recall(&mut runs, self.found[0].1.runs.0.get(&voter).map_or(&[], Vec::as_slice));
        runs
    }

    /// How far this controller's file had come at the start. That holds only until the node is trusted.
    pub(crate) fn last_runs(&self, caller: RaftId) -> Option<raft::LastRuns> {
        self.found[0].1.last_runs(caller)
    }

    /// Takes this controller's runs as a trusted voter knows them. Otherwise a controller from a snapshot would
    /// deny its later runs for ever, and accuse the snapshots of the other nodes.
    pub(crate) fn recall_own(&self, runs: &[u64]) {
        let mut own = self.own.lock();
        if !own.is_empty() {
            runs::recall(&mut own, runs);
        }
    }

    /// Takes what a voter has sent. Its `last` runs stay known when it no longer sends them, because it may have
    /// caught up with this very node.
    pub(crate) fn note_runs(&self, voter: RaftId, runs: &[u64], last: Option<raft::LastRuns>) {
        let runs = &runs[runs.len().saturating_sub(REMEMBERED_RUNS)..];
        let mut heard = self.heard.lock();
        heard.runs.0.insert(voter, runs.to_vec());
        heard.last_runs.extend(last.map(|last| (voter, last)));
    }

    /// A voter has answered that it has lost its metadata. It is not waited for.
    pub(crate) fn note_answer(&self, voter: RaftId) {
        self.heard.lock().runs.0.entry(voter).or_default();
    }

    /// Whether no answer so far contradicts a directory.
    pub(crate) fn is_undisputed(&self) -> bool {
        let heard = self.heard.lock();
        self.is_accepted || self.found.iter().all(|(_, file)| !file.is_contradicted_by(&heard))
    }

    /// Whether the answers so far let the node start, whose metadata has these `voters`. If a directory is a
    /// clone's, this sets the refusal.
    pub(crate) fn allows_start(&self, voters: impl Iterator<Item = RaftId>) -> bool {
        if self.refusal.lock().is_some() {
            return false;
        }
        if self.is_accepted {
            return true;
        }
        let voters = Vec::from_iter(voters);
        let heard = self.heard.lock().clone();
        let judge = |file: &RunsFile| file.origin(self.me.node, &voters, &heard);
        let origins = self.found.iter().rev().map(|(path, file)| (judge(file), path));
        let Some((origin, path)) = origins.max_by_key(|(origin, _)| origin.clone()) else {
            return true;
        };
        let path = path.display();
        match origin {
            Origin::Own => return true,
            Origin::Disputed(denying) => {
                let denying = list(&denying);
                log_limited!(
                    warn,
                    path,
                    "either {path} was last used in a clone of this cluster, or controllers \
                     [{denying}] were restored from older copies; this node waits until another \
                     controller responds. Start all controllers. A controller whose disk and \
                     backup are both lost can start on a new disk"
                );
            }
            Origin::Clone(denying) => {
                *self.refusal.lock() = Some(format!(
                    "{path} was last used in a clone of this cluster, since it records starts of \
                     controllers [{}] that did not happen here; or those controllers were \
                     restored from older copies. Do not empty this disk: after a restore it may \
                     have the newest records, so follow \"A restored node exits as a clone\" in \
                     the manual. If it is a clone's disk, replace it with this node's own",
                    list(&denying)
                ));
            }
        }
        false
    }

    /// Gives each directory the latest lists of the `voters`. Waits for the disk.
    pub(crate) fn store(&self, disk: &dyn Disk, voters: &[RaftId]) {
        let mut known = self.found[0].1.runs.clone();
        // An accepted disk must not be disputed later by a voter that is silent now.
        known.0.retain(|id, _| !self.is_accepted || *id == self.me);
        known.0.extend(self.heard.lock().runs.0.clone());
        known.0.retain(|id, runs| (*id == self.me || voters.contains(id)) && !runs.is_empty());
        let own = self.own_runs();
        if !own.is_empty() {
            known.0.insert(self.me, own);
        }
        let store_starts = self.store_starts.lock();
        let file =
            RunsFile { runs: known, store_starts: store_starts.clone(), written_in: self.run };
        let mut is_stored = true;
        for path in self.present_directories(disk).filter(|path| read(disk, path) != file) {
            is_stored &= write(disk, path, &file);
        }
        if self.is_accepted && is_stored {
            remove_acceptance(disk, &self.found[0].0);
        }
    }

    /// Adds `run` to the list in each file. No file learns the runs of another one here, since that one may be
    /// a clone's. Returns the run that the store is to write, and the runs that are this node's own.
    /// Waits for the disk.
    pub(crate) fn add_store_run(
        &self,
        disk: &dyn Disk,
        run: u64,
        log_dirs: &[PathBuf],
    ) -> (u64, BTreeSet<u64>) {
        let mut store_starts = self.store_starts.lock();
        let mut is_stored = false;
        let mut newest_stored = None;
        for path in self.present_directories(disk) {
            let mut file = read(disk, path);
            let newest = file.store_starts.last().copied();
            push_store_run(&mut file.store_starts, run);
            let is_written = write(disk, path, &file);
            if log_dirs.iter().any(|directory| directory == path) {
                is_stored |= is_written;
                newest_stored = newest_stored.or(newest);
            }
        }
        if is_stored {
            push_store_run(&mut store_starts, run);
        }
        // The next start would take the logs of a run that is not stored for those of another node.
        let current = if is_stored { run } else { newest_stored.unwrap_or(0) };
        (current, store_starts.iter().copied().collect())
    }

    fn present_directories(&self, disk: &dyn Disk) -> impl Iterator<Item = &Path> {
        let paths = self.found.iter().map(|(path, _)| path.as_path());
        paths.filter(|path| path.ends_with(METADATA_FOLDER) || disk.exists(&path.join(IDENTITY)))
    }
}

/// The random number of this start of the node; never 0.
pub(crate) fn present_run(options: &QuorumOptions) -> u64 {
    let incarnation = u128::from_be_bytes(options.channels.identity().incarnation.0.0);
    (incarnation as u64).max(1)
}

/// The runs of the store that any of the `files` has, each once and in the order of the files.
fn merged_store_starts(files: &[RunsFile]) -> Vec<u64> {
    let mut seen = BTreeSet::new();
    let all = files.iter().flat_map(|file| file.store_starts.iter().copied());
    let mut merged = Vec::from_iter(all.filter(|run| seen.insert(*run)));
    merged.drain(..merged.len().saturating_sub(REMEMBERED_STORE_RUNS));
    merged
}

fn push_store_run(runs: &mut Vec<u64>, run: u64) {
    runs.push(run);
    runs.drain(..runs.len().saturating_sub(REMEMBERED_STORE_RUNS));
}

/// The numbers of nodes, for a message.
pub(crate) fn list(nodes: &[BrokerId]) -> String {
    Vec::from_iter(nodes.iter().map(ToString::to_string)).join(", ")
}

/// Returns the list of `me`, if it is stored.
fn add_run(
    disk: &dyn Disk,
    directory: &Path,
    mut known: RunsFile,
    me: RaftId,
    run: u64,
) -> Option<Vec<u64>> {
    let own = known.runs.0.entry(me).or_default();
    own.push(run);
    own.drain(..own.len().saturating_sub(REMEMBERED_RUNS));
    let own = own.clone();
    write(disk, directory, &known).then_some(own)
}

/// The operator's word holds for one start that joins the cluster.
fn remove_acceptance(disk: &dyn Disk, directory: &Path) {
    let path = directory.join(ACCEPT_DISK);
    let remove = || disk.remove_file(&path).and_then(|()| disk.open_directory(directory)?.sync());
    if disk.exists(&path)
        && let Err(error) = remove()
    {
        let path = path.display();
        log_limited!(warn, path, %error, "cannot remove {path}; remove it, or no start notices the disk of a clone");
    }
}

/// A missing or damaged file knows no run.
fn read(disk: &dyn Disk, directory: &Path) -> RunsFile {
    let content = disk::read_file(disk, &directory.join(FILE), MAX_RUNS_FILE_BYTES).ok();
    content.and_then(|content| RunsFile::decode(&content)).unwrap_or_default()
}

/// Returns whether it has worked. A node must run on a full disk too, and an older list accuses no controller.
fn write(disk: &dyn Disk, directory: &Path, known: &RunsFile) -> bool {
    let written = disk::replace_file(disk, &directory.join(FILE), known.encode());
    let path = directory.display();
    written.inspect_err(|error| tracing::debug!(%path, %error, "cannot write {FILE}")).is_ok()
}

#[cfg(test)]
mod tests {
    use millrace_host::disk::RealDisk;
    use millrace_model::{DirectoryId, Uuid};

    use super::*;

    /// The check of a broker whose two log directories have these runs of the store.
    fn check_with(root: &Path, lists: [&[u64]; 2]) -> (CloneCheck, Vec<PathBuf>) {
        let paths = vec![root.join("a"), root.join("b")];
        let files =
            lists.map(|list| RunsFile { store_starts: list.to_vec(), ..RunsFile::default() });
        for (path, file) in paths.iter().zip(&files) {
            std::fs::create_dir(path).unwrap();
            std::fs::write(path.join(IDENTITY), "").unwrap();
            assert!(write(&RealDisk, path, file));
        }
        let check = CloneCheck {
            me: RaftId { node: BrokerId(1), directory: DirectoryId(Uuid([7; 16])) },
            store_starts: Mutex::new(merged_store_starts(&files)),
            found: paths.iter().cloned().zip(files).collect(),
            run: None,
            is_accepted: false,
            own: Mutex::default(),
            heard: Mutex::default(),
            has_passed: watch::Sender::new(false),
            refusal: Mutex::default(),
        };
        (check, paths)
    }

    fn stored(paths: &[PathBuf]) -> Vec<Vec<u64>> {
        paths.iter().map(|path| read(&RealDisk, path).store_starts).collect()
    }

    #[test]
    fn the_lists_of_the_store_are_merged_only_after_the_check() {
        let root = tempfile::tempdir().unwrap();
        let (check, paths) = check_with(root.path(), [&[9, 4], &[9, 7]]);
        assert_eq!(check.add_store_run(&RealDisk, 2, &paths), (2, [2, 4, 7, 9].into()));
        assert_eq!(stored(&paths), [[9, 4, 2], [9, 7, 2]]);
        check.store(&RealDisk, &[]);
        assert_eq!(stored(&paths), [[9, 4, 7, 2], [9, 4, 7, 2]]);
    }

    #[test]
    fn a_run_that_no_log_directory_can_store_is_not_used() {
        for (list, expected) in [(&[9, 4][..], 4), (&[], 0)] {
            let root = tempfile::tempdir().unwrap();
            let (check, paths) = check_with(root.path(), [&[], list]);
            let in_the_way = paths[1].join(format!("{FILE}{}", disk::UNFINISHED_SUFFIX));
            std::fs::create_dir(in_the_way).unwrap();
            assert_eq!(check.add_store_run(&RealDisk, 2, &paths[1..]).0, expected);
        }
    }

    #[test]
    fn a_full_list_of_the_store_can_be_read_and_loses_its_oldest_run() {
        let root = tempfile::tempdir().unwrap();
        let full = Vec::from_iter((0..REMEMBERED_STORE_RUNS as u64).map(|n| u64::MAX - n));
        let (check, paths) = check_with(root.path(), [&full, &full]);
        check.add_store_run(&RealDisk, 2, &paths);
        assert!(stored(&paths)[0] == [&full[1..], &[2]].concat());
    }
}
