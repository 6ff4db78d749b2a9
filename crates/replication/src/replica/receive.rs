//! Distributes the messages of a leader to their replicas.

use std::sync::Arc;

use bytes::Bytes;
use millrace_host::{HeldWakeups, log_limited};
use millrace_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, Planted};
use millrace_protocol::batch::BatchHeader;
use millrace_rpc::proto::replication as proto;

use super::{Actions, Replica};
use crate::core::message::{LeaderOffsets, MessageHeader, StreamId};
use crate::shared::ReplicationContext;
use crate::shared::dormancy::WakeReason;
use crate::wire;

/// The batches of an `Append`.
struct Batches {
    /// Where the follower's log must end.
    base: Offset,
    parts: Vec<Bytes>,
    /// See [`millrace_storage::Log::dropped_end`].
    dropped_end: Offset,
}

/// Handles a message, and returns the bytes of its batches once their logs have room for more.
pub(crate) async fn handle_leader_message(
    shared: &Arc<ReplicationContext>,
    leader: BrokerId,
    stream: StreamId,
    message: proto::LeaderMessage,
) -> u64 {
    if message.stream != stream.0 {
        return 0;
    }
    let broker_epoch = BrokerEpoch(message.broker_epoch);
    let header =
        |epoch, round| MessageHeader { stream, broker_epoch, epoch: LeaderEpoch(epoch), round };
    let offsets =
        |high, start| LeaderOffsets { high_watermark: Offset(high), log_start: Offset(start) };
    let mut actions = Actions::default();
    for wake in &message.wakes {
        let id = wire::partition(&wake.topic, wake.partition);
        if let Some(replica) = id.and_then(|id| shared.wake_for_leader(id)) {
            replica.leader_woke(leader, LeaderEpoch(wake.leader_epoch), &mut actions);
        }
    }
    // A replica that has fallen asleep since it joined wakes, drops the message and joins again.
    let woken =
        |topic: &[u8], index| shared.wake(wire::partition(topic, index)?, WakeReason::Upkeep);
    // Appends come before advances: a high watermark may cover batches of the same message, and a
    // follower takes over no more than its log holds.
    let mut bytes = 0;
    let mut full_logs = Vec::new();
    let wakeups = HeldWakeups::begin();
    for append in message.appends {
        bytes += append.batches.iter().map(|batch| batch.len() as u64).sum::<u64>();
        let Some(replica) = woken(&append.topic, append.partition) else {
            continue;
        };
        let header = header(append.leader_epoch, append.round);
        let offsets = offsets(append.high_watermark, append.log_start);
        let batches = Some(Batches {
            base: Offset(append.base),
            parts: append.batches,
            dropped_end: Offset(append.dropped_end),
        });
        replica.follow(leader, &header, offsets, batches, &mut actions);
        full_logs.extend(replica.open_log().filter(|log| !log.has_room()).cloned());
    }
    drop(wakeups);
    for advance in &message.advances {
        if let Some(replica) = woken(&advance.topic, advance.partition) {
            let header = header(advance.leader_epoch, advance.round);
            let offsets = offsets(advance.high_watermark, advance.log_start);
            replica.follow(leader, &header, offsets, None, &mut actions);
        }
    }
    for truncate in &message.truncates {
        if let Some(replica) = shared.replica_named(&truncate.topic, truncate.partition) {
            replica.decide(&mut actions, |inner, log, _, fx| {
                if inner.core.accepts(leader, &header(truncate.leader_epoch, truncate.round)) {
                    inner.core.truncate(wire::to_truncate(truncate), log, fx);
                }
            });
        }
    }
    for replica in
        message.refusals.iter().filter_map(|r| shared.replica_named(&r.topic, r.partition))
    {
        replica
            .decide(&mut actions, |inner, _, _, fx| inner.core.leader_refused(leader, stream, fx));
    }
    actions.run(shared);
    for log in full_logs {
        log.wait_for_queue_capacity().await;
    }
    bytes
}

impl Replica {
    /// Appends the leader's batches, if any, and takes its offsets over (REPL-8 and REPL-9).
    fn follow(
        self: &Arc<Self>,
        leader: BrokerId,
        header: &MessageHeader,
        offsets: LeaderOffsets,
        batches: Option<Batches>,
        actions: &mut Actions,
    ) {
        self.decide(actions, |inner, log, _, fx| {
            if !inner.core.accepts(leader, header) {
                return;
            }
            if let Some(Batches { base, parts: batches, dropped_end }) = batches {
                if !inner.core.may_append(base, fx)
                    || inner.core.starts_copy_if_outdated(offsets.log_start, dropped_end, fx)
                {
                    return;
                }
                if dropped_end > base {
                    self.log().inherit_dropped_end(dropped_end);
                }
                let bytes = batches.iter().map(Bytes::len).sum();
                self.shared.metrics.received.add(bytes, inner.adding.contains(&self.shared.node));
                let mut across_start =
                    batches.first().filter(|batch| self.log().begins_within(batch));
                if Planted::FirstBatchRefused.is_here() {
                    across_start = None;
                }
                if let Some(first) = across_start {
                    inner.first_batches = Some(self.log().without_erased(first.clone()));
                    return inner.core.restart_with_batch(fx);
                }
                let first = batches.first().and_then(|batch| BatchHeader::parse(batch).ok());
                let ends_within_batch = first.is_some_and(|first| first.base_offset < base);
                // A member of ISR or ELR keeps its log, since the leader's may be the wrong one.
                if ends_within_batch && inner.core.follows_from_outside() {
                    self.log().distrust_all();
                    return inner.core.append_failed(fx);
                }
                let appended = batches.into_iter().try_fold(base, |base, batch| {
                    self.log().append_as_follower(base, batch).map(|bounds| bounds.log_end)
                });
                if let Err(error) = appended {
                    log_limited!(
                        warn, error, partition = %self.id, %error,
                        "cannot append batches of the leader; asking for them again"
                    );
                    return inner.core.append_failed(fx);
                }
            }
            if offsets.log_start > inner.core.bounds().log_start {
                self.log().advance_log_start(offsets.log_start);
            }
            inner.failed_joins = 0;
            inner.core.followed(offsets, log, fx);
        });
    }
}
