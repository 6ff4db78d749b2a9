//! Translates the manifests and the table of a closed directory into the files of release 0.4.0. Reads no segment.
//!
//! The guard goes last. Until then this release can open the directory after a crash: it imports the folders that
//! have lost their manifests, and removes the old files from the others.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_host::disk;
use millrace_host::disk::OpenMode;
use millrace_host::frame::Format;
use millrace_model::{BrokerEpoch, Offset, PartitionId, Timestamp};
use prost::Message;

use super::old_table::{self, OldRow};
use super::{
    ADOPTED, CLEAN_SHUTDOWN, CLEANED, EXPORT_REQUEST, HIDDEN_PRODUCERS_COPY, HIGH_WATERMARKS,
    HISTORY, LEADER_EPOCHS, LOG_STARTS, PARTITION_METADATA, RECOVERY_POINTS, import, marks, text,
};
use crate::error::{IfExists, IoContext, StorageError};
use crate::files::Folder;
use crate::manifest::Manifest;
use crate::manifest::file::ManifestFile;
use crate::names::{self, FileKind, LogName, MANIFEST, STRAY_DIRECTORY};
use crate::runs::OwnRuns;
use crate::table::{RowState, TableRow};

/// The file `.millrace-history`. 0.4.0 believes the stamps of all runs before the first one here.
#[derive(Clone, PartialEq, Message)]
struct History {
    #[prost(int64, repeated, tag = "1")]
    runs: Vec<i64>,
    #[prost(bool, tag = "3")]
    marks_adopted_starts: bool,
}

/// A log directory whose logs are closed.
pub(crate) struct ClosedDirectory<'a> {
    pub(crate) root: Folder,
    pub(crate) rows: Vec<(PartitionId, TableRow)>,
    pub(crate) runs: &'a OwnRuns,
}

struct Export<'a> {
    root: Folder,
    runs: &'a OwnRuns,
    /// The names of the folders that have a log.
    folders: Vec<String>,
    rows: BTreeMap<PartitionId, OldRow>,
}

/// Exports a directory that was closed in the broker epoch `epoch`.
pub(crate) fn run(
    closed: ClosedDirectory<'_>,
    epoch: BrokerEpoch,
    now: Timestamp,
) -> Result<(), StorageError> {
    let ClosedDirectory { root, rows, runs } = closed;
    let entries = root.disk.list(&root.path).doing("listing", &root.path)?;
    let folders = entries.into_iter().filter(|one| one.is_directory).map(|one| one.name);
    let is_log =
        |name: &String| names::parse_partition(name).is_some() || name.ends_with(STRAY_DIRECTORY);
    let old_row = |(id, row): (PartitionId, TableRow)| {
        let cleaned = row.was_compacted.then_some(row.log_start);
        (id, OldRow { id, row, cleaned, has_marks: true })
    };
    let rows = rows.into_iter().map(old_row).collect();
    let mut export = Export { root, runs, folders: folders.filter(is_log).collect(), rows };

    // Without the guard, a start would believe checkpoint files that are incomplete.
    old_table::write_guard(&export.root)?;
    export.translate_folders()?;
    let (dormant, awake): (Vec<_>, Vec<_>) =
        std::mem::take(&mut export.rows).into_values().partition(|old| old.row.is_asleep());
    export.write_root(&awake, epoch, now)?;
    export.sync()?;
    export.change_folders(|folder| folder.remove(MANIFEST))?;
    export.change_folders(|folder| {
        folder.rename(names::PRODUCERS_COPY, HIDDEN_PRODUCERS_COPY).if_exists().map(drop)
    })?;

    let root = &export.root;
    super::hide_files(&*root.disk, &root.path)?;
    root.remove(EXPORT_REQUEST)?;
    root.sync()?;
    old_table::write(root, &dormant)?;
    root.remove(names::REPLICA_TABLE)?;
    root.sync()?;
    tracing::info!(directory = %root.path.display(), logs = export.folders.len(), "exported a log directory for release 0.4.0");
    Ok(())
}

