//! Splitting a buffer into batches of any magic.

use std::borrow::Cow;

use millrace_model::{Offset, Timestamp};

use super::header::{HEADER_BYTES, LOG_OVERHEAD, MAGIC_AT};
use super::{
    BatchBuilder, BatchError, BatchHeader, BatchOptions, MalformedRecords, RecordSet, check_crc,
    legacy,
};
use crate::compression::output_limit;

/// Fewest bytes a size field may count: a message of magic 0 without key and value.
const MIN_COUNTED_BYTES: i32 = 14;

/// One whole batch in a buffer, of magic 0, 1 or 2. In magic 0 and 1 a message is a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawBatch<'a> {
    /// All its bytes.
    pub bytes: &'a [u8],
    /// The batch's format.
    pub magic: i8,
}

/// Iterates over the whole batches of a buffer; see [`batches`].
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    rest: &'a [u8],
}

/// The whole batches in `buffer`, in order. A batch that is cut off at the end is left out; an
/// impossible size or magic is an error, after which there is nothing more (Kafka class
/// `ByteBufferLogInputStream`).
pub fn batches(buffer: &[u8]) -> Batches<'_> {
    Batches { rest: buffer }
}

impl<'a> Batches<'a> {
    /// The unread bytes. After the last whole batch, they belong to a batch that is cut off.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    fn split(&mut self) -> Result<Option<RawBatch<'a>>, BatchError> {
        let Some(size) = self.rest.get(..LOG_OVERHEAD).and_then(<[u8]>::last_chunk) else {
            return Ok(None);
        };
        let size = i32::from_be_bytes(*size);
        if size < MIN_COUNTED_BYTES {
            return Err(BatchError::TooSmall(i64::from(size)));
        }
        let Some(magic) = self.rest.get(MAGIC_AT).map(|byte| byte.cast_signed()) else {
            return Ok(None);
        };
        if !(0..=2).contains(&magic) {
            return Err(BatchError::InvalidMagic(magic));
        }
        let bytes = self.rest.split_off(..LOG_OVERHEAD + size as usize);
        Ok(bytes.map(|bytes| RawBatch { bytes, magic }))
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<RawBatch<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.split().inspect_err(|_| self.rest = &[]).transpose()
    }
}

impl<'a> RawBatch<'a> {
    /// The header of a batch of magic 2.
    ///
    /// # Errors
    /// If the magic is not 2, or the size is below the header's.
    pub fn header(&self) -> Result<BatchHeader, BatchError> {
        BatchHeader::parse(self.bytes)
    }

    /// Whether the batch has no record, like a batch that compaction has emptied.
    #[inline]
    pub fn is_empty(&self) -> bool {
        // The number of records ends the header.
        self.magic == 2 && self.bytes.get(HEADER_BYTES - 4..HEADER_BYTES) == Some(&[0; 4])
    }

    /// Checks the batch's checksum and size (Kafka method `ensureValid`).
    ///
    /// # Errors
    /// If either is wrong.
    pub fn check(&self) -> Result<(), BatchError> {
        match self.magic {
            2 => check_crc(self.bytes).map(|_| ()),
            _ => legacy::check(self.bytes),
        }
    }

    /// The offset of the first record. For a compressed batch of magic 0 or 1, which does not store
    /// it, that of the last.
    pub fn base_offset(&self) -> Offset {
        let (offset, _) = self.bytes.split_first_chunk::<8>().expect("the batch is whole");
        Offset(i64::from_be_bytes(*offset))
    }

    /// The offset of the last record.
    ///
    /// # Errors
    /// If the header is broken.
    pub fn last_offset(&self) -> Result<Offset, BatchError> {
        match self.magic {
            2 => Ok(self.header()?.last_offset()),
            _ => Ok(self.base_offset()),
        }
    }

    /// The batch's largest timestamp; none in magic 0.
    ///
    /// # Errors
    /// If the header is broken.
    pub fn max_timestamp(&self) -> Result<Timestamp, BatchError> {
        match self.magic {
            2 => Ok(self.header()?.max_timestamp),
            _ => legacy::timestamp(self.bytes),
        }
    }

    /// The records, decompressed if need be into at most `limit` bytes.
    ///
    /// # Errors
    /// If they cannot be decompressed, or are of magic 0 or 1 and broken.
    pub fn records(&self, limit: usize) -> Result<RecordSet<'a>, BatchError> {
        match self.magic {
            2 => RecordSet::of_batch(self.bytes, limit),
            _ => legacy::records(self.bytes, limit).map(RecordSet::of_legacy),
        }
    }

    /// The batch itself. A message of magic 0 or 1 becomes an uncompressed batch of magic 2, whose records
    /// keep their offsets, timestamps, timestamp type, keys and values.
    ///
    /// # Errors
    /// If such a message is broken.
    pub fn in_current_format(&self) -> Result<Cow<'a, [u8]>, BatchError> {
        if self.magic == 2 {
            return Ok(Cow::Borrowed(self.bytes));
        }
        self.check()?;
        let records = self.records(output_limit(self.bytes.len()))?;
        let first = records.iter().next().ok_or(MalformedRecords::InvalidSize)??;
        let base_offset = first.offset;
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset,
            timestamp_type: legacy::timestamp_type(self.bytes)?,
            append_time: self.max_timestamp()?,
            ..BatchOptions::default()
        });
        for record in records.iter() {
            let record = record?;
            let delta = i32::try_from(record.offset.get().wrapping_sub(base_offset.get()));
            let delta = delta.map_err(|_| MalformedRecords::InvalidSize)?;
            builder.push_at(delta, record.timestamp, record.key, record.value, &[]);
        }
        Ok(Cow::Owned(builder.build()?.into()))
    }
}
