//! ShareGroupHeartbeat: a member joins, gets its assignment, or leaves (QUEUE-1 to QUEUE-4).

use std::borrow::Cow;
use std::time::Duration;

use millrace_model::limits::MAX_GROUP_SUBSCRIPTION_BYTES;
use millrace_model::{ErrorCode, Offset, PartitionId};
use millrace_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use millrace_queue::limits::MAX_SHARE_PARTITIONS;
use twox_hash::XxHash3_64;

use super::assign::assign;
use super::orders::{Refusal, find};
use super::share_group::{self as records, Member, ShareGroup};
use crate::group::decision::{Caller, Decision, Outcome};
use crate::group::state::Timer;
use crate::group::topics::Context;
use crate::group::{ClientInfo, GroupRequest, Record};
use crate::wire::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, ShareGroupMemberMetadataValue,
};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// The heartbeat interval of a member whose assignment is about to change.
const WAITING_INTERVAL_MS: i32 = 500;

/// When the removal of a member is tried again, should its records not be appended.
const REMOVAL_RETRY_MS: i32 = 1_000;

impl GroupRequest for ShareGroupHeartbeatRequest {
    type Response = ShareGroupHeartbeatResponse;

    const RUNS_INLINE: bool = true;
    const NEEDS_CLIENT_INFO: bool = true;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> ShareGroupHeartbeatResponse {
        ShareGroupHeartbeatResponse { error_code: error.code(), ..Default::default() }
    }

    fn for_refusal(&self) -> Self {
        Self::default()
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        let response = validate(self).and_then(|()| heartbeat(shard, &caller.client, self));
        Ok(Some(response.unwrap_or_else(|(error, message)| ShareGroupHeartbeatResponse {
            error_message: Some(message),
            ..self.refuse(error)
        })))
    }
}

fn validate(request: &ShareGroupHeartbeatRequest) -> Result<(), Refusal> {
    let is_blank = |text: &str| text.trim().is_empty();
    let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|names| !names.is_empty());
    let why = match request.member_epoch {
        _ if is_blank(&request.member_id) => "MemberId can't be empty.",
        _ if is_blank(&request.group_id) => "GroupId can't be empty.",
        _ if request.rack_id.as_deref().is_some_and(is_blank) => "RackId can't be empty.",
        JOIN_EPOCH if !has_topics => "SubscribedTopicNames must be set in first request.",
        LEAVE_EPOCH.. => return Ok(()),
        _ => "MemberEpoch is invalid.",
    };
    Err((ErrorCode::InvalidRequest, why.to_owned()))
}

