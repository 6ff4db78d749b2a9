//! Records on their way to a client.
//!
//! They are in memory while the client takes them. If it stops, the memory is given back, and only
//! their place in the segment files is kept. Once the socket takes bytes again, they are read from
//! there in small pieces. The files stay open, so that the answer remains whole when its segments are
//! deleted or compacted meanwhile. Records of a tier have no file, and stay in memory.
//!
//! Long runs of old records for a plain socket take no memory from the start. They go from the page
//! cache to the socket, as long as [`CheckedBatches`] allows that.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use millrace_host::Reservation;
use millrace_host::network::PlainSocket;
use millrace_model::Offset;
use millrace_model::limits::{BLOCKED_REQUEST_WAIT, MIN_SEGMENT_BYTES, RECORDS_PIECE_BYTES};
use millrace_storage::{CheckedBatches, FileRange, Log, Sent};
use tokio::time::timeout;

use super::ConnectionLimits;
use super::held_files::{HeldFile, HeldFiles};

/// The batches of one partition in an answer, without what the socket has taken.
pub struct ResponseRecords {
    /// The next bytes, in memory.
    held: VecDeque<Bytes>,
    held_bytes: usize,
    /// Where the bytes in memory came from.
    source: Source,
    reservation: Reservation,
    /// The pieces that follow the bytes in memory.
    stored: VecDeque<StoredPiece>,
    stored_bytes: usize,
    /// The batches that follow those pieces, and were left in their file.
    in_file: Option<Box<CheckedBatches>>,
    /// Counts the files of the pieces.
    files: Vec<Arc<HeldFile>>,
}

enum Source {
    /// `len` bytes of batches, of which the first begins at `from`. The `omitted` ones of these bytes
    /// are not part of the answer.
    Log { log: Arc<Log>, from: Offset, len: usize, omitted: Vec<Range<usize>> },
    /// A piece of a segment file.
    File(FileRange),
    /// A tier. The records hold this share of the memory for cold records.
    Tier { _share: Reservation },
}

/// Bytes that are read again when the client is ready for them.
struct StoredPiece {
    range: FileRange,
    /// CRC-32C of the bytes, which must not have changed.
    checksum: u32,
}

impl ResponseRecords {
    /// Whole batches that were read from `log`. `omitted` are the bytes that lie between them there,
    /// counted from the first batch.
    pub fn new(
        log: Arc<Log>,
        parts: Vec<Bytes>,
        omitted: Vec<Range<usize>>,
        reservation: Reservation,
    ) -> ResponseRecords {
        // A batch begins with its base offset.
        let base_offset = parts.first().and_then(|part| part.first_chunk());
        let from = Offset(base_offset.map_or(0, |bytes| i64::from_be_bytes(*bytes)));
        let len = parts.iter().map(Bytes::len).sum();
        let len_in_log = len + omitted.iter().map(Range::len).sum::<usize>();
        ResponseRecords {
            held: join_small(parts, len).into(),
            held_bytes: len,
            source: Source::Log { log, from, len: len_in_log, omitted },
            reservation,
            stored: VecDeque::new(),
            stored_bytes: 0,
            in_file: None,
            files: Vec::new(),
        }
    }

    /// Whole batches that were read from a tier.
    pub fn cold(
        parts: Vec<Bytes>,
        reservation: Reservation,
        share: Reservation,
    ) -> ResponseRecords {
        let len = parts.iter().map(Bytes::len).sum();
        ResponseRecords {
            held: join_small(parts, len).into(),
            held_bytes: len,
            source: Source::Tier { _share: share },
            reservation,
            stored: VecDeque::new(),
            stored_bytes: 0,
            in_file: None,
            files: Vec::new(),
        }
    }

    /// Whole batches that stay in their `file`. The `reservation` is empty.
    pub fn in_file(
        batches: Box<CheckedBatches>,
        file: Arc<HeldFile>,
        reservation: Reservation,
    ) -> ResponseRecords {
        ResponseRecords {
            held: VecDeque::new(),
            held_bytes: 0,
            source: Source::File(batches.range().clone()),
            reservation,
            stored: VecDeque::new(),
            stored_bytes: 0,
            in_file: Some(batches),
            files: vec![file],
        }
    }

    /// Whether the records came from a tier.
    pub fn is_cold(&self) -> bool {
        matches!(self.source, Source::Tier { .. })
    }

    /// Bytes that have not been sent.
    pub fn len(&self) -> usize {
        self.held_bytes + self.stored_bytes + self.in_file.as_ref().map_or(0, |rest| rest.len())
    }

    /// Whether everything has been sent.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The next bytes, as far as they are in memory.
    pub fn slices(&self) -> impl Iterator<Item = &[u8]> {
        self.held.iter().map(Bytes::as_ref)
    }

    /// Whether all unsent bytes are in memory.
    pub fn is_complete(&self) -> bool {
        self.held_bytes == self.len()
    }

    /// Whether the next bytes need [`ResponseRecords::load`].
    pub fn must_load(&self) -> bool {
        self.held_bytes == 0 && !self.is_sent_from_file()
    }

    /// Whether the next bytes go by [`ResponseRecords::send_from_file`].
    pub fn is_sent_from_file(&self) -> bool {
        self.in_file.as_ref().is_some_and(|batches| batches.is_trusted())
    }

