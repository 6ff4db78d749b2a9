//! The bytes of the replica table's file: a head, a snapshot, and a log of changes.
//!
//! All three are [frames](millrace_host::frame) with the mark `MRRT`. Numbers are big-endian.
//! The head holds the version (u16) and the length that the file had when it got its name (u64).
//! The other frames hold records: a kind (u8), the topic id (16 bytes) and the partition (i32).
//! A row goes on with log start, log end, cleaner offset, size, oldest timestamp and due time (8 bytes each),
//! first epoch, last epoch, segments and settings mark (4 bytes each), flags (u8), and the topic's name
//! behind its length (u8).
//! A start of the store names itself before its first change. That record has the form of a removal, of partition -1
//! of a topic whose id is the start's number. So older releases pass over it.
//! In the same way the newest timestamp of a log follows its row, as a removal of partition -2.
//!
//! Each frame of changes is synced before the next is written. So only the last one can be torn.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use millrace_host::frame::{self, Format};
use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName, Uuid};

use super::{RowState, TableRow};
use crate::agenda::NEVER;

const FORMAT: Format = Format(*b"MRRT");
const VERSION: u16 = 1;
/// Bytes of the file's head.
pub(super) const HEAD_BYTES: u64 = frame::HEAD_BYTES as u64 + 2 + 8;
const KEY_BYTES: usize = 1 + 16 + 4;
const FIELD_BYTES: usize = 6 * 8 + 4 * 4 + 1 + 1;

const ROW: u8 = 1;
const WAKE: u8 = 2;
const REMOVAL: u8 = 3;

/// The partition in the record of a start.
const START_INDEX: i32 = -1;

/// The partition in the record of a newest timestamp.
const NEWEST_INDEX: i32 = -2;

const IS_AWAKE: u8 = 1;
const COMPACTS: u8 = 2;
const IS_DIRTY: u8 = 4;
const HAS_MARKS: u8 = 8;

/// Why a file cannot be read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    Damaged(String),
    /// A later release wrote it, in this version.
    Newer(u16),
}

/// The content of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StoredTable {
    pub(super) rows: BTreeMap<PartitionId, TableRow>,
    /// The file's length without a torn end.
    pub(super) length: u64,
    /// The start of the store that has last named itself; 0 if none has.
    pub(super) run: i64,
}

enum Change {
    Row(TableRow),
    Wake,
    Removal,
}

pub(super) fn frame(content: &[u8]) -> Bytes {
    FORMAT.encode(content)
}

/// The head of a file whose first `sealed_bytes` are synced before it gets its name.
pub(super) fn head(sealed_bytes: u64) -> Bytes {
    frame(&[VERSION.to_be_bytes().as_slice(), &sealed_bytes.to_be_bytes()].concat())
}

pub(super) fn row_bytes(row: &TableRow) -> u64 {
    let newest_bytes = if row.newest == NEVER { 0 } else { KEY_BYTES };
    (KEY_BYTES + FIELD_BYTES + row.topic.as_str().len() + newest_bytes) as u64
}

fn put_key(out: &mut Vec<u8>, kind: u8, id: PartitionId) {
    out.put_u8(kind);
    out.put_slice(&id.topic.0.0);
    out.put_i32(id.index);
}

pub(super) fn put_row(out: &mut Vec<u8>, id: PartitionId, row: &TableRow) {
    put_key(out, ROW, id);
    out.put_i64(row.log_start.get());
    out.put_i64(row.log_end.get());
    out.put_i64(row.cleaned.get());
    out.put_u64(row.size_bytes);
    out.put_i64(row.oldest.get());
    out.put_i64(row.due.get());
    out.put_i32(row.first_epoch.0);
    out.put_i32(row.last_epoch.0);
    out.put_u32(row.segments);
    out.put_u32(row.settings_mark);
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    let is_awake = row.state != RowState::Dormant;
    out.put_u8(
        flag(is_awake, IS_AWAKE)
            | flag(row.compacts, COMPACTS)
            | flag(row.is_dirty, IS_DIRTY)
            | flag(row.has_marks, HAS_MARKS),
    );
    let name = row.topic.as_str();
    out.put_u8(u8::try_from(name.len()).expect("a topic name has at most 249 bytes"));
    out.put_slice(name.as_bytes());
    if row.newest != NEVER {
        put_number(out, NEWEST_INDEX, row.newest.get());
    }
}

