//! The known losses of committed records in one log directory. They stay until an operator acknowledges them.
//!
//! A loss is stored before the log stops showing it. So a crash may find a loss twice, but never forgets one.

use std::ops::Range;

use millrace_host::Mutex;
use millrace_model::{Offset, PartitionId, Timestamp, TopicName};

use crate::error::StorageError;
use crate::files::Folder;
use crate::names::LOSSES;
use crate::text_files;

/// The most losses that a directory lists. Further ones are only counted.
const MAX_LOSSES: usize = 256;

/// The largest file that is read. A line has less than 400 bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The line that stands for [`Contents::has_outdated_rows`].
const OUTDATED_ROWS: &str = "outdated-rows";

/// How records were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossCause {
    /// Their files were missing or too short, and no other replica had the records.
    Missing,
    /// The same after a crash. Later records may be lost too.
    MissingAfterCrash,
    /// This replica dropped records, because the leader did not have them.
    Dropped,
    /// They may belong to a transaction that was aborted, because its marker may have been among the missing records.
    Aborted,
}

/// Committed records that a partition has lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// When the broker found the loss. Each loss of a directory has a later time than the one before.
    pub found: Timestamp,
    /// The partition.
    pub id: PartitionId,
    /// The topic's name.
    pub topic: TopicName,
    /// The offsets of the records.
    pub offsets: Range<Offset>,
    /// How they were lost.
    pub cause: LossCause,
    /// The number of earlier losses for which the list had no room.
    pub unlisted: u32,
}

/// The losses of one directory, and their file.
pub(crate) struct Losses {
    folder: Folder,
    current: Mutex<Contents>,
    /// What the file has. Held during a write, so that callers who wait for it share the next one.
    stored: Mutex<Contents>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Contents {
    losses: Vec<Loss>,
    /// A start after a crash has found logs that lack records. Their rows stay as the crash left them, so a clean
    /// shutdown does not make those rows exact.
    has_outdated_rows: bool,
}

impl LossCause {
    /// The cause's name in the file and in reports. The names never change.
    pub fn name(self) -> &'static str {
        match self {
            LossCause::Missing => "missing",
            LossCause::MissingAfterCrash => "missing-after-crash",
            LossCause::Dropped => "dropped",
            LossCause::Aborted => "aborted",
        }
    }
}

impl Loss {
    fn encode(&self) -> String {
        let Loss { found, id, topic, offsets: Range { start, end }, cause, unlisted } = self;
        let cause = cause.name();
        format!(
            "{} {topic} {} {} {start} {end} {cause} {unlisted}",
            found.get(),
            id.topic,
            id.index
        )
    }

    fn decode(line: &str) -> Option<Loss> {
        let words = Vec::from_iter(line.split_whitespace());
        let [found, topic, id, index, from, to, cause, unlisted] = words[..] else { return None };
        let causes = [
            LossCause::Missing,
            LossCause::MissingAfterCrash,
            LossCause::Dropped,
            LossCause::Aborted,
        ];
        Some(Loss {
            found: Timestamp(found.parse().ok()?),
            id: PartitionId { topic: id.parse().ok()?, index: index.parse().ok()? },
            topic: TopicName::new(topic).ok()?,
            offsets: Offset(from.parse().ok()?)..Offset(to.parse().ok()?),
            cause: causes.into_iter().find(|known| known.name() == cause)?,
            unlisted: unlisted.parse().ok()?,
        })
    }
}

impl Contents {
    fn add(&mut self, mut loss: Loss) {
        let is_same = |known: &Loss| known.id == loss.id && known.offsets == loss.offsets;
        if self.losses.iter().any(is_same) {
            return;
        }
        if let Some(last) = self.losses.last() {
            loss.found = loss.found.max(Timestamp(last.found.get().saturating_add(1)));
        }
        if self.losses.len() >= MAX_LOSSES
            && let Some(last) = self.losses.pop()
        {
            loss.unlisted = last.unlisted.saturating_add(1);
        }
        self.losses.push(loss);
    }

