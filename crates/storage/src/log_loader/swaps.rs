//! Completes or undoes a compaction that a stop interrupted (Kafka class `LogLoader`). A segment
//! with the suffix `.swap` is complete and replaces the old segments. One with the suffix
//! `.cleaned` may be incomplete, and is removed.

use std::collections::BTreeSet;

use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::LogLoader;
use crate::end_mark::EndMark;
use crate::error::{IoContext, StorageError};
use crate::names::{self, CLEANED_SUFFIX, FileKind, SWAP};
use crate::scan::Scanner;
use crate::segment_mark::{BatchDigest, Rewrite, SegmentMark};

impl LogLoader<'_> {
    /// Brings the files of the partition to one valid state.
    pub(super) fn complete_swaps(&mut self) -> Result<(), StorageError> {
        // A `.swap` beside a `.cleaned` is half of a split that was not completed.
        let unfinished = self.names.iter().filter_map(|name| base_of(name, CLEANED_SUFFIX)).min();
        self.remove_where(names::is_leftover)?;
        let swaps: BTreeSet<_> = self.names.iter().filter_map(|name| base_of(name, SWAP)).collect();
        let mut completed = false;
        for base in swaps {
            let void = unfinished.is_some_and(|unfinished| base >= unfinished);
            if self.names.contains(&names::suffixed(base, FileKind::Log, SWAP)) && !void {
                self.swap_in(base)?;
                completed = true;
            }
            // An index without its log is useless; it is made anew.
            for kind in FileKind::ALL {
                self.remove(&names::suffixed(base, kind, SWAP))?;
            }
        }
        if completed { self.folder.sync() } else { Ok(()) }
    }

    /// Removes the segments that a swap replaces, and gives the swap its final name.
    fn swap_in(&mut self, base: Offset) -> Result<(), StorageError> {
        let file = self.folder.open(&names::suffixed(base, FileKind::Log, SWAP), OpenMode::Read)?;
        let mut end = base.next();
        let scanner = Scanner::headers(file.handle.as_ref(), 0, file.len()?);
        let mut first = None;
        let mut batches = BatchDigest::default();
        let torn = scanner.for_each(|header| {
            end = header.next_offset();
            first.get_or_insert_with(|| SegmentMark::of(header));
            batches.add(header);
        });
        if let Some(why) = torn.doing("reading", &file.path)? {
            return Err(StorageError::corrupt(&file.path, why));
        }
        tracing::info!(directory = %self.folder.path.display(), %base, %end, "completing a compaction");
        let rewrite = Rewrite { batches, mapped_end: self.marks.least_mapped_end(base) };
        // Kafka's logs get their marks when they are loaded whole.
        let first = first.filter(|_| self.had_end_mark());
        self.marks.remove(self.folder, base..end)?;
        if let Some(first) = first {
            self.marks.add(self.folder, base, first.rewritten(file.len()?, rewrite))?;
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
