//! Reads the files of the metadata log without a lock and without changing them, for
//! `millrace dump-log`, `millrace metadata-shell` and the check before a start. All functions wait for the disk.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use millrace_host::{Disk, disk};
use millrace_metadata::feature_names::RECORDS;
use millrace_metadata::{Batch, Image, OLDEST_LEVEL, Record};
use millrace_model::{BrokerId, ImageVersion, NodeAddress};
use millrace_rpc::proto::raft;
use prost::Message;

use crate::checkpoint;
use crate::log::segment;
use crate::options::METADATA_FOLDER;
use crate::repair;
use crate::runs::RunsFile;
use crate::sealing::{Kind, Sealing};
use crate::types::{Payload, RaftId, Snapshot};
use crate::wire::{self, invalid_data};

/// The content of a file `millrace.runs`. The newest runs are the last.
pub struct StoredRuns {
    /// The runs in which this node has opened its logs.
    pub of_store: Vec<u64>,
    /// The runs of the controllers.
    pub of_controllers: Vec<(BrokerId, u64)>,
}

/// Decodes a file `millrace.runs`; `None` if it is damaged.
pub fn runs(content: &[u8]) -> Option<StoredRuns> {
    let file = RunsFile::decode(content)?;
    let each = file.runs.0.iter().flat_map(|(id, runs)| runs.iter().map(|run| (id.node, *run)));
    Some(StoredRuns { of_controllers: each.collect(), of_store: file.store_starts })
}

/// An entry of the metadata log.
pub struct StoredEntry {
    /// The entry's place in the log.
    pub index: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The byte of the file at which its frame begins.
    pub position: u64,
    /// Bytes of its frame.
    pub size: usize,
    /// What the entry holds.
    pub content: Content,
}

/// What an entry holds.
pub enum Content {
    /// The empty entry with which a leader begins its term.
    LeaderChange,
    /// The voters from this entry on.
    Voters(Vec<(RaftId, NodeAddress)>),
    /// A decision of the controller.
    Batch(Batch),
}

/// The cluster's state as of an entry.
#[derive(Default)]
pub struct StoredImage {
    /// The index after the last entry that the state includes.
    pub end: u64,
    /// The term of the last entry that the state includes.
    pub term: u64,
    /// The state.
    pub image: Image,
}

/// The entries of an `.entries` file, and the number of unreadable bytes behind them.
///
/// # Errors
/// If the file cannot be read, or a newer release wrote it.
pub fn entries(disk: &dyn Disk, path: &Path) -> io::Result<(Vec<StoredEntry>, usize)> {
    let content = Bytes::from(disk::read_file(disk, path, segment::MAX_SEGMENT_BYTES)?);
    let (frames, _, unreadable) = segment::split(&content);
    let sealing = Sealing::of(disk, path);
    let entries = frames.into_iter().map(|frame| open(frame, &sealing));
    Ok((entries.collect::<io::Result<_>>()?, unreadable))
}

/// Whether a file with these first bytes is a checkpoint of Millrace. Kafka's have the same suffix.
pub fn is_checkpoint(start: &[u8]) -> bool {
    start.starts_with(&checkpoint::MAGIC.to_be_bytes())
        || start.starts_with(Kind::Checkpoint.mark())
}

/// The state in a `.checkpoint` file.
///
/// # Errors
/// If the file cannot be read, is damaged, or a newer release wrote it.
pub fn read_checkpoint(disk: &dyn Disk, path: &Path) -> io::Result<StoredImage> {
    StoredImage::of(checkpoint::read(disk, path)?)
}

/// The state after the last entry in a metadata directory. The last entries may be uncommitted.
///
/// # Errors
/// If the directory has no metadata log, or entries are missing or damaged.
pub fn replay(disk: &dyn Disk, directory: &Path) -> io::Result<StoredImage> {
    let inner = directory.join(METADATA_FOLDER);
    let directory = if disk.exists(&inner) { &inner } else { directory };
    let sealing = Sealing::of(disk, directory);
    let firsts = first_indexes(disk, directory)?;
    let mut state = match checkpoint::newest(disk, directory)? {
        Some(checkpoint) => StoredImage::of(checkpoint)?,
        None if firsts.is_empty() => return Err(invalid_data("it holds no metadata of Millrace")),
        None => StoredImage::default(),
    };
    for first in &firsts {
        let path = segment::path(directory, *first);
        let content = Bytes::from(disk::read_file(disk, &path, segment::MAX_SEGMENT_BYTES)?);
        let (frames, end, unreadable) = segment::split(&content);
        if unreadable > 0 {
            segment::check_torn(&content, end, &path, firsts.last() == Some(first))?;
        }
        let from = state.end;
        for frame in frames.into_iter().filter(|frame| frame.index >= from) {
            state.apply(&open(frame, &sealing)?)?;
        }
    }
    Ok(state)
}

