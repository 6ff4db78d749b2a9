//! Compares the segment files of a log with its manifest, and loads the segments. Writes nothing.
//!
//! Of a segment that was complete and synced, only the first and the last header are read. Any other segment is
//! scanned with checksums, and the log ends before the first batch that the manifest does not vouch for.

use std::collections::BTreeSet;
use std::io;

use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::{LeaderEpoch, Offset};

use super::LogLoader;
use crate::batch::{self, Header};
use crate::epochs::Epochs;
use crate::error::StorageError;
use crate::index::{ALL_IN_FILE, TimeProof};
use crate::manifest::{self, Growth, LogFacts, Manifest, Prefix, SegmentEntry};
use crate::names::{self, CLEANED_SUFFIX, FileKind};
use crate::scan::{Scanned, Scanner};
use crate::segment::{self, Segment};
use crate::segment_files::SegmentFiles;
use crate::time_checksum::{self, SMALL_SEGMENT_BYTES};
use crate::txn_index::TxnIndex;
use crate::verdict::Findings;

/// Progress is counted each time this number of bytes was scanned.
const PROGRESS_BYTES: u64 = 4 << 20;

/// The segments of a log, and what was found in them.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) segments: Vec<Segment>,
    pub(super) end: Offset,
    /// See [`Findings::mismatch`]. The survey ends before that segment.
    mismatch: Option<Offset>,
    /// The bases of the scanned segments. Their indexes are only in memory.
    pub(super) scanned: Vec<Offset>,
    /// The bases of the scanned segments that have transactional batches.
    pub(super) transactional: BTreeSet<Offset>,
    /// The bases of the segments that may have damaged batches, or lack some before the next segment.
    pub(super) suspects: Vec<Offset>,
    /// The bases of the segments whose batches are still in their `.cleaned` file.
    pub(super) swapped: Vec<Offset>,
    /// The bases of the segments whose file goes on behind their batches, with the bytes of that surplus.
    pub(super) surplus: Vec<(Offset, u64)>,
}

/// What a scan checks each batch against.
struct Expectations {
    facts: LogFacts,
    epochs: Epochs,
    /// The batches before this offset were synced. A wrong checksum there is damage, not a torn write.
    durable_end: Offset,
}

impl Survey {
    pub(super) fn findings(&self) -> Findings {
        Findings { mismatch: self.mismatch, end: self.end }
    }
}

impl Expectations {
    fn has_epoch_of(&self, header: &Header) -> bool {
        let epoch = header.leader_epoch;
        header.base_offset < self.facts.start
            || [LeaderEpoch::NONE, self.epochs.epoch_at(header.base_offset)].contains(&epoch)
    }

    /// Whether the writer appends this batch without an announcement, behind one that ends at `end`.
    fn is_regular(&self, header: &Header, end: Offset) -> bool {
        header.base_offset == end
            && (!batch::lacks_records(header) || header.next_offset() <= self.facts.gaps_end)
    }
}

