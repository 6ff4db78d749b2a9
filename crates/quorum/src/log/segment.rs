//! A segment of the metadata log: frames one after the other in a file named after its first index.
//!
//! A frame is `magic u32, length u32, index u64, durable u64, crc32c u32, entry`, big-endian; the
//! checksum covers everything else. `durable` is the synced length of the file when the frame was
//! written. It distinguishes damage from a torn tail: an unreadable frame is damaged if the `durable`
//! of a later frame covers it.
//!
//! After each sync the writer appends a mark, an empty frame whose `durable` covers the last entry.
//! The mark is not synced, and the next frame overwrites it. So after a process crash even damage in
//! the last entry is detected. If a power cut loses the mark, only that detection is lost.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_host::disk::{self, OpenMode};
use millrace_host::{Disk, DiskFile};
use millrace_model::Planted;

use crate::wire::invalid_data;

/// Bytes of a frame before its entry.
pub(crate) const HEADER_BYTES: usize = 28;

const MAGIC: u32 = 0x4d52_4d4c;
/// Stands for the index in a mark, which is a frame without an entry.
const MARK: u64 = u64::MAX;

const SUFFIX: &str = ".entries";

/// Largest segment file that is read; far above what is written before a new one begins.
pub(crate) const MAX_SEGMENT_BYTES: u64 = 512 * 1024 * 1024;

/// A new segment begins beyond this size.
pub(super) const SEGMENT_BYTES: u64 = 8 * 1024 * 1024;

/// Space reserved for future entries. It holds changes of a few thousand partitions, such as the
/// elections that move leaders away from this disk when it is full.
const AHEAD_BYTES: u64 = 1024 * 1024;

/// A segment as the writer knows it.
pub(super) struct Segment {
    /// The indexes of its synced entries.
    pub(super) indexes: Range<u64>,
    pub(super) file: Arc<dyn DiskFile>,
    /// Where the last synced entry ends.
    pub(super) end: u64,
    /// Where the reserved space ends.
    reserved: u64,
}

impl Segment {
    pub(super) fn new(indexes: Range<u64>, file: Arc<dyn DiskFile>, end: u64) -> Segment {
        Segment { indexes, file, end, reserved: 0 }
    }

    /// Reserves space beyond `end`. If that fails, each write allocates its own.
    pub(super) fn reserve(&mut self, end: u64) {
        if end >= self.reserved {
            self.reserved = end + AHEAD_BYTES;
            let _ = self.file.reserve(self.reserved);
        }
    }

    /// Makes the written entries durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        if Planted::MetadataNotSynced.is_here() {
            return Ok(());
        }
        self.file.sync_data()
    }

    /// Durably removes the entry `from`, which begins at `position`, and all that follows it.
    pub(super) fn cut(&mut self, from: u64, position: u64) -> io::Result<()> {
        self.reserved = 0;
        self.file.set_len(position)?;
        self.file.sync_data()?;
        self.indexes.end = from;
        self.end = position;
        Ok(())
    }
}

/// A frame found in a file.
pub(crate) struct Frame {
    pub(crate) index: u64,
    /// Where the frame begins.
    pub(crate) position: u64,
    durable: u64,
    pub(crate) entry: Bytes,
}

/// What a segment file holds.
pub(super) struct Scanned {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) frames: Vec<Frame>,
    /// Where the last entry ends. A mark may follow.
    pub(super) end: u64,
}

pub(crate) fn path(directory: &Path, first: u64) -> PathBuf {
    directory.join(format!("{first:020}{SUFFIX}"))
}

/// The first index that a file of this name holds.
pub(crate) fn first_index(name: &str) -> Option<u64> {
    name.strip_suffix(SUFFIX)?.parse().ok()
}

pub(crate) fn encode(index: u64, durable: u64, entry: &Bytes) -> Bytes {
    let mut frame = BytesMut::with_capacity(HEADER_BYTES);
    let length = u32::try_from(entry.len()).expect("a proposal is bounded far below 4 GiB");
    frame.put_u32(MAGIC);
    frame.put_u32(length);
    frame.put_u64(index);
    frame.put_u64(durable);
    frame.put_u32(checksum(&frame, entry));
    frame.freeze()
}

