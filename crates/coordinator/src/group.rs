//! Consumer groups: their types, and one file for each API.

pub(crate) mod classic;
pub(crate) mod commit;
pub(crate) mod decision;
mod delete;
mod describe;
pub(crate) mod expire;
mod fetch;
mod heartbeat;
mod id;
mod join;
mod leave;
pub(crate) mod list;
mod metrics;
pub(crate) mod offsets;
mod record;
mod request;
mod settings;
pub mod share;
pub(crate) mod state;
mod streaks;
pub(crate) mod streams;
pub(crate) mod sync;
pub(crate) mod timers;
pub(crate) mod topic_hash;
pub(crate) mod topics;
pub(crate) mod view;
mod visible_topics;

pub use crate::consumer::DescribeConsumerGroups;
pub use delete::DeleteGroups;
pub use describe::DescribeGroups;
pub use fetch::FetchOffsets;
pub use id::{GroupId, InstanceId, MemberId};
pub use metrics::{GroupCounters, GroupStateCounts};
pub use offsets::CommittedOffset;
pub use record::{Record, RecordError};
pub use request::{
    Call, CallVariant, ClientInfo, Event, GroupRequest, Request, Response, append_error_code,
};
pub use settings::{GroupSettings, MigrationPolicy, Settings};
pub use streams::{
    DescribeStreamsGroups, StreamsGroupSettings, StreamsHeartbeatAnswer, StreamsSettings,
};
pub use topics::{ClusterView, Topic, Topics};
pub use visible_topics::VisibleTopics;

/// The partition of `__consumer_offsets` that a group belongs to, among `partitions`.
///
/// # Panics
/// If there are no partitions.
pub fn partition_of(group: &str, partitions: i32) -> i32 {
    millrace_protocol::hash::partition_for_group(group, partitions)
}
