//! The content of manifests, replica tables and index files, for commands such as `millrace dump-log`.
//!
//! The entries of indexes are not checked, and one that is cut off is left out. Offsets in the two sparse indexes are
//! relative to the segment's base.

use std::path::Path;
use std::sync::Arc;

use millrace_host::Disk;
use millrace_host::disk::replace_file;
use millrace_model::{BrokerEpoch, LeaderEpoch, Matched, Offset, PartitionId, TopicName};

use crate::error::{IoContext, StorageError};
use crate::files::Folder;
use crate::index::IndexEntry;
pub use crate::index::{OffsetEntry, TimeEntry};
pub use crate::journal::{JournalEntry, entries as journal_entries};
use crate::manifest::file::{keys_for, read_bytes};
use crate::manifest::{Growth, Prefix, SegmentEntry, codec};
use crate::names;
use crate::table::{self, TableRow};
use crate::txn_index::{self, AbortedTransaction};

/// Bytes of an entry in an `.index` file.
pub const OFFSET_ENTRY_BYTES: usize = OffsetEntry::BYTES as usize;

/// Bytes of an entry in a `.timeindex` file.
pub const TIME_ENTRY_BYTES: usize = TimeEntry::BYTES as usize;

/// The name of a manifest in the folder of a partition.
pub const MANIFEST: &str = names::MANIFEST;

/// The name of the replica table in a log directory.
pub const REPLICA_TABLE: &str = names::REPLICA_TABLE;

/// The names of the journal's files in a log directory.
pub const JOURNAL_FILES: [&str; 2] = names::JOURNAL_FILES;

/// What a manifest says after its last intact edit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestInfo {
    /// The partition.
    pub id: PartitionId,
    /// The run of the node that made the last edit.
    pub run: u64,
    /// The log start.
    pub start: Offset,
    /// Behind this offset, the batches leave no gap and lack no record.
    pub gaps_end: Offset,
    /// See [`crate::Log::dropped_end`].
    pub dropped_end: Offset,
    /// See [`crate::Log::compacted_end`].
    pub compacted_end: Offset,
    /// See [`crate::Log::note_match`].
    pub matched: Option<Matched>,
    /// The number of the last erasure that the log has been through.
    pub erasure: u32,
    /// The batches from this offset on must be fetched again.
    pub unproven_from: Option<Offset>,
    /// The key of the log's entries in the journal; 0 if none counts.
    pub journal_key: u64,
    /// The first offset of each leader epoch.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The segments, by rising base.
    pub segments: Vec<SegmentInfo>,
    /// Bytes of the file behind its last intact edit.
    pub invalid_bytes: u64,
}

/// What a manifest says of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The offset in the segment's name.
    pub base: Offset,
    /// The batches that were synced.
    pub synced: PrefixInfo,
    /// Longer prefixes, which a crash may have lost.
    pub announced: Vec<PrefixInfo>,
    /// No batch may follow.
    pub is_closed: bool,
    /// The gap before the next segment is no damage.
    pub ends_early: bool,
}

/// The first batches of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrefixInfo {
    /// Bytes of the batches.
    pub size: u64,
    /// The offset that follows the last one.
    pub end: Offset,
    /// The checksum of the first one.
    pub first_checksum: u32,
    /// A hash of their headers.
    pub digest: u64,
}

/// The content of a replica table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableInfo {
    /// The run of the node that wrote the table last.
    pub run: u64,
    /// The broker epoch of a clean shutdown, if the table ends with one.
    pub stop: Option<BrokerEpoch>,
    /// The rows, by partition.
    pub rows: Vec<RowInfo>,
    /// Bytes of the file behind its last intact frame.
    pub invalid_bytes: u64,
}

/// What a replica table says of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowInfo {
    /// The partition.
    pub id: PartitionId,
    /// The name of its topic.
    pub topic: TopicName,
    /// The log start.
    pub log_start: Offset,
    /// The records before this offset were synced.
    pub log_end: Offset,
    /// The leader epoch of the last of them.
    pub last_epoch: LeaderEpoch,
    /// The records before this offset were committed.
    pub high_watermark: Offset,
    /// A start does not open the log.
    pub is_dormant: bool,
    /// Bytes of the segments of a dormant log.
    pub size_bytes: u64,
}

