//! Groups as an operator sees them: their members and their committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_model::topic_names::GROUP_OFFSETS;
use millrace_model::{ErrorCode, LeaderEpoch, Offset, map_of};
use millrace_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millrace_protocol::messages::consumer_group_describe_response as described;
use millrace_protocol::messages::consumer_protocol_assignment::ConsumerProtocolAssignment;
use millrace_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use millrace_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use millrace_protocol::messages::describe_groups_response::DescribedGroup;
use millrace_protocol::messages::list_groups_request::ListGroupsRequest;
use millrace_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use millrace_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use millrace_protocol::report::Omissions;
use millrace_protocol::{Decode, Message, Reader};

use crate::{BrokerNode, ClientError, ClusterClient};

/// The newest version of OffsetCommit and OffsetFetch that names topics.
const MAX_VERSION_WITH_TOPIC_NAMES: i16 = 9;

/// A topic and the number of a partition.
pub type TopicPartition = (String, i32);

/// One group, in short.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// The group's id.
    pub id: String,
    /// `consumer` for consumers; empty for a group that only has offsets.
    pub protocol_type: String,
    /// The group's state, in Kafka's words.
    pub state: String,
    /// `classic`, `consumer`, ...
    pub kind: String,
}

/// Kafka's types of groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupKind {
    /// Members join and sync, and one of them assigns.
    Classic,
    /// The consumer protocol (KIP-848).
    Consumer,
    /// The streams protocol (KIP-1071).
    Streams,
    /// A queue (KIP-932).
    Share,
}

impl GroupKind {
    /// The type's name in ListGroups.
    pub fn name(self) -> &'static str {
        ["classic", "consumer", "streams", "share"][self as usize]
    }
}

impl GroupListing {
    /// Whether the group is a share group, which has start offsets in place of committed ones.
    pub fn is_share(&self) -> bool {
        self.kind.eq_ignore_ascii_case(GroupKind::Share.name())
    }
}

/// One group in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group's id.
    pub id: String,
    /// The protocol of the group.
    pub kind: GroupKind,
    /// The group's state, in Kafka's words.
    pub state: String,
    /// The group's coordinator.
    pub coordinator: BrokerNode,
    /// The assignor; empty for a group without members.
    pub assignor: String,
    /// The epoch of the group, and that of its target; only by the consumer protocol.
    pub epochs: Option<(i32, i32)>,
    /// The group's members.
    pub members: Vec<GroupMember>,
}

/// One member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMember {
    /// The member's id.
    pub id: String,
    /// The member's instance id; empty where it has none.
    pub instance: String,
    /// The host from which the member connects.
    pub host: String,
    /// The client id it gave.
    pub client_id: String,
    /// Whether the member uses the classic protocol, also in a group of the consumer protocol.
    pub is_classic: bool,
    /// What the member owns, by topic.
    pub assignment: BTreeMap<String, Vec<i32>>,
    /// The member's epoch and its target assignment; only in the consumer protocol.
    pub target_assignment: Option<(i32, BTreeMap<String, Vec<i32>>)>,
}

/// A committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next record to be read.
    pub offset: Offset,
    /// The leader epoch of the record before `offset`.
    pub leader_epoch: LeaderEpoch,
}

/// The texts that are stored with committed offsets. The protocol calls them metadata.
pub type OffsetNotes = BTreeMap<TopicPartition, String>;

/// The member in whose name offsets are committed.
pub(crate) struct Committer<'a> {
    pub member: &'a str,
    pub instance: Option<&'a str>,
    pub epoch: i32,
}

/// What a commit does about topics that the coordinator does not know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownTopics {
    /// It is repeated until the request timeout, since a topic may be new.
    Awaited,
    /// It succeeds for the other topics.
    PassedOver,
}

