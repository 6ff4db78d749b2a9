//! Metadata (key 3), versions 0 to 13.
//!
//! - 0: no topics means all; replicas that cannot be reached are left out, with
//!   REPLICA_NOT_AVAILABLE; 1: null means all, racks, controller; 2: cluster id; 4: whether topics
//!   may be made; 5: offline replicas (KIP-112);
//! - 6: LISTENER_NOT_FOUND where it was LEADER_NOT_AVAILABLE before (KIP-302); 7: leader epochs
//!   (KIP-320); 8: authorized operations (KIP-430), those of the cluster up to 10; 9: flexible;
//! - 10: topic ids (KIP-516); 12: asked by id; 13: a top-level error (KIP-1102), never here.
//!
//! Brokers are listed with their address on the request's listener. The controller id is always
//! that of a live broker. If the active controller is a broker, it is named, which saves
//! forwarding; otherwise the responding broker is. If all brokers are fenced, as while the last one
//! stops, all are listed: librdkafka takes an empty list for final, and never connects again.
//!
//! With `auto.create.topics.enable`, a missing topic is created before the response, with
//! `num.partitions` and `default.replication.factor`. Kafka answers UNKNOWN_TOPIC_OR_PARTITION and
//! creates it in the background; Millrace does so only if creation is slow. Metadata requests do
//! not create internal topics.
//!
//! A list of all topics has only those that the client may describe. A topic that it names and may
//! not describe gets TOPIC_AUTHORIZATION_FAILED, whether it exists or not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_metadata::{Image, Partition, Topic};
use millrace_model::limits::RECONCILER_WAIT_OF_METADATA;
use millrace_model::{BrokerId, ErrorCode, Operation, ResourceKind, TopicId, TopicName};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};

use super::{Context, LongBody, RequestError};
use crate::access::authorize::Grants;
use crate::api::common::authorized;
use crate::api::common::internal::is_listed_as_internal;
use crate::node::endpoint;

mod all_topics;
pub mod auto_creation;

pub use all_topics::MAX_ENCODING_THREADS;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 13);

/// Describes brokers and topics, and creates missing topics.
pub fn begin(context: Context, body: Bytes) -> BoxFuture<'static, Result<LongBody, RequestError>> {
    Box::pin(async move {
        let (request, _held) = context.decode_held(&body)?;
        handle(&context, request).await
    })
}

async fn handle(context: &Context, request: MetadataRequest) -> Result<LongBody, RequestError> {
    let wanted = Selection::of(&request, context.api_version);
    let image = context.node.image();
    // A client acts on the answer at once, and should not be ahead of this broker's replicas.
    context.node.wait_until_in_force(&image, RECONCILER_WAIT_OF_METADATA).await;
    let response = match check(&request, context.api_version) {
        Err(error) => refused(&request, error),
        Ok(()) if matches!(wanted, Selection::All) && all_topics::is_long(&image) => {
            return Box::pin(all_topics::answer(context, &request, image)).await;
        }
        Ok(()) => describe(context, &request, &wanted, image).await,
    };
    Ok(LongBody { head: context.encode(&response)?, rest: None })
}

async fn describe(
    context: &Context,
    request: &MetadataRequest,
    wanted: &Selection<'_>,
    mut image: Arc<Image>,
) -> MetadataResponse {
    let grants = wanted.authorize(context, &image).await;
    let mut not_creatable = BTreeMap::new();
    if let Selection::Named(names) = wanted
        && request.allow_auto_topic_creation
    {
        not_creatable = auto_creation::create_missing(context, names, &grants).await;
        image = context.node.image();
    }
    let view =
        View { image: &image, listener: context.listener(), api_version: context.api_version };
    let mut topics = view.topics(wanted, &grants, &not_creatable);
    if request.include_topic_authorized_operations {
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        let fields =
            topics.iter_mut().filter(|topic| topic.error_code != denied).filter_map(|topic| {
                Some((topic.name.as_deref()?, &mut topic.topic_authorized_operations))
            });
        authorized::report(context, ResourceKind::Topic, fields.collect()).await;
    }
    MetadataResponse { topics, ..without_topics(context, request, &image).await }
}

/// What a response says of the cluster and its brokers.
async fn without_topics(
    context: &Context,
    request: &MetadataRequest,
    image: &Image,
) -> MetadataResponse {
    let view = View { image, listener: context.listener(), api_version: context.api_version };
    let mut response = MetadataResponse {
        brokers: view.brokers(),
        cluster_id: Some(context.node.cluster_id.to_string()),
        controller_id: named_controller(context, image),
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = authorized::on_cluster(context).await;
    }
    response
}

