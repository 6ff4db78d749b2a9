//! Folders that are set aside: cut records, replaced logs, and logs that the metadata does not give
//! to this broker. Their names end in `-stray`, so no start opens them, and neither does Kafka.
//!
//! A file in the folder says why and since when it is set aside. A folder without that file may hold
//! the only copy of its records, and is never removed for its age or for room.

pub(crate) mod erasing;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::{Disk, Mutex};
use millrace_model::limits::SET_ASIDE_FOR;
use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};

use crate::error::StorageError;
use crate::files::{Folder, NamedFile};
use crate::manifest::file::ManifestFile;
use crate::names::{self, STRAY_DIRECTORY};
use crate::{text_files, trash};

/// The file that holds a [`StrayLabel`].
const LABEL: &str = "set-aside";

/// The file that holds [`Stray::erasure`].
const ERASURE_NUMBER: &str = "last-erasure";

/// Why a folder was set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StrayReason {
    /// The records were committed, and were cut since the leader lacks them.
    Cut,
    /// Two directories had the log, and the copy in use may lack records of this one.
    Diverged,
    /// Two directories had the log, and the copy in use continues this one.
    Duplicate,
    /// The log was damaged or could not be opened, and was given up from these records on.
    Repaired,
    /// The copy may have missed an erasure, and stays because the partition may lack some of its records.
    Unerased,
    /// The partition has moved to other brokers.
    Reassigned,
    /// The cluster has gone on without this node's metadata, and the records may have been acknowledged.
    Doubtful,
    /// The manifest did not list a segment behind the end of the log. It was never synced, or it is that of another log.
    Unmarked,
    /// After a crash, the log could not be read on from here, though these records were committed.
    Torn,
}

/// Why and since when a folder is set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrayLabel {
    /// Why the folder was set aside.
    pub reason: StrayReason,
    /// When the folder was set aside.
    pub since: Timestamp,
    /// The offsets of its records; empty if they are not known.
    pub offsets: Range<Offset>,
    /// Where the log ended that a repair has given up, until it is compared with the repaired one.
    pub(crate) former: Option<FormerEnds>,
}

/// An offset of a log, and the leader epoch of the record before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordEnd {
    pub(crate) offset: Offset,
    pub(crate) epoch: LeaderEpoch,
}

/// How far a log reached before its repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FormerEnds {
    pub(crate) committed: RecordEnd,
    /// After a crash, records up to here may have been committed too.
    pub(crate) written: RecordEnd,
}

/// What a repaired log has of the copy that it has replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// Every record, so the copy is spare.
    All,
    /// Nothing shows that it lacks a record, but compaction or a tier hides the copy's last one.
    Unknown,
    /// The records that were known as committed, and not the later ones.
    Committed,
    /// Less than that: the leader's node was wrong too, or was elected uncleanly.
    LacksCommitted,
}

/// A folder that is set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stray {
    /// The folder.
    pub path: PathBuf,
    /// The topic in the folder's name. A very long name is cut.
    pub topic: TopicName,
    /// The number of the partition.
    pub index: i32,
    /// The topic's id, if it can be read.
    pub topic_id: Option<TopicId>,
    /// `None` if the metadata does not know the partition, or an older release made the folder.
    pub label: Option<StrayLabel>,
    /// The number of the last erasure that the records are known to have been through (ERASE-16).
    pub erasure: Option<u32>,
}

/// The stray folders of one log directory.
#[derive(Default)]
pub(crate) struct Strays {
    pub(crate) known: Mutex<BTreeMap<PathBuf, Stray>>,
    /// Held while a folder gets its final name, and while an erasure looks for folders. So the
    /// erasure finds a folder under one of its names.
    pub(crate) naming: Mutex<()>,
    /// When the next periodic visit is due, and the last folder of the one before.
    pub(crate) visit: Mutex<Option<(tokio::time::Instant, PathBuf)>>,
}

impl StrayReason {
    const NAMES: [(StrayReason, &str); 9] = [
        (StrayReason::Cut, "cut"),
        (StrayReason::Diverged, "diverged"),
        (StrayReason::Duplicate, "duplicate"),
        (StrayReason::Repaired, "repaired"),
        (StrayReason::Unerased, "unerased"),
        (StrayReason::Reassigned, "reassigned"),
        (StrayReason::Doubtful, "doubtful"),
        (StrayReason::Unmarked, "unmarked"),
        (StrayReason::Torn, "torn"),
    ];

