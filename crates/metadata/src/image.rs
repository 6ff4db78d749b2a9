//! The image: everything the quorum has agreed on, as of one version.
//!
//! An image is immutable and costs a few pointers to copy. Only [`Image::apply`] makes the next.

mod apply;
mod delta;
mod erasures;
mod index;
mod jobs;
mod lost_majority;
mod policies;
mod rows;
mod security;
mod settings;
mod sick_replicas;
mod snapshot;
mod states;
mod tiers;
mod validate;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use millrace_model::{
    BrokerEpoch, BrokerId, ImageVersion, PartitionId, ProducerId, SafetySetting, TopicId, TopicName,
};

use crate::broker::{Broker, ControllerRegistration, Degradation};
use crate::config::{ReplicationSettings, Resource, ResourceKind};
use crate::feature::{InUse, RECORDS_IN_USE, RELEASE_0_6, names};
use crate::partition::{Partition, SharedState};
use crate::record::UnknownFields;

pub use apply::ApplyError;
pub use delta::{Changed, Delta, PartitionDelta, StateDelta};
pub use erasures::ErasureState;
pub use index::Load;
pub use snapshot::SnapshotError;
pub use states::StateCount;
pub use tiers::tier_prefix;

type PartitionEntry<'a> = (PartitionId, &'a Partition);

/// A topic, without its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
    /// How many partitions the topic has; they are numbered from 0.
    pub partitions: i32,
    /// What a newer release wrote and this build does not understand.
    pub unknown: UnknownFields,
}

/// The state of the cluster as of one version of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Image {
    version: ImageVersion,
    cluster_id: Option<Arc<str>>,
    /// The voters of a new cluster, until it reaches [`RELEASE_0_6`] or a node without that level registers.
    first_voters: Option<Arc<[BrokerId]>>,
    features: OrdMap<String, i16>,
    brokers: OrdMap<BrokerId, Arc<Broker>>,
    controllers: OrdMap<BrokerId, Arc<ControllerRegistration>>,
    topics: OrdMap<TopicId, Arc<Topic>>,
    topics_by_name: OrdMap<TopicName, Arc<Topic>>,
    partitions: rows::Rows,
    configs: OrdMap<Resource, Arc<BTreeMap<String, String>>>,
    /// What `configs` sets for all brokers. Every decision on a partition reads it.
    cluster_settings: ReplicationSettings,
    /// The safety settings whose values come from properties files, because no operator has set them.
    settings_from_files: BTreeSet<SafetySetting>,
    security: security::Security,
    tiers: tiers::Tiers,
    erasures: ErasureState,
    jobs: jobs::Jobs,
    policies: policies::Policies,
    next_producer_id: ProducerId,
    /// The greatest broker epoch ever given, so that none is given twice.
    last_broker_epoch: BrokerEpoch,
    index: index::Index,
}

impl Image {
    /// The version: that of the newest entry of the metadata log that changed it.
    pub fn version(&self) -> ImageVersion {
        self.version
    }