/// The first index of each `.entries` file in a folder, in ascending order.
fn first_indexes(disk: &dyn Disk, folder: &Path) -> io::Result<Vec<u64>> {
    let files = disk.list(folder)?;
    let mut firsts =
        Vec::from_iter(files.iter().filter_map(|file| segment::first_index(&file.name)));
    firsts.sort_unstable();
    Ok(firsts)
}

/// The members of a cluster that is below [`OLDEST_LEVEL`], as one node's metadata has them.
pub struct UnfinalizedCluster {
    /// The controllers that vote.
    pub voters: BTreeMap<BrokerId, NodeAddress>,
    /// The other nodes.
    pub observers: BTreeMap<BrokerId, NodeAddress>,
}

/// `None` if the metadata in a node's metadata directory has reached [`OLDEST_LEVEL`], or holds no cluster yet.
/// Every start calls this function, so it builds no image.
///
/// # Errors
/// If the directory has no metadata log, or the log cannot be read.
pub fn unfinalized_cluster(
    disk: &dyn Disk,
    directory: &Path,
) -> io::Result<Option<UnfinalizedCluster>> {
    let folder = directory.join(METADATA_FOLDER);
    let mut is_formed = false;
    let mut shows_level = |records: &[Record]| {
        is_formed |= !records.is_empty();
        records.iter().any(|record| match record {
            Record::FeatureLevel { name, level } => name == RECORDS && *level >= OLDEST_LEVEL,
            _ => false,
        })
    };
    if let Some(checkpoint) = checkpoint::newest(disk, &folder)?
        && shows_level(&Image::features_of_snapshot(checkpoint.snapshot).map_err(invalid_data)?)
    {
        return Ok(None);
    }
    for first in first_indexes(disk, &folder)? {
        for entry in entries(disk, &segment::path(&folder, first))?.0 {
            if matches!(entry.content, Content::Batch(batch) if shows_level(&batch.records)) {
                return Ok(None);
            }
        }
    }
    let membership = repair::salvage_membership(disk, &folder)?;
    let is_voter = |node: &BrokerId| membership.voter_ids().any(|voter| voter.node == *node);
    let members = membership.nodes().map(|(id, place)| (id.node, place.clone()));
    let (voters, observers) = members.partition(|(node, _)| is_voter(node));
    Ok(is_formed.then_some(UnfinalizedCluster { voters, observers }))
}

impl StoredImage {
    fn of(checkpoint: Snapshot) -> io::Result<StoredImage> {
        let last = checkpoint.meta.last_log_id;
        let (end, term) = last.map_or((0, 0), |last| (last.index + 1, last.leader_id.term));
        let image = Image::decode_snapshot(checkpoint.snapshot).map_err(invalid_data)?;
        Ok(StoredImage { end, term, image })
    }

    fn apply(&mut self, entry: &StoredEntry) -> io::Result<()> {
        if entry.index != self.end {
            return Err(invalid_data(format!("entry {} of the metadata log is missing", self.end)));
        }
        self.end = entry.index + 1;
        self.term = entry.term;
        if let Content::Batch(batch) = &entry.content {
            match self.image.apply(batch, ImageVersion(self.end)) {
                Ok(image) => self.image = image,
                Err(error) if error.is_harmless() => {}
                Err(error) => return Err(invalid_data(format!("entry {}: {error}", entry.index))),
            }
        }
        Ok(())
    }
}

fn open(frame: segment::Frame, sealing: &Sealing) -> io::Result<StoredEntry> {
    let size = segment::HEADER_BYTES + frame.entry.len();
    let encoded = sealing.unseal(Kind::Entry, frame.entry)?;
    let entry = wire::decode_entry(raft::Entry::decode(encoded).map_err(invalid_data)?)?;
    let content = match entry.payload {
        Payload::Blank => Content::LeaderChange,
        Payload::Normal(batch) => Content::Batch(Batch::decode(batch.0).map_err(invalid_data)?),
        Payload::Membership(members) => {
            let voter = |id| (id, members.get_node(&id).cloned().unwrap_or_default());
            Content::Voters(members.voter_ids().map(voter).collect())
        }
    };
    let term = entry.log_id.leader_id.term;
    Ok(StoredEntry { index: frame.index, term, position: frame.position, size, content })
}
