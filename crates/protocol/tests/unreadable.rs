//! Records that a Java consumer cannot read are refused when they are produced.

use std::io::Write;

use bytes::BytesMut;
use millrace_model::{ErrorCode, Timestamp};
use millrace_protocol::batch::{
    BatchBuilder, BatchHeader, BatchOptions, Origin, Rules, TimestampType, UnvalidatedBatch,
    set_max_timestamp,
};
use millrace_protocol::compression::{Compression, compress};

const NOW: Timestamp = Timestamp(1_700_000_000_000);

fn varint(number: i64) -> Vec<u8> {
    let mut left = ((number << 1) ^ (number >> 63)).cast_unsigned();
    let mut bytes = Vec::new();
    while left > 0x7f {
        bytes.push(left as u8 | 0x80);
        left >>= 7;
    }
    bytes.push(left as u8);
    bytes
}

/// A record with a key of one byte, no value, and these bytes for its headers.
fn record(offset_delta: i64, headers: &[u8]) -> Vec<u8> {
    let body = [&[0, 0][..], &varint(offset_delta), &varint(1), b"k", &varint(-1), headers];
    sized(&body.concat())
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [varint(bytes.len() as i64), bytes.to_vec()].concat()
}

/// A batch whose header is right and whose records are `body`, which is packed already.
fn batch(count: i32, codec: u8, body: &[u8]) -> BytesMut {
    let mut empty = BatchBuilder::new(BatchOptions::default()).build().expect("memory is there");
    let header = BatchHeader::parse(&empty).expect("it is whole");
    let header = BatchHeader {
        size: empty.len() + body.len(),
        attributes: codec.into(),
        last_offset_delta: count - 1,
        base_timestamp: NOW,
        max_timestamp: NOW,
        record_count: count,
        ..header
    };
    empty.clear();
    empty.extend_from_slice(&header.to_bytes());
    empty.extend_from_slice(body);
    // Writes the checksum anew.
    set_max_timestamp(&mut empty, header.timestamp_type(), header.max_timestamp);
    empty
}

fn validate(batch: BytesMut, timestamp_type: TimestampType) -> Result<(), ErrorCode> {
    let rules = Rules {
        partition: &"topic-0",
        max_message_bytes: 1 << 20,
        max_record_bytes: usize::MAX,
        max_unpacked_bytes: usize::MAX,
        compacted: false,
        timestamp_type,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: 3_600_000,
        now: NOW,
    };
    let batch = UnvalidatedBatch::of(batch, Origin::Client { produce_version: 9 });
    batch.and_then(|batch| batch.validate(&rules)).map(|_| ()).map_err(|refusal| refusal.code)
}

fn check(name: &str, batch: &BytesMut, expected: Result<(), ErrorCode>) {
    for timestamp_type in [TimestampType::CreateTime, TimestampType::LogAppendTime] {
        assert_eq!(validate(batch.clone(), timestamp_type), expected, "{name}");
    }
}