impl ClusterClient {
    /// All groups in the order of their ids; of these states and types only, where some are given.
    pub async fn list_groups(
        &self,
        states: &[String],
        types: &[String],
    ) -> Result<Vec<GroupListing>, ClientError> {
        self.refresh(Some(&[]), false).await?;
        let request = ListGroupsRequest {
            states_filter: states.to_vec(),
            types_filter: types.to_vec(),
            unknown_tagged_fields: Omissions::question(),
        };
        let mut groups = BTreeMap::new();
        for node in self.nodes() {
            let connection = self.connect(&node).await?;
            let answer = connection.call(&request, self.request_timeout()).await?;
            ClientError::check(answer.error_code, None)?;
            ClientError::check_list(&answer.unknown_tagged_fields, "groups")?;
            for group in answer.groups {
                let listing = GroupListing {
                    id: group.group_id.clone(),
                    protocol_type: group.protocol_type,
                    state: group.group_state,
                    kind: group.group_type,
                };
                groups.insert(group.group_id, listing);
            }
        }
        Ok(groups.into_values().collect())
    }

    /// All groups. No broker lists a group whose coordinator is absent or moving, so that is an error.
    pub async fn list_every_group(&self) -> Result<Vec<GroupListing>, ClientError> {
        let coordinators = || async {
            let answer = self.refresh(Some(&[GROUP_OFFSETS]), false).await?;
            let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
            let leaders =
                partitions.map(|partition| (partition.partition_index, partition.leader_id));
            Ok::<_, ClientError>(map_of(leaders))
        };
        let before = coordinators().await?;
        let listed = self.list_groups(&[], &[]).await?;
        if before.values().any(|leader| *leader < 0) || before != coordinators().await? {
            let message = Some(format!("a partition of {GROUP_OFFSETS} has no leader"));
            return Err(ClientError::Broker { code: ErrorCode::LeaderNotAvailable, message });
        }
        Ok(listed)
    }

