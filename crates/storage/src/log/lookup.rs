//! Finds records by timestamp.

use bytes::Bytes;
use millrace_model::{LeaderEpoch, Offset, Timestamp};
use millrace_protocol::batch::check_record_sizes;

use super::Log;
use crate::batch::{self, Header};
use crate::error::{ReadError, StorageError};
use crate::index::{TimeEntry, TimeProof};
use crate::names::FileKind;
use crate::segment::{self, LargestTime};
use crate::segment_view::SegmentView;

/// Bytes of one read in search of a record.
const SEARCH_BYTES: usize = 256 << 10;

/// A record's offset, timestamp and leader epoch.
pub type TimestampLookup = (Offset, Timestamp, LeaderEpoch);

impl Log {
    /// The first record whose timestamp is `timestamp` or later, with its own timestamp and leader
    /// epoch (Kafka method `UnifiedLog.fetchOffsetByTimestamp`).
    pub async fn offset_for_timestamp(
        &self,
        timestamp: Timestamp,
    ) -> Result<Option<TimestampLookup>, ReadError> {
        let log = self.arc();
        let tasks = &self.context.host.tasks;
        let Some(mut from) = tasks.blocking(move || log.time_floor(timestamp)).await? else {
            return Ok(None);
        };
        loop {
            let batches = self.search(from).await?;
            if batches.is_empty() {
                return Ok(None);
            }
            for bytes in batches {
                for (at, header) in batch::whole_batches(&bytes) {
                    from = header.next_offset();
                    if header.max_timestamp < timestamp {
                        continue;
                    }
                    let whole = bytes.slice(at..at + header.size);
                    if let Some(found) = self.find_record(whole, &header, timestamp).await? {
                        return Ok(Some(found));
                    }
                }
            }
        }
    }

    /// The first record with the largest timestamp of the log (KIP-734); `None` in an empty log.
    pub async fn max_timestamp(&self) -> Result<Option<TimestampLookup>, ReadError> {
        loop {
            let generation = self.state().generation;
            let found = self.find_max_timestamp().await?;
            // Compaction may have removed the record between the two steps of the search.
            if found.is_some() || self.state().generation == generation {
                return Ok(found);
            }
        }
    }

    async fn find_max_timestamp(&self) -> Result<Option<TimestampLookup>, ReadError> {
        let log = self.arc();
        let largest = self.context.host.tasks.blocking(move || log.largest_timestamp()).await?;
        let Some((largest, last)) = largest else { return Ok(None) };
        for bytes in self.search(last).await? {
            if let Some((at, header)) = batch::whole_batches(&bytes).next() {
                let whole = bytes.slice(at..at + header.size);
                return self.find_record(whole, &header, largest).await;
            }
        }
        Ok(None)
    }

    /// Reads batches from an offset on, or from the log start if that is later.
    async fn search(&self, from: Offset) -> Result<Vec<Bytes>, ReadError> {
        loop {
            let bounds = self.bounds();
            let from = from.max(bounds.log_start);
            let found = match self.read(from, SEARCH_BYTES, bounds.log_end, true) {
                Ok(plan) => plan.load_verified(&self.context.host.tasks).await,
                Err(error) => Err(error),
            };
            match found {
                // The offset was deleted meanwhile, so the search continues at the new log start.
                Err(ReadError::OutOfRange { log_start, .. }) if log_start > from => {}
                Err(ReadError::Changed) if self.view_at(from).is_ok() => {}
                found => return found,
            }
        }
    }

    /// The first record of a batch at or after `timestamp`. Runs on a blocking thread, since
    /// decompression takes long.
    async fn find_record(
        &self,
        whole: Bytes,
        header: &Header,
        timestamp: Timestamp,
    ) -> Result<Option<TimestampLookup>, ReadError> {
        let log_start = self.bounds().log_start;
        let header = *header;
        let limit = self.settings().max_decompressed_message_bytes;
        let times = move || {
            check_record_sizes(&whole, &header, limit).map(|()| batch::record_times(&whole))
        };
        let records =
            self.context.host.tasks.blocking(times).await.map_err(StorageError::Oversized)?;
        let records = records.map_err(|why| StorageError::corrupt(&self.path(), why))?;
        let wanted = |found: &(Offset, Timestamp)| found.0 >= log_start && found.1 >= timestamp;
        let found = records.into_iter().find(wanted);
        Ok(found.map(|(offset, timestamp)| (offset, timestamp, header.leader_epoch)))
    }

    /// The segment that holds `offset` or the later log start, and whether it is the last one.
    ///
    /// # Errors
    /// If a truncation or a deletion has retired it. Other changes put a new segment in its place.
    fn view_at(&self, offset: Offset) -> Result<(SegmentView, bool), StorageError> {
        let state = self.state();
        let place = state.floor(offset.max(state.log_start));
        state.segments[place].files.check()?;
        Ok((state.view(place), place + 1 == state.segments.len()))
    }

    /// Calls `visit` for the segments in their order, until it finds something. If a segment is
    /// replaced meanwhile, its successor is visited.
    fn find_in_segments<T>(
        &self,
        mut visit: impl FnMut(&SegmentView) -> Result<Option<T>, StorageError>,
    ) -> Result<Option<T>, StorageError> {
        let mut from = Offset::ZERO;
        loop {
            let (segment, is_last) = self.view_at(from)?;
            match visit(&segment) {
                Err(StorageError::Replaced) => {}
                Ok(None) if !is_last => from = segment.end,
                found => return found.map_err(|error| self.handle_read_error(error)),
            }
        }
    }

