//! What a leader checks of a batch before it appends it (Kafka classes `ProduceRequest`,
//! `UnifiedLog.analyzeAndValidateRecords` and `LogValidator`, for magic 2 without recompression).
//!
//! Kafka refuses in this order, so there are two steps: [`UnvalidatedBatch::of`] before the
//! partition is looked up, [`UnvalidatedBatch::validate`] with the rules of its topic. The types
//! make sure that a batch is checked once, and that no unchecked batch is appended.
//!
//! Two deviations. Data that cannot be decompressed is INVALID_RECORD, where Kafka answers
//! UNKNOWN_SERVER_ERROR. So are records whose offset deltas are not 0, 1, 2, ...: Kafka 4.3 answers
//! UNKNOWN_SERVER_ERROR if they are compressed, and otherwise stores them, so that two records of a
//! partition may have one offset.

mod records;

use std::fmt::Display;

use bytes::BytesMut;
use millrace_model::{ErrorCode, LeaderEpoch, Offset, Timestamp};

use self::records::check_records;
use super::header::{TimestampType, check_crc_of};
use super::{BatchError, BatchHeader, batches, rewritten, set_max_timestamp, stamp};
use crate::compression::Compression;

/// The first version of Produce that may carry zstd (KIP-110).
const FIRST_ZSTD_PRODUCE: i16 = 7;

/// Who wrote the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A client, by a Produce request of this version.
    Client {
        /// The version of the request.
        produce_version: i16,
    },
    /// The broker itself: markers and the records of coordinators.
    Coordinator,
}

/// The rules of a topic, and the time and place of the append.
#[derive(Clone, Copy)]
pub struct Rules<'a> {
    /// `topic-3`, for messages.
    pub partition: &'a dyn Display,
    /// `max.message.bytes`.
    pub max_message_bytes: usize,
    /// The largest record, decompressed and without its length field.
    pub max_record_bytes: usize,
    /// The most bytes that compressed records may unpack to, if that is less than their size allows anyway.
    pub max_unpacked_bytes: usize,
    /// Whether `cleanup.policy` has `compact`: every record needs a key.
    pub compacted: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// The time of the append.
    pub now: Timestamp,
}

/// One whole batch of magic 2 and nothing else. Its checksum and records were not checked yet.
#[derive(Debug)]
pub struct UnvalidatedBatch {
    bytes: BytesMut,
    header: BatchHeader,
    origin: Origin,
}

/// A batch that may be appended.
#[derive(Debug)]
pub struct ValidBatch {
    bytes: BytesMut,
    header: BatchHeader,
}

/// Why a batch may not be appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The code for the partition.
    pub code: ErrorCode,
    /// The message for the partition.
    pub message: String,
    /// The first hundred invalid records, if single records are at fault.
    pub records: Vec<RecordValidationError>,
    /// The first timestamp that is too far from the broker's clock.
    pub out_of_range: Option<OutOfRangeTimestamp>,
}

/// A timestamp that the topic's limits refuse. If it is the correct current time, the
/// broker's clock is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfRangeTimestamp {
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The broker's clock.
    pub now: Timestamp,
}

impl OutOfRangeTimestamp {
    /// The setting that refuses the timestamp.
    pub fn setting(&self) -> &'static str {
        if self.timestamp < self.now {
            "message.timestamp.before.max.ms"
        } else {
            "message.timestamp.after.max.ms"
        }
    }
}

/// An invalid record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordValidationError {
    /// The record's place in the batch.
    pub index: i32,
    /// The rule that the record breaks.
    pub message: String,
}

impl Refusal {
    /// A refusal of the batch as a whole.
    pub fn new(code: ErrorCode, message: String) -> Refusal {
        Refusal { code, message, records: Vec::new(), out_of_range: None }
    }

    fn invalid(message: String) -> Refusal {
        Refusal::new(ErrorCode::InvalidRecord, message)
    }
}

impl UnvalidatedBatch {
    /// The only batch in `bytes`. Bytes of a second, cut off batch are dropped, as in Kafka.
    ///
    /// # Errors
    /// With the answer that Kafka gives before it looks up the partition.
    pub fn of(mut bytes: BytesMut, origin: Origin) -> Result<UnvalidatedBatch, Refusal> {
        let version = match origin {
            Origin::Client { produce_version } => produce_version,
            Origin::Coordinator => i16::MAX,
        };
        let refuse = |code, what: &str| {
            let message = format!("Produce requests with version {version} {what}");
            Err(Refusal::new(code, message))
        };
        let mut found = batches(&bytes);
        let Some(first) = found.next().transpose().map_err(not_a_batch)? else {
            let what = "must have at least one record batch per partition";
            return refuse(ErrorCode::InvalidRecord, what);
        };
        if first.magic != 2 {
            let what = "are only allowed to contain record batches with magic version 2";
            return refuse(ErrorCode::InvalidRecord, what);
        }
        let header = first.header().map_err(not_a_batch)?;
        if version < FIRST_ZSTD_PRODUCE && header.compression() == Ok(Compression::Zstd) {
            let what = "are not allowed to use ZStandard compression";
            return refuse(ErrorCode::UnsupportedCompressionType, what);
        }
        if found.next().transpose().map_err(not_a_batch)?.is_some() {
            let what = "are only allowed to contain exactly one record batch per partition";
            return refuse(ErrorCode::InvalidRecord, what);
        }
        bytes.truncate(header.size);
        Ok(UnvalidatedBatch { bytes, header, origin })
    }

