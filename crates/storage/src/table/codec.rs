//! The bytes of the replica table's file: a head, a snapshot, and a log of changes.
//!
//! All three are [frames](millrace_host::frame) with the mark `MRRT`. Numbers are big-endian.
//! The head holds the version (u16) and the length that the file had when it got its name (u64).
//! The other frames hold records, which begin with their kind (u8):
//!
//! | kind | content |
//! |---|---|
//! | 1, a dormant row | the common fields; size, oldest and newest timestamp, due time (8 bytes each); first epoch, segments, settings mark (4 bytes each) |
//! | 2, a wake; 3, a removal | the topic id (16 bytes) and the partition (i32) |
//! | 4, an awake row | the common fields, and the high watermark (i64) |
//! | 5, a run | the run (u64) that writes the next records |
//! | 6, a clean shutdown | the broker epoch (i64), alone in the last frame |
//!
//! The common fields are the topic id, the partition, log start and log end (i64), the last epoch (i32), flags (u8),
//! and the topic's name behind its length (u8).
//!
//! Each frame of changes is synced before the next is written. So only the last one can be torn.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use millrace_host::frame::{self, Format};
use millrace_model::{
    BrokerEpoch, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName, Uuid,
};

use super::{RowState, TableRow};

const FORMAT: Format = Format(*b"MRRT");
const VERSION: u16 = 2;
/// Bytes of the file's head.
pub(crate) const HEAD_BYTES: u64 = frame::HEAD_BYTES as u64 + 2 + 8;
const ID_BYTES: usize = 16 + 4;
const COMMON_BYTES: usize = 2 * 8 + 4 + 1 + 1;
const DORMANT_BYTES: usize = 4 * 8 + 3 * 4;
const AWAKE_BYTES: usize = 8;

const DORMANT_ROW: u8 = 1;
const WAKE: u8 = 2;
const REMOVAL: u8 = 3;
const AWAKE_ROW: u8 = 4;
const RUN: u8 = 5;
const STOP: u8 = 6;

const COMPACTS: u8 = 1;
const IS_DIRTY: u8 = 2;
const WAS_COMPACTED: u8 = 4;

/// The content of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StoredTable {
    pub(crate) rows: BTreeMap<PartitionId, TableRow>,
    /// The file's length without a torn end, and without the record of a clean shutdown.
    pub(crate) length: u64,
    /// Like `length`, with the record of a clean shutdown.
    pub(crate) valid_bytes: u64,
    /// The run that has last written the file.
    pub(crate) run: u64,
    /// The broker epoch, if the file ends with a clean shutdown.
    pub(crate) stop: Option<BrokerEpoch>,
}

enum Change {
    Row(TableRow),
    Wake,
    Removal,
}

pub(crate) fn frame(content: &[u8]) -> Bytes {
    FORMAT.encode(content)
}

/// The head of a file whose first `sealed_bytes` are synced before it gets its name.
pub(crate) fn head(sealed_bytes: u64) -> Bytes {
    frame(&[VERSION.to_be_bytes().as_slice(), &sealed_bytes.to_be_bytes()].concat())
}

/// The version in the head of a file, if a later release has written it.
pub(crate) fn later_version(file: &[u8]) -> Option<u16> {
    FORMAT.content_of(file)?.try_get_u16().ok().filter(|version| *version > VERSION)
}

pub(super) fn row_bytes(row: &TableRow) -> u64 {
    let own = if row.state == RowState::Dormant { DORMANT_BYTES } else { AWAKE_BYTES };
    (1 + ID_BYTES + COMMON_BYTES + row.topic.as_str().len() + own) as u64
}

fn put_key(out: &mut Vec<u8>, kind: u8, id: PartitionId) {
    out.put_u8(kind);
    out.put_slice(&id.topic.0.0);
    out.put_i32(id.index);
}

