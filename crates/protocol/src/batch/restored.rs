//! Batches that come from a backup or from the source of a mirror, and keep their offsets and timestamps.
//!
//! They travel in a Produce request whose `acks` is [`ACKS`]. A broker without this extension
//! refuses that value, so it never appends them at other offsets. The first batch must begin at the
//! log end, and each further batch where the previous one ends. [`filler`] spans the gaps.

use bytes::BytesMut;
use millrace_model::{
    ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp,
};

use super::header::{TRANSACTIONAL, write_crc};
use super::{
    BatchBuilder, BatchError, BatchHeader, BatchOptions, ControlType, HEADER_BYTES, RecordSet,
    Refusal, check_crc, stamp,
};
use crate::compression::output_limit;

/// The `acks` of a request with restored batches. The answer waits as for acks=all.
pub const ACKS: i16 = -0x4d52;

/// Like [`ACKS`], for a topic that is a mirror. Each topic takes only one of the two (MIRROR-3).
pub const MIRROR_ACKS: i16 = -0x4d53;

/// The empty tagged field of a Produce response by which a broker shows that it knows the request's
/// [`ACKS`] or [`MIRROR_ACKS`].
pub const RESPONSE_TAG: u32 = 0x4d52;

/// The most offsets that one request adds to a partition. A log needs a segment for every 2^31.
pub const MAX_SPAN: i64 = 1 << 36;

/// Restored transactions have producer ids from here on. The ids of living producers are lower.
pub const FIRST_PRODUCER_ID: i64 = 1 << 62;

/// The producer id of a [`loss_marker`].
const LOSS_PRODUCER_ID: ProducerId = ProducerId(i64::MAX);

/// At least one checked batch, without gaps between them.
#[derive(Debug)]
pub struct RestoredBatches {
    bytes: BytesMut,
    first: Offset,
    record_count: i32,
}

impl RestoredBatches {
    /// Checks checksums, offsets, producer ids and the structure of all records. The limits of a
    /// topic do not apply: the batches met those of their time.
    ///
    /// # Errors
    /// INVALID_RECORD, with the offset of the first batch at fault.
    pub fn validate(bytes: BytesMut) -> Result<RestoredBatches, Refusal> {
        let first = BatchHeader::parse(&bytes).map_or(Offset::ZERO, |header| header.base_offset);
        let mut at = 0;
        let mut next = first;
        let mut record_count = 0;
        loop {
            let header = check(&bytes[at..], first, next).map_err(|why| {
                let message = format!("cannot restore the batch at offset {next}: {why}");
                Refusal::new(ErrorCode::InvalidRecord, message)
            })?;
            at += header.size;
            next = header.next_offset();
            record_count = header.record_count.saturating_add(record_count);
            if at == bytes.len() {
                return Ok(RestoredBatches { bytes, first, record_count });
            }
        }
    }

    /// Where the log must end.
    pub fn first_offset(&self) -> Offset {
        self.first
    }

    /// How many records the batches have.
    pub fn record_count(&self) -> i32 {
        self.record_count
    }

    /// The bytes to append, with the leader's epoch in each batch.
    pub fn stamped(mut self, epoch: LeaderEpoch) -> BytesMut {
        let mut at = 0;
        while let Ok(header) = BatchHeader::parse(&self.bytes[at..]) {
            stamp(&mut self.bytes[at..], header.base_offset, epoch);
            at += header.size;
        }
        self.bytes
    }
}

/// Checks the batch at the beginning of `bytes`, which must begin at `next`.
fn check(bytes: &[u8], first: Offset, mut next: Offset) -> Result<BatchHeader, String> {
    let text = |error: BatchError| error.to_string();
    let header = check_crc(bytes).map_err(text)?;
    if header.base_offset != next {
        return Err(format!("it begins at offset {}", header.base_offset));
    }
    if !(0..i64::MAX / 2).contains(&next.get())
        || !(0..i32::MAX).contains(&header.last_offset_delta)
        || header.next_offset().get() - first.get() > MAX_SPAN
    {
        return Err("its offsets are out of range".to_owned());
    }
    let is_detached = if header.is_transactional() {
        header.producer_id.get() >= FIRST_PRODUCER_ID
    } else {
        !header.has_producer_id() && !header.is_control()
    };
    if !is_detached {
        return Err(format!("it may not have the producer id {}", header.producer_id));
    }
    let limit = output_limit(header.size - HEADER_BYTES);
    for record in RecordSet::of_batch(bytes, limit).map_err(text)?.iter() {
        let offset = record.map_err(text)?.offset;
        if !(next..header.next_offset()).contains(&offset) {
            return Err(format!("its record at offset {offset} is out of order"));
        }
        next = offset.next();
    }
    Ok(header)
}

