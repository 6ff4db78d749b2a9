//! The records of the workload, and how they are recognized in an answer or in any file.
//!
//! Each record has a number. Its mark is in a header and in the value, so that a tombstone has it too.

use bytes::BytesMut;
use millrace_model::Timestamp;
use millrace_protocol::batch::{BatchBuilder, BatchOptions, RecordHeader, RecordSet, check_crc};

/// How every key begins.
const KEY_PREFIX: &str = "person-";
/// How every mark begins.
const MARK_PREFIX: &[u8] = b"secret:";
/// More than the records of a batch ever take.
const MAX_RECORDS_BYTES: usize = 1 << 20;

/// A record that is about to be sent.
pub struct Draft {
    /// The record's place in the ledger.
    pub number: usize,
    /// The number of the key.
    pub key: u32,
    /// The bytes of the value behind its mark; none in a tombstone.
    pub padding: Option<usize>,
}

/// The bytes of a key.
pub fn key_bytes(key: u32) -> Vec<u8> {
    format!("{KEY_PREFIX}{key}").into_bytes()
}

/// Whether a key is somewhere in these bytes.
pub fn has_key(bytes: &[u8]) -> bool {
    bytes.windows(KEY_PREFIX.len()).any(|window| window == KEY_PREFIX.as_bytes())
}

/// A mark has its number twice, so that a flipped bit does not make it the mark of another record.
fn mark(number: usize) -> Vec<u8> {
    let number = u32::try_from(number).expect("a run has few records");
    [MARK_PREFIX, &number.to_be_bytes(), &(!number).to_be_bytes()].concat()
}

/// The number in the mark with which `bytes` begin.
pub fn number_in(bytes: &[u8]) -> Option<usize> {
    let (number, rest) = bytes.strip_prefix(MARK_PREFIX)?.split_first_chunk()?;
    let number = u32::from_be_bytes(*number);
    (u32::from_be_bytes(*rest.first_chunk()?) == !number).then_some(number as usize)
}

/// A batch of these records.
pub fn encode(options: BatchOptions, time: Timestamp, drafts: &[Draft]) -> BytesMut {
    let mut batch = BatchBuilder::new(options);
    for draft in drafts {
        let mark = mark(draft.number);
        let value = draft.padding.map(|padding| [mark.clone(), vec![b'.'; padding]].concat());
        let header = RecordHeader { key: b"mark", value: Some(&mark) };
        batch.push(time, Some(&key_bytes(draft.key)), value.as_deref(), &[header]);
    }
    batch.build().expect("a small batch can be compressed")
}

/// The offsets and numbers of the records in the batch of a producer.
///
/// # Errors
/// If the batch is broken, or one of its records is not as it was sent.
pub fn decode(batch: &[u8]) -> Result<Vec<(i64, usize)>, String> {
    let records = RecordSet::of_batch(batch, MAX_RECORDS_BYTES);
    let records = records.map_err(|error| error.to_string())?;
    let mut found = Vec::new();
    for record in records.iter() {
        let record = record.map_err(|error| error.to_string())?;
        let marked = record.headers().find_map(|header| number_in(header.value?));
        let number = marked.filter(|_| record.value.is_none_or(|value| number_in(value) == marked));
        let number =
            number.ok_or_else(|| format!("the record at {} has no mark", record.offset))?;
        found.push((record.offset.get(), number));
    }
    Ok(found)
}

/// The numbers of all records in a file of any kind: in batches, compressed or not, and in other bytes.
pub fn numbers_in_file(mut bytes: &[u8]) -> Vec<usize> {
    let mut found = Vec::new();
    while let [_, rest @ ..] = bytes {
        if let Ok(header) = check_crc(bytes) {
            let (batch, behind) = bytes.split_at(header.size);
            found.extend(decode(batch).unwrap_or_default().into_iter().map(|(_, number)| number));
            bytes = behind;
        } else {
            found.extend(number_in(bytes));
            bytes = rest;
        }
    }
    found
}