pub(super) fn put_wake(out: &mut Vec<u8>, id: PartitionId) {
    put_key(out, WAKE, id);
}

pub(super) fn put_removal(out: &mut Vec<u8>, id: PartitionId) {
    put_key(out, REMOVAL, id);
}

/// Notes that the following records are written in this start of the store.
pub(super) fn put_run(out: &mut Vec<u8>, run: i64) {
    put_number(out, START_INDEX, run);
}

/// Writes a number as the removal of a partition that cannot exist.
fn put_number(out: &mut Vec<u8>, index: i32, number: i64) {
    let topic = TopicId(Uuid(i128::from(number).to_be_bytes()));
    put_key(out, REMOVAL, PartitionId { topic, index });
}

fn number_of(id: PartitionId) -> i64 {
    i128::from_be_bytes(id.topic.0.0) as i64
}

/// Reads a whole file.
pub(super) fn decode(file: &[u8]) -> Result<StoredTable, Unreadable> {
    let damaged = |at: usize| Unreadable::Damaged(format!("the frame at byte {at} is not intact"));
    let mut head = FORMAT.content_of(file).ok_or_else(|| damaged(0))?;
    let mut at = frame::HEAD_BYTES + head.len();
    let version = head.try_get_u16().map_err(|_| damaged(0))?;
    if version != VERSION {
        return Err(Unreadable::Newer(version));
    }
    let sealed_bytes = head.try_get_u64().map_err(|_| damaged(0))?;
    let mut changes = Vec::new();
    while let Some(mut content) = FORMAT.content_of(&file[at..]) {
        let next = at + frame::HEAD_BYTES + content.len();
        while !content.is_empty() {
            let (id, change) = get_change(&mut content).ok_or_else(|| damaged(at))?;
            match (id.index, changes.last_mut()) {
                (NEWEST_INDEX, Some((_, Change::Row(row)))) => {
                    row.newest = Timestamp(number_of(id))
                }
                _ => changes.push((id, change)),
            }
        }
        at = next;
    }
    if (at as u64) < sealed_bytes || FORMAT.is_in(&file[at..]) {
        return Err(damaged(at));
    }
    let last_start = changes.iter().rfind(|(id, _)| id.index == START_INDEX);
    let run = last_start.map_or(0, |(id, _)| number_of(*id));
    Ok(StoredTable { rows: replay(changes), length: at as u64, run })
}

/// Applies changes in their order. A map that is built from sorted rows takes half the memory.
fn replay(mut changes: Vec<(PartitionId, Change)>) -> BTreeMap<PartitionId, TableRow> {
    changes.sort_by_key(|(id, _)| *id);
    let mut rows: Vec<(PartitionId, TableRow)> = Vec::with_capacity(changes.len());
    for (id, change) in changes {
        let before = rows.pop_if(|(last, _)| *last == id).map(|(_, row)| row);
        let after = match change {
            Change::Row(row) => Some(row),
            Change::Wake => before.map(|row| TableRow { state: RowState::Woken, ..row }),
            Change::Removal => None,
        };
        rows.extend(after.map(|row| (id, row)));
    }
    rows.into_iter().collect()
}

fn get_change(input: &mut &[u8]) -> Option<(PartitionId, Change)> {
    let mut key = input.split_off(..KEY_BYTES)?;
    let kind = key.get_u8();
    let topic = TopicId(Uuid(key.get_u128().to_be_bytes()));
    let id = PartitionId { topic, index: key.get_i32() };
    match kind {
        ROW => Some((id, Change::Row(get_row(input)?))),
        WAKE => Some((id, Change::Wake)),
        REMOVAL => Some((id, Change::Removal)),
        _ => None,
    }
}

