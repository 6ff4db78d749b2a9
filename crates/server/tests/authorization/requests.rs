//! One request of each API in each version, and the variants that need other rights.

use millrace_model::{ProducerEpoch, ProducerId, Sequence, Timestamp, Uuid};
use millrace_protocol::batch::{BatchBuilder, BatchOptions};
use millrace_protocol::messages::fetch_request::ReplicaState;
use millrace_protocol::messages::streams_group_heartbeat_request::{
    Subtopology, TopicInfo, Topology,
};

use super::bench::creation;
use super::call::Call;

pub const TOPIC: &str = "topic-a";
pub const GROUP: &str = "group-a";
pub const CONSUMERS: &str = "group-consumers";
const STREAMS: &str = "group-streams";
/// A transactional id that has an open transaction, and one that has none.
pub const OPEN_ID: &str = "id-open";
const ID: &str = "id-a";

/// A share group with a member, and one without.
const WORKERS: &str = "group-workers";
const IDLE: &str = "group-idle";

const ERASURE: Uuid = Uuid([7; 16]);
const TIMEOUT: i32 = 10_000;
const ANY: i8 = 1;

/// The request of this API and variant in version `v`. `id` is that of [`TOPIC`].
pub fn request(api: &str, variant: &str, v: i16, id: Uuid) -> Call {
    let subjects = [
        of_records,
        of_topics,
        of_groups,
        of_streams,
        of_queues,
        of_transactions,
        of_security,
        of_cluster,
    ];
    let found = subjects.iter().find_map(|subject| subject((api, variant), v, id));
    found.unwrap_or_else(|| panic!("there is no request for {api} {variant}"))
}

pub fn batch(transactional: bool) -> Vec<u8> {
    let mut batch = BatchBuilder::new(BatchOptions { transactional, ..BatchOptions::default() });
    if transactional {
        batch.number(ProducerId(9_999), ProducerEpoch(0), Sequence(0));
    }
    batch.push(Timestamp(1), None, Some(b"value"), &[]);
    batch.build().unwrap().to_vec()
}

fn of_records(name: (&str, &str), v: i16, id: Uuid) -> Option<Call> {
    Some(match name {
        ("Produce", variant) => {
            let transactional_id = (variant == "transactional").then_some(ID);
            let records = batch(transactional_id.is_some());
            call!(Produce v; transactional_id: transactional_id, acks: -1, timeout_ms: TIMEOUT,
                topic_data[name: TOPIC, topic_id: id, partition_data[records: Some(&records)]])
        }
        ("Fetch", variant) => {
            let replica = if variant == "follower" { 2 } else { -1 };
            let (old, new) = if v < 15 { (replica, -1) } else { (-1, replica) };
            call!(Fetch v; replica_id: old, replica_state: ReplicaState::new(new, -1),
                topics[topic: TOPIC, topic_id: id, partitions[partition_max_bytes: 100]])
        }
        ("ListOffsets", "") => {
            call!(ListOffsets v; replica_id: -1, topics[name = TOPIC, partitions[timestamp: -1]])
        }
        ("DeleteRecords", "") => {
            call!(DeleteRecords v; timeout_ms: TIMEOUT, topics[name = TOPIC, partitions[]])
        }
        ("OffsetForLeaderEpoch", "") => {
            call!(OffsetForLeaderEpoch v; topics[topic = TOPIC, partitions[]])
        }
        ("LookUpKey", "") => call!(LookUpKey v; topic = TOPIC, partitions[]),
        ("DescribeProducers", "") => {
            call!(DescribeProducers v; topics[name = TOPIC, partition_indexes[]])
        }
        _ => return None,
    })
}

fn of_topics(name: (&str, &str), v: i16, id: Uuid) -> Option<Call> {
    let (kind, resource) = match name.1 {
        "broker" => (4, "1"),
        "metrics" => (16, "subscription"),
        "group" => (32, GROUP),
        _ => (2, TOPIC),
    };
    Some(match name {
        ("Metadata", "") => call!(Metadata v; topics[name = TOPIC]),
        ("Metadata", "by-id") => call!(Metadata v; topics[name: None, topic_id: id]),
        ("Metadata", "all") => call!(Metadata v; topics: (v == 0).then(Vec::new)),
        ("Metadata", "bits") => call!(Metadata v; include_cluster_authorized_operations: true),
        ("Metadata", "new") => call!(Metadata v; topics[name = &format!("topic-new-{v}")]),
        ("DescribeTopicPartitions", "") => call!(DescribeTopicPartitions v; topics[name = TOPIC]),
        ("DescribeTopicPartitions", "all") => call!(DescribeTopicPartitions v;),
        ("CreateTopics", "") => call!(CreateTopics v; validate_only: true,
            topics[name = "topic-new", num_partitions: 1, replication_factor: 1]),
        ("DeleteTopics", topic) if v < 6 => {
            call!(DeleteTopics v; timeout_ms: TIMEOUT, topic_names = topic)
        }
        ("DeleteTopics", topic) => call!(DeleteTopics v; timeout_ms: TIMEOUT, topics[name = topic]),
        ("CreatePartitions", "") => call!(CreatePartitions v; timeout_ms: TIMEOUT,
            topics[name = TOPIC, count: 2, assignments: None]),
        ("DescribeConfigs", _) => call!(DescribeConfigs v;
            resources[resource_type: kind, resource_name = resource, configuration_keys = "x"]),
        ("AlterConfigs", _) => {
            call!(AlterConfigs v; resources[resource_type: kind, resource_name = resource])
        }
        ("IncrementalAlterConfigs", _) => call!(IncrementalAlterConfigs v;
            resources[resource_type: kind, resource_name = resource]),
        _ => return None,
    })
}