#[test]
fn malformed_records_are_refused_in_every_codec() {
    let good = record(0, &varint(0));
    let two = [good.clone(), record(1, &varint(0))].concat();
    let header = |key: &[u8], value: &[u8]| [&varint(1), key, value].concat();
    let null = varint(-1);
    let empty = varint(0);
    let readable = [
        ("one record", 1, good.clone()),
        ("two records", 2, two.clone()),
        ("a header with an empty key and no value", 1, record(0, &header(&empty, &null))),
        ("a key whose length is another negative number", 1, sized(&[0, 0, 0, 3, 3, 0])),
    ];
    let unreadable = [
        ("a header without a key", 1, record(0, &header(&null, &null))),
        ("a negative number of headers", 1, record(0, &null)),
        ("more headers than the record has bytes", 1, record(0, &varint(i32::MAX.into()))),
        ("a header that is longer than the record", 1, record(0, &header(&varint(9), b"k"))),
        ("bytes behind the last header", 1, record(0, &[0, 0])),
        ("no number of headers", 1, record(0, &[])),
        ("a key that is longer than the record", 1, sized(&[0, 0, 0, 100, b'k'])),
        ("a record without bytes", 1, varint(0)),
        ("a record of negative length", 1, varint(-5)),
        ("a record that is longer than the batch", 1, [varint(100), good.clone()].concat()),
        ("a length of six bytes", 1, [&[0x80; 5][..], &[0], &good].concat()),
        ("a timestamp of eleven bytes", 1, sized(&[&[0][..], &[0x80; 10], &[0; 5]].concat())),
        ("fewer records than announced", 3, two.clone()),
        ("more records than announced", 1, two.clone()),
        ("no records", 1, Vec::new()),
        ("a byte behind the last record", 2, [&two[..], &[0]].concat()),
        ("the same offset twice", 2, [good.clone(), good.clone()].concat()),
        ("offsets that begin at one", 1, record(1, &varint(0))),
    ];
    for codec in 0..5 {
        let codec = Compression::from_id(codec).expect("it is known");
        let pack = |count, body: &[u8]| {
            batch(count, codec.id(), &compress(codec, body).expect("memory is there"))
        };
        for (name, count, body) in &readable {
            check(name, &pack(*count, body), Ok(()));
        }
        for (name, count, body) in &unreadable {
            let name = format!("{name}, {codec:?}");
            check(&name, &pack(*count, body), Err(ErrorCode::InvalidRecord));
        }
    }
}

#[test]
fn records_that_do_not_unpack_are_refused() {
    let body: Vec<u8> = (0..500).flat_map(|offset| record(offset, &varint(0))).collect();
    let invalid = Err(ErrorCode::InvalidRecord);
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let packed = compress(codec, &body).expect("memory is there");
        let check = |name: &str, body: &[u8], expected| {
            check(&format!("{name}, {codec:?}"), &batch(500, codec.id(), body), expected);
        };
        check("what the codec wrote", &packed, Ok(()));
        check("records that were not packed", &body, invalid);
        check("data that is cut off", &packed[..packed.len() - 1], invalid);
        check("half of the data", &packed[..packed.len() / 2], invalid);
        check("no data", &[], invalid);
    }
    for codec in 5..8 {
        let unsupported = Err(ErrorCode::UnsupportedCompressionType);
        check("an unknown codec", &batch(500, codec, &body), unsupported);
    }
}

/// Kafka's reader takes less than the LZ4 format allows (class `Lz4BlockInputStream`).
#[test]
fn lz4_frames_that_kafka_does_not_read_are_refused() {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    let body: Vec<u8> = (0..30_000).flat_map(|offset| record(offset, &varint(0))).collect();
    let pack = |info: FrameInfo| {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&body).expect("memory is there");
        encoder.finish().expect("memory is there")
    };
    let independent = FrameInfo::new().block_mode(BlockMode::Independent);
    let invalid = Err(ErrorCode::InvalidRecord);
    let check = |name, body: &[u8], expected| check(name, &batch(30_000, 3, body), expected);
    for size in [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB] {
        let info = independent.clone().block_size(size);
        check("a block size", &pack(info.clone()), Ok(()));
        let mut checked = pack(info.block_checksums(true).content_checksum(true));
        check("checksums", &checked, Ok(()));
        let last = checked.len() - 1;
        checked[last] ^= 1;
        check("a wrong checksum of the content", &checked, invalid);
    }
    let linked = independent.clone().block_mode(BlockMode::Linked);
    check("linked blocks", &pack(linked.block_size(BlockSize::Max64KB)), invalid);
    let mut frame = pack(independent.block_size(BlockSize::Max64KB));
    check("a frame without its end mark", &frame[..frame.len() - 4], invalid);
    frame[6] ^= 1;
    check("a wrong checksum of the frame's header", &frame, invalid);
}
