//! The file `.millrace-replicas`. In version 1 it has a row for each dormant log. A head of version 2 alone is the
//! guard: releases 0.3.0 and 0.4.0 refuse a directory that has it.
//!
//! The file is a series of frames. The head holds the version (u16) and a length that the file must reach (u64).
//! The other frames hold records: a kind (u8), a topic id and a partition (i32), and for a row its fields.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Buf;
use millrace_host::Disk;
use millrace_host::disk::{self, OpenMode};
use millrace_host::frame::{self, Format};
use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName, Uuid};

use crate::agenda::NEVER;
use crate::error::{IfExists, IoContext, StorageError};
use crate::files::{self, Folder};
use crate::table::{RowState, TableRow};

const FILE: &str = ".millrace-replicas";
const FORMAT: Format = Format(*b"MRRT");
const VERSION: u16 = 1;
const GUARD_VERSION: u16 = 2;
const HEAD_BYTES: usize = frame::HEAD_BYTES + 2 + 8;
const KEY_BYTES: usize = 1 + 16 + 4;
const FIELD_BYTES: usize = 6 * 8 + 4 * 4 + 1 + 1;
const MAX_TABLE_BYTES: u64 = 4 << 30;

const ROW: u8 = 1;
const WAKE: u8 = 2;
const REMOVAL: u8 = 3;
/// The removal of this partition has the newest timestamp of the row before it in the place of its topic id.
const NEWEST_INDEX: i32 = -2;

const IS_AWAKE: u8 = 1;
const COMPACTS: u8 = 2;
const IS_DIRTY: u8 = 4;

/// The version of the file; `None` if it is missing, or its head is damaged.
fn version(disk: &dyn Disk, directory: &Path) -> Result<Option<u16>, StorageError> {
    let path = directory.join(FILE);
    let head = disk.open(&path, OpenMode::Read).and_then(|file| file.read_new(HEAD_BYTES, 0));
    let head = head.doing("reading", &path).if_exists()?.unwrap_or_default();
    Ok(FORMAT.content_of(&head).and_then(|mut content| content.try_get_u16().ok()))
}

pub(super) fn is_guard(disk: &dyn Disk, directory: &Path) -> Result<bool, StorageError> {
    Ok(version(disk, directory)? > Some(VERSION))
}

/// Whether a directory has a table of version 1.
pub(super) fn exists(root: &Folder) -> Result<bool, StorageError> {
    Ok(version(&*root.disk, &root.path)? == Some(VERSION))
}

/// Durably replaces the file by the guard.
pub(super) fn write_guard(root: &Folder) -> Result<(), StorageError> {
    let length = HEAD_BYTES as u64;
    let head = FORMAT.encode(&[&GUARD_VERSION.to_be_bytes()[..], &length.to_be_bytes()].concat());
    let path = root.path.join(FILE);
    disk::replace_file(&*root.disk, &path, head).doing("writing", &path)
}

/// The rows of a table of version 1; `None` if it is damaged.
pub(super) fn read(root: &Folder) -> Result<Option<BTreeMap<PartitionId, TableRow>>, StorageError> {
    let Some(file) = root.open(FILE, OpenMode::Read).if_exists()? else {
        return Ok(Some(BTreeMap::new()));
    };
    Ok(file.read(|file| files::read_whole(file, MAX_TABLE_BYTES))?.and_then(|file| decode(&file)))
}

fn decode(file: &[u8]) -> Option<BTreeMap<PartitionId, TableRow>> {
    let least_length = FORMAT.content_of(file)?.get(2..)?.try_get_u64().ok()?;
    let mut rows = BTreeMap::new();
    let mut last = None;
    let mut at = HEAD_BYTES;
    while let Some(mut content) = FORMAT.content_of(&file[at..]) {
        at += frame::HEAD_BYTES + content.len();
        while !content.is_empty() {
            let mut key = content.split_off(..KEY_BYTES)?;
            let kind = key.get_u8();
            let topic = key.get_i128();
            let id =
                PartitionId { topic: TopicId(Uuid(topic.to_be_bytes())), index: key.get_i32() };
            let previous = last.replace(id);
            match kind {
                ROW => _ = rows.insert(id, get_row(&mut content)?),
                WAKE => _ = rows.entry(id).and_modify(|row| row.state = RowState::Awake),
                REMOVAL if id.index == NEWEST_INDEX => {
                    rows.entry(previous?).and_modify(|row| row.newest = Timestamp(topic as i64));
                }
                REMOVAL => _ = rows.remove(&id),
                _ => return None,
            }
        }
    }
    // Only the last frame can be torn.
    (at as u64 >= least_length && !FORMAT.is_in(&file[at..])).then_some(rows)
}

fn get_row(input: &mut &[u8]) -> Option<TableRow> {
    let mut fields = input.split_off(..FIELD_BYTES)?;
    let flags = fields[FIELD_BYTES - 2];
    let name = input.split_off(..usize::from(fields[FIELD_BYTES - 1]))?;
    let log_start = Offset(fields.get_i64());
    let log_end = Offset(fields.get_i64());
    Some(TableRow {
        log_start,
        log_end,
        high_watermark: log_end,
        was_compacted: fields.get_i64() >= 0,
        size_bytes: fields.get_u64(),
        oldest: Timestamp(fields.get_i64()),
        newest: NEVER,
        due: Timestamp(fields.get_i64()),
        first_epoch: LeaderEpoch(fields.get_i32()),
        last_epoch: LeaderEpoch(fields.get_i32()),
        segments: fields.get_u32(),
        settings_mark: fields.get_u32(),
        state: if flags & IS_AWAKE == 0 { RowState::Dormant } else { RowState::Awake },
        compacts: flags & COMPACTS != 0,
        is_dirty: flags & IS_DIRTY != 0,
        ..TableRow::awake(TopicName::new(str::from_utf8(name).ok()?).ok()?)
    })
}
