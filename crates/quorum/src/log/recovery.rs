//! Finds the log in the files of its directory at a start.
//!
//! The log is the newest run of consecutive entries. A gap before that run is damage, unless a
//! checkpoint holds everything up to the run.

use std::io;
use std::path::Path;

use millrace_host::Disk;
use millrace_rpc::proto::raft;
use prost::Message;

use super::index::{Index, Location};
use super::segment::{self, Segment};
use super::state::QuorumState;
use crate::checkpoint;
use crate::sealing::{Kind, Sealing};
use crate::types::LogId;
use crate::wire::{self, invalid_data};

/// An entry on disk.
struct Stored {
    id: LogId,
    length: usize,
    location: Location,
}

/// Returns the index of the log, and the segments that hold entries, the oldest first.
pub(super) fn recover(
    disk: &dyn Disk,
    directory: &Path,
    state: &mut QuorumState,
) -> io::Result<(Index, Vec<Segment>)> {
    let (segments, entries) = scan_all(disk, directory)?;
    let follows = |older: &Stored, newer: &Stored| older.id.index + 1 == newer.id.index;
    let run = entries.chunk_by(follows).next_back().unwrap_or_default();
    if let Some(first) = run.first().filter(|first| first.id.index > state.log_start()) {
        let before = entries[..entries.len() - run.len()].last();
        let missing_from = before.map_or(0, |before| before.id.index + 1).max(state.log_start());
        state.set_purged(checkpoint_over_gap(disk, directory, missing_from, first.id.index)?);
    }
    let mut index = Index::new(state.purged(), state.vote());
    for stored in run.iter().filter(|stored| stored.id.index >= state.log_start()) {
        index.push_stored(stored.id, stored.length, stored.location.clone());
    }
    if let Some(reached) = state.log_reached().filter(|reached| *reached >= index.end()) {
        return Err(invalid_data(format!(
            "the metadata log in {} ends before entry {reached}, though it held more",
            directory.display()
        )));
    }
    Ok((index, segments))
}

/// Reads all segments and removes the empty ones. Both lists have the oldest first.
fn scan_all(disk: &dyn Disk, directory: &Path) -> io::Result<(Vec<Segment>, Vec<Stored>)> {
    let files = disk.list(directory)?;
    let mut firsts: Vec<_> =
        files.iter().filter_map(|file| segment::first_index(&file.name)).collect();
    firsts.sort_unstable();
    let sealing = Sealing::of(disk, directory);
    let mut segments = Vec::new();
    let mut entries: Vec<Stored> = Vec::new();
    // From the newest on, because only the newest segment with entries may have a torn tail.
    for &first in firsts.iter().rev() {
        let path = segment::path(directory, first);
        let scanned = segment::scan(disk, &path, segments.is_empty())?;
        let Some(last) = scanned.frames.last() else {
            // The sync of its name may have failed. The next append creates it again.
            disk.remove_file(&path)?;
            continue;
        };
        for frame in scanned.frames.iter().rev() {
            let is_in_order = entries.last().is_none_or(|newer| frame.index < newer.id.index);
            let is_in_place = frame.position > 0 || frame.index == first;
            let Some(id) = log_id_of(frame, &sealing).filter(|_| is_in_order && is_in_place) else {
                let what = format!("entry {} in {} is damaged", frame.index, path.display());
                return Err(invalid_data(what));
            };
            let location =
                Location { segment: first, file: scanned.file.clone(), position: frame.position };
            entries.push(Stored { id, length: frame.entry.len(), location });
        }
        segments.push(Segment::new(first..last.index + 1, scanned.file, scanned.end));
    }
    segments.reverse();
    entries.reverse();
    Ok((segments, entries))
}

/// The id of a frame's entry; `None` if the entry is not the one that the frame names.
fn log_id_of(frame: &segment::Frame, sealing: &Sealing) -> Option<LogId> {
    let entry = sealing.unseal(Kind::Entry, frame.entry.clone()).ok()?;
    let id = raft::Entry::decode(entry).ok()?.log_id?;
    Some(wire::decode_log_id(&id)).filter(|id| id.index == frame.index)
}

/// The last entry of the checkpoint that replaces the missing entries from `from` to before `end`.
/// Version 0.1.0 could leave such a gap when the disk was full just after a checkpoint from the
/// leader.
fn checkpoint_over_gap(
    disk: &dyn Disk,
    directory: &Path,
    from: u64,
    end: u64,
) -> io::Result<LogId> {
    let last = checkpoint::newest(disk, directory)?.and_then(|found| found.meta.last_log_id);
    let missing = format!("entries {from} to {} are missing in {}", end - 1, directory.display());
    let Some(last) = last.filter(|last| last.index + 1 >= end) else {
        return Err(invalid_data(missing));
    };
    tracing::warn!("{missing}; the checkpoint holds them, so nothing is lost");
    Ok(last)
}
