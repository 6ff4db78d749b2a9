//! The group coordinator: shards of groups over `__consumer_offsets`.

use std::sync::Arc;

use millrace_config::{Config, OffsetsTopic, broker, or_zero};
use millrace_coordinator::group::share::Order;
use millrace_coordinator::group::{
    ClusterView, Event, GroupCounters, GroupStateCounts, Record, RecordError, Request, Response,
    Settings, Topic, Topics,
};
use millrace_coordinator::{GroupShard, Shard};
use millrace_host::{RwLock, log_limited};
use millrace_metadata::{Broker, Delta, Image, Resource, ResourceKind};
use millrace_model::limits::{GROUP_BYTES, OFFSET_BYTES};
use millrace_model::{PartitionId, TopicId, TopicName};
use millrace_protocol::compression::Compression;
use millrace_protocol::hash::java_string_hash;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use tokio::sync::mpsc;

use crate::group_settings::group_settings;
use crate::kind::{Charges, CoordinatorKind, DriverOptions, EncodedRecord, Growth, ShardId};
use crate::new_topics::NewTopics;
use crate::topics;

/// The group coordinator.
pub struct Groups {
    cluster: RwLock<Arc<ClusterSnapshot>>,
    /// Not bounded: a shard sends one message for each record of an order.
    orders: mpsc::UnboundedSender<(ShardId, Order)>,
}

/// The topics and settings that a decision uses.
#[derive(Clone)]
pub struct ClusterSnapshot {
    image: Arc<Image>,
    /// The version of the image in which topics changed last.
    topics_version: u64,
    new_topics: Arc<NewTopics>,
    settings: Arc<Settings>,
    config: Arc<Config>,
}

/// Metrics of the groups of one partition.
pub struct GroupShardMetrics {
    /// Events since the shard was loaded.
    pub counters: GroupCounters,
    /// Groups by state.
    pub states: GroupStateCounts,
    /// Committed offsets: group, topic, partition, offset; at most as many as are to be shown.
    pub offsets: Vec<(String, String, i32, i64)>,
}

impl Groups {
    /// The coordinator of a broker that has no image of the cluster yet. It sends the committed
    /// orders of share groups to `orders`.
    pub fn new(config: Arc<Config>, orders: mpsc::UnboundedSender<(ShardId, Order)>) -> Groups {
        let image = Arc::new(Image::default());
        let settings = Arc::new(group_settings(&config.settings, &image));
        let new_topics = Arc::default();
        let cluster = ClusterSnapshot { image, topics_version: 0, new_topics, settings, config };
        Groups { cluster: RwLock::new(Arc::new(cluster)), orders }
    }
}

/// Whether a change of the image concerns topics as groups see them.
fn changes_topics(delta: &Delta) -> bool {
    let rack = |side: &Option<Arc<Broker>>| side.as_ref()?.rack.clone();
    !delta.topics_created.is_empty()
        || !delta.topics_deleted.is_empty()
        || delta.partitions.placed().any(|change| {
            change.before.map(|row| &row.replicas) != change.after.map(|row| &row.replicas)
        })
        || delta.brokers.iter().any(|change| rack(&change.before) != rack(&change.after))
}

impl Topics for ClusterSnapshot {
    fn version(&self) -> u64 {
        self.topics_version
    }

    fn by_name(&self, name: &str) -> Option<Topic> {
        self.image.topic_named(name).map(|topic| topic_view(topic))
    }

    fn name_of(&self, id: TopicId) -> Option<TopicName> {
        self.image.topic(id).map(|topic| topic.name.clone())
    }

    fn racks_of(&self, topic: TopicId, index: i32) -> Vec<Arc<str>> {
        let partition = self.image.partition(PartitionId { topic, index });
        let replicas = partition.iter().flat_map(|partition| &partition.replicas);
        let racks = replicas.filter_map(|id| self.image.broker(*id)?.rack.as_deref());
        let mut racks: Vec<&str> = racks.collect();
        racks.sort_unstable();
        racks.dedup();
        racks.into_iter().map(Arc::from).collect()
    }

    fn each(&self, visit: &mut dyn FnMut(&TopicName, Topic)) {
        self.image.topics().for_each(|topic| visit(&topic.name, topic_view(topic)));
    }

    fn candidates(&self, prefix: &str, version: Option<u64>, visit: &mut dyn FnMut(&TopicName)) {
        if let Some(new) = version.and_then(|version| self.new_topics.after(version)) {
            return new.for_each(visit);
        }
        let names = self.image.topics_from(prefix).map(|topic| &topic.name);
        names.take_while(|name| name.as_str().starts_with(prefix)).for_each(visit);
    }
}

fn topic_view(topic: &millrace_metadata::Topic) -> Topic {
    Topic { id: topic.id, partitions: topic.partitions }
}

