//! The marks of format 19: empty files whose names hold numbers, with a checksum that binds them to a partition.

use millrace_model::{Offset, PartitionId};

pub(super) const PREFIX: &str = ".millrace-";
const SUFFIX: &str = ".deleted";

/// The segments before this offset were deleted on purpose. The run of the store may follow.
pub(super) const START: &str = "start";
/// See [`crate::Log::dropped_end`].
pub(super) const DROPPED: &str = "dropped";
/// See [`crate::Log::compacted_end`].
pub(super) const COMPACTED: &str = "compacted";
/// The epoch, the end and the last epoch of [`crate::Log::note_match`].
pub(super) const MATCHED: &str = "matched";
/// The segments before this offset may be outdated.
pub(super) const MIXED: &str = "mixed";

/// The name of a mark.
fn name(id: PartitionId, kind: &str, numbers: &[i64]) -> String {
    let text = numbers.iter().fold(kind.to_owned(), |text, number| format!("{text}.{number}"));
    let checksum = crc32c::crc32c_append(checksum_of(id), text.as_bytes());
    format!("{PREFIX}{text}.{checksum:08x}{SUFFIX}")
}

/// The numbers of the largest intact mark of one kind. There is at least one number.
pub(super) fn find(names: &[String], id: PartitionId, kind: &str) -> Option<Vec<i64>> {
    let parse = |found: &String| {
        let rest = found.strip_prefix(PREFIX)?.strip_prefix(kind)?.strip_prefix('.')?;
        let (numbers, _) = rest.strip_suffix(SUFFIX)?.rsplit_once('.')?;
        let numbers: Option<Vec<i64>> = numbers.split('.').map(|one| one.parse().ok()).collect();
        numbers.filter(|numbers| name(id, kind, numbers) == *found)
    };
    names.iter().filter_map(parse).max()
}

/// Like [`find`], for a mark that begins with an offset.
pub(super) fn find_offset(names: &[String], id: PartitionId, kind: &str) -> Option<Offset> {
    find(names, id, kind).map(|numbers| Offset(numbers[0]))
}

/// Whether 0.4.0 had yet to decide if the folder must be copied anew.
pub(super) fn is_unjudged(names: &[String]) -> bool {
    names.iter().any(|name| name.starts_with(".millrace-unjudged"))
}

fn checksum_of(id: PartitionId) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&id.topic.0.0), &id.index.to_be_bytes())
}
