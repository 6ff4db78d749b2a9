//! Expires sessions, rebalances, unused offsets and the offsets of deleted topics.
//! Sweeps over offsets go in slices, so that requests are served between them.

use std::collections::VecDeque;
use std::ops::Bound;
use std::time::Duration;

use millrace_model::limits::{MAX_SWEEP_OFFSETS, MAX_SWEEP_RECORDS};
use millrace_model::{Timestamp, TopicId, TopicName};

use super::classic::ActiveGroup;
use super::decision::Decision;
use super::offsets::{self, CommittedOffset, GroupOffsets, Offsets};
use super::state::{ReplicatedState, Timer};
use super::topics::Context;
use super::view::GroupView;
use super::{GroupId, Record, share, streams};
use crate::consumer;

/// Handles due timers up to the first that writes a record, since the next decision must see that
/// record applied. The shard's deadline stays in the past until all due timers are handled.
pub(crate) fn expire_timers(shard: &mut Decision<'_>) {
    let now = shard.context.now;
    while shard.effects.records.is_empty()
        && let Some(id) = shard.soft.deadlines.expire(now)
    {
        if let Some(group) = shard.replicated.share(&id) {
            share::expire(shard, &id, group);
        }
        if let Some(group) = shard.replicated.consumer(&id) {
            consumer::expire(shard, &id, group);
        }
        if let Some(group) = shard.replicated.streams(&id) {
            streams::expire(shard, &id, group);
        }
        while shard.effects.records.is_empty()
            && let Some(group) = shard.soft.groups.get_mut(&id)
            && let Some(timer) = group.timers.expire(now)
        {
            match (timer, shard.active_classic(&id)) {
                (Timer::Join, Some(mut active)) if active.group.state.is_preparing() => {
                    active.expire_join()
                }
                (Timer::Sync, Some(active)) => expire_pending_sync(active),
                (Timer::Session(member), _) => expire_session(shard, &id, &member),
                _ => {}
            }
        }
        shard.soft.reschedule(&id);
    }
}

/// Removes members that never fetched their assignment (Kafka method `expirePendingSync`).
fn expire_pending_sync(mut active: ActiveGroup<'_>) {
    if active.group.state.has_generation() && !active.group.pending_sync_members.is_empty() {
        for member in std::mem::take(&mut active.group.pending_sync_members) {
            active.remove_member(&member);
        }
        active.prepare_rebalance();
    }
}

/// Kafka method `expireClassicGroupMemberHeartbeat`.
fn expire_session(shard: &mut Decision<'_>, id: &str, member: &str) {
    let Some(mut active) = shard.active_classic(id) else { return };
    let was_pending = active.group.pending_members.contains(member);
    // A member with a waiting request cannot send heartbeats; its session starts again with the
    // response. A new member expires even then, because its connection may be gone.
    let expires = active.group.members.get(member).is_some_and(|member| {
        member.is_new || (member.awaiting_join.is_none() && member.awaiting_sync.is_none())
    });
    if !was_pending && !expires {
        return;
    }
    active.remove_member(member);
    if active.group.state.has_generation() && !was_pending {
        active.prepare_rebalance();
    } else if active.group.state.is_preparing() && active.group.has_all_joined() {
        active.complete_join();
    } else if active.group.is_unused() {
        shard.soft.group(id).classic = None;
    }
}

/// Pause between two slices of a sweep, in which requests are served. It also limits retries of a
/// sweep whose records cannot be appended.
const PAUSE_BETWEEN_SLICES: Duration = Duration::from_millis(10);

/// The most deleted topics that one pass over the groups looks for. It bounds the work for one group.
const MAX_TOPICS_OF_A_PASS: usize = MAX_SWEEP_OFFSETS / 2;

/// The sweeps under way in a shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct OffsetSweeper {
    /// When the next sweep over old offsets is due; `None` before the shard is loaded.
    next_sweep_at: Option<Timestamp>,
    /// The group at which the current sweep continues.
    resume_from: Option<Cursor>,
    /// Deleted topics that wait for their pass over the groups.
    deleted_topics: VecDeque<DeletedTopic>,
    /// The sorted topics of an unfinished pass, and the group at which it continues.
    pass: Option<(Vec<DeletedTopic>, Cursor)>,
    /// When the next slice of the current sweep is due.
    resume_at: Timestamp,
}

type DeletedTopic = (TopicName, TopicId);

/// Where a sweep continues in the order of groups: at this group again, or after it.
type Cursor = Bound<GroupId>;