fn of_groups(name: (&str, &str), v: i16, id: Uuid) -> Option<Call> {
    Some(match name {
        ("OffsetCommit", "") => call!(OffsetCommit v; group_id = GROUP,
            topics[name = TOPIC, topic_id: id, partitions[]]),
        ("OffsetFetch", "") if v < 8 => {
            call!(OffsetFetch v; group_id = GROUP, topics[name = TOPIC, partition_indexes[]])
        }
        ("OffsetFetch", "") => call!(OffsetFetch v;
            groups[group_id = GROUP, topics[name = TOPIC, topic_id: id, partition_indexes[]]]),
        ("OffsetFetch", "all") if v < 8 => call!(OffsetFetch v; group_id = GROUP, topics: None),
        ("OffsetFetch", "all") => call!(OffsetFetch v; groups[group_id = GROUP, topics: None]),
        ("OffsetDelete", "") => {
            call!(OffsetDelete v; group_id = GROUP, topics[name = TOPIC, partitions[]])
        }
        ("FindCoordinator", variant) => {
            let (kind, key) = match variant {
                "transactional" => (1, ID.to_owned()),
                "share" => (2, format!("{GROUP}:{id}:0")),
                _ => (0, GROUP.to_owned()),
            };
            match v {
                ..4 => call!(FindCoordinator v; key_type: kind, key: key),
                _ => call!(FindCoordinator v; key_type: kind, coordinator_keys = &key),
            }
        }
        ("JoinGroup", "") => call!(JoinGroup v; group_id = GROUP, member_id = "unknown"),
        ("Heartbeat", "") => call!(Heartbeat v; group_id = GROUP),
        ("LeaveGroup", "") => call!(LeaveGroup v; group_id = GROUP),
        ("SyncGroup", "") => call!(SyncGroup v; group_id = GROUP),
        ("DescribeGroups", "") => call!(DescribeGroups v; groups = GROUP),
        ("ListGroups", "") => call!(ListGroups v;),
        ("DeleteGroups", "") => call!(DeleteGroups v; groups_names = GROUP),
        ("ConsumerGroupHeartbeat", "") => call!(ConsumerGroupHeartbeat v; group_id = CONSUMERS,
            member_id = "m", rebalance_timeout_ms: TIMEOUT, subscribed_topic_names = TOPIC,
            topic_partitions: Some(Vec::new())),
        ("ConsumerGroupDescribe", "") => call!(ConsumerGroupDescribe v; group_ids = CONSUMERS),
        _ => return None,
    })
}

fn of_streams(name: (&str, &str), v: i16, _: Uuid) -> Option<Call> {
    Some(match name {
        ("StreamsGroupHeartbeat", variant) => {
            let group = format!("{STREAMS}{variant}");
            let mut reader =
                Subtopology { source_topics: vec![TOPIC.into()], ..Default::default() };
            if !variant.is_empty() {
                let changelog =
                    TopicInfo { name: format!("topic-{variant}"), ..Default::default() };
                reader.state_changelog_topics.push(changelog);
            }
            call!(StreamsGroupHeartbeat v; group_id: group, member_id = "m",
                rebalance_timeout_ms: TIMEOUT, topology: Some(Topology::new(0, vec![reader])),
                active_tasks: Some(Vec::new()), standby_tasks: Some(Vec::new()),
                warmup_tasks: Some(Vec::new()))
        }
        ("StreamsGroupDescribe", "") => call!(StreamsGroupDescribe v; group_ids = STREAMS),
        ("StreamsGroupTopologyDescriptionUpdate", "") => {
            call!(StreamsGroupTopologyDescriptionUpdate v; group_id = STREAMS, member_id = "m")
        }
        _ => return None,
    })
}

