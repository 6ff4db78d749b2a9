//! Reads what the old files of one folder say about its log. The loader makes a manifest from that.
//!
//! The folder is trusted, unless one of its marks says otherwise.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_model::{LeaderEpoch, Matched, Offset, PartitionId, TopicId};

use super::{ADOPTED, HIDDEN_PRODUCERS_COPY, LEADER_EPOCHS, PARTITION_METADATA, marks, text};
use crate::batch::Header;
use crate::epochs::Epochs;
use crate::error::{IfExists, StorageError};
use crate::files::Folder;
use crate::index::{self, OffsetEntry};
use crate::manifest::{Growth, Known, LogFacts, Manifest, Prefix, SegmentEntry};
use crate::names::{self, CLEANED_SUFFIX, FileKind};
use crate::segment::{self, last_header};
use crate::table::TableRow;

/// Suffix of the files of a compacted segment while they replace the old ones.
const SWAP: &str = ".swap";
/// Suffix of the file that says that the first segments of a log are missing.
const MISSING: &str = ".missing";

/// A folder without a manifest.
struct OldFolder<'a> {
    folder: &'a Folder,
    id: PartitionId,
    row: Option<&'a TableRow>,
    names: Vec<String>,
    bases: Vec<Offset>,
    /// `None` if the epoch file is missing or damaged.
    epochs: Option<Epochs>,
    has_checked_epochs: bool,
    /// Only Kafka or format 1 has written the folder.
    is_kafkas: bool,
}

/// The topic in a folder's `partition.metadata`; `None` if that file is missing, or was never synced.
///
/// # Errors
/// If the file is damaged, or is that of another partition than `index`.
pub(crate) fn topic_id(
    folder: &Folder,
    index: Option<i32>,
) -> Result<Option<TopicId>, StorageError> {
    let identity = text::read(folder, PARTITION_METADATA)?;
    let identity = identity.filter(|text| text.bytes().any(|byte| byte != 0));
    let topic = identity.map(|text| text::decode_identity(&text, index)).transpose();
    topic.map_err(|why| StorageError::corrupt(&folder.path.join(PARTITION_METADATA), why))
}

/// What the old files tell; `None` if the folder has no `partition.metadata`. Completes an interrupted compaction.
pub(crate) fn read(
    folder: &Arc<Folder>,
    id: PartitionId,
    row: Option<&TableRow>,
    clean: bool,
    run: u64,
) -> Result<Option<Known>, StorageError> {
    let Some(identity) = text::read(folder, PARTITION_METADATA)? else { return Ok(None) };
    let mut names = folder.list()?;
    if names.iter().any(|name| name.ends_with(SWAP)) {
        complete_swaps(folder, &names)?;
        names = folder.list()?;
    }
    folder.rename(HIDDEN_PRODUCERS_COPY, names::PRODUCERS_COPY).if_exists()?;
    let epoch_file = text::read(folder, LEADER_EPOCHS)?.unwrap_or_default();
    let epochs = text::decode_epochs(id, &epoch_file).map(|entries| {
        let mut epochs = Epochs::default();
        entries.into_iter().for_each(|(epoch, start)| epochs.assign(epoch, start));
        epochs
    });
    let has_checked_epochs = text::has_checksum(&epoch_file);
    let has_own_file = names.iter().any(|name| name.starts_with(marks::PREFIX));
    let is_kafkas = !(has_own_file || has_checked_epochs || text::has_checksum(&identity));
    let bases = names::bases(&names, FileKind::Log);
    let old = OldFolder { folder, id, row, names, bases, epochs, has_checked_epochs, is_kafkas };
    old.known(clean, run).map(Some)
}

/// Removes the old files among the `names` of a folder that has a manifest.
pub(crate) fn remove_files(folder: &Folder, names: &BTreeSet<String>) -> Result<(), StorageError> {
    let is_old = |name: &&String| {
        name.starts_with(marks::PREFIX)
            || *name == LEADER_EPOCHS
            || offset_in(name, MISSING).is_some()
    };
    let mut old = names.iter().filter(is_old).chain(names.get(PARTITION_METADATA));
    old.try_for_each(|name| folder.remove(name))
}

