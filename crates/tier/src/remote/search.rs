//! Finds records of a tier by their timestamp, and a batch by its offset.

use bytes::Bytes;
use millrace_model::{Offset, Timestamp};
use millrace_protocol::batch::{HEADER_BYTES, RecordSet, batches};
use millrace_protocol::compression::output_limit;
use millrace_storage::TimestampLookup;

use super::Remote;
use crate::error::TierError;
use crate::manifest::RemoteSegment;
use crate::names::TierRef;

/// Which of the records with a late enough timestamp a search wants.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    First,
    Latest,
}

impl Remote {
    /// The first record whose timestamp is `timestamp` or later, in the segments that begin before
    /// `below`.
    pub async fn offset_for_timestamp(
        &self,
        tier: &TierRef,
        timestamp: Timestamp,
        below: Offset,
    ) -> Result<Option<TimestampLookup>, TierError> {
        let manifest = self.manifest(tier).await?;
        for segment in manifest.segments_from(tier.pointer.start) {
            if segment.base >= below || segment.max_timestamp < timestamp {
                continue;
            }
            let index = self.index(tier, segment).await?;
            for (number, block) in index.blocks.iter().enumerate() {
                if block.end > tier.pointer.start && block.max_timestamp >= timestamp {
                    let found = self.find_in(tier, segment, number, timestamp, Wanted::First);
                    if let Some(found) = found.await? {
                        return Ok(Some(found));
                    }
                }
            }
        }
        Ok(None)
    }

    /// The largest timestamp in the segments that begin before `below`; `NONE` if they have none.
    pub async fn max_timestamp(
        &self,
        tier: &TierRef,
        below: Offset,
    ) -> Result<Timestamp, TierError> {
        let start = tier.pointer.start;
        let manifest = self.manifest(tier).await?;
        let mut largest = Timestamp::NONE;
        for segment in manifest.segments_from(start).iter().rev() {
            if segment.base >= below || segment.max_timestamp <= largest {
                continue;
            }
            if segment.base > start {
                largest = segment.max_timestamp;
                continue;
            }
            // Deleted records of the first segment do not count.
            let index = self.index(tier, segment).await?;
            for (number, block) in index.blocks.iter().enumerate().rev() {
                if block.base >= start {
                    largest = largest.max(block.max_timestamp);
                } else if block.end > start {
                    let found = self.find_in(tier, segment, number, largest, Wanted::Latest);
                    largest = found.await?.map_or(largest, |(_, timestamp, _)| timestamp);
                }
            }
        }
        Ok(largest)
    }

    /// The batch that has `offset`, or the next one; `None` if the tier ends before.
    pub async fn batch_at(
        &self,
        tier: &TierRef,
        offset: Offset,
    ) -> Result<Option<Bytes>, TierError> {
        let manifest = self.manifest(tier).await?;
        let Some(segment) = manifest.segments_from(offset).first() else { return Ok(None) };
        let Some(number) = self.index(tier, segment).await?.block_at(offset) else {
            return Ok(None);
        };
        let block = self.block(tier, segment, number).await?;
        let mut all = batches(&block).flatten();
        let found = all.find(|batch| batch.last_offset().is_ok_and(|last| last >= offset));
        Ok(found.map(|batch| Bytes::copy_from_slice(batch.bytes)))
    }

    /// Searches a block on a blocking thread, since decompression takes long.
    async fn find_in(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
        number: usize,
        timestamp: Timestamp,
        wanted: Wanted,
    ) -> Result<Option<TimestampLookup>, TierError> {
        let block = self.block(tier, segment, number).await?;
        let start = tier.pointer.start;
        let found = self.0.host.tasks.blocking(move || find(&block, start, timestamp, wanted));
        found.await.map_err(|why| TierError::Local(format!("cannot search a cold batch: {why}")))
    }
}

fn find(
    block: &[u8],
    start: Offset,
    mut timestamp: Timestamp,
    wanted: Wanted,
) -> Result<Option<TimestampLookup>, String> {
    let mut found = None;
    for batch in batches(block).flatten() {
        let header = batch.header().map_err(|error| error.to_string())?;
        if header.max_timestamp < timestamp || header.next_offset() <= start || batch.is_empty() {
            continue;
        }
        let limit = output_limit(header.size - HEADER_BYTES);
        let records = RecordSet::of_batch(batch.bytes, limit).map_err(|error| error.to_string())?;
        for record in records.iter() {
            let record = record.map_err(|error| error.to_string())?;
            if record.offset >= start && record.timestamp >= timestamp {
                found = Some((record.offset, record.timestamp, header.leader_epoch));
                if wanted == Wanted::First {
                    return Ok(found);
                }
                timestamp = record.timestamp;
            }
        }
    }
    Ok(found)
}
