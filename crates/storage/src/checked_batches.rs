//! Verified batches that a reader leaves in their segment file, so that they reach its socket without
//! another copy.
//!
//! The check was of the page cache's bytes. So the file's bytes are sent as they are only for a short
//! time, while the segment is unchanged and the page cache has them. Otherwise they are read and
//! verified again, piece by piece.

use std::collections::VecDeque;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use millrace_host::{Tasks, log_limited};
use millrace_model::limits::{CHECK_LIFETIME, RECORDS_PIECE_BYTES, TURN_BYTES};
use tokio::time::Instant;

use crate::batch::{self, HEADER_BYTES};
use crate::file_range::FileRange;
use crate::names::FileKind;
use crate::segment_files::SegmentFiles;

/// Where a segment's file has the batches of a read.
pub(crate) struct PlaceInFile {
    pub(crate) range: FileRange,
    pub(crate) segment: Weak<SegmentFiles>,
}

/// Batches in a file that were found intact, without those bytes that are sent.
pub struct CheckedBatches {
    /// Begins with the first piece.
    place: PlaceInFile,
    pieces: VecDeque<Piece>,
    /// The bytes of the first piece that are sent.
    sent: usize,
    /// Until when the file's bytes may be sent as they are; `None` once that has ended.
    trusted_until: Option<Instant>,
}

/// Whole batches that are verified again together.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Piece {
    len: usize,
    /// CRC-32C of the batches' headers. Each header has the checksum of its records.
    headers: u32,
}

/// What came of [`CheckedBatches::send`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The socket has taken so many bytes.
    Bytes(usize),
    /// Nothing was sent, since the check is too old or the segment has left its log.
    Outdated,
    /// Nothing was sent, since the page cache has lost the bytes.
    Evicted,
}

impl Piece {
    fn add(&mut self, batch: &[u8]) {
        self.len += batch.len();
        self.headers = crc32c::crc32c_append(self.headers, &batch[..HEADER_BYTES]);
    }

    /// Whether `bytes` are the batches of this piece, and intact.
    fn matches(self, bytes: &[u8]) -> bool {
        let mut found = Piece::default();
        let intact = each_batch(bytes).take_while(|batch| batch::crc_matches(batch));
        intact.for_each(|batch| found.add(batch));
        found == self
    }
}

fn each_batch(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    batch::whole_batches(bytes).map(|(at, header)| &bytes[at..at + header.size])
}

impl CheckedBatches {
    /// `None` if the file cannot be sent, or verifying one of the `batches` again would exceed a turn.
    pub(crate) fn new(place: PlaceInFile, batches: &[u8], now: Instant) -> Option<CheckedBatches> {
        if !place.range.file.can_send_from(place.range.position) {
            return None;
        }
        let mut pieces = VecDeque::new();
        let mut piece = Piece::default();
        for batch in each_batch(batches) {
            if batch.len() > TURN_BYTES {
                return None;
            }
            if piece.len > 0 && piece.len + batch.len() > RECORDS_PIECE_BYTES {
                pieces.push_back(std::mem::take(&mut piece));
            }
            piece.add(batch);
        }
        pieces.push_back(piece);
        Some(CheckedBatches { place, pieces, sent: 0, trusted_until: Some(now + CHECK_LIFETIME) })
    }

    /// The range of the file that holds the unsent bytes. It begins with a batch.
    pub fn range(&self) -> &FileRange {
        &self.place.range
    }

    /// Bytes that are not sent.
    pub fn len(&self) -> usize {
        self.place.range.len - self.sent
    }

    /// Whether all bytes are sent.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether [`CheckedBatches::send`] may still succeed. If not, [`CheckedBatches::read_piece`] gives the rest.
    pub fn is_trusted(&self) -> bool {
        self.trusted_until.is_some()
    }