    /// The reason's name in the folder's file and in reports. The names never change.
    pub fn name(self) -> &'static str {
        let found = StrayReason::NAMES.iter().find(|(reason, _)| *reason == self);
        found.expect("each reason has a name").1
    }

    /// Whether the partition lacks records of such a folder, or may lack them.
    pub fn is_loss(self) -> bool {
        use StrayReason::{Cut, Diverged, Torn, Unerased};
        matches!(self, Cut | Diverged | Torn | Unerased)
    }
}

impl StrayLabel {
    pub(crate) fn new(reason: StrayReason, since: Timestamp, offsets: Range<Offset>) -> StrayLabel {
        StrayLabel { reason, since, offsets, former: None }
    }

    /// Writes the label into a folder, without a sync.
    pub(crate) fn write(&self, folder: &Folder) -> Result<NamedFile, StorageError> {
        folder.write(LABEL, self.encode().into())
    }

    fn encode(&self) -> String {
        let Range { start, end } = self.offsets;
        let reason = self.reason.name();
        let mut text =
            format!("reason={reason}\nsince={}\nfrom={start}\nto={end}", self.since.get());
        if let Some(FormerEnds { committed, written }) = self.former {
            text += &format!("\ncommitted={} {}", committed.offset, committed.epoch);
            text += &format!("\nwritten={} {}", written.offset, written.epoch);
        }
        text_files::with_checksum(&text)
    }

    fn decode(text: &str) -> Option<StrayLabel> {
        let text = text_files::verify_text(text).ok().filter(|_| text_files::has_checksum(text))?;
        let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
        let number = |key| value(key)?.parse().ok();
        let name = value("reason=")?;
        let (reason, _) = StrayReason::NAMES.into_iter().find(|(_, known)| *known == name)?;
        let offsets = Offset(number("from=")?)..Offset(number("to=")?);
        let record_end = |key| {
            let (offset, epoch) = value(key)?.split_once(' ')?;
            let offset = Offset(offset.parse().ok()?);
            Some(RecordEnd { offset, epoch: LeaderEpoch(epoch.parse().ok()?) })
        };
        let ends = record_end("committed=").zip(record_end("written="));
        let former = ends.map(|(committed, written)| FormerEnds { committed, written });
        Some(StrayLabel { reason, since: Timestamp(number("since=")?), offsets, former })
    }
}

impl Stray {
    /// When the broker removes the folder; `None` if only an operator does.
    pub fn expires(&self) -> Option<Timestamp> {
        let label = self.label.as_ref().filter(|label| label.reason != StrayReason::Diverged)?;
        let span = i64::try_from(SET_ASIDE_FOR.as_millis()).unwrap_or(i64::MAX);
        Some(Timestamp(label.since.get().saturating_add(span)))
    }

    /// Whether the partition lacks records of the folder, or may lack them.
    pub fn is_loss(&self) -> bool {
        self.label.as_ref().is_some_and(|label| label.reason.is_loss())
    }

    /// The partition of a folder that was cut from the log in its directory.
    pub fn cut_from(&self) -> Option<PartitionId> {
        use StrayReason::{Cut, Doubtful, Repaired, Torn, Unerased, Unmarked};
        let is_cut = matches!(
            self.label.as_ref()?.reason,
            Cut | Doubtful | Repaired | Torn | Unerased | Unmarked
        );
        is_cut.then_some(PartitionId { topic: self.topic_id?, index: self.index })
    }

    /// Whether a repair has given these records up, and it is not known yet that the leader has them.
    pub fn awaits_comparison(&self) -> bool {
        self.label.as_ref().is_some_and(|label| label.former.is_some())
    }

    /// Reads a folder; `None` if it has not the name of a stray. Waits for the disk.
    pub(crate) fn read(disk: &Arc<dyn Disk>, path: PathBuf) -> Option<Stray> {
        let name = path.file_name()?.to_str()?.strip_suffix(STRAY_DIRECTORY)?;
        let (topic, index) = names::parse_partition(name.rsplit_once('.')?.0)?;
        let folder = Folder::new(disk.clone(), path.clone());
        let topic_id = text_files::topic_of_folder(&folder).ok().flatten();
        let label = text_files::read_identity(&**disk, &path.join(LABEL)).ok().flatten();
        let label = label.and_then(|text| StrayLabel::decode(&text));
        Some(Stray { path, topic, index, topic_id, label, erasure: read_erasure_number(&folder) })
    }
}