impl LogLoader<'_> {
    /// Loads the segments that `manifest` lists. With `clean`, all their files were complete and synced.
    pub(super) fn survey(&self, manifest: &Manifest, clean: bool) -> Result<Survey, StorageError> {
        let start = manifest.facts.start;
        let expected = Expectations {
            facts: manifest.facts,
            epochs: Epochs::of(&manifest.epochs),
            durable_end: self.row.as_ref().map_or(Offset::ZERO, |row| row.log_end),
        };
        let listed = manifest.segments_from(start);
        let mut survey = Survey { end: listed[0].0, ..Survey::default() };
        for (place, (base, entry)) in listed.iter().enumerate() {
            let next = listed.get(place + 1).map(|(next, _)| *next);
            if !self.load(&mut survey, &expected, *base, entry, next, clean)? {
                break;
            }
        }
        if survey.mismatch.is_none() {
            survey.mismatch = self.continuation(&survey, manifest, clean)?;
        }
        let has_only_deleted = survey.segments.last().is_none_or(|last| last.batches.end < start);
        if has_only_deleted && survey.mismatch.is_none() {
            survey =
                Survey { segments: vec![self.segment(start)], end: start, ..Survey::default() };
        }
        Ok(survey)
    }

    /// The base of the segment file in which a valid batch continues the surveyed log, unless a crash explains that
    /// batch. The manifest is then older than the files.
    fn continuation(
        &self,
        survey: &Survey,
        manifest: &Manifest,
        clean: bool,
    ) -> Result<Option<Offset>, StorageError> {
        let Some(last) = survey.segments.last() else { return Ok(None) };
        let epoch = Epochs::of(&manifest.epochs).last();
        let has_surplus =
            clean && survey.surplus.last().is_some_and(|(base, _)| *base == last.base);
        // The writer lists a segment durably before it writes to it. Only a truncation that a crash has interrupted
        // leaves one that is not listed.
        let is_unexplained =
            last.entry.growth != Growth::Announced && manifest.segment(survey.end).is_none();
        let has_next = last.size > 0
            && (clean || is_unexplained)
            && self.names.contains(&names::file(survey.end, FileKind::Log));
        let places =
            [has_surplus.then_some((last.base, last.size)), has_next.then_some((survey.end, 0))];
        for (base, position) in places.into_iter().flatten() {
            if self.batch_at(base, position)?.is_some_and(|header| {
                header.base_offset == survey.end && header.leader_epoch >= epoch
            }) {
                return Ok(Some(base));
            }
        }
        Ok(None)
    }

    /// Looks for unlisted segments that follow the end of the log after a gap. An older copy that was laid over the
    /// folder leaves them: it shortens the segment that was active then, and replaces the manifest.
    pub(super) fn look_beyond_end(
        &self,
        survey: &mut Survey,
        manifest: &Manifest,
    ) -> Result<(), StorageError> {
        // An interrupted truncation leaves such segments too.
        let is_open = survey.segments.last().is_some_and(|last| last.entry.growth == Growth::Open);
        if survey.mismatch.is_some() || !(self.params.clean || is_open) {
            return Ok(());
        }
        let epoch = Epochs::of(&manifest.epochs).last();
        let end = survey.end.max(manifest.last_base());
        for base in self.bases().into_iter().filter(|base| *base > end) {
            let first = self.batch_at(base, 0)?;
            if first.is_some_and(|first| first.base_offset >= base && first.leader_epoch >= epoch) {
                survey.mismatch = Some(base);
                break;
            }
        }
        Ok(())
    }

    /// The header of the intact batch at this position of a segment's file, if there is one.
    fn batch_at(&self, base: Offset, position: u64) -> Result<Option<Header>, StorageError> {
        let read = |file: &dyn DiskFile| {
            Ok(match Scanner::whole(file, position, file.len()?).next_checked()? {
                (Scanned::Batch(_, header), true) => Some(header),
                _ => None,
            })
        };
        match self.files(base).read_uncached(FileKind::Log, read) {
            Err(error) if error.is_wrong_file() => Ok(None),
            found => found,
        }
    }

    /// Adds one segment to the survey. Returns false if the log ends in it or before it.
    fn load(
        &self,
        survey: &mut Survey,
        expected: &Expectations,
        base: Offset,
        entry: &SegmentEntry,
        next: Option<Offset>,
        clean: bool,
    ) -> Result<bool, StorageError> {
        let mut segment = self.segment(base);
        let is_swapped = self.prefer_cleaned(&segment.files, entry)?;
        let size = self.size(&segment.files)?;
        let newest = entry.newest();
        let has_hole = next.is_some_and(|next| newest.batches.end < next);
        let is_settled = entry.growth == Growth::Closed || (clean && size == newest.size);
        let is_trusted = is_settled && begins_with(&segment.files, size, newest)?;
        let is_matching = is_trusted || begins_with(&segment.files, size, entry.synced)?;
        if !is_matching || (has_hole && self.fills_hole(&segment.files, size, newest, next)?) {
            survey.mismatch = Some(base);
            return Ok(false);
        }
        let is_loaded = is_trusted
            && !is_swapped
            && self.has_indexes(base, newest)
            && self.trust(&mut segment, newest, next.is_none())?;
        if !is_loaded {
            segment = Segment::new(segment.files, segment.created, segment.jitter_ms);
            let limit = if next.is_some() { size.min(newest.size) } else { size };
            let is_sound = self.scan(survey, &mut segment, entry, limit, expected)?;
            survey.suspects.extend((!is_sound).then_some(base));
            survey.scanned.push(base);
        }
        let goes_on = next.is_some() && segment.size == newest.size;
        let has_unknown_end = newest.size > 0 && newest.batches.last_bytes == 0;
        if has_unknown_end || (goes_on && has_hole && !entry.ends_early) {
            survey.suspects.push(base);
        }
        let is_open = entry.growth != Growth::Announced || segment.size > entry.synced.size;
        let growth = if is_open && segment.size > 0 { Growth::Open } else { Growth::Announced };
        segment.entry = SegmentEntry::synced(segment.prefix(), growth);
        segment.entry.ends_early = entry.ends_early && goes_on;
        segment.txn_index = TxnIndex::unread(segment.size);
        survey.swapped.extend(is_swapped.then_some(base));
        survey.surplus.extend((size > segment.size).then(|| (base, size - segment.size)));
        survey.end = segment.batches.end;
        survey.segments.push(segment);
        Ok(goes_on)
    }

    /// Has `files` read the `.cleaned` file, if a crash came between the edit that lists it and its rename.
    pub(super) fn prefer_cleaned(
        &self,
        files: &SegmentFiles,
        entry: &SegmentEntry,
    ) -> Result<bool, StorageError> {
        let name = names::suffixed(files.base, FileKind::Log, CLEANED_SUFFIX);
        if !self.names.contains(&name) {
            return Ok(false);
        }
        let file = self.folder.open(&name, OpenMode::ReadWrite)?;
        let mut found = Prefix::empty(files.base);
        let add = |header: &Header| found.add(header);
        let read = file.read(|file| Scanner::headers(file, 0, file.len()?).for_each(add));
        let is_listed = match read {
            Err(error) if error.is_wrong_file() => false,
            read => read?.is_none() && found.size > 0 && found == entry.synced,
        };
        // A compaction that was interrupted before its edit may have written the same batches, and has not synced them.
        let is_swapped = is_listed && !is_intact_as_listed(files, entry.synced)?;
        if is_swapped {
            files.hold_unnamed(vec![(FileKind::Log, file.handle)]);
        }
        Ok(is_swapped)
    }

    /// Whether an operator has put back batches between a segment with a file of `size` bytes and the `next` one.
    fn fills_hole(
        &self,
        files: &SegmentFiles,
        size: u64,
        listed: Prefix,
        next: Option<Offset>,
    ) -> Result<bool, StorageError> {
        // An empty segment ends at its own base.
        let first = listed.batches.end.plus(i64::from(listed.size == 0));
        let is_within = |base: &Offset| first <= *base && Some(*base) < next;
        let is_cut = |file: &dyn DiskFile| ends_within_batch(file, listed, size);
        let has_grown = size > listed.size && !files.read_uncached(FileKind::Log, is_cut)?;
        Ok(has_grown || self.bases().iter().any(is_within))
    }

    fn has_indexes(&self, base: Offset, listed: Prefix) -> bool {
        let has = |kind| {
            self.names.contains(&names::file(base, kind))
                && !self.names.contains(&names::suffixed(base, kind, CLEANED_SUFFIX))
        };
        listed.size == 0 || (has(FileKind::Index) && has(FileKind::TimeIndex))
    }

    /// Loads a segment by its indexes. Returns false if they contradict its batches.
    fn trust(
        &self,
        segment: &mut Segment,
        listed: Prefix,
        is_last: bool,
    ) -> Result<bool, StorageError> {
        segment.batches = listed.batches;
        segment.has_time_by_index = listed.size > 0;
        if !is_last {
            segment.size = listed.size;
            segment.written = listed.size;
            segment.index.written_offsets = ALL_IN_FILE;
            segment.index.written_times = ALL_IN_FILE;
            segment.index.proof = TimeProof::Unread;
            segment.max_timestamp = None;
            return Ok(true);
        }
        if segment.load(listed.size)? != Some(listed.batches.end) {
            return Ok(false);
        }
        let has_file = self.names.contains(&names::file(segment.base, FileKind::TimeChecksum));
        let known = if has_file { time_checksum::read(&segment.files, self.id)? } else { None };
        segment.index.has_checksum = known.is_some() && segment.size > SMALL_SEGMENT_BYTES;
        time_checksum::prove_loaded(segment, known)
    }

    /// Scans the synced batches of a segment, and those up to position `limit` that the manifest vouches for.
    /// Returns false if one of them is damaged.
    fn scan(
        &self,
        survey: &mut Survey,
        segment: &mut Segment,
        entry: &SegmentEntry,
        limit: u64,
        expected: &Expectations,
    ) -> Result<bool, StorageError> {
        if limit == 0 {
            return Ok(true);
        }
        let base = segment.base;
        let interval_bytes = self.params.settings.index_interval_bytes;
        let mut has_known_epochs = true;
        let mut uncounted = 0;
        let mut visit = |header: &Header| {
            has_known_epochs &= expected.epochs.allow(header, expected.facts.start);
            survey.transactional.extend(header.is_transactional().then_some(base));
            uncounted += header.size as u64;
            if uncounted >= PROGRESS_BYTES {
                self.params.progress.advance(0, std::mem::take(&mut uncounted));
            }
        };
        let is_sound = segment.files.clone().read_uncached(FileKind::Log, |file| {
            let gaps_end = expected.facts.gaps_end;
            let is_sound =
                segment.scan(file, entry.synced, gaps_end, interval_bytes, &mut visit)?;
            let later = later_batches(file, segment, entry, limit, expected, interval_bytes, visit);
            Ok(later? && is_sound)
        })?;
        segment.add_time();
        self.params.progress.advance(0, uncounted);
        Ok(is_sound && has_known_epochs)
    }
}

