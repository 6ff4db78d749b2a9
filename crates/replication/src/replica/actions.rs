//! The effects of decisions, which run when no lock is held.

use std::sync::{Arc, Weak};

use millrace_host::log_limited;
use millrace_model::{BrokerId, PartitionId};
use tokio::sync::oneshot;

use super::succession::Inquiry;
use super::{LockedReplica, Replica, StreamKind};
use crate::core::message::{MessageToFollower, MessageToLeader};
use crate::core::{Claim, Effects, IsrChange, Job, Role};
use crate::follower_stream::{FollowerStream, SendQueueKind};
use crate::leader_connection::LeaderConnection;
use crate::shared::ReplicationContext;
use crate::waiting::Wakeup;

/// The effects of one or more decisions.
#[derive(Default)]
pub(crate) struct Actions {
    woken: Vec<oneshot::Sender<()>>,
    wakeups: Vec<Arc<Wakeup>>,
    moved: Vec<PartitionId>,
    pub(super) pushes: Vec<(Arc<FollowerStream>, SendQueueKind, Arc<Replica>)>,
    pub(super) replies: Vec<(BrokerId, PartitionId, MessageToFollower)>,
    to_leader: Vec<(Arc<LeaderConnection>, PartitionId, MessageToLeader)>,
    retries: Vec<(Arc<Replica>, u32)>,
    jobs: Vec<(Arc<Replica>, Job)>,
    isr: Vec<(Arc<Replica>, IsrChange)>,
    inquiries: Vec<Inquiry>,
    update_leader_connection: Vec<Arc<Replica>>,
    claims: Vec<Claim>,
}

impl Actions {
    pub(crate) fn run(self, shared: &Arc<ReplicationContext>) {
        for (follower_stream, into, replica) in self.pushes {
            follower_stream.enqueue(into, replica);
        }
        for waiting in self.woken {
            let _ = waiting.send(());
        }
        for wakeup in self.wakeups {
            wakeup.wake();
        }
        for id in self.moved {
            shared.watchers.moved(id);
        }
        for (to, id, reply) in self.replies {
            if let Some(follower_stream) = shared.follower_stream(to) {
                follower_stream.reply(id, reply);
            }
        }
        LeaderConnection::send_all(&self.to_leader);
        for (replica, failures) in self.retries {
            replica.retry_join_later(failures);
        }
        for (replica, job) in self.jobs {
            replica.start_job(job);
        }
        for request in self.isr {
            // The receiver is gone only when replication has stopped.
            let _ = shared.isr_changes.send(request);
        }
        for claim in self.claims {
            shared.claims.add(claim);
        }
        for inquiry in self.inquiries {
            // If replication has stopped, the inquiry is dropped, which ends the callers' wait.
            let _ = shared.inquiries.send(inquiry);
        }
        for replica in self.update_leader_connection {
            replica.update_leader_connection();
        }
    }
}

impl Replica {
    /// Adds the effects of the core, while the lock is still held.
    pub(super) fn collect_effects(
        self: &Arc<Self>,
        inner: &mut LockedReplica,
        fx: &mut Effects,
        actions: &mut Actions,
    ) {
        if let (Some(epoch), Some(log)) = (fx.start_epoch, self.log.get()) {
            log.start_epoch(epoch);
            self.wake_followers(inner, actions);
        }
        if fx.high_watermark_moved {
            self.usage.note();
            let reached = inner.core.high_watermark();
            if let Some(log) = self.log.get() {
                log.note_high_watermark(reached);
            }
            inner.commits.take_to(reached, &mut actions.woken);
        }
        if fx.durable_moved {
            let reached = inner.core.bounds().durable_end;
            inner.durables.take_to(reached, &mut actions.woken);
        }
        if fx.role_changed {
            actions.inquiries.extend(self.note_tenure(inner));
            inner.commits.take_all(&mut actions.woken);
            inner.durables.take_all(&mut actions.woken);
            if !matches!(inner.core.role(), Role::Leader { .. }) {
                inner.follower_routes.clear();
            }
            if inner.core.role() == Role::Offline {
                self.shared.offline.lock().insert(self.id);
            }
            inner.failed_joins = 0;
            actions.update_leader_connection.push(self.clone());
        }
        if fx.high_watermark_moved || fx.role_changed || fx.low_watermark_moved {
            actions.wakeups.extend(inner.watchers.iter().filter_map(Weak::upgrade));
            actions.moved.push(self.id);
        }
        let (isr, min_isr) = inner.core.isr_and_min();
        let advance =
            if isr > min_isr { SendQueueKind::LazyAdvance } else { SendQueueKind::Advance };
        let sends = [(&fx.push, SendQueueKind::Live), (&fx.advance, advance)];
        for (followers, queue) in sends {
            for route in followers.iter().filter_map(|follower| inner.route(*follower)) {
                let is_live = route.kind == StreamKind::Live;
                let queue = if is_live { queue } else { SendQueueKind::CatchUp };
                actions.pushes.push((route.stream.clone(), queue, self.clone()));
            }
        }
        actions.replies.extend(fx.to_follower.map(|(to, message)| (to, self.id, message)));
        if let Some((leader, message)) = fx.to_leader
            && let Some(connection) = inner.connection.as_ref().filter(|to| to.leader == leader)
        {
            actions.to_leader.push((connection.clone(), self.id, message));
        }
        if fx.retry_join {
            inner.failed_joins = inner.failed_joins.saturating_add(1);
            actions.retries.push((self.clone(), inner.failed_joins));
        }
        actions.jobs.extend(fx.job.map(|job| (self.clone(), job)));
        actions.isr.extend(fx.isr.take().map(|request| (self.clone(), request)));
        actions.claims.extend(fx.claim);
        if let Some((to, acknowledged)) = fx.refused_cut {
            log_limited!(
                error, self.id, partition = %self.id, topic = %self.topic, %to, %acknowledged,
                "the leader asks this replica to truncate records that it has already \
                 acknowledged; the replica keeps them and waits for a new leader; check the \
                 leader's disk, and restart its broker"
            );
        }
    }
}
