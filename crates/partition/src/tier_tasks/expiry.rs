//! Applies `retention.ms` and `retention.bytes` to tier and log together (TIER-9 and TIER-10).

use std::ops::Range;
use std::sync::Arc;

use millrace_host::{Tasks, log_grouped};
use millrace_model::{LeaderEpoch, Offset, Planted, Tier, TierSettings, Timestamp};
use millrace_protocol::batch::batches;
use millrace_storage::{Log, ReadError};
use millrace_tier::core::retention::{self, Retained, expiry};
use millrace_tier::{Source, TierError};

use super::visit::{Local, Visit};
use crate::broker::LocalBroker;
use crate::tiers::{Tiers, name_of, with_pointer};

/// A time that never comes.
pub(super) const NEVER: Timestamp = Timestamp(i64::MAX);

/// How far the records of a log are older than a limit, as its time indexes say.
pub(super) struct OldRecords {
    pub end: Offset,
    /// The timestamp of the record at `end`.
    pub next: Option<Timestamp>,
}

impl OldRecords {
    /// With a negative limit no record is old.
    pub async fn find(log: &Log, limit_ms: i64, now: Timestamp) -> Result<OldRecords, TierError> {
        if limit_ms < 0 {
            return Ok(OldRecords { end: Offset::ZERO, next: None });
        }
        let log_end = log.bounds().log_end;
        let oldest_young = Timestamp(now.get().saturating_sub(limit_ms).max(0));
        Ok(match log.offset_for_timestamp(oldest_young).await? {
            Some((end, next, _)) => OldRecords { end, next: Some(next) },
            None => OldRecords { end: log_end, next: None },
        })
    }
}

/// Moves the log start past the expired segments. Returns when the next local one may expire.
pub(super) async fn expire(
    node: &LocalBroker,
    tiers: &Tiers,
    visit: &Visit,
    local: Option<&Local>,
    pointer: Tier,
) -> Result<Timestamp, TierError> {
    let settings = &visit.settings;
    let now = node.store.trusted_time();
    let limit = u64::try_from(settings.retention_bytes);
    let (pending, pending_bytes) = match local {
        Some(local) => never_uploaded(local, pointer).await?,
        None => (Vec::new(), 0),
    };
    let is_large = limit.is_ok_and(|limit| pointer.bytes + pending_bytes > limit);
    let is_old = expiry(pointer.expires_from, settings.retention_ms).is_some_and(|at| at <= now);
    let mut segments = Vec::new();
    if !pointer.is_empty() {
        if !is_large && !is_old {
            return Ok(NEVER);
        }
        let tier = with_pointer(&node.image(), visit.id, pointer).ok_or(TierError::Changed)?;
        let manifest = tiers.remote.manifest(&tier).await?;
        segments.extend(manifest.segments_from(pointer.start).iter().map(|segment| Retained {
            end: segment.end,
            bytes: segment.bytes,
            expires_from: Some(segment.expires_from),
        }));
    }
    let uploaded = segments.len();
    let total = segments.iter().map(|segment| segment.bytes).sum::<u64>() + pending_bytes;
    segments.extend(pending);
    let TierSettings { retention_bytes, retention_ms, .. } = *settings;
    let mut count = retention::expired(&segments, total, retention_bytes, retention_ms, now);
    let mut next_expiry = NEVER;
    if let Some(local) = local.filter(|_| (uploaded..segments.len()).contains(&count)) {
        let from = segments[..count].last().map_or(pointer.end, |expired| expired.end);
        let later = &mut segments[count..];
        next_expiry =
            learn_ages(local, from, later, settings.retention_ms, now, &tiers.tasks).await?;
        count = retention::expired(&segments, total, retention_bytes, retention_ms, now);
    }
    if let Some(start) = segments[..count].last().map(|expired| expired.end) {
        let log = local.map(|local| local.replica.log());
        let epoch_before = log.map_or(LeaderEpoch::NONE, |log| log.epoch_at(start.plus(-1)));
        tiers.move_start(node, visit.id, visit.epoch, pointer, start, epoch_before).await?;
        let partition = name_of(&node.image(), visit.id);
        let segments = count;
        log_grouped!(info, partition, "deleted old segments of a tier", segments, %start);
    }
    Ok(next_expiry)
}