/// The requested topics.
enum Selection<'a> {
    All,
    /// The names, once each, in the order of the request.
    Named(Vec<&'a str>),
    Ids(Vec<TopicId>),
}

impl Selection<'_> {
    fn of(request: &MetadataRequest, api_version: i16) -> Selection<'_> {
        let topics = match &request.topics {
            Some(topics) if api_version > 0 || !topics.is_empty() => topics,
            _ => return Selection::All,
        };
        let mut ids = distinct(topics.iter().map(|topic| topic.topic_id));
        ids.retain(|id| !id.is_zero());
        if !ids.is_empty() {
            return Selection::Ids(ids.into_iter().map(TopicId).collect());
        }
        let names = topics.iter().filter_map(|topic| topic.name.as_deref());
        Selection::Named(distinct(names))
    }

    /// The selected topics that the client may describe.
    async fn authorize(&self, context: &Context, image: &Image) -> Grants {
        let operation = Operation::Describe;
        let kind = ResourceKind::Topic;
        let grants = match self {
            Selection::All => {
                context.filter(operation, kind, image.topics().map(|topic| topic.name.as_str()))
            }
            Selection::Named(names) => {
                context.authorize_each(operation, kind, names.iter().copied())
            }
            Selection::Ids(ids) => {
                let names = ids.iter().filter_map(|id| Some(image.topic(*id)?.name.as_str()));
                context.authorize_each(operation, kind, names)
            }
        };
        grants.await
    }
}

fn distinct<T: Ord + Copy>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| seen.insert(*item)).collect()
}

fn check(request: &MetadataRequest, api_version: i16) -> Result<(), ErrorCode> {
    let mut topics = request.topics.iter().flatten();
    let is_wrong = |topic: &MetadataRequestTopic| match &topic.name {
        None => api_version < 12 || topic.topic_id.is_zero(),
        Some(_) => api_version < 12 && !topic.topic_id.is_zero(),
    };
    if topics.any(is_wrong) { Err(ErrorCode::InvalidRequest) } else { Ok(()) }
}

fn refused(request: &MetadataRequest, error: ErrorCode) -> MetadataResponse {
    let topics = request.topics.iter().flatten();
    let topics = topics.map(|topic| MetadataResponseTopic {
        error_code: error.code(),
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..Default::default()
    });
    MetadataResponse { topics: topics.collect(), error_code: error.code(), ..Default::default() }
}

/// The broker that clients take for the controller; -1 where no broker is alive.
pub fn named_controller(context: &Context, image: &Image) -> i32 {
    let listener = context.listener();
    let alive = |id: &BrokerId| endpoint(image, *id, listener).is_some();
    let known = [context.node.quorum.leader(), Some(context.node.id)];
    let named = known.into_iter().flatten().find(alive);
    let named = named.or_else(|| image.brokers().map(|broker| broker.id).find(alive));
    named.map_or(-1, BrokerId::get)
}

/// The cluster as one client sees it.
struct View<'a> {
    image: &'a Image,
    listener: &'a str,
    api_version: i16,
}