fn of_transactions(name: (&str, &str), v: i16, id: Uuid) -> Option<Call> {
    Some(match name {
        ("InitProducerId", "") => call!(InitProducerId v; transactional_id: None),
        ("InitProducerId", "transactional") => {
            call!(InitProducerId v; transactional_id = ID, transaction_timeout_ms: TIMEOUT)
        }
        ("AddPartitionsToTxn", "") if v < 4 => call!(AddPartitionsToTxn v;
            v3_and_below_transactional_id = ID, v3_and_below_topics[name = TOPIC, partitions[]]),
        ("AddPartitionsToTxn", "") => call!(AddPartitionsToTxn v;
            transactions[transactional_id = ID, topics[name = TOPIC, partitions[]]]),
        ("AddOffsetsToTxn", "") => {
            call!(AddOffsetsToTxn v; transactional_id = ID, group_id = GROUP)
        }
        ("EndTxn", "") => call!(EndTxn v; transactional_id = ID),
        ("WriteTxnMarkers", "") => call!(WriteTxnMarkers v;
            markers[producer_id: 9_999, topics[name = TOPIC, partition_indexes[]]]),
        ("TxnOffsetCommit", "") => {
            call!(TxnOffsetCommit v; transactional_id = ID, group_id = GROUP,
            topics[name = TOPIC, topic_id: id, partitions[]])
        }
        ("DescribeTransactions", "") => call!(DescribeTransactions v; transactional_ids = OPEN_ID),
        ("ListTransactions", "") => call!(ListTransactions v;),
        _ => return None,
    })
}

fn of_queues(name: (&str, &str), v: i16, id: Uuid) -> Option<Call> {
    Some(match name {
        ("ShareGroupHeartbeat", "") => call!(ShareGroupHeartbeat v; group_id = WORKERS,
            member_id = "m", subscribed_topic_names = TOPIC),
        ("ShareGroupDescribe", "") => call!(ShareGroupDescribe v; group_ids = WORKERS),
        ("ShareFetch", "") => call!(ShareFetch v; group_id = WORKERS, member_id = "m",
            max_records: 1, topics[topic_id: id, partitions[]]),
        ("ShareAcknowledge", "") => call!(ShareAcknowledge v; group_id = WORKERS, member_id = "m",
            share_session_epoch: 1, topics[topic_id: id, partitions[]]),
        ("InitializeShareGroupState", "") => {
            call!(InitializeShareGroupState v; group_id = GROUP, topics[topic_id: id, partitions[]])
        }
        ("ReadShareGroupState", "") => {
            call!(ReadShareGroupState v; group_id = GROUP, topics[topic_id: id, partitions[]])
        }
        ("WriteShareGroupState", "") => {
            call!(WriteShareGroupState v; group_id = GROUP, topics[topic_id: id, partitions[]])
        }
        ("DeleteShareGroupState", "") => {
            call!(DeleteShareGroupState v; group_id = GROUP, topics[topic_id: id, partitions[]])
        }
        ("ReadShareGroupStateSummary", "") => call!(ReadShareGroupStateSummary v; group_id = GROUP,
            topics[topic_id: id, partitions[]]),
        ("DescribeShareGroupOffsets", "") => call!(DescribeShareGroupOffsets v;
            groups[group_id = WORKERS, topics[topic_name = TOPIC, partitions[]]]),
        ("DescribeShareGroupOffsets", "all") => {
            call!(DescribeShareGroupOffsets v; groups[group_id = WORKERS, topics: None])
        }
        ("AlterShareGroupOffsets", "") => call!(AlterShareGroupOffsets v; group_id = IDLE,
            topics[topic_name = TOPIC, partitions[]]),
        ("DeleteShareGroupOffsets", "") => {
            call!(DeleteShareGroupOffsets v; group_id = IDLE, topics[topic_name = TOPIC])
        }
        _ => return None,
    })
}

