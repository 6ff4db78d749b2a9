//! Matches the rows of the replica tables with the folders that a start finds.
//!
//! A folder stays closed only if its row says dormant, and no other directory has a folder of that name. A row
//! follows its folder if an operator, or an interrupted move, has left that in another directory.

use std::sync::Arc;

use millrace_model::{Offset, PartitionId};

use super::open::{LockedDirectory, PartitionDirectory};
use super::{OpenDirectory, recovery};
use crate::directory::Directory;
use crate::error::StorageError;
use crate::names;
use crate::table::{RowState, TableRow};
use crate::text_files;

/// The folders that a start must open in one directory.
pub(super) struct AwakeFolders {
    pub(super) directory: Arc<Directory>,
    /// The directory was closed cleanly.
    pub(super) clean: bool,
    pub(super) folders: Vec<PartitionDirectory>,
}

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

/// The folders that a start must open; may wait for the disk.
pub(super) fn awake_folders(locked: Vec<LockedDirectory>) -> Vec<AwakeFolders> {
    if locked.len() > 1 {
        locked.iter().for_each(|found| follow_moved_folders(found, &locked));
    }
    let awake = |found: &LockedDirectory| {
        let folders = match_rows(found, &locked);
        // Recovery changes files, so the rows must say awake before. Any other error takes the directory offline.
        let _ = found.directory.flush_table();
        AwakeFolders { directory: found.directory.clone(), clean: found.stop.is_some(), folders }
    };
    locked.iter().map(awake).collect()
}

/// Hands the rows without a folder to the directories that have one of that name.
fn follow_moved_folders(own: &LockedDirectory, all: &[LockedDirectory]) {
    let mut moved = Vec::new();
    for (id, row) in own.directory.table.lock().behind(None) {
        let name = names::partition(&row.topic, id.index);
        if own.listing.find(&name).is_none()
            && let Some(other) = all.iter().find(|other| other.listing.find(&name).is_some())
        {
            moved.push((id, row.clone(), &other.directory));
        }
    }
    for (id, row, directory) in &moved {
        let mut table = directory.table.lock();
        if table.get(*id).is_none() {
            // The folder may have been in use there, under a table that is lost.
            table.insert(*id, TableRow { state: RowState::Awake, ..row.clone() });
        }
    }
    for (id, _, directory) in moved {
        if directory.flush_table().is_ok() {
            own.directory.drop_row(id);
        }
    }
}

fn match_rows(own: &LockedDirectory, all: &[LockedDirectory]) -> Vec<PartitionDirectory> {
    let LockedDirectory { directory, listing, .. } = own;
    let others = Vec::from_iter(all.iter().filter(|other| !std::ptr::eq(*other, own)));
    let mut is_dormant = vec![false; listing.names.len()];
    let mut awake = Vec::new();
    for (id, row) in directory.table.lock().behind(None) {
        let name = names::partition(&row.topic, id.index);
        let has_twin = || others.iter().any(|other| other.listing.find(&name).is_some());
        match listing.find(&name) {
            Some(place) if row.state == RowState::Dormant && !has_twin() => {
                is_dormant[place] = true
            }
            place => awake.push((place, id)),
        }
    }
    let mut expected = std::collections::BTreeMap::new();
    for (place, id) in awake {
        // Of two rows with one name, the folder can be that of only one. Opening it shows which.
        match place.filter(|place| !is_dormant[*place] && !expected.contains_key(place)) {
            Some(place) => {
                expected.insert(place, id);
                directory.table.lock().set_state(id, RowState::Awake);
            }
            None => directory.note_missing(id),
        }
    }
    let awake = listing.names.iter().enumerate().filter(|(place, _)| !is_dormant[*place]);
    let folder = |(place, name): (usize, &String)| {
        let key = names::parse_partition(name)?;
        let folder = Arc::new(directory.context.folder(directory.path.join(name)));
        Some(PartitionDirectory { folder, key, expected: expected.get(&place).copied() })
    };
    awake.filter_map(folder).collect()
}

/// Whether the folder with the name of a row has the id of another topic; may wait for the disk.
pub(super) fn is_of_another_topic(
    directory: &Directory,
    id: PartitionId,
    row: &TableRow,
) -> Result<bool, StorageError> {
    let folder =
        directory.context.folder(directory.path.join(names::partition(&row.topic, id.index)));
    Ok(text_files::topic_of_folder(&folder)?.is_some_and(|topic| topic != id.topic))
}

/// Reports the rows whose logs were not found. Returns whether there is none.
pub(super) fn report_missing(directories: &[OpenDirectory]) -> bool {
    let mut has_all = true;
    for OpenDirectory { directory, .. } in directories {
        let missing =
            Vec::from_iter(directory.table.lock().missing().map(|(name, _)| name.clone()));
        has_all &= missing.is_empty();
        for name in missing.iter().filter(|name| !directory.has_unopened(name)) {
            recovery::report_missing_folder(
                &directory.path.join(names::partition(&name.0, name.1)),
            );
        }
    }
    has_all
}

impl Directory {
    /// The log of a row is not in its folder. A new, empty log could lead and empty the other replicas, so the row
    /// stays as a sign of the loss, unless the log never had a record.
    pub(super) fn note_missing(&self, id: PartitionId) {
        let mut table = self.table.lock();
        match table.get(id).map(TableRow::known_end) {
            Some(Offset::ZERO) => table.remove(id),
            _ => table.set_state(id, RowState::Missing),
        }
        self.mark_rows_changed();
    }
}