impl View<'_> {
    fn brokers(&self) -> Vec<MetadataResponseBroker> {
        let brokers = self.image.brokers();
        let mut known: Vec<_> =
            brokers.filter_map(|broker| Some((broker, broker.listener(self.listener)?))).collect();
        if known.iter().any(|(broker, _)| !broker.fenced) {
            known.retain(|(broker, _)| !broker.fenced);
        }
        let listed = known.into_iter().map(|(broker, listener)| MetadataResponseBroker {
            node_id: broker.id.get(),
            host: listener.host.clone(),
            port: i32::from(listener.port),
            rack: broker.rack.clone(),
            ..Default::default()
        });
        listed.collect()
    }

    /// `grants` has the topics that the client may describe, and `not_creatable` the error of each
    /// missing topic that it may not create.
    fn topics(
        &self,
        wanted: &Selection<'_>,
        grants: &Grants,
        not_creatable: &BTreeMap<&str, ErrorCode>,
    ) -> Vec<MetadataResponseTopic> {
        match wanted {
            Selection::All => {
                let shown = self.image.topics().filter(|topic| grants.allows(topic.name.as_str()));
                shown.map(|topic| self.topic(topic)).collect()
            }
            Selection::Named(names) => {
                let refusal = |name| match grants.allows(name) {
                    true => not_creatable.get(name).copied(),
                    false => Some(ErrorCode::TopicAuthorizationFailed),
                };
                names.iter().map(|name| self.named(name, refusal(*name))).collect()
            }
            Selection::Ids(ids) => ids.iter().map(|id| self.identified(*id, grants)).collect(),
        }
    }

    fn named(&self, name: &str, refusal: Option<ErrorCode>) -> MetadataResponseTopic {
        if let Some(error_code) = refusal.map(ErrorCode::code) {
            let name = Some(name.into());
            return MetadataResponseTopic { error_code, name, ..Default::default() };
        }
        match self.image.topic_named(name) {
            Some(topic) => self.topic(topic),
            None => MetadataResponseTopic {
                error_code: missing(name).code(),
                name: Some(name.to_owned()),
                is_internal: is_listed_as_internal(name),
                ..Default::default()
            },
        }
    }

    fn identified(&self, id: TopicId, grants: &Grants) -> MetadataResponseTopic {
        let error_code = match self.image.topic(id) {
            Some(topic) if grants.allows(topic.name.as_str()) => return self.topic(topic),
            Some(_) => ErrorCode::TopicAuthorizationFailed.code(),
            None => ErrorCode::UnknownTopicId.code(),
        };
        MetadataResponseTopic { error_code, name: None, topic_id: id.0, ..Default::default() }
    }

    fn topic(&self, topic: &Topic) -> MetadataResponseTopic {
        let partitions = self.image.partitions_of(topic.id);
        let partitions = partitions.map(|(id, partition)| self.partition(id.index, partition));
        MetadataResponseTopic {
            name: Some(topic.name.as_str().to_owned()),
            topic_id: topic.id.0,
            is_internal: is_listed_as_internal(topic.name.as_str()),
            partitions: partitions.collect(),
            ..Default::default()
        }
    }

    fn partition(&self, index: i32, partition: &Partition) -> MetadataResponsePartition {
        let replicas = self.listed(&partition.replicas);
        let isr = self.listed(&partition.isr);
        let whole = replicas.len() == partition.replicas.len() && isr.len() == partition.isr.len();
        let (error, leader) = match self.leader(partition) {
            Err(error) => (error, -1),
            Ok(leader) if whole => (ErrorCode::None, leader.get()),
            Ok(leader) => (ErrorCode::ReplicaNotAvailable, leader.get()),
        };
        MetadataResponsePartition {
            error_code: error.code(),
            partition_index: index,
            leader_id: leader,
            leader_epoch: partition.leader_epoch.get(),
            replica_nodes: replicas,
            isr_nodes: isr,
            offline_replicas: offline_replicas(self.image, partition, self.listener),
            ..Default::default()
        }
    }

    /// The brokers of a partition. Version 0 leaves out brokers that cannot be reached.
    fn listed(&self, brokers: &[BrokerId]) -> Vec<i32> {
        let reached = |id: &&BrokerId| {
            self.api_version > 0 || endpoint(self.image, **id, self.listener).is_some()
        };
        brokers.iter().filter(reached).map(|id| id.get()).collect()
    }

    fn leader(&self, partition: &Partition) -> Result<BrokerId, ErrorCode> {
        let is_registered = || partition.leader.is_some_and(|id| self.image.broker(id).is_some());
        match reachable_leader(self.image, partition, self.listener) {
            Some(leader) => Ok(leader),
            None if self.api_version >= 6 && is_registered() => Err(ErrorCode::ListenerNotFound),
            None => Err(ErrorCode::LeaderNotAvailable),
        }
    }
}

/// The error code for a topic name that is not in the image.
pub fn missing(name: &str) -> ErrorCode {
    match TopicName::new(name) {
        Ok(_) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    }
}

/// A partition's leader, if it is reachable through this listener.
pub fn reachable_leader(image: &Image, partition: &Partition, listener: &str) -> Option<BrokerId> {
    partition.leader.filter(|leader| endpoint(image, *leader, listener).is_some())
}

/// The replicas that serve no client: their broker is fenced, gone or not on this listener, or
/// their directory has failed.
pub fn offline_replicas(image: &Image, partition: &Partition, listener: &str) -> Vec<i32> {
    let serves = |id: BrokerId| {
        let place = endpoint(image, id, listener).zip(partition.directory(id));
        place.is_some_and(|((broker, _), directory)| broker.has_online(directory))
    };
    partition.replicas.iter().filter(|id| !serves(**id)).map(|id| id.get()).collect()
}
