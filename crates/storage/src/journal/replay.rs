//! Puts the batches of a journal back into their segments, before any log of the directory is opened.
//!
//! The segments then are as if each commit had synced them, and a start judges them as always. An entry is written
//! only into the segment that it came from: the manifest must have the entry's run and key, and the file must begin
//! with the batch that the manifest names. So an old or a foreign journal changes no record.
//!
//! The entries of an encrypted segment hold its ciphertext, which goes back below the encryption. So a replay encrypts
//! nothing, and cannot reuse a keystream.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::disk::encrypted::StoredFile;
use millrace_host::disk::{self, Cache, OpenMode};
use millrace_host::{Disk, Mutex};
use millrace_model::{Offset, Planted, TopicName};

use super::{JournalEntry, MAX_FILE_BYTES, entries};
use crate::error::{IfExists, IoContext, StorageError};
use crate::file_syncs::{self, FileSyncs, START_GROUP};
use crate::files::{self, Folder, NamedFile};
use crate::links;
use crate::manifest::Growth;
use crate::manifest::file::ManifestFile;
use crate::names::{self, FileKind, JOURNAL_FILES};
use crate::segment;

/// A replay reads up to this many bytes of a segment at once, since each read may take a round trip to the disk.
const READ_BYTES: u64 = 1 << 20;

/// A segment as the journal names it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct JournaledSegment {
    folder: String,
    run: u64,
    key: u64,
    base: Offset,
    keystream: u64,
}

impl JournaledSegment {
    fn name(&self) -> String {
        names::file(self.base, FileKind::Log)
    }
}

/// The batches of a journal, by segment and position.
type Segments = BTreeMap<JournaledSegment, BTreeMap<u64, Bytes>>;

/// Does with the journal in a stopped node's log `directory` what a start does. A tool must call this before it
/// rewrites segments, because the entries fit only the present files. `others` are the node's directories, and `disk`
/// has their keys. Waits for the disk.
///
/// # Errors
/// Also without a journal, if the folder of a partition is a link whose target is missing.
pub fn replay_journal(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    others: &[PathBuf],
) -> Result<(), StorageError> {
    let folder = |path: &Path| Folder::new(disk.clone(), path.to_owned());
    let others = Vec::from_iter(others.iter().map(|path| folder(path)));
    let root = folder(directory);
    links::check_targets(&root, &disk.list(directory).doing("listing", directory)?)?;
    replay(&root, &others, Cache::Doubtful)
}

/// Replays the journal in `root`, syncs the segments, and removes the journal. A crash in between repeats that.
///
/// An operator may have moved a folder since the crash, so folders are also looked for in the other `directories`.
pub(crate) fn replay(
    root: &Folder,
    directories: &[Folder],
    cache: Cache,
) -> Result<(), StorageError> {
    let names = JOURNAL_FILES.into_iter().filter(|name| root.disk.exists(&root.path.join(name)));
    let names = Vec::from_iter(names);
    if names.is_empty() {
        return Ok(());
    }
    // After a failed write, the page cache can hold frames that the disk lacks.
    let paths = Vec::from_iter(names.iter().map(|name| root.path.join(name)));
    file_syncs::settle(&*root.disk, &paths, cache)?;
    let (own, moved): (Segments, Segments) = read(root, &names)?
        .into_iter()
        .partition(|(segment, _)| root.disk.exists(&root.path.join(&segment.folder)));
    replay_into(root, &own, cache)?;
    for directory in directories.iter().filter(|_| !moved.is_empty()) {
        replay_into(directory, &moved, cache)?;
    }
    names.iter().try_for_each(|name| root.remove(name))?;
    root.sync()
}

fn read(root: &Folder, names: &[&str]) -> Result<Segments, StorageError> {
    let mut segments = Segments::new();
    for name in names {
        let file = root.open(name, OpenMode::Read)?;
        let content = file.read(|file| files::read_whole(file, MAX_FILE_BYTES))?;
        for entry in entries(&content.unwrap_or_default().into()) {
            let JournalEntry { topic, partition, key, base, position, batches, run, keystream } =
                entry;
            let Ok(topic) = TopicName::new(&topic) else { continue };
            let folder = names::partition(&topic, partition);
            let segment = JournaledSegment { folder, run, key, base: Offset(base), keystream };
            segments.entry(segment).or_default().insert(position, batches);
        }
    }
    Ok(segments)
}

