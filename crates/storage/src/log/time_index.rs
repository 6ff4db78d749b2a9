//! Decides which entries of a time index a search may believe; see [`crate::time_checksum`].

use millrace_host::{DiskFile, log_limited};
use millrace_model::{Offset, Timestamp};

use super::Log;
use crate::error::StorageError;
use crate::index::{TimeEntry, TimeProof, TimeSummary};
use crate::names::FileKind;
use crate::segment::{self, LargestTime};
use crate::segment_view::SegmentView;
use crate::time_checksum::{self, EntryCheck, SMALL_SEGMENT_BYTES};

impl Log {
    /// What vouches for the time index of a segment. Reads its checksum file at the first call.
    pub(super) fn time_proof(&self, view: &SegmentView) -> Result<TimeProof, StorageError> {
        let known = self.state().segment_of(&view.files)?.index.proof;
        if known != TimeProof::Unread {
            return Ok(known);
        }
        let found = time_checksum::read(&view.files, self.id)?;
        let mut state = self.state();
        let proof = &mut state.segment_of(&view.files)?.index.proof;
        if *proof == TimeProof::Unread {
            *proof = found.map_or(TimeProof::Absent, TimeProof::Own);
        }
        Ok(*proof)
    }

    /// Compares a time index that has no checksum with all batches. A large one of Kafka or of an older release
    /// is believed instead: the first search after an upgrade would read the whole log.
    pub(super) fn prove_time_index(&self, view: &SegmentView) -> Result<(), StorageError> {
        let is_imported = self.state().segment_of(&view.files)?.batches.undigested_bytes > 0;
        let is_believed = is_imported && view.size > SMALL_SEGMENT_BYTES;
        if self.time_proof(view)? == TimeProof::Absent && !is_believed {
            self.read_all_timestamps(view)?;
        }
        Ok(())
    }

    /// Raises the largest timestamp of a segment to that of its batches, and compares its time index with them.
    /// Returns the written entries if they are right.
    pub(super) fn read_all_timestamps(
        &self,
        view: &SegmentView,
    ) -> Result<Option<Vec<TimeEntry>>, StorageError> {
        let written = self.state().segment_of(&view.files)?.index.written_times;
        let entries = time_checksum::read_entries(&view.files, written, view.size)?;
        let mut check = EntryCheck::new(view.base(), &entries);
        let read = |file: &dyn DiskFile| {
            segment::largest_time(file, 0, view.size, |batch| check.add(batch))
        };
        let LargestTime { found, is_certain } = match view.size {
            0 => LargestTime { found: None, is_certain: true },
            _ => view.files.read_uncached(FileKind::Log, read)?,
        };
        let mut state = self.state();
        let segment = state.segment_of(&view.files)?;
        segment.max_timestamp = segment.max_timestamp.max(found);
        segment.hides_timestamps |= !is_certain;
        let index = &mut segment.index;
        if !check.is_right() {
            index.proof = TimeProof::Wrong;
        } else if index.written_times == written && index.proof != TimeProof::Wrong {
            index.proof = TimeProof::Own(TimeSummary::of(&entries));
            index.has_checksum = false;
        }
        drop(state);
        if !is_certain {
            self.verify_segment(&view.files)?;
        } else if !check.is_right() {
            log_limited!(
                warn, self.id, path = %view.files.path(FileKind::TimeIndex).display(),
                "a time index does not match its segment, so searches by time read the whole \
                 segment; if you remove the file, the next start rebuilds it"
            );
        }
        Ok(check.is_right().then_some(entries))
    }

    /// The last entry of a segment's time index before `timestamp`; `None` if the search must begin at its base.
    pub(super) fn time_entry_before(
        &self,
        view: &SegmentView,
        timestamp: Timestamp,
    ) -> Result<Option<TimeEntry>, StorageError> {
        let mut state = self.state();
        let index = &state.segment_of(&view.files)?.index;
        let unwritten = index.unwritten_time_floor(timestamp);
        let written = index.written_times;
        let proof = index.proof;
        drop(state);
        let entries = match proof {
            TimeProof::Wrong => return Ok(None),
            _ if unwritten.is_some() => return Ok(unwritten),
            TimeProof::Own(own) => {
                let entries = time_checksum::read_entries(&view.files, own.count, view.size)?;
                if TimeSummary::of(&entries) == own {
                    entries
                } else {
                    self.read_all_timestamps(view)?.unwrap_or_default()
                }
            }
            TimeProof::Unread | TimeProof::Absent => {
                time_checksum::read_entries(&view.files, written, view.size)?
            }
        };
        // Without a checksum, one wrong entry may name a later batch. So the lower of two counts.
        let count = entries.partition_point(|entry| entry.timestamp < timestamp);
        let both = count.checked_sub(2).map(|first| &entries[first..count]);
        let entry = both.and_then(|both| both.iter().copied().min_by_key(|entry| entry.offset));
        Ok(view.confirmed_position(entry)?.and(entry))
    }

    /// The summary of those entries of a segment's time index that lie before the relative offset `end`; `None`
    /// unless the log has written them.
    pub(crate) fn time_summary_before(
        &self,
        view: &SegmentView,
        end: u32,
    ) -> Result<Option<TimeSummary>, StorageError> {
        let TimeProof::Own(own) = self.time_proof(view)? else { return Ok(None) };
        let entries = time_checksum::read_entries(&view.files, own.count, view.size)?;
        let kept = entries.partition_point(|entry| entry.offset < end);
        Ok((TimeSummary::of(&entries) == own).then(|| TimeSummary::of(&entries[..kept])))
    }

    /// Gives the time index of a segment its checksum file, if that lacks entries. Only the writer calls this.
    pub(crate) fn write_time_checksum(&self, base: Offset) -> Result<(), StorageError> {
        let mut state = self.state();
        let segment = state.segment_mut(base).filter(|segment| segment.size > SMALL_SEGMENT_BYTES);
        let unwritten = segment.and_then(|segment| segment.index.take_unwritten_summary());
        drop(state);
        unwritten
            .map_or(Ok(()), |summary| time_checksum::write(&self.folder(), self.id, base, summary))
    }
}
