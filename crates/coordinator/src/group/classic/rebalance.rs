//! How a classic group gets from one generation to the next: members are asked to join, the joined
//! ones form the new generation, and its leader computes the assignment.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_model::{ErrorCode, set_of};

use super::{ClassicGroup, ClassicGroupState, InitialDelay, join_error_reply, sync_error_reply};
use crate::group::Response;
use crate::group::state::{Effects, Timer};
use crate::group::timers::Timers;
use crate::group::topics::Context;

/// A classic group during a decision, with its timers and the effects of the decision.
pub(crate) struct ActiveGroup<'a> {
    pub id: &'a str,
    pub group: &'a mut ClassicGroup,
    pub timers: &'a mut Timers<Timer>,
    pub context: Context<'a>,
    pub effects: &'a mut Effects,
}

impl ActiveGroup<'_> {
    /// Reacts to a change of the members: starts a rebalance, or completes the current join phase
    /// if all members have joined. The first join phase always waits until its delay is over.
    pub fn rebalance(&mut self) {
        let ClassicGroupState::PreparingRebalance { initial } = self.group.state else {
            return self.prepare_rebalance();
        };
        if initial.is_none() && self.group.has_all_joined() {
            self.complete_join();
        }
    }

    /// Starts a rebalance. Members that wait for an assignment get REBALANCE_IN_PROGRESS at once,
    /// the remaining members with their next heartbeat.
    pub fn prepare_rebalance(&mut self) {
        let Context { now, wall, settings, .. } = self.context;
        if self.group.state == ClassicGroupState::CompletingRebalance {
            self.abandon_sync();
        }
        self.timers.cancel(&Timer::Sync);
        self.group.pending_sync_members.clear();
        let timeout_ms = self.group.rebalance_timeout_ms();
        let delay_ms = settings.initial_rebalance_delay_ms.max(0);
        let remaining_ms = timeout_ms.saturating_sub(delay_ms).max(0);
        let was_empty = self.group.state == ClassicGroupState::Empty;
        let initial = was_empty.then_some(InitialDelay { delay_ms, remaining_ms, extended: false });
        self.group.transition_to(ClassicGroupState::PreparingRebalance { initial }, wall);
        if was_empty {
            self.timers.start(Timer::Join, now, delay_ms);
        } else if self.group.has_all_joined() {
            self.complete_join();
        } else {
            self.timers.start(Timer::Join, now, timeout_ms);
        }
    }

    /// Drops this generation's assignments, and makes waiting members join again.
    fn abandon_sync(&mut self) {
        for member in self.group.members.values_mut() {
            member.assignment = Bytes::new();
            if let Some(to) = member.awaiting_sync.take() {
                self.effects.replies.push(sync_error_reply(to, ErrorCode::RebalanceInProgress));
                member.renew_session(self.timers, self.context.now);
            }
        }
    }

    /// Ends the join phase at its timeout, or extends an initial delay in which members joined.
    pub fn expire_join(&mut self) {
        match &mut self.group.state {
            ClassicGroupState::PreparingRebalance { initial: Some(delay) }
                if delay.extended && delay.remaining_ms != 0 =>
            {
                let configured = self.context.settings.initial_rebalance_delay_ms.max(0);
                *delay = InitialDelay {
                    delay_ms: configured.min(delay.remaining_ms),
                    remaining_ms: delay.remaining_ms.saturating_sub(delay.delay_ms).max(0),
                    extended: false,
                };
                self.timers.start(Timer::Join, self.context.now, delay.delay_ms);
            }
            _ => self.complete_join(),
        }
    }

    /// Ends the join phase. Dynamic members that did not join are removed, static ones stay for a
    /// session timeout, and the joined ones get the new generation.
    pub fn complete_join(&mut self) {
        self.timers.cancel(&Timer::Join);
        let dynamic = self.group.members.values().filter(|member| member.instance.is_none());
        let absent = dynamic.filter(|member| member.awaiting_join.is_none());
        for member in absent.map(|member| member.id.clone()).collect::<Vec<_>>() {
            self.remove_member(&member);
        }
        let group = &mut *self.group;
        if !group.members.is_empty() {
            // The leader must be a member that has joined; the current leader has priority.
            let current = group.leader.iter().filter_map(|leader| group.members.get(leader));
            let mut candidates = current.chain(group.members.values());
            let Some(leader) = candidates.find(|member| member.awaiting_join.is_some()) else {
                // Only static members are left: wait until one joins or their sessions end.
                self.timers.start(Timer::Join, self.context.now, group.rebalance_timeout_ms());
                return;
            };
            group.leader = Some(leader.id.clone());
        }
        group.generation = group.generation.saturating_add(1);
        group.pending_sync_members.clear();
        group.protocol = group.select_protocol();
        group.subscribed_topics = group.read_subscriptions();
        if group.members.is_empty() {
            group.transition_to(ClassicGroupState::Empty, self.context.wall);
            self.effects.records.push(group.to_record(self.id, |_| Bytes::new()));
        } else {
            group.transition_to(ClassicGroupState::CompletingRebalance, self.context.wall);
            self.announce_generation();
        }
    }

    /// Answers all joined members, and starts the time in which they must fetch their assignment.
    fn announce_generation(&mut self) {
        let ids: BTreeSet<_> = set_of(self.group.members.keys().cloned());
        for id in &ids {
            if let Some(to) = self.group.take_awaiting_join(id) {
                self.effects.replies.push((to, Response::JoinGroup(self.group.join_response(id))));
            }
            self.group.members.get_mut(id).expect("listed above").is_new = false;
        }
        self.group.pending_sync_members = ids;
        self.group.renew_all_sessions(self.timers, self.context.now);
        self.timers.start(Timer::Sync, self.context.now, self.group.rebalance_timeout_ms());
    }

    /// Removes a member, and answers its waiting requests with UNKNOWN_MEMBER_ID.
    pub fn remove_member(&mut self, id: &str) {
        self.timers.cancel(&Timer::Session(id.into()));
        let Some(member) = self.group.remove(id) else { return };
        let code = ErrorCode::UnknownMemberId;
        self.effects.replies.extend(member.awaiting_join.map(|to| join_error_reply(to, "", code)));
        self.effects.replies.extend(member.awaiting_sync.map(|to| sync_error_reply(to, code)));
    }

    /// Starts the session timeout of this member again, if it exists.
    pub fn renew_session(&mut self, id: &str) {
        if let Some(member) = self.group.members.get(id) {
            member.renew_session(self.timers, self.context.now);
        }
    }
}
