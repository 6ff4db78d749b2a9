//! File and directory names, as Kafka's `LogFileUtils` and `UnifiedLog` make them.

use millrace_model::{Offset, TopicName, Uuid};

/// Longest file name of the usual file systems.
const MAX_NAME_LENGTH: usize = 255;
/// Digits of an offset in a file name.
const OFFSET_DIGITS: usize = 20;
/// Suffix of the file by which formats 6 to 10 say where the segments of a log begin. It names no partition.
const UNBOUND_START: &str = ".start";
/// Suffix of the file that says that the first segments of a log are missing.
const MISSING_START: &str = ".missing";

/// The lock of a log directory.
pub(crate) const LOCK: &str = ".lock";
/// Exists only while a directory is closed cleanly.
pub(crate) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// Beside the marker of a clean shutdown: a digest of the logs that it has left.
pub(crate) const SEAL: &str = ".millrace-seal";
/// Exists unless the directory failed. Without it, files may have bytes that are in the page cache
/// only. A failure removes the file, because that works on a full disk too.
pub(crate) const SOUND: &str = ".millrace-sound";
/// The position of the scrub.
pub(crate) const SCRUB: &str = ".millrace-scrub";
/// The replica table: a row for each dormant log.
pub(crate) const REPLICA_TABLE: &str = ".millrace-replicas";
/// The replica table while it is rewritten.
pub(crate) const NEW_REPLICA_TABLE: &str = ".millrace-replicas.tmp";
/// Exists in the directory of a partition that Kafka or format 1 made, once its gaps are recorded.
pub(crate) const ADOPTED: &str = ".millrace-adopted";
/// An operator makes this file in the directory of a partition, to accept that records are missing at
/// the end of its log. The next start removes it.
pub(crate) const ACCEPT_LOSS: &str = "accept-loss";
/// The identity of a log directory.
pub(crate) const META_PROPERTIES: &str = "meta.properties";
/// Logs are compacted up to these offsets.
pub(crate) const CLEANED: &str = "cleaner-offset-checkpoint";
/// Logs are synced up to these offsets.
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// Log start offsets.
pub(crate) const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// A copy of the log start offsets, which no other file tells.
pub(crate) const LOG_STARTS_COPY: &str = ".millrace-log-starts";
/// Marks a folder that had no marks, or whose marks an operator has overruled, until the metadata says whether
/// it must be copied anew. The new marks would vouch for the folder, so the doubt has two files, and either counts.
pub(crate) const UNJUDGED: [&str; 2] = [".millrace-unjudged", ".millrace-unjudged.deleted"];
/// In the directory of a tiered partition: a copy of the producer snapshot at the local start.
pub(crate) const PRODUCERS_COPY: &str = ".millrace-producers";
/// High watermarks.
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// The identity of a partition.
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";
/// The leader epochs of a partition.
pub(crate) const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";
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
/// Suffix of the files of a compacted segment while they replace the old ones.
pub(crate) const SWAP: &str = ".swap";

/// How the names of the empty files begin that are witnesses for the segments of a log.
pub(crate) const MARK_PREFIX: &str = ".millrace-";
/// How these names end. Kafka and older releases remove such files when they open the log.
pub(crate) const MARK_SUFFIX: &str = ".deleted";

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

/// The name of a segment's file with a suffix such as [`SWAP`].
pub(crate) fn suffixed(base: Offset, kind: FileKind, suffix: &str) -> String {
    file(base, kind) + suffix
}

/// The name of the empty file that accepts a gap between two segments from `from` on.
pub(crate) fn accepted_gap(from: Offset) -> String {
    format!("{:020}.gap", from.get())
}

/// The name of the empty file which says that exactly this accepted gap is Kafka's, and no operator's.
pub(crate) fn adopted_gap(from: Offset, to: Offset) -> String {
    format!("{ADOPTED}.{}.{}", from.get(), to.get())
}

/// The first offset of the gap in a name that [`accepted_gap`] or [`adopted_gap`] has made.
pub(crate) fn parse_gap(name: &str) -> Option<Offset> {
    match name.strip_prefix(ADOPTED) {
        Some(offsets) => offsets.split('.').nth(1)?.parse().ok().map(Offset),
        None => parse_offset(name.strip_suffix(".gap")?),
    }
}

/// The offset in the name of a start mark of formats 6 to 10, `OFFSET.start`.
pub(crate) fn parse_unbound_start(name: &str) -> Option<Offset> {
    parse_offset(name.strip_suffix(UNBOUND_START)?)
}

/// The name of the empty file that says that the empty segment at `base` stands for missing ones.
pub(crate) fn missing_start(base: Offset) -> String {
    format!("{:020}{MISSING_START}", base.get())
}

/// The offset in a name that [`missing_start`] has made.
pub(crate) fn parse_missing_start(name: &str) -> Option<Offset> {
    parse_offset(name.strip_suffix(MISSING_START)?)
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
    [".deleted", CLEANED_SUFFIX, ".tmp"].iter().any(|suffix| name.ends_with(suffix))
}

/// Whether a file is what remains of a deleted segment.
pub(crate) fn is_deleted_segment(name: &str) -> bool {
    name.ends_with(MARK_SUFFIX) && !name.starts_with(MARK_PREFIX)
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
        for other in ["", "1.log", "00000000000000000042.log.deleted", LEADER_EPOCHS] {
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
