//! StreamsGroupTopologyDescriptionUpdate, version 0 (KIP-1331): a member hands in the processors and
//! stores of its topology, for tools to show.
//!
//! Kafka needs a plug-in to keep descriptions. Here a tagged field of the topology's record keeps
//! it, so it ends with the topology.

use std::time::Duration;

use millrace_model::ErrorCode;
use millrace_protocol::messages::streams_group_describe_response::TopologyDescription;
use millrace_protocol::messages::streams_group_topology_description_update_request::StreamsGroupTopologyDescriptionUpdateRequest as UpdateRequest;
use millrace_protocol::messages::streams_group_topology_description_update_response::StreamsGroupTopologyDescriptionUpdateResponse as UpdateResponse;
use millrace_protocol::{ReadWire, Reader, TaggedFields, WriteWire, Writer};

use super::draft::Draft;
use super::topology::Topology;
use super::{lookup, records, validate};
use crate::consumer::ApiError;
use crate::group::GroupRequest;
use crate::group::decision::{Caller, Decision, Outcome};

/// The tagged field of the topology's record that has the description, far above Kafka's tags.
const DESCRIPTION_TAG: u32 = 10_000;

/// The version of StreamsGroupDescribe in which a description has the bytes that it came with.
const DESCRIBE_VERSION: i16 = 1;

/// How long the coordinator waits for a description before it asks again.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(30);

impl GroupRequest for UpdateRequest {
    type Response = UpdateResponse;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> UpdateResponse {
        UpdateResponse { error_code: error.code(), ..Default::default() }
    }

    fn for_refusal(&self) -> Self {
        Self::default()
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        Ok(Some(match store(shard, self) {
            Ok(()) => UpdateResponse::default(),
            Err(error) => {
                UpdateResponse { error_message: Some(error.message), ..self.refuse(error.code) }
            }
        }))
    }
}

fn store(shard: &mut Decision<'_>, request: &UpdateRequest) -> Result<(), ApiError> {
    let group = request.group_id.as_str();
    validate::check_enabled(shard.context.settings)?;
    validate::check_not_blank("MemberId", Some(&request.member_id))?;
    validate::check_not_blank("GroupId", Some(group))?;
    let state = lookup::find_group(shard, group)?;
    lookup::find_member(state, group, &request.member_id, None)?;
    let current = state.topology.epoch();
    if request.topology_epoch != current {
        let message = format!(
            "Topology epoch {} does not match the group's current topology epoch {current}.",
            request.topology_epoch
        );
        return ApiError::err(ErrorCode::InvalidRequest, message);
    }
    let mut bytes = Writer::new();
    let is_written = request.topology_description.write(&mut bytes, 0, true).is_ok();
    let mut described = state.topology.recorded.clone();
    described.unknown_tagged_fields = TaggedFields::default();
    described.unknown_tagged_fields.push(DESCRIPTION_TAG, &bytes.into_bytes());
    let fits = is_written && validate::fits_batch(&described, shard.context.settings);

    let mut draft = Draft::new(shard, group, Some(state));
    draft.soft().is_description_old = false;
    if !fits {
        described.unknown_tagged_fields = TaggedFields::default();
        let mut metadata = state.metadata.clone();
        metadata.failed_description_topology_epoch = current;
        draft.records.push(records::metadata(group, Some(metadata)));
    }
    if described != state.topology.recorded {
        draft.records.push(records::topology(group, Some(described)));
    }
    draft.finish();
    if fits {
        return Ok(());
    }
    let message = "The description is too large to be stored; raise max.message.bytes of \
                   __consumer_offsets.";
    ApiError::err(ErrorCode::StreamsTopologyDescriptionUpdateFailed, message)
}

/// Whether this heartbeat asks its member for the description. One member is asked at a time.
pub(super) fn ask(draft: &mut Draft<'_>) -> bool {
    let now = draft.context.now;
    let topology = &draft.state.topology;
    let has_failed = draft.state.metadata.failed_description_topology_epoch == topology.epoch();
    let is_missing = bytes_of(topology).is_none();
    let soft = draft.soft();
    let is_due = soft.description_asked_at.is_none_or(|asked| now >= asked.after(ASK_AGAIN_AFTER));
    let asks = (is_missing || soft.is_description_old) && !has_failed && is_due;
    if asks {
        soft.description_asked_at = Some(now);
    }
    asks
}

/// The description that a member has handed in.
pub(super) fn stored(topology: &Topology) -> Option<TopologyDescription> {
    TopologyDescription::read(&mut Reader::new(bytes_of(topology)?), DESCRIBE_VERSION, true).ok()
}

fn bytes_of(topology: &Topology) -> Option<&[u8]> {
    let mut fields = topology.recorded.unknown_tagged_fields.iter();
    fields.find(|(tag, _)| *tag == DESCRIPTION_TAG).map(|(_, bytes)| bytes)
}