fn of_security(name: (&str, &str), v: i16, _: Uuid) -> Option<Call> {
    Some(match name {
        ("SaslHandshake", "") => call!(SaslHandshake v; mechanism = "PLAIN"),
        ("SaslAuthenticate", "") => call!(SaslAuthenticate v;),
        ("DescribeAcls", "") => call!(DescribeAcls v; resource_type_filter: ANY,
            pattern_type_filter: ANY, operation: ANY, permission_type: ANY),
        ("CreateAcls", "") => {
            call!(CreateAcls v; creations: vec![creation("Allow x Read Topic x")])
        }
        ("DeleteAcls", "") => call!(DeleteAcls v; filters[resource_type_filter: ANY,
            resource_name_filter = "x", pattern_type_filter: ANY, principal_filter: None,
            host_filter: None, operation: ANY, permission_type: ANY]),
        ("CreateDelegationToken", "") => call!(CreateDelegationToken v; max_lifetime_ms: -1),
        ("CreateDelegationToken", "for-owner") => call!(CreateDelegationToken v;
            owner_principal_type = "User", owner_principal_name = "owner", max_lifetime_ms: -1),
        ("RenewDelegationToken", "") => call!(RenewDelegationToken v;),
        ("ExpireDelegationToken", "") => call!(ExpireDelegationToken v;),
        ("DescribeDelegationToken", "") => call!(DescribeDelegationToken v; owners: None),
        ("DescribeClientQuotas", "") => call!(DescribeClientQuotas v;),
        ("AlterClientQuotas", "") => call!(AlterClientQuotas v; entries[
            entity[entity_type = "user", entity_name = "x"],
            ops[key = "producer_byte_rate", value: 1e6]]),
        ("DescribeUserScramCredentials", "") => call!(DescribeUserScramCredentials v;),
        ("AlterUserScramCredentials", "") => call!(AlterUserScramCredentials v; upsertions[
            name = "x", mechanism: 1, iterations: 4_096, salt: "a-salt-of-tests".into(),
            salted_password: "a-password-of-tests, salted here".into()]),
        _ => return None,
    })
}

fn of_registry(variant: &str, v: i16) -> Call {
    let (verb, url) = match variant {
        "register" => ("POST", "/subjects/topic-a-value/versions"),
        "delete" => ("DELETE", "/subjects/topic-a-value"),
        "level" => ("PUT", "/config/topic-a-key"),
        "global" => ("PUT", "/mode"),
        "status" => ("GET", "/v1/status"),
        _ => ("GET", "/subjects/topic-a-value/versions/1"),
    };
    call!(CallRegistry v; method = verb, path = url)
}

fn of_cluster(name: (&str, &str), v: i16, id: Uuid) -> Option<Call> {
    Some(match name {
        ("EraseKeys", "") => call!(EraseKeys v; erasure_id: ERASURE, digests: vec![Uuid::ONE],
            topics[name = TOPIC, topic_id: id, fingerprints: vec![1], ends[]]),
        ("DescribeErasures", "") => call!(DescribeErasures v; erasure_id: ERASURE),
        ("DescribeMoves", "") => call!(DescribeMoves v;),
        ("AlterMoves", "") => call!(AlterMoves v; action: 3),
        ("DescribePolicies", "") => call!(DescribePolicies v;),
        ("DescribePolicies", "topic") => call!(DescribePolicies v; topic: Some(TOPIC.into())),
        ("AlterPolicy", "") => call!(AlterPolicy v; name: "p".into()),
        ("DescribeUsage", "") => call!(DescribeUsage v;),
        ("ManageStore", "") => call!(ManageStore v;),
        ("CallRegistry", variant) => of_registry(variant, v),
        ("DescribeErasures", "all") => call!(DescribeErasures v;),
        ("ApiVersions", "") => {
            call!(ApiVersions v; client_software_name = "wire", client_software_version = "1")
        }
        ("AlterReplicaLogDirs", "") => {
            call!(AlterReplicaLogDirs v; dirs[path = "none", topics[name = TOPIC, partitions[]]])
        }
        ("DescribeLogDirs", "") => call!(DescribeLogDirs v; topics: None),
        ("ElectLeaders", "") => {
            call!(ElectLeaders v; topic_partitions[topic = TOPIC, partitions[]])
        }
        ("AlterPartitionReassignments", "") => call!(AlterPartitionReassignments v;
            topics[name = TOPIC, partitions[replicas: Some(vec![1])]]),
        ("ListPartitionReassignments", "") => call!(ListPartitionReassignments v;),
        ("DescribeQuorum", "") => {
            call!(DescribeQuorum v; topics[topic_name = "__cluster_metadata", partitions[]])
        }
        ("AddRaftVoter", "") => call!(AddRaftVoter v; voter_id: 9),
        ("RemoveRaftVoter", "") => call!(RemoveRaftVoter v; voter_id: 9),
        ("UpdateRaftVoter", "controller") => call!(UpdateRaftVoter v; voter_id: 9),
        ("UnregisterBroker", "") => call!(UnregisterBroker v; broker_id: 9),
        ("UnregisterController", "") => call!(UnregisterController v; controller_id: 9),
        ("UpdateFeatures", "") => call!(UpdateFeatures v;
            feature_updates[feature = "group.version", max_version_level: 1]),
        ("DescribeCluster", "") => {
            call!(DescribeCluster v; include_cluster_authorized_operations: true)
        }
        ("DescribeCluster", "controller") => call!(DescribeCluster v; endpoint_type: 2),
        ("GetTelemetrySubscriptions", "") => call!(GetTelemetrySubscriptions v;),
        ("PushTelemetry", "") => call!(PushTelemetry v;),
        ("ListConfigResources", "") => call!(ListConfigResources v;),
        _ => return None,
    })
}
