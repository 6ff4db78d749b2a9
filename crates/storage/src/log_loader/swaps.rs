//! Completes or undoes a compaction that a stop interrupted (Kafka class `LogLoader`). A segment
//! with the suffix `.swap` is complete, and replaces the old segments if its [`SwapMark`] agrees.
//! One with the suffix `.cleaned` may be incomplete, and is removed.

use std::collections::BTreeSet;
use std::path::PathBuf;

use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::LogLoader;
use crate::end_mark::EndMark;
use crate::error::{IoContext, StorageError};
use crate::names::{self, CLEANED_SUFFIX, FileKind, SWAP};
use crate::scan::Scanner;
use crate::segment_mark::{BatchDigest, FOREIGN, Lineage, Rewrite, SegmentMark};
use crate::swap_mark::{HeaderDigest, SwapMark};

/// The `mapped_end` of a segment whose origin nothing proves. It lags behind every other one, so a
/// replicated log is copied anew.
const UNPROVEN: Offset = Offset(-1);

/// What the headers of a `.swap` say.
struct Swap {
    path: PathBuf,
    base: Offset,
    end: Offset,
    size: u64,
    first: Option<SegmentMark>,
    batches: BatchDigest,
    headers: HeaderDigest,
    /// Why the batches end before the file does.
    torn: Option<String>,
}

