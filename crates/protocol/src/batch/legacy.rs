//! Messages of magic 0 and 1, from before Kafka 0.11: read where an old log still holds them.
//!
//! A message is its own batch: offset, size, CRC-32, magic, attributes, a timestamp from magic 1
//! on, key and value. A compressed one holds other messages in its value. Their offsets are
//! absolute in magic 0. In magic 1 they are relative, and the wrapper has the offset of the last
//! one.

use std::borrow::Cow;

use millrace_model::{Offset, Sequence, Timestamp};

use super::header::LOG_OVERHEAD;
use super::{BatchError, MalformedRecords, Record, TimestampType, batches};
use crate::compression::{Compression, decompress_bounded, repaired_lz4};
use crate::{DecodeError, Reader};

const COMPRESSION_MASK: u8 = 0x07;
const LOG_APPEND_TIME: u8 = 0x08;
const CRC_BYTES: usize = 4;

/// One message as it stands in the log.
#[derive(Clone, Copy, Debug)]
struct Message<'a> {
    magic: i8,
    attributes: u8,
    record: Record<'a>,
}

/// The records of one message: itself, or those in its value.
#[derive(Clone, Debug)]
pub(super) struct LegacyRecords<'a> {
    /// The message itself, or the messages that its value decompressed to, in one buffer.
    bytes: Cow<'a, [u8]>,
    /// What to add to the offsets found there.
    offset_shift: i64,
    /// The wrapper's timestamp, if it is a log append time, which applies to all records.
    append_time: Option<Timestamp>,
}

/// Checks the checksum of one message.
pub(super) fn check(message: &[u8]) -> Result<(), BatchError> {
    let (stored, covered) = message
        .get(LOG_OVERHEAD..)
        .and_then(|counted| counted.split_first_chunk::<CRC_BYTES>())
        .ok_or(BatchError::Truncated)?;
    let stored = u32::from_be_bytes(*stored);
    let mut crc = flate2::Crc::new();
    crc.update(covered);
    let computed = crc.sum();
    if stored == computed { Ok(()) } else { Err(BatchError::CrcMismatch { stored, computed }) }
}

/// The timestamp of one message.
pub(super) fn timestamp(message: &[u8]) -> Result<Timestamp, BatchError> {
    Ok(parse(message)?.record.timestamp)
}

/// The origin of the timestamps of one message. Magic 0 has none, which counts as create time.
pub(super) fn timestamp_type(message: &[u8]) -> Result<TimestampType, BatchError> {
    let Message { magic, attributes, .. } = parse(message)?;
    let is_append_time = magic == 1 && attributes & LOG_APPEND_TIME != 0;
    Ok(if is_append_time { TimestampType::LogAppendTime } else { TimestampType::CreateTime })
}

/// The records of one message.
pub(super) fn records(message: &[u8], limit: usize) -> Result<LegacyRecords<'_>, BatchError> {
    let Message { magic, attributes, record: outer } = parse(message)?;
    let codec = Compression::from_id(attributes & COMPRESSION_MASK)?;
    if codec == Compression::None {
        return Ok(LegacyRecords { bytes: message.into(), offset_shift: 0, append_time: None });
    }
    let packed = outer.value.ok_or(MalformedRecords::InvalidSize)?;
    let inner = match codec {
        Compression::Lz4 if magic == 0 => decompress_bounded(codec, &repaired_lz4(packed), limit)?,
        _ => decompress_bounded(codec, packed, limit)?,
    };
    let last = last_inner_offset(&inner, magic)?;
    let offset_shift = if magic == 0 { 0 } else { outer.offset.get().wrapping_sub(last) };
    let append_time = (attributes & LOG_APPEND_TIME != 0).then_some(outer.timestamp);
    Ok(LegacyRecords { bytes: inner.into(), offset_shift, append_time })
}

/// Checks all inner messages; returns the offset of the last one.
fn last_inner_offset(inner: &[u8], magic: i8) -> Result<i64, BatchError> {
    let mut last = None;
    for message in batches(inner) {
        let parsed = parse(message?.bytes)?;
        if parsed.magic != magic {
            return Err(BatchError::InvalidRecords(MalformedRecords::InnerMagicMismatch));
        }
        if parsed.attributes & COMPRESSION_MASK != 0 {
            return Err(BatchError::InvalidRecords(MalformedRecords::NestedCompression));
        }
        last = Some(parsed.record.offset.get());
    }
    last.ok_or(BatchError::InvalidRecords(MalformedRecords::FewerThanDeclared))
}

impl LegacyRecords<'_> {
    /// The records in order; they were checked when they were decompressed.
    pub(super) fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        batches(&self.bytes).map_while(Result::ok).map_while(|batch| {
            let record = parse(batch.bytes).ok()?.record;
            let offset = Offset(record.offset.get().wrapping_add(self.offset_shift));
            let timestamp = self.append_time.unwrap_or(record.timestamp);
            Some(Record { offset, timestamp, ..record })
        })
    }
}

fn parse(bytes: &[u8]) -> Result<Message<'_>, BatchError> {
    read(&mut Reader::new(bytes), bytes.len()).map_err(|_| MalformedRecords::InvalidSize.into())
}

fn read<'a>(r: &mut Reader<'a>, size: usize) -> Result<Message<'a>, DecodeError> {
    let offset = Offset(r.i64()?);
    r.take(size_of::<i32>() + CRC_BYTES)?;
    let magic = r.i8()?;
    let attributes = r.i8()?.cast_unsigned();
    let timestamp = if magic == 0 { Timestamp::NONE } else { Timestamp(r.i64()?) };
    let key = r.byte_string(false)?;
    let value = r.byte_string(false)?;
    let sequence = Sequence::NONE;
    let record = Record { offset, timestamp, sequence, key, value, size, headers: &[] };
    Ok(Message { magic, attributes, record })
}
