//! The bytes of the journal: [frames](millrace_host::frame), each with the Protobuf [`Commit`] of one group commit.
//!
//! Each frame begins at a multiple of [`BLOCK_BYTES`], so a torn write cannot damage an earlier frame.

use bytes::{BufMut, Bytes, BytesMut};
use millrace_host::frame::{self, Format};
use prost::Message;

const FORMAT: Format = Format(*b"JRNL");
pub(super) const BLOCK_BYTES: usize = 4096;

/// The Protobuf keys of [`Commit::entries`] and [`JournalEntry::batches`].
const ENTRY_KEY: u8 = 1 << 3 | 2;
const BATCHES_KEY: u8 = 6 << 3 | 2;

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

#[derive(Message)]
struct Commit {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<JournalEntry>,
}

/// Batches with their place in a segment.
#[derive(Clone, PartialEq, Message)]
pub struct JournalEntry {
    /// The name of the topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The number of the partition.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// The entry counts only while the manifest of the log has this key.
    #[prost(fixed64, tag = "3")]
    pub key: u64,
    /// The offset in the name of the segment.
    #[prost(int64, tag = "4")]
    pub base: i64,
    /// The position of the batches in the segment.
    #[prost(uint64, tag = "5")]
    pub position: u64,
    /// The batches, as the segment's file stores them.
    #[prost(bytes = "bytes", tag = "6")]
    pub batches: Bytes,
    /// The entry counts only while the last edit of the manifest is of this run.
    #[prost(fixed64, tag = "7")]
    pub run: u64,
    /// The entry counts only while the file has this keystream. 0 for a plain file.
    #[prost(fixed64, tag = "8")]
    pub keystream: u64,
}

/// The frame with these entries, filled with zeros up to a whole number of blocks.
///
/// The frame is returned in parts, so that the batches are not copied. For that, the batches are the last field of
/// their entry. Protobuf allows fields in any order.
pub(super) fn encode(entries: Vec<JournalEntry>) -> Vec<Bytes> {
    let mut parts = Vec::with_capacity(2 * entries.len() + 2);
    // The place of the frame's head.
    parts.push(Bytes::new());
    let mut fields = BytesMut::with_capacity(BLOCK_BYTES);
    for mut entry in entries {
        let batches = std::mem::take(&mut entry.batches);
        let last_field = 1 + prost::length_delimiter_len(batches.len()) + batches.len();
        fields.put_u8(ENTRY_KEY);
        put_length(entry.encoded_len() + last_field, &mut fields);
        entry.encode(&mut fields).expect("the buffer grows");
        fields.put_u8(BATCHES_KEY);
        put_length(batches.len(), &mut fields);
        parts.extend([fields.split().freeze(), batches]);
    }
    parts[0] = Bytes::copy_from_slice(&FORMAT.head(&parts));
    let bytes: usize = parts.iter().map(Bytes::len).sum();
    parts.extend(zeros((bytes.next_multiple_of(BLOCK_BYTES) - bytes) as u64));
    parts
}

fn put_length(length: usize, fields: &mut BytesMut) {
    prost::encode_length_delimiter(length, fields).expect("the buffer grows");
}

/// `count` zero bytes, in parts that take no memory.
pub(super) fn zeros(count: u64) -> impl Iterator<Item = Bytes> {
    let part =
        move |from: u64| Bytes::from_static(&ZEROS[..BLOCK_BYTES.min((count - from) as usize)]);
    (0..count).step_by(BLOCK_BYTES).map(part)
}

/// The entries of all intact frames in a file of the journal. Between the frames there may be a torn one, or the rest
/// of one that was overwritten.
pub fn entries(file: &Bytes) -> Vec<JournalEntry> {
    let mut entries = Vec::new();
    let mut position = 0;
    while position < file.len() {
        let content = FORMAT.content_of(&file[position..]).unwrap_or_default();
        if let Ok(commit) = Commit::decode(file.slice_ref(content)) {
            entries.extend(commit.entries);
        }
        position += (frame::HEAD_BYTES + content.len()).next_multiple_of(BLOCK_BYTES);
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(position: u64, bytes: usize) -> JournalEntry {
        let batches = vec![7; bytes].into();
        JournalEntry {
            topic: "t".into(),
            partition: 3,
            key: 9,
            base: 5,
            position,
            batches,
            run: 8,
            keystream: 0,
        }
    }

    fn frame_of(entry: JournalEntry) -> Vec<u8> {
        encode(vec![entry]).concat()
    }

    #[test]
    fn a_frame_has_these_bytes() {
        let frame = frame_of(entry(100, 2));
        let content = b"\x0a\x1f\x0a\x01t\x10\x03\x19\x09\0\0\0\0\0\0\0\x20\x05\x28\x64\x39\x08\0\0\0\0\0\0\0\x32\x02\x07\x07";
        assert_eq!(FORMAT.content_of(&frame), Some(&content[..]));
        assert_eq!(frame.len(), BLOCK_BYTES);
    }

    #[test]
    fn frames_with_either_order_of_the_fields_have_the_same_entries() {
        let written = Vec::from_iter([0, 1, 127, 128, 20_000].map(|bytes| entry(5, bytes)));
        let in_order = FORMAT.encode(&Commit { entries: written.clone() }.encode_to_vec());
        assert_eq!(entries(&in_order), written);
        assert_eq!(entries(&encode(written.clone()).concat().into()), written);
    }

    #[test]
    fn the_entry_of_an_encrypted_segment_has_its_keystream() {
        let frame = frame_of(JournalEntry { keystream: 6, ..entry(100, 2) });
        let end = b"\x41\x06\0\0\0\0\0\0\0\x32\x02\x07\x07";
        assert!(FORMAT.content_of(&frame).unwrap().ends_with(end));
    }

    #[test]
    fn frames_are_found_after_a_torn_one_and_after_the_rest_of_an_overwritten_one() {
        let mut file = [entry(1, 10_000), entry(2, 10), entry(3, 10)].map(frame_of).concat();
        file[..BLOCK_BYTES].copy_from_slice(&frame_of(entry(4, 10)));
        file[3 * BLOCK_BYTES + 20] ^= 1;
        assert_eq!(entries(&file.into()), [entry(4, 10), entry(3, 10)]);
    }
}
