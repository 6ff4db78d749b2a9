//! Record batches: how Kafka keeps records on the wire and on disk, byte for byte the same.
//!
//! A batch of magic 2 (KIP-98) is a header of 61 bytes and records, compressed or not. Its checksum
//! begins at the attributes, so base offset and leader epoch are stamped in place without touching
//! it. Magic 0 and 1 are read, not written.

mod builder;
mod compacted;
mod control;
mod cursor;
mod error;
mod header;
mod iter;
mod legacy;
mod record;
pub mod restored;
mod scan;
mod validate;

pub use builder::{BatchBuilder, BatchOptions, rewritten};
pub use compacted::{emptied, retained, stand_in};
pub use control::ControlType;
pub use cursor::{RecordCursor, Step};
pub use error::{BatchError, MalformedRecords, OversizedRecord};
pub use header::{BatchHeader, HEADER_BYTES, TimestampType, check_crc, set_max_timestamp, stamp};
pub use iter::{Batches, RawBatch, batches};
pub use record::{Record, RecordHeader, RecordSet};
pub use scan::check_record_sizes;
pub use validate::{
    Origin, OutOfRangeTimestamp, RecordValidationError, Refusal, Rules, UnvalidatedBatch,
    ValidBatch,
};
