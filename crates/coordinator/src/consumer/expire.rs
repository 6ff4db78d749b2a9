//! Timers of a consumer group: sessions, and timeouts for revoking partitions and joining again.

use std::collections::BTreeSet;

use super::consumer_group::ConsumerGroup;
use super::draft::GroupDraft;
use super::leave;
use super::member::{MemberState, STATIC_LEAVE_EPOCH};
use crate::group::decision::Decision;
use crate::group::state::Timer;

/// Removes all members whose timers are due, in one decision.
pub(crate) fn expire(shard: &mut Decision<'_>, group: &str, state: &ConsumerGroup) {
    let timers = &mut shard.soft.group(group).timers;
    let mut expired = BTreeSet::new();
    while let Some(timer) = timers.expire(shard.context.now) {
        let (id, only_if_revoking) = match timer {
            Timer::Session(id) | Timer::ClassicJoin(id) | Timer::ClassicSync(id) => (id, false),
            Timer::Revocation(id) => (id, true),
            Timer::Join | Timer::Sync => continue,
        };
        let Some(member) = state.members.get(&id) else { continue };
        let is_revoking =
            member.state == MemberState::UnrevokedPartitions && member.epoch != STATIC_LEAVE_EPOCH;
        if is_revoking || !only_if_revoking {
            expired.insert(id);
        }
    }
    leave::fence_members(GroupDraft::new(shard, group, Some(state)), &expired);
}

/// Starts the timers of all members after the shard was loaded.
pub(crate) fn start_timers(shard: &mut Decision<'_>, group: &str, state: &ConsumerGroup) {
    let session_ms = shard.context.settings.consumer_session_timeout_ms(group);
    let timers = &mut shard.soft.group(group).timers;
    let now = shard.context.now;
    for (id, member) in &state.members {
        let classic = member.classic.as_ref();
        let session_ms = classic.map_or(session_ms, |classic| classic.session_timeout_ms);
        timers.start(Timer::Session(id.clone()), now, session_ms);
        if member.state == MemberState::UnrevokedPartitions && classic.is_none() {
            timers.start(Timer::Revocation(id.clone()), now, member.rebalance_timeout_ms);
        }
    }
}
