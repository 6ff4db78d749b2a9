//! The replicated state of a consumer group (Kafka classes `ModernGroup`, `ConsumerGroup`).
//!
//! Only [`ConsumerGroup::apply`](super::replay) changes it. A decision that goes through several
//! steps applies its records to a copy, so that each step sees what the ones before decided.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::{Timestamp, TopicId};

use super::member::{ConsumerGroupMember, TopicNames};
use crate::assignor::Partitions;
use crate::counts;
use crate::group::{GroupStateCounts, InstanceId, MemberId};

/// Approximate memory of a subscribed topic beside its name.
const TOPIC_NAME_OVERHEAD_BYTES: usize = 16;

/// The replicated state of a consumer group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConsumerGroup {
    /// Grows with each change of members, subscriptions or topics.
    pub epoch: i32,
    /// The hash of the subscribed topics at the group's epoch.
    pub metadata_hash: i64,
    /// The epoch for which the targets were computed; -1 after their tombstone.
    pub assignment_epoch: i32,
    /// When the targets were computed; 0 if never.
    pub assignment_time: Timestamp,
    pub members: BTreeMap<MemberId, Arc<ConsumerGroupMember>>,
    pub target: BTreeMap<MemberId, Arc<Partitions>>,
    /// The topics that match each expression.
    pub expressions: BTreeMap<Arc<str>, ResolvedExpression>,
    /// Whether the log has a partition metadata record of Kafka before 4.1, which needs a
    /// tombstone.
    pub has_partition_metadata: bool,
    /// Indexes over members and expressions.
    pub indexes: GroupIndexes,
}

/// The topics of an expression.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ResolvedExpression {
    pub topics: Arc<BTreeSet<Arc<str>>>,
    /// The version of the cluster's topics when the expression was resolved, as counted by the
    /// broker that resolved it.
    pub version: i64,
    pub time: Timestamp,
}

/// Indexes over members and expressions, which would be slow to compute each time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GroupIndexes {
    /// Subscribed topics, with the number of name lists and expressions that contain each.
    pub topics: BTreeMap<Arc<str>, u32>,
    /// Lists of names, with the number of members that share each.
    pub name_lists: BTreeMap<TopicNames, u32>,
    /// Memory of the lists of names, the expressions' topics, and the members' own texts.
    pub subscription_bytes: usize,
    /// Expressions, with the number of members that use each.
    pub expressions: BTreeMap<Arc<str>, u32>,
    pub static_members: BTreeMap<InstanceId, MemberId>,
    /// The number of members that hold each partition. It is more than one only during the replay
    /// of a compacted log.
    pub holders: BTreeMap<TopicId, BTreeMap<i32, u32>>,
    /// The number of members of the classic protocol, and how many of them support each strategy.
    pub classic_members: usize,
    pub classic_protocols: BTreeMap<String, u32>,
    /// Requested assignors, with the number of members that asked for each.
    pub assignors: BTreeMap<String, u32>,
}

impl Default for ConsumerGroup {
    fn default() -> Self {
        ConsumerGroup {
            // Not 0, which is the epoch of a joining member. Kafka begins at 1 too.
            epoch: 1,
            metadata_hash: 0,
            assignment_epoch: 1,
            assignment_time: Timestamp(0),
            members: BTreeMap::new(),
            target: BTreeMap::new(),
            expressions: BTreeMap::new(),
            has_partition_metadata: false,
            indexes: GroupIndexes::default(),
        }
    }
}

impl ConsumerGroup {
    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The name of the group's state in ListGroups and ConsumerGroupDescribe.
    pub fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.has_reached(self.assignment_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Counts the group among the groups of its state.
    pub fn count(&self, states: &mut GroupStateCounts) {
        match self.state_name() {
            "Empty" => states.consumer_empty += 1,
            "Assigning" => states.consumer_assigning += 1,
            "Stable" => states.consumer_stable += 1,
            _ => states.consumer_reconciling += 1,
        }
    }

    /// The target assignment of a member; empty if it has none.
    pub fn target_of(&self, member: &str) -> &Partitions {
        static EMPTY: Partitions = Partitions(BTreeMap::new());
        self.target.get(member).map_or(&EMPTY, |target| target)
    }

    /// Whether this member subscribes to the topic, by name or by expression.
    pub fn is_member_subscribed(&self, member: &ConsumerGroupMember, topic: &str) -> bool {
        let matches = |resolved: &ResolvedExpression| resolved.topics.contains(topic);
        member.topic_names.binary_search_by(|name| (**name).cmp(topic)).is_ok()
            || self.expressions.get(&member.expression).is_some_and(matches)
    }

    /// The member that has this static identity.
    pub fn static_member(&self, instance: &str) -> Option<(&MemberId, &Arc<ConsumerGroupMember>)> {
        let id = self.indexes.static_members.get(instance)?;
        self.members.get_key_value(id)
    }

    /// Whether a member owns this partition or has yet to revoke it.
    pub fn is_partition_held(&self, topic: TopicId, partition: i32) -> bool {
        self.indexes.holders.get(&topic).is_some_and(|held| held.contains_key(&partition))
    }

    /// The assignor that most members ask for; among equals the first by name.
    pub fn preferred_assignor(&self) -> Option<&String> {
        counts::most_frequent(&self.indexes.assignors)
    }
}

impl GroupIndexes {
    /// A list of names, shared with members that have the same.
    pub fn intern_names(&self, names: &[String]) -> TopicNames {
        let mut list: Vec<Arc<str>> = names.iter().map(|name| self.intern_name(name)).collect();
        list.sort_unstable();
        list.dedup();
        match self.name_lists.get_key_value(list.as_slice()) {
            Some((known, _)) => known.clone(),
            None => list.into(),
        }
    }

