//! A Fetch request, independent of its frame.

use millrace_model::TopicId;
use millrace_protocol::messages::fetch_request::FetchRequest;

use crate::node::fetch_sessions::{FetchPartition, SessionRequest, TopicRef};

/// What a client asks for.
#[derive(Clone, Debug)]
pub struct FetchParams {
    /// -1 for a consumer, -2 for a debugging consumer, else the id of a broker.
    pub replica_id: i32,
    /// How long the answer may wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// The response waits for this many bytes.
    pub min_bytes: i32,
    /// The size limit of the response.
    pub max_bytes: i32,
    /// Whether records of open and aborted transactions are left out.
    pub read_committed: bool,
    /// The client's `client.rack`, from version 11 on.
    pub rack: Option<String>,
    /// The fetch session.
    pub session: SessionRequest,
    /// The partitions that the request names.
    pub requested: Vec<FetchPartition>,
    /// Partitions that leave the session.
    pub forgotten: Vec<(TopicRef, i32)>,
}

/// Since this version consumers may read from followers.
const FIRST_VERSION_WITH_RACK: i16 = 11;

/// The replica id of tools that compare or copy logs.
const DEBUGGING_CONSUMER_ID: i32 = -2;

impl FetchParams {
    /// Whether the client may ask followers, and gets empty batches too.
    pub fn is_debugging(&self) -> bool {
        self.replica_id == DEBUGGING_CONSUMER_ID
    }

    /// What `fetch` asks for.
    pub fn of(fetch: &FetchRequest<'_>, version: i16) -> FetchParams {
        let topic_ref = |name: &str, id| match version {
            13.. => TopicRef::Id(TopicId(id)),
            _ => TopicRef::Name(name.into()),
        };
        let mut requested = Vec::new();
        for topic in &fetch.topics {
            let name = topic_ref(topic.topic, topic.topic_id);
            requested.extend(topic.partitions.iter().map(|partition| FetchPartition {
                topic: name.clone(),
                index: partition.partition,
                offset: partition.fetch_offset,
                current_leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
                max_bytes: partition.partition_max_bytes,
            }));
        }
        let mut forgotten = Vec::new();
        for topic in &fetch.forgotten_topics_data {
            let name = topic_ref(topic.topic, topic.topic_id);
            forgotten.extend(topic.partitions.iter().map(|index| (name.clone(), *index)));
        }
        FetchParams {
            replica_id: match version {
                15.. => fetch.replica_state.replica_id,
                _ => fetch.replica_id,
            },
            max_wait_ms: fetch.max_wait_ms,
            min_bytes: fetch.min_bytes,
            max_bytes: fetch.max_bytes,
            read_committed: fetch.isolation_level == 1,
            rack: (version >= FIRST_VERSION_WITH_RACK).then(|| fetch.rack_id.to_owned()),
            session: SessionRequest {
                id: fetch.session_id,
                epoch: fetch.session_epoch,
                uses_topic_ids: version >= 13,
            },
            requested,
            forgotten,
        }
    }
}