/// The result of one slice of a sweep.
#[derive(Default)]
struct SweepSlice {
    records: Vec<Record>,
    examined: usize,
}

impl SweepSlice {
    /// Visits groups until the slice is full, and returns where the next slice continues. A slice
    /// ends within a group only after it has written records, so every slice makes progress.
    fn sweep(
        &mut self,
        replicated: &ReplicatedState,
        from: Option<Cursor>,
        mut visit: impl FnMut(&GroupId, &mut SweepSlice),
    ) -> Option<Cursor> {
        let from = from.unwrap_or(Bound::Unbounded);
        for (id, _) in replicated.groups.range((from, Bound::Unbounded)) {
            visit(id, self);
            self.examined += 1;
            if self.is_full() {
                return Some(Bound::Included(id.clone()));
            }
            if self.examined >= MAX_SWEEP_OFFSETS {
                return Some(Bound::Excluded(id.clone()));
            }
        }
        None
    }

    fn is_full(&self) -> bool {
        self.records.len() >= MAX_SWEEP_RECORDS
    }
}

impl OffsetSweeper {
    /// Schedules the next sweep over old offsets.
    pub fn schedule_next_sweep(&mut self, context: Context<'_>) {
        let interval_ms = context.settings.offsets_retention_check_interval_ms.max(1);
        self.next_sweep_at = Some(Timestamp(context.now.get().saturating_add(interval_ms)));
    }

    /// Schedules the deletion of the offsets of these topics.
    pub fn add_deleted_topics(&mut self, topics: Vec<(TopicName, TopicId)>) {
        self.deleted_topics.extend(topics);
    }

    /// When the next slice is due.
    pub fn next(&self) -> Option<Timestamp> {
        if self.deleted_topics.is_empty() && self.pass.is_none() && self.resume_from.is_none() {
            self.next_sweep_at
        } else {
            Some(self.resume_at)
        }
    }

    /// Runs one slice, if one is due.
    pub fn step(&mut self, shard: &mut Decision<'_>) {
        let replicated = shard.replicated;
        let now = shard.context.now;
        let mut slice = SweepSlice::default();
        if let Some((topics, from)) = self.take_pass() {
            let from = slice.sweep(replicated, Some(from), |group, slice| {
                delete_topic_offsets(&replicated.offsets, group, &topics, slice);
            });
            self.pass = from.map(|from| (topics, from));
            shard.soft.counters.offset_deletions += slice.records.len() as u64;
        } else if self.resume_from.is_some() || self.next_sweep_at.is_some_and(|due| due <= now) {
            let from = self.resume_from.take();
            self.resume_from =
                slice.sweep(replicated, from, |id, slice| expire_group(shard, id, slice));
            if self.resume_from.is_none() {
                self.schedule_next_sweep(shard.context);
            }
        }
        self.resume_at = now.after(PAUSE_BETWEEN_SLICES);
        shard.effects.records = slice.records;
        shard.effects.atomic = false;
    }

    /// The unfinished pass for deleted topics, or else the next one.
    fn take_pass(&mut self) -> Option<(Vec<DeletedTopic>, Cursor)> {
        if self.pass.is_some() || self.deleted_topics.is_empty() {
            return self.pass.take();
        }
        let count = self.deleted_topics.len().min(MAX_TOPICS_OF_A_PASS);
        let mut topics = Vec::from_iter(self.deleted_topics.drain(..count));
        if self.deleted_topics.is_empty() {
            self.deleted_topics.shrink_to_fit();
        }
        topics.sort_unstable();
        Some((topics, Bound::Unbounded))
    }
}

/// Deletes the old offsets of a group, and the group itself if nothing else is left of it (Kafka
/// methods `cleanupExpiredOffsets` and `maybeDeleteGroup`).
fn expire_group(shard: &mut Decision<'_>, id: &str, slice: &mut SweepSlice) {
    let Some(group) = shard.find(id) else { return };
    let before = slice.records.len();
    delete_orphaned_offsets(shard, id, slice);
    if slice.records.len() > before {
        // The next sweep sees the group without the orphaned offsets.
        shard.soft.counters.offset_deletions += (slice.records.len() - before) as u64;
        return;
    }
    let all_expired = expire_offsets(shard, id, group, slice);
    let expired = slice.records.len() - before;
    if all_expired && group.is_unused() && !shard.replicated.offsets.has_open_transaction(id) {
        slice.records.extend(group.tombstones(id));
    }
    shard.soft.counters.offset_expirations += expired as u64;
}

