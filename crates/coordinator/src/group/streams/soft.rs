//! What a coordinator knows of a streams group beside its records. A new coordinator does without.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::Timestamp;
use millrace_model::limits::MAX_STREAMS_TASK_OFFSETS;
use millrace_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, TaskOffset,
};

use super::plan::Plan;
use super::tasks::Task;
use super::topology::Topology;
use crate::group::MemberId;

/// The soft state of a streams group. It begins anew when a member joins the empty group.
#[derive(Debug, Default)]
pub(crate) struct StreamsSoftState {
    /// The newest plan.
    pub planned: Option<Planned>,
    /// Until when the group waits for more members before its first assignment.
    pub delayed_until: Option<Timestamp>,
    /// The member that asked all members to shut down.
    pub shutdown_by: Option<MemberId>,
    /// Whether the stored description may be that of an earlier version of the application.
    pub is_description_old: bool,
    /// When a member was last asked for the description.
    pub description_asked_at: Option<Timestamp>,
    reports: BTreeMap<MemberId, OffsetReport>,
    /// The offsets in all reports.
    reported_offsets: usize,
}

/// A plan, and what it was made from.
#[derive(Clone, Debug)]
pub(crate) struct Planned {
    pub topology: Arc<Topology>,
    pub topics_version: u64,
    /// The hash of the topology's topics.
    pub metadata_hash: i64,
    pub plan: Arc<Plan>,
}

/// How much of each task's changelogs a member has, and how much there is: sums of offsets.
#[derive(Debug, Default)]
pub(crate) struct OffsetReport {
    pub offsets: Vec<(Task, i64)>,
    pub end_offsets: Vec<(Task, i64)>,
}

impl StreamsSoftState {
    /// The offsets that a member has reported.
    pub fn report_of(&self, member: &str) -> Option<&OffsetReport> {
        self.reports.get(member)
    }

    /// Keeps the offsets of a heartbeat, as far as there is room.
    pub fn note_offsets(
        &mut self,
        member: &MemberId,
        request: &StreamsGroupHeartbeatRequest,
        topology: &Topology,
    ) {
        if request.task_offsets.is_none() && request.task_end_offsets.is_none() {
            return;
        }
        let known = |reported: &TaskOffset| {
            let subtopology = topology.ids.get(reported.subtopology_id.as_str())?.clone();
            Some((Task { subtopology, partition: reported.partition }, reported.offset))
        };
        let report = self.reports.entry(member.clone()).or_default();
        let lists = [
            (&mut report.offsets, &request.task_offsets),
            (&mut report.end_offsets, &request.task_end_offsets),
        ];
        for (kept, reported) in lists {
            let Some(reported) = reported else { continue };
            self.reported_offsets -= kept.len();
            let room = MAX_STREAMS_TASK_OFFSETS - self.reported_offsets;
            *kept = reported.iter().filter_map(known).take(room).collect();
            self.reported_offsets += kept.len();
        }
    }

    /// Forgets the offsets of a member that is removed.
    pub fn forget(&mut self, member: &str) {
        let report = self.reports.remove(member).unwrap_or_default();
        self.reported_offsets -= report.offsets.len() + report.end_offsets.len();
    }
}
