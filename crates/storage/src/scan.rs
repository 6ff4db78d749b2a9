//! Reads the batches of a segment file, by headers alone or with checksums.

use std::io;

use millrace_host::DiskFile;
use millrace_model::Planted;

use crate::batch::{self, HEADER_BYTES, Header};

/// Bytes of one read for headers: enough for many small batches, little waste for large ones.
const HEADERS_BUFFER_BYTES: usize = 16 << 10;
/// Bytes of one read for whole batches.
const WHOLE_BUFFER_BYTES: usize = 1 << 20;
/// Bytes of one read in compaction, which yields the processor between reads.
const WINDOW_BYTES: usize = 256 << 10;

/// The next item of a segment file.
#[derive(Debug)]
pub(crate) enum Scanned {
    /// A batch that begins at this position.
    Batch(u64, Header),
    /// The end of the file, behind a whole batch.
    End,
    /// Bytes that are no whole batch, and why.
    Torn(String),
}

/// Bytes that one scan has read and the next one of the same file can use.
#[derive(Debug, Default)]
pub(crate) struct ReadBuffer {
    bytes: Vec<u8>,
    position: u64,
}

pub(crate) struct Scanner<'a> {
    file: &'a dyn DiskFile,
    position: u64,
    end: u64,
    chunk: usize,
    pub(crate) buffer: ReadBuffer,
}

impl<'a> Scanner<'a> {
    /// Scans headers from `position`, where a batch begins, to `end`.
    pub(crate) fn headers(file: &'a dyn DiskFile, position: u64, end: u64) -> Scanner<'a> {
        Scanner { file, position, end, chunk: HEADERS_BUFFER_BYTES, buffer: ReadBuffer::default() }
    }

    /// Scans whole batches from `position` on and verifies their checksums.
    pub(crate) fn whole(file: &'a dyn DiskFile, position: u64, end: u64) -> Scanner<'a> {
        Scanner { chunk: WHOLE_BUFFER_BYTES, ..Scanner::headers(file, position, end) }
    }

    /// Scans whole batches from `at` on, in short reads. `buffer` is that of an earlier scan of this
    /// file.
    pub(crate) fn resume(file: &'a dyn DiskFile, at: u64, end: u64, buffer: ReadBuffer) -> Self {
        Scanner { file, position: at, end, chunk: WINDOW_BYTES, buffer }
    }

    /// Calls `visit` for each remaining header. If bytes follow that are no batch, returns why.
    pub(crate) fn for_each(mut self, mut visit: impl FnMut(&Header)) -> io::Result<Option<String>> {
        loop {
            match self.next_header()? {
                Scanned::Batch(_, header) => visit(&header),
                Scanned::End => return Ok(None),
                Scanned::Torn(why) => return Ok(Some(why)),
            }
        }
    }

    /// The position of the next batch.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Reads `len` bytes at `at`; fewer if the file ends early.
    fn bytes(&mut self, at: u64, len: usize) -> io::Result<&[u8]> {
        let ReadBuffer { bytes, position } = &mut self.buffer;
        if at < *position || at + len as u64 > *position + bytes.len() as u64 {
            let rest = usize::try_from(self.end - at).unwrap_or(usize::MAX);
            let wanted = self.chunk.max(len).min(rest);
            // The buffer mostly ends within a batch, whose beginning need not be read again.
            let passed = at.checked_sub(*position).and_then(|passed| usize::try_from(passed).ok());
            let passed = passed.map_or(bytes.len(), |passed| passed.min(bytes.len()));
            let kept = (bytes.len() - passed).min(wanted);
            bytes.copy_within(passed..passed + kept, 0);
            bytes.resize(wanted, 0);
            *position = at;
            let read = self.file.read_at(&mut bytes[kept..], at + kept as u64);
            bytes.truncate(kept + read.as_ref().map_or(0, |read| *read));
            read?;
        }
        let start = (at - *position) as usize;
        Ok(&bytes[start..bytes.len().min(start + len)])
    }

    /// The next batch by its header. Its checksum is not verified.
    pub(crate) fn next_header(&mut self) -> io::Result<Scanned> {
        let rest = self.end.saturating_sub(self.position);
        if rest == 0 {
            return Ok(Scanned::End);
        }
        if rest < HEADER_BYTES as u64 {
            return Ok(Scanned::Torn(format!("{rest} bytes are too few for a batch")));
        }
        let position = self.position;
        let header = match batch::parse(self.bytes(position, HEADER_BYTES)?) {
            Ok(header) => header,
            Err(why) => return Ok(Scanned::Torn(why)),
        };
        if header.size as u64 > rest {
            let why = format!("a batch of {} bytes has only {rest}", header.size);
            return Ok(Scanned::Torn(why));
        }
        self.position += header.size as u64;
        Ok(Scanned::Batch(position, header))
    }

    /// The next batch. A wrong checksum counts as torn.
    pub(crate) fn next_verified(&mut self) -> io::Result<Scanned> {
        let position = self.position;
        let (step, intact) = self.next_checked()?;
        if intact {
            return Ok(step);
        }
        self.position = position;
        Ok(Scanned::Torn("a checksum does not match".to_owned()))
    }

    /// The next batch, and whether its checksum is right.
    pub(crate) fn next_checked(&mut self) -> io::Result<(Scanned, bool)> {
        let step = self.next_header()?;
        let Scanned::Batch(position, header) = &step else { return Ok((step, true)) };
        let bytes = self.bytes(*position, header.size)?;
        let is_whole = bytes.len() == header.size;
        if Planted::TornTailKept.is_here() {
            return Ok((step, is_whole));
        }
        let intact = is_whole && batch::crc_matches(bytes);
        Ok((step, intact))
    }

    /// The bytes of the batch that was returned last.
    pub(crate) fn batch(&mut self, position: u64, header: &Header) -> io::Result<&[u8]> {
        self.bytes(position, header.size)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;

    use super::*;

    /// Each byte tells its position.
    #[derive(Default)]
    struct Numbered {
        read_bytes: AtomicUsize,
    }

    impl DiskFile for Numbered {
        fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
            buffer.iter_mut().zip(offset..).for_each(|(byte, at)| *byte = (at % 251) as u8);
            self.read_bytes.fetch_add(buffer.len(), Ordering::Relaxed);
            Ok(buffer.len())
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
            Ok(u64::MAX)
        }
    }

    #[test]
    fn a_scan_reads_each_byte_once() {
        for size in [1_000, WINDOW_BYTES * 2 / 3, WINDOW_BYTES + 1] {
            let file = Numbered::default();
            let total = size * 9;
            let mut scanner = Scanner::resume(&file, 0, total as u64, ReadBuffer::default());
            let starts = (0..total as u64).step_by(size);
            for at in starts {
                scanner.bytes(at, HEADER_BYTES).unwrap();
                let bytes = scanner.bytes(at, size).unwrap();
                assert!(bytes.iter().copied().eq((at..).take(size).map(|at| (at % 251) as u8)));
            }
            assert_eq!(file.read_bytes.load(Ordering::Relaxed), total, "batches of {size}");
            assert_eq!(scanner.bytes(1, 2).unwrap(), [1, 2]);
        }
    }
}
