//! Matches the rows of a replica table, and the checkpoints, with the folders that a start finds.
//!
//! A folder stays closed only if its row says dormant, no checkpoint file names it, and no other
//! directory has a folder of that name. A program that does not know the table writes checkpoints of
//! all logs, so everything that it has run is opened.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::{Offset, PartitionId};

use super::OpenDirectory;
use super::open::PartitionDirectory;
use crate::directory::Directory;
use crate::error::StorageError;
use crate::log::Log;
use crate::names::{self, STRAY_DIRECTORY};
use crate::table::{RowState, TableRow};
use crate::text_files::{self, LogCheckpoint};

/// The names of the folders in one log directory.
pub(super) struct Listing {
    names: Vec<String>,
    /// The checksum and the place of each name, sorted. A search compares numbers that lie together.
    by_hash: Vec<(u32, usize)>,
}

impl Listing {
    pub(super) fn of(names: Vec<String>) -> Listing {
        let hashes = names.iter().map(|name| crc32c::crc32c(name.as_bytes()));
        let mut by_hash: Vec<_> = hashes.zip(0..).collect();
        by_hash.sort_unstable();
        Listing { names, by_hash }
    }

    fn find(&self, name: &str) -> Option<usize> {
        let hash = crc32c::crc32c(name.as_bytes());
        let first = self.by_hash.partition_point(|(other, _)| *other < hash);
        let candidates = self.by_hash[first..].iter().take_while(|(other, _)| *other == hash);
        candidates.map(|(_, place)| *place).find(|place| self.names[*place] == name)
    }
}

/// The folders that a start must open in the directory with `listings[own]`; may wait for the disk.
pub(super) fn awake_folders(
    directory: &Directory,
    listings: &[Listing],
    own: usize,
) -> Result<Vec<PartitionDirectory>, StorageError> {
    let listing = &listings[own];
    let mut is_dormant = vec![false; listing.names.len()];
    let mut others = Vec::new();
    let checkpoints = directory.checkpoints.lock();
    for (id, row) in directory.table.lock().behind(None) {
        let name = names::partition(&row.topic, id.index);
        let place = listing.find(&name);
        let has_twin = |(at, other): (usize, &Listing)| at != own && other.find(&name).is_some();
        let stays_closed = row.state == RowState::Dormant
            && checkpoints.get(&row.name(id)) == LogCheckpoint::default()
            && !listings.iter().enumerate().any(has_twin);
        match place {
            Some(place) if stays_closed => is_dormant[place] = true,
            _ => others.push((id, row.clone(), place.is_some())),
        }
    }
    drop(checkpoints);
    for (id, row, has_folder) in others {
        if has_folder && !is_of_another_topic(directory, id, &row)? {
            hand_over(directory, id, &row);
        } else if row.log_end == Offset::ZERO {
            directory.drop_row(id);
        } else {
            directory.table.lock().set_state(id, RowState::Missing);
        }
    }
    let mut folders = lost_folders(directory, listings);
    for (name, _) in listing.names.iter().zip(is_dormant).filter(|(_, is_dormant)| !is_dormant) {
        if let Some(key) = names::parse_partition(name) {
            let folder = Arc::new(directory.context.folder(directory.path.join(name)));
            folders.push(PartitionDirectory { folder, key });
        } else if !name.ends_with(STRAY_DIRECTORY) {
            tracing::debug!(name, "ignoring a directory that belongs to no partition");
        }
    }
    // Recovery changes files, so the rows must say awake before.
    match directory.flush_table() {
        Ok(()) | Err(StorageError::NoSpace) => Ok(folders),
        Err(error) => Err(error),
    }
}

/// The folders of awake logs that had records and are in no directory now. A deletion removes the
/// checkpoint entries first, so these are lost, and recovery reports them. A new, empty log could
/// lead, and empty the other replicas.
fn lost_folders(directory: &Directory, listings: &[Listing]) -> Vec<PartitionDirectory> {
    let checkpoints = directory.checkpoints.lock();
    let mut folders = Vec::new();
    for key in checkpoints.names().filter(|key| checkpoints.get(key).has_records()) {
        let name = names::partition(&key.0, key.1);
        let is_lost = listings.iter().all(|listing| listing.find(&name).is_none());
        if is_lost && directory.table.lock().missing_named(key).is_empty() {
            let folder = Arc::new(directory.context.folder(directory.path.join(name)));
            folders.push(PartitionDirectory { folder, key: key.clone() });
        }
    }
    folders
}

/// Whether the folder with the name of a row has the id of another topic; may wait for the disk.
pub(super) fn is_of_another_topic(
    directory: &Directory,
    id: PartitionId,
    row: &TableRow,
) -> Result<bool, StorageError> {
    let folder = directory.path.join(names::partition(&row.topic, id.index));
    // Recovery reports an identity that cannot be read.
    let topic = text_files::topic_of_folder(directory.context.host.disk.as_ref(), &folder)?;
    Ok(topic.is_some_and(|topic| topic != id.topic))
}

/// Gives the checkpoints the offsets of a row. They may be older or newer than the row, and no
/// offset is lowered while a row exists, so the larger one is right.
fn hand_over(directory: &Directory, id: PartitionId, row: &TableRow) {
    let mut contents = directory.checkpoints.lock();
    let name = row.name(id);
    let written = contents.get(&name);
    let slept = row.checkpoint(id);
    let later = if written.high_watermark > slept.high_watermark { written } else { slept };
    let entry = LogCheckpoint {
        recovery_point: written.recovery_point.max(slept.recovery_point),
        high_watermark: later.high_watermark,
        high_watermark_tag: later.high_watermark_tag,
        cleaned: written.cleaned.max(slept.cleaned),
        ..LogCheckpoint::default()
    };
    // A log start without a tag stays without one, so that it is compared with the folder.
    let later = if written.start_of(id.topic) > slept.log_start { written } else { slept };
    let LogCheckpoint { log_start, start_tag, start_run, .. } = later;
    contents.set(&name, LogCheckpoint { log_start, start_tag, start_run, ..entry });
    contents.woken.push(id);
    directory.table.lock().set_state(id, RowState::HandedOver);
}

/// Drops the rows without a folder whose logs are in another directory: a move was interrupted, or
/// an operator has moved the folder. Reports the others.
pub(super) fn find_missing(directories: &[OpenDirectory], logs: &BTreeMap<PartitionId, Arc<Log>>) {
    for OpenDirectory { directory, .. } in directories {
        let table = directory.table.lock();
        let row_of = |(_, id)| Some((id, table.get(id)?.clone()));
        let missing: Vec<_> = table.missing().filter_map(row_of).collect();
        drop(table);
        for (id, row) in missing {
            let Some(log) = logs.get(&id) else {
                directory.report_missing(id, &row);
                continue;
            };
            let mut state = log.state();
            if state.log_end < row.log_end || state.epoch_before(row.log_end) == row.last_epoch {
                state.high_watermark = state.high_watermark.max(row.log_end.min(state.log_end));
            }
            if state.log_end < row.log_end {
                state.missing_records_end = state.missing_records_end.max(Some(row.log_end));
            }
            log.publish_unstable(&mut state);
            drop(state);
            log.advance_log_start(row.log_start);
            directory.drop_row(id);
        }
    }
}