impl LogLoader<'_> {
    /// Brings the files of the partition to one valid state.
    pub(super) fn complete_swaps(&mut self) -> Result<(), StorageError> {
        // A `.swap` beside a `.cleaned` is half of a split that was not completed.
        let unfinished = self.names.iter().filter_map(|name| base_of(name, CLEANED_SUFFIX)).min();
        let id = self.marks.id;
        let marks = Vec::from_iter(self.names.iter().filter_map(|name| SwapMark::parse(name, id)));
        self.remove_where(|name| names::is_leftover(name) && SwapMark::parse(name, id).is_none())?;
        let swaps: BTreeSet<_> = self.names.iter().filter_map(|name| base_of(name, SWAP)).collect();
        for base in swaps.iter().copied() {
            let void = unfinished.is_some_and(|unfinished| base >= unfinished);
            if self.names.contains(&names::suffixed(base, FileKind::Log, SWAP)) && !void {
                let swap = self.read_swap(base)?;
                if let Some(mark) = self.judge_swap(&swap, &marks)? {
                    self.swap_in(&swap, mark)?;
                }
            }
            // An index without its log is useless; it is made anew.
            for kind in FileKind::ALL {
                self.remove(&names::suffixed(base, kind, SWAP))?;
            }
        }
        if !swaps.is_empty() {
            self.folder.sync()?;
        }
        marks.iter().try_for_each(|mark| self.remove(&mark.name(id)))
    }

    fn read_swap(&self, base: Offset) -> Result<Swap, StorageError> {
        let file = self.folder.open(&names::suffixed(base, FileKind::Log, SWAP), OpenMode::Read)?;
        let mut swap = Swap {
            path: file.path.to_path_buf(),
            base,
            end: base.next(),
            size: file.len()?,
            first: None,
            batches: BatchDigest::default(),
            headers: HeaderDigest::default(),
            torn: None,
        };
        let torn = Scanner::headers(file.handle.as_ref(), 0, swap.size).for_each(|header| {
            swap.end = header.next_offset();
            swap.first.get_or_insert_with(|| SegmentMark::of(header));
            swap.batches.add(header);
            swap.headers.add(header);
        });
        swap.torn = torn.doing("reading", &file.path)?.map(|why| why.to_string());
        Ok(swap)
    }

    /// The mark of a swap that is to be completed; `None` if the old segments stay.
    ///
    /// # Errors
    /// The swap is damaged, and the old segments are gone.
    fn judge_swap(
        &self,
        swap: &Swap,
        marks: &[SwapMark],
    ) -> Result<Option<SwapMark>, StorageError> {
        let marks = Vec::from_iter(marks.iter().copied().filter(|mark| mark.base == swap.base));
        let fitting = marks.iter().copied().filter(|mark| mark.headers == swap.headers);
        let vouched = fitting.max_by_key(|mark| (mark.mapped_end, mark.dropped_end));
        let has_old = self.names.contains(&names::file(swap.base, FileKind::Log));
        if let Some(SwapMark { mapped_end, .. }) = vouched.filter(|_| swap.torn.is_none()) {
            // The swap may be from before the log was copied anew. If it is not, its work is repeated.
            let is_stale = has_old && self.marks.has_newer_segment(swap.base, mapped_end);
            return Ok(vouched.filter(|_| !is_stale));
        }
        let is_own = self.end_mark.is_some() || self.marks.prove_own_log() || !marks.is_empty();
        // The writer removes the first of the old segments first.
        if is_own && has_old {
            tracing::warn!(path = %swap.path.display(), "removing a compacted segment that no mark names; the old segments stay");
            return Ok(None);
        }
        if let Some(why) = &swap.torn {
            return Err(StorageError::corrupt(&swap.path, why));
        }
        let Swap { base, headers, .. } = *swap;
        let made = |mapped_end| SwapMark { base, headers, mapped_end, dropped_end: Offset::ZERO };
        if !is_own {
            return Ok(Some(made(self.marks.least_mapped_end(base))));
        }
        // Formats 6 and 7 have no swap marks. No compaction replaces the last segment.
        let last_base = names::bases(&self.names, FileKind::Log).last().copied();
        if marks.is_empty() && last_base >= Some(swap.end) {
            return Ok(Some(made(UNPROVEN)));
        }
        Err(StorageError::corrupt(&swap.path, FOREIGN))
    }

    /// Removes the segments that a swap replaces, and gives the swap its final name.
    fn swap_in(&mut self, swap: &Swap, mark: SwapMark) -> Result<(), StorageError> {
        let SwapMark { mapped_end, dropped_end, .. } = mark;
        let Swap { base, end, size, first, batches, .. } = *swap;
        tracing::info!(directory = %self.folder.path.display(), %base, %end, "completing a compaction");
        // The logs of Kafka and of older releases get their marks when they are loaded whole.
        let needs_marks = self.needs_marks()?;
        let first = first.filter(|_| needs_marks);
        // Beside the new mark, the next start would take the old segment for a newer one.
        self.remove(&names::file(base, FileKind::Log))?;
        self.marks.remove(self.folder, base..end)?;
        if let Some(first) = first {
            let lineage = Lineage { dropped_end, ..Lineage::default() };
            let mark = first.rewritten(size, Rewrite { batches, mapped_end }).following(lineage);
            self.marks.add(self.folder, base, mark)?;
        }
        // The crash may have cost the mark that allows the gaps of the new segment.
        if let Some(mark) = self.end_mark.filter(|mark| mark.gaps_end < end) {
            let allowing = EndMark { gaps_end: end, ..mark };
            self.folder.rename(&mark.name(), &allowing.name())?;
            self.end_mark = Some(allowing);
        }
        // A power cut must not leave the new segment with the old mark.
        self.folder.sync()?;
        let is_replaced =
            |(old, kind)| (base..end).contains(&old) && (old > base || kind != FileKind::Snapshot);
        self.remove_where(|name| names::parse_file(name).is_some_and(is_replaced))?;
        for kind in [FileKind::Log, FileKind::Index, FileKind::TimeIndex, FileKind::TxnIndex] {
            let swap = names::suffixed(base, kind, SWAP);
            let name = names::file(base, kind);
            if self.names.remove(&swap) {
                self.folder.rename(&swap, &name)?;
                self.names.insert(name);
            }
        }
        Ok(())
    }
}

fn base_of(name: &str, suffix: &str) -> Option<Offset> {
    let (base, _) = names::parse_file(name.strip_suffix(suffix)?)?;
    Some(base)
}
