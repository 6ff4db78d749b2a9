//! Reads the replica table of a log directory, with a parser of its own. The offsets of a dormant
//! replica are there, and not in the checkpoints. `storage/src/table/codec.rs` describes the format.

use std::path::Path;

use millrace_host::Disk;
use millrace_host::disk::read_file;
use millrace_model::TopicId;

const FILE: &str = ".millrace-replicas";
/// More than a table of these tests ever has.
const MAX_BYTES: u64 = 1 << 30;

/// A frame begins with its magic, the length of its content and a checksum.
const FRAME_HEAD_BYTES: usize = 12;
/// A record begins with its kind, a topic id and a partition.
const KEY_BYTES: usize = 21;
/// The fields of a row before its topic's name. The last two are the flags and the name's length.
const FIELD_BYTES: usize = 66;
const ROW: u8 = 1;
const IS_AWAKE: u8 = 1;

/// The log start and the log end of a replica, if it is dormant.
pub(super) fn dormant_bounds(
    disk: &dyn Disk,
    directory: &Path,
    topic: TopicId,
    index: i32,
) -> Option<(i64, i64)> {
    let file = read_file(disk, &directory.join(FILE), MAX_BYTES).ok()?;
    let wanted = [topic.0.0.as_slice(), &index.to_be_bytes()].concat();
    let mut rest = file.as_slice();
    let mut bounds = None;
    // The first frame holds the version.
    next_frame(&mut rest)?;
    while let Some(mut records) = next_frame(&mut rest) {
        while let Some(key) = records.split_off(..KEY_BYTES) {
            let found = if key[0] == ROW { next_row(&mut records)? } else { None };
            if key[1..] == wanted[..] {
                bounds = found;
            }
        }
    }
    bounds
}

fn next_frame<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let head = rest.split_off(..FRAME_HEAD_BYTES)?;
    let length = u32::from_be_bytes(head[4..8].try_into().ok()?);
    rest.split_off(..usize::try_from(length).ok()?)
}

/// The bounds in a row, unless its replica is awake. `None` if the row is cut off.
fn next_row(records: &mut &[u8]) -> Option<Option<(i64, i64)>> {
    let fields = records.split_off(..FIELD_BYTES)?;
    records.split_off(..usize::from(fields[FIELD_BYTES - 1]))?;
    let log_start = i64::from_be_bytes(fields[..8].try_into().ok()?);
    let log_end = i64::from_be_bytes(fields[8..16].try_into().ok()?);
    Some((fields[FIELD_BYTES - 2] & IS_AWAKE == 0).then_some((log_start, log_end)))
}