pub(super) fn put_row(out: &mut Vec<u8>, id: PartitionId, row: &TableRow) {
    let is_dormant = row.state == RowState::Dormant;
    put_key(out, if is_dormant { DORMANT_ROW } else { AWAKE_ROW }, id);
    out.put_i64(row.log_start.get());
    out.put_i64(row.log_end.get());
    out.put_i32(row.last_epoch.0);
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    out.put_u8(
        flag(row.compacts, COMPACTS)
            | flag(row.is_dirty, IS_DIRTY)
            | flag(row.was_compacted, WAS_COMPACTED),
    );
    let name = row.topic.as_str();
    out.put_u8(u8::try_from(name.len()).expect("a topic name has at most 249 bytes"));
    out.put_slice(name.as_bytes());
    if !is_dormant {
        return out.put_i64(row.high_watermark.get());
    }
    out.put_u64(row.size_bytes);
    out.put_i64(row.oldest.get());
    out.put_i64(row.newest.get());
    out.put_i64(row.due.get());
    out.put_i32(row.first_epoch.0);
    out.put_u32(row.segments);
    out.put_u32(row.settings_mark);
}

pub(super) fn put_wake(out: &mut Vec<u8>, id: PartitionId) {
    put_key(out, WAKE, id);
}

pub(super) fn put_removal(out: &mut Vec<u8>, id: PartitionId) {
    put_key(out, REMOVAL, id);
}

/// Notes that this run writes the following records.
pub(super) fn put_run(out: &mut Vec<u8>, run: u64) {
    out.put_u8(RUN);
    out.put_u64(run);
}

/// The record of a clean shutdown.
pub(crate) fn stop(epoch: BrokerEpoch) -> Vec<u8> {
    [[STOP].as_slice(), &epoch.0.to_be_bytes()].concat()
}

/// Reads a whole file. The error says where it is damaged.
pub(crate) fn decode(file: &[u8]) -> Result<StoredTable, String> {
    let damaged = |at: usize| format!("the frame at byte {at} is not intact");
    let mut head = FORMAT.content_of(file).ok_or_else(|| damaged(0))?;
    let mut at = frame::HEAD_BYTES + head.len();
    let version = head.try_get_u16().map_err(|_| damaged(0))?;
    if version != VERSION {
        return Err(format!("it has version {version}, and this release reads version {VERSION}"));
    }
    let sealed_bytes = head.try_get_u64().map_err(|_| damaged(0))?;
    let mut changes = Vec::new();
    let mut length = at;
    let mut run = 0;
    let mut stop = None;
    while let Some(mut content) = FORMAT.content_of(&file[at..]) {
        let next = at + frame::HEAD_BYTES + content.len();
        stop = None;
        while let Ok(kind) = content.try_get_u8() {
            match kind {
                RUN => run = content.try_get_u64().map_err(|_| damaged(at))?,
                STOP => stop = Some(BrokerEpoch(content.try_get_i64().map_err(|_| damaged(at))?)),
                _ => changes.push(get_change(kind, &mut content).ok_or_else(|| damaged(at))?),
            }
        }
        length = if stop.is_some() { at } else { next };
        at = next;
    }
    if (at as u64) < sealed_bytes || FORMAT.is_in(&file[at..]) {
        return Err(damaged(at));
    }
    Ok(StoredTable {
        rows: replay(changes),
        length: length as u64,
        valid_bytes: at as u64,
        run,
        stop,
    })
}

/// Applies changes in their order. A map that is built from sorted rows takes half the memory.
fn replay(mut changes: Vec<(PartitionId, Change)>) -> BTreeMap<PartitionId, TableRow> {
    changes.sort_by_key(|(id, _)| *id);
    let mut rows: Vec<(PartitionId, TableRow)> = Vec::with_capacity(changes.len());
    for (id, change) in changes {
        let before = rows.pop_if(|(last, _)| *last == id).map(|(_, row)| row);
        let after = match change {
            Change::Row(row) => Some(row),
            Change::Wake => before.map(|row| TableRow { state: RowState::Awake, ..row }),
            Change::Removal => None,
        };
        rows.extend(after.map(|row| (id, row)));
    }
    rows.into_iter().collect()
}

fn get_change(kind: u8, input: &mut &[u8]) -> Option<(PartitionId, Change)> {
    let mut key = input.split_off(..ID_BYTES)?;
    let topic = TopicId(Uuid(key.get_u128().to_be_bytes()));
    let id = PartitionId { topic, index: key.get_i32() };
    match kind {
        DORMANT_ROW | AWAKE_ROW => Some((id, Change::Row(get_row(kind, input)?))),
        WAKE => Some((id, Change::Wake)),
        REMOVAL => Some((id, Change::Removal)),
        _ => None,
    }
}