fn heartbeat(
    shard: &mut Decision<'_>,
    client: &ClientInfo,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, Refusal> {
    let id = request.group_id.as_str();
    let member_id = request.member_id.as_str();
    let group = find(shard, id, request.member_epoch == JOIN_EPOCH)?;
    check_member(&group, request, shard.context)?;
    let mut draft = Draft { id, group, records: Vec::new(), context: shard.context };
    let mut response = ShareGroupHeartbeatResponse {
        member_id: Some(member_id.to_owned()),
        member_epoch: LEAVE_EPOCH,
        ..Default::default()
    };
    if request.member_epoch == LEAVE_EPOCH {
        draft.remove(&[member_id]);
        draft.finish(shard);
        return Ok(response);
    }
    let has_new_topics = draft.update_member(request, client)?;
    draft.order_missing(has_new_topics)?;
    draft.update_targets(member_id, has_new_topics);
    let member = draft.group.members[member_id].clone();
    let epoch = draft.group.assignment_epoch;
    if member.epoch != epoch || member.assigned != member.target {
        draft.records.push(records::current_record(id, member_id, Some((&member, epoch))));
    }
    let times = shard.context.settings.share.times_of(id);
    let waits = epoch < draft.group.epoch || !draft.group.partitions.ordered.is_empty();
    let longest = if waits { WAITING_INTERVAL_MS } else { i32::MAX };
    response.member_epoch = epoch;
    response.heartbeat_interval_ms = times.heartbeat_interval_ms.min(longest);
    let may_lack_assignment =
        request.subscribed_topic_names.is_some() || request.member_epoch != member.epoch;
    if may_lack_assignment || member.assigned != member.target {
        let topics = member.target.iter();
        let topics = topics.map(|(topic, indexes)| TopicPartitions::new(topic.0, indexes.clone()));
        response.assignment = Some(Assignment::new(topics.collect()));
    }
    draft.finish(shard);
    let session = Timer::Session(member_id.into());
    shard.soft.group(id).timers.start(session, shard.context.now, times.session_timeout_ms);
    Ok(response)
}

/// Checks that a new member has room, and that a known one has its epoch or the one before.
fn check_member(
    group: &ShareGroup,
    request: &ShareGroupHeartbeatRequest,
    context: Context<'_>,
) -> Result<(), Refusal> {
    let ShareGroupHeartbeatRequest { group_id, member_id, member_epoch: received, .. } = request;
    let max = context.settings.share.max_size;
    match group.members.get(member_id.as_str()).map(|member| &**member) {
        None if *received != JOIN_EPOCH => Err((
            ErrorCode::UnknownMemberId,
            format!("Member {member_id} is not a member of group {group_id}."),
        )),
        None if group.members.len() >= max => Err((
            ErrorCode::GroupMaxSizeReached,
            format!("The share group has reached its maximum capacity of {max} members."),
        )),
        Some(Member { epoch, previous_epoch, .. })
            if ![JOIN_EPOCH, LEAVE_EPOCH, *epoch, *previous_epoch].contains(received) =>
        {
            let what = if received > epoch { "greater" } else { "smaller" };
            let message = format!(
                "The share group member has a {what} member epoch ({received}) than the one known \
                 by the group coordinator ({epoch}). The member must abandon all its partitions \
                 and rejoin."
            );
            Err((ErrorCode::FencedMemberEpoch, message))
        }
        _ => Ok(()),
    }
}

/// The records of a decision so far, and the group with these records applied. The records may be
/// split over batches anywhere: an epoch comes before its cause, and targets before their epoch.
struct Draft<'a> {
    id: &'a str,
    group: Cow<'a, ShareGroup>,
    records: Vec<Record>,
    context: Context<'a>,
}

