//! The small text files of a log directory: offsets by partition, leader epochs, identities.
//!
//! Offset checkpoints (Kafka class `OffsetCheckpointFile`): the version 0, the number of entries,
//! then `topic partition offset` a line. Leader epochs (`LeaderEpochCheckpointFile`): the same head,
//! then `epoch startOffset` a line.
//!
//! Kafka's text files have no checksum, and a flipped bit turns one offset into another. So a CRC32C
//! stands at the end of the last line, each bit written as a space or a tab: Kafka ignores white space
//! there. A file without it, as Kafka writes it, is valid too.
//!
//! The checkpoints know logs by name, and an old log start could delete the records of a new topic of
//! that name. So each log start is followed by a [`TopicTag`], in white space too. The last leader epoch is
//! followed by a tag of its partition, since the epochs of another log could truncate the followers of this one.
//! The first log start also has the store's run behind its topic, since a clone may have deleted more.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_host::{Disk, disk};
use millrace_model::{BrokerEpoch, LeaderEpoch, Offset, PartitionId, TopicId, TopicName};

use crate::error::{IfExists, IoContext, StorageError};
use crate::files::{Folder, read_whole};
use crate::names::{
    CLEANED, HIGH_WATERMARKS, LOG_STARTS, LOG_STARTS_COPY, LogName, PARTITION_METADATA,
    RECOVERY_POINTS,
};

/// Largest checkpoint that is read: some 250,000 partitions with names of ordinary length.
const MAX_CHECKPOINT_BYTES: u64 = 64 << 20;
/// Largest identity file that is read; real ones have about 100 bytes.
const MAX_IDENTITY_BYTES: u64 = 64 << 10;
/// Characters of a checksum: a tab, which no flipped bit turns into a digit of the offset before it,
/// and one for each bit.
const CHECKSUM_CHARS: usize = 1 + 32;

/// Bits of a run, which is a time in milliseconds.
const RUN_BITS: u32 = 48;

/// A hash of a topic id, and perhaps of more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicTag(u16);

impl TopicTag {
    fn of(topic: TopicId) -> TopicTag {
        TopicTag(crc32c::crc32c(&topic.0.0) as u16)
    }

    /// A tag that also differs between the partitions of a topic.
    fn of_partition(id: PartitionId) -> TopicTag {
        TopicTag(TopicTag::of(id.topic).0 ^ id.index as u16)
    }

    /// A tag that also differs between the leader epochs of a partition.
    fn of_epoch(id: PartitionId, epoch: LeaderEpoch) -> TopicTag {
        let of_partition = TopicTag::of_partition(id).0.into();
        TopicTag(crc32c::crc32c_append(of_partition, &epoch.get().to_be_bytes()) as u16)
    }

    fn encode(self) -> String {
        in_white_space(self.0.into(), u16::BITS)
    }

    /// The tag at the end of a line, if it has one.
    fn at_end_of(line: &str) -> Option<TopicTag> {
        let tag = from_white_space(&line[line.trim_end().len()..], u16::BITS)?;
        tag.try_into().ok().map(TopicTag)
    }
}

/// A line of an offset checkpoint.
type OffsetLine = (LogName, Offset, Option<TopicTag>);

/// The content of an offset checkpoint.
#[derive(Default)]
struct OffsetFile {
    lines: Vec<OffsetLine>,
    /// The run of the store that has written it, if it names one.
    run: Option<i64>,
}

impl OffsetFile {
    fn decode(text: &str) -> Result<OffsetFile, String> {
        Ok(OffsetFile { lines: decode_offsets(text)?, run: run_in(text) })
    }
}

/// The entries of one log in the checkpoint files of its directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogCheckpoint {
    /// Everything before it is synced.
    pub(crate) recovery_point: Option<Offset>,
    /// The log begins here; earlier records were deleted.
    pub(crate) log_start: Option<Offset>,
    /// The topic whose log start that is; `None` if Kafka, an older release or another store wrote it.
    pub(crate) start_tag: Option<TopicTag>,
    /// The run that the file named. An opening store forgets it if it is its own.
    pub(crate) start_run: Option<i64>,
    pub(crate) high_watermark: Option<Offset>,
    /// The partition and the leader epoch of the record before the high watermark, if they were known.
    pub(crate) high_watermark_tag: Option<TopicTag>,
    /// Everything before it is compacted.
    pub(crate) cleaned: Option<Offset>,
}

