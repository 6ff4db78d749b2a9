//! Streams groups (KIP-1071): their topologies, members and tasks.

use std::collections::BTreeMap;

use millrace_model::{ErrorCode, map_of};
use millrace_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use millrace_protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Subtopology,
};

use crate::{BrokerNode, ClientError, ClusterClient, GroupDescription, GroupKind, GroupMember};

/// One streams group in full.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsGroup {
    /// The group's coordinator.
    pub coordinator: BrokerNode,
    /// The group as its coordinator describes it, with the operations that the client may do.
    pub described: DescribedGroup,
}

impl ClusterClient {
    /// One streams group in full; `with_description` asks for the processors of its topology.
    pub async fn describe_streams_group(
        &self,
        group: &str,
        with_description: bool,
    ) -> Result<StreamsGroup, ClientError> {
        let request = StreamsGroupDescribeRequest {
            group_ids: vec![group.to_owned()],
            include_authorized_operations: true,
            include_topology_description: with_description,
            ..Default::default()
        };
        // An error that has a message of its own is looked at below.
        let asked = self.call_coordinator(group, &request, i16::MAX, |answer| {
            let plain = answer.groups.first().filter(|group| group.error_message.is_none());
            plain.map_or(0, |group| group.error_code)
        });
        let (coordinator, answer) = asked.await?;
        let missing = || ClientError::Codec("the response names no group".to_owned());
        let described = answer.groups.into_iter().next().ok_or_else(missing)?;
        ClientError::check(described.error_code, described.error_message.clone())?;
        Ok(StreamsGroup { coordinator, described })
    }

    /// One group of any type. The members of a streams group own the partitions of their active tasks.
    pub async fn describe_any_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let not_found = match self.describe_group(group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => error,
            described => return described,
        };
        match self.describe_streams_group(group, false).await {
            Err(error) if is_of_other_kind(&error) => {}
            described => return Ok(described?.as_consumers()),
        }
        match self.describe_share_group(group).await {
            Err(error) if is_of_other_kind(&error) => Err(not_found),
            described => Ok(described?.summary()),
        }
    }
}

fn is_of_other_kind(error: &ClientError) -> bool {
    matches!(error, ClientError::NoCommonVersion { .. })
        || matches!(error.code(), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}

impl StreamsGroup {
    /// The subtopologies of the group's topology.
    pub fn subtopologies(&self) -> impl Iterator<Item = &Subtopology> {
        self.described.topology.iter().flat_map(|topology| &topology.subtopologies).flatten()
    }

    /// The partitions that the active tasks of an assignment read, by topic. A topic may have fewer
    /// partitions than its subtopology has tasks.
    pub fn partitions_of(&self, assignment: &Assignment) -> BTreeMap<String, Vec<i32>> {
        let active = assignment.active_tasks.iter();
        let active = map_of(active.map(|ids| (&ids.subtopology_id, &ids.partitions)));
        let mut partitions = BTreeMap::new();
        for each in self.subtopologies() {
            let Some(&indexes) = active.get(&each.subtopology_id) else { continue };
            let repartitioned = each.repartition_source_topics.iter().map(|topic| &topic.name);
            let inputs = each.source_topics.iter().chain(repartitioned);
            partitions.extend(inputs.map(|topic| (topic.clone(), indexes.clone())));
        }
        partitions
    }

    fn as_consumers(&self) -> GroupDescription {
        let group = &self.described;
        let members = group.members.iter().map(|member| GroupMember {
            id: member.member_id.clone(),
            instance: member.instance_id.clone().unwrap_or_default(),
            host: member.client_host.clone(),
            client_id: member.client_id.clone(),
            is_classic: member.is_classic,
            assignment: self.partitions_of(&member.assignment),
            target_assignment: Some((
                member.member_epoch,
                self.partitions_of(&member.target_assignment),
            )),
        });
        GroupDescription {
            id: group.group_id.clone(),
            kind: GroupKind::Streams,
            state: group.group_state.clone(),
            coordinator: self.coordinator.clone(),
            assignor: group.assignor_name.clone().unwrap_or_default(),
            epochs: Some((group.group_epoch, group.assignment_epoch)),
            members: members.collect(),
        }
    }
}
