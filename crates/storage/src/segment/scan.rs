//! Reads the batches of a segment with their checksums, and makes its indexes anew in memory.

use std::io;

use millrace_host::DiskFile;
use millrace_model::Offset;

use super::Segment;
use crate::batch::Header;
use crate::index;
use crate::manifest::Prefix;
use crate::scan::{Scanned, Scanner};

impl Segment {
    /// Gives this empty segment the batches that `expected` describes (Kafka method `LogSegment.recover`). There is
    /// no gap behind `gaps_end`. Calls `visit` for each intact batch.
    ///
    /// Returns false if the file has other batches or damaged ones. The segment has the expected size all the same,
    /// and must be verified.
    pub(crate) fn scan(
        &mut self,
        file: &dyn DiskFile,
        expected: Prefix,
        gaps_end: Offset,
        interval_bytes: u64,
        mut visit: impl FnMut(&Header),
    ) -> io::Result<bool> {
        self.batches = expected.emptied(self.base).batches;
        let mut scanner = Scanner::whole(file, 0, expected.size);
        let mut all_intact = true;
        while let (Scanned::Batch(_, header), is_intact) = scanner.next_checked()?
            && self.can_precede(self.batches.end, &header)
            && header.next_offset() <= expected.batches.end
            && (header.base_offset == self.batches.end || header.next_offset() <= gaps_end)
        {
            self.add_scanned(&header, is_intact, interval_bytes);
            all_intact &= is_intact;
            if is_intact {
                visit(&header);
            }
        }
        let is_expected = self.prefix() == expected;
        if !is_expected {
            self.hides_timestamps = true;
            self.refuses_appends = true;
        }
        self.size = expected.size;
        self.written = expected.size;
        self.batches = expected.batches;
        Ok(is_expected && all_intact)
    }

    /// Whether the offsets of a batch allow it to follow batches of this segment that end at `end`.
    pub(crate) fn can_precede(&self, end: Offset, header: &Header) -> bool {
        header.base_offset >= end && index::relative(self.base, header.last_offset()).is_some()
    }

    /// Adds a batch that is in the file already.
    pub(crate) fn add_scanned(&mut self, header: &Header, is_intact: bool, interval_bytes: u64) {
        // The timestamp of a damaged batch may be wrong too, so the batch counts as empty.
        let record_count = if is_intact { header.record_count } else { 0 };
        self.add(&Header { record_count, ..*header }, interval_bytes);
        self.written = self.size;
    }
}
