//! ShareFetch (key 78), versions 1 and 2 (KIP-932).
//!
//! - 2: an exact number of records (KIP-1206), and renewal of locks (KIP-1222).
//!
//! A request first applies its acknowledgements. It then waits for records while these are saved, and
//! is answered when both are done. It is pipelined, so that a closed connection ends it at once.
//!
//! Each request needs Read on the group, and on all topics of its session. The quota is checked before
//! records are locked. BatchSize has no effect: it only cuts Kafka's own state into pieces. With MaxRecords
//! or MaxBytes 0 a request only acknowledges, as in Kafka.
//!
//! A wide session needs room in the budget `share_sessions`, and its fetches in `waiting` (`common/room`).

mod acquire;
mod batches;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator_runtime::queues::ShareSession;
use millrace_model::limits::SHORTAGE_PAUSE;
use millrace_model::{ErrorCode, Offset, PartitionId};
use millrace_protocol::Records;
use millrace_protocol::messages::share_fetch_request::ShareFetchRequest;
use millrace_protocol::messages::share_fetch_response::{
    NodeEndpoint, PartitionData, ShareFetchResponse, ShareFetchableTopicResponse,
};
use millrace_queue::{Acknowledgement, CLOSING_EPOCH, OPENING_EPOCH};

use super::{Context, PipelinedRequest, RequestError, RequestFrame, decode, timeout_from_ms};
use crate::api::common::share_sessions::{Acknowledgements, Leaders, acknowledge, member_of};
use crate::net::connection::records::ResponseRecords;
use crate::net::refusal::ClientRefusal;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 2);

/// The ShareAcquireMode in which MaxRecords is exact. The only other one is 0.
const RECORD_LIMIT: i8 = 1;

/// The partitions of an answer, each with the records that fill its hole.
#[derive(Default)]
struct Answer {
    partitions: BTreeMap<PartitionId, (PartitionData, Option<ResponseRecords>)>,
    throttle_time_ms: i32,
}

/// Reads the request; its answer may wait concurrently with other requests.
///
/// # Errors
/// If the bytes are not a valid request.
pub fn begin(context: Context, request: RequestFrame) -> Result<PipelinedRequest, RequestError> {
    let decoded: ShareFetchRequest =
        decode(&request.frame[request.body_at..], context.api_version)?;
    let correlation_id = request.correlation_id;
    Ok(PipelinedRequest::Started(Box::pin(async move {
        let (response, records) = fetch(&context, decoded).await.unwrap_or_else(|error| {
            (ShareFetchResponse { error_code: error.code(), ..Default::default() }, Vec::new())
        });
        context.reply(correlation_id, &response, records)
    })))
}

/// The response, and the records that fill its holes.
async fn fetch(
    context: &Context,
    mut request: ShareFetchRequest,
) -> Result<(ShareFetchResponse, Vec<ResponseRecords>), ErrorCode> {
    let (added, acknowledgements) = take_partitions(&mut request);
    let (group, member) =
        member_of(context, request.group_id.as_deref(), request.member_id.as_deref()).await?;
    let epoch = request.share_session_epoch;
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    if (epoch == OPENING_EPOCH && !acknowledgements.is_empty())
        || (request.is_renew_ack && limits != [0; 4])
        || !(0..=RECORD_LIMIT).contains(&request.share_acquire_mode)
    {
        return Err(ErrorCode::InvalidRequest);
    }
    let session = session_of(context, &request, group, member).await?;
    let forgotten = request.forgotten_topics_data.iter().flat_map(|forgotten| {
        let topic = forgotten.topic_id.into();
        forgotten.partitions.iter().map(move |&index| PartitionId { topic, index })
    });
    let ids = session.update(&added, &Vec::from_iter(forgotten)).inspect_err(|error| {
        if *error == ErrorCode::ShareSessionLimitReached {
            context.report_refusal(&ClientRefusal::of_budget(
                "share_sessions",
                "a session of this width",
            ));
            context.pause_for_shortage(SHORTAGE_PAUSE);
        }
    })?;
    drop(added);
    let room = context.room_for_fetch(ids.len());
    let ids = if room.is_some() { ids } else { Vec::new() };
    let acknowledged = acknowledge(context, &session, acknowledgements, request.is_renew_ack).await;
    let settings = context.node.broker().coordinators.queues.settings_of(group);
    let mut answer = Answer::default();
    if epoch == CLOSING_EPOCH {
        session.close();
    } else if request.max_records > 0 && request.max_bytes != 0 {
        let wanted_wait = timeout_from_ms(request.max_wait_ms);
        let may_wait = room.as_ref().is_some_and(|room| room.may_wait);
        let wait = if may_wait { wanted_wait } else { Duration::ZERO };
        let acquiring = acquire::acquire(context, &request, wait, &session, &settings, &ids);
        answer = Box::pin(acquiring).await;
        if !may_wait && !answer.has_records() {
            context.pause_for_shortage(wanted_wait);
        }
    }
    // An answer with records was counted when they were acquired.
    if answer.throttle_time_ms == 0 && !answer.has_records() {
        answer.throttle_time_ms = context.meter.fetched(0);
    }
    if epoch == OPENING_EPOCH {
        // The first answer of a session names all its partitions.
        ids.iter().for_each(|id| _ = answer.partition(*id));
    }
    for (id, result) in acknowledged.confirmed().await {
        let data = answer.partition(id);
        if let Err((error, message)) = result {
            data.acknowledge_error_code = error.code();
            data.acknowledge_error_message = Some(message.to_owned());
        }
    }
    Ok(answer.finish(context, settings.rules.lock_duration_ms))
}

