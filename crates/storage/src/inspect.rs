//! The entries of index files, unchecked, for `millrace dump-log`. Offsets in the two sparse indexes
//! are relative to the segment's base. An entry that is cut off is left out.

use crate::index::IndexEntry;
pub use crate::index::{OffsetEntry, TimeEntry};
use crate::txn_index::{self, AbortedTransaction};

/// Bytes of an entry in an `.index` file.
pub const OFFSET_ENTRY_BYTES: usize = OffsetEntry::BYTES as usize;

/// Bytes of an entry in a `.timeindex` file.
pub const TIME_ENTRY_BYTES: usize = TimeEntry::BYTES as usize;

/// The entries of an `.index` file.
pub fn offset_entries(content: &[u8]) -> Vec<OffsetEntry> {
    content.chunks_exact(OFFSET_ENTRY_BYTES).map(OffsetEntry::decode).collect()
}

/// The entries of a `.timeindex` file.
pub fn time_entries(content: &[u8]) -> Vec<TimeEntry> {
    content.chunks_exact(TIME_ENTRY_BYTES).map(TimeEntry::decode).collect()
}

/// The entries of a `.txnindex` file, each with its version.
pub fn aborted_transactions(content: &[u8]) -> impl Iterator<Item = (i16, AbortedTransaction)> {
    let entries = content.chunks_exact(txn_index::ENTRY_BYTES);
    entries.map(|entry| (i16::from_be_bytes([entry[0], entry[1]]), txn_index::decode(entry)))
}
