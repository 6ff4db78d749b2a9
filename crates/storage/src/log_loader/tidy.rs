//! Brings the files of a judged log in line with its segments.
//!
//! Batches that may have been acknowledged are set aside before they are cut off. On a full disk the log must open
//! all the same, so that retention can make room.

use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_host::log_grouped;
use millrace_model::Offset;

use super::survey::Survey;
use super::{Judged, LogLoader};
use crate::error::StorageError;
use crate::file_syncs::{BACKGROUND_GROUP, FileSyncs};
use crate::index::MAX_UNWRITTEN_ENTRIES;
use crate::log::stray_copy::{StrayCopy, StraySegment};
use crate::manifest::Growth;
use crate::names::{self, CLEANED_SUFFIX, FileKind};
use crate::scan::Scanner;
use crate::segment::Segment;
use crate::strays::{Stray, StrayLabel, StrayReason};
use crate::time_checksum::{self, SMALL_SEGMENT_BYTES};
use crate::verdict::Verdict;

impl LogLoader<'_> {
    /// Returns the bytes that were cut off the end of the log.
    pub(super) fn tidy(&mut self, judged: &mut Judged) -> Result<u64, StorageError> {
        let survey = &mut judged.survey;
        let is_listed = |base: &Offset| {
            survey.segments.binary_search_by_key(base, |segment| segment.base).is_ok()
        };
        let unlisted = Vec::from_iter(self.bases().into_iter().filter(|base| !is_listed(base)));
        if !unlisted.is_empty() || !survey.swapped.is_empty() || !survey.surplus.is_empty() {
            // A killed process may have left the edit behind these changes in the page cache only.
            self.folder.sync_manifest()?;
        }
        let cut_bytes = self.keep_surplus(survey, &unlisted, judged.verdict)?;
        for segment in survey.segments.iter().filter(|one| survey.swapped.contains(&one.base)) {
            self.complete_swap(segment)?;
        }
        for (base, bytes) in &survey.surplus {
            log_grouped!(warn, self.folder.path.display(), "truncating bytes that do not continue the log, such as a partial write left by a crash", %base, bytes);
            let file = self.folder.open(&names::file(*base, FileKind::Log), OpenMode::ReadWrite)?;
            file.set_len(file.len()? - bytes)?;
            file.sync()?;
        }
        let active = survey.segments.last().map_or(Offset::ZERO, |segment| segment.base);
        self.remove_where(|name| match names::parse_file(name) {
            Some((offset, FileKind::Snapshot)) if offset > active => offset > survey.end,
            Some((base, _)) => !is_listed(&base),
            None => names::is_leftover(name),
        })?;
        if !unlisted.is_empty() || !survey.swapped.is_empty() {
            self.folder.sync()?;
        }
        let scanned = &survey.scanned;
        let mut unnamed = Vec::new();
        for segment in survey.segments.iter_mut().filter(|one| scanned.contains(&one.base)) {
            if self.needs_index_files(segment, segment.base == active) {
                // The next start would trust these indexes, so no power cut may leave torn ones.
                let listed = judged.manifest.segment(segment.base);
                let is_trusted =
                    self.params.clean || listed.is_some_and(|entry| entry.growth == Growth::Closed);
                segment.write_index(if is_trusted { CLEANED_SUFFIX } else { "" })?;
                unnamed.extend(is_trusted.then_some(segment.base));
            }
            self.renew_checksums(segment)?;
        }
        self.name_indexes(&unnamed)?;
        Ok(cut_bytes)
    }

    /// Syncs the `.cleaned` indexes of these segments, and then gives them their names.
    fn name_indexes(&self, bases: &[Offset]) -> Result<(), StorageError> {
        let kinds = [FileKind::Index, FileKind::TimeIndex];
        let files = || bases.iter().flat_map(|base| kinds.map(|kind| (*base, kind)));
        let cleaned = |base, kind| names::suffixed(base, kind, CLEANED_SUFFIX);
        let mut syncs = FileSyncs::default();
        files().for_each(|(base, kind)| syncs.add_file(self.folder, cleaned(base, kind)));
        syncs.run(&*self.folder.disk, BACKGROUND_GROUP)?;
        files().try_for_each(|(base, kind)| {
            self.folder.rename(&cleaned(base, kind), &names::file(base, kind))
        })
    }

    fn remove_where(&mut self, which: impl Fn(&str) -> bool) -> Result<(), StorageError> {
        let mut names = self.names.extract_if(.., |name| which(name));
        names.try_for_each(|name| self.folder.remove(&name))
    }

    /// Gives the `.cleaned` file of a segment its name. The files of the replaced segment go first.
    fn complete_swap(&mut self, segment: &Segment) -> Result<(), StorageError> {
        self.remove_where(|name| {
            names::parse_file(name)
                .is_some_and(|(base, kind)| base == segment.base && kind != FileKind::Snapshot)
        })?;
        self.folder.sync()?;
        let cleaned = names::suffixed(segment.base, FileKind::Log, CLEANED_SUFFIX);
        self.folder.rename(&cleaned, &names::file(segment.base, FileKind::Log))?;
        segment.files.note_named();
        Ok(())
    }

    /// Whether the indexes of a scanned segment are written. The few entries of a small active segment stay in memory,
    /// as before the crash: to make two files would take longer than all the rest.
    fn needs_index_files(&self, segment: &Segment, is_active: bool) -> bool {
        let has = |kind| self.names.contains(&names::file(segment.base, kind));
        let has_files = has(FileKind::Index) || has(FileKind::TimeIndex);
        has_files || !is_active || segment.index.offsets.len() >= MAX_UNWRITTEN_ENTRIES
    }

    /// Replaces the checksum files of a scanned segment, which may have lost batches.
    fn renew_checksums(&mut self, segment: &mut Segment) -> Result<(), StorageError> {
        let base = segment.base;
        let outdated = [FileKind::TxnChecksum, FileKind::TxnIndex, FileKind::TimeChecksum];
        for name in outdated.map(|kind| names::file(base, kind)) {
            if self.names.remove(&name) {
                self.folder.remove(&name)?;
            }
        }
        if segment.size > SMALL_SEGMENT_BYTES
            && let Some(summary) = segment.index.take_unwritten_summary()
        {
            time_checksum::write(self.folder, self.id, base, summary)?;
        }
        Ok(())
    }

    /// Sets aside the bytes that are about to be removed, unless a crash explains them. Returns how many of them
    /// lie behind the end of the log.
    fn keep_surplus(
        &self,
        survey: &Survey,
        unlisted: &[Offset],
        verdict: Verdict,
    ) -> Result<u64, StorageError> {
        let (Some(first), Some(last)) = (survey.segments.first(), survey.segments.last()) else {
            return Ok(0);
        };
        let mut parts = Vec::new();
        if let Some((base, bytes)) = survey.surplus.last().filter(|(base, _)| *base == last.base) {
            let files = self.files(*base);
            parts.push(StraySegment { files, base: *base, from: last.size, to: last.size + bytes });
        }
        let torn_parts = parts.len();
        // In a whole log, an unlisted segment before the end is one that compaction has replaced.
        let least = if verdict == Verdict::Whole { survey.end } else { first.base };
        for base in unlisted.iter().copied().filter(|base| *base >= least) {
            let files = self.files(base);
            let to = self
                .size(&files)
                .or_else(|error| error.is_wrong_file().then_some(0).ok_or(error))?;
            parts.extend((to > 0).then_some(StraySegment { files, base, from: 0, to }));
        }
        let bytes = parts.iter().map(|part| part.to - part.from).sum();
        let reason = match verdict {
            Verdict::Whole if parts.len() == torn_parts => return Ok(bytes),
            Verdict::Whole => StrayReason::Unmarked,
            _ if parts.is_empty() => return Ok(bytes),
            _ => StrayReason::Torn,
        };
        let former_end = self.row.as_ref().map_or(survey.end, |row| row.known_end());
        let from = parts.first().filter(|_| torn_parts == 0).map_or(survey.end, |part| part.base);
        let end = parts.last().map(end_of).transpose()?.unwrap_or(from).max(former_end).max(from);
        let now = self.params.directory.context.host.clock.wall();
        let label = StrayLabel::new(reason, now, from..end);
        let copy = StrayCopy { name: self.name.clone(), id: self.id, parts, label, erasure: None };
        let made = self.make_with_room(&copy);
        for part in &copy.parts {
            part.files.retire();
            part.files.close();
        }
        let reason = reason.name();
        match made {
            Ok(stray) => {
                log_grouped!(warn, stray.path.display(), "set aside files that do not continue this log", %from, reason);
            }
            Err(StorageError::NoSpace) => {
                log_grouped!(error, self.folder.path.display(), "removing files that do not continue this log; the disk has no space to set them aside", %from, reason);
            }
            Err(error) => return Err(error),
        }
        Ok(bytes)
    }

    /// Makes the folder. Older ones go if the disk has no room for it.
    fn make_with_room(&self, copy: &StrayCopy) -> Result<Stray, StorageError> {
        let directory = &self.params.directory;
        loop {
            match copy.make(directory, || false) {
                Err(StorageError::NoSpace) if directory.strays.make_room(&self.folder.disk)? => {}
                made => return made,
            }
        }
    }
}

/// The offset after the last readable batch of a part, or the base of its segment if it has none.
fn end_of(part: &StraySegment) -> Result<Offset, StorageError> {
    let mut end = part.base;
    let read = |file: &dyn DiskFile| {
        Scanner::headers(file, part.from, part.to).for_each(|header| end = header.next_offset())
    };
    match part.files.read_uncached(FileKind::Log, read) {
        Err(error) if !error.is_wrong_file() => Err(error),
        _ => Ok(end),
    }
}