/// The checkpoints of a directory's logs.
pub(crate) type Checkpoints = BTreeMap<LogName, LogCheckpoint>;

type Field = fn(&mut LogCheckpoint) -> &mut Option<Offset>;

impl LogCheckpoint {
    /// These entries with another log start, of a log of `topic`.
    pub(crate) fn with_start(self, log_start: Option<Offset>, topic: TopicId) -> LogCheckpoint {
        let start_tag = log_start.map(|_| TopicTag::of(topic));
        LogCheckpoint { log_start, start_tag, start_run: None, ..self }
    }

    /// The log start, unless it is that of another topic with the same name.
    pub(crate) fn start_of(self, topic: TopicId) -> Option<Offset> {
        self.log_start.filter(|_| self.start_tag.is_none_or(|tag| tag == TopicTag::of(topic)))
    }

    /// These entries with another high watermark. The record before it has `last_epoch`, which is
    /// `LeaderEpoch::NONE` if the log has forgotten that record.
    pub(crate) fn with_high_watermark(
        self,
        offset: Offset,
        id: PartitionId,
        last_epoch: LeaderEpoch,
    ) -> LogCheckpoint {
        let tag = (last_epoch != LeaderEpoch::NONE).then(|| TopicTag::of_epoch(id, last_epoch));
        let kept = self.high_watermark_tag.filter(|_| self.high_watermark == Some(offset));
        LogCheckpoint { high_watermark: Some(offset), high_watermark_tag: tag.or(kept), ..self }
    }

    /// Whether the high watermark can be that of a log whose record before it has `last_epoch`. An older copy
    /// of a folder may have other records at those offsets, which were never committed.
    pub(crate) fn commits(self, id: PartitionId, last_epoch: LeaderEpoch) -> bool {
        self.high_watermark_tag.is_none_or(|tag| tag == TopicTag::of_epoch(id, last_epoch))
    }

    /// The tag that the checkpoint file of this name holds.
    fn tag_in(self, file: &str) -> Option<TopicTag> {
        match file {
            LOG_STARTS => self.start_tag,
            HIGH_WATERMARKS => self.high_watermark_tag,
            _ => None,
        }
    }

    /// Whether records of the log were synced, and with them its folder and its identity.
    pub(crate) fn has_synced_records(self) -> bool {
        self.recovery_point > Some(Offset::ZERO)
    }

    /// Whether the log had synced or committed records.
    pub(crate) fn has_records(self) -> bool {
        self.has_synced_records() || self.high_watermark > Some(Offset::ZERO)
    }

    /// For each checkpoint file, whether the two entries differ in it.
    pub(crate) fn differences(mut self, mut other: LogCheckpoint) -> [bool; CHECKPOINT_FILES] {
        FILES.map(|(name, field)| {
            field(&mut self) != field(&mut other) || self.tag_in(name) != other.tag_in(name)
        })
    }
}

/// The number of checkpoint files in a directory.
pub(crate) const CHECKPOINT_FILES: usize = 4;

/// Kafka's four files, and what each of them holds.
const FILES: [(&str, Field); CHECKPOINT_FILES] = [
    (RECOVERY_POINTS, |log| &mut log.recovery_point),
    (LOG_STARTS, |log| &mut log.log_start),
    (HIGH_WATERMARKS, |log| &mut log.high_watermark),
    (CLEANED, |log| &mut log.cleaned),
];

