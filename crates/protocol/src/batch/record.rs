//! The records of a batch.

use std::borrow::Cow;

use millrace_model::{Offset, Sequence, Timestamp};

use super::header::sequence_at;
use super::legacy::LegacyRecords;
use super::{BatchError, BatchHeader, HEADER_BYTES, MalformedRecords, TimestampType};
use crate::compression::{Compression, decompress_bounded};
use crate::{DecodeError, Reader};

/// One record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The record's place in the log.
    pub offset: Offset,
    /// When the record was made or appended; none in magic 0.
    pub timestamp: Timestamp,
    /// The record's sequence, if the producer is idempotent.
    pub sequence: Sequence,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value; none is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// Bytes the record takes in the batch, its length field included.
    pub size: usize,
    /// The encoded headers, already checked, without their count.
    pub(super) headers: &'a [u8],
}

/// One header of a record (KIP-82).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    /// The header's key: UTF-8 if the producer keeps to the rules.
    pub key: &'a [u8],
    /// The header's value.
    pub value: Option<&'a [u8]>,
}

/// The records of one batch, decompressed.
#[derive(Clone, Debug)]
pub struct RecordSet<'a>(Kind<'a>);

#[derive(Clone, Debug)]
enum Kind<'a> {
    Current { header: BatchHeader, body: Cow<'a, [u8]> },
    Legacy(LegacyRecords<'a>),
}

impl<'a> RecordSet<'a> {
    /// The records of one whole batch of magic 2, decompressed if need be into at most `limit`
    /// bytes.
    ///
    /// # Errors
    /// If the batch is cut off, its header broken, or the data cannot be decompressed.
    pub fn of_batch(batch: &'a [u8], limit: usize) -> Result<RecordSet<'a>, BatchError> {
        let header = BatchHeader::parse(batch)?;
        if header.record_count < 0 {
            return Err(MalformedRecords::NegativeCount(header.record_count).into());
        }
        let body = batch.get(HEADER_BYTES..header.size).ok_or(BatchError::Truncated)?;
        // A batch that compaction emptied has no body, not even the codec's framing.
        let body = match header.compression()? {
            Compression::None => Cow::Borrowed(body),
            _ if body.is_empty() => Cow::Borrowed(body),
            codec => Cow::Owned(decompress_bounded(codec, body, limit)?),
        };
        Ok(RecordSet(Kind::Current { header, body }))
    }

    /// The decompressed bytes of the records of a batch of magic 2.
    pub(super) fn into_body(self) -> Vec<u8> {
        match self.0 {
            Kind::Current { body, .. } => body.into_owned(),
            Kind::Legacy(_) => Vec::new(),
        }
    }

    pub(super) fn of_legacy(records: LegacyRecords<'a>) -> RecordSet<'a> {
        RecordSet(Kind::Legacy(records))
    }

    /// The records in order. After an error there is nothing more. If bytes follow the last record,
    /// an error replaces that record, as in Kafka.
    pub fn iter(&self) -> impl Iterator<Item = Result<Record<'_>, BatchError>> {
        let (mut current, mut legacy) = match &self.0 {
            Kind::Current { header, body } => (Some(CurrentIter::new(header, body)), None),
            Kind::Legacy(records) => (None, Some(records.iter())),
        };
        std::iter::from_fn(move || match (&mut current, &mut legacy) {
            (Some(records), _) => records.next(),
            (None, Some(records)) => records.next().map(Ok),
            (None, None) => None,
        })
    }
}

/// Walks the records of a batch of magic 2.
pub(super) struct CurrentIter<'a> {
    header: BatchHeader,
    reader: Reader<'a>,
    left: i32,
}

impl<'a> CurrentIter<'a> {
    pub(super) fn new(header: &BatchHeader, body: &'a [u8]) -> CurrentIter<'a> {
        CurrentIter { header: *header, reader: Reader::new(body), left: header.record_count }
    }

    pub(super) fn read(&mut self) -> Result<Record<'a>, MalformedRecords> {
        if self.reader.remaining() == 0 {
            return Err(MalformedRecords::FewerThanDeclared);
        }
        self.left -= 1;
        let before = self.reader.remaining();
        let body = byte_string(&mut self.reader)?.ok_or(MalformedRecords::InvalidSize)?;
        let size = before - self.reader.remaining();
        let record = self.parse(body, size)?;
        if self.left == 0 && self.reader.remaining() > 0 {
            return Err(MalformedRecords::MoreThanDeclared);
        }
        Ok(record)
    }

    fn parse(&self, body: &'a [u8], size: usize) -> Result<Record<'a>, MalformedRecords> {
        let wrong = |_: DecodeError| MalformedRecords::InvalidSize;
        let mut r = Reader::new(body);
        // The record's own attributes mean nothing yet.
        r.i8().map_err(wrong)?;
        let timestamp_delta = r.varlong().map_err(wrong)?;
        let offset_delta = r.varint().map_err(wrong)?;
        let key = byte_string(&mut r)?;
        let value = byte_string(&mut r)?;
        let count = r.varint().map_err(wrong)?;
        let header_count = u32::try_from(count).map_err(|_| MalformedRecords::InvalidHeader)?;
        if header_count as usize > r.remaining() {
            return Err(MalformedRecords::InvalidHeader);
        }
        let mut ahead = r;
        let headers = r.rest();
        for _ in 0..header_count {
            read_header(&mut ahead)?;
        }
        ahead.finish().map_err(wrong)?;
        let header = &self.header;
        let timestamp = match header.timestamp_type() {
            TimestampType::LogAppendTime => header.max_timestamp,
            TimestampType::CreateTime => {
                Timestamp(header.base_timestamp.get().wrapping_add(timestamp_delta))
            }
        };
        let sequence = if header.base_sequence.get() < 0 {
            Sequence::NONE
        } else {
            sequence_at(header.base_sequence, offset_delta)
        };
        let offset = Offset(header.base_offset.get().wrapping_add(offset_delta.into()));
        Ok(Record { offset, timestamp, sequence, key, value, size, headers })
    }
}

impl<'a> Iterator for CurrentIter<'a> {
    type Item = Result<Record<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let record = (self.left > 0).then(|| self.read())?;
        Some(record.inspect_err(|_| self.left = 0).map_err(BatchError::InvalidRecords))
    }
}

/// A byte string as records hold it; below zero is null.
fn byte_string<'a>(r: &mut Reader<'a>) -> Result<Option<&'a [u8]>, MalformedRecords> {
    let length = r.varint().map_err(|_| MalformedRecords::InvalidSize)?;
    let bytes = usize::try_from(length).ok().map(|length| r.take(length));
    bytes.transpose().map_err(|_| MalformedRecords::InvalidSize)
}

fn read_header<'a>(r: &mut Reader<'a>) -> Result<RecordHeader<'a>, MalformedRecords> {
    let key = byte_string(r)?.ok_or(MalformedRecords::InvalidHeader)?;
    Ok(RecordHeader { key, value: byte_string(r)? })
}

impl<'a> Record<'a> {
    /// The headers, in order; keys may repeat.
    pub fn headers(&self) -> impl Iterator<Item = RecordHeader<'a>> + use<'a> {
        let mut reader = Reader::new(self.headers);
        std::iter::from_fn(move || read_header(&mut reader).ok())
    }
}
