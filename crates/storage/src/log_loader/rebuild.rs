//! Makes a manifest from the segment files, for a log that is not whole or has none yet. Writes nothing.
//!
//! It keeps every valid batch, as Kafka's recovery does. Offsets that are missing before the durable end stay missing,
//! so that readers get an error there. After the durable end, the log ends at the first fault
//! that a crash explains.

use std::io;

use millrace_host::DiskFile;
use millrace_model::Offset;

use super::{LogLoader, floor, survey};
use crate::batch;
use crate::epochs::Epochs;
use crate::error::StorageError;
use crate::index;
use crate::manifest::{BatchSummary, Growth, Known, Manifest, Prefix, SegmentEntry};
use crate::names::FileKind;
use crate::scan::{Scanned, Scanner};
use crate::segment;

impl LogLoader<'_> {
    /// What a `manifest` still tells of a log that is not whole. It has vouched for the batches before `vouched_end`.
    pub(super) fn known_from(&self, manifest: Manifest, vouched_end: Offset) -> Known {
        let row_end = self.row.as_ref().map(|row| row.log_end);
        let described_end = manifest.synced_end().max(vouched_end);
        // A manifest without the row's epoch is older than the row, so it may lack earlier epochs too.
        let last_epoch = manifest.epochs.last().map(|(epoch, _)| *epoch);
        let is_current = self.row.as_ref().is_some_and(|row| Some(row.last_epoch) <= last_epoch);
        let accepted = manifest.accepted_gaps();
        Known {
            described_end: described_end.max(row_end.filter(|_| is_current).unwrap_or_default()),
            // Without a row or a manifest, nothing shows that a crash came before the last sync.
            durable_end: match row_end {
                None if !manifest.has_batches() => Offset(i64::MAX),
                _ => described_end.max(row_end.unwrap_or_default()),
            },
            last_listed: manifest.last_base(),
            manifest,
            // An operator may have put back a part of a gap.
            is_accepted_gap: Box::new(move |gap| {
                accepted.iter().any(|known| known.start <= gap.start && gap.end <= known.end)
            }),
        }
    }

    /// The manifest of the files as they are.
    pub(super) fn describe_files(&self, mut known: Known) -> Result<Manifest, StorageError> {
        let start = known.manifest.facts.start;
        let mut epochs = Epochs::of(&known.manifest.epochs);
        epochs.truncate_from_end(known.described_end);
        let known_gaps_end = known.manifest.facts.gaps_end;
        let mut bases = self.bases();
        for (base, entry) in &known.manifest.segments {
            if let Err(place) = bases.binary_search(base)
                && self.prefer_cleaned(&self.files(*base), entry)?
            {
                bases.insert(place, *base);
            }
        }
        let bases = &bases[floor(&bases, start).min(bases.len())..];
        let mut segments: Vec<(Offset, SegmentEntry)> = Vec::new();
        if bases.first().is_none_or(|first| *first > start) {
            // Other replicas take over a later log start, so an absent file must not move it.
            segments.push((start, SegmentEntry::synced(Prefix::empty(start), Growth::Closed)));
        }
        for (place, base) in bases.iter().copied().enumerate() {
            if let Some((_, before)) = segments.last_mut() {
                let end = before.synced.batches.end;
                before.ends_early = end < base && (known.is_accepted_gap)(end..base);
                if base < end {
                    // Compaction has merged this segment into the one before it.
                    continue;
                } else if end < base
                    && end >= known.durable_end
                    && !before.ends_early
                    && base <= known.last_listed
                {
                    break;
                }
            }
            let entry = self.describe_file(base, &bases[place + 1..], &mut known, &mut epochs)?;
            segments.push((base, entry));
        }
        let (_, last) = segments.last_mut().expect("a log has a segment");
        *last = SegmentEntry::synced(last.synced, Growth::Open);
        let facts = &mut known.manifest.facts;
        if facts.gaps_end > known_gaps_end {
            // A compaction that no manifest tells of may have dropped tombstones in the whole segment.
            let mut bases = segments.iter().map(|(base, _)| *base);
            let end = bases.find(|base| *base >= facts.gaps_end).unwrap_or(facts.gaps_end);
            facts.dropped_end = facts.dropped_end.max(end);
        }
        Ok(Manifest { epochs: epochs.entries().to_vec(), segments, ..known.manifest })
    }

    /// The entry of the segment at `base`, which those at the `later` bases follow.
    fn describe_file(
        &self,
        base: Offset,
        later: &[Offset],
        known: &mut Known,
        epochs: &mut Epochs,
    ) -> Result<SegmentEntry, StorageError> {
        let files = self.files(base);
        let listed = known.manifest.segment(base);
        listed.map(|entry| self.prefer_cleaned(&files, entry)).transpose()?;
        let listed_size = listed.map(|entry| entry.newest().size);
        let size = self.size(&files)?;
        let mut prefix = Prefix::empty(base);
        if let Some(entry) = listed
            && survey::begins_with(&files, size, entry.synced)?
        {
            prefix = entry.synced;
            if entry.growth == Growth::Closed && size == prefix.size {
                return Ok(SegmentEntry::synced(prefix, Growth::Closed));
            }
        }
        if size == prefix.size {
            return Ok(SegmentEntry::synced(prefix, Growth::Open));
        }
        let read = |file: &dyn DiskFile| add_batches(file, base, &mut prefix, size, known, epochs);
        files.read_uncached(FileKind::Log, read)?;
        let end = prefix.batches.end;
        let Some(next) = later.first().copied() else {
            return Ok(SegmentEntry::synced(prefix, Growth::Open));
        };
        let is_torn = prefix.size < size && end < next.min(known.durable_end);
        // A copy of a segment that was being written may end within a batch. That leaves a gap, and no damage.
        let has_other_size = listed_size != Some(size);
        let is_cut = |file: &dyn DiskFile| survey::ends_within_batch(file, prefix, size);
        let is_torn = is_torn && !(has_other_size && files.read_uncached(FileKind::Log, is_cut)?);
        let overlaps = end > next && !later.contains(&end);
        if !is_torn && !overlaps {
            return Ok(SegmentEntry::synced(prefix, Growth::Open));
        }
        // Intact batches may follow the damage. Verifying the segment finds them by its index.
        let first = files.read_uncached(FileKind::Log, |file| segment::header_at(file, 0))?;
        let batches = BatchSummary {
            end: next,
            first_checksum: first.map_or(0, |first| first.crc),
            undigested_bytes: size,
            ..BatchSummary::default()
        };
        Ok(SegmentEntry::synced(Prefix { size, batches }, Growth::Closed))
    }
}

