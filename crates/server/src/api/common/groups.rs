//! Shared by the group APIs: sends a request to the coordinator of its group.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use millrace_coordinator::group::{self, CallVariant, Request};
use millrace_coordinator_runtime::{CoordinatorKind, Groups};
use millrace_metadata::Image;
use millrace_model::{ErrorCode, Operation, ResourceKind};

use crate::api::{Context, Remainder, RequestError};
use millrace_data_path::access::authorize::java_address;

const OWN_RESPONSE: &str = "a shard answers each request with its own response";

/// The partition of `__consumer_offsets` that a group belongs to, also before that topic exists.
pub fn partition_of(context: &Context, image: &Image, group: &str) -> i32 {
    match Groups::partition_of(image, group) {
        Some(partition) => partition.index,
        None => group::partition_of(group, context.node.config().offsets.partitions),
    }
}

/// Checks that the client has Read on the request's group, and sends the request to the group's
/// coordinator; errors are in the response.
pub async fn ask_as_member<R: CallVariant>(context: &Context, request: R) -> R::Response {
    let group = request.group().unwrap_or_default();
    if let Err(error) = context.authorize(Operation::Read, ResourceKind::Group, group).await {
        return request.refuse(error);
    }
    ask(context, request).await
}

/// Sends an authorized request about one group to its coordinator, if that is this broker; errors
/// are in the answer.
pub async fn ask<R: CallVariant>(context: &Context, request: R) -> R::Response {
    let group = request.group().unwrap_or_default();
    let partition = partition_of(context, &context.node.image(), group);
    ask_partition(context, partition, request).await
}

/// Like [`ask`], but the client's next request may begin once this one is in the coordinator's queue.
/// `finish` makes the body of the response.
pub fn ask_in_order<R: CallVariant + Send + 'static>(
    context: Context,
    request: R,
    finish: impl FnOnce(&Context, R::Response) -> Result<Bytes, RequestError> + Send + 'static,
) -> Remainder {
    let group = request.group().unwrap_or_default();
    let partition = partition_of(&context, &context.node.image(), group);
    let refused = request.for_refusal();
    let respond = move |context: &Context, answer| match answer {
        Ok(response) => finish(context, R::from_response(response).expect(OWN_RESPONSE)),
        Err(error) => finish(context, refused.refuse(R::append_error(error))),
    };
    let request = Request { client: client_info::<R>(&context), call: request.into() };
    match context.node.broker().coordinators.groups.enqueue(partition, request) {
        Ok(answer) => Remainder::Waits(Box::pin(async move { respond(&context, answer.await) })),
        Err(request) => Remainder::RunsAlone(Box::pin(async move {
            let groups = &context.node.broker().coordinators.groups;
            respond(&context, groups.call(partition, request).await)
        })),
    }
}

/// Sends a request to the shard of one partition of `__consumer_offsets`; errors are in the answer.
async fn ask_partition<R: CallVariant>(
    context: &Context,
    partition: i32,
    request: R,
) -> R::Response {
    let refused = request.for_refusal();
    let answered = try_partition(context, partition, request).await;
    answered.unwrap_or_else(|error| refused.refuse(R::append_error(error)))
}

/// Sends a request to the shard of one partition of `__consumer_offsets`.
///
/// # Errors
/// If this broker does not coordinate the partition's groups, or the resulting records were not
/// committed.
pub async fn try_partition<R: CallVariant>(
    context: &Context,
    partition: i32,
    request: R,
) -> Result<R::Response, ErrorCode> {
    let request = Request { client: client_info::<R>(context), call: request.into() };
    let response = context.node.broker().coordinators.groups.call(partition, request).await?;
    Ok(R::from_response(response).expect(OWN_RESPONSE))
}

/// Sends a request about several groups to their coordinators, each with the groups that it has.
/// Groups on which the client lacks `operation` are refused.
pub async fn ask_each<R: CallVariant<Response = Vec<GroupResponse>>, GroupResponse>(
    context: &Context,
    operation: Operation,
    groups: Vec<String>,
    request: impl Fn(Vec<String>) -> R,
) -> Vec<GroupResponse> {
    let names = groups.iter().map(String::as_str);
    let grants = context.authorize_each(operation, ResourceKind::Group, names).await;
    let (groups, denied): (Vec<_>, _) = groups.into_iter().partition(|group| grants.allows(group));
    let refused = request(denied).refuse(ErrorCode::GroupAuthorizationFailed);
    let image = context.node.image();
    let mut by_partition: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for group in groups {
        let partition = partition_of(context, &image, &group);
        by_partition.entry(partition).or_default().push(group);
    }
    let asked = by_partition.into_iter();
    let asked = asked.map(|(partition, groups)| ask_partition(context, partition, request(groups)));
    let answers = join_all(asked).await.into_iter().flatten();
    refused.into_iter().chain(answers).collect()
}

fn client_info<R: CallVariant>(context: &Context) -> group::ClientInfo {
    let caller = &context.caller;
    let version = context.api_version;
    if !R::NEEDS_CLIENT_INFO {
        return group::ClientInfo { version, ..group::ClientInfo::default() };
    }
    group::ClientInfo {
        version,
        client_id: caller.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: java_address(caller.address.ip()),
        fresh_id: context.node.host.random.uuid(),
        visible_topics: context.visible_topics(),
    }
}
