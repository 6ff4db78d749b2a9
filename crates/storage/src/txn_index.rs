//! The aborted transactions whose markers lie in one segment (Kafka class `TransactionIndex`).
//!
//! An entry of a `.txnindex` file has a version (i16), the producer id, the first offset, the offset
//! of the marker and the last stable offset after it (i64 each). That format shows neither a flipped
//! bit nor a lost file, and either would hand aborted records to consumers. So an index counts only
//! with the `.txncrc` file beside it. Any other index is made anew from the batches, so neither file
//! needs a sync.
//!
//! A `.txncrc` file has the size of the segment that it covers (u64), the first offset of the oldest
//! transaction that is open there (i64, -1 for none), the offset at that size (i64), the leader epoch of
//! the record before it (i32), and a CRC32C. That covers the partition's id, the segment's base, the index
//! and these fields. Older releases left out offset and epoch, and those up to 0.3.0 also id and base.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_model::{LeaderEpoch, Offset, PartitionId, ProducerId};

use crate::error::{IfExists, StorageError};
use crate::files::{self, Folder};
use crate::log_identity::{LogIdentity, checksum_of};
use crate::names::{self, FileKind};
use crate::segment_files::SegmentFiles;

const VERSION: i16 = 0;
pub(crate) const ENTRY_BYTES: usize = 2 + 4 * 8;
const CHECKSUM_FILE_BYTES: usize = 8 + 8 + 4;
const LAST_RECORD_BYTES: usize = 8 + 4;

/// A segment is closed at this number of entries, 2 MiB of memory. A log keeps as many again of its
/// closed segments in memory, beside the index that it has read last.
pub(crate) const MAX_ABORTED: usize = 1 << 16;

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The transaction's producer.
    pub producer: ProducerId,
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of its marker.
    pub last: Offset,
    /// No transaction with a later marker begins before this offset.
    pub stable: Offset,
}

/// Binds a checksum to the records of a segment, so that the index of other records does not pass.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexOwner {
    /// A checksum of the partition's id and the segment's base.
    segment: u32,
    /// The offset behind the records, and the leader epoch of the last one. Older releases wrote neither.
    last: Option<(Offset, LeaderEpoch)>,
}

impl IndexOwner {
    /// In the checksums of releases up to 0.3.0.
    const ANY: IndexOwner = IndexOwner { segment: 0, last: None };

    pub(crate) fn of(id: PartitionId, base: Offset) -> IndexOwner {
        let segment = crc32c::crc32c_append(checksum_of(id), &base.get().to_be_bytes());
        IndexOwner { segment, last: None }
    }

    /// The same owner, whose records end at `end` with one of `last_epoch`.
    pub(crate) fn ending(self, end: Offset, last_epoch: LeaderEpoch) -> IndexOwner {
        IndexOwner { last: Some((end, last_epoch)), ..self }
    }
}

/// The index of one segment, as far as it is in memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct TxnIndex {
    /// The entries for this many bytes at the start of the segment are not in memory.
    pub(crate) unread_bytes: u64,
    /// The entries that are in memory, by rising marker.
    pub(crate) aborted: Vec<AbortedTransaction>,
    /// The first offset of the oldest transaction that is open at the end of the segment. Known in a
    /// closed segment without unread bytes.
    pub(crate) first_open: Option<Offset>,
    /// Whether the segment is known to have a part in transactions. Other segments get no files.
    pub(crate) is_used: bool,
    /// Number of entries in the file.
    pub(crate) written: usize,
    /// The size of the segment that the checksum file covers.
    pub(crate) sealed_bytes: u64,
}

impl TxnIndex {
    /// The index of a segment of `size` bytes, with nothing in memory.
    pub(crate) fn unread(size: u64) -> TxnIndex {
        TxnIndex { unread_bytes: size, ..TxnIndex::default() }
    }

    /// Reads the index for `size` bytes of a segment; `None` if it is missing, stale or damaged.
    pub(crate) fn read(
        log: &LogIdentity,
        files: &SegmentFiles,
        size: u64,
    ) -> Result<Option<TxnIndex>, StorageError> {
        // An entry is smaller than its marker, so a file that is larger than the segment is damaged.
        let read = |kind| {
            let content = files.read_uncached(kind, |file| files::read_whole(file, size));
            content.if_exists().map(|content| content.flatten().unwrap_or_default())
        };
        let entries = read(FileKind::TxnIndex)?;
        let found = read(FileKind::TxnChecksum)?;
        let mut owner = IndexOwner::of(log.id, files.base);
        if found.len() == CHECKSUM_FILE_BYTES + LAST_RECORD_BYTES {
            let mut last = &found[16..];
            let end = Offset(last.get_i64());
            let last_epoch = LeaderEpoch(last.get_i32());
            if end <= files.base || !log.epochs.agree(end.plus(-1), last_epoch) {
                return Ok(None);
            }
            owner = owner.ending(end, last_epoch);
        } else if found.len() != CHECKSUM_FILE_BYTES {
            return Ok(None);
        }
        let first_open = Some(Offset((&found[8..]).get_i64())).filter(|at| *at >= Offset::ZERO);
        let owners = [owner, IndexOwner::ANY];
        let is_valid =
            owners.into_iter().any(|owner| checksum(owner, &entries, size, first_open) == found);
        Ok(is_valid.then(|| TxnIndex {
            unread_bytes: 0,
            aborted: entries
                .as_chunks::<ENTRY_BYTES>()
                .0
                .iter()
                .map(|entry| decode(entry))
                .collect(),
            first_open,
            is_used: true,
            written: entries.len() / ENTRY_BYTES,
            sealed_bytes: size,
        }))
    }