/// The manifest in a partition's folder; `None` if it is missing or damaged.
///
/// # Errors
/// If the disk fails, or has no key for a sealed manifest.
pub fn manifest(disk: Arc<dyn Disk>, folder: &Path) -> Result<Option<ManifestInfo>, StorageError> {
    let folder = Folder::new(disk, folder.to_owned());
    let content = read_bytes(&folder)?;
    let keys = keys_for(&folder);
    if keys.is_empty() && codec::has_sealed_edit(&content) {
        return Err(StorageError::corrupt(&folder.path.join(MANIFEST), "it is encrypted"));
    }
    Ok(codec::decode(&content, &keys).map(|(manifest, end)| ManifestInfo {
        id: manifest.id,
        run: manifest.run,
        start: manifest.facts.start,
        gaps_end: manifest.facts.gaps_end,
        dropped_end: manifest.facts.dropped_end,
        compacted_end: manifest.facts.compacted_end,
        matched: manifest.facts.matched,
        erasure: manifest.facts.erasure,
        unproven_from: manifest.facts.unproven_from,
        journal_key: manifest.facts.journal_key,
        epochs: manifest.epochs,
        segments: manifest.segments.iter().map(segment_info).collect(),
        invalid_bytes: content.len() as u64 - end.length,
    }))
}

fn segment_info((base, entry): &(Offset, SegmentEntry)) -> SegmentInfo {
    let info = |Prefix { size, batches }: &Prefix| PrefixInfo {
        size: *size,
        end: batches.end,
        first_checksum: batches.first_checksum,
        digest: batches.digest,
    };
    SegmentInfo {
        base: *base,
        synced: info(&entry.synced),
        announced: entry.announced.iter().map(info).collect(),
        is_closed: entry.growth == Growth::Closed,
        ends_early: entry.ends_early,
    }
}

/// Durably makes the manifest of a stopped node's folder sealed or plain, with the keys of `disk`. Returns whether
/// it has rewritten the file. An unreadable one stays as it is.
pub fn reseal_manifest(
    disk: Arc<dyn Disk>,
    folder: &Path,
    sealed: bool,
) -> Result<bool, StorageError> {
    let folder = Folder::new(disk, folder.to_owned());
    let content = read_bytes(&folder)?;
    let Some((manifest, end)) = codec::decode(&content, &keys_for(&folder)) else {
        return Ok(false);
    };
    // Plain edits are never behind sealed ones.
    let deciding = if sealed { &content[..end.first_length as usize] } else { &content };
    if codec::has_sealed_edit(deciding) == sealed {
        return Ok(false);
    }
    let keys = folder.disk.keys_of(&folder.path).filter(|_| sealed);
    let (frame, _) = codec::encode(None, &manifest, keys.as_ref());
    let path = folder.path.join(MANIFEST);
    replace_file(&*folder.disk, &path, frame).doing("writing", &path)?;
    Ok(true)
}

/// The replica table with these bytes.
///
/// # Errors
/// Why it cannot be read.
pub fn replica_table(content: &[u8]) -> Result<TableInfo, String> {
    let stored = table::codec::decode(content)?;
    let info = |(id, row): (PartitionId, TableRow)| RowInfo {
        id,
        log_start: row.log_start,
        log_end: row.log_end,
        last_epoch: row.last_epoch,
        high_watermark: row.high_watermark,
        is_dormant: row.is_asleep(),
        size_bytes: row.size_bytes,
        topic: row.topic,
    };
    Ok(TableInfo {
        run: stored.run,
        stop: stored.stop,
        invalid_bytes: content.len() as u64 - stored.valid_bytes,
        rows: stored.rows.into_iter().map(info).collect(),
    })
}

/// The entries of an `.index` file.
pub fn offset_entries(content: &[u8]) -> Vec<OffsetEntry> {
    content
        .as_chunks::<OFFSET_ENTRY_BYTES>()
        .0
        .iter()
        .map(|entry| OffsetEntry::decode(entry))
        .collect()
}

/// The entries of a `.timeindex` file.
pub fn time_entries(content: &[u8]) -> Vec<TimeEntry> {
    content.as_chunks::<TIME_ENTRY_BYTES>().0.iter().map(|entry| TimeEntry::decode(entry)).collect()
}

/// The entries of a `.txnindex` file, each with its version.
pub fn aborted_transactions(content: &[u8]) -> impl Iterator<Item = (i16, AbortedTransaction)> {
    let entries = content.as_chunks::<{ txn_index::ENTRY_BYTES }>().0.iter();
    entries.map(|entry| (i16::from_be_bytes([entry[0], entry[1]]), txn_index::decode(entry)))
}
