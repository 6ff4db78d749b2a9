//! Membership by the consumer protocol (KIP-848): the answers to heartbeats say what to read.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::{ErrorCode, TopicId, Uuid, map_of};
use millrace_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use millrace_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;

use super::{
    ClassicOptions, GroupConsumer, GroupProtocol, JOIN_EPOCH, is_membership_error, wire_ms,
};
use crate::{ClientError, TopicPartition};

/// The epoch with which a member leaves.
const LEAVE_EPOCH: i32 = -1;
/// The epoch with which a static member leaves. Its partitions wait for its return.
const STATIC_LEAVE_EPOCH: i32 = -2;

impl GroupConsumer {
    pub(super) async fn heartbeat(&mut self, assignor: Option<String>) -> Result<(), ClientError> {
        let answer = match self.send_heartbeat(assignor).await {
            Ok(answer) => answer,
            Err(error) if is_membership_error(&error) => {
                // The member's session has expired, so it joins again without partitions.
                self.lose_membership();
                return Ok(());
            }
            Err(error)
                if self.options.may_fall_back
                    && self.epoch == JOIN_EPOCH
                    && is_unsupported(&error) =>
            {
                self.options.protocol = GroupProtocol::Classic(ClassicOptions::default());
                self.id.clear();
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let has_joined = self.epoch == JOIN_EPOCH;
        self.epoch = answer.member_epoch;
        let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        let interval = Duration::from_millis(interval);
        self.next_heartbeat_at = self.now() + interval;
        if let Some(assignment) = answer.assignment {
            let ids = assignment.topic_partitions.iter().map(|topic| TopicId(topic.topic_id));
            let names = self.topic_names(&Vec::from_iter(ids)).await?;
            let mut partitions = Vec::new();
            for topic in assignment.topic_partitions {
                let id = TopicId(topic.topic_id);
                let Some(name) = names.get(&id) else { continue };
                self.topic_ids.insert(name.clone(), id);
                partitions.extend(topic.partitions.into_iter().map(|index| (name.clone(), index)));
            }
            // A full heartbeat is answered with the full assignment, which mostly has not changed.
            if assignment_changed(&mut partitions, &self.assignment) || has_joined {
                self.take_assignment(partitions).await?;
                // The coordinator can reassign the revoked partitions only after the next
                // heartbeat.
                self.next_heartbeat_at = self.now();
            }
        }
        Ok(())
    }

    pub(super) async fn leave_consumer_group(&mut self) -> Result<(), ClientError> {
        if self.epoch > JOIN_EPOCH {
            let is_static = self.options.instance_id.is_some();
            self.epoch = if is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
            self.send_heartbeat(None).await?;
        }
        Ok(())
    }

    async fn send_heartbeat(
        &mut self,
        server_assignor: Option<String>,
    ) -> Result<ConsumerGroupHeartbeatResponse, ClientError> {
        let mut owned: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for (topic, index) in &self.assignment {
            owned.entry(self.topic_ids[topic].0).or_default().push(*index);
        }
        let owned = owned.into_iter().map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.options.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: wire_ms(self.options.rebalance_timeout),
            instance_id: self.options.instance_id.clone(),
            server_assignor,
            subscribed_topic_names: Some(self.options.topics.clone()),
            topic_partitions: Some(owned.collect()),
            ..Default::default()
        };
        // A final error is checked below, with the coordinator's message.
        let asked =
            self.cluster.call_coordinator(&request.group_id, &request, i16::MAX, |answer| {
                let checked = ClientError::check(answer.error_code, None);
                if checked.is_err_and(|error| error.is_retriable()) { answer.error_code } else { 0 }
            });
        let (_, mut answer) = asked.await?;
        ClientError::check(answer.error_code, answer.error_message.take())?;
        Ok(answer)
    }

    /// The names of the subscribed topics that exist. They are looked up if one of `ids` is not known.
    async fn topic_names(
        &mut self,
        ids: &[TopicId],
    ) -> Result<BTreeMap<TopicId, String>, ClientError> {
        let cluster = &self.cluster;
        let topics = &self.options.topics;
        let with_id = |name: &String| Some((cluster.cached_topic(name)?.id, name.clone()));
        let known = map_of(topics.iter().filter_map(with_id));
        if ids.iter().all(|id| known.contains_key(id)) {
            return Ok(known);
        }
        cluster.refresh(Some(&Vec::from_iter(topics.iter().map(String::as_str))), false).await?;
        Ok(topics.iter().filter_map(with_id).collect())
    }
}

/// Kafka 3.7 to 3.9 announce the API also where it is turned off.
fn is_unsupported(error: &ClientError) -> bool {
    matches!(error, ClientError::NoCommonVersion { .. })
        || error.code() == Some(ErrorCode::UnsupportedVersion)
}

/// Whether an assignment, which this sorts, differs from what is owned.
fn assignment_changed(assigned: &mut [TopicPartition], owned: &[TopicPartition]) -> bool {
    assigned.sort_unstable();
    assigned != owned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_in_another_order_is_no_other() {
        let partitions = |indexes: &[i32]| -> Vec<TopicPartition> {
            let indexes = indexes.iter();
            indexes.map(|index| ("topic".to_owned(), *index)).collect()
        };
        let owned = partitions(&[0, 2, 3]);
        assert!(!assignment_changed(&mut partitions(&[3, 0, 2]), &owned));
        assert!(assignment_changed(&mut partitions(&[0, 2]), &owned));
        assert!(assignment_changed(&mut partitions(&[0, 2, 4]), &owned));
        assert!(assignment_changed(&mut partitions(&[]), &owned));
        assert!(!assignment_changed(&mut partitions(&[]), &[]));
    }
}
