//! Batches after compaction (Kafka method `MemoryRecords.filterTo`).
//!
//! Base offset, last offset, leader epoch, producer and sequence stay as they were: offsets, epochs
//! and the order of a producer's batches do not depend on compaction.

use bytes::BytesMut;
use millrace_model::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use super::builder::{batch_body, length_of, put_record};
use super::{BatchHeader, Record, TimestampType};
use crate::Writer;
use crate::compression::{Compression, CompressionError};

/// The batch of `header` reduced to `records`: at least one of its records, in order. `horizon` is
/// the time when its tombstones and markers may be deleted; it replaces the base timestamp.
///
/// # Errors
/// If the codec runs out of memory.
pub fn retained(
    header: &BatchHeader,
    records: &[Record<'_>],
    horizon: Option<Timestamp>,
) -> Result<BytesMut, CompressionError> {
    let first = records.first().map_or(Timestamp::NONE, |r| r.timestamp);
    let base_timestamp = horizon.unwrap_or(first);
    let mut body = Writer::new();
    let mut headers = Vec::new();
    for record in records {
        let offset_delta = record.offset.get() - header.base_offset.get();
        let timestamp_delta = record.timestamp.get().wrapping_sub(base_timestamp.get());
        let offset_delta = i32::try_from(offset_delta).expect("a record lies within its batch");
        headers.clear();
        headers.extend(record.headers());
        put_record(&mut body, timestamp_delta, offset_delta, record.key, record.value, &headers);
    }
    let body = batch_body(body, header.compression()?)?;
    let largest = records.iter().map(|record| record.timestamp).max();
    let max_timestamp = match header.timestamp_type() {
        TimestampType::CreateTime => largest.unwrap_or(Timestamp::NONE),
        TimestampType::LogAppendTime => header.max_timestamp,
    };
    let attributes = header.attributes_with_horizon(horizon.is_some());
    let record_count = length_of(records.len());
    let header = BatchHeader { attributes, base_timestamp, max_timestamp, record_count, ..*header };
    Ok(header.into_batch(&body))
}

/// The batch of `header` without any record. It keeps the producer's sequence and
/// the offsets (Kafka method `DefaultRecordBatch.writeEmptyHeader`).
pub fn emptied(header: &BatchHeader) -> BytesMut {
    let attributes = BatchHeader::attributes_of(
        Compression::None,
        header.timestamp_type(),
        header.is_transactional(),
        header.is_control(),
    );
    BatchHeader { attributes, base_timestamp: Timestamp::NONE, record_count: 0, ..*header }
        .into_batch(&[])
}

/// What a consumer that fetches at `from` can get in the place of the empty batch of `header`.
///
/// The stand-in ends where that batch ends. Its only record has neither key nor value and lies just
/// before `from`, so every client drops it. `None` if one batch cannot span so many offsets.
pub fn stand_in(header: &BatchHeader, from: Offset) -> Option<BytesMut> {
    let base_offset = Offset(from.get() - 1);
    let last_offset_delta = i32::try_from(header.last_offset().get() - base_offset.get()).ok()?;
    let mut body = Writer::new();
    put_record(&mut body, 0, 0, None, None, &[]);
    let header = BatchHeader {
        base_offset,
        attributes: 0,
        last_offset_delta,
        base_timestamp: header.max_timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: Sequence::NONE,
        record_count: 1,
        ..*header
    };
    Some(header.into_batch(&batch_body(body, Compression::None).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, BatchOptions, RecordHeader, RecordSet, check_crc};

    fn original(compression: Compression) -> BytesMut {
        let mut builder = BatchBuilder::new(BatchOptions {
            compression,
            base_offset: Offset(100),
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(1),
            base_sequence: Sequence(40),
            ..BatchOptions::default()
        });
        let header = RecordHeader { key: b"h", value: None };
        for n in 0..4u8 {
            let value = (n != 2).then_some(&b"value"[..]);
            let time = Timestamp(1_000 + i64::from(n) * 10);
            builder.push(time, Some(&[n]), value, &[header]);
        }
        builder.build().expect("it packs")
    }

    #[test]
    fn records_stay_what_they_were() {
        for compression in [Compression::None, Compression::Zstd] {
            for horizon in [None, Some(Timestamp(99_999))] {
                let before = original(compression);
                let header = BatchHeader::parse(&before).expect("it is whole");
                let all = RecordSet::of_batch(&before, 1 << 20).expect("it unpacks");
                let all: Vec<_> = all.iter().map(|r| r.expect("it is whole")).collect();
                let after = retained(&header, &all[1..3], horizon).expect("it packs");
                let checked = check_crc(&after).expect("the checksum is right");
                assert_eq!(checked.delete_horizon(), horizon);
                assert_eq!(checked.last_offset(), Offset(103));
                assert_eq!(checked.last_sequence(), Sequence(43));
                assert_eq!(checked.max_timestamp, Timestamp(1_020));
                let left = RecordSet::of_batch(&after, 1 << 20).expect("it unpacks");
                for (left, was) in left.iter().zip(&all[1..3]) {
                    let left = left.expect("it is whole");
                    assert_eq!((left.offset, left.timestamp), (was.offset, was.timestamp));
                    assert_eq!((left.key, left.value), (was.key, was.value));
                    assert_eq!(left.headers().count(), 1);
                }
                let empty = emptied(&checked);
                let empty = check_crc(&empty).expect("the checksum is right");
                assert_eq!((empty.record_count, empty.last_offset()), (0, Offset(103)));
                assert_eq!(empty.delete_horizon(), None);
            }
        }
    }
}