impl Export<'_> {
    fn folder(&self, name: &str) -> Folder {
        Folder::new(self.root.disk.clone(), self.root.path.join(name))
    }

    /// Makes all files and names durable.
    fn sync(&self) -> Result<(), StorageError> {
        disk::side_by_side(&*self.root.disk, &self.folders, |name| self.folder(name).sync())?;
        self.root.sync()
    }

    /// Makes a change in each folder, durably.
    fn change_folders(
        &self,
        change: impl Fn(&Folder) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.folders.iter().try_for_each(|name| change(&self.folder(name)))?;
        self.sync()
    }

    fn write(
        &self,
        folder: &Folder,
        name: &str,
        content: impl Into<Bytes>,
    ) -> Result<(), StorageError> {
        folder.write(name, content.into())?.sync()
    }

    /// Gives the old files to each folder that has a manifest. Any other one still has them, or is unusable.
    fn translate_folders(&mut self) -> Result<(), StorageError> {
        for name in &self.folders {
            let folder = self.folder(name);
            let names = folder.list()?;
            let file = ManifestFile::read(&folder)?;
            let log = names::parse_partition(name);
            let Some(manifest) = file.stored() else {
                if let Some((_, index)) = log
                    && let Ok(Some(topic)) = import::topic_id(&folder, None)
                    && let Some(old) = self.rows.get_mut(&PartitionId { topic, index })
                {
                    old.has_marks = marks::has_segment_mark(&names);
                }
                continue;
            };
            import::remove_files(&folder, &BTreeSet::from_iter(names))?;
            self.write_folder(&folder, manifest)?;
            let Some((topic, _)) = log else { continue };
            let id = manifest.id;
            let facts = manifest.facts;
            let new = || OldRow { id, row: TableRow::awake(topic), cleaned: None, has_marks: true };
            let old = self.rows.entry(id).or_insert_with(new);
            old.row.log_start = old.row.log_start.max(facts.start);
            if old.cleaned.is_some() || facts.compacted_end > Offset::ZERO {
                old.cleaned = Some(facts.compacted_end);
            }
        }
        Ok(())
    }

    fn write_folder(&self, folder: &Folder, manifest: &Manifest) -> Result<(), StorageError> {
        let Manifest { id, facts, .. } = *manifest;
        let mut empty = vec![marks::name(id, marks::DROPPED, &[facts.dropped_end.get()])];
        let segments = manifest.segments_from(facts.start);
        let mut end = facts.start;
        for (place, (base, entry)) in segments.iter().enumerate() {
            let prefix = entry.newest();
            end = prefix.batches.end;
            empty.push(match prefix.size {
                0 => names::file(*base, FileKind::Log),
                _ => marks::of_segment(id, *base, prefix.batches.first_checksum),
            });
            if let Some((next, _)) = segments.get(place + 1).filter(|_| entry.ends_early) {
                let adopted = format!("{ADOPTED}.{end}.{next}");
                empty.extend([names::accepted_gap(end), adopted, ADOPTED.to_owned()]);
            }
        }
        empty.push(marks::name(id, marks::UNCHECKED, &[end.get()]));
        empty.extend(facts.matched.map(|one| {
            let numbers = [one.epoch.get().into(), one.end.get(), one.last_epoch.get().into()];
            marks::name(id, marks::MATCHED, &numbers)
        }));
        let is_own = self.runs.contains(manifest.run);
        if facts.unproven_from.is_some() || !is_own {
            empty.push(marks::name(id, marks::MIXED, &[end.next().get()]));
        }
        empty.iter().try_for_each(|name| folder.open(name, OpenMode::Create).map(drop))?;
        self.write(folder, LEADER_EPOCHS, text::encode_epochs(id, &manifest.epochs))?;
        self.write(folder, PARTITION_METADATA, text::encode_identity(id))
    }

    /// Writes the checkpoints of the `awake` logs, the history and the marker of a clean shutdown.
    fn write_root(
        &self,
        awake: &[OldRow],
        epoch: BrokerEpoch,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        // The files know logs by name, and a lost log may have that of a later topic.
        let (missing, present): (Vec<_>, Vec<_>) =
            awake.iter().partition(|old| old.row.state == RowState::Missing);
        let named = missing.into_iter().chain(present).map(|old| (old.row.name(old.id), old));
        let named: BTreeMap<LogName, &OldRow> = named.collect();
        let checkpoint = |file, value: fn(&OldRow) -> Option<String>| {
            let lines = named.iter().filter_map(|((topic, index), old)| {
                Some(format!("{topic} {index} {}", value(old)?))
            });
            self.write(&self.root, file, text::encode_entries(&Vec::from_iter(lines)))
        };
        checkpoint(RECOVERY_POINTS, |old| Some(old.row.log_end.to_string()))?;
        checkpoint(HIGH_WATERMARKS, |old| Some(old.row.high_watermark.to_string()))?;
        checkpoint(CLEANED, |old| old.cleaned.map(|end| end.to_string()))?;
        checkpoint(LOG_STARTS, |OldRow { id, row, .. }| {
            let start = Some(row.log_start).filter(|start| *start > Offset::ZERO)?;
            Some(format!("{start}{}", text::topic_tag(id.topic)))
        })?;
        let history = History { runs: vec![now.get()], marks_adopted_starts: true };
        self.write(&self.root, HISTORY, Format(*b"HIST").encode(&history.encode_to_vec()))?;
        self.write(&self.root, CLEAN_SHUTDOWN, format!("{{\"version\":0,\"brokerEpoch\":{epoch}}}"))
    }
}
