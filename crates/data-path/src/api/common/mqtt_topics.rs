//! Creates the built-in topics of the MQTT gateway, and stores its rejected messages in this node's name
//! (`crates/gateway/MQTT.md`).

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use millrace_config::{broker, configs_of, topic};
use millrace_metadata::{Broker, Image, Resource};
use millrace_model::mqtt_topics::{
    REJECTED, REJECTED_REPLICAS, REJECTED_SETTINGS, RETAINED_SETTINGS, source_of_retained,
};
use millrace_model::{Operation, PartitionId, Principal, ResourceKind};
use millrace_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};

use super::internal::is_internal;
use super::mirrors;
use crate::access::authorize::NODE_PRINCIPAL_KIND;
use crate::access::session::{Caller, ListenerKind, Session};
use crate::api::Context;
use crate::api::metadata::auto_creation;
use crate::node::Node;

/// Whether the topic is the one for rejected messages, or holds copies of retained messages.
pub fn is_built_in(name: &str) -> bool {
    name == REJECTED || source_of_retained(name).is_some()
}

/// Creates those of these built-in topics to which the client may write. It needs no right to create them.
pub async fn create_for_writer(context: &Context, names: &[&str]) {
    let writable = context.filter(Operation::Write, ResourceKind::Topic, names.to_vec()).await;
    let image = context.node.image();
    let topics =
        names.iter().filter(|name| writable.allows(name)).filter_map(
            |name| match source_of_retained(name) {
                Some(source) => retained_topic(&image, name, source),
                None => Some(rejected_topic(&context.node, &image)),
            },
        );
    let topics = Vec::from_iter(topics);
    if !topics.is_empty() {
        auto_creation::create(context, topics).await;
    }
}

/// Appends a batch to the topic for rejected messages, and returns when all in-sync replicas have it.
/// Only the gateway in this process calls it; no request of a client leads here.
///
/// # Errors
/// Why the batch may not be stored.
pub async fn store_rejected(node: Arc<Node>, batch: Bytes) -> Result<(), String> {
    let broker = node.broker.get().ok_or("the broker does not serve yet")?;
    if node.image().topic_named(REJECTED).is_none() {
        let _guard = broker.internal_topic_creation.lock().await;
        let image = node.image();
        if image.topic_named(REJECTED).is_none() {
            auto_creation::create(&own_context(&node), vec![rejected_topic(&node, &image)]).await;
        }
    }
    let image = node.image();
    let topic = image.topic_named(REJECTED).ok_or("the topic cannot be created")?;
    if mirrors::mirror_of(&image, topic).is_some() {
        return Err("the topic is a mirror; promote it first".to_owned());
    }
    let id = PartitionId { topic: topic.id, index: 0 };
    let committed = broker.coordinators.queues.append_at_leader(id, batch).await;
    committed.map_err(|error| error.to_string())
}

fn own_context(node: &Arc<Node>) -> Context {
    let config = node.config();
    let listener = config.inter_broker_listener.as_str();
    let session = Session::new(
        Principal::new(NODE_PRINCIPAL_KIND, &node.id.to_string()),
        SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        listener.into(),
        ListenerKind::Broker,
        config.protocol(listener),
    );
    Context::new(node.clone(), &[], Caller { client_id: None, session: Arc::new(session) })
}

/// The messages belong to any route, so the topic is at least as safe as the cluster's defaults.
fn rejected_topic(node: &Node, image: &Image) -> CreatableTopic {
    let config = node.config();
    let possible = uncordoned(image).len().min(REJECTED_REPLICAS) as i16;
    let replicas = possible.max(config.default_replication_factor);
    let min_in_sync: i32 = config.settings.get(broker::MIN_INSYNC_REPLICAS);
    let raised =
        (replicas > 2 && min_in_sync < 2).then_some((topic::MIN_INSYNC_REPLICAS.name, "2"));
    new_topic(image, REJECTED, replicas, REJECTED_SETTINGS.into_iter().chain(raised))
}

/// The copies are as safe as their `source`; `None` if that topic is missing or takes no MQTT messages.
fn retained_topic(image: &Image, name: &str, source: &str) -> Option<CreatableTopic> {
    let found =
        image.topic_named(source).filter(|_| !is_internal(source) && !is_built_in(source))?;
    let replicas = image.partition(PartitionId { topic: found.id, index: 0 })?.replicas.len();
    let own = configs_of(image, &Resource::topic(&found.name));
    let inherited = [topic::MIN_INSYNC_REPLICAS.name, topic::MILLRACE_DURABILITY.name];
    let inherited = inherited.into_iter().filter_map(|name| Some((name, own.get(name)?.as_str())));
    let settings = RETAINED_SETTINGS.into_iter().chain(inherited);
    Some(new_topic(image, name, replicas as i16, settings))
}

fn new_topic<'a>(
    image: &Image,
    name: &str,
    replicas: i16,
    settings: impl Iterator<Item = (&'a str, &'a str)>,
) -> CreatableTopic {
    let configs =
        settings.map(|(name, value)| CreatableTopicConfig::new(name.into(), Some(value.into())));
    let assignment = assignment_with_stopped_brokers(image, replicas as usize);
    let (num_partitions, replication_factor) =
        if assignment.is_some() { (-1, -1) } else { (1, replicas) };
    CreatableTopic {
        name: name.to_owned(),
        num_partitions,
        replication_factor,
        assignments: Vec::from_iter(assignment),
        configs: configs.collect(),
        ..Default::default()
    }
}

/// The replicas of a new topic, if it needs a broker that was shut down. The controller chooses no such broker by
/// itself, and devices would wait for its return.
fn assignment_with_stopped_brokers(
    image: &Image,
    replicas: usize,
) -> Option<CreatableReplicaAssignment> {
    let mut brokers = uncordoned(image);
    brokers.sort_by_key(|broker| (broker.shutting_down, broker.fenced));
    let chosen = brokers.get(..replicas)?;
    chosen.last()?.shutting_down.then(|| CreatableReplicaAssignment {
        broker_ids: chosen.iter().map(|broker| broker.id.get()).collect(),
        ..Default::default()
    })
}

fn uncordoned(image: &Image) -> Vec<&Arc<Broker>> {
    image.brokers().filter(|broker| !image.is_cordoned(broker.id)).collect()
}