/// Reads the checkpoints of a directory, and says which files must be written again. A damaged file counts
/// as empty, as in Kafka: the start then scans more of the logs than it would have to. Damaged log starts
/// would bring deleted records back, so they are read from their copy.
pub(crate) fn read_checkpoints(
    folder: &Folder,
) -> Result<(Checkpoints, [bool; CHECKPOINT_FILES]), StorageError> {
    let mut checkpoints = Checkpoints::new();
    let mut is_unwritten = [false; CHECKPOINT_FILES];
    for ((name, field), is_unwritten) in FILES.into_iter().zip(&mut is_unwritten) {
        let path = folder.path.join(name);
        let mut offsets = match read_text(folder.disk.as_ref(), &path, MAX_CHECKPOINT_BYTES) {
            Ok(None) => continue,
            Ok(Some(text)) => OffsetFile::decode(&text),
            Err(StorageError::Corrupt { why, .. }) => Err(why),
            Err(error) => return Err(error),
        };
        if name == LOG_STARTS && !offsets.as_ref().is_ok_and(|file| file.lines.is_empty()) {
            let copied = copied_log_starts(folder)?;
            *is_unwritten = offsets.is_err() || copied.is_none();
            if let (Err(why), Some(copied)) = (&offsets, copied) {
                tracing::error!(file = %path.display(), why, "a checkpoint file is damaged; using its copy");
                offsets = Ok(copied);
            }
        }
        let offsets = offsets.inspect_err(|why| {
            tracing::error!(file = %path.display(), why, "ignoring a damaged checkpoint file; it will be written again");
        });
        let OffsetFile { lines, run } = offsets.unwrap_or_default();
        for (log, offset, tag) in lines {
            let entry = checkpoints.entry(log).or_default();
            *field(entry) = Some(offset);
            match name {
                LOG_STARTS => (entry.start_tag, entry.start_run) = (tag, run),
                HIGH_WATERMARKS => entry.high_watermark_tag = tag,
                _ => {}
            }
        }
    }
    Ok((checkpoints, is_unwritten))
}

/// The log starts in the copy of their checkpoint, if it is intact and of the same write. An older copy
/// could delete the records of a new log with an old name. So the checkpoint must still have the
/// copy's text or its checksum.
fn copied_log_starts(folder: &Folder) -> Result<Option<OffsetFile>, StorageError> {
    let read = |name| {
        let file = folder.open(name, OpenMode::Read).if_exists()?;
        let content = file.map(|file| file.read(|file| read_whole(file, MAX_CHECKPOINT_BYTES)));
        Ok::<_, StorageError>(content.transpose()?.flatten().unwrap_or_default())
    };
    let original = read(LOG_STARTS)?;
    let copy = read(LOG_STARTS_COPY)?;
    let text = str::from_utf8(&copy).ok().filter(|text| has_checksum(text));
    let Some(text) = text.filter(|_| original.len() <= copy.len()) else { return Ok(None) };
    let (entries, checksum) = copy.split_at(copy.len().saturating_sub(CHECKSUM_CHARS + 1));
    let is_same_write = original.starts_with(entries) || original.ends_with(checksum);
    Ok(OffsetFile::decode(text).ok().filter(|_| is_same_write))
}

/// The run behind the first topic of an offset checkpoint.
fn run_in(text: &str) -> Option<i64> {
    let first = text.lines().nth(2).filter(|_| has_checksum(text))?;
    let behind = first.trim_start_matches(|c: char| !c.is_whitespace());
    let space = &behind[..behind.len() - behind.trim_start().len()];
    from_white_space(space, RUN_BITS)?.try_into().ok()
}

/// Replaces the checkpoint file with this number, durably. `run` is the store's, or 0 if that is not stored.
pub(crate) fn write_checkpoint(
    folder: &Folder,
    file: usize,
    entries: &Checkpoints,
    run: i64,
) -> Result<(), StorageError> {
    let (name, field) = FILES[file];
    let lines = entries.iter().filter_map(|(log, entry)| {
        let tag = entry.tag_in(name);
        Some((log, (*field(&mut { *entry }))?, tag))
    });
    let is_wanted = |run: &u64| name == LOG_STARTS && (1..1 << RUN_BITS).contains(run);
    let text = encode_offsets(lines.clone(), u64::try_from(run).ok().filter(is_wanted));
    if name == LOG_STARTS && lines.clone().next().is_some() {
        replace(folder.disk.as_ref(), &folder.path.join(LOG_STARTS_COPY), text.clone())?;
    }
    replace(folder.disk.as_ref(), &folder.path.join(name), text)
}

/// The checksum of a text, in spaces and tabs.
pub(crate) fn checksum(text: &str) -> String {
    in_white_space(crc32c::crc32c(text.as_bytes()).into(), u32::BITS)
}

/// A tab, and then so many bits of a number, the lowest first.
fn in_white_space(number: u64, bits: u32) -> String {
    let bits = (0..bits).map(|bit| if number >> bit & 1 == 0 { ' ' } else { '\t' });
    std::iter::once('\t').chain(bits).collect()
}