    /// `cluster.id`, once the cluster is formed.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// The finalized version of a feature; 0 when the cluster does not run it.
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// The finalized features that clients see.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        let all = self.features.iter().map(|(name, level)| (name.as_str(), *level));
        all.filter(|(name, _)| ![names::RECORDS, RECORDS_IN_USE].contains(name))
    }

    /// Whether the cluster has level 11 of `millrace.records.version`. Until then, a node must write and send only
    /// what release 0.5.0 reads, so that the node can go back without a conversion. Once true, it stays true.
    pub fn is_release_0_6_finalized(&self) -> bool {
        self.feature(names::RECORDS) >= RELEASE_0_6
    }

    /// Whether the cluster has used `what`.
    pub(crate) fn has_used(&self, what: InUse) -> bool {
        self.feature(RECORDS_IN_USE) >= what as i16
    }

    /// The voters that a new cluster waits for before it finalizes [`RELEASE_0_6`] by itself.
    pub(crate) fn first_voters(&self) -> Option<&[BrokerId]> {
        self.first_voters.as_deref()
    }

    /// A broker's registration.
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// All registered brokers, by number.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// Whether a broker is registered, not fenced and not shutting down.
    pub fn is_active(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|b| b.is_active())
    }

    /// A controller's registration.
    pub fn controller(&self, id: BrokerId) -> Option<&Arc<ControllerRegistration>> {
        self.controllers.get(&id)
    }

    /// All registered controllers, by number.
    pub fn controllers(&self) -> impl Iterator<Item = &Arc<ControllerRegistration>> {
        self.controllers.values()
    }

    /// A topic by its identity.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// A topic by its name.
    pub fn topic_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics_by_name.get(name)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics_by_name.values()
    }

    /// The topics whose names are at least `first`, by name.
    pub fn topics_from<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = &'a Arc<Topic>> + use<'a> {
        let names = (Bound::Included(first), Bound::Unbounded);
        self.topics_by_name.range::<_, str>(names).map(|(_, topic)| topic)
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// One partition.
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        self.partitions.get(id)
    }

    /// All partitions, topic by topic.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionEntry<'_>> {
        self.partitions.iter()
    }

    /// How many partitions there are.
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// The partitions of a topic, from 0.
    pub fn partitions_of(&self, topic: TopicId) -> impl Iterator<Item = PartitionEntry<'_>> {
        let rows = self.partitions.iter_from(PartitionId { topic, index: 0 });
        rows.take_while(move |(id, _)| id.topic == topic)
    }

    /// How many replicas and leaderships a broker has.
    pub fn load(&self, broker: BrokerId) -> Load {
        self.index.loads.get(&broker).copied().unwrap_or_default()
    }

    /// The brokers that have replicas, also those that are not registered.
    pub fn hosts(&self) -> impl Iterator<Item = BrokerId> {
        self.index.loads.iter().filter(|(_, load)| load.replicas > 0).map(|(id, _)| *id)
    }

    /// The other brokers that can confirm the clock and the store of `broker` (REPL-33, TIER-23). A broker that
    /// is down counts while it has replicas.
    pub fn witnesses_of(&self, broker: BrokerId) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers().filter(move |other| {
            other.id != broker && (!other.fenced || self.load(other.id).replicas > 0)
        })
    }

    /// One dynamic setting of exactly this resource.
    pub fn config(&self, resource: &Resource, name: &str) -> Option<&str> {
        self.configs.get(resource)?.get(name).map(String::as_str)
    }

    /// All dynamic settings of exactly this resource.
    pub fn configs_of(&self, resource: &Resource) -> Option<&Arc<BTreeMap<String, String>>> {
        self.configs.get(resource)
    }

    /// All dynamic settings.
    pub fn configs(&self) -> impl Iterator<Item = (&Resource, &Arc<BTreeMap<String, String>>)> {
        self.configs.iter()
    }

    /// The dynamic settings of each resource of one kind, in the order of their names.
    pub fn configs_of_kind(
        &self,
        kind: ResourceKind,
    ) -> impl Iterator<Item = &Arc<BTreeMap<String, String>>> {
        let from = self.configs.range(Resource { kind, name: String::new() }..);
        from.take_while(move |(resource, _)| resource.kind == kind).map(|(_, settings)| settings)
    }

    /// The first free producer id.
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// The epoch for the next registration of a broker: greater than any given before, and at
    /// least the version of the image that will hold it.
    pub fn next_broker_epoch(&self) -> BrokerEpoch {
        let version = i64::try_from(self.version.get()).unwrap_or(i64::MAX - 1);
        BrokerEpoch(version.max(self.last_broker_epoch.get()) + 1)
    }

    /// A topic whose name differs from `name` only in dots and underscores, if there is one.
    pub fn colliding_topic(&self, name: &TopicName) -> Option<&TopicName> {
        let without_dots = || {
            let key = Some(name.collision_key()).filter(|key| key.contains('_'))?;
            self.topic_named(&key).map(|topic| &topic.name)
        };
        self.index.colliding_dotted(name).or_else(without_dots)
    }

    /// Whether `broker` has its replica of `partition` in an online directory.
    pub(crate) fn serves(&self, broker: BrokerId, partition: &SharedState) -> bool {
        let replica = self.broker(broker).zip(partition.directory(broker));
        replica.is_some_and(|(broker, directory)| broker.has_online(directory))
    }

    /// How degraded the directory of `broker`'s replica of `partition` is.
    pub(crate) fn degradation(&self, broker: BrokerId, partition: &SharedState) -> Degradation {
        let replica = self.broker(broker).zip(partition.directory(broker));
        replica.map_or(Degradation::WORST, |(broker, directory)| broker.degradation(directory))
    }
}