    /// The offset where the search for `timestamp` begins; `None` if no segment has such a record.
    fn time_floor(&self, timestamp: Timestamp) -> Result<Option<Offset>, StorageError> {
        self.find_in_segments(|segment| {
            if self.proven_max_timestamp(segment)?.is_none_or(|(largest, _)| largest < timestamp) {
                return Ok(None);
            }
            let floor = self.time_entry_before(segment, timestamp)?;
            Ok(Some(segment.base().plus(floor.map_or(0, |entry| entry.offset.into()))))
        })
    }

    /// The largest timestamp of all batches, and the last offset of its batch; may wait for the disk.
    pub(crate) fn largest_timestamp(&self) -> Result<Option<(Timestamp, Offset)>, StorageError> {
        let mut largest: Option<(Timestamp, Offset)> = None;
        self.find_in_segments::<()>(|segment| {
            if let Some(found) = self.proven_max_timestamp(segment)?
                && largest.is_none_or(|(timestamp, _)| found.0 > timestamp)
            {
                largest = Some(found);
            }
            Ok(None)
        })?;
        Ok(largest)
    }

    /// The most bytes of batches that [`Log::largest_timestamp`] would read; may wait for the disk.
    pub(crate) fn bytes_to_largest_timestamp(&self) -> Result<u64, StorageError> {
        let mut bytes = 0;
        self.find_in_segments::<()>(|view| {
            let mut state = self.state();
            let segment = state.segment_of(&view.files)?;
            let is_known = segment.max_timestamp.is_some() && !segment.has_unverified_time;
            drop(state);
            let from = match self.time_proof(view)? {
                TimeProof::Own(_) | TimeProof::Wrong if is_known => view.size,
                TimeProof::Own(own) => view.confirmed_position(own.last)?.unwrap_or(0),
                TimeProof::Wrong | TimeProof::Unread | TimeProof::Absent => 0,
            };
            bytes += view.size.saturating_sub(from);
            Ok(None)
        })?;
        Ok(bytes)
    }

    /// The largest timestamp of a segment, and the last offset of its batch. Damage that it meets is recorded.
    pub(super) fn segment_max_timestamp(
        &self,
        view: &SegmentView,
    ) -> Result<Option<(Timestamp, Offset)>, StorageError> {
        if let Some(known) = self.state().segment_of(&view.files)?.max_timestamp {
            return Ok(Some(known).filter(|(time, _)| *time >= Timestamp(0)));
        }
        let LargestTime { found, is_certain } = self.read_largest_time(view)?;
        let mut state = self.state();
        let segment = state.segment_of(&view.files)?;
        segment.max_timestamp = Some(found.unwrap_or((Timestamp::NONE, segment.base)));
        segment.hides_timestamps = !is_certain;
        drop(state);
        if !is_certain {
            self.verify_segment(&view.files)?;
        }
        Ok(found)
    }

    /// Like [`Log::segment_max_timestamp`], for a search that skips the segment by the result. Fails if
    /// damage may hide a larger one, and another replica can answer.
    fn proven_max_timestamp(
        &self,
        view: &SegmentView,
    ) -> Result<Option<(Timestamp, Offset)>, StorageError> {
        self.verify_max_timestamp(view)?;
        // The proof can only raise a timestamp that is known, so it is read before and after.
        self.segment_max_timestamp(view)?;
        self.prove_time_index(view)?;
        let largest = self.segment_max_timestamp(view)?;
        let mut state = self.state();
        let hides_timestamps = state.segment_of(&view.files)?.hides_timestamps;
        if hides_timestamps && state.settings.is_replicated && state.damages.is_in(view.base()) {
            let why = "damage hides the timestamps of its records";
            return Err(StorageError::corrupt(&view.files.path(FileKind::Log), why));
        }
        Ok(largest)
    }

    /// Verifies the batches whose headers gave the largest timestamp when the segment was loaded.
    pub(super) fn verify_max_timestamp(&self, view: &SegmentView) -> Result<(), StorageError> {
        if self.state().segment_of(&view.files)?.has_unverified_time {
            let is_certain = self.read_largest_time(view)?.is_certain;
            let mut state = self.state();
            let segment = state.segment_of(&view.files)?;
            segment.has_unverified_time = false;
            segment.hides_timestamps |= !is_certain;
            drop(state);
            if !is_certain {
                self.verify_segment(&view.files)?;
            }
        }
        Ok(())
    }

    /// The largest timestamp of a segment's file. The time index only says where to begin: it may be
    /// damaged or have lost its end, and retention deletes by this result.
    fn read_largest_time(&self, segment: &SegmentView) -> Result<LargestTime, StorageError> {
        if segment.size == 0 {
            return Ok(LargestTime { found: None, is_certain: true });
        }
        if segment.files.read(FileKind::Log, |file| segment.is_foreign(file))? {
            return Ok(LargestTime { found: None, is_certain: false });
        }
        let last = match self.time_proof(segment)? {
            TimeProof::Own(own) => own.last,
            TimeProof::Wrong => None,
            TimeProof::Unread | TimeProof::Absent => {
                segment::last_entry::<TimeEntry>(&segment.files)?.1
            }
        };
        let from = segment.confirmed_position(last)?.unwrap_or(0);
        segment
            .files
            .read(FileKind::Log, |file| segment::largest_time(file, from, segment.size, |_| {}))
    }
}
