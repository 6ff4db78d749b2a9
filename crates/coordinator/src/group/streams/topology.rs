//! The topology of an application: its subtopologies, and the topics that they read and write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_protocol::messages::streams_group_heartbeat_request as request;
use millrace_protocol::messages::streams_group_topology_value::{
    CopartitionGroup, StreamsGroupTopologyValue, Subtopology, TopicConfig, TopicInfo,
};

/// A topology's record, with indexes over it.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Topology {
    pub recorded: StreamsGroupTopologyValue,
    /// The ids of the subtopologies.
    pub ids: BTreeSet<Arc<str>>,
    /// For each source and repartition topic, the subtopology that reads it.
    pub readers: BTreeMap<Arc<str>, Arc<str>>,
    /// The topics that must exist: sources, repartition topics and changelogs.
    pub topics: BTreeSet<Arc<str>>,
}

impl Topology {
    pub fn new(recorded: StreamsGroupTopologyValue) -> Topology {
        let mut topology = Topology::default();
        for subtopology in &recorded.subtopologies {
            let id = Arc::<str>::from(subtopology.subtopology_id.as_str());
            for topic in inputs(subtopology).map(Arc::<str>::from) {
                topology.topics.insert(topic.clone());
                topology.readers.insert(topic, id.clone());
            }
            let changelogs = subtopology.state_changelog_topics.iter();
            topology.topics.extend(changelogs.map(|topic| topic.name.as_str().into()));
            topology.ids.insert(id);
        }
        Topology { recorded, ..topology }
    }

    pub fn epoch(&self) -> i32 {
        self.recorded.epoch
    }

    pub fn subtopologies(&self) -> &[Subtopology] {
        &self.recorded.subtopologies
    }

    /// Whether `other` is the same topology; the order of subtopologies and a description aside.
    pub fn is_same(&self, other: &StreamsGroupTopologyValue) -> bool {
        self.epoch() == other.epoch && in_order(&self.recorded) == in_order(other)
    }
}

/// The subtopologies in the order of their ids, which are numbers in Kafka Streams.
pub(super) fn in_order(topology: &StreamsGroupTopologyValue) -> Vec<&Subtopology> {
    let mut sorted = Vec::from_iter(&topology.subtopologies);
    sorted.sort_by_key(|each| (each.subtopology_id.len(), &each.subtopology_id));
    sorted
}

/// The topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartitioned).map(String::as_str)
}

/// The record of the topology that a member brings.
pub(super) fn recorded(topology: &request::Topology) -> StreamsGroupTopologyValue {
    let copartitioned = |group: &request::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
        ..Default::default()
    };
    let subtopologies = topology.subtopologies.iter().map(|each| Subtopology {
        subtopology_id: each.subtopology_id.clone(),
        source_topics: each.source_topics.clone(),
        source_topic_regex: each.source_topic_regex.clone(),
        state_changelog_topics: each.state_changelog_topics.iter().map(topic_info).collect(),
        repartition_sink_topics: each.repartition_sink_topics.clone(),
        repartition_source_topics: each.repartition_source_topics.iter().map(topic_info).collect(),
        copartition_groups: each.copartition_groups.iter().map(copartitioned).collect(),
        ..Default::default()
    });
    let subtopologies = subtopologies.collect();
    StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies, ..Default::default() }
}

fn topic_info(topic: &request::TopicInfo) -> TopicInfo {
    let configs = topic.topic_configs.iter().map(|config| TopicConfig {
        key: config.key.clone(),
        value: config.value.clone(),
        ..Default::default()
    });
    TopicInfo::new(
        topic.name.clone(),
        topic.partitions,
        topic.replication_factor,
        configs.collect(),
    )
}
