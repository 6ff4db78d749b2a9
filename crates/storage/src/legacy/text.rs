//! Kafka's text files. A checkpoint has the version 0, the number of entries, and then one entry a line.
//!
//! Releases up to 0.4.0 end these files with a CRC32C, and some lines with a tag of their topic or partition. Each
//! bit of those is a space or a tab, which Kafka ignores. A file without them is valid too.

use millrace_host::disk::OpenMode;
use millrace_model::{LeaderEpoch, Offset, PartitionId, TopicId, TopicName};

use crate::error::{IfExists, StorageError};
use crate::files::{self, Folder};
use crate::names::LogName;

/// Largest file that is read: some 250,000 partitions with names of ordinary length.
const MAX_TEXT_BYTES: u64 = 64 << 20;
/// Characters of a checksum: a tab, and one for each bit.
const CHECKSUM_CHARS: usize = 1 + 32;

/// A line of an offset checkpoint. The tag is empty if the line has none.
pub(super) type OffsetLine = (LogName, Offset, String);

/// Reads a file; `None` if it is missing. One that is too large counts as empty, which no decoder accepts.
pub(super) fn read(folder: &Folder, name: &str) -> Result<Option<String>, StorageError> {
    let Some(file) = folder.open(name, OpenMode::Read).if_exists()? else { return Ok(None) };
    let content = file.read(|file| files::read_whole(file, MAX_TEXT_BYTES))?;
    Ok(Some(String::from_utf8_lossy(&content.unwrap_or_default()).into_owned()))
}

/// A tab, and then so many bits of a number, the lowest first.
fn in_white_space(number: u32, bits: u32) -> String {
    let bits = (0..bits).map(|bit| if number >> bit & 1 == 0 { ' ' } else { '\t' });
    std::iter::once('\t').chain(bits).collect()
}

fn checksum(text: &str) -> String {
    in_white_space(crc32c::crc32c(text.as_bytes()), u32::BITS)
}

/// The tag of a log start.
pub(super) fn topic_tag(topic: TopicId) -> String {
    in_white_space(crc32c::crc32c(&topic.0.0), u16::BITS)
}

/// The tag of the last leader epoch.
fn partition_tag(id: PartitionId) -> String {
    in_white_space(crc32c::crc32c(&id.topic.0.0) ^ id.index.cast_unsigned(), u16::BITS)
}

/// The third line of `partition.metadata`.
fn index_tag(index: i32) -> String {
    in_white_space(index.cast_unsigned(), u16::BITS)
}

/// The content of a text file without its checksum, which must be right if there is one.
pub(crate) fn without_checksum(text: &str) -> Result<&str, String> {
    let text = text.strip_suffix('\n').unwrap_or(text);
    let parts = text.len().checked_sub(CHECKSUM_CHARS).and_then(|at| text.split_at_checked(at));
    match parts {
        Some((content, found)) if found.bytes().all(|byte| matches!(byte, b' ' | b'\t')) => {
            let is_right = found == checksum(content);
            is_right.then_some(content).ok_or_else(|| "its checksum does not match".to_owned())
        }
        _ => Ok(text),
    }
}

/// Whether a text ends with a checksum in white space. Kafka writes none.
pub(crate) fn has_checksum(text: &str) -> bool {
    without_checksum(text).is_ok_and(|content| content.len() + CHECKSUM_CHARS <= text.len())
}

/// The words and the tag of each entry; `None` if the checkpoint is damaged.
fn decode_entries<const WORDS: usize>(text: &str) -> Option<Vec<([&str; WORDS], &str)>> {
    let has_tags = has_checksum(text);
    let mut lines = without_checksum(text).ok()?.lines();
    let version = lines.next()?.trim();
    let count = lines.next()?.trim().parse();
    let entries = lines.filter(|line| !line.is_empty()).map(|line| {
        let words = Vec::from_iter(line.split_whitespace()).try_into().ok()?;
        Some((words, if has_tags { &line[line.trim_end().len()..] } else { "" }))
    });
    let entries: Vec<_> = entries.collect::<Option<_>>()?;
    let has_end = has_tags || text.ends_with('\n');
    (has_end && version == "0" && count == Ok(entries.len())).then_some(entries)
}

/// `None` if the checkpoint is damaged.
pub(super) fn decode_offsets(text: &str) -> Option<Vec<OffsetLine>> {
    let lines = decode_entries(text)?.into_iter().map(|([topic, index, offset], tag)| {
        let name = (TopicName::new(topic).ok()?, index.parse().ok()?);
        Some((name, Offset(offset.parse().ok()?), tag.to_owned()))
    });
    lines.collect()
}

/// `None` if the file is damaged, or is that of another partition.
pub(super) fn decode_epochs(id: PartitionId, text: &str) -> Option<Vec<(LeaderEpoch, Offset)>> {
    let entries = decode_entries(text)?.into_iter().map(|([epoch, start], tag)| {
        let entry = (LeaderEpoch(epoch.parse().ok()?), Offset(start.parse().ok()?));
        (tag.is_empty() || tag == partition_tag(id)).then_some(entry)
    });
    entries.collect()
}

/// The topic in `partition.metadata`, which must not be tagged for another partition than `index`.
pub(super) fn decode_identity(text: &str, index: Option<i32>) -> Result<TopicId, String> {
    let mut lines = without_checksum(text)?.lines();
    match lines.next() {
        Some("version: 0") => {}
        other => return Err(format!("version '{}' is unknown", other.unwrap_or_default())),
    }
    let id = lines.next().and_then(|line| line.strip_prefix("topic_id: "));
    let id = id.ok_or("the topic id is missing")?;
    let tag = lines.next().filter(|tag| !tag.is_empty() && has_checksum(text));
    if tag.zip(index).is_some_and(|(tag, index)| tag != index_tag(index)) {
        return Err("the directory belongs to another partition of its topic".to_owned());
    }
    id.trim().parse().map_err(|_| format!("'{id}' is no topic id"))
}