    fn encode(&self) -> String {
        let mut lines = vec!["#time topic topic-id partition from to cause unlisted".to_owned()];
        lines.extend(self.losses.iter().map(Loss::encode));
        lines.extend(self.has_outdated_rows.then(|| OUTDATED_ROWS.to_owned()));
        text_files::with_checksum(&lines.join("\n"))
    }

    fn decode(text: &str) -> Contents {
        Contents {
            losses: text.lines().filter_map(Loss::decode).take(MAX_LOSSES).collect(),
            has_outdated_rows: text.lines().any(|line| line == OUTDATED_ROWS),
        }
    }
}

impl Losses {
    /// Reads the file in a log directory. The readable lines of a damaged file still count. Waits for the disk.
    pub(crate) fn read(folder: Folder) -> Result<Losses, StorageError> {
        let path = folder.path.join(LOSSES);
        let text = match text_files::read_text(&*folder.disk, &path, MAX_FILE_BYTES) {
            Err(error) if !error.is_disk_failure() => Some(String::new()),
            read => read?,
        };
        let mut contents = text.as_deref().map(Contents::decode).unwrap_or_default();
        let is_intact =
            |text: &str| text_files::has_checksum(text) && text_files::verify_text(text).is_ok();
        if text.is_some_and(|text| !is_intact(&text)) {
            tracing::error!(path = %path.display(), "the list of lost records is damaged, so `millrace doctor` may not show all losses; check the disk");
            contents.has_outdated_rows = true;
        }
        Ok(Losses { folder, current: Mutex::new(contents.clone()), stored: Mutex::new(contents) })
    }

    /// The losses, oldest first.
    pub(crate) fn list(&self) -> Vec<Loss> {
        self.current.lock().losses.clone()
    }

    /// Whether a loss of this partition is listed.
    pub(crate) fn has(&self, id: PartitionId) -> bool {
        self.current.lock().losses.iter().any(|loss| loss.id == id)
    }

    /// Whether the rows of logs that lack records may be from before a crash.
    pub(crate) fn has_outdated_rows(&self) -> bool {
        self.current.lock().has_outdated_rows
    }

    /// Notes how a start has found the directory. Waits for the disk.
    pub(crate) fn note_start(
        &self,
        is_clean: bool,
        lacks_records: bool,
    ) -> Result<(), StorageError> {
        self.change(|contents| {
            contents.has_outdated_rows = lacks_records && (contents.has_outdated_rows || !is_clean);
        })
    }

    /// Durably adds a loss, unless it is listed. Waits for the disk.
    pub(crate) fn add(&self, loss: Loss) -> Result<(), StorageError> {
        self.change(|contents| contents.add(loss))
    }

    /// Durably removes the losses that were found up to this time. Waits for the disk.
    pub(crate) fn remove_until(&self, time: Timestamp) -> Result<(), StorageError> {
        self.change(|contents| contents.losses.retain(|loss| loss.found > time))
    }

    /// After an error, the change holds in memory, and the next change stores it.
    fn change(&self, change: impl FnOnce(&mut Contents)) -> Result<(), StorageError> {
        change(&mut self.current.lock());
        let mut stored = self.stored.lock();
        let wanted = self.current.lock().clone();
        if *stored != wanted {
            self.folder.replace(LOSSES, wanted.encode().into())?;
            *stored = wanted;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::{TopicId, Uuid};

    use super::*;

    fn loss(index: i32) -> Loss {
        Loss {
            found: Timestamp(1_000),
            id: PartitionId { topic: TopicId(Uuid([1; 16])), index },
            topic: TopicName::new("orders").unwrap(),
            offsets: Offset(5)..Offset(9),
            cause: LossCause::MissingAfterCrash,
            unlisted: 0,
        }
    }

    #[test]
    fn a_full_list_counts_further_losses_and_is_read_back() {
        let mut contents = Contents { has_outdated_rows: true, ..Contents::default() };
        for index in 0..300 {
            contents.add(loss(index));
            contents.add(loss(index));
        }
        assert_eq!(contents.losses.len(), MAX_LOSSES);
        assert_eq!(contents.losses[MAX_LOSSES - 1].unlisted as usize, 300 - MAX_LOSSES);
        assert!(contents.losses.is_sorted_by(|one, next| one.found < next.found));
        assert_eq!(Contents::decode(&contents.encode()), contents);
    }
}