/// Restores and syncs those of the segments that are in one log directory.
fn replay_into(directory: &Folder, segments: &Segments, cache: Cache) -> Result<(), StorageError> {
    let path = &directory.path;
    // A killed process has left the batches in the page cache only, so this is needed without a write too.
    let file_path = |segment: &JournaledSegment| path.join(&segment.folder).join(segment.name());
    file_syncs::settle(&*directory.disk, &Vec::from_iter(segments.keys().map(file_path)), cache)?;
    let restored = Mutex::new((FileSyncs::default(), 0));
    // After a power cut no file is cached, and each segment takes several reads in a row.
    disk::side_by_side(&*directory.disk, &Vec::from_iter(segments), |(segment, writes)| {
        let folder = Arc::new(Folder::new(directory.disk.clone(), path.join(&segment.folder)));
        let Some(file) = open_segment(&folder, segment)? else { return Ok(()) };
        let bytes = restore(file, segment.keystream, writes)?;
        if bytes > 0 {
            let (syncs, restored_bytes) = &mut *restored.lock();
            syncs.add_file(&folder, segment.name());
            *restored_bytes += bytes;
        }
        Ok::<(), StorageError>(())
    })?;
    let (syncs, restored_bytes) = std::mem::take(&mut *restored.lock());
    if restored_bytes > 0 {
        tracing::info!(directory = %path.display(), bytes = restored_bytes, "restored records from the journal; they were missing or damaged in their segments. This is normal after a power failure or a crash of the machine; otherwise, check the disk");
    }
    if Planted::ReplayNotSynced.is_here() {
        return Ok(());
    }
    syncs.run(&*directory.disk, START_GROUP)
}

/// The file of the segment, if it is the one that the journal's entries were written to.
fn open_segment(
    folder: &Folder,
    segment: &JournaledSegment,
) -> Result<Option<NamedFile>, StorageError> {
    let manifest = ManifestFile::read(folder)?;
    let Some(manifest) = manifest.stored() else { return Ok(None) };
    let mut has_key = (manifest.run, manifest.facts.journal_key) == (segment.run, segment.key);
    has_key |= Planted::ReplayIgnoresKey.is_here();
    // A closed segment is synced, and compaction may have replaced it.
    let listed = manifest.segment(segment.base).filter(|listed| listed.growth != Growth::Closed);
    let Some(listed) = listed.filter(|_| has_key) else { return Ok(None) };
    let file = folder.open(&segment.name(), OpenMode::ReadWrite).if_exists()?;
    let Some(file) = file else { return Ok(None) };
    // The first batch of a segment never goes into the journal.
    let first = match file.read(|file| segment::header_at(file, 0)) {
        // An unreadable encryption header closes only its own log, when the start opens that.
        Err(error) if error.is_wrong_file() => None,
        first => first?,
    };
    let is_own = first.is_some_and(|first| first.crc == listed.newest().batches.first_checksum);
    Ok(is_own.then_some(file))
}

/// Writes the batches that the file lacks, and returns their bytes. Never leaves a hole.
fn restore(
    file: NamedFile,
    keystream: u64,
    writes: &BTreeMap<u64, Bytes>,
) -> Result<usize, StorageError> {
    let stored = file.read(|file| file.below_encryption())?;
    let stored = stored.unwrap_or(StoredFile { file: file.handle, keystream: 0, content_start: 0 });
    // The segment was copied since, by a move or a conversion, which has also synced it.
    if stored.keystream != keystream {
        return Ok(0);
    }
    let file = NamedFile { handle: stored.file, path: file.path };
    let mut length = file.len()?;
    let mut restored_bytes = 0;
    let end = writes.last_key_value().map_or(0, |(at, batches)| at + batches.len() as u64);
    // The bytes of the file from `found_start` on.
    let mut found = Vec::new();
    let mut found_start = 0;
    for (position, batches) in writes {
        let read_bytes = batches.len().max(READ_BYTES.min(end - position) as usize);
        let position = stored.content_start + position;
        if position > length {
            break;
        }
        if position + batches.len() as u64 > found_start + found.len() as u64 {
            let read_bytes = read_bytes.min((length - position) as usize);
            found = file.read(|file| file.read_new(read_bytes, position))?;
            found_start = position;
        }
        if !found[(position - found_start) as usize..].starts_with(batches) {
            file.write_at(batches.clone(), position)?;
            restored_bytes += batches.len();
        }
        length = length.max(position + batches.len() as u64);
    }
    Ok(restored_bytes)
}