    /// What the files lack; with `size`, that of the segment, also the checksum.
    pub(crate) fn unwritten(&self, size: Option<u64>, owner: IndexOwner) -> Option<TxnIndexWrite> {
        let size = size.filter(|size| *size != self.sealed_bytes);
        let has_news = size.is_some() || self.written < self.aborted.len();
        (self.is_used && self.unread_bytes == 0 && has_news).then(|| TxnIndexWrite {
            from: self.written,
            entries: encode(&self.aborted[self.written..]),
            seal: size
                .map(|size| (size, checksum(owner, &encode(&self.aborted), size, self.first_open))),
        })
    }

    pub(crate) fn mark_written(&mut self, write: &TxnIndexWrite) {
        self.written = write.from + write.entries.len() / ENTRY_BYTES;
        self.sealed_bytes = write.seal.as_ref().map_or(self.sealed_bytes, |(size, _)| *size);
    }

    /// The index after its files were removed and its segment was cut to `size` bytes and `end`.
    pub(crate) fn truncated(&self, size: u64, end: Offset) -> TxnIndex {
        let unread_bytes = self.unread_bytes.min(size);
        let aborted = self.aborted.iter().copied().filter(|entry| entry.last < end).collect();
        let is_used = self.is_used && unread_bytes == 0;
        TxnIndex { unread_bytes, aborted, is_used, ..TxnIndex::default() }
    }

    /// Adds the entries that overlap the offsets from `from` to before `to`. Returns true if later
    /// segments may have more.
    pub(crate) fn collect(
        &self,
        from: Offset,
        to: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> bool {
        for entry in &self.aborted[self.aborted.partition_point(|entry| entry.last < from)..] {
            if entry.first < to {
                found.push(*entry);
            }
            if entry.stable >= to {
                return false;
            }
        }
        true
    }
}

/// Bytes for the files of an index.
pub(crate) struct TxnIndexWrite {
    /// The number of the first entry.
    from: usize,
    entries: Bytes,
    /// The size of the segment, and the content of the checksum file.
    seal: Option<(u64, Bytes)>,
}

impl TxnIndexWrite {
    pub(crate) fn write(&self, folder: &Folder, base: Offset) -> Result<(), StorageError> {
        let name = names::file(base, FileKind::TxnIndex);
        if !self.entries.is_empty() {
            folder.write_from(&name, (self.from * ENTRY_BYTES) as u64, self.entries.clone())?;
        } else if self.from == 0 {
            folder.remove(&name)?;
        }
        if let Some((_, content)) = &self.seal {
            folder.write(&names::file(base, FileKind::TxnChecksum), content.clone())?;
        }
        Ok(())
    }
}

fn encode(entries: &[AbortedTransaction]) -> Bytes {
    let mut out = BytesMut::with_capacity(entries.len() * ENTRY_BYTES);
    for entry in entries {
        out.put_i16(VERSION);
        out.put_i64(entry.producer.get());
        out.put_i64(entry.first.get());
        out.put_i64(entry.last.get());
        out.put_i64(entry.stable.get());
    }
    out.freeze()
}

pub(crate) fn decode(mut entry: &[u8]) -> AbortedTransaction {
    entry.advance(size_of_val(&VERSION));
    AbortedTransaction {
        producer: ProducerId(entry.get_i64()),
        first: Offset(entry.get_i64()),
        last: Offset(entry.get_i64()),
        stable: Offset(entry.get_i64()),
    }
}

/// The content of a checksum file.
fn checksum(owner: IndexOwner, entries: &[u8], size: u64, first_open: Option<Offset>) -> Bytes {
    let mut out = BytesMut::with_capacity(CHECKSUM_FILE_BYTES + LAST_RECORD_BYTES);
    out.put_u64(size);
    out.put_i64(first_open.map_or(-1, Offset::get));
    if let Some((end, last_epoch)) = owner.last {
        out.put_i64(end.get());
        out.put_i32(last_epoch.get());
    }
    out.put_u32(crc32c::crc32c_append(crc32c::crc32c_append(owner.segment, entries), &out));
    out.freeze()
}
