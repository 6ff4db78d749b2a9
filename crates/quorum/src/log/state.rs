//! The file `quorum-state`: the directory's owner, the vote, and where the log begins.
//!
//! `crc32c u32` and then `millrace.raft.State`; always replaced as a whole.

use std::io;
use std::path::Path;

use millrace_host::{Disk, disk};
use millrace_rpc::proto::raft;
use prost::Message;

use crate::types::{LogId, RaftId, Vote};
use crate::wire::{self, invalid_data};

const NAME: &str = "quorum-state";
const VERSION: u32 = 1;

/// The node and cluster that a log belongs to.
pub(crate) struct Owner {
    pub(crate) cluster_id: String,
    pub(crate) id: RaftId,
}

pub(crate) struct QuorumState {
    owner: Owner,
    vote: Option<Vote>,
    purged: Option<LogId>,
    log_reached: Option<u64>,
    /// Whether the file is known to hold these values durably.
    is_saved: bool,
}

impl QuorumState {
    /// Reads the state, or begins an empty one. Refuses the state of another owner.
    pub(super) fn load(disk: &dyn Disk, directory: &Path, owner: Owner) -> io::Result<QuorumState> {
        let path = directory.join(NAME);
        if !disk.exists(&path) {
            let vote = None;
            let purged = None;
            let log_reached = None;
            return Ok(QuorumState { owner, vote, purged, log_reached, is_saved: true });
        }
        let state = QuorumState::read(disk, directory)?;
        let Owner { cluster_id, id } = &state.owner;
        if *cluster_id != owner.cluster_id || *id != owner.id {
            return Err(io::Error::other(format!(
                "the metadata in {} belongs to node {id} of cluster {cluster_id}, this is node {} of \
                 cluster {}",
                directory.display(),
                owner.id,
                owner.cluster_id
            )));
        }
        Ok(state)
    }

    /// Reads the state of any owner.
    pub(crate) fn read(disk: &dyn Disk, directory: &Path) -> io::Result<QuorumState> {
        let path = directory.join(NAME);
        let damaged = |why: &str| invalid_data(format!("{} is damaged: {why}", path.display()));
        let content = disk::read_file(disk, &path, u64::MAX)?;
        let (sum, content) = content.split_first_chunk().ok_or_else(|| damaged("it is cut off"))?;
        if u32::from_be_bytes(*sum) != crc32c::crc32c(content) {
            return Err(damaged("its checksum does not match"));
        }
        let stored = raft::State::decode(content).map_err(|error| damaged(&error.to_string()))?;
        if stored.version > VERSION {
            let path = path.display();
            let what = format!("{path} has version {}, of a newer release", stored.version);
            return Err(io::Error::other(what));
        }
        let id = wire::decode_id(&stored.id.ok_or_else(|| damaged("it has no node id"))?)?;
        let owner = Owner { cluster_id: stored.cluster_id, id };
        let vote = stored.vote.as_ref().map(wire::decode_vote).transpose()?;
        let purged = stored.purged.as_ref().map(wire::decode_log_id);
        // If the directory sync after the last rename failed, the disk may still hold the previous
        // vote, and only writing the file again repairs that.
        Ok(QuorumState { owner, vote, purged, log_reached: stored.log_reached, is_saved: false })
    }

    pub(crate) fn id(&self) -> RaftId {
        self.owner.id
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.vote
    }

    /// The last entry that may be gone from the log.
    pub(super) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    /// The index after the purged entries.
    pub(super) fn log_start(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// An index that was durable. A log that ends before it is damaged.
    pub(crate) fn log_reached(&self) -> Option<u64> {
        self.log_reached
    }

    pub(crate) fn set_vote(&mut self, vote: Vote) {
        self.vote = Some(vote);
        self.is_saved = false;
    }

    pub(super) fn set_purged(&mut self, purged: LogId) {
        self.purged = Some(purged);
        self.is_saved = false;
    }

    pub(crate) fn set_log_reached(&mut self, index: Option<u64>) {
        self.is_saved &= self.log_reached == index;
        self.log_reached = index;
    }

    /// Makes the values durable, unless they are. After an error the file holds the old or the new
    /// ones.
    pub(crate) fn save(&mut self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        if self.is_saved {
            return Ok(());
        }
        let state = raft::State {
            version: VERSION,
            cluster_id: self.owner.cluster_id.clone(),
            id: Some(wire::encode_id(&self.owner.id)),
            vote: self.vote.as_ref().map(wire::encode_vote),
            purged: self.purged.as_ref().map(wire::encode_log_id),
            log_reached: self.log_reached,
        };
        let encoded = state.encode_to_vec();
        let content = [&crc32c::crc32c(&encoded).to_be_bytes()[..], &encoded].concat();
        disk::replace_file(disk, &directory.join(NAME), content.into())?;
        self.is_saved = true;
        Ok(())
    }
}