/// Deletes a group's offsets of topics that were deleted while no shard was running. A recent offset
/// stays, since its topic may be newer than this shard's view of the cluster.
fn delete_orphaned_offsets(shard: &Decision<'_>, id: &str, slice: &mut SweepSlice) {
    let known = &shard.replicated.offsets;
    let context = shard.context;
    let is_orphaned = |committed: &CommittedOffset| {
        let age_ms = context.trusted.get().saturating_sub(committed.committed_at.get());
        age_ms >= context.settings.offsets_retention_check_interval_ms
            && !committed.topic_id.0.is_zero()
            && context.topics.name_of(committed.topic_id).is_none()
    };
    for (topic, partitions) in known.committed_of(id).into_iter().flatten() {
        slice.examined += partitions.len();
        let current = context.topics.by_name(topic).map(|topic| topic.id);
        for (partition, committed) in partitions.iter() {
            if slice.is_full() {
                return;
            }
            if Some(committed.topic_id) != current
                && is_orphaned(committed)
                && !known.is_pending(id, topic, *partition)
            {
                slice.records.push(offsets::tombstone(id, topic, *partition));
            }
        }
    }
}

/// Deletes the old offsets of a group, and returns whether no committed offset is left.
fn expire_offsets(
    shard: &Decision<'_>,
    id: &str,
    group: GroupView<'_>,
    slice: &mut SweepSlice,
) -> bool {
    let Some(topics) = shard.replicated.offsets.committed_of(id) else { return true };
    let Some(base) = group.expiration_base() else { return false };
    let mut all = true;
    for (topic, partitions) in topics {
        slice.examined += partitions.len();
        if group.is_subscribed(topic) {
            all = false;
            continue;
        }
        for (partition, committed) in partitions.iter() {
            if slice.is_full() {
                return false;
            }
            let is_old = base.is_expired(committed, shard.context);
            if is_old && !shard.replicated.offsets.is_pending(id, topic, *partition) {
                slice.records.push(offsets::tombstone(id, topic, *partition));
            } else {
                all = false;
            }
        }
    }
    all
}

/// The time from which an offset's retention counts (Kafka class `OffsetExpirationConditionImpl`).
#[derive(Clone, Copy)]
pub(crate) enum ExpirationBase {
    /// Since the group lost its last member.
    GroupEmptySince(Timestamp),
    /// Since the offset was committed.
    CommitTime,
}

impl ExpirationBase {
    fn is_expired(self, committed: &CommittedOffset, context: Context<'_>) -> bool {
        if let Some(expires) = committed.expires_at() {
            return context.trusted >= expires;
        }
        let from = match self {
            ExpirationBase::GroupEmptySince(since) => since,
            ExpirationBase::CommitTime => committed.committed_at,
        };
        let age_ms = context.trusted.get().saturating_sub(from.get());
        age_ms >= context.settings.offsets_retention_ms
    }
}

/// Deletes a group's offsets of the sorted `deleted` topics; those of a later topic with the same name
/// stay.
fn delete_topic_offsets(
    known: &Offsets,
    group: &str,
    deleted: &[DeletedTopic],
    slice: &mut SweepSlice,
) {
    for store in known.committed_of(group).into_iter().chain(known.pending_of(group)) {
        slice.examined += store.len().min(deleted.len());
        for namesakes in candidates(store, deleted) {
            let name = namesakes[0].0.as_str();
            for (index, committed) in
                store.get(name).into_iter().flat_map(|partitions| partitions.iter())
            {
                if slice.is_full() {
                    return;
                }
                let own = committed.topic_id;
                if own.0.is_zero() || namesakes.iter().any(|(_, id)| *id == own) {
                    slice.records.push(offsets::tombstone(group, name, *index));
                }
            }
        }
    }
}

/// The runs of equal names among the sorted `deleted` topics that `store` may have. It goes through the
/// shorter of the two.
fn candidates<'a>(store: &GroupOffsets, deleted: &'a [DeletedTopic]) -> Vec<&'a [DeletedTopic]> {
    if deleted.len() <= store.len() {
        return deleted.chunk_by(|one, next| one.0 == next.0).collect();
    }
    let runs = store.keys().map(|wanted| {
        let rest = &deleted[deleted.partition_point(|(name, _)| name.as_str() < &**wanted)..];
        &rest[..rest.iter().take_while(|(name, _)| name.as_str() == &**wanted).count()]
    });
    runs.filter(|run| !run.is_empty()).collect()
}
