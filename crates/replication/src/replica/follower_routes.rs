//! What a leader sends to each follower of one partition, and by which call.

use std::sync::Arc;

use bytes::Bytes;
use millrace_host::log_limited;
use millrace_model::{BrokerId, LeaderEpoch};
use millrace_rpc::proto::replication as proto;
use millrace_storage::{ReadError, ReadPlan};
use tokio::time::Instant;

use super::{Actions, LockedReplica, Replica};
use crate::core::message::{Ack, Join};
use crate::core::{Effects, Outgoing, Role};
use crate::follower_stream::{FollowerStream, SendQueueKind};
use crate::throttle::{AppliedLimits, WriteCredit};
use crate::wire;

/// The call by which a follower gets batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    /// `Follow` or a further lane: everything that the follower lacks is in memory.
    Live,
    /// `CatchUp`: some of what the follower lacks must be read from the disk.
    CatchUp,
    /// Everything that the follower lacks is in memory again. The route changes to `Follow` when
    /// the follower has acknowledged what was sent, so that batches of the two calls cannot
    /// overtake each other.
    Draining,
}

/// The route to one follower.
pub(crate) struct FollowerRoute {
    pub(crate) stream: Arc<FollowerStream>,
    pub(crate) kind: StreamKind,
    credit: WriteCredit,
}

/// What to send to a follower next.
pub(crate) enum NextMessage {
    /// There are batches, but a limit holds them back at least until this time.
    Throttled(Instant),
    Advance(proto::Advance),
    /// Batches, and whether there is more to send.
    Batches(proto::Append, bool),
    /// Only on `CatchUp`: batches to read from the disk and pass to [`Replica::loaded`].
    Load(ReadPlan, Outgoing),
}

impl LockedReplica {
    pub(super) fn route(&self, follower: BrokerId) -> Option<&FollowerRoute> {
        self.follower_routes.iter().find(|route| route.stream.peer == follower)
    }

    fn route_of(&mut self, stream: &Arc<FollowerStream>) -> Option<&mut FollowerRoute> {
        self.follower_routes.iter_mut().find(|route| Arc::ptr_eq(&route.stream, stream))
    }

    /// Whether a stream has ended, and its follower has joined by an open one. Another thread may still
    /// be at work for the ended stream. That must not undo the join, which the follower does not repeat.
    fn is_replaced(&self, stream: &FollowerStream) -> bool {
        stream.closed.is_cancelled() && self.has_stream(stream.peer)
    }

    /// The limits on traffic to a follower; none for an ISR member, or for a sick follower that must stay close.
    fn limits(&self, follower: BrokerId) -> Option<AppliedLimits> {
        AppliedLimits::of(&self.throttled, follower)
            .filter(|_| !self.core.is_in_sync(follower) && !self.core.keeps_close(follower))
    }

    /// Changes a draining route to `Follow` if everything sent is acknowledged. True if it did.
    fn finish_draining(&mut self, stream: &Arc<FollowerStream>) -> bool {
        let drained = self.core.has_acknowledged_all_sent(stream.peer);
        let Some(route) = self.route_of(stream) else {
            return false;
        };
        let goes_live = drained && route.kind == StreamKind::Draining;
        if goes_live {
            route.kind = StreamKind::Live;
        }
        goes_live
    }
}

impl Replica {
    /// A follower joins by this stream.
    pub(crate) fn handle_join(
        self: &Arc<Self>,
        by: &Arc<FollowerStream>,
        join: Join,
        actions: &mut Actions,
    ) {
        let has_hung = by.shared.follower_brokers.lock().has_hung(by.peer, by.shared.uptime());
        self.decide(actions, |inner, log, now, fx| {
            if inner.is_replaced(by) || inner.defer_join(by, join) {
                return;
            }
            if matches!(inner.core.role(), Role::Leader { .. }) {
                inner.follower_routes.retain(|route| route.stream.peer != by.peer);
                let route = FollowerRoute {
                    stream: by.clone(),
                    kind: StreamKind::Live,
                    credit: WriteCredit::default(),
                };
                inner.follower_routes.push(route);
            }
            inner.core.join(by.peer, join, log, fx);
            if has_hung {
                inner.core.note_hang(by.peer);
            }
            if let Some(start) = fx.log_start {
                self.log().advance_log_start(start);
                inner.core.log_moved(log, now, fx);
            }
        });
    }