impl OldFolder<'_> {
    fn known(&self, clean: bool, run: u64) -> Result<Known, StorageError> {
        let facts = self.facts();
        let mut durable_end = self.row.map_or(Offset::ZERO, |row| row.log_end);
        let mut epochs = self.epochs.as_ref();
        let mut segments = Vec::new();
        let mut whole_ends = Vec::new();
        for (place, base) in self.bases.iter().copied().enumerate() {
            let next = self.bases.get(place + 1).copied();
            if !clean && next.is_none() {
                break;
            }
            let is_durable = clean || next <= Some(durable_end);
            durable_end = if clean { durable_end.max(base) } else { durable_end };
            let Some((prefix, headers)) = self.outline(base)? else { continue };
            whole_ends.push(prefix.batches.end);
            if !is_durable {
                continue;
            }
            let growth = if next.is_some() { Growth::Closed } else { Growth::Open };
            segments.push((base, SegmentEntry::synced(prefix, growth)));
            durable_end = if clean { durable_end.max(prefix.batches.end) } else { durable_end };
            // Kafka may write the file long after the batches.
            epochs = epochs.filter(|epochs| {
                let mut live = headers.iter().filter(|header| header.base_offset >= facts.start);
                live.all(|header| epochs.epoch_at(header.base_offset) == header.leader_epoch)
            });
        }
        let committed = self.row.filter(|_| self.has_checked_epochs).map(|row| row.high_watermark);
        let (epochs, described_end, segments) = match epochs {
            Some(epochs) => (
                epochs.entries().to_vec(),
                durable_end.max(committed.unwrap_or_default()),
                segments,
            ),
            // The loader reads all batches, and takes the epochs from them.
            None => Default::default(),
        };
        Ok(Known {
            manifest: Manifest { id: self.id, run, facts, epochs, segments },
            described_end,
            durable_end,
            last_listed: Offset(i64::MAX),
            is_accepted_gap: self.accepted_gaps(durable_end, whole_ends),
        })
    }

    /// Kafka's compaction leaves gaps between segments, also behind the recovery point. There, a segment with a torn
    /// batch does not have one of the `whole_ends`.
    fn accepted_gaps(
        &self,
        durable_end: Offset,
        whole_ends: Vec<Offset>,
    ) -> Box<dyn Fn(Range<Offset>) -> bool> {
        if self.is_kafkas {
            let was_compacted = self.was_compacted();
            return Box::new(move |Range { start: from, .. }| {
                from < durable_end || (was_compacted && whole_ends.contains(&from))
            });
        }
        let is_adopted = self.names.iter().any(|name| name == ADOPTED);
        let accepted = Vec::from_iter(self.names.iter().filter_map(|name| offset_in(name, ".gap")));
        Box::new(move |gap| is_adopted && accepted.contains(&gap.start))
    }

    fn was_compacted(&self) -> bool {
        self.row.is_some_and(|row| row.was_compacted)
    }

    fn facts(&self) -> LogFacts {
        let mark = |kind| marks::find_offset(&self.names, self.id, kind);
        let compacted_end = mark(marks::COMPACTED);
        let maybe_dropped = self.bases.last().copied().filter(|_| self.was_compacted());
        let matched = marks::find(&self.names, self.id, marks::MATCHED).and_then(|numbers| {
            let [epoch, end, last_epoch] = numbers.try_into().ok()?;
            Some(Matched {
                epoch: LeaderEpoch(epoch.try_into().ok()?),
                end: Offset(end),
                last_epoch: LeaderEpoch(last_epoch.try_into().ok()?),
            })
        });
        let mut facts = LogFacts {
            start: self.start(),
            gaps_end: Offset(i64::MAX),
            dropped_end: mark(marks::DROPPED)
                .or(compacted_end)
                .or(maybe_dropped)
                .unwrap_or_default(),
            compacted_end: compacted_end.unwrap_or_default(),
            matched,
            ..LogFacts::default()
        };
        let first_live = self.bases.iter().copied().rfind(|base| *base <= facts.start);
        let is_mixed = mark(marks::MIXED) > Some(first_live.unwrap_or(facts.start));
        if is_mixed || marks::is_unjudged(&self.names) {
            facts.doubt(Offset::ZERO);
        }
        facts
    }

    /// The log start. Other replicas take it over, so a missing first segment alone does not move it.
    fn start(&self) -> Offset {
        let in_row = self.row.map_or(Offset::ZERO, |row| row.log_start);
        let Some(first) = self.bases.first().copied() else { return in_row };
        // A mark without its segment may be from before the log began anew at a lower offset.
        let marked = marks::find_offset(&self.names, self.id, marks::START)
            .map(|mark| if self.bases.contains(&mark) { mark } else { mark.min(first) });
        let recorded = marked.map_or(in_row, |mark| mark.max(in_row));
        // Kafka leaves a log start out of its checkpoint if a segment begins there, and deletes before it writes one.
        let has_later_epochs = self.epochs.as_ref().is_some_and(|epochs| {
            !self.has_checked_epochs || epochs.entries().iter().all(|(_, start)| *start >= first)
        });
        let mut deleted = self.names.iter().filter_map(|name| base_of(name, ".deleted"));
        let has_deleted = deleted.any(|base| (recorded..first).contains(&base));
        if self.is_kafkas || has_later_epochs || has_deleted {
            recorded.max(first)
        } else {
            recorded
        }
    }

    /// The batches of a segment, and the headers of the first and the last one; `None` if one of those is damaged.
    fn outline(&self, base: Offset) -> Result<Option<(Prefix, Vec<Header>)>, StorageError> {
        let file = self.folder.reader(base, FileKind::Log)?;
        let size = file.len()?;
        if size == 0 {
            return Ok(Some((Prefix::empty(base), Vec::new())));
        }
        let index = self.folder.reader(base, FileKind::Index).if_exists()?;
        let indexed = index.map(|index| index.read(index::last::<OffsetEntry>)).transpose()?;
        let from = indexed.and_then(|(_, last)| last).map_or(0, |entry| u64::from(entry.position));
        let first = file.read(|file| segment::first_header(file, size))?;
        let last = match file.read(|file| last_header(file, from.min(size), size))? {
            None if from > 0 => file.read(|file| last_header(file, 0, size))?,
            last => last,
        };
        let is_in_order = |(first, last): &(Header, Header)| {
            (base..=last.base_offset).contains(&first.base_offset)
                && index::relative(base, last.last_offset()).is_some()
        };
        let ends = first.zip(last).filter(is_in_order);
        Ok(ends.map(|(first, last)| (Prefix::between(size, &first, &last), vec![first, last])))
    }
}

