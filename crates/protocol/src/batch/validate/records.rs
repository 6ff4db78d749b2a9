//! The rules for single records.

use std::io::BufRead;
use std::ops::RangeInclusive;

use millrace_model::{ErrorCode, Timestamp};

use super::{OutOfRangeTimestamp, RecordValidationError, Refusal, Rules, refuse_corrupt};
use crate::batch::scan::{RecordScanner, ScanError, ScannedRecord};
use crate::batch::{BatchError, BatchHeader, HEADER_BYTES, TimestampType};
use crate::compression::{Compression, CompressionError, Unpacker, output_limit};

/// Invalid records that an answer names one by one; the others are only counted.
const MAX_NAMED_RECORDS: usize = 100;

/// Checks every record of a whole batch; returns the largest timestamp that consumers will read.
pub(super) fn check_records(
    batch: &[u8],
    header: &BatchHeader,
    rules: &Rules<'_>,
) -> Result<Timestamp, Refusal> {
    let body = &batch[HEADER_BYTES..];
    let limit = output_limit(body.len()).min(rules.max_unpacked_bytes);
    let each = rules.max_record_bytes;
    let codec = header.compression().map_err(|error| refuse_corrupt(error.into(), rules))?;
    let mut check = RecordsCheck::new(header, rules);
    let checked = match codec {
        Compression::None => check.run(RecordScanner::new(body, limit, each)),
        codec => Unpacker::new(codec, body)
            .map_err(ScanError::Codec)
            .and_then(|unpacker| check.run(RecordScanner::new(unpacker, limit, each))),
    };
    let largest = checked.map_err(|error| {
        let error = match error {
            ScanError::Malformed(malformed) => BatchError::InvalidRecords(malformed),
            ScanError::Codec(error) => CompressionError::corrupt(codec, error).into(),
            ScanError::TooLarge => CompressionError::TooLarge(limit).into(),
            ScanError::Oversized(record) => return Refusal::invalid(record.to_string()),
        };
        refuse_corrupt(error, rules)
    })?;
    check.faults.into_result().map(|()| largest)
}

/// The rules of a topic, ready for many records.
struct RecordsCheck<'a> {
    header: &'a BatchHeader,
    rules: &'a Rules<'a>,
    /// The timestamps that the topic allows.
    allowed: RangeInclusive<i64>,
    faults: Faults,
}

/// Which rule a record breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Offset,
    MissingKey,
    TimestampOutOfRange,
    ClaimsAppendTime,
}

impl<'a> RecordsCheck<'a> {
    fn new(header: &'a BatchHeader, rules: &'a Rules<'a>) -> RecordsCheck<'a> {
        let now = rules.now.get();
        let earliest = now.saturating_sub(rules.timestamp_before_max_ms);
        let latest = now.saturating_add(rules.timestamp_after_max_ms);
        RecordsCheck { header, rules, allowed: earliest..=latest, faults: Faults::default() }
    }

    fn run<R: BufRead>(&mut self, mut records: RecordScanner<R>) -> Result<Timestamp, ScanError> {
        let mut largest = Timestamp::NONE;
        for index in 0..self.header.record_count {
            let record = records.next()?;
            let base = self.header.base_timestamp.get();
            let timestamp = Timestamp(base.wrapping_add(record.timestamp_delta));
            largest = largest.max(timestamp);
            if let Some(fault) = self.fault_of(index, &record, timestamp) {
                self.add_fault(fault, index, record.offset_delta, timestamp);
            }
        }
        records.finish()?;
        Ok(largest)
    }

    #[inline]
    fn fault_of(&self, index: i32, record: &ScannedRecord, timestamp: Timestamp) -> Option<Fault> {
        if record.offset_delta != index {
            return Some(Fault::Offset);
        }
        if self.rules.compacted && !record.has_key {
            return Some(Fault::MissingKey);
        }
        if self.rules.timestamp_type == TimestampType::CreateTime && timestamp != Timestamp::NONE {
            let in_range = self.allowed.contains(&timestamp.get());
            return (!in_range).then_some(Fault::TimestampOutOfRange);
        }
        let claims_append_time = self.header.timestamp_type() == TimestampType::LogAppendTime;
        claims_append_time.then_some(Fault::ClaimsAppendTime)
    }

    #[cold]
    fn add_fault(&mut self, fault: Fault, index: i32, offset_delta: i32, timestamp: Timestamp) {
        let faults = &mut self.faults;
        faults.count += 1;
        faults.has_timestamp |=
            matches!(fault, Fault::TimestampOutOfRange | Fault::ClaimsAppendTime);
        if fault == Fault::TimestampOutOfRange && faults.out_of_range.is_none() {
            faults.out_of_range = Some(OutOfRangeTimestamp { timestamp, now: self.rules.now });
        }
        if faults.named.len() >= MAX_NAMED_RECORDS {
            return;
        }
        let partition = self.rules.partition;
        let offset = self.header.base_offset.get().wrapping_add(offset_delta.into());
        let message = match fault {
            Fault::Offset => format!(
                "Record {index} has offset {offset} where {} must be in topic partition \
                 {partition}",
                self.header.base_offset.get().wrapping_add(index.into()),
            ),
            Fault::MissingKey => format!(
                "Compacted topic cannot accept message without key in topic partition {partition}"
            ),
            Fault::TimestampOutOfRange => format!(
                "Timestamp {timestamp} of message with offset {offset} is out of range. The \
                 timestamp should be within [{}, {}]",
                self.allowed.start(),
                self.allowed.end(),
            ),
            Fault::ClaimsAppendTime => format!(
                "Invalid timestamp type in message with offset {offset}. Producer should not set \
                 timestamp type to LogAppendTime."
            ),
        };
        faults.named.push(RecordValidationError { index, message });
    }
}

/// Invalid records, of which not all are named.
#[derive(Default)]
struct Faults {
    count: usize,
    has_timestamp: bool,
    out_of_range: Option<OutOfRangeTimestamp>,
    named: Vec<RecordValidationError>,
}

impl Faults {
    fn into_result(self) -> Result<(), Refusal> {
        if self.count == 0 {
            return Ok(());
        }
        let (code, message) = if self.has_timestamp {
            let message = "One or more records have been rejected due to invalid timestamp";
            (ErrorCode::InvalidTimestamp, message.to_owned())
        } else {
            let shown: Vec<&str> = self.named.iter().take(3).map(|f| f.message.as_str()).collect();
            let message = format!(
                "One or more records have been rejected due to {} record errors in total, and only \
                 showing the first three errors at most: {shown:?}",
                self.count
            );
            (ErrorCode::InvalidRecord, message)
        };
        Err(Refusal { code, message, records: self.named, out_of_range: self.out_of_range })
    }
}
