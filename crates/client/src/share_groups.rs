//! Share groups (KIP-932) as an operator sees them: their members and their start offsets.

use std::collections::BTreeMap;

use millrace_model::{ErrorCode, LeaderEpoch, Offset, map_of};
use millrace_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use millrace_protocol::messages::delete_share_group_offsets_request::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use millrace_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use millrace_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use millrace_protocol::messages::share_group_describe_response::DescribedGroup;

use crate::groups::{by_topic, group_missing_in_response};
use crate::{
    BrokerNode, ClientError, ClusterClient, GroupDescription, GroupKind, GroupMember,
    TopicPartition,
};

/// One share group in full.
#[derive(Clone, Debug, PartialEq)]
pub struct ShareGroup {
    /// The group's coordinator.
    pub coordinator: BrokerNode,
    /// The group as its coordinator describes it, with the operations that the client may do.
    pub described: DescribedGroup,
}

/// How far a share group has come in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareProgress {
    /// The first offset that is not finished.
    pub start: Offset,
    /// The epoch of the newest leader that has served the group.
    pub leader_epoch: LeaderEpoch,
    /// The records that are not finished (KIP-1226); `None` if the broker cannot tell.
    pub lag: Option<i64>,
}

impl ClusterClient {
    /// One share group in full.
    pub async fn describe_share_group(&self, group: &str) -> Result<ShareGroup, ClientError> {
        let request = ShareGroupDescribeRequest {
            group_ids: vec![group.to_owned()],
            include_authorized_operations: true,
            ..Default::default()
        };
        let asked = self.call_coordinator(group, &request, i16::MAX, |answer| {
            answer.groups.first().map_or(0, |group| if_retriable(group.error_code))
        });
        let (coordinator, answer) = asked.await?;
        let described = answer.groups.into_iter().next().ok_or_else(group_missing_in_response)?;
        ClientError::check(described.error_code, described.error_message.clone())?;
        Ok(ShareGroup { coordinator, described })
    }

    /// The progress of a share group in each partition where it has a start offset. An unknown group
    /// has none.
    pub async fn share_progress(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, ShareProgress>, ClientError> {
        let mut progress = self.share_partitions(group).await?;
        progress.retain(|_, found| found.start >= Offset::ZERO);
        Ok(progress)
    }

    /// Like [`ClusterClient::share_progress`], with the partitions whose start offset is -1. Kafka
    /// shows that until the group has acknowledged a record of the partition.
    pub async fn share_partitions(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, ShareProgress>, ClientError> {
        let groups = vec![DescribeShareGroupOffsetsRequestGroup::new(group.to_owned(), None)];
        let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        let asked = self.call_coordinator(group, &request, i16::MAX, |answer| {
            let Some(group) = answer.groups.first() else { return 0 };
            let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
            let mut codes = partitions.map(|partition| partition.error_code);
            codes.find(|code| *code != 0).unwrap_or(group.error_code)
        });
        let (_, answer) = asked.await?;
        let mut progress = BTreeMap::new();
        for topic in answer.groups.into_iter().flat_map(|group| group.topics) {
            for found in &topic.partitions {
                let start = Offset(found.start_offset);
                let leader_epoch = LeaderEpoch(found.leader_epoch);
                let lag = (found.lag >= 0).then_some(found.lag);
                let partition = (topic.topic_name.clone(), found.partition_index);
                progress.insert(partition, ShareProgress { start, leader_epoch, lag });
            }
        }
        Ok(progress)
    }

    /// Has a share group without members begin anew at these offsets. A missing group is created.
    pub async fn alter_share_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), ClientError> {
        let partitions = offsets.iter().map(|((topic, index), offset)| {
            (topic.as_str(), AlterShareGroupOffsetsRequestPartition::new(*index, offset.get()))
        });
        let topics = by_topic(partitions).into_iter().map(|(name, partitions)| {
            AlterShareGroupOffsetsRequestTopic::new(name.to_owned(), partitions)
        });
        let request = AlterShareGroupOffsetsRequest {
            group_id: group.to_owned(),
            topics: topics.collect(),
            ..Default::default()
        };
        let asked = self.call_coordinator(group, &request, i16::MAX, |answer| {
            let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
            let mut codes = partitions.map(|partition| partition.error_code);
            codes.find(|code| *code != 0).unwrap_or_else(|| if_retriable(answer.error_code))
        });
        let (_, answer) = asked.await?;
        ClientError::check(answer.error_code, answer.error_message)
    }

    /// Deletes a share group's state of whole topics; the outcome of each topic.
    ///
    /// # Errors
    /// If the group refuses as a whole.
    pub async fn delete_share_offsets(
        &self,
        group: &str,
        topics: &[String],
    ) -> Result<BTreeMap<String, Result<(), ClientError>>, ClientError> {
        let request = DeleteShareGroupOffsetsRequest {
            group_id: group.to_owned(),
            topics: topics.iter().cloned().map(DeleteShareGroupOffsetsRequestTopic::new).collect(),
            ..Default::default()
        };
        let asked = self
            .call_coordinator(group, &request, i16::MAX, |answer| if_retriable(answer.error_code));
        let (_, answer) = asked.await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let outcomes = answer.responses.into_iter().map(|topic| {
            (topic.topic_name, ClientError::check(topic.error_code, topic.error_message))
        });
        Ok(outcomes.collect())
    }
}

impl ShareGroup {
    /// The group in the terms of all kinds of groups. Several members may have one partition.
    pub fn summary(&self) -> GroupDescription {
        let group = &self.described;
        let members = group.members.iter().map(|member| {
            let topics = member.assignment.topic_partitions.iter();
            let topics = topics.map(|topic| (topic.topic_name.clone(), topic.partitions.clone()));
            let assignment = map_of(topics);
            GroupMember {
                id: member.member_id.clone(),
                host: member.client_host.clone(),
                client_id: member.client_id.clone(),
                target_assignment: Some((member.member_epoch, assignment.clone())),
                assignment,
                ..GroupMember::default()
            }
        });
        GroupDescription {
            id: group.group_id.clone(),
            kind: GroupKind::Share,
            state: group.group_state.clone(),
            coordinator: self.coordinator.clone(),
            assignor: group.assignor_name.clone(),
            epochs: Some((group.group_epoch, group.assignment_epoch)),
            members: members.collect(),
        }
    }
}

/// The code if another attempt may succeed, else 0. The caller then checks a final error together
/// with the coordinator's message.
pub(crate) fn if_retriable(code: i16) -> i16 {
    let error = ErrorCode::from_code(code).map(ClientError::of);
    if error.is_some_and(|error| error.is_retriable()) { code } else { 0 }
}
