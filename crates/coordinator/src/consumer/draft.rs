//! A decision of several steps, each of which sees the results of the previous ones.

use std::borrow::Cow;
use std::sync::Arc;

use millrace_model::{ErrorCode, dev_assert};

use super::consumer_group::ConsumerGroup;
use super::records;
use crate::group::decision::Decision;
use crate::group::state::{Effects, SoftState};
use crate::group::topics::Context;
use crate::group::{Record, topic_hash};

/// An error for the client, with its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub code: ErrorCode,
    pub message: String,
}

impl ApiError {
    pub fn err<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, ApiError> {
        Err(ApiError { code, message: message.into() })
    }
}

/// Responses of the classic protocol have no message.
impl From<ApiError> for ErrorCode {
    fn from(error: ApiError) -> ErrorCode {
        error.code
    }
}

/// The records of the decision so far, and the group with these records applied.
pub(super) struct GroupDraft<'a> {
    pub id: &'a str,
    pub state: Cow<'a, ConsumerGroup>,
    pub records: Vec<Record>,
    pub context: Context<'a>,
    pub soft: &'a mut SoftState,
    /// The records are added only by [`Self::finish`], so a refused request writes none.
    pub effects: &'a mut Effects,
    /// Whether the records must be in one batch, because a part of them would lose a member.
    /// Otherwise a target that is too large for one batch may be split anywhere: ownership does not
    /// depend on the target alone, and a target without its epoch is computed again.
    pub is_atomic: bool,
}

impl<'a> GroupDraft<'a> {
    /// Starts a decision about a group; without `state`, about a new one.
    pub fn new(shard: &'a mut Decision<'_>, id: &'a str, state: Option<&'a ConsumerGroup>) -> Self {
        let state = state.map_or_else(Cow::default, Cow::Borrowed);
        let context = shard.context;
        let soft = &mut *shard.soft;
        let effects = &mut shard.effects;
        GroupDraft { id, state, records: Vec::new(), context, soft, effects, is_atomic: false }
    }

    /// Makes the records part of the decision's effects.
    pub fn finish(self) {
        dev_assert!(self.effects.records.is_empty(), "the draft has not seen earlier records");
        self.effects.records = self.records;
    }

    /// Adds a record and applies it to the draft. The first one copies the group; members are
    /// shared.
    pub fn add_record(&mut self, record: Record) {
        self.state.to_mut().apply(&record);
        self.records.push(record);
    }

    pub fn remove_member(&mut self, member: &str) {
        for record in records::member_tombstones(self.id, member) {
            self.add_record(record);
        }
    }

    /// Removes expressions without subscribers.
    pub fn drop_unused_expressions(&mut self) {
        let is_unused = |text: &&Arc<str>| !self.state.indexes.expressions.contains_key(*text);
        let unused: Vec<_> = self.state.expressions.keys().filter(is_unused).cloned().collect();
        for expression in unused {
            self.add_record(records::expression_tombstone(self.id, &expression));
        }
    }

    /// Starts the group's next epoch if `wanted`, or if its topics have changed.
    pub fn bump_epoch_if_needed(&mut self, wanted: bool) {
        let version = self.context.topics.version();
        let seen = self.soft.group(self.id).epoch_topics_version;
        if !wanted && seen.is_some_and(|(seen, at)| seen == version && self.state.epoch >= at) {
            return;
        }
        let hashes = &mut self.soft.topic_hashes;
        let subscribed = self.state.indexes.topics.keys();
        let hash = topic_hash::metadata_hash(subscribed, self.context.topics, hashes);
        if wanted || hash != self.state.metadata_hash {
            self.add_record(records::group_epoch(self.id, self.state.epoch + 1, hash));
            self.soft.counters.consumer_rebalances += 1;
            let members = self.state.members.len();
            self.soft.streaks.note(self.id, self.state.epoch, members, self.context.now);
        }
        if self.state.has_partition_metadata {
            self.add_record(records::partition_metadata_tombstone(self.id));
        }
        self.soft.group(self.id).epoch_topics_version = Some((version, self.state.epoch));
    }
}