fn get_row(input: &mut &[u8]) -> Option<TableRow> {
    let mut fields = input.split_off(..FIELD_BYTES)?;
    let flags = fields[FIELD_BYTES - 2];
    let name = input.split_off(..usize::from(fields[FIELD_BYTES - 1]))?;
    Some(TableRow {
        topic: TopicName::new(std::str::from_utf8(name).ok()?).ok()?,
        log_start: Offset(fields.get_i64()),
        log_end: Offset(fields.get_i64()),
        cleaned: Offset(fields.get_i64()),
        size_bytes: fields.get_u64(),
        oldest: Timestamp(fields.get_i64()),
        newest: NEVER,
        due: Timestamp(fields.get_i64()),
        first_epoch: LeaderEpoch(fields.get_i32()),
        last_epoch: LeaderEpoch(fields.get_i32()),
        segments: fields.get_u32(),
        settings_mark: fields.get_u32(),
        state: if flags & IS_AWAKE == 0 { RowState::Dormant } else { RowState::Woken },
        compacts: flags & COMPACTS != 0,
        is_dirty: flags & IS_DIRTY != 0,
        has_marks: flags & HAS_MARKS != 0,
        is_wanted: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: i32) -> PartitionId {
        PartitionId { topic: TopicId(Uuid([7; 16])), index }
    }

    fn row() -> TableRow {
        TableRow {
            topic: TopicName::new("t").unwrap(),
            log_start: Offset(1),
            log_end: Offset(2),
            cleaned: Offset(3),
            size_bytes: 4,
            oldest: Timestamp(5),
            newest: NEVER,
            due: Timestamp(6),
            first_epoch: LeaderEpoch(7),
            last_epoch: LeaderEpoch(8),
            segments: 9,
            settings_mark: 10,
            state: RowState::Dormant,
            compacts: true,
            is_dirty: false,
            has_marks: false,
            is_wanted: false,
        }
    }

    /// A snapshot of three rows, then a wake, then a removal. Also where the last frame begins.
    fn file() -> (Vec<u8>, usize) {
        let mut rows = Vec::new();
        (0..3).for_each(|index| put_row(&mut rows, id(index), &row()));
        let snapshot = frame(&rows);
        let mut wake = Vec::new();
        put_run(&mut wake, 7);
        put_wake(&mut wake, id(1));
        let mut removal = Vec::new();
        put_removal(&mut removal, id(0));
        let before = [head(HEAD_BYTES + snapshot.len() as u64), snapshot, frame(&wake)].concat();
        ([&before, &frame(&removal)[..]].concat(), before.len())
    }

    #[test]
    fn a_row_has_these_bytes() {
        let mut out = Vec::new();
        put_row(&mut out, id(258), &row());
        let mut expected = [&[1][..], &[7; 16], &[0, 0, 1, 2]].concat();
        (1..=6).for_each(|value| expected.put_i64(value));
        (7..=10).for_each(|value| expected.put_i32(value));
        expected.extend([2, 1, b't']);
        assert_eq!(out, expected);
        assert_eq!(row_bytes(&row()), out.len() as u64);
        assert_eq!(size_of::<TableRow>(), 96);
    }

    #[test]
    fn the_newest_timestamp_follows_its_row_as_a_removal() {
        let timed = TableRow { newest: Timestamp(11), ..row() };
        let mut rows = Vec::new();
        put_row(&mut rows, id(0), &timed);
        assert_eq!(rows.len() as u64, row_bytes(&timed));
        let removal = [&[3][..], &11_i128.to_be_bytes(), &(-2_i32).to_be_bytes()].concat();
        assert_eq!(rows[row_bytes(&row()) as usize..], removal);
        put_row(&mut rows, id(1), &timed);
        // An older release has woken this log, and put it to sleep again.
        put_row(&mut rows, id(1), &row());
        let stored = decode(&[head(HEAD_BYTES), frame(&rows)].concat()).unwrap();
        assert_eq!(stored.rows, [(id(0), timed), (id(1), row())].into());
    }

    #[test]
    fn changes_apply_in_their_order() {
        let (file, _) = file();
        let rows = [(id(1), TableRow { state: RowState::Woken, ..row() }), (id(2), row())];
        assert_eq!(
            decode(&file),
            Ok(StoredTable { rows: rows.into(), length: file.len() as u64, run: 7 })
        );
    }

    #[test]
    fn only_the_last_frame_can_pass_for_torn() {
        let (file, last) = file();
        for bit in 0..8 * file.len() {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            match decode(&flipped) {
                Ok(StoredTable { length, .. }) => {
                    assert!(bit / 8 >= last && length == last as u64, "{bit}")
                }
                Err(why) => assert!(bit / 8 < last && matches!(why, Unreadable::Damaged(_))),
            }
        }
        assert!(decode(&file[..HEAD_BYTES as usize]).is_err(), "the snapshot is cut off");
    }

    #[test]
    fn a_later_version_is_no_damage() {
        assert_eq!(decode(&frame(&[0, 2])), Err(Unreadable::Newer(2)));
    }
}