    /// A name, shared with lists that contain the same.
    pub fn intern_name(&self, name: &str) -> Arc<str> {
        self.topics.get_key_value(name).map_or_else(|| name.into(), |(known, _)| known.clone())
    }

    /// An expression, shared with members that use the same.
    pub fn intern_expression(&self, text: &str) -> Arc<str> {
        self.expressions.get_key_value(text).map_or_else(|| text.into(), |(known, _)| known.clone())
    }

    /// Adds a member to the indexes.
    pub fn add_member(&mut self, id: &MemberId, member: &ConsumerGroupMember) {
        if let Some(instance) = &member.instance {
            self.static_members.insert(instance.clone(), id.clone());
        }
        self.subscription_bytes += member.text_bytes();
        if counts::increase(&mut self.name_lists, member.topic_names.clone()) {
            self.add_topics(member.topic_names.iter());
        }
        if !member.expression.is_empty() {
            counts::increase(&mut self.expressions, member.expression.clone());
        }
        if let Some(assignor) = &member.assignor {
            counts::increase(&mut self.assignors, assignor.clone());
        }
        if let Some(classic) = &member.classic {
            self.classic_members += 1;
            for (name, _) in &classic.protocols.0 {
                counts::increase(&mut self.classic_protocols, name.clone());
            }
        }
        self.add_held_partitions(member);
    }

    /// Removes a member from the indexes.
    pub fn remove_member(&mut self, id: &MemberId, member: &ConsumerGroupMember) {
        if let Some(instance) = &member.instance
            && self.static_members.get(instance) == Some(id)
        {
            self.static_members.remove(instance);
        }
        self.subscription_bytes -= member.text_bytes();
        if counts::decrease(&mut self.name_lists, &member.topic_names) {
            self.remove_topics(member.topic_names.iter());
        }
        if !member.expression.is_empty() {
            counts::decrease(&mut self.expressions, &member.expression);
        }
        if let Some(assignor) = &member.assignor {
            counts::decrease(&mut self.assignors, assignor);
        }
        if let Some(classic) = &member.classic {
            self.classic_members -= 1;
            for (name, _) in &classic.protocols.0 {
                counts::decrease(&mut self.classic_protocols, name);
            }
        }
        self.remove_held_partitions(member);
    }

    pub fn add_topics<'a>(&mut self, topics: impl Iterator<Item = &'a Arc<str>>) {
        for topic in topics {
            counts::increase(&mut self.topics, topic.clone());
            self.subscription_bytes += topic.len() + TOPIC_NAME_OVERHEAD_BYTES;
        }
    }

    pub fn remove_topics<'a>(&mut self, topics: impl Iterator<Item = &'a Arc<str>>) {
        for topic in topics {
            counts::decrease(&mut self.topics, topic);
            self.subscription_bytes -= topic.len() + TOPIC_NAME_OVERHEAD_BYTES;
        }
    }

    /// Counts the partitions that a member holds.
    pub fn add_held_partitions(&mut self, member: &ConsumerGroupMember) {
        for (topic, partitions) in member.assigned.0.iter().chain(&member.pending_revocation.0) {
            let holders = self.holders.entry(*topic).or_default();
            for (partition, _) in partitions {
                counts::increase(holders, *partition);
            }
        }
    }

    /// No longer counts the partitions that a member held.
    pub fn remove_held_partitions(&mut self, member: &ConsumerGroupMember) {
        for (topic, partitions) in member.assigned.0.iter().chain(&member.pending_revocation.0) {
            let Some(holders) = self.holders.get_mut(topic) else {
                continue;
            };
            for (partition, _) in partitions {
                counts::decrease(holders, partition);
            }
            if holders.is_empty() {
                self.holders.remove(topic);
            }
        }
    }
}
