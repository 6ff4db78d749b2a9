//! The table itself: one line for each API that is served.

use millrace_protocol::api::ApiKey;

use super::{Api, Handler, ListenerKind, Listeners, decode, encode};

/// An API of the data path. Its requests wait concurrently on their connection.
macro_rules! pipelined {
    ($key:ident, $module:ident) => {{
        use super::$module::{VERSIONS, begin};
        let handler = Handler::Pipelined(begin);
        Api { key: ApiKey::$key, versions: VERSIONS, listeners: Listeners::Broker, handler }
    }};
}

/// An API that the receiving node answers.
macro_rules! serial {
    ($key:ident, $module:ident, $listeners:ident) => {{
        use super::$module::{VERSIONS, handle};
        let handler = Handler::Serial(|context, body| {
            Box::pin(async move {
                let request = decode(&body, context.api_version)?;
                encode(&handle(&context, request).await, context.api_version)
            })
        });
        Api { key: ApiKey::$key, versions: VERSIONS, listeners: Listeners::$listeners, handler }
    }};
}

/// An API that the active controller answers.
macro_rules! at_controller {
    ($key:ident, $module:ident) => {{
        use super::$module::{VERSIONS, handle, refuse};
        let handler = Handler::Controller {
            handle: |context, body| {
                Box::pin(async move {
                    let request = decode(&body, context.api_version)?;
                    let handled = handle(&context, &request).await;
                    let response = handled.unwrap_or_else(|why| refuse(&request, why));
                    encode(&response, context.api_version)
                })
            },
            refuse: |context, body, why| {
                encode(&refuse(&decode(body, context.api_version)?, why), context.api_version)
            },
        };
        Api { key: ApiKey::$key, versions: VERSIONS, listeners: Listeners::Both, handler }
    }};
}

/// Every API that is served, in the order of the keys.
pub static API_TABLE: &[Api] = &[
    pipelined!(Produce, produce),
    pipelined!(Fetch, fetch),
    serial!(ListOffsets, list_offsets, Broker),
    serial!(Metadata, metadata, Broker),
    serial!(OffsetCommit, offset_commit, Broker),
    serial!(OffsetFetch, offset_fetch, Broker),
    serial!(FindCoordinator, find_coordinator, Broker),
    serial!(JoinGroup, join_group, Broker),
    serial!(Heartbeat, heartbeat, Broker),
    serial!(LeaveGroup, leave_group, Broker),
    serial!(SyncGroup, sync_group, Broker),
    serial!(DescribeGroups, describe_groups, Broker),
    serial!(ListGroups, list_groups, Broker),
    serial!(ApiVersions, api_versions, Both),
    at_controller!(CreateTopics, create_topics),
    at_controller!(DeleteTopics, delete_topics),
    serial!(DeleteRecords, delete_records, Broker),
    serial!(InitProducerId, init_producer_id, Broker),
    serial!(OffsetForLeaderEpoch, offset_for_leader_epoch, Broker),
    serial!(DescribeAcls, describe_acls, Both),
    serial!(DescribeConfigs, describe_configs, Both),
    at_controller!(AlterConfigs, alter_configs),
    serial!(AlterReplicaLogDirs, alter_replica_log_dirs, Broker),
    serial!(DescribeLogDirs, describe_log_dirs, Broker),
    at_controller!(CreatePartitions, create_partitions),
    serial!(DeleteGroups, delete_groups, Broker),
    at_controller!(ElectLeaders, elect_leaders),
    at_controller!(IncrementalAlterConfigs, incremental_alter_configs),
    at_controller!(AlterPartitionReassignments, alter_partition_reassignments),
    serial!(ListPartitionReassignments, list_partition_reassignments, Both),
    serial!(OffsetDelete, offset_delete, Broker),
    serial!(DescribeQuorum, describe_quorum, Both),
    at_controller!(UpdateFeatures, update_features),
    serial!(DescribeCluster, describe_cluster, Both),
    serial!(DescribeProducers, describe_producers, Broker),
    serial!(ConsumerGroupHeartbeat, consumer_group_heartbeat, Broker),
    serial!(ConsumerGroupDescribe, consumer_group_describe, Broker),
    serial!(ListConfigResources, list_config_resources, Broker),
    serial!(DescribeTopicPartitions, describe_topic_partitions, Broker),
];

/// The APIs that a kind of listener serves.
pub fn apis_served_on(kind: ListenerKind) -> impl Iterator<Item = &'static Api> {
    API_TABLE.iter().filter(move |api| api.is_served_on(kind))
}

impl Api {
    /// Whether a kind of listener serves it.
    pub fn is_served_on(&self, kind: ListenerKind) -> bool {
        self.listeners == Listeners::Both || kind == ListenerKind::Broker
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_rise_and_versions_are_kafkas() {
        assert!(API_TABLE.windows(2).all(|pair| pair[0].key.code() < pair[1].key.code()));
        for api in API_TABLE {
            let stable = api.key.stable_versions().unwrap();
            assert_eq!(api.versions, stable, "{}", api.key.name());
        }
    }
}