/// The memory of a record. An offset takes far less than its record suggests, since its key is not kept.
fn record_bytes(key: &[u8], value: &[u8]) -> usize {
    /// The bytes of an offset's value without metadata.
    const PLAIN_VALUE_BYTES: usize = 42;
    /// What metadata takes beside its text.
    const METADATA_BYTES: usize = 48;
    /// The names in a key of up to this size are covered by the charges for the group and the topic.
    const USUAL_KEY_BYTES: usize = 128;
    let of_names = 3 * key.len().saturating_sub(USUAL_KEY_BYTES);
    match (key, value.len().saturating_sub(PLAIN_VALUE_BYTES)) {
        ([0, 0 | 1, ..], 0) => OFFSET_BYTES + of_names,
        ([0, 0 | 1, ..], metadata) => OFFSET_BYTES + of_names + METADATA_BYTES + metadata,
        _ => (Charges::USUAL.record_bytes)(key, value),
    }
}

impl CoordinatorKind for Groups {
    type Shard = GroupShard;
    type Request = Request;
    type Response = Response;
    type Record = Record;
    type Event = Event;
    type Work = Order;
    type ClusterSnapshot = ClusterSnapshot;
    type Metrics = GroupShardMetrics;

    const NAME: &str = "group";
    const TOPIC: &str = OffsetsTopic::NAME;
    const CHARGES: Charges = Charges { subject_bytes: GROUP_BYTES, record_bytes };

    fn new_topic(config: &Config) -> CreatableTopic {
        topics::group_offsets(config)
    }

    fn options(&self) -> DriverOptions {
        let settings = &self.cluster().config.settings;
        let codec =
            Compression::from_id(or_zero(settings.get(broker::OFFSETS_TOPIC_COMPRESSION_CODEC)));
        DriverOptions {
            commit_timeout: settings.get(broker::OFFSETS_COMMIT_TIMEOUT_MS),
            compression: codec.unwrap_or(Compression::None),
            load_bytes: settings.get(broker::OFFSETS_LOAD_BUFFER_SIZE),
        }
    }

    fn cluster(&self) -> Arc<ClusterSnapshot> {
        self.cluster.read().clone()
    }

    fn view<'a>(&self, cluster: &'a ClusterSnapshot) -> <GroupShard as Shard>::ClusterView<'a> {
        ClusterView { topics: cluster, settings: &cluster.settings }
    }

    fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta) {
        let mut cluster = self.cluster.write();
        let cluster = Arc::make_mut(&mut cluster);
        cluster.image = image.clone();
        cluster.config = config.clone();
        if changes_topics(delta) {
            cluster.topics_version = image.version().get();
        }
        if !delta.topics_created.is_empty() {
            let names = delta.topics_created.iter().map(|topic| &topic.name);
            Arc::make_mut(&mut cluster.new_topics).note(cluster.topics_version, names);
        }
        let concerns_groups = |resource: &Resource| {
            resource.kind != ResourceKind::Topic || resource.name == OffsetsTopic::NAME
        };
        if delta.configs.iter().any(concerns_groups) || !delta.features.is_empty() {
            cluster.settings = Arc::new(group_settings(&config.settings, image));
        }
    }

    fn events(&self, delta: &Delta) -> Vec<Event> {
        let deleted = delta.topics_deleted.iter();
        let deleted: Vec<_> = deleted.map(|topic| (topic.name.clone(), topic.id)).collect();
        if deleted.is_empty() { Vec::new() } else { vec![Event::TopicsDeleted(deleted)] }
    }

    fn collect_metrics(&self, shard: &GroupShard) -> GroupShardMetrics {
        let offsets = shard.offsets().take(self.cluster().config.shown_group_lags);
        let offsets = offsets.map(|(group, topic, index, committed)| {
            (group.to_owned(), topic.to_owned(), index, committed.offset.get())
        });
        let offsets = offsets.collect();
        GroupShardMetrics { counters: shard.counters(), states: shard.states(), offsets }
    }

    fn conflict_key(&self, request: &Request) -> Option<i32> {
        request.call.group().map(java_string_hash)
    }

    fn can_run_inline(&self, request: &Request) -> bool {
        request.call.runs_inline()
    }

    fn growth<'a>(&self, request: &'a Request) -> Option<Growth<'a>> {
        let joins = request.call.adds_member()?;
        Some(Growth { subject: request.call.group()?, joins })
    }

    fn unrecorded_bytes(&self, shard: &GroupShard) -> usize {
        shard.unrecorded_bytes()
    }

    fn after_commit(&self, shard: ShardId, order: Order) {
        // The receiver ends when the broker stops.
        let _ = self.orders.send((shard, order));
    }

    fn replaces_earlier(key: &[u8]) -> bool {
        Record::is_offset_key(key)
    }

    fn encode(&self, record: &Record) -> Result<EncodedRecord, String> {
        let error_text = |error: millrace_protocol::EncodeError| error.to_string();
        Ok(EncodedRecord {
            key: record.encode_key().map_err(error_text)?,
            value: record.encode_value().map_err(error_text)?,
        })
    }

    fn decode(&self, key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, String> {
        match Record::decode(key, value) {
            Ok(record) => Ok(Some(record)),
            Err(RecordError::Unknown(kind)) => {
                log_limited!(warn, kind, %kind,
                    "skipping a record in __consumer_offsets that only a newer version can read");
                Ok(None)
            }
            Err(error) => Err(error.to_string()),
        }
    }
}
