//! A member of a consumer group (Kafka class `ConsumerGroupMember`).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::TopicId;

use crate::group::InstanceId;
use crate::group::classic::Protocols;
use crate::wire::consumer_group_current_member_assignment_value::TopicPartitions as RecordedPartitions;
use crate::wire::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};

/// The epoch with which a member joins.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The epoch with which a member leaves.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The epoch with which a static member leaves temporarily.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// Names of topics: ascending, each once. Members that subscribe alike share one list.
pub(crate) type TopicNames = Arc<[Arc<str>]>;

/// A member's subscription and partitions.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConsumerGroupMember {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    pub instance: Option<InstanceId>,
    pub rack: Option<String>,
    pub rebalance_timeout_ms: i32,
    pub client_id: String,
    pub client_host: String,
    pub topic_names: TopicNames,
    /// Topics by regular expression; empty for none.
    pub expression: Arc<str>,
    pub assignor: Option<String>,
    /// The partitions that the member may consume.
    pub assigned: Arc<OwnedPartitions>,
    /// The partitions that the member must revoke and may still own.
    pub pending_revocation: Arc<OwnedPartitions>,
    /// The data of the member's JoinGroup, if it uses the classic protocol.
    pub classic: Option<Arc<ClassicMemberInfo>>,
}

/// A member's state on the way to its target (Kafka class `MemberState`). The numbers are those in
/// records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member owns the target of its epoch.
    Stable = 0,
    /// The member must revoke partitions before it can continue.
    UnrevokedPartitions = 1,
    /// The member waits for partitions that other members must release.
    UnreleasedPartitions = 2,
    /// Written by a newer version.
    Unknown = 127,
}

/// Partitions, each with the epoch in which the member got it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OwnedPartitions(pub BTreeMap<TopicId, Vec<(i32, i32)>>);

/// What a member of the classic protocol joined with.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ClassicMemberInfo {
    pub session_timeout_ms: i32,
    pub protocols: Protocols,
}

impl Default for ConsumerGroupMember {
    fn default() -> Self {
        ConsumerGroupMember {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            instance: None,
            rack: None,
            rebalance_timeout_ms: -1,
            client_id: String::new(),
            client_host: String::new(),
            topic_names: Arc::new([]),
            expression: Arc::from(""),
            assignor: None,
            assigned: Arc::default(),
            pending_revocation: Arc::default(),
            classic: None,
        }
    }
}

impl ConsumerGroupMember {
    /// Whether the member has reached the target of this epoch.
    pub fn has_reached(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// Whether the member uses the classic protocol.
    pub fn is_classic(&self) -> bool {
        self.classic.is_some()
    }

    /// Memory of the member's texts, without the names that it subscribes to.
    pub fn text_bytes(&self) -> usize {
        let optional = [&self.rack, &self.assignor];
        let optional = optional.into_iter().flatten().map(String::len).sum::<usize>();
        let instance = self.instance.as_ref().map_or(0, |instance| instance.len());
        let classic = self.classic.as_ref().map_or(0, |classic| classic.protocols.bytes());
        let client = self.client_id.len() + self.client_host.len();
        client + optional + instance + self.expression.len() + classic
    }

    /// Moves the member to an epoch; keeps the previous one, with which it may retry.
    pub fn set_epoch(&mut self, epoch: i32) {
        self.previous_epoch = self.epoch;
        self.epoch = epoch;
    }
}

impl MemberState {
    pub fn from_code(code: i8) -> MemberState {
        match code {
            0 => MemberState::Stable,
            1 => MemberState::UnrevokedPartitions,
            2 => MemberState::UnreleasedPartitions,
            _ => MemberState::Unknown,
        }
    }
}

impl OwnedPartitions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The epoch in which the member got this partition; `None` if it does not hold it.
    pub fn epoch_of(&self, topic: TopicId, partition: i32) -> Option<i32> {
        let partitions = self.0.get(&topic)?;
        let place = partitions.binary_search_by_key(&partition, |(known, _)| *known);
        place.ok().map(|place| partitions[place].1)
    }

    /// Adds partitions with the epochs in which the member got them.
    pub fn add(&mut self, topic: TopicId, partitions: impl IntoIterator<Item = (i32, i32)>) {
        let known = self.0.entry(topic).or_default();
        known.extend(partitions);
        known.sort_unstable();
        known.dedup_by_key(|(partition, _)| *partition);
        if known.is_empty() {
            self.0.remove(&topic);
        }
    }

    /// These partitions, all assigned in one epoch.
    pub fn since(epoch: i32, topics: impl IntoIterator<Item = (TopicId, Vec<i32>)>) -> Self {
        let mut held = OwnedPartitions::default();
        for (topic, partitions) in topics {
            held.add(topic, partitions.into_iter().map(|partition| (partition, epoch)));
        }
        held
    }

    pub fn contains(&self, topic: TopicId, partition: i32) -> bool {
        self.epoch_of(topic, partition).is_some()
    }

    /// The partitions of each topic, without epochs.
    pub fn by_topic(&self) -> impl Iterator<Item = (TopicId, Vec<i32>)> {
        self.0.iter().map(|(topic, held)| (*topic, held.iter().map(|(index, _)| *index).collect()))
    }

    /// Reads a record; `default` is the epoch of all partitions if the record has none.
    pub fn from_record(recorded: &[RecordedPartitions], default: i32) -> OwnedPartitions {
        let default = default.max(0);
        let mut held = OwnedPartitions::default();
        for topic in recorded {
            let id = TopicId(topic.topic_id);
            let partitions = topic.partitions.iter().copied();
            match topic.assignment_epochs.as_ref().filter(|all| all.len() == partitions.len()) {
                Some(epochs) => held.add(id, partitions.zip(epochs.iter().copied())),
                None => held.add(id, partitions.map(|partition| (partition, default))),
            }
        }
        held
    }

    pub fn to_record(&self) -> Vec<RecordedPartitions> {
        let topics = self.0.iter().map(|(topic, partitions)| RecordedPartitions {
            topic_id: topic.0,
            partitions: partitions.iter().map(|(partition, _)| *partition).collect(),
            assignment_epochs: Some(partitions.iter().map(|(_, since)| *since).collect()),
            ..Default::default()
        });
        topics.collect()
    }
}

impl ClassicMemberInfo {
    pub fn from_record(recorded: &ClassicMemberMetadata) -> ClassicMemberInfo {
        let protocols = recorded.supported_protocols.iter();
        let protocols = protocols.map(|each| (each.name.clone(), each.metadata.clone()));
        let session_timeout_ms = recorded.session_timeout_ms;
        ClassicMemberInfo { session_timeout_ms, protocols: Protocols(protocols.collect()) }
    }

    pub fn to_record(&self) -> ClassicMemberMetadata {
        let protocols = self.protocols.0.iter().map(|(name, metadata)| ClassicProtocol {
            name: name.clone(),
            metadata: metadata.clone(),
            ..Default::default()
        });
        ClassicMemberMetadata {
            session_timeout_ms: self.session_timeout_ms,
            supported_protocols: protocols.collect(),
            ..Default::default()
        }
    }
}
