//! Finds records by timestamp.

use std::io;

use bytes::Bytes;
use millrace_model::{LeaderEpoch, Offset, Timestamp};
use millrace_protocol::batch::check_record_sizes;

use super::Log;
use crate::batch::{self, Header};
use crate::error::{IfExists, ReadError, StorageError};
use crate::index::{self, TimeEntry};
use crate::names::FileKind;
use crate::segment::{self, Segment};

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
        let (log, tasks) = (self.arc(), &self.context.host.tasks);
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
        let (log, tasks) = (self.arc(), &self.context.host.tasks);
        let Some((largest, last)) = tasks.blocking(move || log.largest_timestamp()).await? else {
            return Ok(None);
        };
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
                Ok(plan) => plan.load(&self.context.host.tasks).await,
                Err(error) => Err(error),
            };
            match found {
                // Deleted meanwhile: the search continues behind that.
                Err(ReadError::OutOfRange { log_start, .. }) if log_start > from => {}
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
        let (header, limit) = (*header, self.settings().max_decompressed_message_bytes);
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

    /// The offset where the search for `timestamp` begins; `None` if no segment has such a record.
    fn time_floor(&self, timestamp: Timestamp) -> Result<Option<Offset>, StorageError> {
        for base in self.bases() {
            if self.segment_max_timestamp(base)?.is_none_or(|(largest, _)| largest < timestamp) {
                continue;
            }
            let mut state = self.state();
            let Some(Segment { index, .. }) = state.segment_mut(base) else { continue };
            let (mut floor, written) = (index.unwritten_time_floor(timestamp), index.written_times);
            drop(state);
            if floor.is_none()
                && written > 0
                && let Some(file) = self.folder().reader(base, FileKind::TimeIndex).if_exists()?
            {
                let before = |entry: TimeEntry| entry.timestamp <= timestamp;
                let found = index::floor(file.handle.as_ref(), written, before);
                let confirmed = found.and_then(|(_, entry)| self.confirmed(base, entry));
                floor = confirmed.map_err(|error| self.handle_read_error(error))?;
            }
            return Ok(Some(base.plus(floor.map_or(0, |entry| entry.offset.into()))));
        }
        Ok(None)
    }

    /// An entry of a segment's time index, if the batches confirm it.
    fn confirmed(&self, base: Offset, entry: Option<TimeEntry>) -> io::Result<Option<TimeEntry>> {
        let written = self.state().segment_mut(base).map(|segment| segment.written);
        let Some((entry, written)) = entry.zip(written) else { return Ok(None) };
        let target = base.plus(entry.offset.into());
        let file = self.open(base, FileKind::Log)?;
        let start = self.index_floor(base, index::ALL_IN_FILE, target)?;
        let found = segment::timestamp_at(file.as_ref(), start, written, target)?;
        Ok((found == Some(entry.timestamp)).then_some(entry))
    }

    /// The newest entry of a segment's time index. If the batches contradict it, their headers are
    /// read.
    fn last_time(&self, base: Offset) -> Result<Option<(Timestamp, Offset)>, StorageError> {
        let (_, last) = index::last::<TimeEntry>(&self.folder(), base)?;
        let written = self.state().segment_mut(base).map_or(0, |s| s.written);
        if last.is_none() && written == 0 {
            return Ok(None);
        }
        let by_batches = || {
            if let Some(last) = self.confirmed(base, last)? {
                return Ok(Some((last.timestamp, base.plus(last.offset.into()))));
            }
            tracing::debug!(directory = %self.path().display(), %base, "ignoring a damaged time index");
            segment::largest_time(self.open(base, FileKind::Log)?.as_ref(), written)
        };
        by_batches().map_err(|error| self.handle_read_error(error))
    }

    fn largest_timestamp(&self) -> Result<Option<(Timestamp, Offset)>, ReadError> {
        let mut largest: Option<(Timestamp, Offset)> = None;
        for base in self.bases() {
            if let Some(found) = self.segment_max_timestamp(base)?
                && largest.is_none_or(|(timestamp, _)| found.0 > timestamp)
            {
                largest = Some(found);
            }
        }
        Ok(largest)
    }

    fn bases(&self) -> Vec<Offset> {
        self.state().segments.iter().map(|segment| segment.base).collect()
    }

    /// The largest timestamp of a segment, and the last offset of its batch.
    pub(super) fn segment_max_timestamp(
        &self,
        base: Offset,
    ) -> Result<Option<(Timestamp, Offset)>, StorageError> {
        match self.state().segment_mut(base).map(|segment| segment.max_timestamp) {
            None => return Ok(None),
            Some(Some(known)) => return Ok(Some(known).filter(|(time, _)| *time >= Timestamp(0))),
            Some(None) => {}
        }
        let largest = self.last_time(base)?;
        if let Some(segment) = self.state().segment_mut(base) {
            let known = largest.unwrap_or((Timestamp::NONE, base));
            segment.max_timestamp.get_or_insert(known);
        }
        Ok(largest)
    }
}