impl Draft<'_> {
    fn add(&mut self, record: Record) {
        self.group.to_mut().apply(&record, Offset::ZERO);
        self.records.push(record);
    }

    fn finish(self, shard: &mut Decision<'_>) {
        shard.effects.atomic = false;
        shard.effects.records = self.records;
    }

    /// Records the member's data if they are new. Returns whether its topics have changed.
    fn update_member(
        &mut self,
        request: &ShareGroupHeartbeatRequest,
        client: &ClientInfo,
    ) -> Result<bool, Refusal> {
        let old = self.group.members.get(request.member_id.as_str()).map(|old| &old.metadata);
        let old_names = old.map(|old| &old.subscribed_topic_names);
        let mut names =
            request.subscribed_topic_names.as_ref().or(old_names).cloned().unwrap_or_default();
        names.sort_unstable();
        names.dedup();
        let has_new_topics = old_names != Some(&names);
        let new = ShareGroupMemberMetadataValue {
            rack_id: request.rack_id.clone().or_else(|| old?.rack_id.clone()),
            client_id: client.client_id.clone(),
            client_host: client.client_host.clone(),
            subscribed_topic_names: names,
            ..Default::default()
        };
        if old == Some(&new) {
            return Ok(false);
        }
        self.add(records::metadata_record(self.id, &request.member_id, Some(new)));
        let names =
            self.group.members.values().flat_map(|member| &member.metadata.subscribed_topic_names);
        if names.map(|name| name.len() + size_of::<String>()).sum::<usize>()
            > MAX_GROUP_SUBSCRIPTION_BYTES
        {
            let message = "The subscriptions of the group's members take too much memory.";
            return Err((ErrorCode::GroupMaxSizeReached, message.to_owned()));
        }
        Ok(has_new_topics)
    }

    /// Orders a state for each subscribed partition that has none.
    fn order_missing(&mut self, has_new_topics: bool) -> Result<(), Refusal> {
        let partitions = &self.group.partitions;
        let topics = self.group.topics.keys().filter_map(|name| self.context.topics.by_name(name));
        let missing = Vec::from_iter(topics.flat_map(|topic| partitions.missing(topic)));
        if missing.is_empty() {
            return Ok(());
        }
        let exists = |id: &PartitionId| self.context.topics.name_of(id.topic).is_some();
        if partitions.all_ids().filter(exists).count() + missing.len() <= MAX_SHARE_PARTITIONS {
            self.add(partitions.with(missing).record(self.id, self.context.topics));
        } else if has_new_topics {
            let message = format!("A share group can have {MAX_SHARE_PARTITIONS} partitions.");
            return Err((ErrorCode::GroupMaxSizeReached, message));
        }
        Ok(())
    }

    /// Begins an epoch if subscriptions or partitions have changed, and computes its targets.
    fn update_targets(&mut self, member: &str, has_new_topics: bool) {
        if has_new_topics || self.metadata_hash() != self.group.metadata_hash {
            self.begin_epoch();
        }
        let interval_ms = self.context.settings.share.times_of(self.id).assignment_interval_ms;
        let interval = Duration::from_millis(interval_ms.unsigned_abs().into());
        let pause = self.group.assigned_at..self.group.assigned_at.after(interval);
        let may_wait = !has_new_topics && !self.group.members[member].target.is_empty();
        if self.group.assignment_epoch == self.group.epoch
            || (may_wait && pause.contains(&self.context.wall))
        {
            return;
        }
        let targets = self.group.members.iter().zip(assign(&self.group, self.context.topics));
        let changed = targets.filter(|((_, member), target)| member.target != *target);
        let changed =
            changed.map(|((id, _), target)| records::target_record(self.id, id, Some(&target)));
        for record in Vec::from_iter(changed) {
            self.add(record);
        }
        self.add(records::assignment_epoch_record(self.id, self.group.epoch, self.context.wall));
    }

    fn begin_epoch(&mut self) {
        let epoch = self.group.epoch.checked_add(1).unwrap_or(1);
        self.add(records::epoch_record(self.id, epoch, self.metadata_hash()));
        self.records.rotate_right(1);
    }

    /// A hash of the partitions that can be assigned. While a group has members, they only get more
    /// or go with their topic, so their number tells enough.
    fn metadata_hash(&self) -> i64 {
        let mut input = Vec::new();
        for topic in self.group.topics.keys().filter_map(|name| self.context.topics.by_name(name)) {
            if let Some(ready) = self.group.partitions.ready.get(&topic.id) {
                input.extend(topic.id.0.0);
                input.extend((ready.len() as u64).to_be_bytes());
            }
        }
        XxHash3_64::oneshot(&input).cast_signed()
    }

    fn remove(&mut self, members: &[&str]) {
        for member in members {
            self.add(records::current_record(self.id, member, None));
            self.add(records::target_record(self.id, member, None));
            self.add(records::metadata_record(self.id, member, None));
        }
        self.begin_epoch();
    }
}

/// Removes all members whose sessions have ended, in one decision.
pub(crate) fn expire(shard: &mut Decision<'_>, id: &str, group: &ShareGroup) {
    let context = shard.context;
    let timers = &mut shard.soft.group(id).timers;
    let mut expired = Vec::new();
    while let Some(timer) = timers.expire(context.now) {
        if let Timer::Session(member) = &timer
            && let Some((member, _)) = group.members.get_key_value(member)
        {
            expired.push(&**member);
            timers.start(timer, context.now, REMOVAL_RETRY_MS);
        }
    }
    if !expired.is_empty() {
        let mut draft = Draft { id, group: Cow::Borrowed(group), records: Vec::new(), context };
        draft.remove(&expired);
        draft.finish(shard);
    }
}

/// Starts the sessions of all members after the shard was loaded.
pub(crate) fn start_timers(shard: &mut Decision<'_>, id: &str, group: &ShareGroup) {
    let session_ms = shard.context.settings.share.times_of(id).session_timeout_ms;
    let timers = &mut shard.soft.group(id).timers;
    for member in group.members.keys() {
        timers.start(Timer::Session(member.clone()), shard.context.now, session_ms);
    }
}