/// The mark that follows the last frame once the file is synced up to `durable`.
pub(crate) fn mark(durable: u64) -> Bytes {
    encode(MARK, durable, &Bytes::new())
}

fn checksum(before: &[u8], entry: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(before), entry)
}

/// The frame at `position` of `content`, if it is complete and its checksum matches.
fn decode(content: &Bytes, position: usize) -> Option<Frame> {
    let (header, rest) = content[position..].split_at_checked(HEADER_BYTES)?;
    let mut fields = header;
    if fields.get_u32() != MAGIC {
        return None;
    }
    let entry = content.slice_ref(rest.get(..fields.get_u32() as usize)?);
    let index = fields.get_u64();
    let durable = fields.get_u64();
    let intact = fields.get_u32() == checksum(&header[..HEADER_BYTES - 4], &entry);
    intact.then_some(Frame { index, position: position as u64, durable, entry })
}

/// Reads one entry whose place is known.
pub(super) fn read(file: &dyn DiskFile, position: u64, length: usize) -> io::Result<Bytes> {
    let mut frame = vec![0; HEADER_BYTES + length];
    let read = file.read_at(&mut frame, position)?;
    frame.truncate(read);
    match decode(&frame.into(), 0) {
        Some(frame) if frame.entry.len() == length => Ok(frame.entry),
        _ => Err(invalid_data(format!("the metadata log entry at byte {position} is damaged"))),
    }
}

/// Reads a whole segment and cuts off a torn tail. Other unreadable bytes are damage, and an error.
pub(super) fn scan(disk: &dyn Disk, path: &Path, is_last: bool) -> io::Result<Scanned> {
    let file = disk.open(path, OpenMode::ReadWrite)?;
    // The entries count as durable from now on, but a killed process may not have synced them. After
    // a failed sync the page cache may show data that is not on disk, so the cache is dropped.
    file.sync_data()?;
    file.drop_cache()?;
    let content = Bytes::from(disk::read_file(disk, path, MAX_SEGMENT_BYTES)?);
    let (frames, end, unreadable) = split(&content);
    if unreadable > 0 {
        check_torn(&content, end, path, is_last)?;
        tracing::warn!(path = %path.display(), end, "truncated a partial write at the end of the metadata log");
        file.set_len(end)?;
        file.sync_data()?;
    }
    Ok(Scanned { file, frames, end })
}

/// The readable entries of a segment, where they end, and how many bytes follow besides a mark.
pub(crate) fn split(content: &Bytes) -> (Vec<Frame>, u64, usize) {
    let mut frames = Vec::new();
    let mut position = 0;
    let mut mark_bytes = 0;
    while let Some(frame) = decode(content, position) {
        if frame.index == MARK {
            mark_bytes = HEADER_BYTES;
            break;
        }
        position += HEADER_BYTES + frame.entry.len();
        frames.push(frame);
    }
    (frames, position as u64, content.len() - position - mark_bytes)
}

/// The readable entries of a segment, also those behind damage.
pub(crate) fn salvage(content: &Bytes) -> Vec<Frame> {
    let mut frames = Vec::new();
    let mut position = 0;
    while position < content.len() {
        let frame = decode(content, position);
        position += frame.as_ref().map_or(1, |frame| HEADER_BYTES + frame.entry.len());
        frames.extend(frame.filter(|frame| frame.index != MARK));
    }
    frames
}

/// Fails if the unreadable bytes from `end` on are damage, and not a torn tail. Only the last segment
/// may end with a torn entry; the others may end with a torn mark.
pub(crate) fn check_torn(content: &Bytes, end: u64, path: &Path, is_last: bool) -> io::Result<()> {
    let mut later_frames = (end as usize + 1..content.len()).filter_map(|at| decode(content, at));
    let may_be_torn = is_last || content.len() as u64 <= end + HEADER_BYTES as u64;
    if !may_be_torn || later_frames.any(|frame| frame.durable > end) {
        return Err(invalid_data(format!("{} is damaged at byte {end}", path.display())));
    }
    Ok(())
}
