//! File and directory names, as Kafka's `LogFileUtils` and `UnifiedLog` make them.

use millrace_model::{Offset, TopicName, Uuid};

/// Longest file name of the usual file systems.
const MAX_NAME_LENGTH: usize = 255;
/// Digits of an offset in a file name.
const OFFSET_DIGITS: usize = 20;

/// The lock of a log directory.
pub(crate) const LOCK: &str = ".lock";
/// Exists unless the directory failed. Without it, files may have bytes that are in the page cache
/// only. A failure removes the file, because that works on a full disk too.
pub(crate) const SOUND: &str = ".millrace-sound";
/// The position of the scrub.
pub(crate) const SCRUB: &str = ".millrace-scrub";
/// The replica table: a row for each log with records.
pub(crate) const REPLICA_TABLE: &str = "millrace.replicas";
/// The replica table while it is rewritten.
pub(crate) const NEW_REPLICA_TABLE: &str = "millrace.replicas.tmp";
/// The two files of the journal. A clean shutdown removes them.
pub(crate) const JOURNAL_FILES: [&str; 2] = ["millrace.journal.0", "millrace.journal.1"];
/// An operator makes this file in the directory of a partition, to accept that records are missing.
/// The broker removes it when it has followed it.
pub(crate) const ACCEPT_LOSS: &str = "accept-loss";
/// The known losses of committed records.
pub(crate) const LOSSES: &str = "millrace.losses";
/// The identity of a log directory.
pub(crate) const META_PROPERTIES: &str = "meta.properties";
/// In the directory of a tiered partition: a copy of the producer snapshot at the local start.
pub(crate) const PRODUCERS_COPY: &str = "producers.copy";
/// In the directory of a partition: what the log consists of.
pub(crate) const MANIFEST: &str = "manifest";
/// Kafka's file with the topic id. A folder with records that were set aside has it in place of a manifest.
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";
/// The folder of Kafka's metadata log, which is no partition.
pub(crate) const CLUSTER_METADATA: &str = "__cluster_metadata-0";
/// Suffix of partition directories that are being deleted.
pub(crate) const DELETED_DIRECTORY: &str = "-delete";
/// Suffix of partition directories that are being copied from another log directory.
pub(crate) const FUTURE_DIRECTORY: &str = "-future";
/// Suffix of partition directories that belong to no partition of the cluster.
pub(crate) const STRAY_DIRECTORY: &str = "-stray";
/// Suffix of the files of a compacted segment while they are written.
pub(crate) const CLEANED_SUFFIX: &str = ".cleaned";

/// The name of a log: topic and partition.
pub(crate) type LogName = (TopicName, i32);

/// The kinds of files that belong to a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileKind {
    /// Batches.
    Log,
    /// Positions by offset.
    Index,
    /// Offsets by time.
    TimeIndex,
    /// The checksum of the offsets by time. Kafka has no such file.
    TimeChecksum,
    /// Aborted transactions.
    TxnIndex,
    /// The checksum of the aborted transactions. Kafka has no such file.
    TxnChecksum,
    /// Batches by the hashes of their keys. Kafka has no such file.
    KeyIndex,
    /// The idempotent producers before the segment.
    Snapshot,
}

impl FileKind {
    pub(crate) const ALL: [FileKind; 8] = [
        Self::Log,
        Self::Index,
        Self::TimeIndex,
        Self::TimeChecksum,
        Self::TxnIndex,
        Self::TxnChecksum,
        Self::KeyIndex,
        Self::Snapshot,
    ];

    fn suffix(self) -> &'static str {
        match self {
            FileKind::Log => ".log",
            FileKind::Index => ".index",
            FileKind::TimeIndex => ".timeindex",
            FileKind::TimeChecksum => ".timecrc",
            FileKind::TxnIndex => ".txnindex",
            FileKind::TxnChecksum => ".txncrc",
            FileKind::KeyIndex => ".keyindex",
            FileKind::Snapshot => ".snapshot",
        }
    }
}

/// The name of a segment's file.
pub(crate) fn file(base: Offset, kind: FileKind) -> String {
    format!("{:020}{}", base.get(), kind.suffix())
}

/// The name of a segment's file with a suffix such as [`CLEANED_SUFFIX`].
pub(crate) fn suffixed(base: Offset, kind: FileKind, suffix: &str) -> String {
    file(base, kind) + suffix
}

/// The name of the empty file that accepts a gap between two segments from `from` on.
pub(crate) fn accepted_gap(from: Offset) -> String {
    format!("{:020}.gap", from.get())
}