    /// The batch's header, as its producer wrote it.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The batch, as its producer wrote it.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Bytes of the batch.
    pub fn size(&self) -> usize {
        self.header.size
    }

    /// Checks the batch and all its records. The header gets the max timestamp in place: the
    /// largest of the records, or the time of the append.
    ///
    /// # Errors
    /// With Kafka's answer.
    pub fn validate(self, rules: &Rules<'_>) -> Result<ValidBatch, Refusal> {
        let UnvalidatedBatch { mut bytes, header, origin } = self;
        check_whole(&bytes, &header, origin, rules)?;
        check_header(&header, origin, rules)?;
        let largest = check_records(&bytes, &header, rules)?;
        let max_timestamp = match rules.timestamp_type {
            TimestampType::CreateTime => largest,
            TimestampType::LogAppendTime => rules.now,
        };
        if (header.timestamp_type(), header.max_timestamp) == (rules.timestamp_type, max_timestamp)
        {
            return Ok(ValidBatch { bytes, header });
        }
        set_max_timestamp(&mut bytes, rules.timestamp_type, max_timestamp);
        let header = BatchHeader::parse(&bytes).expect("it was parsed before");
        Ok(ValidBatch { bytes, header })
    }
}

impl ValidBatch {
    /// The batch's header, as it stands now.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The same batch with its records compressed by this codec at this level.
    ///
    /// # Errors
    /// If the records cannot be decompressed.
    pub fn packed(self, codec: Compression, level: Option<i32>) -> Result<ValidBatch, BatchError> {
        if self.header.compression() == Ok(codec) {
            return Ok(self);
        }
        let bytes = rewritten(&self.bytes, codec, level)?;
        let header = BatchHeader::parse(&bytes)?;
        Ok(ValidBatch { bytes, header })
    }

    /// The same batch for an append at `now`. Only a batch with the time of its append changes.
    pub fn appended_at(mut self, now: Timestamp) -> ValidBatch {
        if self.header.timestamp_type() == TimestampType::LogAppendTime {
            set_max_timestamp(&mut self.bytes, TimestampType::LogAppendTime, now);
            self.header = BatchHeader::parse(&self.bytes).expect("it was parsed before");
        }
        self
    }

    /// The bytes to append: the batch with its offset and the leader's epoch.
    pub fn stamped(mut self, base_offset: Offset, epoch: LeaderEpoch) -> BytesMut {
        stamp(&mut self.bytes, base_offset, epoch);
        self.bytes
    }
}

/// Kafka's messages, which do not name the partition yet (class `ByteBufferLogInputStream`).
fn not_a_batch(error: BatchError) -> Refusal {
    let message = match &error {
        BatchError::TooSmall(size) => {
            format!("Record size {size} is less than the minimum record overhead")
        }
        BatchError::InvalidMagic(magic) => format!("Invalid magic found in record: {magic}"),
        other => other.to_string(),
    };
    Refusal::new(error.code(), message)
}

fn refuse_corrupt(error: BatchError, rules: &Rules<'_>) -> Refusal {
    Refusal::new(error.code(), format!("{error} in topic partition {}", rules.partition))
}

/// Checks base offset, size and checksum.
fn check_whole(
    batch: &[u8],
    header: &BatchHeader,
    origin: Origin,
    rules: &Rules<'_>,
) -> Result<(), Refusal> {
    let size = batch.len();
    let max = rules.max_message_bytes;
    let partition = rules.partition;
    if origin != Origin::Coordinator && header.base_offset.get() != 0 {
        return Err(Refusal::invalid(format!(
            "The baseOffset of the record batch in the append to {partition} should be 0, but it \
             is {}",
            header.base_offset
        )));
    }
    if size > max {
        return Err(Refusal::new(
            ErrorCode::MessageTooLarge,
            format!(
                "The record batch size in the append to {partition} is {size} bytes which exceeds \
                 the maximum configured value of {max}."
            ),
        ));
    }
    check_crc_of(header, batch).map_err(|error| refuse_corrupt(error, rules))
}

/// Checks the header's numbers against each other, and the flags that a client may not set.
fn check_header(header: &BatchHeader, origin: Origin, rules: &Rules<'_>) -> Result<(), Refusal> {
    if origin == Origin::Coordinator {
        return Ok(());
    }
    let first = header.base_offset;
    let last = header.last_offset();
    let count = header.record_count;
    let producer = header.producer_id;
    let sequence = header.base_sequence;
    let from_offsets = i64::from(header.last_offset_delta) + 1;
    let fault = if from_offsets <= 0 {
        format!("Batch has an invalid offset range: [{first}, {last}]")
    } else if count <= 0 {
        format!("Invalid reported count for record batch: {count}")
    } else if from_offsets != i64::from(count) {
        format!("Inconsistent batch offset range [{first}, {last}] and count of records {count}")
    } else if header.is_control() {
        "Clients are not allowed to write control records".to_owned()
    } else if header.has_producer_id() && sequence.get() < 0 {
        format!("Invalid sequence number {sequence} in record batch with producerId {producer}")
    } else {
        return Ok(());
    };
    Err(Refusal::invalid(format!("{fault} in topic partition {}", rules.partition)))
}
