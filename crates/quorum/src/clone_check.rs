//! Keeps the file `.millrace-runs` in each directory of this node and in the folder of its metadata, and judges the directories by it.
//!
//! A start reads the files once, and only those count. They are replaced when the node has passed the check.
//! A voter tells its list in its answer to `survey`. The rules are in `runs`.
//! The files also list the starts of this node's logs, so that a log of a clone cannot bring its own list along.
//! An operator overrules the check with the file `accept-disk`, which keeps those starts and this node's own runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::{Disk, Mutex, disk, log_limited};
use millrace_model::limits::{MAX_RUNS_FILE_BYTES, REMEMBERED_RUNS};
use millrace_model::{BrokerId, set_of};
use millrace_rpc::proto::raft;
use tokio::sync::watch;

use crate::options::{METADATA_FOLDER, QuorumOptions};
use crate::runs::{self, Answers, Origin, RunsFile};
use crate::types::RaftId;

const FILE: &str = ".millrace-runs";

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
    /// The starts of this node's logs that any of the files has. Held while the files are written.
    store_starts: Mutex<Vec<i64>>,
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
        let incarnation = u128::from_be_bytes(options.channels.identity().incarnation.0.0);
        let run = options.is_controller.then_some(incarnation as u64);
        let disk = options.host.disk.clone();
        let opening = options.host.control.blocking(move || {
            let files = Vec::from_iter(paths.iter().map(|path| read(&*disk, path)));
            let own = run.and_then(|run| add_run(&*disk, &paths[0], files[0].clone(), me, run));
            let starts = files.iter().flat_map(|file| file.store_starts.iter().copied());
            let store_starts = Vec::from_iter(set_of(starts));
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
                     controller answers. Start all controllers. One whose disk and copy are lost \
                     can start on a new disk"
                );
            }
            Origin::Clone(denying) => {
                *self.refusal.lock() = Some(format!(
                    "{path} was last used in a clone of this cluster, since it knows starts of \
                     controllers [{}] that did not happen here; or those controllers were restored from \
                     older copies. Do not empty this disk: after a restore it may have the newest \
                     records, so follow \"A restored node exits as a clone\" in the manual. If it is \
                     a clone's disk, replace it with this node's own",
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

    /// The starts of this node's logs, in rising order.
    pub(crate) fn store_starts(&self) -> Vec<i64> {
        self.store_starts.lock().clone()
    }

    /// Replaces the starts in each file, and returns whether the given directories have them now.
    /// Waits for the disk.
    pub(crate) fn replace_store_starts(
        &self,
        disk: &dyn Disk,
        starts: &[i64],
        needed: &[&Path],
    ) -> bool {
        let mut store_starts = self.store_starts.lock();
        *store_starts = starts.to_vec();
        let mut is_stored = true;
        for path in self.present_directories(disk) {
            let file = RunsFile { store_starts: starts.to_vec(), ..read(disk, path) };
            is_stored &= write(disk, path, &file) || !needed.contains(&path);
        }
        is_stored
    }

    fn present_directories(&self, disk: &dyn Disk) -> impl Iterator<Item = &Path> {
        let paths = self.found.iter().map(|(path, _)| path.as_path());
        paths.filter(|path| path.ends_with(METADATA_FOLDER) || disk.exists(&path.join(IDENTITY)))
    }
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
