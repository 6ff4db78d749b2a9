//! Lets a stopped controller go on alone from metadata that may lack changes, for `millrace quorum recover`. It has
//! survived a majority, or was the only voter and has its metadata from a copy. All functions wait for the disk.
//!
//! The result is one new checkpoint, far beyond the end of the log. A start drops the log before it, and
//! every other member gets it as a snapshot, whatever its own log holds. The steps before that checkpoint
//! only copy files and raise the term, so a crash leaves the old quorum or the new one.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use millrace_host::{Disk, disk};
use millrace_metadata::{Batch, Image, decide};
use millrace_model::limits::RECOVERY_INDEX_JUMP;
use millrace_model::{BrokerId, ImageVersion, Timestamp, map_of};

use crate::checkpoint::{self, Source};
use crate::inspect::{self, StoredImage};
use crate::log::QuorumState;
use crate::lost_terms;
use crate::options::METADATA_FOLDER;
use crate::repair::{self, Repair};
use crate::types::{Membership, RaftId, Snapshot, SnapshotMeta, StoredMembership, Vote, log_id};
use crate::wire::invalid_data;

/// The metadata of a stopped controller.
pub struct Survivor {
    /// The state after the last entry of its log.
    pub state: StoredImage,
    /// The other voters.
    pub lost: BTreeSet<BrokerId>,
    /// Whether the node is known to lack metadata that it once had.
    pub is_behind: bool,
    folder: PathBuf,
    membership: StoredMembership,
    quorum_state: QuorumState,
}

impl Survivor {
    /// Reads the metadata in a node's metadata directory, and changes nothing.
    ///
    /// # Errors
    /// If the directory has no metadata, or it is damaged.
    pub fn read(disk: &dyn Disk, directory: &Path) -> io::Result<Survivor> {
        let folder = directory.join(METADATA_FOLDER);
        if !disk.exists(&folder) {
            return Err(invalid_data("it holds no metadata of Millrace"));
        }
        let state = inspect::replay(disk, &folder)?;
        let mut quorum_state = QuorumState::read(disk, &folder)?;
        let is_short = quorum_state.log_reached().is_some_and(|reached| reached >= state.end);
        if is_short {
            // The operator may have no better copy.
            quorum_state.set_log_reached(state.end.checked_sub(1));
        }
        let me = quorum_state.id();
        let membership = repair::salvage_membership(disk, &folder)?;
        if membership.get_node(&me).is_none() || state.image.cluster_id().is_none() {
            return Err(invalid_data("the node has not finished joining the quorum"));
        }
        let lost = membership.voter_ids().map(|id| id.node).filter(|node| *node != me.node);
        let lost = lost.collect();
        let is_behind = is_short || Repair::load(disk, &folder)?.is_some();
        Ok(Survivor { state, lost, is_behind, folder, membership, quorum_state })
    }

    /// The node that this metadata belongs to.
    pub fn id(&self) -> BrokerId {
        self.quorum_state.id().node
    }

    /// Whether a recovery has removed the other voters, and the node has not run since.
    pub fn is_just_recovered(&self) -> bool {
        let has_vacancy = self.membership.nodes().any(|(id, _)| *id == RaftId::vacancy(id.node));
        let is_last = self.membership.log_id().is_some_and(|id| id.index + 1 == self.state.end);
        self.lost.is_empty() && has_vacancy && is_last && !self.is_behind
    }

    /// Makes the node the only voter. Returns the folder with a copy of the files from before.
    ///
    /// # Errors
    /// If the disk fails. The command can then run again.
    pub fn recover(mut self, disk: &dyn Disk, now: Timestamp) -> io::Result<PathBuf> {
        let voted_in = self.quorum_state.vote().map_or(0, |vote| vote.leader_id().term);
        let term = lost_terms::term_after_recovery(now, voted_in.max(self.state.term));
        let last = log_id(term, self.state.end + RECOVERY_INDEX_JUMP);
        let image = self.fenced_image()?.after_lost_majority(ImageVersion(last.index + 1));
        let last_membership = StoredMembership::new(Some(last), self.new_membership()?);
        let meta = SnapshotMeta { last_log_id: Some(last), last_membership };
        let snapshot = Snapshot { meta, snapshot: image.encode_snapshot() };
        let copy = self.copy_files(disk, now)?;
        self.quorum_state.set_vote(Vote::new(term, self.quorum_state.id()));
        self.quorum_state.save(disk, &self.folder)?;
        checkpoint::save(disk, &self.folder, &snapshot, Source::Leader)?;
        Repair::remove(disk, &self.folder)?;
        Ok(copy)
    }

    /// The lost brokers leave the ISRs first. Otherwise the survivor would leave them at its start, and
    /// only lost replicas would be eligible to lead. If no node is lost, all replicas are compared.
    fn fenced_image(&self) -> io::Result<Image> {
        let apply = |image: &Image, records| {
            let batch = Batch { based_on: image.version(), records };
            image.apply(&batch, image.version().next()).map_err(invalid_data)
        };
        let mut image = self.state.image.clone();
        if self.lost.is_empty() {
            return apply(&image, decide::doubt_all_replicas(&image).records);
        }
        for node in &self.lost {
            image = apply(&image, decide::fence(&image, &[*node]).records)?;
        }
        Ok(image)
    }

    /// Each lost voter leaves a vacancy, which the next controller with its node id takes.
    fn new_membership(&self) -> io::Result<Membership> {
        let me = self.quorum_state.id();
        let others = self.membership.nodes().filter(|(id, _)| **id == me || id.node != me.node);
        let members = map_of(others.map(|(id, place)| {
            let id = if self.lost.contains(&id.node) { RaftId::vacancy(id.node) } else { *id };
            (id, place.clone())
        }));
        Membership::new(vec![[me].into()], members).map_err(invalid_data)
    }

    fn copy_files(&self, disk: &dyn Disk, now: Timestamp) -> io::Result<PathBuf> {
        let copy = self.folder.join(format!("before-recovery-{}", now.get()));
        disk.create_directories(&copy)?;
        for file in disk.list(&self.folder)?.iter().filter(|file| !file.is_directory) {
            let content = disk::read_file(disk, &self.folder.join(&file.name), u64::MAX)?;
            disk::replace_file(disk, &copy.join(&file.name), content.into())?;
        }
        disk.open_directory(&self.folder)?.sync()?;
        Ok(copy)
    }
}
