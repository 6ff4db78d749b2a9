//! StreamsGroupTopologyDescriptionUpdate (key 93), version 0 (KIP-1331).
//!
//! The coordinator keeps the description itself, so it needs no
//! `group.streams.topology.description.plugin.class`.

use millrace_protocol::messages::streams_group_topology_description_update_request::StreamsGroupTopologyDescriptionUpdateRequest;
use millrace_protocol::messages::streams_group_topology_description_update_response::StreamsGroupTopologyDescriptionUpdateResponse;

use super::Context;
use crate::api::common::groups::ask_as_member;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Stores the description of a group's topology.
pub async fn handle(
    context: &Context,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
) -> StreamsGroupTopologyDescriptionUpdateResponse {
    ask_as_member(context, request).await
}
