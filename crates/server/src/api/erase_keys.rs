//! EraseKeys (key 10001), version 0; Millrace's own. The active controller answers.
//!
//! Orders an erasure (`crates/ERASURE.md`). The request holds no key. The client chooses a random id,
//! and sends the `erasure_digest` of each key, and for each topic the `key_fingerprint` of each key.
//! `Ends` has an entry for each partition: the leader epoch and the log end from ListOffsets.
//!
//! The answer says that the order is stored; DescribeErasures says when it is complete. A request may
//! be repeated. Needs Delete on all its topics.
//!
//! With `Cancels`, the request has only the id, and ends that order.

use std::sync::Arc;

use millrace_metadata::decide::{cancel_erasure, order_erasure};
use millrace_metadata::{Decision, ErasedTopic, Erasure, Image, Refusal};
use millrace_model::{
    ErasedKeys, ErasureEnd, ErrorCode, LeaderEpoch, Offset, Operation, ResourceKind, TopicId,
    TopicName, Uuid,
};
use millrace_protocol::messages::erase_keys_request::{
    EraseKeysEnd, EraseKeysRequest, EraseKeysTopic,
};
use millrace_protocol::messages::erase_keys_response::EraseKeysResponse;

use super::Context;
use crate::api::common::security_decisions;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Stores the order.
pub async fn handle(
    context: &Context,
    request: &EraseKeysRequest,
) -> Result<EraseKeysResponse, Refusal> {
    if request.cancels {
        return cancel(context, request.erasure_id).await;
    }
    let names = Vec::from_iter(request.topics.iter().map(|topic| topic.name.as_str()));
    authorize(context, &names).await?;
    let order = order_of(context, request)?;
    let id = order.id;
    let keys = order.keys;
    if security_decisions::change(context, move |image| order_erasure(image, &order)).await? {
        for name in names {
            let what = format!("ordered erasure {id} of {keys} keys");
            context.audit_change(Operation::Delete, ResourceKind::Topic, name, what);
        }
        let principal = context.caller.principal.as_str();
        tracing::info!(erasure = %id, ?principal, keys, "an erasure was ordered");
    }
    Ok(EraseKeysResponse { error_message: None, ..Default::default() })
}

async fn authorize(context: &Context, names: &[&str]) -> Result<(), Refusal> {
    let grants =
        context.authorize_each(Operation::Delete, ResourceKind::Topic, names.to_vec()).await;
    names.iter().try_for_each(|name| {
        let denied = |code| Refusal::new(code, format!("Erasing needs Delete on topic {name}."));
        grants.get(name).map(drop).map_err(denied)
    })
}

async fn cancel(context: &Context, id: Uuid) -> Result<EraseKeysResponse, Refusal> {
    let find = move |image: &Image| Decision::unchanged(Ok(image.erasure(id).cloned()));
    let order = security_decisions::change(context, find).await?.ok_or_else(|| {
        Refusal::new(ErrorCode::InvalidRequest, format!("The cluster knows no erasure {id}."))
    })?;
    let names = Vec::from_iter(order.topics.iter().map(|topic| topic.name.as_str()));
    authorize(context, &names).await?;
    let now = context.node.host.clock.wall();
    if security_decisions::change(context, move |image| cancel_erasure(image, id, now)).await? {
        for name in names {
            let what = format!("cancelled erasure {id}");
            context.audit_change(Operation::Delete, ResourceKind::Topic, name, what);
        }
    }
    Ok(EraseKeysResponse { error_message: None, ..Default::default() })
}

/// The response to a request that failed.
pub fn refuse(_request: &EraseKeysRequest, why: Refusal) -> EraseKeysResponse {
    EraseKeysResponse {
        error_code: why.code.code(),
        error_message: why.message,
        ..Default::default()
    }
}

fn order_of(context: &Context, request: &EraseKeysRequest) -> Result<Erasure, Refusal> {
    let mut digests = Vec::from_iter(request.digests.iter().map(|id| u128::from_be_bytes(id.0)));
    digests.sort_unstable();
    let digests: Arc<[u128]> = digests.into();
    let topics = request.topics.iter().map(|topic| topic_of(topic, digests.clone()));
    Ok(Erasure {
        id: request.erasure_id,
        number: 0,
        principal: context.caller.principal.as_str().to_owned(),
        ordered_at: context.node.host.clock.wall(),
        completed_at: None,
        is_cancelled: false,
        topics: topics.collect::<Result<_, _>>()?,
        keys: u32::try_from(digests.len()).unwrap_or(u32::MAX),
        records: 0,
        brokers: Default::default(),
        tiers: Default::default(),
    })
}

fn topic_of(topic: &EraseKeysTopic, digests: Arc<[u128]>) -> Result<ErasedTopic, Refusal> {
    let name = TopicName::new(&topic.name);
    let name = name.map_err(|why| Refusal::new(ErrorCode::InvalidTopicException, why.0))?;
    let fingerprints = topic.fingerprints.iter().map(|hash| hash.cast_unsigned()).collect();
    let end = |end: &EraseKeysEnd| ErasureEnd {
        epoch: LeaderEpoch(end.leader_epoch),
        offset: Offset(end.offset),
    };
    Ok(ErasedTopic {
        id: TopicId(topic.topic_id),
        name,
        keys: ErasedKeys { digests, fingerprints },
        ends: topic.ends.iter().map(end).collect(),
    })
}
