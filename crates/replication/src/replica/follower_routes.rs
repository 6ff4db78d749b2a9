//! What a leader sends to each follower of one partition, and by which call.

use std::sync::Arc;

use bytes::Bytes;
use millrace_host::log_limited;
use millrace_model::BrokerId;
use millrace_rpc::proto::replication as proto;
use millrace_storage::{ReadError, ReadPlan};
use tokio::time::Instant;

use super::{Actions, LockedReplica, Replica};
use crate::core::message::{Ack, Join};
use crate::core::{Effects, Outgoing, Role};
use crate::follower_stream::{FollowerStream, SendQueueKind};
use crate::throttle::AppliedLimits;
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

    /// The limits on traffic to a follower; none for an ISR member.
    fn limits(&self, follower: BrokerId) -> Option<AppliedLimits> {
        AppliedLimits::of(&self.throttled, follower).filter(|_| !self.core.is_in_sync(follower))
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
        self.decide(actions, |inner, log, _, fx| {
            if inner.defer_join(by, join) {
                return;
            }
            if matches!(inner.core.role(), Role::Leader { .. }) {
                inner.follower_routes.retain(|route| route.stream.peer != by.peer);
                let route = FollowerRoute { stream: by.clone(), kind: StreamKind::Live };
                inner.follower_routes.push(route);
            }
            inner.core.join(by.peer, join, log, fx);
        });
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
            let next = inner.core.next_for(stream.peer, stream.key())?;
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
            self.shared.throttle.spend(limits, bytes, self.shared.host.clock.now());
        }
        Some(NextMessage::Batches(wire::append(self.id, next, parts), more))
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