    /// Gives up to `max_bytes` from the page cache to a socket that does not block.
    ///
    /// # Errors
    /// Those of the socket; `WouldBlock` if it is full.
    pub fn send(
        &mut self,
        socket: BorrowedFd<'_>,
        max_bytes: usize,
        now: Instant,
    ) -> io::Result<Sent> {
        let is_in_log = self.segment().is_some();
        let FileRange { file, position, .. } = &self.place.range;
        let from = position + self.sent as u64;
        if !is_in_log || self.trusted_until.is_none_or(|until| now >= until) {
            self.trusted_until = None;
            let is_evicted = is_in_log && !file.can_send_from(from);
            return Ok(if is_evicted { Sent::Evicted } else { Sent::Outdated });
        }
        let Some(taken) = file.send_cached(socket, from, self.len().min(max_bytes))? else {
            // Pages that come back are not those that were checked.
            self.trusted_until = None;
            return Ok(Sent::Evicted);
        };
        self.sent += taken;
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.len <= self.sent) {
            self.sent -= piece.len;
            self.place.range.split_to(piece.len);
        }
        Ok(Sent::Bytes(taken))
    }

    /// Bytes of memory that [`CheckedBatches::read_piece`] takes.
    pub fn piece_bytes(&self) -> usize {
        self.pieces.front().map_or(0, |piece| piece.len)
    }

    /// Takes the next bytes into memory, and verifies them again. Also returns where the file has them.
    ///
    /// # Errors
    /// If the disk fails, or the file holds other bytes now.
    pub async fn read_piece(&mut self, tasks: &Tasks) -> io::Result<(Bytes, FileRange)> {
        let piece = self.pieces.pop_front().unwrap_or_default();
        let mut range = self.place.range.split_to(piece.len);
        let sent = std::mem::take(&mut self.sent);
        let verified = range.read(tasks).await.and_then(|bytes| {
            let changed =
                || io::Error::other("the records changed before the client had taken them");
            piece.matches(&bytes).then_some(bytes).ok_or_else(changed)
        });
        let bytes = verified.inspect_err(|error| self.warn(error))?;
        range.split_to(sent);
        Ok((bytes.slice(sent..), range))
    }

    /// The segment, while it is a part of its log.
    fn segment(&self) -> Option<Arc<SegmentFiles>> {
        self.place.segment.upgrade().filter(|files| files.check().is_ok())
    }

    /// Only a segment that has left its log may change.
    fn warn(&self, error: &io::Error) {
        if let Some(segment) = self.segment() {
            let file = segment.path(FileKind::Log).display().to_string();
            log_limited!(warn, file, file, %error,
                "cannot read records a second time, so their consumer is disconnected; check the disk of this file");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;
    use std::time::Duration;

    use millrace_host::disk::RealDisk;
    use millrace_host::{DiskFile, Mutex};
    use millrace_model::{Offset, Timestamp};
    use millrace_protocol::batch::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::files::Folder;
    use crate::open_files::OpenFiles;

    const BATCHES: usize = 10;

    /// A file whose sockets take all that they are offered.
    struct MemoryFile(Mutex<Vec<u8>>);

    impl DiskFile for MemoryFile {
        fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
            io::Read::read(&mut &self.0.lock()[usize::try_from(offset).unwrap()..], buffer)
        }
        fn read_at_nowait(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
            self.read_at(buffer, offset)
        }
        fn write_at(&self, _: &[Bytes], _: u64) -> io::Result<()> {
            Ok(())
        }
        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            Ok(())
        }
        fn len(&self) -> io::Result<u64> {
            Ok(self.0.lock().len() as u64)
        }
        fn can_send_from(&self, _: u64) -> bool {
            true
        }
        fn send_cached(&self, _: BorrowedFd<'_>, _: u64, len: usize) -> io::Result<Option<usize>> {
            Ok(Some(len))
        }
    }

    struct Case {
        file: Arc<MemoryFile>,
        segment: Arc<SegmentFiles>,
        batches: CheckedBatches,
        checked_at: Instant,
    }

    impl Case {
        fn new() -> Case {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.push(Timestamp(1_000), None, Some(&vec![7; 100_000]), &[]);
            let bytes = builder.build().unwrap().repeat(BATCHES);
            let file = Arc::new(MemoryFile(Mutex::new(bytes.clone())));
            let folder = Arc::new(Folder::new(Arc::new(RealDisk), "unused".into()));
            let segment = SegmentFiles::new(Offset::ZERO, folder, Arc::new(OpenFiles::new(1)));
            let range = FileRange { file: file.clone(), position: 0, len: bytes.len() };
            let place = PlaceInFile { range, segment: Arc::downgrade(&segment) };
            let checked_at = Instant::now();
            let batches = CheckedBatches::new(place, &bytes, checked_at).unwrap();
            Case { file, segment, batches, checked_at }
        }

        fn send(&mut self, bytes: usize, after: Duration) -> Sent {
            self.batches.send(io::stdout().as_fd(), bytes, self.checked_at + after).unwrap()
        }

        async fn read_rest(&mut self) -> io::Result<Vec<u8>> {
            let mut rest = Vec::new();
            while !self.batches.is_empty() {
                assert!(self.batches.piece_bytes() <= RECORDS_PIECE_BYTES);
                let tasks = Tasks::simulated(Duration::ZERO);
                let (bytes, range) = self.batches.read_piece(&tasks).await?;
                assert!(range.read(&tasks).await? == bytes);
                rest.extend(bytes);
            }
            Ok(rest)
        }
    }

    #[tokio::test]
    async fn after_the_lifetime_of_the_check_the_rest_is_read_from_the_first_unsent_byte() {
        let total = Case::new().batches.len();
        for sent in [1, total / BATCHES, total / 5, total / 2, total - 1] {
            let mut case = Case::new();
            assert_eq!(case.send(sent, Duration::ZERO), Sent::Bytes(sent));
            assert_eq!(case.send(1, CHECK_LIFETIME), Sent::Outdated);
            assert!(!case.batches.is_trusted());
            assert!(
                case.read_rest().await.unwrap() == case.file.0.lock()[sent..],
                "after {sent} bytes"
            );
        }
    }

    #[test]
    fn nothing_is_sent_from_a_segment_that_may_be_cut() {
        let mut case = Case::new();
        case.segment.retire();
        assert_eq!(case.send(1, Duration::ZERO), Sent::Outdated);
    }

    #[tokio::test]
    async fn any_change_of_a_header_or_a_record_is_found() {
        let last = Case::new().batches.len() / BATCHES * (BATCHES - 1);
        for at in last..last + HEADER_BYTES + 20 {
            let mut case = Case::new();
            case.file.0.lock()[at] ^= 1;
            assert!(case.read_rest().await.is_err(), "byte {} of a batch", at - last);
        }
    }
}