    /// One group in full, of the consumer protocol or the classic one.
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![group.to_owned()],
            ..Default::default()
        };
        let code = |answer: &described::ConsumerGroupDescribeResponse| {
            answer.groups.first().map_or(0, |group| group.error_code)
        };
        match self.call_coordinator(group, &request, i16::MAX, code).await {
            Ok((node, answer)) => {
                let found = answer.groups.into_iter().next();
                return found
                    .map(|found| consumer_group_description(found, node))
                    .ok_or_else(group_missing_in_response);
            }
            Err(ClientError::NoCommonVersion { .. }) => {}
            Err(error) => match error.code() {
                Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion) => {}
                _ => return Err(error),
            },
        }
        self.describe_classic_group(group).await
    }

    async fn describe_classic_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let request =
            DescribeGroupsRequest { groups: vec![group.to_owned()], ..Default::default() };
        // A group that is not there has a message of its own, so its code is looked at below.
        let retriable = |code: i16| match ErrorCode::from_code(code) {
            Some(ErrorCode::GroupIdNotFound) => 0,
            _ => code,
        };
        let asked = self.call_coordinator(group, &request, i16::MAX, |answer| {
            answer.groups.first().map_or(0, |group| retriable(group.error_code))
        });
        let (node, answer) = asked.await?;
        let found = answer.groups.into_iter().next().ok_or_else(group_missing_in_response)?;
        ClientError::check(found.error_code, found.error_message.clone())?;
        Ok(classic_group_description(found, node))
    }

    /// Everything a group has committed.
    pub async fn committed_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        self.fetch_offsets(group, &[]).await
    }

    /// The offsets of the partitions `stable`, once no open transaction changes them (KIP-447). If
    /// none are named, all offsets as they are now.
    pub(crate) async fn fetch_offsets(
        &self,
        group: &str,
        stable: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        Ok(self.fetch_noted_offsets(group, stable).await?.0)
    }

    /// The committed offsets with their notes: of the partitions `stable`, or of all if none are named.
    pub async fn fetch_noted_offsets(
        &self,
        group: &str,
        stable: &[TopicPartition],
    ) -> Result<(BTreeMap<TopicPartition, CommittedOffset>, OffsetNotes), ClientError> {
        let named = stable.chunk_by(|left, right| left.0 == right.0).map(|of_topic| {
            OffsetFetchRequestTopics {
                name: of_topic[0].0.clone(),
                partition_indexes: of_topic.iter().map(|(_, index)| *index).collect(),
                ..Default::default()
            }
        });
        let request = OffsetFetchRequest {
            require_stable: !stable.is_empty(),
            groups: vec![OffsetFetchRequestGroup {
                group_id: group.to_owned(),
                topics: (!stable.is_empty()).then(|| named.collect()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let asked =
            self.call_coordinator(group, &request, MAX_VERSION_WITH_TOPIC_NAMES, |answer| {
                let Some(group) = answer.groups.first() else { return 0 };
                let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
                let mut codes = partitions.map(|partition| partition.error_code);
                codes
                    .find(|code| *code == ErrorCode::UnstableOffsetCommit.code())
                    .unwrap_or(group.error_code)
            });
        let (_, answer) = asked.await?;
        let topics = answer.groups.into_iter().flat_map(|group| group.topics);
        let mut notes = OffsetNotes::new();
        let mut offsets = BTreeMap::new();
        for topic in topics {
            for partition in topic.partitions {
                ClientError::check(partition.error_code, None)?;
                if partition.committed_offset >= 0 {
                    let committed = CommittedOffset {
                        offset: Offset(partition.committed_offset),
                        leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                    };
                    let place = (topic.name.clone(), partition.partition_index);
                    let note = partition.metadata.filter(|note| !note.is_empty());
                    notes.extend(note.map(|note| (place.clone(), note)));
                    offsets.insert(place, committed);
                }
            }
        }
        Ok((offsets, notes))
    }

    /// Commits offsets on behalf of a group without members.
    pub async fn commit_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), ClientError> {
        self.commit_noted_offsets(group, offsets, &OffsetNotes::new()).await
    }

    /// Like [`ClusterClient::commit_offsets`], and stores a note with some of the offsets.
    pub async fn commit_noted_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
        notes: &OffsetNotes,
    ) -> Result<(), ClientError> {
        let leader_epoch = LeaderEpoch::NONE;
        let by_topic = by_topic(offsets.iter().map(|((topic, index), offset)| {
            let offset = *offset;
            let at = CommittedOffset { offset, leader_epoch };
            (topic.as_str(), (*index, at))
        }));
        let outsider = Committer { member: "", instance: None, epoch: -1 };
        self.commit_member_offsets(group, outsider, by_topic, notes, UnknownTopics::Awaited)
            .await
            .map(drop)
    }

    /// Commits offsets as a member in an epoch. Returns the topics that were passed over.
    pub(crate) async fn commit_member_offsets(
        &self,
        group: &str,
        committer: Committer<'_>,
        offsets: BTreeMap<&str, Vec<(i32, CommittedOffset)>>,
        notes: &OffsetNotes,
        unknown: UnknownTopics,
    ) -> Result<BTreeSet<String>, ClientError> {
        let Committer { member, instance, epoch } = committer;
        let topics = offsets.into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
            name: name.to_owned(),
            partitions: partitions
                .into_iter()
                .map(|(index, at)| OffsetCommitRequestPartition {
                    partition_index: index,
                    committed_offset: at.offset.get(),
                    committed_leader_epoch: at.leader_epoch.get(),
                    committed_metadata: Some(
                        notes.get(&(name.to_owned(), index)).cloned().unwrap_or_default(),
                    ),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        });
        let request = OffsetCommitRequest {
            group_id: group.to_owned(),
            member_id: member.to_owned(),
            group_instance_id: instance.map(str::to_owned),
            generation_id_or_member_epoch: epoch,
            topics: topics.collect(),
            ..Default::default()
        };
        let is_passed_over = |code: i16| {
            unknown == UnknownTopics::PassedOver
                && code == ErrorCode::UnknownTopicOrPartition.code()
        };
        let asked =
            self.call_coordinator(group, &request, MAX_VERSION_WITH_TOPIC_NAMES, |answer| {
                let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
                let mut failed = partitions.map(|partition| partition.error_code);
                failed.find(|code| *code != 0 && !is_passed_over(*code)).unwrap_or(0)
            });
        let (_, answer) = asked.await?;
        let topics = answer.topics.into_iter();
        let passed_over =
            topics.filter(|topic| topic.partitions.iter().any(|one| one.error_code != 0));
        Ok(passed_over.map(|topic| topic.name).collect())
    }

    /// Deletes a group without members.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        let request =
            DeleteGroupsRequest { groups_names: vec![group.to_owned()], ..Default::default() };
        let asked = self.call_coordinator(group, &request, i16::MAX, |answer| {
            answer.results.first().map_or(0, |result| result.error_code)
        });
        asked.await.map(|_| ())
    }

    /// Deletes committed offsets; the outcome of each partition.
    ///
    /// # Errors
    /// If the group refuses as a whole.
    pub async fn delete_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Result<(), ClientError>>, ClientError> {
        let by_topic = by_topic(partitions.iter().map(|(topic, index)| (topic.as_str(), *index)));
        let topics = by_topic.into_iter().map(|(name, indexes)| OffsetDeleteRequestTopic {
            name: name.to_owned(),
            partitions: indexes
                .into_iter()
                .map(|partition_index| OffsetDeleteRequestPartition { partition_index })
                .collect(),
        });
        let request = OffsetDeleteRequest { group_id: group.to_owned(), topics: topics.collect() };
        let asked = self.call_coordinator(group, &request, i16::MAX, |answer| answer.error_code);
        let (_, answer) = asked.await?;
        let mut outcomes = BTreeMap::new();
        for topic in answer.topics {
            for partition in topic.partitions {
                let outcome = ClientError::check(partition.error_code, None);
                outcomes.insert((topic.name.clone(), partition.partition_index), outcome);
            }
        }
        Ok(outcomes)
    }
}