    /// A follower could not append batches. It gets nothing until it joins again.
    pub(crate) fn handle_refusal(&self, by: &FollowerStream, epoch: LeaderEpoch) {
        let mut inner = self.lock();
        if !inner.is_replaced(by) {
            inner.core.follower_refused(by.peer, epoch);
        }
    }

    /// A follower acknowledges records.
    pub(crate) fn ack(self: &Arc<Self>, by: &Arc<FollowerStream>, ack: Ack, actions: &mut Actions) {
        let goes_live = self.decide(actions, |inner, _, now, fx| {
            inner.core.ack(by.peer, ack, now, fx);
            inner.finish_draining(by)
        });
        if goes_live {
            actions.pushes.push((by.clone(), SendQueueKind::Live, self.clone()));
        }
    }

    /// What to send next on one call of a stream. If the batches belong on the other call, the
    /// route changes to that one.
    pub(crate) fn next_message(
        self: &Arc<Self>,
        stream: &Arc<FollowerStream>,
        call: StreamKind,
    ) -> Option<NextMessage> {
        let is_live = call == StreamKind::Live;
        self.act(|inner, _, _, fx| {
            let route = inner.route_of(stream)?;
            if is_live && route.kind != StreamKind::Live {
                return None;
            }
            let (broker_epoch, number) = stream.key();
            let next = inner.core.next_for(stream.peer, broker_epoch, number)?;
            if next.from >= next.upper {
                return Some(NextMessage::Advance(wire::advance(self.id, &next)));
            }
            let max_bytes = match self.room(inner, stream.peer) {
                Ok(max_bytes) => max_bytes,
                Err(until) => return Some(NextMessage::Throttled(until)),
            };
            match self.log().read(next.from, max_bytes, next.upper, true) {
                Ok(plan) if plan.needs_disk() => {
                    inner.route_of(stream)?.kind = StreamKind::CatchUp;
                    if !is_live {
                        return Some(NextMessage::Load(plan, next));
                    }
                    stream.enqueue(SendQueueKind::CatchUp, self.clone());
                }
                Ok(plan) if is_live => {
                    return self.batches(inner, stream.peer, &next, plan.parts().to_vec());
                }
                Ok(_) => {
                    inner.route_of(stream)?.kind = StreamKind::Draining;
                    if inner.finish_draining(stream) {
                        stream.enqueue(SendQueueKind::Live, self.clone());
                    }
                }
                Err(error) => self.read_failed(inner, stream, &error, fx),
            }
            None
        })
    }

    /// Batches were read from the disk for a follower.
    pub(crate) fn loaded(
        self: &Arc<Self>,
        stream: &Arc<FollowerStream>,
        next: &Outgoing,
        loaded: Result<Vec<Bytes>, ReadError>,
    ) -> Option<NextMessage> {
        self.act(|inner, _, _, fx| {
            if inner.is_replaced(stream) {
                return None;
            }
            match loaded {
                Ok(parts) if !parts.iter().all(Bytes::is_empty) => {
                    return self.batches(inner, stream.peer, next, parts);
                }
                // The log has changed meanwhile, by compaction for instance: try again.
                Err(ReadError::Changed) => stream.enqueue(SendQueueKind::CatchUp, self.clone()),
                // The log ends with an accepted gap. The follower joins again after a pause.
                Ok(_) => inner.core.out_of_range(stream.peer, stream.id, fx),
                Err(error) => self.read_failed(inner, stream, &error, fx),
            }
            None
        })
    }

    /// How many bytes may be sent to a follower now, or when to ask again.
    fn room(&self, inner: &LockedReplica, to: BrokerId) -> Result<usize, Instant> {
        let chunk = self.shared.settings.chunk_bytes;
        let Some(limits) = inner.limits(to) else {
            return Ok(chunk);
        };
        let room = self.shared.throttle.room(limits, self.shared.host.clock.now())?;
        Ok(usize::try_from(room).unwrap_or(chunk).min(chunk))
    }

    fn batches(
        &self,
        inner: &mut LockedReplica,
        to: BrokerId,
        next: &Outgoing,
        parts: Vec<Bytes>,
    ) -> Option<NextMessage> {
        let Some(end) = wire::end_of(&parts) else {
            inner.core.follower_refused(to, next.header.epoch);
            return None;
        };
        let more = inner.core.sent(to, next.header, end)?;
        let bytes = parts.iter().map(Bytes::len).sum();
        self.shared.metrics.sent.add(bytes, inner.adding.contains(&to));
        if let Some(limits) = inner.limits(to) {
            let route = inner.follower_routes.iter_mut().find(|route| route.stream.peer == to);
            let covered =
                route.map_or(0, |route| route.credit.cover(bytes as u64, self.log().size_bytes()));
            self.shared.throttle.spend(limits, bytes as u64, covered, self.shared.host.clock.now());
        }
        let dropped_end = self.log().dropped_end();
        Some(NextMessage::Batches(wire::append(self.id, next, parts, dropped_end), more))
    }

