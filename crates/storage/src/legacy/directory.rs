//! Converts the checkpoint files and the old replica table of a log directory into the present table.

use std::collections::BTreeMap;

use millrace_model::{BrokerEpoch, LeaderEpoch, Offset, PartitionId};

use super::text::{self, OffsetLine};
use super::{
    CLEAN_SHUTDOWN, CLEANED, HIGH_WATERMARKS, HISTORY, LOG_STARTS, LOG_STARTS_COPY,
    RECOVERY_POINTS, import, old_table,
};
use crate::error::StorageError;
use crate::files::Folder;
use crate::names::{self, LogName};
use crate::table::{self, RowState, TableRow};

const CHECKPOINTS: [&str; 4] = [RECOVERY_POINTS, HIGH_WATERMARKS, CLEANED, LOG_STARTS];

/// In the order of their removal. A conversion that is repeated without the first ones still has the log starts.
const OLD_FILES: [&str; 10] = [
    CLEAN_SHUTDOWN,
    ".millrace-seal",
    ".millrace-erasures",
    ".millrace-erasures.unwritten",
    HISTORY,
    RECOVERY_POINTS,
    HIGH_WATERMARKS,
    CLEANED,
    LOG_STARTS,
    LOG_STARTS_COPY,
];

/// What the checkpoint files say of one log.
#[derive(Default)]
struct Checkpoint {
    recovery_point: Offset,
    high_watermark: Offset,
    was_compacted: bool,
    log_start: Offset,
    start_tag: String,
}

/// Leaves a locked directory with the guard and without old files. Their content goes into a new table, by `run`.
pub(crate) fn convert(root: &Folder, run: u64) -> Result<(), StorageError> {
    let has = |name: &str| root.disk.exists(&root.path.join(name));
    let has_guard = old_table::is_guard(&*root.disk, &root.path)?;
    let has_old_table = !has_guard && old_table::exists(root)?;
    let is_converted = has_guard && has(names::REPLICA_TABLE);
    if !is_converted && (has_old_table || CHECKPOINTS.into_iter().any(has)) {
        create_table(root, run)?;
    }
    if !has_guard {
        match old_table::write_guard(root) {
            // An old table that stays would replace the new one at the next start.
            Err(StorageError::NoSpace) if !has_old_table => {}
            written => written?,
        }
    }
    for name in OLD_FILES.into_iter().filter(|name| has(name)) {
        root.remove(name)?;
        root.sync()?;
    }
    Ok(())
}

fn create_table(root: &Folder, run: u64) -> Result<(), StorageError> {
    let marker = text::read(root, CLEAN_SHUTDOWN)?;
    let mut stop = marker.map(|text| broker_epoch_in(&text).unwrap_or(BrokerEpoch(-1)));
    let mut rows = old_table::read(root)?.unwrap_or_else(|| {
        tracing::error!(directory = %root.path.display(), "ignoring a damaged replica table and opening all partitions, which takes longer; check the disk");
        stop = None;
        BTreeMap::new()
    });
    for ((topic, index), checkpoint) in read_checkpoints(root)? {
        let path = root.path.join(names::partition(&topic, index));
        let topic_id = match import::topic_id(&Folder::new(root.disk.clone(), path), Some(index)) {
            Err(error) if error.is_disk_failure() => return Err(error),
            // Opening the folder reports a damaged identity.
            read => read.ok().flatten(),
        };
        let Some(topic_id) = topic_id else {
            let had_records =
                checkpoint.recovery_point.max(checkpoint.high_watermark) > Offset::ZERO;
            stop = stop.filter(|_| !had_records);
            continue;
        };
        let id = PartitionId { topic: topic_id, index };
        let row = checkpoint.merged(id, rows.remove(&id).unwrap_or_else(|| TableRow::awake(topic)));
        rows.extend((row.known_end().max(row.log_start) > Offset::ZERO).then_some((id, row)));
    }
    tracing::info!(directory = %root.path.display(), logs = rows.len(), "converting a log directory of Kafka or of an earlier release");
    table::file::create(root, run, rows, stop)
}

impl Checkpoint {
    /// The row of a log that is awake. No offset was lowered while the `old` row existed, so the larger one is right.
    fn merged(&self, id: PartitionId, old: TableRow) -> TableRow {
        let is_own_start = self.start_tag.is_empty() || self.start_tag == text::topic_tag(id.topic);
        TableRow {
            log_start: old.log_start.max(if is_own_start { self.log_start } else { Offset::ZERO }),
            log_end: old.log_end.max(self.recovery_point),
            last_epoch: LeaderEpoch::NONE,
            high_watermark: old.high_watermark.max(self.high_watermark),
            was_compacted: old.was_compacted || self.was_compacted,
            state: RowState::Awake,
            ..TableRow::awake(old.topic)
        }
    }
}

fn read_checkpoints(root: &Folder) -> Result<BTreeMap<LogName, Checkpoint>, StorageError> {
    let mut all = BTreeMap::<LogName, Checkpoint>::new();
    for file in CHECKPOINTS {
        for (name, offset, tag) in read_lines(root, file)? {
            let log = all.entry(name).or_default();
            match file {
                RECOVERY_POINTS => log.recovery_point = offset,
                HIGH_WATERMARKS => log.high_watermark = offset,
                CLEANED => log.was_compacted = true,
                _ => (log.log_start, log.start_tag) = (offset, tag),
            }
        }
    }
    Ok(all)
}

/// A damaged file counts as empty, as in Kafka. That would bring deleted records back, so the log starts have a copy.
fn read_lines(root: &Folder, file: &str) -> Result<Vec<OffsetLine>, StorageError> {
    let Some(content) = text::read(root, file)? else { return Ok(Vec::new()) };
    if let Some(lines) = text::decode_offsets(&content) {
        return Ok(lines);
    }
    tracing::error!(file = %root.path.join(file).display(), "ignoring a damaged checkpoint file");
    if file == LOG_STARTS { read_lines(root, LOG_STARTS_COPY) } else { Ok(Vec::new()) }
}

/// The number in `{"version":0,"brokerEpoch":14}`.
fn broker_epoch_in(marker: &str) -> Option<BrokerEpoch> {
    let (_, rest) = marker.split_once("\"brokerEpoch\"")?;
    let number = rest.trim_start().strip_prefix(':')?.split([',', '}']).next()?;
    number.trim().parse().ok().map(BrokerEpoch)
}