/// The partitions that a request names, and their acknowledgements.
fn take_partitions(request: &mut ShareFetchRequest) -> (Vec<PartitionId>, Acknowledgements) {
    let mut named = Vec::new();
    let mut acknowledgements = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        for partition in topic.partitions {
            let id = PartitionId { topic: topic.topic_id.into(), index: partition.partition_index };
            named.push(id);
            let batches =
                partition.acknowledgement_batches.into_iter().map(|batch| Acknowledgement {
                    first: Offset(batch.first_offset),
                    last: Offset(batch.last_offset),
                    types: batch.acknowledge_types,
                });
            if batches.len() > 0 {
                acknowledgements.push((id, batches.collect()));
            }
        }
    }
    (named, acknowledgements)
}

async fn session_of(
    context: &Context,
    request: &ShareFetchRequest,
    group: &str,
    member: &str,
) -> Result<Arc<ShareSession>, ErrorCode> {
    let queues = &context.node.broker().coordinators.queues;
    if request.share_session_epoch != OPENING_EPOCH {
        return queues.continue_session(group, member, request.share_session_epoch);
    }
    let opened = queues.open_session(
        group,
        member,
        &context.share_sessions,
        &context.account.share_sessions,
    );
    if opened.is_err() {
        // The client tries again as soon as it has the answer.
        tokio::time::sleep(timeout_from_ms(request.max_wait_ms)).await;
    }
    opened
}

impl Answer {
    fn has_records(&self) -> bool {
        self.partitions.values().any(|(data, _)| !data.acquired_records.is_empty())
    }

    /// The entry of a partition, which is added if need be.
    fn partition(&mut self, id: PartitionId) -> &mut PartitionData {
        let empty = || {
            let records = Some(Records::default());
            (PartitionData { partition_index: id.index, records, ..Default::default() }, None)
        };
        &mut self.partitions.entry(id).or_insert_with(empty).0
    }

    fn finish(
        self,
        context: &Context,
        lock_duration_ms: i32,
    ) -> (ShareFetchResponse, Vec<ResponseRecords>) {
        let image = context.node.image();
        let mut leaders = Leaders::default();
        let mut responses: Vec<ShareFetchableTopicResponse> = Vec::new();
        let mut all_records = Vec::new();
        for (id, (mut data, records)) in self.partitions {
            all_records.extend(records);
            let error =
                if data.error_code == 0 { data.acknowledge_error_code } else { data.error_code };
            let leader = &mut data.current_leader;
            (leader.leader_id, leader.leader_epoch) = leaders.name(&image, id, error);
            match responses.last_mut() {
                Some(topic) if topic.topic_id == id.topic.0 => topic.partitions.push(data),
                _ => responses.push(ShareFetchableTopicResponse::new(id.topic.0, vec![data])),
            }
        }
        let endpoints = leaders.endpoints(&image, context.listener());
        let endpoints = endpoints.map(|(node_id, host, port, rack)| NodeEndpoint {
            node_id,
            host,
            port,
            rack,
            ..Default::default()
        });
        let response = ShareFetchResponse {
            throttle_time_ms: self.throttle_time_ms,
            acquisition_lock_timeout_ms: lock_duration_ms,
            responses,
            node_endpoints: endpoints.collect(),
            ..Default::default()
        };
        (response, all_records)
    }
}