pub(crate) fn by_topic<'a, T>(
    items: impl Iterator<Item = (&'a str, T)>,
) -> BTreeMap<&'a str, Vec<T>> {
    let mut by_topic: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for (topic, item) in items {
        by_topic.entry(topic).or_default().push(item);
    }
    by_topic
}

pub(crate) fn group_missing_in_response() -> ClientError {
    ClientError::Codec("the response names no group".to_owned())
}

fn consumer_group_description(
    group: described::DescribedGroup,
    coordinator: BrokerNode,
) -> GroupDescription {
    let owned = |assignment: described::Assignment| -> BTreeMap<String, Vec<i32>> {
        let topics = assignment.topic_partitions.into_iter();
        topics.map(|topic| (topic.topic_name, topic.partitions)).collect()
    };
    let members = group.members.into_iter().map(|member| GroupMember {
        id: member.member_id,
        instance: member.instance_id.unwrap_or_default(),
        host: member.client_host,
        client_id: member.client_id,
        is_classic: member.member_type == 0,
        assignment: owned(member.assignment),
        target_assignment: Some((member.member_epoch, owned(member.target_assignment))),
    });
    GroupDescription {
        id: group.group_id,
        kind: GroupKind::Consumer,
        state: group.group_state,
        coordinator,
        assignor: group.assignor_name,
        epochs: Some((group.group_epoch, group.assignment_epoch)),
        members: members.collect(),
    }
}

fn classic_group_description(group: DescribedGroup, coordinator: BrokerNode) -> GroupDescription {
    let members = group.members.into_iter().map(|member| GroupMember {
        id: member.member_id,
        instance: member.group_instance_id.unwrap_or_default(),
        host: member.client_host,
        client_id: member.client_id,
        is_classic: true,
        assignment: classic_member_assignment(&member.member_assignment),
        target_assignment: None,
    });
    GroupDescription {
        id: group.group_id,
        kind: GroupKind::Classic,
        state: group.group_state,
        coordinator,
        assignor: group.protocol_data,
        epochs: None,
        members: members.collect(),
    }
}

/// The partitions that the leader of a classic group gave to a member. Empty if the assignment
/// cannot be read, since other programs than consumers use the protocol with formats of their own.
fn classic_member_assignment(assignment: &Bytes) -> BTreeMap<String, Vec<i32>> {
    let mut reader = Reader::new(assignment);
    let Ok(version) = reader.i16() else {
        return BTreeMap::new();
    };
    let newest = ConsumerProtocolAssignment::VERSIONS.1;
    match ConsumerProtocolAssignment::decode(&mut reader, version.min(newest)) {
        Ok(read) => {
            let topics = read.assigned_partitions.into_iter();
            topics.map(|topic| (topic.topic, topic.partitions)).collect()
        }
        Err(_) => BTreeMap::new(),
    }
}
