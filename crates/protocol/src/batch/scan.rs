//! Scans records without keeping them, for checks that need neither keys nor values.
//!
//! [`super::RecordSet`] and Kafka's `DefaultRecord` can read every record that a scan accepts.

use std::io::{self, BufRead};

use super::{BatchHeader, HEADER_BYTES, MalformedRecords, OversizedRecord};
use crate::compression::{Compression, Unpacker, output_limit};
use crate::reader::{VARINT_BYTES, VARLONG_BYTES, unzigzag};

/// Checks the size of each record of a whole compressed batch, without holding a record in memory.
/// Other faults are left to the code that reads the records.
///
/// # Errors
/// With the first record of more than `max_record_bytes`.
pub fn check_record_sizes(
    batch: &[u8],
    header: &BatchHeader,
    max_record_bytes: usize,
) -> Result<(), OversizedRecord> {
    let body = &batch[HEADER_BYTES..];
    let limit = output_limit(body.len());
    let codec = match header.compression() {
        Ok(codec) if codec != Compression::None && max_record_bytes < limit => codec,
        _ => return Ok(()),
    };
    let Ok(unpacker) = Unpacker::new(codec, body) else { return Ok(()) };
    let mut records = RecordScanner::new(unpacker, limit, max_record_bytes);
    match (0..header.record_count).try_for_each(|_| records.next().map(drop)) {
        Err(ScanError::Oversized(record)) => Err(record),
        _ => Ok(()),
    }
}

/// The fields of a record that validation needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScannedRecord {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub has_key: bool,
}

/// Why a scan cannot go on.
#[derive(Debug, thiserror::Error)]
pub(super) enum ScanError {
    #[error(transparent)]
    Malformed(#[from] MalformedRecords),
    #[error("cannot decompress the records: {0}")]
    Codec(#[from] io::Error),
    #[error("the records exceed the size limit")]
    TooLarge,
    #[error(transparent)]
    Oversized(#[from] OversizedRecord),
}

/// Reads records from `source`, which may still be compressed.
///
/// Every produced record passes here. All steps are inlined, so that the state stays in registers.
pub(super) struct RecordScanner<R> {
    source: R,
    /// Bytes that further records may take.
    allowance: usize,
    max_record_bytes: usize,
    /// Bytes of the current record that were not read yet.
    left: usize,
}

impl<R: BufRead> RecordScanner<R> {
    /// A scan of records that take at most `limit` bytes unpacked, and `max_record_bytes` each.
    pub(super) fn new(source: R, limit: usize, max_record_bytes: usize) -> RecordScanner<R> {
        RecordScanner { source, allowance: limit, max_record_bytes, left: 0 }
    }

    /// The next record, which must be there.
    #[inline(always)]
    pub(super) fn next(&mut self) -> Result<ScannedRecord, ScanError> {
        // The length field does not count itself.
        self.left = VARINT_BYTES as usize;
        let length = self.varint()?;
        self.left = usize::try_from(length).map_err(|_| MalformedRecords::InvalidSize)?;
        self.allowance = self.allowance.checked_sub(self.left).ok_or(ScanError::TooLarge)?;
        if self.left > self.max_record_bytes {
            return Err(OversizedRecord { size: self.left, limit: self.max_record_bytes }.into());
        }
        // The record's own attributes mean nothing yet.
        self.byte()?;
        let timestamp_delta = unzigzag(self.unsigned(VARLONG_BYTES)?);
        let offset_delta = self.varint()?;
        let has_key = self.skip_byte_string()?;
        self.skip_byte_string()?;
        self.skip_headers()?;
        if self.left > 0 {
            return Err(MalformedRecords::InvalidSize.into());
        }
        Ok(ScannedRecord { timestamp_delta, offset_delta, has_key })
    }

    /// Fails if bytes follow the last record, or the codec finds an error at the end.
    pub(super) fn finish(mut self) -> Result<(), ScanError> {
        match self.source.fill_buf()? {
            [] => Ok(()),
            _ => Err(MalformedRecords::MoreThanDeclared.into()),
        }
    }

    #[inline(always)]
    fn skip_headers(&mut self) -> Result<(), ScanError> {
        let count = self.varint()?;
        // A header takes two bytes or more.
        if usize::try_from(count).is_ok_and(|count| count <= self.left / 2) {
            for _ in 0..count {
                if !self.skip_byte_string()? {
                    return Err(MalformedRecords::InvalidHeader.into());
                }
                self.skip_byte_string()?;
            }
            return Ok(());
        }
        Err(MalformedRecords::InvalidHeader.into())
    }

    /// Skips a byte string; false if it is null.
    #[inline(always)]
    fn skip_byte_string(&mut self) -> Result<bool, ScanError> {
        let Ok(mut length) = usize::try_from(self.varint()?) else {
            return Ok(false);
        };
        self.left = self.left.checked_sub(length).ok_or(MalformedRecords::InvalidSize)?;
        while length > 0 {
            let skipped = self.source.fill_buf()?.len().min(length);
            if skipped == 0 {
                return Err(MalformedRecords::FewerThanDeclared.into());
            }
            self.source.consume(skipped);
            length -= skipped;
        }
        Ok(true)
    }

    #[inline(always)]
    fn byte(&mut self) -> Result<u8, ScanError> {
        self.left = self.left.checked_sub(1).ok_or(MalformedRecords::InvalidSize)?;
        let byte = self.source.fill_buf()?.first();
        let byte = *byte.ok_or(MalformedRecords::FewerThanDeclared)?;
        self.source.consume(1);
        Ok(byte)
    }

    /// A varint of at most `max_bytes`, before zigzag.
    #[inline(always)]
    fn unsigned(&mut self, max_bytes: u32) -> Result<u64, ScanError> {
        let mut value = 0;
        for place in 0..max_bytes {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(MalformedRecords::InvalidSize.into())
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<i32, ScanError> {
        // Kafka drops the bits of a varint that do not fit in 32.
        Ok(unzigzag(self.unsigned(VARINT_BYTES)? & u64::from(u32::MAX)) as i32)
    }
}