/// Adds the batches behind the synced ones. A batch counts if it is regular, or when the batches up to an
/// announcement have the announced digest. Returns false if one that counts is damaged.
fn later_batches(
    file: &dyn DiskFile,
    segment: &mut Segment,
    entry: &SegmentEntry,
    limit: u64,
    expected: &Expectations,
    interval_bytes: u64,
    mut visit: impl FnMut(&Header),
) -> io::Result<bool> {
    let limit = if entry.growth == Growth::Closed { segment.size } else { limit };
    let mut scanner = Scanner::whole(file, segment.size, limit);
    let mut takes_regular = entry.growth == Growth::Open;
    let mut read = segment.prefix();
    let mut unconfirmed = Vec::new();
    let mut all_intact = true;
    while let (Scanned::Batch(_, header), is_intact) = scanner.next_checked()?
        && (is_intact || header.next_offset() <= expected.durable_end)
        && segment.can_precede(read.batches.end, &header)
        && expected.has_epoch_of(&header)
    {
        takes_regular &= expected.is_regular(&header, read.batches.end);
        let from = read.size;
        read.add(&header);
        let ends_here = |one: &&Prefix| from < one.size && one.size <= read.size;
        if entry.announced.iter().filter(ends_here).any(|one| *one != read) {
            break;
        }
        unconfirmed.push((header, is_intact));
        takes_regular = takes_regular || entry.announced.contains(&read);
        if !takes_regular && read.size >= entry.newest().size {
            break;
        }
        let confirmed = if takes_regular { unconfirmed.len() } else { 0 };
        for (header, is_intact) in unconfirmed.drain(..confirmed) {
            segment.add_scanned(&header, is_intact, interval_bytes);
            all_intact &= is_intact;
            visit(&header);
        }
    }
    Ok(all_intact)
}

