//! A decision of several steps, each of which sees the results of the previous ones.

use std::borrow::Cow;
use std::sync::Arc;

use millrace_model::dev_assert;

use super::plan::Plan;
use super::records;
use super::settings::StreamsGroupSettings;
use super::soft::{Planned, StreamsSoftState};
use super::streams_group::StreamsGroup;
use crate::group::decision::Decision;
use crate::group::state::{Effects, SoftState, Timer};
use crate::group::timers::Timers;
use crate::group::topics::Context;
use crate::group::{Record, topic_hash};
use crate::wire::StreamsGroupMetadataValue;

/// The records of the decision so far, and the group with these records applied.
pub(super) struct Draft<'a> {
    pub id: &'a str,
    pub state: Cow<'a, StreamsGroup>,
    pub records: Vec<Record>,
    pub context: Context<'a>,
    pub settings: &'a StreamsGroupSettings,
    /// Whether the records must be in one batch, because a part of them would lose a member or the
    /// group.
    pub is_atomic: bool,
    shard_soft: &'a mut SoftState,
    /// The records are added only by [`Self::finish`], so a refused request writes none.
    effects: &'a mut Effects,
}

impl<'a> Draft<'a> {
    /// Starts a decision about a group; without `state`, about a new one.
    pub fn new(shard: &'a mut Decision<'_>, id: &'a str, state: Option<&'a StreamsGroup>) -> Self {
        Draft {
            id,
            state: state.map_or_else(Cow::default, Cow::Borrowed),
            records: Vec::new(),
            context: shard.context,
            settings: shard.context.settings.streams.of(id),
            is_atomic: false,
            shard_soft: &mut *shard.soft,
            effects: &mut shard.effects,
        }
    }

    /// Makes the records part of the decision's effects.
    pub fn finish(self) {
        dev_assert!(self.effects.records.is_empty(), "the draft has not seen earlier records");
        self.effects.records = self.records;
        self.effects.atomic = self.is_atomic;
    }

    /// Adds a record and applies it to the draft. The first one copies the group.
    pub fn add_record(&mut self, record: Record) {
        self.state.to_mut().apply(&record);
        self.records.push(record);
    }

    /// The group's soft state, which is created if it is missing.
    pub fn soft(&mut self) -> &mut StreamsSoftState {
        self.shard_soft.group(self.id).streams.get_or_insert_default()
    }

    /// The group's soft state, if it has any.
    pub fn soft_if_any(&self) -> Option<&StreamsSoftState> {
        self.shard_soft.groups.get(self.id)?.streams.as_deref()
    }

    pub fn timers(&mut self) -> &mut Timers<Timer> {
        &mut self.shard_soft.group(self.id).timers
    }

    /// The plan for the group's topology and the cluster's present topics.
    pub fn planned(&mut self) -> Planned {
        let cluster = self.context.topics;
        let topics_version = cluster.version();
        let topology = self.state.topology.clone();
        if let Some(known) = &self.soft().planned
            && known.topics_version == topics_version
            && Arc::ptr_eq(&known.topology, &topology)
        {
            return known.clone();
        }
        let hashes = &mut self.shard_soft.topic_hashes;
        let metadata_hash = topic_hash::metadata_hash(&topology.topics, cluster, hashes);
        let plan = Arc::new(Plan::new(&topology, cluster));
        let planned = Planned { topology, topics_version, metadata_hash, plan };
        self.soft().planned.insert(planned).clone()
    }

    /// Starts the group's next epoch, with the other fields of `metadata`.
    pub fn start_epoch(&mut self, metadata: StreamsGroupMetadataValue) {
        let epoch = self.state.metadata.epoch + 1;
        let metadata = StreamsGroupMetadataValue { epoch, ..metadata };
        self.add_record(records::metadata(self.id, Some(metadata)));
        self.shard_soft.counters.streams_rebalances += 1;
        self.shard_soft.streaks.note(self.id, epoch, self.state.members.len(), self.context.now);
    }

    pub fn remove_member(&mut self, member: &str) {
        for record in records::member_tombstones(self.id, member) {
            self.add_record(record);
        }
        self.soft().forget(member);
    }
}
