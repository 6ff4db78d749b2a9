//! After a start, finds the dormant logs whose files have another size than their rows say.
//!
//! A start trusts the rows, so that it is quick. Without this check a replica that has lost its files
//! would count as in sync until it wakes, and could be the only one left to lead. Longer files mean
//! that the row is outdated, and hides records from consumers.

use std::io;
use std::sync::Weak;
use std::time::Duration;

use millrace_host::disk::OpenMode;
use millrace_model::PartitionId;

use super::StoreInner;
use crate::directory::Directory;
use crate::files::Folder;
use crate::names::{self, FileKind};

use crate::table::RowState;

/// The check pauses after so many rows, which leaves the disk to the clients.
const ROWS_AT_A_TIME: usize = 256;
const PAUSE: Duration = Duration::from_millis(20);

/// Checks every row once, unless the store is closed before.
pub(super) async fn run(store: Weak<StoreInner>) {
    let directories = store.upgrade().map_or(0, |inner| inner.directories.len());
    for place in 0..directories {
        let mut after = None;
        while let Some(inner) = StoreInner::if_open(&store) {
            let directory = inner.directories[place].directory.clone();
            if directory.is_offline() || directory.table.lock().behind(after).next().is_none() {
                break;
            }
            let last = inner.blocking(move |inner| check_rows(inner, &directory, after)).await;
            after = last.or(after);
            drop(inner);
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Checks the next rows behind `after`, and returns the last of them; may wait for the disk.
fn check_rows(
    inner: &StoreInner,
    directory: &Directory,
    after: Option<PartitionId>,
) -> Option<PartitionId> {
    let table = directory.table.lock();
    let rows = table.behind(after).take(ROWS_AT_A_TIME).map(|(id, row)| (id, row.clone()));
    let rows = Vec::from_iter(rows);
    drop(table);
    for (id, row) in rows.iter().filter(|(_, row)| row.state == RowState::Dormant) {
        let path = directory.path.join(names::partition(&row.topic, id.index));
        // A log that has woken meanwhile loses files by right. A failing disk is found by its next use.
        let differs = differs(&inner.context.folder(path), row.size_bytes).unwrap_or(false);
        let is_unchanged = || {
            let table = directory.table.lock();
            let newest = table.get(*id).filter(|newest| newest.state == RowState::Dormant);
            newest.is_some_and(|newest| newest.size_bytes == row.size_bytes)
        };
        if differs && is_unchanged() {
            inner.note_suspect(directory, *id, None);
        }
    }
    rows.last().map(|(id, _)| *id)
}

/// Whether the segments in a folder have another size, or an operator has left an order that a wake must follow.
fn differs(folder: &Folder, expected_bytes: u64) -> io::Result<bool> {
    let entries = folder.disk.list(&folder.path)?;
    let mut bytes = 0;
    for entry in &entries {
        if matches!(names::parse_file(&entry.name), Some((_, FileKind::Log))) {
            bytes += folder.disk.open(&folder.path.join(&entry.name), OpenMode::Read)?.len()?;
        }
    }
    Ok(bytes != expected_bytes || entries.iter().any(|entry| names::is_order(&entry.name)))
}
