//! The checks of a heartbeat that need only the request and the settings, in Kafka's words.

use std::collections::BTreeSet;

use millrace_model::limits::STREAMS_BATCH_RESERVE_BYTES;
use millrace_model::{ErrorCode, TopicName, topic_names};
use millrace_protocol::Message;
use millrace_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use millrace_protocol::messages::streams_group_topology_value::{
    StreamsGroupTopologyValue, Subtopology,
};

use super::plan::{picked, repartition_counts};
use super::topology::inputs;
use crate::consumer::{ApiError, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::Settings;

/// Refuses every request about streams groups while they are off.
pub(super) fn check_enabled(settings: &Settings) -> Result<(), ApiError> {
    if settings.streams.is_enabled {
        return Ok(());
    }
    let message = "Streams groups are not enabled. They need streams.version 1, and streams in \
                   group.coordinator.rebalance.protocols.";
    ApiError::err(ErrorCode::UnsupportedVersion, message)
}

/// Refuses a text that is present and blank.
pub(super) fn check_not_blank(field: &str, text: Option<&str>) -> Result<(), ApiError> {
    if text.is_some_and(|text| text.trim().is_empty()) {
        return ApiError::err(ErrorCode::InvalidRequest, format!("{field} can't be empty."));
    }
    Ok(())
}

/// Checks which fields a heartbeat has.
pub(super) fn check_request(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let invalid = |message: &str| ApiError::err(ErrorCode::InvalidRequest, message);
    check_not_blank("MemberId", Some(&request.member_id))?;
    check_not_blank("GroupId", Some(&request.group_id))?;
    check_not_blank("InstanceId", request.instance_id.as_deref())?;
    check_not_blank("RackId", request.rack_id.as_deref())?;
    let lists = [
        ("ActiveTasks", &request.active_tasks),
        ("StandbyTasks", &request.standby_tasks),
        ("WarmupTasks", &request.warmup_tasks),
    ];
    let epoch = request.member_epoch;
    if epoch == JOIN_EPOCH {
        if request.rebalance_timeout_ms == -1 {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        for (field, list) in lists {
            if list.as_ref().is_none_or(|list| !list.is_empty()) {
                return invalid(&format!("{field} must be empty when (re-)joining."));
            }
        }
        if request.topology.is_none() {
            return invalid("Topology must be non-null when (re-)joining.");
        }
    } else if epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none() {
        return invalid("InstanceId can't be null.");
    } else if epoch < STATIC_LEAVE_EPOCH {
        return invalid(&format!(
            "MemberEpoch is {epoch}, but must be greater than or equal to -2."
        ));
    }
    if lists.iter().any(|(_, list)| list.is_some() != request.active_tasks.is_some()) {
        return invalid("If one task-type is non-null, all must be non-null.");
    }
    if epoch != JOIN_EPOCH && request.topology.is_some() {
        return invalid("Topology can only be provided when (re-)joining.");
    }
    Ok(())
}

/// Whether the record of a topology fits a batch beside the other records of its decision.
pub(super) fn fits_batch(topology: &StreamsGroupTopologyValue, settings: &Settings) -> bool {
    let room = settings.max_batch_bytes.saturating_sub(STREAMS_BATCH_RESERVE_BYTES);
    topology.to_bytes(0).is_ok_and(|bytes| bytes.len() <= room)
}

/// Checks that a topology gives a plan, whatever topics the cluster has.
pub(super) fn check_topology(
    topology: &StreamsGroupTopologyValue,
    settings: &Settings,
) -> Result<(), ApiError> {
    let subtopologies = &topology.subtopologies;
    if subtopologies.iter().any(|each| !each.source_topic_regex.is_empty()) {
        let message = "Regular expressions for source topics are not supported yet.";
        return ApiError::err(ErrorCode::InvalidRequest, message);
    }
    let invalid = |message| ApiError { code: ErrorCode::StreamsInvalidTopology, message };
    if topology.epoch < 0 {
        return Err(invalid(format!("The topology epoch {} is negative.", topology.epoch)));
    }
    if !fits_batch(topology, settings) {
        let limit = "max.message.bytes of __consumer_offsets";
        return Err(invalid(format!("The topology is too large to be stored; raise {limit}.")));
    }
    let mut ids = BTreeSet::new();
    for subtopology in subtopologies {
        let id = &subtopology.subtopology_id;
        if !ids.insert(id) {
            return Err(invalid(format!("The topology has subtopology {id} twice.")));
        }
        check_subtopology(subtopology).map_err(invalid)?;
    }
    let counts = repartition_counts(topology, &|_| Some(1));
    let mut repartitioned = subtopologies.iter().flat_map(|each| &each.repartition_source_topics);
    match repartitioned.find(|topic| !counts.contains_key(topic.name.as_str())) {
        Some(topic) => Err(invalid(format!(
            "Failed to compute number of partitions for all repartition topics, because no source \
             topic leads to {}.",
            topic.name
        ))),
        None => Ok(()),
    }
}

fn check_subtopology(subtopology: &Subtopology) -> Result<(), String> {
    let id = &subtopology.subtopology_id;
    let changelogs = &subtopology.state_changelog_topics;
    let repartitioned = &subtopology.repartition_source_topics;
    let written = changelogs.iter().map(|topic| &topic.name);
    let written = written.chain(&subtopology.repartition_sink_topics).map(String::as_str);
    for name in inputs(subtopology).chain(written) {
        if topic_names::INTERNAL.contains(&name) {
            return Err(format!(
                "Use of Kafka internal topics {name} in a Kafka Streams topology is prohibited."
            ));
        }
        if TopicName::new(name).is_err() {
            return Err(format!("Topic names {name} are not valid topic names."));
        }
    }
    if let Some(topic) = changelogs.iter().find(|topic| topic.partitions != 0) {
        return Err(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            topic.name, topic.partitions
        ));
    }
    if let Some(topic) = repartitioned.iter().find(|topic| topic.partitions < 0) {
        return Err(format!("Repartition topic {} has a negative partition count.", topic.name));
    }
    if inputs(subtopology).next().is_none() {
        return Err(format!("No source topics found for subtopology {id}"));
    }
    for group in &subtopology.copartition_groups {
        let found = picked(&subtopology.source_topics, &group.source_topics).count()
            + picked(repartitioned, &group.repartition_source_topics).count();
        if found != group.source_topics.len() + group.repartition_source_topics.len() {
            return Err(format!("A copartition group names a topic that subtopology {id} lacks."));
        }
    }
    Ok(())
}
