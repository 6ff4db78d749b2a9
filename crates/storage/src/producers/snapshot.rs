//! `.snapshot` files: the producers of a log at the offset in the file's name (Kafka class
//! `ProducerStateManager`, schema version 1).
//!
//! Version (i16), CRC32C of all that follows (u32), number of producers (i32), then for each: id
//! (i64), epoch (i16), last sequence (i32), last offset (i64), offset delta (i32), timestamp (i64),
//! coordinator epoch (i32), first offset of the open transaction (i64, -1 for none).
//!
//! Kafka's format has only the newest batch of each producer. After a start from such a snapshot, a
//! producer with several unanswered batches would send the oldest again, get
//! OUT_OF_ORDER_SEQUENCE_NUMBER and stop. So the older batches follow behind Kafka's part, which
//! Kafka does not read: for each producer in the same order their number (u8) and, oldest first,
//! last sequence, last offset, offset delta and timestamp as above. If no producer has older
//! batches, nothing follows.
//!
//! Nothing of that says which log the snapshot describes. So a [`SnapshotTag`] may follow the older
//! batches: a checksum of the partition's id and the snapshot's offset (u32), and the leader epoch of
//! the record before that offset (i32). A snapshot of Kafka, of an older release or in a tier has none.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_model::limits::REMEMBERED_BATCHES;
use millrace_model::{
    LeaderEpoch, Offset, PartitionId, Planted, ProducerEpoch, ProducerId, Sequence, Timestamp,
};

use super::{BatchMetadata, NO_BATCH, ProducerState, ProducerStates};
use crate::log_identity::{LogIdentity, checksum_of};

const VERSION: i16 = 1;
const HEAD_BYTES: usize = 2 + 4;
const ENTRY_BYTES: usize = 8 + 2 + 4 + 8 + 4 + 8 + 4 + 8;
const BATCH_BYTES: usize = 4 + 8 + 4 + 8;
const TAG_BYTES: usize = 4 + 4;
/// Largest snapshot that is read; it has at least 1,800,000 producers.
pub(crate) const MAX_SNAPSHOT_BYTES: u64 = 256 << 20;

/// Names the records that a snapshot describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotTag {
    /// A checksum of the partition's id and the snapshot's offset.
    owner: u32,
    /// It tells the records from others that a truncation has removed. `NONE` if it is not known.
    last_epoch: LeaderEpoch,
}

impl SnapshotTag {
    /// The tag for the records before `offset`, if the last of them is of `last_epoch`.
    pub(crate) fn new(id: PartitionId, offset: Offset, last_epoch: LeaderEpoch) -> SnapshotTag {
        let owner = crc32c::crc32c_append(checksum_of(id), &offset.get().to_be_bytes());
        SnapshotTag { owner, last_epoch }
    }

    /// The tag for the records that `log` has before `offset`.
    pub(crate) fn of(log: &LogIdentity, offset: Offset) -> SnapshotTag {
        SnapshotTag::new(log.id, offset, log.epoch_before(offset))
    }

    fn contradicts(self, other: SnapshotTag) -> bool {
        let epochs = [self.last_epoch, other.last_epoch];
        self.owner != other.owner
            || (self.last_epoch != other.last_epoch && !epochs.contains(&LeaderEpoch::NONE))
    }

    /// Adds this tag to an intact snapshot that has none.
    pub(crate) fn add_to(self, snapshot: &[u8]) -> Bytes {
        let count = (&snapshot[HEAD_BYTES..]).get_u32() as usize;
        let mut out = BytesMut::from(snapshot);
        if snapshot.len() == HEAD_BYTES + 4 + count * ENTRY_BYTES {
            // No producer has older batches.
            out.put_bytes(0, count);
        }
        out.put_u32(self.owner);
        out.put_i32(self.last_epoch.get());
        with_checksum(out)
    }
}

/// The snapshot of a log that knows no producer.
pub fn snapshot_without_producers() -> Bytes {
    encode(&ProducerStates::default())
}

