//! Finds out whether a partition here is a beginning of the source's (MIRROR-6).

use futures::future::{BoxFuture, try_join};
use millrace_model::{ErrorCode, Planted};
use millrace_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

use crate::core::compare::Tail;
use crate::error::{Error, Result};
use crate::limits::{COMPARED_BYTES, MAX_EMPTY_BATCHES};
use crate::mirror::{Mirror, Topic};
use crate::opposite;
use crate::side::{Bound, CONSUMER, INSPECTOR, LedPartition};

/// The two logs of a partition.
pub struct Logs {
    pub there: LedPartition,
    pub here: LedPartition,
    /// The high watermark here.
    pub end: i64,
    pub source_start: i64,
    pub source_end: i64,
    /// A leader epoch of the source, and an offset up to which it must reach there.
    pub source_epoch: Option<(i32, i64)>,
    /// The timestamp of the last record here.
    pub last_time_ms: Option<i64>,
    /// Why the logs have different histories.
    pub divergence: Option<String>,
}

/// Compares the logs of a partition. `source_epoch` is from its note.
pub fn verify<'a>(
    mirror: &'a Mirror,
    topic: &'a Topic,
    index: i32,
    source_epoch: Option<(i32, i64)>,
) -> BoxFuture<'a, Result<Logs>> {
    Box::pin(async move {
        let Mirror { source, here, .. } = mirror;
        source.renew(&topic.source_name).await?;
        here.renew(&topic.name).await?;
        let ours = LedPartition { id: topic.id, ..here.place(&topic.name, index)? };
        let there = source.place(&topic.source_name, index)?;
        // Another process may append meanwhile, so the source's end is read after ours.
        let end = here.offset(&ours, Bound::HighWatermark).await?;
        let bounds =
            try_join(source.offset(&there, Bound::Start), source.offset(&there, Bound::End)).await;
        if bounds.as_ref().is_err_and(|error| error.code == Some(ErrorCode::UnknownLeaderEpoch)) {
            // The client keeps the newest epoch that it has seen, but the source may have been put back.
            source.client.forget_topics();
        }
        let (source_start, source_end) = bounds?;
        let divergence = topic.replacement(&source.cluster_id(), there.id);
        let mut logs = Logs {
            there,
            here: ours,
            end,
            source_start,
            source_end,
            source_epoch,
            last_time_ms: None,
            divergence,
        };
        if logs.divergence.is_none() && end > 0 {
            logs.divergence = compare(mirror, topic, &mut logs).await?;
        }
        if logs.divergence.is_some() {
            source.confirm(std::slice::from_ref(&logs.there)).await?;
        }
        Ok(logs)
    })
}

async fn compare(mirror: &Mirror, topic: &Topic, logs: &mut Logs) -> Result<Option<String>> {
    if Planted::NoComparison.is_here() {
        return Ok(None);
    }
    let Logs { end, source_start, source_end, .. } = *logs;
    if source_end < end {
        let shorter = format!("the source ends at offset {source_end}, and this copy at {end}");
        if mirror.source.offset(&logs.there, Bound::End).await? >= end {
            return Err(Error::not_yet(format!("{shorter}, but the source is still catching up")));
        }
        return Ok(Some(shorter));
    }
    let tail = read_tail(mirror, logs).await?;
    logs.last_time_ms = tail.last_time_ms();
    // A new leader may begin earlier than the last one, and so have records where a filler spans a gap.
    let noted =
        mirror.journal.known().await.partition(topic.id, logs.here.index).unwrap_or_default();
    let mut from = tail.offsets.start.max(source_start).max(noted.source_start);
    let mut shared = None;
    while from < end && tail.has_records() {
        let fetched = mirror.source.read(&logs.there, from, CONSUMER, COMPARED_BYTES).await?;
        let found = tail.compare(from, &fetched.batches, &fetched.aborted)?;
        if let Some(offset) = found.difference {
            return Ok(Some(format!("the source has a different record at offset {offset}")));
        }
        if found.end <= from {
            return Err(Error::not_yet(format!(
                "the source returned no complete batch at offset {from}"
            )));
        }
        shared = found.shared.or(shared);
        from = found.end;
    }
    match (shared, logs.source_epoch) {
        (Some(_), _) => logs.source_epoch = shared,
        (None, Some((epoch @ 0.., reach))) => {
            let found = epoch_end(mirror, &logs.there, epoch).await?;
            if (0..reach).contains(&found) {
                return Ok(Some(format!("the source has lost its records from offset {found} on")));
            }
        }
        (None, None) if topic.note.is_adopted && tail.has_records() => {
            // A source that had copied this whole log may have compacted its last records since.
            let all = Box::pin(opposite::all_notes(mirror)).await?;
            let note = opposite::note_of(&all, &logs.there.topic, logs.there.id, topic.id);
            let cut = note.and_then(|note| note.cuts.get(logs.there.index as usize).copied());
            let lacks = format!("the source lacks the last records before offset {end}");
            return Ok((cut != Some(end)).then_some(lacks));
        }
        (None, _) => {}
    }
    Ok(None)
}

async fn read_tail(mirror: &Mirror, logs: &Logs) -> Result<Tail> {
    let start = mirror.here.offset(&logs.here, Bound::Start).await?;
    let mut tail = Tail::at(logs.end);
    for _ in 0..MAX_EMPTY_BATCHES {
        if tail.has_records() || tail.offsets.start <= start {
            break;
        }
        let fetched = mirror.here.read(&logs.here, tail.offsets.start - 1, INSPECTOR, 1).await?;
        if !tail.extend_back(&fetched.batches)? {
            break;
        }
    }
    Ok(tail)
}

/// Where a leader epoch ends at the source; -1 if the source cannot tell.
async fn epoch_end(mirror: &Mirror, place: &LedPartition, leader_epoch: i32) -> Result<i64> {
    let asked = OffsetForLeaderPartition {
        partition: place.index,
        current_leader_epoch: place.epoch,
        leader_epoch,
        ..Default::default()
    };
    let topics = vec![OffsetForLeaderTopic {
        topic: place.topic.clone(),
        partitions: vec![asked],
        ..Default::default()
    }];
    let request =
        OffsetForLeaderEpochRequest { replica_id: CONSUMER, topics, ..Default::default() };
    let doing = format!("find the end of epoch {leader_epoch} of {place}");
    let answer = mirror.source.call(&doing, &place.leader, &request, i16::MAX).await?;
    match answer.topics.first().and_then(|topic| topic.partitions.first()) {
        // Kafka before 2.3 answers only brokers.
        Some(found) if found.error_code != ErrorCode::ClusterAuthorizationFailed.code() => {
            mirror.source.check(&doing, found.error_code).map(|()| found.end_offset)
        }
        _ => Ok(-1),
    }
}
