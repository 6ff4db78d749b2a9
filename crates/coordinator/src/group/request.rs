//! Requests to groups, and their responses.
//!
//! An API of groups is an implementation of [`GroupRequest`] in the file of its verb, and one line
//! in `group_requests!` below.

use millrace_model::{ErrorCode, TopicId, TopicName, Uuid};

use super::decision::{Caller, Decision, Outcome};
use super::delete::DeleteGroups;
use super::describe::DescribeGroups;
use super::fetch::FetchOffsets;
use super::share;
use super::streams::DescribeStreamsGroups;
use super::visible_topics::VisibleTopics;
use crate::consumer::DescribeConsumerGroups;
use crate::wire;

/// The client that sent a request, as the connection and the request's header describe it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientInfo {
    /// The request's version: codes and fields differ.
    pub version: i16,
    /// The header's client id; empty for none.
    pub client_id: String,
    /// The peer's address as Kafka writes it, `/127.0.0.1` for instance.
    pub client_host: String,
    /// A fresh random identity: a member id is made of it, where one is needed.
    pub fresh_id: Uuid,
    /// The topics that the client may describe.
    pub visible_topics: VisibleTopics,
}

/// A request to the shard of its group.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The client that sent the request.
    pub client: ClientInfo,
    /// The API and its arguments.
    pub call: Call,
}

/// One API of groups. Requests that name several groups are split by the shards of the groups;
/// authorization, and names and ids of topics, have been looked up before.
pub trait GroupRequest: Clone {
    /// The answer; errors are inside, as the protocol has them.
    type Response;

    /// Whether the task of the connection may handle the request instead of the coordinator's task.
    /// This suits quick requests that rarely write a record.
    const RUNS_INLINE: bool = false;

    /// Whether [`ClientInfo`] is used beyond the version of the request.
    const NEEDS_CLIENT_INFO: bool = false;

    /// The group, or `None` if the request may be about any group of the shard.
    fn group(&self) -> Option<&str> {
        None
    }

    /// The answer with this error, in the places where Kafka's clients look for it.
    fn refuse(&self, error: ErrorCode) -> Self::Response;

    /// A copy of the fields that [`refuse`](Self::refuse) needs, kept while the shard has the
    /// request.
    #[must_use]
    fn for_refusal(&self) -> Self {
        self.clone()
    }

    /// The error that the client gets if the records could not be appended for this reason.
    fn append_error(reason: ErrorCode) -> ErrorCode {
        append_error_code(reason)
    }

    /// Decides on the request. Records, and responses to other callers, go into `shard`.
    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response>;
}

/// A [`GroupRequest`] that is a variant of [`Call`]; `group_requests!` implements it.
pub trait CallVariant: GroupRequest + Into<Call> {
    /// Unwraps a shard's response; `None` if it belongs to another API.
    fn from_response(response: Response) -> Option<Self::Response>;
}

/// The client's error if a shard of groups or transactions did not decide, or its records were not
/// committed. An error that needs no translation is passed on, so a retriable one stays retriable.
///
/// Kafka methods `handleOperationException`, `appendGroupMetadataErrorToResponseError` and
/// `TransactionStateManager.appendTransactionToLog`.
pub fn append_error_code(reason: ErrorCode) -> ErrorCode {
    match reason {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge
        | ErrorCode::RecordListTooLarge
        | ErrorCode::InvalidFetchSize => ErrorCode::UnknownServerError,
        other => other,
    }
}