/// The content of a snapshot file, without a tag.
pub(crate) fn encode(producers: &ProducerStates) -> Bytes {
    let counts = producers.by_id.values().map(|producer| older(producer).len());
    let more: usize = counts.sum();
    let bytes = HEAD_BYTES + 4 + producers.by_id.len() * (ENTRY_BYTES + 1) + more * BATCH_BYTES;
    let mut out = BytesMut::with_capacity(bytes);
    out.put_i16(VERSION);
    out.put_u32(0);
    out.put_i32(i32::try_from(producers.by_id.len()).unwrap_or(i32::MAX));
    for (id, producer) in &producers.by_id {
        let newest = producer.batches().last().unwrap_or(&NO_BATCH);
        out.put_i64(id.get());
        out.put_i16(producer.epoch.get());
        encode_batch(&BatchMetadata { timestamp: producer.last_timestamp, ..*newest }, &mut out);
        out.put_i32(producer.coordinator_epoch);
        out.put_i64(producer.transaction_start.map_or(-1, Offset::get));
    }
    let mut has_older_batches = more > 0;
    if Planted::SnapshotOfTheNewest.is_here() {
        has_older_batches = false;
    }
    if has_older_batches {
        for producer in producers.by_id.values() {
            out.put_u8(u8::try_from(older(producer).len()).expect("few batches are remembered"));
            older(producer).iter().for_each(|batch| encode_batch(batch, &mut out));
        }
    }
    with_checksum(out)
}

fn with_checksum(mut out: BytesMut) -> Bytes {
    let crc = crc32c::crc32c(&out[HEAD_BYTES..]);
    out[2..HEAD_BYTES].copy_from_slice(&crc.to_be_bytes());
    out.freeze()
}

/// The batches of a producer that Kafka's format leaves out.
fn older(producer: &ProducerState) -> &[BatchMetadata] {
    let batches = producer.batches();
    &batches[..batches.len().saturating_sub(1)]
}

fn encode_batch(batch: &BatchMetadata, out: &mut BytesMut) {
    out.put_i32(batch.last_sequence.get());
    out.put_i64(batch.last_offset.get());
    out.put_i32(batch.offset_delta);
    out.put_i64(batch.timestamp.get());
}

/// Reads a snapshot that must describe the records of `wanted`. One without a tag is believed.
pub(crate) fn decode_for(content: &[u8], wanted: SnapshotTag) -> Result<ProducerStates, String> {
    match decode(content)? {
        (_, Some(tag)) if tag.contradicts(wanted) => {
            Err("it describes other records than this log has".to_owned())
        }
        (producers, _) => Ok(producers),
    }
}

/// Reads the content of a snapshot file.
pub(crate) fn decode(content: &[u8]) -> Result<(ProducerStates, Option<SnapshotTag>), String> {
    if content.len() < HEAD_BYTES + 4 {
        return Err(format!("{} bytes are too few for a snapshot", content.len()));
    }
    let mut input = content;
    let version = input.get_i16();
    if version != VERSION {
        return Err(format!("version {version} is unknown"));
    }
    let crc = input.get_u32();
    if crc != crc32c::crc32c(input) {
        return Err("the checksum does not match".to_owned());
    }
    let count = usize::try_from(input.get_i32()).map_err(|_| "a negative count")?;
    let kafkas = count.saturating_mul(ENTRY_BYTES);
    let Some((mut input, mut behind)) = input.split_at_checked(kafkas) else {
        return Err(format!("{} bytes do not hold {count} producers", input.len()));
    };
    let has_older = !behind.is_empty();
    let mut producers = ProducerStates::default();
    for _ in 0..count {
        let id = ProducerId(input.get_i64());
        let mut producer = ProducerState::new(ProducerEpoch(input.get_i16()));
        let newest = decode_batch(&mut input);
        producer.coordinator_epoch = input.get_i32();
        let start = input.get_i64();
        producer.transaction_start = (start >= 0).then_some(Offset(start));
        producer.last_timestamp = newest.timestamp;
        if has_older {
            decode_older(&mut behind, &mut producer)?;
        }
        if newest.last_offset >= Offset::ZERO {
            producer.remember(newest);
        }
        if let Some(first) = producer.transaction_start {
            producers.unstable.begin(first, id);
        }
        producers.insert(id, producer);
    }
    match behind.len() {
        0 => Ok((producers, None)),
        TAG_BYTES => {
            let owner = behind.get_u32();
            Ok((producers, Some(SnapshotTag { owner, last_epoch: LeaderEpoch(behind.get_i32()) })))
        }
        rest => Err(format!("{rest} bytes follow the last producer")),
    }
}

