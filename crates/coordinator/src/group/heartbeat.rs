//! Heartbeat: renews a member's session and tells the member whether it must join again (Kafka
//! method `GroupMetadataManager.classicGroupHeartbeat`).

use millrace_model::ErrorCode;

use super::GroupRequest;
use super::decision::{Caller, Decision, Outcome};
use crate::consumer;
use crate::wire::{HeartbeatRequest, HeartbeatResponse};

impl GroupRequest for HeartbeatRequest {
    type Response = HeartbeatResponse;

    const RUNS_INLINE: bool = true;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> HeartbeatResponse {
        HeartbeatResponse { error_code: error.code(), ..Default::default() }
    }

    fn for_refusal(&self) -> Self {
        Self::default()
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        if self.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if let Some(group) = shard.replicated.consumer(&self.group_id) {
            return consumer::classic_heartbeat(shard, group, self);
        }
        let mut active = shard.active_classic(&self.group_id).ok_or(ErrorCode::UnknownMemberId)?;
        active.group.validate(&self.member_id, self.group_instance_id.as_deref())?;
        active.group.check_generation(self.generation_id)?;
        active.renew_session(&self.member_id);
        if active.group.state.is_preparing() {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(Some(HeartbeatResponse::default()))
    }
}
