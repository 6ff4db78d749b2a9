//! Keeps the file `.millrace-runs` in each directory of this node and in the folder of its metadata, and judges the directories by it.
//!
//! A start reads the files once, and only those count. They are replaced when the node has passed the check.
//! A voter tells its list in its answer to `survey`. The rules are in `runs`.
//! The files also list the starts of this node's logs, so that a log of a clone cannot bring its own list along.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::{Disk, Mutex, disk, log_limited};
use millrace_model::limits::{MAX_RUNS_FILE_BYTES, REMEMBERED_RUNS};
use millrace_model::{BrokerId, set_of};
use tokio::sync::watch;

use crate::options::{METADATA_FOLDER, QuorumOptions};
use crate::runs::{self, KnownRuns, Origin, RunsFile};
use crate::types::RaftId;

const FILE: &str = ".millrace-runs";

/// A mount point lacks this file while its disk is away.
const IDENTITY: &str = "meta.properties";

pub(crate) struct CloneCheck {
    me: RaftId,
    /// What each directory held at the start. The metadata directory comes first.
    found: Vec<(PathBuf, KnownRuns)>,
    /// The starts of this node's logs that any of the files has. Held while the files are written.
    store_starts: Mutex<Vec<i64>>,
    /// This controller's runs with the present one; empty if that could not be stored.
    own: Mutex<Vec<u64>>,
    /// The latest list of each controller that was heard in this run.
    heard: Mutex<KnownRuns>,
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
            let found =
                Vec::from_iter(paths.into_iter().zip(files.into_iter().map(|file| file.runs)));
            (found, store_starts, own.unwrap_or_default())
        });
        let (found, store_starts, own) = opening.await;
        // A controller follows no leader before it has passed.
        let has_passed = options.is_controller || found.iter().all(|(_, known)| known.0.is_empty());
        Arc::new(CloneCheck {
            me,
            found,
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
        let mut runs = self.heard.lock().0.get(&voter).cloned().unwrap_or_default();
        runs::recall(&mut runs, self.found[0].1.0.get(&voter).map_or(&[], Vec::as_slice));
        runs
    }

    /// Takes this controller's runs as a trusted voter knows them. Otherwise a controller from a snapshot would
    /// deny its later runs for ever, and accuse the snapshots of the other nodes.
    pub(crate) fn recall_own(&self, runs: &[u64]) {
        let mut own = self.own.lock();
        if !own.is_empty() {
            runs::recall(&mut own, runs);
        }
    }

    /// Takes the list that a voter has sent.
    pub(crate) fn note_runs(&self, voter: RaftId, runs: &[u64]) {
        let runs = &runs[runs.len().saturating_sub(REMEMBERED_RUNS)..];
        self.heard.lock().0.insert(voter, runs.to_vec());
    }

    /// A voter has answered that it has lost its metadata. It is not waited for.
    pub(crate) fn note_answer(&self, voter: RaftId) {
        self.heard.lock().0.entry(voter).or_default();
    }

    /// Whether no answer so far contradicts a directory.
    pub(crate) fn is_undisputed(&self) -> bool {
        let heard = self.heard.lock();
        self.found.iter().all(|(_, known)| !known.is_contradicted_by(&heard))
    }

    /// Whether the answers so far let the node start, whose metadata has these `voters`. If a directory is a
    /// clone's, this sets the refusal.
    pub(crate) fn allows_start(&self, voters: impl Iterator<Item = RaftId>) -> bool {
        if self.refusal.lock().is_some() {
            return false;
        }
        let voters = Vec::from_iter(voters);
        let heard = self.heard.lock().clone();
        let judge = |known: &KnownRuns| known.origin(self.me.node, &voters, &heard);
        let origins = self.found.iter().rev().map(|(path, known)| (judge(known), path));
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
                     [{denying}] were put back from a snapshot; this node waits until another \
                     controller answers. Start the others. If they are lost and this disk is the \
                     right one, remove each file {FILE} in this node's directories and in \
                     {METADATA_FOLDER}, and restart it"
                );
            }
            Origin::Clone(denying) => {
                *self.refusal.lock() = Some(format!(
                    "{path} was last used in a clone of this cluster, since it knows starts of \
                     controllers [{}] that did not happen here; give this node its own disk, or an \
                     empty one if that is lost. If instead those controllers were put back from snapshots, remove \
                     each file {FILE} in this node's directories and in {METADATA_FOLDER}, and start \
                     it again",
                    list(&denying)
                ));
            }
        }
        false
    }

    /// Gives each directory the latest lists of the `voters`. Waits for the disk.
    pub(crate) fn store(&self, disk: &dyn Disk, voters: &[RaftId]) {
        let mut known = self.found[0].1.clone();
        known.0.extend(self.heard.lock().0.clone());
        known.0.retain(|id, runs| (*id == self.me || voters.contains(id)) && !runs.is_empty());
        let own = self.own_runs();
        if !own.is_empty() {
            known.0.insert(self.me, own);
        }
        let store_starts = self.store_starts.lock();
        let file = RunsFile { runs: known, store_starts: store_starts.clone() };
        for path in self.present_directories(disk).filter(|path| read(disk, path) != file) {
            write(disk, path, &file);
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