/// The closed and committed local segments behind the tier, and all local bytes behind it.
async fn never_uploaded(local: &Local, pointer: Tier) -> Result<(Vec<Retained>, u64), TierError> {
    let log = local.replica.log();
    let segments = log.segments_from(pointer.end);
    let mut bytes = log.bytes_from(pointer.end).await?;
    if Planted::CountedTwice.is_here() {
        bytes = log.size_bytes();
    }
    // The tier may have the beginning of the first. Counting it whole only keeps it longer.
    let deletable =
        segments.iter().take_while(|one| one.closed && one.end <= local.offsets.high_watermark);
    let retained =
        deletable.map(|one| Retained { end: one.end, bytes: one.bytes, expires_from: None });
    Ok((retained.collect(), bytes))
}

/// Reads the ages of the first local `segments` from their batches, as far as the time indexes call
/// them expired. They begin at `from`. Returns when the next one may expire.
///
/// The age of damaged records is not known. As in a local log, they wait for their repair. Without other
/// replicas, they go with the next intact segment.
async fn learn_ages(
    local: &Local,
    from: Offset,
    segments: &mut [Retained],
    retention_ms: i64,
    now: Timestamp,
    tasks: &Tasks,
) -> Result<Timestamp, TierError> {
    let log = local.replica.log();
    let old = OldRecords::find(log, retention_ms, now).await?;
    let mut from = from.max(local.offsets.local_start);
    let ends = segments.iter().map(|segment| segment.end).take_while(|end| *end <= old.end);
    let ends = Vec::from_iter(ends);
    let mut first = 0;
    let mut newest = Timestamp::NONE;
    for (place, end) in ends.into_iter().enumerate() {
        let (own, is_intact) = newest_timestamp(log, from..end, tasks).await?;
        (from, newest) = (end, newest.max(own));
        if !is_intact && log.settings().is_replicated {
            return Ok(NEVER);
        }
        if !is_intact {
            continue;
        }
        let age = Some(newest).filter(|newest| newest.get() >= 0);
        segments[first..=place].iter_mut().for_each(|segment| segment.expires_from = age);
        match age.and_then(|newest| expiry(newest, retention_ms)) {
            Some(at) if at <= now => (first, newest) = (place + 1, Timestamp::NONE),
            later => return Ok(later.unwrap_or(NEVER)),
        }
    }
    Ok(old.next.and_then(|next| expiry(next, retention_ms)).unwrap_or(NEVER))
}

/// The largest timestamp of the intact batches, and whether all are intact.
async fn newest_timestamp(
    log: &Arc<Log>,
    mut offsets: Range<Offset>,
    tasks: &Tasks,
) -> Result<(Timestamp, bool), TierError> {
    let mut newest = Timestamp::NONE;
    let mut is_intact = true;
    while !offsets.is_empty() {
        let from = offsets.start;
        let reads = match Source::batches(log, offsets.clone(), tasks).await {
            Err(ReadError::Damaged { to, .. }) => {
                offsets.start = to;
                is_intact = false;
                Vec::new()
            }
            reads => reads?,
        };
        for read in reads {
            for header in batches(&read).filter_map(|batch| batch.ok()?.header().ok()) {
                newest = newest.max(header.max_timestamp);
                offsets.start = header.next_offset();
            }
        }
        if offsets.start <= from {
            return Err(TierError::Local(format!("the local log gives no batch at offset {from}")));
        }
        tokio::task::yield_now().await;
    }
    Ok((newest, is_intact))
}