/// Whether a file of `size` bytes has only the beginning of the batch that follows `prefix`.
pub(super) fn ends_within_batch(
    file: &dyn DiskFile,
    prefix: Prefix,
    size: u64,
) -> io::Result<bool> {
    let rest = size - prefix.size;
    let is_next_and_longer = |header: batch::Header| {
        header.base_offset == prefix.batches.end && header.size as u64 > rest
    };
    let header = file.read_new(batch::HEADER_BYTES, prefix.size)?;
    Ok(header.len() < batch::HEADER_BYTES || batch::parse(&header).is_ok_and(is_next_and_longer))
}

/// Whether a segment's file of `size` bytes has the first and the last batch of `prefix` in their places.
pub(super) fn begins_with(
    files: &SegmentFiles,
    size: u64,
    prefix: Prefix,
) -> Result<bool, StorageError> {
    let Prefix { size: listed, batches } = prefix;
    if listed == 0 || size < listed {
        return Ok(listed == 0);
    }
    let Some(position) = listed.checked_sub(batches.last_bytes.into()).filter(|at| *at < listed)
    else {
        // Damage has hidden the last batch, so only the size is known.
        return Ok(size == listed);
    };
    files.read_uncached(FileKind::Log, |file| {
        let last = segment::header_at(file, position)?;
        let first = if position == 0 { last } else { segment::header_at(file, 0)? };
        Ok(last.is_some_and(|last| manifest::hash_of(&last) == batches.last_hash)
            && first.is_none_or(|first| first.crc == batches.first_checksum))
    })
}

/// Whether the file of a segment has exactly the `listed` batches, all with the right checksum.
fn is_intact_as_listed(files: &SegmentFiles, listed: Prefix) -> Result<bool, StorageError> {
    let read = |file: &dyn DiskFile| {
        if file.len()? != listed.size {
            return Ok(false);
        }
        let mut scanner = Scanner::whole(file, 0, listed.size);
        let mut found = Prefix::empty(files.base);
        while let Scanned::Batch(_, header) = scanner.next_verified()? {
            found.add(&header);
        }
        Ok(found == listed)
    };
    match files.read_uncached(FileKind::Log, read) {
        Err(error) if error.is_wrong_file() => Ok(false),
        is_intact => is_intact,
    }
}
