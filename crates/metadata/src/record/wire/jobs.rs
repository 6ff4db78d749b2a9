//! The encoding of the records about jobs.

use std::sync::Arc;

use millrace_model::{BrokerId, DirectoryId, PartitionId, Timestamp, TopicId};
use millrace_placement::Move;
use prost::Message;

use super::Decoded;
use super::convert::{directories, join, uuid};
use crate::job::{BalancerState, Job, JobOutcome, JobRecord, Pace};

/// A job. Only its outcome has the last two fields.
#[derive(Clone, PartialEq, Message)]
struct StoredJob {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "2")]
    title: String,
    #[prost(bool, tag = "3")]
    is_automatic: bool,
    #[prost(uint64, optional, tag = "4")]
    throttle: Option<u64>,
    #[prost(uint32, optional, tag = "5")]
    batch: Option<u32>,
    #[prost(uint32, tag = "6")]
    moves: u32,
    #[prost(uint64, tag = "7")]
    bytes: u64,
    #[prost(uint32, tag = "8")]
    dropped: u32,
    #[prost(string, tag = "9")]
    reason: String,
    #[prost(uint32, tag = "10")]
    unelected: u32,
    #[prost(bool, tag = "11")]
    is_cancelled: bool,
    #[prost(int64, tag = "12")]
    ended_at: i64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredMoves {
    #[prost(message, repeated, tag = "1")]
    moves: Vec<StoredMove>,
}

/// A move. One that has ended has only the first two fields.
#[derive(Clone, PartialEq, Message)]
struct StoredMove {
    #[prost(bytes = "vec", tag = "1")]
    topic: Vec<u8>,
    #[prost(int32, tag = "2")]
    index: i32,
    #[prost(int32, repeated, tag = "3")]
    from: Vec<i32>,
    #[prost(int32, repeated, tag = "4")]
    to: Vec<i32>,
    /// The broker of each of `directories`.
    #[prost(int32, repeated, tag = "5")]
    directory_brokers: Vec<i32>,
    #[prost(bytes = "vec", tag = "6")]
    directories: Vec<u8>,
    #[prost(uint64, tag = "7")]
    bytes: u64,
    #[prost(bool, tag = "8")]
    is_urgent: bool,
}

#[derive(Clone, PartialEq, Message)]
struct StoredBalancer {
    #[prost(bool, tag = "1")]
    is_paused: bool,
    #[prost(bytes = "vec", tag = "2")]
    retired: Vec<u8>,
}

pub(super) fn payload_of(record: &JobRecord) -> Vec<u8> {
    match record {
        JobRecord::Job(job) => job_message(job).encode_to_vec(),
        JobRecord::Moves(moves) => {
            StoredMoves { moves: moves.iter().map(|one| move_message(one)).collect() }
                .encode_to_vec()
        }
        JobRecord::MovesEnded(ids) => {
            StoredMoves { moves: ids.iter().map(partition_message).collect() }.encode_to_vec()
        }
        JobRecord::Outcome(outcome) => {
            let JobOutcome { job, is_cancelled, ended_at } = &**outcome;
            StoredJob { is_cancelled: *is_cancelled, ended_at: ended_at.get(), ..job_message(job) }
                .encode_to_vec()
        }
        JobRecord::Balancer(BalancerState { is_paused, retired }) => {
            StoredBalancer { is_paused: *is_paused, retired: join(retired) }.encode_to_vec()
        }
    }
}

pub(super) fn record_of(number: u32, payload: &[u8]) -> Decoded<JobRecord> {
    Ok(match number {
        39 => JobRecord::Job(Arc::new(decode_job(StoredJob::decode(payload)?)?)),
        40 => {
            let moves = StoredMoves::decode(payload)?.moves;
            JobRecord::Moves(moves.iter().map(decode_move).collect::<Decoded<_>>()?)
        }
        41 => {
            let moves = StoredMoves::decode(payload)?.moves;
            JobRecord::MovesEnded(moves.iter().map(decode_partition).collect::<Decoded<_>>()?)
        }
        42 => {
            let stored = StoredJob::decode(payload)?;
            let is_cancelled = stored.is_cancelled;
            let ended_at = Timestamp(stored.ended_at);
            let outcome = JobOutcome { job: decode_job(stored)?, is_cancelled, ended_at };
            JobRecord::Outcome(Arc::new(outcome))
        }
        _ => {
            let StoredBalancer { is_paused, retired } = Message::decode(payload)?;
            JobRecord::Balancer(BalancerState { is_paused, retired: directories(&retired)? })
        }
    })
}

fn job_message(job: &Job) -> StoredJob {
    StoredJob {
        id: job.id.0.to_vec(),
        title: job.title.clone(),
        is_automatic: job.is_automatic,
        throttle: job.pace.throttle,
        batch: job.pace.batch.map(u32::from),
        moves: job.moves,
        bytes: job.bytes,
        dropped: job.dropped,
        reason: job.reason.clone(),
        unelected: job.unelected,
        ..StoredJob::default()
    }
}

fn decode_job(stored: StoredJob) -> Decoded<Job> {
    let batch = stored.batch.map(u16::try_from).transpose()?;
    Ok(Job {
        id: uuid(&stored.id)?,
        title: stored.title,
        is_automatic: stored.is_automatic,
        pace: Pace { throttle: stored.throttle, batch },
        moves: stored.moves,
        bytes: stored.bytes,
        dropped: stored.dropped,
        reason: stored.reason,
        unelected: stored.unelected,
    })
}

fn partition_message(id: &PartitionId) -> StoredMove {
    StoredMove { topic: id.topic.0.0.to_vec(), index: id.index, ..StoredMove::default() }
}

fn decode_partition(stored: &StoredMove) -> Decoded<PartitionId> {
    Ok(PartitionId { topic: TopicId(uuid(&stored.topic)?), index: stored.index })
}

fn move_message(planned: &Move) -> StoredMove {
    let numbers = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect();
    let (brokers, places): (Vec<BrokerId>, Vec<DirectoryId>) =
        planned.directories.iter().copied().unzip();
    StoredMove {
        from: numbers(&planned.from),
        to: numbers(&planned.to),
        directory_brokers: numbers(&brokers),
        directories: join(&places),
        bytes: planned.bytes,
        is_urgent: planned.is_urgent,
        ..partition_message(&planned.partition)
    }
}

fn decode_move(stored: &StoredMove) -> Decoded<Arc<Move>> {
    let brokers = |numbers: &[i32]| Vec::from_iter(numbers.iter().copied().map(BrokerId));
    let places = directories(&stored.directories)?;
    Ok(Arc::new(Move {
        partition: decode_partition(stored)?,
        from: brokers(&stored.from),
        to: brokers(&stored.to),
        directories: brokers(&stored.directory_brokers).into_iter().zip(places).collect(),
        bytes: stored.bytes,
        is_urgent: stored.is_urgent,
    }))
}
