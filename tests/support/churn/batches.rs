//! Writes and parses record batches without the broker's code, so that the checker shares none of its
//! mistakes. Only the codecs are the broker's.

use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_protocol::compression::{Compression, decompress_bounded};
use millrace_testkit::batch::{at, seal};

/// Bits of `attributes`.
const COMPRESSION: u8 = 0x07;
const TRANSACTIONAL: u8 = 0x10;
/// Base offset and length: the bytes that the length does not count.
const FRAME_BYTES: usize = 12;
/// Where the leader epoch is.
const LEADER_EPOCH: usize = 12;
/// The name of the header with a record's serial number. Tombstones have it too.
const SERIAL: &[u8] = b"n";

/// A record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's key.
    pub key: Option<Vec<u8>>,
    /// The record's value; none in a tombstone.
    pub value: Option<Vec<u8>>,
    /// The record's number among all that the workload has sent; none in other records.
    pub serial: Option<u32>,
}

/// A batch with a valid checksum.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The batch's first offset. Compaction may have removed that record.
    pub base: i64,
    /// The offset after the batch.
    pub end: i64,
    /// The epoch of the leader that appended it.
    pub leader_epoch: i32,
    /// Whether it belongs to a transaction, or ends one.
    pub is_transactional: bool,
    /// The batch's records by offset.
    pub records: Vec<(i64, Record)>,
}

/// A batch of these records. `producer` is an id and the first sequence number.
pub fn encode(records: &[Record], timestamp_ms: i64, producer: Option<(i64, i32)>) -> Vec<u8> {
    let count = i32::try_from(records.len()).expect("a batch is small");
    let (producer_id, sequence) = producer.unwrap_or((-1, -1));
    let mut batch = vec![0; at::LAST_OFFSET_DELTA];
    batch[at::MAGIC] = 2;
    batch.extend((count - 1).to_be_bytes());
    batch.extend([timestamp_ms, timestamp_ms, producer_id].map(i64::to_be_bytes).concat());
    batch.extend(if producer.is_some() { 0i16 } else { -1 }.to_be_bytes());
    batch.extend([sequence, count].map(i32::to_be_bytes).concat());
    for (delta, record) in (0..).zip(records) {
        // Attributes and the difference of the timestamp.
        let mut body = vec![0, 0];
        put_varint(&mut body, delta);
        put_field(&mut body, record.key.as_deref());
        put_field(&mut body, record.value.as_deref());
        put_varint(&mut body, 1);
        put_field(&mut body, Some(SERIAL));
        put_field(&mut body, Some(&record.serial.unwrap_or_default().to_be_bytes()));
        put_field(&mut batch, Some(&body));
    }
    let length = i32::try_from(batch.len() - FRAME_BYTES).expect("a batch is small");
    batch[8..FRAME_BYTES].copy_from_slice(&length.to_be_bytes());
    seal(&mut batch);
    batch
}

/// All batches of a file or of an answer.
///
/// # Errors
/// Where the bytes are no whole and valid batch.
pub fn parse(bytes: &[u8]) -> Result<Vec<Batch>, String> {
    let (batches, position) = parse_valid(bytes);
    if position < bytes.len() {
        return Err(format!("there is no valid batch at byte {position} of {}", bytes.len()));
    }
    Ok(batches)
}

/// The batches before the first bytes that are none, and their size.
pub fn parse_valid(bytes: &[u8]) -> (Vec<Batch>, usize) {
    let mut batches = Vec::new();
    let mut position = 0;
    while let Some((batch, size)) = parse_batch(&bytes[position..]) {
        batches.push(batch);
        position += size;
    }
    (batches, position)
}

fn parse_batch(bytes: &[u8]) -> Option<(Batch, usize)> {
    let int = |from: usize| Some(i32::from_be_bytes(*bytes.get(from..)?.first_chunk()?));
    let size = FRAME_BYTES + usize::try_from(int(8)?).ok()?;
    let mut rest = bytes.get(at::RECORDS..size)?;
    if crc32c::crc32c(&bytes[at::ATTRIBUTES..size]) != int(at::CRC)?.cast_unsigned() {
        return None;
    }
    let base = i64::from_be_bytes(*bytes.first_chunk()?);
    let attributes = bytes[at::ATTRIBUTES + 1];
    let count = int(at::RECORDS_COUNT)?;
    let decompressed;
    if attributes & COMPRESSION != 0 && count > 0 {
        let codec = Compression::from_id(attributes & COMPRESSION).ok()?;
        decompressed = decompress_bounded(codec, rest, MAX_DECOMPRESSED_BATCH_BYTES).ok()?;
        rest = &decompressed;
    }
    let records = (0..count).map(|_| parse_record(take_field(&mut rest)??, base));
    let batch = Batch {
        base,
        end: base + i64::from(int(at::LAST_OFFSET_DELTA)?) + 1,
        leader_epoch: int(LEADER_EPOCH)?,
        is_transactional: attributes & TRANSACTIONAL != 0,
        records: records.collect::<Option<_>>()?,
    };
    Some((batch, size))
}

fn parse_record(body: &[u8], base: i64) -> Option<(i64, Record)> {
    let body = &mut body.get(1..)?;
    let _timestamp_delta = take_varint(body)?;
    let offset = base + take_varint(body)?;
    let key = take_field(body)?.map(<[u8]>::to_vec);
    let value = take_field(body)?.map(<[u8]>::to_vec);
    let mut serial = None;
    if take_varint(body)? > 0 && take_field(body)? == Some(SERIAL) {
        serial = Some(u32::from_be_bytes(take_field(body)??.try_into().ok()?));
    }
    Some((offset, Record { key, value, serial }))
}

fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = (value << 1 ^ value >> 63).cast_unsigned();
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_varint(out, field.map_or(-1, |field| field.len() as i64));
    out.extend(field.unwrap_or_default());
}

fn take_varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut zigzag = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

/// Bytes with their length before them. The inner `None` is a null field.
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match usize::try_from(take_varint(bytes)?) {
        Ok(len) => bytes.split_off(..len).map(Some),
        Err(_) => Some(None),
    }
}