/// Durably stores [`Stray::erasure`] in a folder.
pub(crate) fn write_erasure_number(folder: &Folder, number: u32) -> Result<(), StorageError> {
    folder.replace(ERASURE_NUMBER, text_files::with_checksum(&number.to_string()).into())
}

/// A whole log that was set aside has the number in its manifest, where 0 means none.
fn read_erasure_number(folder: &Folder) -> Option<u32> {
    let text = text_files::read_identity(&*folder.disk, &folder.path.join(ERASURE_NUMBER));
    let text = text.ok().flatten().filter(|text| text_files::has_checksum(text));
    let written = text.and_then(|text| text_files::verify_text(&text).ok()?.parse().ok());
    let manifest = ManifestFile::read(folder).ok();
    let of_log = manifest.and_then(|file| Some(file.stored()?.facts.erasure));
    written.max(of_log.filter(|number| *number > 0))
}

impl Strays {
    /// Reads a stray folder and remembers it. Waits for the disk.
    pub(crate) fn add(&self, disk: &Arc<dyn Disk>, path: PathBuf) {
        if let Some(stray) = Stray::read(disk, path) {
            self.known.lock().insert(stray.path.clone(), stray);
        }
    }

    /// Labels a folder that has the name of a stray, and remembers it. If the label is lost, the
    /// folder only stays longer. Waits for the disk.
    pub(crate) fn label(&self, folder: &Folder, label: &StrayLabel) {
        if let Err(error) = label.write(folder) {
            tracing::debug!(%error, "cannot label a stray folder; it stays until it is removed");
        }
        self.add(&folder.disk, folder.path.clone());
    }

    /// Gives a folder another label. It keeps the old one if that fails. Waits for the disk.
    pub(crate) fn relabel(&self, disk: &Arc<dyn Disk>, path: PathBuf, label: &StrayLabel) {
        if let Err(error) = text_files::replace(&**disk, &path.join(LABEL), label.encode()) {
            tracing::debug!(%error, "cannot change the label of a stray folder");
        }
        self.add(disk, path);
    }

    /// Removes a folder. Waits for the disk.
    pub(crate) fn remove(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<(), StorageError> {
        trash::remove(&**disk, &[(path.to_owned(), trash::Kind::Directory)])?;
        self.known.lock().remove(path);
        Ok(())
    }

    /// Deals with a folder that may have missed an erasure, whose keys are no longer known (ERASE-21). Returns
    /// whether it stays, because the partition may lack its records. Waits for the disk.
    pub(crate) fn settle_unerased(
        &self,
        disk: &Arc<dyn Disk>,
        stray: &Stray,
    ) -> Result<bool, StorageError> {
        let Some(label) = stray.label.as_ref().filter(|_| stray.is_loss()) else {
            return self.remove(disk, &stray.path).map(|()| false);
        };
        if label.reason != StrayReason::Unerased {
            tracing::warn!(path = %stray.path.display(), "a directory that was set aside may have missed an erasure; it stays because the partition may lack its records, so save those that you need, and remove it");
            let label = StrayLabel::new(StrayReason::Unerased, label.since, label.offsets.clone());
            self.relabel(disk, stray.path.clone(), &label);
        }
        Ok(true)
    }

    /// Removes the oldest folder that may go for room; those with records that the partition lacks
    /// go last. Returns false if there is none. Waits for the disk.
    pub(crate) fn make_room(&self, disk: &Arc<dyn Disk>) -> Result<bool, StorageError> {
        let rank = |stray: &Stray| Some((stray.is_loss(), stray.expires()?, stray.path.clone()));
        let first = self.known.lock().values().filter_map(rank).min();
        let Some((.., path)) = first else { return Ok(false) };
        self.remove(disk, &path)?;
        tracing::warn!(path = %path.display(), "removed a directory that was set aside, since the disk needs the space");
        Ok(true)
    }
}
