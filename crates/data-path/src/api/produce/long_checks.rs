//! Checks and compresses the batches of a request on a blocking thread, if that takes longer than a turn.
//!
//! No header tells what a batch unpacks to. So small compressed batches are tried on the connection's thread, which
//! gives up at the work of a turn.
//!
//! The request blocks its connection meanwhile, so the order of appends stays. The check works on a copy,
//! since a batch that was sent again is compared as its producer wrote it.

use std::sync::Arc;

use bytes::BytesMut;
use millrace_host::{Budget, Reservation};
use millrace_model::limits::TURN_BYTES;
use millrace_model::{Operation, PartitionId, ResourceKind, Timestamp};
use millrace_protocol::batch::{BatchHeader, Origin, UnvalidatedBatch};
use millrace_protocol::compression::Compression;
use millrace_storage::Log;

use super::append::find_topic;
use super::request::{CheckedBatch, ProduceBatches};
use crate::api::Context;

/// Checking a record takes about as long as checking so many plain bytes.
const RECORD_WORK: usize = 64;

/// Estimates the work of checking a batch for a topic whose codec is `wanted`. The unit is the work for
/// one plain byte.
pub fn work_for(batch: &[u8], wanted: Option<Compression>) -> usize {
    let Ok(header) = BatchHeader::parse(batch) else { return 0 };
    let Ok(sent) = header.compression() else { return 0 };
    let packing = wanted.filter(|wanted| *wanted != sent).map_or(0, |wanted| 2 * weight(wanted));
    if packing > 0 && sent != Compression::None {
        // Nothing tells how many bytes there are to compress.
        return usize::MAX;
    }
    let records = usize::try_from(header.record_count).unwrap_or(0).saturating_mul(RECORD_WORK);
    batch.len().saturating_mul(weight(sent) + packing).saturating_add(records)
}

/// The work for reading one byte in this codec. Compressing a byte takes about twice as much.
fn weight(codec: Compression) -> usize {
    match codec {
        Compression::None => 1,
        Compression::Lz4 | Compression::Snappy => 8,
        Compression::Zstd => 16,
        Compression::Gzip => 40,
    }
}

/// The open log for each partition of the request, in its order. `None` also if its topic is not wanted.
fn logs_of(
    context: &Context,
    produce: &ProduceBatches,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<Option<Arc<Log>>> {
    let image = context.image();
    let replicas = &context.node.broker().replicas;
    let mut logs = Vec::new();
    for sent in &produce.topics {
        let topic =
            find_topic(context, &image, sent).filter(|topic| is_wanted(topic.name.as_str()));
        logs.extend(sent.partitions.iter().map(|partition| {
            let id = PartitionId { topic: topic?.id, index: partition.index };
            replicas.get(id)?.open_log().cloned()
        }));
    }
    logs
}

/// The codec in which a log keeps all batches; `None` if it keeps that of the producer.
fn codec_of(log: &Log) -> Option<Compression> {
    log.settings().compression.map(|wanted| wanted.codec)
}

fn writable_logs(context: &Context, produce: &ProduceBatches) -> Vec<Option<Arc<Log>>> {
    logs_of(context, produce, |topic| !context.lacks(Operation::Write, ResourceKind::Topic, topic))
}

/// The bytes of a compressed batch, and 0 for any other.
fn compressed_bytes(batch: &[u8]) -> usize {
    let codec = BatchHeader::parse(batch).ok().and_then(|header| header.compression().ok());
    if codec.is_some_and(|codec| codec != Compression::None) { batch.len() } else { 0 }
}

/// `None` if the bytes are not one batch.
fn check_copy(
    log: &Log,
    batch: &BytesMut,
    origin: Origin,
    now: Timestamp,
    max_unpacked_bytes: usize,
    memory: &Arc<Budget>,
) -> Option<Box<CheckedBatch>> {
    let copy = UnvalidatedBatch::of(batch.clone(), origin).ok()?;
    let settings = log.settings();
    let result = log.validate_within(copy, now, max_unpacked_bytes);
    let mut held = Reservation::empty(memory);
    held.grow_to(result.as_ref().map_or(0, |batch| batch.header().size));
    Some(Box::new(CheckedBatch { settings, result, _held: held }))
}

/// Checks the compressed batches here, each within its share of a turn. False if one is larger or
/// invalid; only a check without that limit tells which.
pub fn unpack_within_turn(context: &Context, produce: &mut ProduceBatches) -> bool {
    let partitions = produce.topics.iter().flat_map(|topic| &topic.partitions);
    let sizes = partitions.map(|sent| compressed_bytes(&sent.batches)).filter(|bytes| *bytes > 0);
    let count = sizes.clone().count();
    let total: usize = sizes.sum();
    if count == 0 {
        return true;
    }
    let logs = writable_logs(context, produce);
    let origin = Origin::Client { produce_version: context.api_version };
    let now = context.node.host.clock.wall();
    let partitions = produce.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for (sent, log) in partitions.zip(logs) {
        let bytes = compressed_bytes(&sent.batches);
        let Some(log) = log.filter(|_| bytes > 0) else { continue };
        // One half of the turn goes by size, and the other in equal parts.
        let share = (TURN_BYTES / total * bytes + TURN_BYTES / count) / 2;
        let checked =
            check_copy(&log, &sent.batches, origin, now, share, &context.account.requests);
        if checked.as_ref().is_some_and(|checked| checked.result.is_err()) {
            return false;
        }
        sent.checked = checked;
    }
    true
}

/// Whether the checks of the request fit into a turn. Its compressed batches are checked then.
pub fn fits_into_turn(context: &Context, produce: &mut ProduceBatches) -> bool {
    let logs = logs_of(context, produce, |_| true);
    let partitions = produce.topics.iter().flat_map(|topic| &topic.partitions).zip(&logs);
    let work = partitions
        .filter_map(|(sent, log)| Some(work_for(&sent.batches, codec_of(log.as_ref()?))))
        .fold(0, usize::saturating_add);
    work <= TURN_BYTES && unpack_within_turn(context, produce)
}

/// Returns the request with all its batches checked on a blocking thread.
pub async fn check(context: &Context, mut produce: ProduceBatches) -> ProduceBatches {
    let logs = writable_logs(context, &produce);
    let permit = context.node.broker().batch_checks.clone().acquire_owned().await;
    let origin = Origin::Client { produce_version: context.api_version };
    let clock = context.node.host.clock.clone();
    let meter = context.meter.clone();
    let memory = context.account.requests.clone();
    let checking = context.node.host.tasks.blocking(move || {
        let _permit = permit;
        let began = clock.now();
        let partitions = produce.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for (sent, log) in partitions.zip(logs) {
            sent.checked = log.and_then(|log| {
                check_copy(&log, &sent.batches, origin, clock.wall(), usize::MAX, &memory)
            });
        }
        meter.worked_since(began);
        produce
    });
    checking.await
}
