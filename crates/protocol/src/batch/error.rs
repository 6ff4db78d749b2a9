//! Errors in batches.

use millrace_model::ErrorCode;

use crate::compression::CompressionError;

/// Why bytes are not a valid batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("the batch is cut off")]
    Truncated,
    /// The size field is below the smallest batch of its magic.
    #[error("record batch of {0} bytes is smaller than its header")]
    TooSmall(i64),
    /// The format is unknown, or not allowed here.
    #[error("found record batch with magic {0}")]
    InvalidMagic(i8),
    /// The bytes were changed.
    #[error("record is corrupt (stored crc = {stored}, computed crc = {computed})")]
    CrcMismatch {
        /// The checksum in the header.
        stored: u32,
        /// The checksum of the bytes.
        computed: u32,
    },
    /// The records cannot be decompressed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// The records contradict the header or their own lengths.
    #[error(transparent)]
    InvalidRecords(#[from] MalformedRecords),
}

/// Why records cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedRecords {
    /// A record count below zero.
    #[error("found invalid record count {0} in magic v2 batch")]
    NegativeCount(i32),
    /// Fewer bytes than the count of records needs.
    #[error("incorrect declared batch size, premature EOF reached")]
    FewerThanDeclared,
    /// Bytes behind the last record.
    #[error("incorrect declared batch size, records still remaining in file")]
    MoreThanDeclared,
    /// A record is longer than the rest of the batch, or its lengths do not add up.
    #[error("invalid record size")]
    InvalidSize,
    /// A header without a key, or a negative number of headers.
    #[error("found invalid record header")]
    InvalidHeader,
    /// A compressed message inside a compressed message.
    #[error("inner records are not allowed to be compressed")]
    NestedCompression,
    /// An inner message of another magic than its wrapper.
    #[error("inner record magic does not match outer magic")]
    InnerMagicMismatch,
}

/// A record that is larger than `max.decompressed.message.bytes`; the message is Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid record size: {size} exceeds the configured maximum record size of {limit}.")]
pub struct OversizedRecord {
    /// Bytes of the decompressed record, without its length field.
    pub size: usize,
    /// The most bytes allowed.
    pub limit: usize,
}

impl BatchError {
    /// The code Kafka gives for it.
    ///
    /// For data that cannot be decompressed, Kafka has no specific code. INVALID_RECORD keeps the
    /// producer from retrying.
    pub fn code(&self) -> ErrorCode {
        match self {
            BatchError::Truncated
            | BatchError::TooSmall(_)
            | BatchError::InvalidMagic(_)
            | BatchError::CrcMismatch { .. } => ErrorCode::CorruptMessage,
            BatchError::Compression(CompressionError::Unknown(_)) => {
                ErrorCode::UnsupportedCompressionType
            }
            BatchError::Compression(_) | BatchError::InvalidRecords(_) => ErrorCode::InvalidRecord,
        }
    }
}