/// The number that [`in_white_space`] has written with so many bits.
fn from_white_space(space: &str, bits: u32) -> Option<u64> {
    let digits = space.bytes().skip(1).rev();
    (space.len() == 1 + bits as usize)
        .then(|| digits.fold(0, |number, bit| number << 1 | u64::from(bit == b'\t')))
}

/// The content of a text file without its checksum, which must be right if there is one.
pub(crate) fn verify_text(text: &str) -> Result<&str, String> {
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

/// Whether a text ends with a checksum. Kafka writes none.
pub(crate) fn has_checksum(text: &str) -> bool {
    verify_text(text).is_ok_and(|content| content.len() + CHECKSUM_CHARS <= text.len())
}

fn encode_entries(entries: impl Iterator<Item = String>) -> String {
    let entries: Vec<String> = entries.collect();
    if entries.is_empty() {
        // Kafka takes no white space behind the number of entries.
        return "0\n0\n".to_owned();
    }
    let text = format!("0\n{}\n{}", entries.len(), entries.join("\n"));
    let checksum = checksum(&text);
    format!("{text}{checksum}\n")
}

/// The words of each entry of a checkpoint, and its whole line.
fn decode_entries<const WORDS: usize>(text: &str) -> Result<Vec<([&str; WORDS], &str)>, String> {
    if !text.ends_with('\n') && !has_checksum(text) {
        // Kafka ends each line.
        return Err("it has lost its end".to_owned());
    }
    let mut lines = verify_text(text)?.lines();
    let version = lines.next().unwrap_or_default();
    if version.trim() != "0" {
        return Err(format!("version '{version}' is unknown"));
    }
    let count = lines.next().unwrap_or_default();
    let lines = lines.filter(|line| !line.is_empty());
    let entries = lines.map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        words.try_into().map(|words| (words, line)).map_err(|_| format!("'{line}' is no entry"))
    });
    let entries = entries.collect::<Result<Vec<_>, _>>()?;
    if count.trim().parse() != Ok(entries.len()) {
        return Err(format!("it has {} entries instead of '{count}'", entries.len()));
    }
    Ok(entries)
}

fn encode_offsets<'a>(
    lines: impl Iterator<Item = (&'a LogName, Offset, Option<TopicTag>)>,
    mut run: Option<u64>,
) -> String {
    encode_entries(lines.map(|((topic, index), offset, tag)| {
        let tag = tag.map(TopicTag::encode);
        let space = run.take().map_or_else(|| " ".to_owned(), |run| in_white_space(run, RUN_BITS));
        format!("{topic}{space}{index} {offset}{}", tag.unwrap_or_default())
    }))
}

fn decode_offsets(text: &str) -> Result<Vec<OffsetLine>, String> {
    let is_ours = has_checksum(text);
    let entries = decode_entries(text)?.into_iter().map(|([topic, index, offset], line)| {
        let name = TopicName::new(topic).ok().zip(index.parse().ok());
        let tag = TopicTag::at_end_of(line).filter(|_| is_ours);
        let entry = name.zip(offset.parse().ok()).map(|(name, offset)| (name, Offset(offset), tag));
        entry.ok_or_else(|| format!("'{topic} {index} {offset}' is no entry"))
    });
    entries.collect()
}

pub(crate) fn encode_epochs(id: PartitionId, epochs: &[(LeaderEpoch, Offset)]) -> String {
    let mut lines = Vec::from_iter(epochs.iter().map(|(epoch, start)| format!("{epoch} {start}")));
    if let Some(last) = lines.last_mut() {
        *last += &TopicTag::of_partition(id).encode();
    }
    encode_entries(lines.into_iter())
}

/// The tag behind the last entry of a file.
pub(crate) fn last_tag(text: &str) -> Option<TopicTag> {
    TopicTag::at_end_of(verify_text(text).ok().filter(|_| has_checksum(text))?)
}

/// The files of Kafka and of older releases name no partition, and pass for those of any.
pub(crate) fn decode_epochs(
    id: PartitionId,
    text: &str,
) -> Result<Vec<(LeaderEpoch, Offset)>, String> {
    if last_tag(text).is_some_and(|tag| tag != TopicTag::of_partition(id)) {
        return Err("it is that of another partition".to_owned());
    }
    let entries = decode_entries(text)?.into_iter().map(|([epoch, start], _)| {
        let entry = epoch.parse().ok().map(LeaderEpoch).zip(start.parse().ok().map(Offset));
        entry.ok_or_else(|| format!("'{epoch} {start}' is no entry"))
    });
    entries.collect()
}