/// Completes or drops each `.swap` segment (Kafka class `LogLoader`). The loader makes its indexes anew.
fn complete_swaps(folder: &Folder, names: &[String]) -> Result<(), StorageError> {
    // A `.swap` beside a `.cleaned` is half of a split that was not completed.
    let unfinished = names.iter().filter_map(|name| base_of(name, CLEANED_SUFFIX)).min();
    for name in names.iter().filter(|name| name.ends_with(SWAP)) {
        let Some((base, kind)) = name.strip_suffix(SWAP).and_then(names::parse_file) else {
            continue;
        };
        if kind != FileKind::Log || unfinished.is_some_and(|unfinished| base >= unfinished) {
            folder.remove(name)?;
            continue;
        }
        let target = names::file(base, FileKind::Log);
        let swap = folder.open(name, OpenMode::Read)?;
        let size = swap.len()?;
        let last = swap.read(|file| last_header(file, 0, size))?;
        if last.is_none() && size > 0 && names.contains(&target) {
            folder.remove(name)?;
            continue;
        }
        let replaced = base..last.map_or_else(|| base.next(), |last| last.next_offset());
        let is_replaced =
            |(old, kind)| replaced.contains(&old) && (old, kind) != (base, FileKind::Snapshot);
        for old in names.iter().filter(|old| names::parse_file(old).is_some_and(is_replaced)) {
            folder.remove(old)?;
        }
        folder.sync()?;
        folder.rename(name, &target)?;
    }
    folder.sync()
}

/// The base in the name of a segment's file that has a further suffix.
fn base_of(name: &str, suffix: &str) -> Option<Offset> {
    names::parse_file(name.strip_suffix(suffix)?).map(|(base, _)| base)
}

/// The offset in a name that has only digits before its suffix.
fn offset_in(name: &str, suffix: &str) -> Option<Offset> {
    name.strip_suffix(suffix)?.parse().ok().map(Offset)
}