    fn read_failed(
        &self,
        inner: &mut LockedReplica,
        to: &FollowerStream,
        error: &ReadError,
        fx: &mut Effects,
    ) {
        let partition = self.id;
        let follower = to.peer;
        if matches!(error, ReadError::Damaged { .. }) {
            log_limited!(warn, partition, %partition, %follower, %error, "cannot send damaged records to a follower; check this broker's disk");
        } else {
            tracing::debug!(%partition, %follower, %error, "cannot read records for a follower; it joins again");
        }
        inner.core.out_of_range(follower, to.id, fx);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use futures::future::{BoxFuture, pending};
    use millrace_host::{Host, Tasks};
    use millrace_model::{
        BrokerEpoch, DirectoryId, Incarnation, Offset, PartitionEpoch, PartitionId, TopicId,
        TopicName, Uuid,
    };
    use millrace_rpc::{NodeIdentity, PeerChannels};
    use millrace_storage::{LogDirectory, LogSettings, Store, StoreOptions};
    use tokio::sync::watch;

    use super::*;
    use crate::core::message::{MessageHeader, StreamId};
    use crate::core::{Assignment, IsrChange, Leadership, PeerView, View};
    use crate::options::{
        AssignedReplica, ControllerLink, ReplicaOptions, ReplicaSettings, ThrottledTraffic,
    };
    use crate::replicas::{Events, Replicas};

    const LEADER: BrokerId = BrokerId(1);
    const FOLLOWER: BrokerId = BrokerId(2);
    const BROKER_EPOCH: BrokerEpoch = BrokerEpoch(7);
    const EPOCH: LeaderEpoch = LeaderEpoch(0);

    /// A controller that is reachable and grants nothing. Its metadata was last fresh at the given time.
    struct Silent(watch::Sender<bool>, Instant);

    impl ControllerLink for Silent {
        fn move_tier_start(&self, _: crate::TierStart) -> BoxFuture<'static, ()> {
            Box::pin(std::future::ready(()))
        }

        fn alter_partitions(&self, _: Vec<IsrChange>) -> BoxFuture<'static, Vec<bool>> {
            Box::pin(pending())
        }
        fn metadata_fresh_at(&self) -> Instant {
            self.1
        }
        fn lags_behind(&self) -> bool {
            false
        }
        fn controller_reachable(&self) -> watch::Receiver<bool> {
            self.0.subscribe()
        }
        fn is_fenced(&self, _: BrokerId) -> bool {
            false
        }
        fn leader_of(&self, _: PartitionId) -> Option<BrokerId> {
            Some(LEADER)
        }
        fn opened(&self, _: PartitionId, _: DirectoryId) {}
        fn condition_changed(&self) {}
        fn claim_leaderships(&self, _: Vec<crate::Claim>) -> BoxFuture<'static, Vec<bool>> {
            Box::pin(async { Vec::new() })
        }

        fn replica_damaged(&self, _: crate::DamageReport) -> BoxFuture<'static, bool> {
            Box::pin(pending())
        }
        fn directory_failed(&self, _: DirectoryId, _: &str) {}
    }

    async fn broker(folder: &Path) -> Replicas {
        let tasks = Tasks::on(tokio::runtime::Handle::current());
        let host = Host::real(tasks.clone(), tasks);
        let directory = LogDirectory { path: folder.to_owned(), id: DirectoryId(Uuid([1; 16])) };
        let identity = NodeIdentity {
            cluster_id: "cluster".into(),
            node: LEADER,
            directory: directory.id,
            incarnation: Incarnation(Uuid([1; 16])),
        };
        let events = Arc::new(Events::default());
        let options = StoreOptions::new(vec![directory], host.clone(), events.clone());
        let (store, _) = Store::open(options).await.unwrap();
        let channels = PeerChannels::new(identity, host.clone());
        let link = Arc::new(Silent(watch::Sender::new(true), Instant::now()));
        let settings = ReplicaSettings::default();
        let options = ReplicaOptions { node: LEADER, host, store, channels, link, settings };
        Replicas::start(options, &events)
    }

    /// A replica that leads an empty partition.
    fn leader(Replicas(shared): &Replicas) -> Arc<Replica> {
        let peer = PeerView { epoch: BROKER_EPOCH, ..PeerView::default() };
        let brokers = [(LEADER, peer), (FOLLOWER, peer)].into();
        *shared.view.write() =
            Arc::new(View { own_epoch: Some(BROKER_EPOCH), brokers, ..View::default() });
        let assigned = AssignedReplica {
            id: PartitionId { topic: TopicId(Uuid([5; 16])), index: 0 },
            topic: TopicName::new("t").unwrap(),
            directory: None,
            settings: LogSettings::default(),
            throttled: ThrottledTraffic::default(),
            adding: Vec::new(),
            assignment: Assignment::Lead(Leadership {
                epoch: EPOCH,
                partition_epoch: PartitionEpoch(0),
                replicas: vec![LEADER, FOLLOWER],
                isr: vec![LEADER, FOLLOWER],
                adding: Vec::new(),
                removing: Vec::new(),
                directories: Vec::new(),
                elr: Vec::new(),
                min_isr: 2,
                confirm_fsync: false,
                is_recovering: false,
                is_unverified: false,
            }),
        };
        let replica = Replica::new(&assigned, shared.clone(), Duration::ZERO);
        // The effects are dropped, since their jobs need a log.
        replica.decide(&mut Actions::default(), |inner, log, now, fx| {
            inner.core.opened(log, Offset::ZERO, now, fx);
            inner.core.assign(assigned.assignment, log, now, fx);
        });
        replica
    }

    fn join(replica: &Arc<Replica>, by: &Arc<FollowerStream>, round: u32) {
        let header =
            MessageHeader { stream: by.id, broker_epoch: BROKER_EPOCH, epoch: EPOCH, round };
        let last_epoch = LeaderEpoch::NONE;
        let join = Join { header, log_start: Offset::ZERO, log_end: Offset::ZERO, last_epoch };
        replica.handle_join(by, join, &mut Actions::default());
    }

    #[tokio::test]
    async fn late_messages_of_a_replaced_stream_do_not_undo_a_join() {
        let folder = tempfile::tempdir().unwrap();
        let replicas = broker(folder.path()).await;
        let replica = leader(&replicas);
        let [old, new] = [1, 2].map(|number| {
            let id = StreamId(number);
            let stream = FollowerStream::new(&replicas.0, FOLLOWER, BROKER_EPOCH, id, 1, 0);
            assert!(replicas.0.open_follower_stream(&stream));
            stream
        });
        join(&replica, &new, 2);
        join(&replica, &old, 1);
        replica.handle_refusal(&old, EPOCH);
        let answer = replica.next_message(&new, StreamKind::Live);
        assert!(matches!(answer, Some(NextMessage::Advance(advance)) if advance.round == 2));
        replicas.stop();
    }

    #[tokio::test]
    async fn a_late_answer_confirms_a_leader_only_for_the_time_of_its_question() {
        let folder = tempfile::tempdir().unwrap();
        let replicas = broker(folder.path()).await;
        let stream = FollowerStream::new(&replicas.0, FOLLOWER, BROKER_EPOCH, StreamId(1), 1, 0);
        let asked_by = Instant::now();
        tokio::time::sleep(Duration::from_millis(5)).await;
        // This answers a message from the first millisecond of the stream.
        stream.note_answer(1);
        assert!(stream.confirmed_at().unwrap() <= asked_by);
        replicas.stop();
    }

    /// REPL-1. The leader hangs between two heartbeats, just after its follower has answered.
    #[tokio::test]
    async fn an_answer_before_a_pause_does_not_outlast_the_session() {
        let folder = tempfile::tempdir().unwrap();
        let replicas = broker(folder.path()).await;
        tokio::time::pause();
        let replica = leader(&replicas);
        let session = replicas.0.settings.session_timeout;
        tokio::time::advance(session / 4).await;
        let stream = FollowerStream::new(&replicas.0, FOLLOWER, BROKER_EPOCH, StreamId(1), 1, 0);
        assert!(replicas.0.open_follower_stream(&stream));
        join(&replica, &stream, 1);
        stream.note_answer(1);
        let pause = session * 3 / 4;
        tokio::time::advance(pause).await;
        assert!(replica.is_cut_off(), "the controller may have fenced it by now");

        stream.note_answer(u64::try_from(pause.as_millis()).unwrap() + 1);
        tokio::time::advance(2 * replicas.0.settings.heartbeat()).await;
        assert!(!replica.is_cut_off(), "an answer lasts for two keep-alives");
        replicas.stop();
    }
}