/// The whole batch of `header`, without a tie to a producer of any cluster. A transaction keeps an
/// id, by which consumers find its marker.
pub fn detached(header: &BatchHeader, batch: &[u8]) -> BytesMut {
    let mut header = *header;
    if header.is_transactional() {
        header.producer_id = ProducerId(header.producer_id.get() | FIRST_PRODUCER_ID);
    } else {
        header.producer_id = ProducerId::NONE;
        header.producer_epoch = ProducerEpoch::NONE;
        header.base_sequence = Sequence::NONE;
    }
    header.into_batch(&batch[HEADER_BYTES..])
}

/// Adds the whole batch of `header` to `out`, without its producer and outside of any transaction.
pub fn put_plain(out: &mut BytesMut, header: &BatchHeader, batch: &[u8]) {
    let plain = BatchHeader {
        attributes: header.attributes & !TRANSACTIONAL,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: Sequence::NONE,
        ..*header
    };
    let start = out.len();
    out.extend_from_slice(&plain.to_bytes());
    out.extend_from_slice(&batch[HEADER_BYTES..]);
    if plain != *header {
        write_crc(&mut out[start..]);
    }
}

/// A [`detached`] marker that aborts the transaction of this producer, if it has one.
pub fn abort_marker(
    base_offset: Offset,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    time: Timestamp,
) -> BytesMut {
    let mut marker = BatchBuilder::new(BatchOptions {
        base_offset,
        producer_id: ProducerId(producer_id.get() | FIRST_PRODUCER_ID),
        producer_epoch,
        transactional: true,
        control: true,
        ..BatchOptions::default()
    });
    // The value is version 0 of Kafka's `EndTxnMarker`, with coordinator epoch 0.
    marker.push(time, Some(&ControlType::Abort.key()), Some(&[0; 6]), &[]);
    marker.build().expect("only compression can fail")
}

/// Which part of its log a leader has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostPart {
    /// Records between two segments.
    Middle = 0,
    /// The last records.
    End = 1,
}

/// The marker that a leader appends when it continues without lost records. Consumers skip it like any
/// transaction marker. It tells replicas, backups and mirrors of the loss.
pub fn loss_marker(offset: Offset, part: LostPart, time: Timestamp) -> BytesMut {
    abort_marker(offset, LOSS_PRODUCER_ID, ProducerEpoch(part as i16), time)
}

/// What was lost, if this batch is a [`loss_marker`].
pub fn lost_part(header: &BatchHeader) -> Option<LostPart> {
    let is_end = header.producer_epoch == ProducerEpoch(LostPart::End as i16);
    let part = if is_end { LostPart::End } else { LostPart::Middle };
    (header.producer_id == LOSS_PRODUCER_ID && header.is_control()).then_some(part)
}

/// Whether [`filler`] made this batch.
pub fn is_filler(header: &BatchHeader) -> bool {
    let own = filler(header.base_offset, header.next_offset());
    BatchHeader::parse(&own).is_ok_and(|own| own.crc == header.crc)
}

/// Batches without records that take the offsets from `from` up to, but without, `to`. Consumers
/// skip them like the batches that compaction has emptied.
pub fn filler(mut from: Offset, to: Offset) -> BytesMut {
    let mut bytes = BytesMut::new();
    while from < to {
        let header = BatchHeader {
            base_offset: from,
            size: HEADER_BYTES,
            leader_epoch: LeaderEpoch::NONE,
            crc: 0,
            attributes: 0,
            last_offset_delta: i32::try_from(to.get() - from.get()).unwrap_or(i32::MAX) - 1,
            base_timestamp: Timestamp::NONE,
            max_timestamp: Timestamp::NONE,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: Sequence::NONE,
            record_count: 0,
        };
        from = header.next_offset();
        bytes.extend_from_slice(&header.into_batch(&[]));
    }
    bytes
}