pub(crate) fn encode_partition_metadata(id: PartitionId) -> String {
    // Kafka reads two lines.
    let text = format!("version: 0\ntopic_id: {}\n{}", id.topic, index_tag(id.index));
    let checksum = checksum(&text);
    text + &checksum
}

/// The lowest 16 bits of a partition's number. The topic id alone would let the folder of one partition
/// pass for that of another.
fn index_tag(index: i32) -> String {
    in_white_space(index.cast_unsigned().into(), u16::BITS)
}

/// Like [`decode_partition_metadata`], for the folder of partition `index`. The files of Kafka and of
/// older releases name no partition.
pub(crate) fn decode_identity_of(index: i32, text: &str) -> Result<TopicId, String> {
    let topic = decode_partition_metadata(text)?;
    let tag = verify_text(text)?.split('\n').nth(2).filter(|_| has_checksum(text));
    if tag.is_some_and(|tag| !tag.is_empty() && tag != index_tag(index)) {
        return Err("the folder is that of another partition of its topic".to_owned());
    }
    Ok(topic)
}

fn decode_partition_metadata(text: &str) -> Result<TopicId, String> {
    let mut lines = verify_text(text)?.lines();
    match lines.next() {
        Some("version: 0") => {}
        other => return Err(format!("version '{}' is unknown", other.unwrap_or_default())),
    }
    let id = lines.next().and_then(|line| line.strip_prefix("topic_id: "));
    let id = id.ok_or("the topic id is missing")?;
    id.trim().parse().map_err(|_| format!("'{id}' is no topic id"))
}

pub(crate) fn encode_clean_shutdown(epoch: BrokerEpoch) -> String {
    format!("{{\"version\":0,\"brokerEpoch\":{epoch}}}")
}

/// The broker epoch of a clean-shutdown marker; `None` if it has none.
pub(crate) fn decode_clean_shutdown(text: &str) -> Option<BrokerEpoch> {
    let (_, rest) = text.split_once("\"brokerEpoch\"")?;
    let number = rest.trim_start().strip_prefix(':')?.trim_start();
    let end = number.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(number.len());
    number[..end].parse().ok().map(BrokerEpoch)
}

/// Reads a text file; `None` if there is none.
pub(crate) fn read_text(
    disk: &dyn Disk,
    path: &Path,
    limit: u64,
) -> Result<Option<String>, StorageError> {
    let content = disk::read_file(disk, path, limit).doing("reading", path).if_exists()?;
    let text = content.map(String::from_utf8).transpose();
    text.map_err(|_| StorageError::corrupt(path, "it is not UTF-8"))
}

pub(crate) fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Option<String>, StorageError> {
    read_text(disk, path, MAX_IDENTITY_BYTES)
}

/// The topic that a partition's folder names; `None` if its identity is missing or damaged. Only a failure of
/// the disk is an error.
pub(crate) fn topic_of_folder(
    disk: &dyn Disk,
    folder: &Path,
) -> Result<Option<TopicId>, StorageError> {
    let text = match read_identity(disk, &folder.join(PARTITION_METADATA)) {
        Err(error) if error.is_disk_failure() => return Err(error),
        read => read.ok().flatten(),
    };
    Ok(text.and_then(|text| decode_partition_metadata(&text).ok()))
}