/// Makes [`Call`] and [`Response`] of the APIs of groups.
macro_rules! group_requests {
    ($($name:ident($request:ty),)*) => {
        /// One request for one shard.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs, reason = "the variants are named after Kafka's APIs")]
        pub enum Call {
            $($name($request),)*
        }

        /// The answer to the [`Call`] of the same name.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs, reason = "the variants are named after Kafka's APIs")]
        pub enum Response {
            $($name(<$request as GroupRequest>::Response),)*
        }

        $(impl From<$request> for Call {
            fn from(request: $request) -> Call {
                Call::$name(request)
            }
        }

        impl CallVariant for $request {
            fn from_response(response: Response) -> Option<Self::Response> {
                match response {
                    Response::$name(response) => Some(response),
                    _ => None,
                }
            }
        })*

        impl Call {
            /// The group, or `None` if the request may be about any group of the shard.
            pub fn group(&self) -> Option<&str> {
                match self {
                    $(Call::$name(request) => request.group(),)*
                }
            }

            /// See [`GroupRequest::RUNS_INLINE`].
            pub fn runs_inline(&self) -> bool {
                match self {
                    $(Call::$name(_) => <$request as GroupRequest>::RUNS_INLINE,)*
                }
            }

            pub(crate) fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) {
                let response = match self {
                    $(Call::$name(request) => request.handle(shard, caller)
                        .unwrap_or_else(|error| Some(request.refuse(error)))
                        .map(Response::$name),)*
                };
                shard.effects.replies.extend(response.map(|response| (caller.reply_to, response)));
            }
        }
    };
}

group_requests! {
    JoinGroup(wire::JoinGroupRequest),
    SyncGroup(wire::SyncGroupRequest),
    Heartbeat(wire::HeartbeatRequest),
    LeaveGroup(wire::LeaveGroupRequest),
    OffsetCommit(wire::OffsetCommitRequest),
    TxnOffsetCommit(wire::TxnOffsetCommitRequest),
    OffsetFetch(FetchOffsets),
    OffsetDelete(wire::OffsetDeleteRequest),
    DescribeGroups(DescribeGroups),
    ListGroups(wire::ListGroupsRequest),
    DeleteGroups(DeleteGroups),
    ShareGroupHeartbeat(wire::ShareGroupHeartbeatRequest),
    ShareGroupDescribe(share::DescribeShareGroups),
    AlterShareGroupOffsets(wire::AlterShareGroupOffsetsRequest),
    DeleteShareGroupOffsets(wire::DeleteShareGroupOffsetsRequest),
    ListSharePartitions(share::ListSharePartitions),
    CompleteOrder(share::CompleteOrder),
    ConsumerGroupHeartbeat(wire::ConsumerGroupHeartbeatRequest),
    ConsumerGroupDescribe(DescribeConsumerGroups),
    StreamsGroupHeartbeat(wire::StreamsGroupHeartbeatRequest),
    StreamsGroupDescribe(DescribeStreamsGroups),
    StreamsGroupTopologyDescriptionUpdate(wire::StreamsGroupTopologyDescriptionUpdateRequest),
}

impl Call {
    /// For a request that may enlarge its group, whether it brings a member; `None` for other requests. A
    /// member can always leave.
    pub fn adds_member(&self) -> Option<bool> {
        let of_epoch = |epoch: i32| (epoch >= 0).then_some(epoch == 0);
        match self {
            Call::JoinGroup(_) => Some(true),
            Call::ShareGroupHeartbeat(request) => of_epoch(request.member_epoch),
            Call::ConsumerGroupHeartbeat(request) => of_epoch(request.member_epoch),
            Call::StreamsGroupHeartbeat(request) => of_epoch(request.member_epoch),
            Call::SyncGroup(_)
            | Call::OffsetCommit(_)
            | Call::TxnOffsetCommit(_)
            | Call::AlterShareGroupOffsets(_) => Some(false),
            _ => None,
        }
    }
}

/// A change of the cluster that a shard must act on. New topics and partitions need no event: the
/// shard notices them by the version of its view.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// These topics were deleted: their offsets are deleted too.
    TopicsDeleted(Vec<(TopicName, TopicId)>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_that_are_too_large_give_an_unknown_server_error() {
        let codes = (0..=i16::MAX).filter_map(ErrorCode::from_code);
        let unknown =
            codes.filter(|code| append_error_code(*code) == ErrorCode::UnknownServerError);
        assert_eq!(
            Vec::from_iter(unknown),
            [
                ErrorCode::InvalidFetchSize,
                ErrorCode::MessageTooLarge,
                ErrorCode::RecordListTooLarge
            ]
        );
    }
}
