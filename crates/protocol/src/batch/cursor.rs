//! Reads the records of one batch over a longer time, with only a part of them decompressed.

use std::io::{self, Read};

use bytes::{Buf, Bytes};
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;

use super::record::CurrentIter;
use super::{BatchError, BatchHeader, HEADER_BYTES, MalformedRecords, Record};
use crate::Reader;
use crate::compression::{Compression, CompressionError, Unpacker};
use crate::reader::VARINT_BYTES;

/// A place in a batch of magic 2. It keeps no state of the codec, which may be larger than the records.
pub struct RecordCursor {
    /// Its `record_count` is the number of records that are left.
    header: BatchHeader,
    codec: Compression,
    packed: Bytes,
    /// The next bytes of the records.
    window: Bytes,
    /// The decompressed bytes before `window`.
    passed: usize,
    /// Whether `window` reaches to the end of the batch.
    is_last_window: bool,
}

/// What is at a cursor.
pub enum Step<'a> {
    /// The next record. [`RecordCursor::pass`] moves behind it.
    Record(Record<'a>),
    /// [`RecordCursor::unpack`] must bring at least so many bytes first.
    Lacks(usize),
}

impl RecordCursor {
    /// A cursor at the first record of a whole batch.
    ///
    /// # Errors
    /// If the batch is cut off, or its header is broken.
    pub fn new(batch: &Bytes) -> Result<RecordCursor, BatchError> {
        let header = BatchHeader::parse(batch)?;
        if header.record_count < 0 {
            return Err(MalformedRecords::NegativeCount(header.record_count).into());
        }
        batch.get(HEADER_BYTES..header.size).ok_or(BatchError::Truncated)?;
        let packed = batch.slice(HEADER_BYTES..header.size);
        let codec = header.compression()?;
        let is_plain = codec == Compression::None;
        let window = if is_plain { packed.clone() } else { Bytes::new() };
        Ok(RecordCursor { header, codec, packed, window, passed: 0, is_last_window: is_plain })
    }

    /// The batch's header, whose `record_count` says how many records are left.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The decompressed bytes of the records that were passed.
    pub fn passed_bytes(&self) -> usize {
        self.passed
    }

    /// What is at the cursor, which must not be at the end.
    ///
    /// # Errors
    /// If the record is malformed. The cursor stays on it.
    pub fn peek(&self) -> Result<Step<'_>, BatchError> {
        let prefix = VARINT_BYTES as usize;
        if !self.is_last_window {
            let length = Reader::new(&self.window).varint().unwrap_or(0);
            let needed = prefix + usize::try_from(length).unwrap_or(0);
            if self.window.len() < needed {
                return Ok(Step::Lacks(needed));
            }
        }
        Ok(Step::Record(CurrentIter::new(&self.header, &self.window).read()?))
    }

    /// Moves behind the record that [`RecordCursor::peek`] gave, whose `size` this is.
    pub fn pass(&mut self, size: usize) {
        self.window.advance(size);
        self.passed += size;
        self.header.record_count -= 1;
    }

    /// Frees the decompressed bytes of a cursor that lacks further ones.
    pub fn drop_window(&mut self) {
        // The length of the next record stays known.
        let kept = self.window.len().min(VARINT_BYTES as usize);
        self.window = Bytes::copy_from_slice(&self.window[..kept]);
    }

    /// Decompresses at most `most` bytes from the cursor on, in place of those that it has. Returns the
    /// memory that they take. It begins at the start of the batch, so a few large calls are much cheaper
    /// than many small ones.
    ///
    /// # Errors
    /// If the data are corrupt, or larger than any batch may be.
    pub fn unpack(&mut self, most: usize) -> Result<usize, BatchError> {
        self.drop_window();
        let allowed = MAX_DECOMPRESSED_BATCH_BYTES.saturating_sub(self.passed);
        let wanted = most.min(allowed + 1);
        let mut window = Vec::new();
        let unpacked = Unpacker::new(self.codec, &self.packed).and_then(|mut unpacker| {
            io::copy(&mut unpacker.by_ref().take(self.passed as u64), &mut io::sink())?;
            unpacker.take(wanted as u64).read_to_end(&mut window)
        });
        let size = unpacked.map_err(|error| CompressionError::corrupt(self.codec, error))?;
        if size > allowed {
            return Err(CompressionError::TooLarge(MAX_DECOMPRESSED_BATCH_BYTES).into());
        }
        self.is_last_window = size < wanted;
        self.window = window.into_boxed_slice().into();
        Ok(size)
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::Timestamp;

    use super::*;
    use crate::batch::BatchBuilder;

    #[test]
    fn windows_of_any_size_give_the_same_records() {
        let values = Vec::from_iter((0..200).map(|n: usize| vec![n as u8; n * n % 301]));
        for codec in (0..5).map(|id| Compression::from_id(id).unwrap()) {
            let mut builder = BatchBuilder::compressed(codec);
            values.iter().for_each(|value| builder.push(Timestamp(1), None, Some(value), &[]));
            let batch = builder.build().unwrap().freeze();
            for window in [1, 64, 1000, usize::MAX] {
                let mut cursor = RecordCursor::new(&batch).unwrap();
                let mut seen = Vec::new();
                while cursor.header().record_count > 0 {
                    match cursor.peek().unwrap() {
                        Step::Lacks(least) => {
                            let most = least.max(window);
                            assert!(cursor.unpack(most).unwrap() <= most);
                        }
                        Step::Record(record) => {
                            assert_eq!(record.offset.get(), seen.len() as i64);
                            seen.push(record.value.unwrap().to_vec());
                            cursor.pass(record.size);
                        }
                    }
                }
                assert_eq!(seen, values, "{codec:?} in windows of {window}");
            }
        }
    }
}