/// Whether an operator has made this file to accept a loss.
pub(crate) fn is_order(name: &str) -> bool {
    name == ACCEPT_LOSS || name.strip_suffix(".gap").and_then(parse_offset).is_some()
}

fn parse_offset(digits: &str) -> Option<Offset> {
    let is_offset =
        digits.len() == OFFSET_DIGITS && digits.bytes().all(|digit| digit.is_ascii_digit());
    digits.parse().ok().filter(|_| is_offset).map(Offset)
}

/// The offsets in the names of the files of one kind.
pub(crate) fn bases<'a>(all: impl IntoIterator<Item = &'a String>, kind: FileKind) -> Vec<Offset> {
    let files = all.into_iter().filter_map(|name| parse_file(name));
    files.filter(|(_, found)| *found == kind).map(|(base, _)| base).collect()
}

/// Whether a file is deleted or incomplete, so that a start removes it.
pub(crate) fn is_leftover(name: &str) -> bool {
    is_deleted_segment(name) || name.ends_with(CLEANED_SUFFIX) || name.ends_with(".tmp")
}

/// Whether a file is what remains of a deleted segment.
pub(crate) fn is_deleted_segment(name: &str) -> bool {
    name.ends_with(".deleted") && !name.starts_with('.')
}

/// The segment and kind of a file name; `None` for any other name.
pub(crate) fn parse_file(name: &str) -> Option<(Offset, FileKind)> {
    let (digits, suffix) = name.split_at_checked(OFFSET_DIGITS)?;
    let kind = FileKind::ALL.into_iter().find(|kind| kind.suffix() == suffix)?;
    Some((parse_offset(digits)?, kind))
}

/// The name of a partition's directory.
pub(crate) fn partition(topic: &TopicName, index: i32) -> String {
    format!("{topic}-{index}")
}

/// The topic and partition of a directory name; `None` for any other name.
pub(crate) fn parse_partition(name: &str) -> Option<LogName> {
    let (topic, index) = name.rsplit_once('-')?;
    if index.is_empty() || !index.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    Some((TopicName::new(topic).ok()?, index.parse().ok()?))
}

/// The name of a partition's directory that is out of use: `<topic>-<n>.<unique><suffix>`.
pub(crate) fn retired(topic: &TopicName, index: i32, unique: Uuid, suffix: &str) -> String {
    let unique: String = unique.0.iter().map(|byte| format!("{byte:02x}")).collect();
    let rest = format!("-{index}.{unique}{suffix}");
    let room = MAX_NAME_LENGTH.saturating_sub(rest.len());
    let topic = topic.as_str();
    format!("{}{rest}", &topic[..topic.len().min(room)])
}

/// For a name that [`retired`] has made: whether it is that of a topic. Long names were cut.
pub(crate) fn retired_topic(name: &str) -> Option<impl Fn(&TopicName) -> bool> {
    let suffixes = [DELETED_DIRECTORY, FUTURE_DIRECTORY, STRAY_DIRECTORY];
    let rest = suffixes.into_iter().find_map(|suffix| name.strip_suffix(suffix))?;
    let (shown, _) = parse_partition(rest.rsplit_once('.')?.0)?;
    let is_cut = name.len() == MAX_NAME_LENGTH;
    Some(move |topic: &TopicName| {
        *topic == shown || (is_cut && topic.as_str().starts_with(shown.as_str()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_are_kafkas() {
        assert_eq!(file(Offset(42), FileKind::Log), "00000000000000000042.log");
        for kind in FileKind::ALL {
            let name = file(Offset(i64::MAX), kind);
            assert_eq!(parse_file(&name), Some((Offset(i64::MAX), kind)));
        }
        for other in ["", "1.log", "00000000000000000042.log.deleted", MANIFEST] {
            assert_eq!(parse_file(other), None, "{other}");
        }
    }

    #[test]
    fn partition_directories_are_kafkas() {
        let topic = TopicName::new("a-b.c").unwrap();
        assert_eq!(partition(&topic, 7), "a-b.c-7");
        assert_eq!(parse_partition("a-b.c-7"), Some((topic.clone(), 7)));
        for other in ["x", "x-", "-1", "x-1.0123-delete", "x-+1"] {
            assert_eq!(parse_partition(other), None, "{other}");
        }
        let long = TopicName::new(&"x".repeat(249)).unwrap();
        let name = retired(&long, 123, Uuid::ONE, DELETED_DIRECTORY);
        assert_eq!(name.len(), 255);
        assert!(name.ends_with("-123.00000000000000000000000000000001-delete"));
    }
}