/// Adds the valid batches behind `prefix`, of a file with `size` bytes. Notes their epochs and gaps.
fn add_batches(
    file: &dyn DiskFile,
    base: Offset,
    prefix: &mut Prefix,
    size: u64,
    known: &mut Known,
    epochs: &mut Epochs,
) -> io::Result<()> {
    let mut scanner = Scanner::whole(file, prefix.size, size);
    let accepted_gaps = known.manifest.accepted_gaps();
    let gaps_end = &mut known.manifest.facts.gaps_end;
    // Without a bound, the last batch of a log would always count as durable.
    let durable_end = Some(known.durable_end).filter(|end| *end < Offset(i64::MAX));
    while let (Scanned::Batch(_, header), is_intact) = scanner.next_checked()?
        && (is_intact || Some(header.next_offset()) <= durable_end)
        && header.base_offset >= prefix.batches.end
        && index::relative(base, header.last_offset()).is_some()
    {
        let is_described = prefix.batches.end < known.described_end;
        let follows_gap = header.base_offset > prefix.batches.end;
        // Compaction may have run since an older manifest, but it leaves the end of a segment where it was.
        if follows_gap && is_described && header.next_offset() > known.described_end.max(*gaps_end)
        {
            break;
        }
        if follows_gap || (is_intact && batch::lacks_records(&header)) {
            *gaps_end = header.next_offset().max(*gaps_end);
        }
        if header.next_offset() > known.described_end && header.leader_epoch > epochs.last() {
            epochs.assign(header.leader_epoch, header.base_offset);
        }
        if accepted_gaps.iter().any(|gap| gap.contains(&header.base_offset)) {
            epochs.insert(header.leader_epoch, header.base_offset);
        }
        prefix.add(&header);
    }
    Ok(())
}