/// Reads one remembered batch. `input` must have enough bytes.
fn decode_batch(input: &mut &[u8]) -> BatchMetadata {
    BatchMetadata {
        last_sequence: Sequence(input.get_i32()),
        last_offset: Offset(input.get_i64()),
        offset_delta: input.get_i32().max(0),
        timestamp: Timestamp(input.get_i64()),
        crc: None,
    }
}

fn decode_older(input: &mut &[u8], producer: &mut ProducerState) -> Result<(), String> {
    let count = usize::from(input.try_get_u8().map_err(|_| "it ends too early")?);
    if count >= REMEMBERED_BATCHES || input.len() < count * BATCH_BYTES {
        return Err(format!("{} bytes do not hold {count} older batches", input.len()));
    }
    for _ in 0..count {
        producer.remember(decode_batch(input));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(batches: i32) -> ProducerState {
        let mut producer = ProducerState::new(ProducerEpoch(3));
        for batch in 0..batches {
            producer.remember(BatchMetadata {
                last_sequence: Sequence(10 * batch + 9),
                last_offset: Offset(100 * i64::from(batch) + 9),
                offset_delta: 9,
                timestamp: Timestamp(1_000 + i64::from(batch)),
                crc: None,
            });
        }
        producer.last_timestamp = producer.batches().last().unwrap_or(&NO_BATCH).timestamp;
        producer
    }

    fn known(batches: &[i32]) -> ProducerStates {
        let mut producers = ProducerStates::default();
        for (id, batches) in (0..).zip(batches) {
            producers.insert(ProducerId(id), producer(*batches));
        }
        producers
    }

    #[test]
    fn a_snapshot_keeps_all_remembered_batches() {
        for batches in [&[][..], &[0], &[1], &[1, 1, 0], &[2], &[7, 1, 0, 5, 3]] {
            let producers = known(batches);
            let content = encode(&producers);
            assert_eq!(decode(&content).unwrap(), (producers.clone(), None), "{batches:?}");
            let tag = SnapshotTag { owner: 7, last_epoch: LeaderEpoch(2) };
            let tagged = tag.add_to(&content);
            assert_eq!(decode(&tagged).unwrap(), (producers, Some(tag)), "{batches:?}");
        }
    }

    #[test]
    fn a_snapshot_without_older_batches_is_in_kafkas_format() {
        let content = encode(&known(&[1, 0, 1]));
        assert_eq!(content.len(), HEAD_BYTES + 4 + 3 * ENTRY_BYTES);
    }

    /// With the right checksum.
    fn sealed(content: &[u8]) -> Vec<u8> {
        let mut content = content.to_vec();
        let crc = crc32c::crc32c(&content[HEAD_BYTES..]);
        content[2..HEAD_BYTES].copy_from_slice(&crc.to_be_bytes());
        content
    }

    #[test]
    fn snapshots_of_a_wrong_length_are_refused() {
        let content = encode(&known(&[5, 2]));
        let kafkas = HEAD_BYTES + 4 + 2 * ENTRY_BYTES;
        for end in (HEAD_BYTES + 4)..content.len() {
            let is_kafkas = end == kafkas;
            let read = decode(&sealed(&content[..end]));
            assert_eq!(read.is_ok(), is_kafkas, "cut to {end} bytes: {read:?}");
        }
        let longer = [&content[..], &[0]].concat();
        assert!(decode(&sealed(&longer)).is_err());
        let mut many = content.to_vec();
        many[kafkas] = u8::MAX;
        assert!(decode(&sealed(&many)).is_err());
        assert!(decode(&content[..content.len() - 1]).is_err(), "the checksum");
    }
}