pub(crate) fn replace(disk: &dyn Disk, path: &Path, text: String) -> Result<(), StorageError> {
    disk::replace_file(disk, path, Bytes::from(text)).doing("writing", path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_written_as_kafka_does() {
        let offsets = [("a.b", 12, 7), ("plain", 0, 60)].map(|(topic, index, offset)| {
            ((TopicName::new(topic).unwrap(), index), Offset(offset), None)
        });
        let lines = || offsets.iter().map(|(name, offset, tag)| (name, *offset, *tag));
        let with_run = encode_offsets(lines(), Some(1_800_000_000_123));
        assert_eq!(run_in(&with_run), Some(1_800_000_000_123));
        assert_eq!(decode_offsets(&with_run).unwrap(), offsets);
        let text = encode_offsets(lines(), None);
        assert_eq!(run_in(&text), None);
        assert_eq!(text.trim_end(), "0\n2\na.b 12 7\nplain 0 60");
        assert_eq!(decode_offsets(&text).unwrap(), offsets);
        assert_eq!(decode_offsets("0\n2\na.b 12 7\nplain 0 60\n").unwrap(), offsets);
        assert_eq!(encode_offsets([].into_iter(), Some(7)), "0\n0\n");
        assert_eq!(decode_offsets("0\n0\n"), Ok(Vec::new()));
    }

    #[test]
    fn damaged_checkpoints_are_refused() {
        for bad in ["", "1\n0\n", "0\n", "0\nx\n", "0\n2\na 0 1\n", "0\n1\na 0\n", "0\n1\na 0 x\n"]
        {
            assert!(decode_offsets(bad).is_err(), "{bad:?}");
        }
        for bad in ["0\n1\n5\n", "0\n1\nx 5\n", "0\n2\n1 5\n"] {
            assert!(decode_epochs(partition(), bad).is_err(), "{bad:?}");
        }
    }

    fn partition() -> PartitionId {
        PartitionId { topic: "Tt6qvHRxQMuVfnceAfvNnw".parse().unwrap(), index: 3 }
    }

    #[test]
    fn epochs_are_written_as_kafka_does() {
        let epochs = vec![(LeaderEpoch(0), Offset(0)), (LeaderEpoch(5), Offset(100))];
        assert_eq!(encode_epochs(partition(), &epochs).trim_end(), "0\n2\n0 0\n5 100");
        assert_eq!(decode_epochs(partition(), "0\n2\n0 0\n5 100\n"), Ok(epochs));
    }

    #[test]
    fn a_flipped_bit_never_gives_another_content() {
        fn check<T: PartialEq>(text: &str, decode: impl Fn(&str) -> Result<T, String>) {
            let right = decode(text).unwrap();
            for bit in 0..8 * text.len() {
                let mut bytes = text.as_bytes().to_vec();
                bytes[bit / 8] ^= 1 << (bit % 8);
                let Ok(damaged) = String::from_utf8(bytes) else { continue };
                assert!(decode(&damaged).map_or(true, |content| content == right), "{damaged:?}");
            }
        }
        check(
            &encode_epochs(
                partition(),
                &[(LeaderEpoch(0), Offset(0)), (LeaderEpoch(5), Offset(100))],
            ),
            |text| decode_epochs(partition(), text),
        );
        check("0\n0\n", decode_offsets);
        let name = (TopicName::new("t").unwrap(), 0);
        for offset in 0..100 {
            check(
                &encode_offsets([(&name, Offset(offset), None)].into_iter(), None),
                decode_offsets,
            );
        }
        let id = "Tt6qvHRxQMuVfnceAfvNnw".parse().unwrap();
        check(
            &encode_partition_metadata(PartitionId { topic: id, index: 3 }),
            decode_partition_metadata,
        );
    }

    #[test]
    fn identities_are_written_as_kafka_does() {
        let text = "version: 0\ntopic_id: Tt6qvHRxQMuVfnceAfvNnw";
        let id = decode_partition_metadata(text).unwrap();
        let written = encode_partition_metadata(PartitionId { topic: id, index: 3 });
        assert_eq!(written.trim_end(), text);
        assert_eq!(decode_identity_of(3, &written), Ok(id));
        assert!(decode_identity_of(2, &written).is_err());
        let older = format!("{text}\n{}", checksum(&format!("{text}\n")));
        assert_eq!(decode_identity_of(2, &older), Ok(id));
        assert_eq!(decode_identity_of(2, text), Ok(id));
        assert!(decode_partition_metadata("version: 1\ntopic_id: x").is_err());
        assert!(decode_partition_metadata("version: 0\n").is_err());

        let marker = "{\"version\":0,\"brokerEpoch\":14}";
        assert_eq!(decode_clean_shutdown(marker), Some(BrokerEpoch(14)));
        assert_eq!(encode_clean_shutdown(BrokerEpoch(14)), marker);
        assert_eq!(decode_clean_shutdown("{ \"brokerEpoch\" : -1 }"), Some(BrokerEpoch(-1)));
        assert_eq!(decode_clean_shutdown(""), None);
    }
}
