//! DescribeErasures (key 10002), version 0; Millrace's own. The active controller answers.
//!
//! Describes the erasure with an id, or with the zero id all that the client may see. An unknown id
//! gives an empty list. `Waits` has an entry for each broker and reason that keeps an order open, with
//! the first of its partitions; the broker is -1 for tiers without a leader. No hash is shown.
//! A cancelled order has a `CancelledTimeMs` and no `CompletedTimeMs`, so no older client takes it for complete.
//!
//! Needs Delete on all topics of an erasure.
//!
//! A backup has only Read, and must know what to save anew. So a request with the tag of a report gets only the ids,
//! the completion, and the topics that the client may read. An entry with the zero id comes first, and has
//! the topics that were ever erased: the cluster forgets old erasures.

use millrace_metadata::{Awaited, Decision, Erasure, Image, Refusal, WaitReason};
use millrace_model::limits::MAX_AWAITED_PARTITIONS;
use millrace_model::{BrokerId, Operation, ResourceKind, Timestamp, set_of};
use millrace_protocol::messages::describe_erasures_request::DescribeErasuresRequest;
use millrace_protocol::messages::describe_erasures_response::{
    AwaitedPartition, DescribeErasuresResponse, DescribedErasure, ErasureWait,
};
use millrace_protocol::report;

use super::Context;
use crate::api::common::security_decisions;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Describes one erasure, or all.
pub async fn handle(
    context: &Context,
    request: &DescribeErasuresRequest,
) -> Result<DescribeErasuresResponse, Refusal> {
    let newest = |image: &Image| Decision::unchanged(Ok(image.clone()));
    let image = security_decisions::change(context, newest).await?;
    if report::is_asked(&request.unknown_tagged_fields) {
        // The request was forwarded, so the proof of its connection is not known here.
        if !context.caller.accept_route_proof(&image, &request.unknown_tagged_fields) {
            return Err(millrace_model::ErrorCode::InvalidRequest.into());
        }
        let erasures = for_reader(context, &image).await;
        return Ok(DescribeErasuresResponse {
            error_message: None,
            erasures,
            ..Default::default()
        });
    }
    let id = request.erasure_id;
    let mut orders =
        Vec::from_iter(image.erasures().filter(|order| id.is_zero() || order.id == id));
    let names = set_of(orders.iter().flat_map(|order| names_of(order)));
    if id.is_zero() {
        let grants = context.filter(Operation::Delete, ResourceKind::Topic, names).await;
        orders.retain(|order| names_of(order).all(|name| grants.allows(name)));
    } else {
        for name in names {
            context.authorize(Operation::Delete, ResourceKind::Topic, name).await?;
        }
    }
    let erasures = orders.into_iter().map(|order| describe(&image, order)).collect();
    Ok(DescribeErasuresResponse { error_message: None, erasures, ..Default::default() })
}

/// The response to a request that failed.
pub fn refuse(_request: &DescribeErasuresRequest, why: Refusal) -> DescribeErasuresResponse {
    let error_code = why.code.code();
    DescribeErasuresResponse { error_code, error_message: why.message, ..Default::default() }
}

async fn for_reader(context: &Context, image: &Image) -> Vec<DescribedErasure> {
    let erased = image.erased_topics().filter_map(|id| Some(image.topic(id)?.name.as_str()));
    let erased = set_of(erased);
    let named = image.erasures().flat_map(|order| names_of(order));
    let names = set_of(named.chain(erased.iter().copied()));
    let grants = context.filter(Operation::Read, ResourceKind::Topic, names).await;
    let readable = |name: &str| grants.allows(name).then(|| name.to_owned());
    let topics = erased.into_iter().filter_map(readable).collect();
    let mut all = vec![DescribedErasure { completed_time_ms: 0, topics, ..Default::default() }];
    for order in image.erasures() {
        all.push(DescribedErasure {
            erasure_id: order.id,
            completed_time_ms: order.completed_at.unwrap_or(Timestamp::NONE).get(),
            topics: names_of(order).filter_map(readable).collect(),
            ..Default::default()
        });
    }
    all.retain(|erasure| !erasure.topics.is_empty());
    all
}

fn names_of(order: &Erasure) -> impl Iterator<Item = &str> {
    order.topics.iter().map(|topic| topic.name.as_str())
}

fn describe(image: &Image, order: &Erasure) -> DescribedErasure {
    let mut waits = image.erasure_waits(order);
    if waits.iter().any(|wait| wait.reason == WaitReason::Tier) {
        // Brokers report only after the tiers are rewritten.
        waits.retain(|wait| wait.reason != WaitReason::Erasing);
    }
    let groups =
        waits.chunk_by(|one, other| (one.broker, one.reason) == (other.broker, other.reason));
    let end_if = |applies: bool| order.completed_at.filter(|_| applies).unwrap_or(Timestamp::NONE);
    DescribedErasure {
        erasure_id: order.id,
        principal: order.principal.clone(),
        ordered_time_ms: order.ordered_at.get(),
        completed_time_ms: end_if(!order.is_cancelled).get(),
        cancelled_time_ms: end_if(order.is_cancelled).get(),
        topics: names_of(order).map(str::to_owned).collect(),
        keys: i32::try_from(order.keys).unwrap_or(i32::MAX),
        records: i64::try_from(order.records).unwrap_or(i64::MAX),
        waits: groups.map(|group| describe_wait(image, group)).collect(),
        ..Default::default()
    }
}

fn describe_wait(image: &Image, group: &[Awaited]) -> ErasureWait {
    let partitions = group.iter().take(MAX_AWAITED_PARTITIONS).filter_map(|wait| {
        let id = wait.partition?;
        let topic = image.topic(id.topic)?.name.to_string();
        Some(AwaitedPartition { topic, partition_index: id.index, ..Default::default() })
    });
    let more = group.len().saturating_sub(MAX_AWAITED_PARTITIONS);
    ErasureWait {
        broker_id: group[0].broker.unwrap_or(BrokerId::NONE).get(),
        reason: group[0].reason as i8,
        partitions: partitions.collect(),
        more_partitions: i32::try_from(more).unwrap_or(i32::MAX),
        ..Default::default()
    }
}