    /// Waits until `socket` takes up to `max_bytes` from the page cache, and drops those. Returns 0 if the
    /// rest must be loaded instead. Cancelling loses nothing.
    ///
    /// # Errors
    /// Those of the socket.
    pub async fn send_from_file(
        &mut self,
        socket: PlainSocket<'_>,
        max_bytes: usize,
        limits: &ConnectionLimits,
    ) -> io::Result<usize> {
        let Some(batches) = &mut self.in_file else { return Ok(0) };
        let sent = socket.write_with(|socket| batches.send(socket, max_bytes, limits.clock.now()));
        Ok(match sent.await? {
            Sent::Bytes(bytes) => bytes,
            Sent::Outdated => 0,
            Sent::Evicted => {
                limits.answer_files.note_eviction(batches.len());
                0
            }
        })
    }

    /// Whether there is memory to give back.
    pub fn can_release(&self) -> bool {
        self.held_bytes > 0 && !self.reservation.is_empty() && !self.is_cold()
    }

    /// Drops the next `len` bytes, which the socket has taken.
    pub fn advance(&mut self, len: usize) {
        self.take(len, |_| {});
    }

    fn take(&mut self, mut len: usize, mut each: impl FnMut(&[u8])) {
        self.held_bytes -= len;
        while len > 0
            && let Some(front) = self.held.front_mut()
        {
            let taken = len.min(front.len());
            each(&front[..taken]);
            front.advance(taken);
            len -= taken;
            if front.is_empty() {
                self.held.pop_front();
            }
        }
    }

    /// Releases the memory except for the next `keep` bytes.
    /// Does nothing while the files do not hold the same bytes, or `files` has no room for them.
    pub async fn release(&mut self, keep: usize, files: &Arc<HeldFiles>) {
        let Some(mut ranges) = self.locate().await else {
            return;
        };
        if self.files.is_empty() {
            let held: Option<Vec<_>> = ranges.iter().map(|range| files.hold(range)).collect();
            let Some(held) = held else { return };
            self.files = held;
        }
        let Some(first) = ranges.first_mut().map(|range| range.split_to(keep)) else {
            return;
        };
        let mut next = BytesMut::with_capacity(first.len());
        self.take(first.len(), |bytes| next.extend_from_slice(bytes));
        let mut pieces = VecDeque::new();
        for mut range in ranges {
            while !range.is_empty() {
                let range = range.split_to(RECORDS_PIECE_BYTES);
                let mut checksum = 0;
                self.take(range.len(), |bytes| checksum = crc32c::crc32c_append(checksum, bytes));
                self.stored_bytes += range.len();
                pieces.push_back(StoredPiece { range, checksum });
            }
        }
        pieces.append(&mut self.stored);
        self.stored = pieces;
        self.reservation.shrink_to(0);
        self.hold(next.freeze(), first);
    }

    /// Where files hold the bytes in memory.
    async fn locate(&self) -> Option<Vec<FileRange>> {
        let mut ranges = match &self.source {
            Source::File(range) => vec![range.clone()],
            Source::Tier { .. } => return None,
            Source::Log { log, from, len, omitted } => {
                without(log.locate(*from, *len).await.ok()??, omitted)
            }
        };
        let mut sent = ranges.iter().map(FileRange::len).sum::<usize>() - self.held_bytes;
        for range in &mut ranges {
            sent -= range.split_to(sent).len();
        }
        ranges.retain(|range| !range.is_empty());
        Some(ranges)
    }

    /// Reads the next piece once all bytes in memory are sent. Waits until there is room.
    ///
    /// # Errors
    /// If the piece cannot be read, or has changed. The client knows how many bytes are to come, so
    /// that its connection must be closed.
    pub async fn load(&mut self, limits: &ConnectionLimits) -> io::Result<()> {
        self.reservation.shrink_to(0);
        timeout(BLOCKED_REQUEST_WAIT, limits.records_memory.wait_for_room()).await?;
        let Some(StoredPiece { range, checksum }) = self.stored.pop_front() else {
            if let Some(batches) = &mut self.in_file {
                self.reservation.grow_to(batches.piece_bytes());
                let (bytes, range) = batches.read_piece(&limits.tasks).await?;
                self.hold(bytes, range);
            }
            return Ok(());
        };
        self.reservation.grow_to(range.len());
        let bytes = range.read(&limits.tasks).await?;
        if crc32c::crc32c(&bytes) != checksum {
            return Err(io::Error::other("the records changed before the client had taken them"));
        }
        self.stored_bytes -= range.len();
        self.hold(bytes, range);
        Ok(())
    }

    fn hold(&mut self, bytes: Bytes, range: FileRange) {
        self.held_bytes = bytes.len();
        self.held.extend(Some(bytes).filter(|bytes| !bytes.is_empty()));
        self.source = Source::File(range);
    }
}

/// Cuts the `omitted` bytes, which are counted over all `ranges`, out of them.
fn without(ranges: Vec<FileRange>, omitted: &[Range<usize>]) -> Vec<FileRange> {
    let mut kept = Vec::new();
    let mut position = 0;
    let mut omitted = omitted.iter().peekable();
    for mut range in ranges {
        while !range.is_empty() {
            omitted.next_if(|gap| gap.end <= position);
            let (is_kept, len) = match omitted.peek() {
                Some(gap) if gap.start <= position => (false, gap.end - position),
                Some(gap) => (true, gap.start - position),
                None => (true, range.len()),
            };
            let piece = range.split_to(len);
            position += piece.len();
            kept.extend(is_kept.then_some(piece));
        }
    }
    kept
}

/// Copies parts into one where they are so small that each would cost the socket more than the copy.
fn join_small(parts: Vec<Bytes>, len: usize) -> Vec<Bytes> {
    if parts.len() < 2 || len / parts.len() >= MIN_SEGMENT_BYTES {
        return parts;
    }
    let mut joined = BytesMut::with_capacity(len);
    parts.iter().for_each(|part| joined.extend_from_slice(part));
    vec![joined.freeze()]
}
