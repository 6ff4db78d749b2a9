//! Conversions between the core's messages and those of `proto/replication.proto`.

mod pieces;

use bytes::Bytes;
use millrace_model::{BrokerEpoch, LeaderEpoch, Matched, Offset, PartitionId, TopicId, Uuid};
use millrace_protocol::batch::BatchHeader;
use millrace_rpc::proto::replication as proto;

pub(crate) use pieces::pieces;

use crate::core::Outgoing;
use crate::core::message::{
    Ack, Join, LeaderLog, MessageHeader, Refusal, RefusalReason, StreamId, Truncate,
};

fn topic(id: PartitionId) -> Bytes {
    Bytes::copy_from_slice(&id.topic.0.0)
}

/// The partition of a message; `None` if the topic is no valid id.
pub(crate) fn partition(topic: &[u8], index: i32) -> Option<PartitionId> {
    Some(PartitionId { topic: TopicId(Uuid(topic.try_into().ok()?)), index })
}

/// The name of a partition in messages.
pub(crate) fn name(id: PartitionId) -> proto::PartitionName {
    proto::PartitionName { topic: topic(id), partition: id.index }
}

pub(crate) fn from_join(id: PartitionId, join: &Join) -> proto::Join {
    proto::Join {
        topic: topic(id),
        partition: id.index,
        leader_epoch: join.header.epoch.0,
        round: join.header.round,
        log_start: join.log_start.0,
        log_end: join.log_end.0,
        last_epoch: join.last_epoch.0,
    }
}

pub(crate) fn to_join(join: &proto::Join, stream: StreamId, broker_epoch: BrokerEpoch) -> Join {
    let epoch = LeaderEpoch(join.leader_epoch);
    Join {
        header: MessageHeader { stream, broker_epoch, epoch, round: join.round },
        log_start: Offset(join.log_start),
        log_end: Offset(join.log_end),
        last_epoch: LeaderEpoch(join.last_epoch),
    }
}

pub(crate) fn from_ack(id: PartitionId, ack: &Ack) -> proto::Ack {
    proto::Ack {
        topic: topic(id),
        partition: id.index,
        leader_epoch: ack.epoch.0,
        durable_end: ack.durable_end.0,
        synced: ack.synced,
        log_start: ack.log_start.0,
    }
}

pub(crate) fn to_ack(ack: &proto::Ack, broker_epoch: BrokerEpoch) -> Ack {
    Ack {
        broker_epoch,
        epoch: LeaderEpoch(ack.leader_epoch),
        durable_end: Offset(ack.durable_end),
        synced: ack.synced,
        log_start: Offset(ack.log_start),
    }
}

pub(crate) fn from_refuse(id: PartitionId, refuse: &Refusal) -> proto::Refuse {
    let why = match refuse.why {
        RefusalReason::WrongEpoch => proto::Why::WrongEpoch,
        RefusalReason::UnknownPartition => proto::Why::UnknownPartition,
        RefusalReason::WrongIncarnation => proto::Why::WrongIncarnation,
        RefusalReason::Storage => proto::Why::Storage,
    };
    proto::Refuse {
        topic: topic(id),
        partition: id.index,
        why: why.into(),
        leader_epoch: refuse.epoch.0,
    }
}

pub(crate) fn wake(id: PartitionId, epoch: LeaderEpoch) -> proto::Wake {
    proto::Wake { topic: topic(id), partition: id.index, leader_epoch: epoch.0 }
}

pub(crate) fn append(
    id: PartitionId,
    next: &Outgoing,
    batches: Vec<Bytes>,
    dropped_end: Offset,
) -> proto::Append {
    proto::Append {
        topic: topic(id),
        partition: id.index,
        leader_epoch: next.header.epoch.0,
        round: next.header.round,
        base: next.from.0,
        batches,
        high_watermark: next.offsets.high_watermark.0,
        log_start: next.offsets.log_start.0,
        local_log_start: next.offsets.log_start.0,
        dropped_end: dropped_end.0,
    }
}

pub(crate) fn advance(id: PartitionId, next: &Outgoing) -> proto::Advance {
    proto::Advance {
        topic: topic(id),
        partition: id.index,
        leader_epoch: next.header.epoch.0,
        round: next.header.round,
        high_watermark: next.offsets.high_watermark.0,
        log_start: next.offsets.log_start.0,
    }
}

pub(crate) fn from_truncate(
    id: PartitionId,
    header: &MessageHeader,
    truncate: &Truncate,
) -> proto::Truncate {
    proto::Truncate {
        topic: topic(id),
        partition: id.index,
        leader_epoch: header.epoch.0,
        round: header.round,
        epoch: truncate.epoch.0,
        end: truncate.end.0,
        log_start: truncate.log_start.0,
        is_tiered: truncate.is_tiered,
        leader: truncate.leader.map(|leader| proto::LeaderLog {
            log_end: leader.log_end.0,
            last_epoch: leader.last_epoch.0,
            matched: leader.matched.map(|matched| proto::Matched {
                epoch: matched.epoch.0,
                end: matched.end.0,
                last_epoch: matched.last_epoch.0,
            }),
            high_watermark: leader.high_watermark.0,
            is_unverified: leader.is_unverified,
            is_damaged: leader.is_damaged,
        }),
    }
}

pub(crate) fn to_truncate(truncate: &proto::Truncate) -> Truncate {
    Truncate {
        epoch: LeaderEpoch(truncate.epoch),
        end: Offset(truncate.end),
        log_start: Offset(truncate.log_start),
        is_tiered: truncate.is_tiered,
        leader: truncate.leader.map(|leader| LeaderLog {
            log_end: Offset(leader.log_end),
            last_epoch: LeaderEpoch(leader.last_epoch),
            matched: leader.matched.map(|matched| Matched {
                epoch: LeaderEpoch(matched.epoch),
                end: Offset(matched.end.max(0)),
                last_epoch: LeaderEpoch(matched.last_epoch),
            }),
            high_watermark: Offset(leader.high_watermark),
            is_unverified: leader.is_unverified,
            is_damaged: leader.is_damaged,
        }),
    }
}

/// The offset behind these whole batches; `None` if there are none.
pub(crate) fn end_of(parts: &[Bytes]) -> Option<Offset> {
    let mut rest: &[u8] = parts.iter().rfind(|part| !part.is_empty())?;
    loop {
        let header = BatchHeader::parse(rest).ok()?;
        if header.size >= rest.len() {
            return Some(header.next_offset());
        }
        rest = &rest[header.size..];
    }
}

/// The only message of one side of a call.
pub(crate) fn once(message: &impl prost::Message) -> millrace_rpc::OutgoingMessages {
    Box::pin(futures::stream::iter([millrace_rpc::encode_message(message)]))
}