fn get_row(kind: u8, input: &mut &[u8]) -> Option<TableRow> {
    let mut common = input.split_off(..COMMON_BYTES)?;
    let flags = common[COMMON_BYTES - 2];
    let name = input.split_off(..usize::from(common[COMMON_BYTES - 1]))?;
    let row = TableRow {
        log_start: Offset(common.get_i64()),
        log_end: Offset(common.get_i64()),
        last_epoch: LeaderEpoch(common.get_i32()),
        compacts: flags & COMPACTS != 0,
        is_dirty: flags & IS_DIRTY != 0,
        was_compacted: flags & WAS_COMPACTED != 0,
        ..TableRow::awake(TopicName::new(std::str::from_utf8(name).ok()?).ok()?)
    };
    if kind == AWAKE_ROW {
        return Some(TableRow { high_watermark: Offset(input.try_get_i64().ok()?), ..row });
    }
    let mut fields = input.split_off(..DORMANT_BYTES)?;
    Some(TableRow {
        high_watermark: row.log_end,
        size_bytes: fields.get_u64(),
        oldest: Timestamp(fields.get_i64()),
        newest: Timestamp(fields.get_i64()),
        due: Timestamp(fields.get_i64()),
        first_epoch: LeaderEpoch(fields.get_i32()),
        segments: fields.get_u32(),
        settings_mark: fields.get_u32(),
        state: RowState::Dormant,
        ..row
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: i32) -> PartitionId {
        PartitionId { topic: TopicId(Uuid([3; 16])), index }
    }

    fn awake() -> TableRow {
        TableRow {
            log_start: Offset(2),
            log_end: Offset(9),
            high_watermark: Offset(7),
            last_epoch: LeaderEpoch(4),
            ..TableRow::awake(TopicName::new("orders").unwrap())
        }
    }

    fn dormant() -> TableRow {
        TableRow {
            high_watermark: Offset(9),
            size_bytes: 700,
            oldest: Timestamp(10),
            newest: Timestamp(20),
            due: Timestamp(30),
            first_epoch: LeaderEpoch(1),
            segments: 2,
            settings_mark: 77,
            state: RowState::Dormant,
            compacts: true,
            was_compacted: true,
            ..awake()
        }
    }

    /// A file with two frames of changes and a clean shutdown, and where each frame ends.
    fn file() -> (Vec<u8>, [usize; 3]) {
        let mut first = Vec::new();
        put_run(&mut first, 8);
        (0..3).for_each(|index| put_row(&mut first, id(index), &dormant()));
        let mut second = Vec::new();
        put_wake(&mut second, id(1));
        put_removal(&mut second, id(2));
        put_row(&mut second, id(3), &awake());
        let mut file = head(HEAD_BYTES).to_vec();
        let ends = [first, second, stop(BrokerEpoch(5))].map(|content| {
            file.extend(frame(&content));
            file.len()
        });
        (file, ends)
    }

    #[test]
    fn changes_are_applied_in_their_order() {
        let (file, ends) = file();
        let woken = TableRow { state: RowState::Awake, ..dormant() };
        let rows = [(id(0), dormant()), (id(1), woken), (id(3), awake())].into();
        let stop = Some(BrokerEpoch(5));
        let valid_bytes = file.len() as u64;
        assert_eq!(
            decode(&file),
            Ok(StoredTable { rows, length: ends[1] as u64, valid_bytes, run: 8, stop })
        );
        for row in [awake(), dormant()] {
            let mut bytes = Vec::new();
            put_row(&mut bytes, id(0), &row);
            assert_eq!(bytes.len() as u64, row_bytes(&row));
        }
    }

    #[test]
    fn only_the_last_frame_may_be_torn() {
        let (file, ends) = file();
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            let stop = decode(&flipped).map(|table| table.stop).ok();
            assert_eq!(stop, (at >= ends[1]).then_some(None), "byte {at}");
        }
        let torn = decode(&file[..ends[1] - 1]).unwrap();
        assert_eq!((torn.length, torn.rows.len()), (ends[0] as u64, 3));
    }
}
