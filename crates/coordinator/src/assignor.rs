//! Server-side assignors of KIP-848: which member of a consumer group gets which partition.
//!
//! Both are pure functions of the members, what they own by the last target, and the topics. Both
//! give every existing partition with a subscriber exactly one owner. `uniform` evens out the
//! number of partitions and then moves as few as it can; `range` gives each member neighbouring
//! partitions, and the same partition numbers of different topics, whatever it owned before.
//!
//! Kafka's assignors (`org.apache.kafka.coordinator.group.assignor`) ignore racks. `uniform` here
//! prefers, among choices that are equally even and equally sticky, a member on the rack of a
//! replica; `range` does not, because that would break its alignment of topics.

mod range;
mod uniform;

use std::collections::BTreeMap;

use millrace_model::TopicId;

/// Partitions by topic; numbers ascend within a topic and no topic is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partitions(pub BTreeMap<TopicId, Vec<i32>>);

impl Partitions {
    /// How many partitions there are in all.
    pub fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Whether there are no partitions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this partition is included.
    pub fn contains(&self, topic: TopicId, partition: i32) -> bool {
        self.0.get(&topic).is_some_and(|partitions| partitions.binary_search(&partition).is_ok())
    }

    /// All partitions, in order.
    pub fn iter(&self) -> impl Iterator<Item = (TopicId, i32)> + '_ {
        self.0
            .iter()
            .flat_map(|(topic, partitions)| partitions.iter().map(|partition| (*topic, *partition)))
    }

    /// Sorts the partitions, removes duplicates and empty topics.
    pub fn from_unsorted(parts: impl IntoIterator<Item = (TopicId, Vec<i32>)>) -> Partitions {
        let mut by_topic: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for (topic, mut partitions) in parts {
            if !partitions.is_empty() {
                by_topic.entry(topic).or_default().append(&mut partitions);
            }
        }
        for partitions in by_topic.values_mut() {
            partitions.sort_unstable();
            partitions.dedup();
        }
        Partitions(by_topic)
    }
}

/// One member, as an assignor sees it.
#[derive(Clone, Copy, Debug)]
pub struct MemberSpec<'a> {
    /// The member's id.
    pub id: &'a str,
    /// The member's static identity, if it has one.
    pub instance: Option<&'a str>,
    /// The rack that the member runs on, if known.
    pub rack: Option<&'a str>,
    /// Topics that the member subscribes to, ascending and without duplicates. Members that
    /// subscribe alike share one slice: that is how an assignor recognises them.
    pub topics: &'a [TopicId],
    /// The partitions that the last target gave the member.
    pub owned: &'a Partitions,
}

/// The cluster's topics, as an assignor sees them.
pub trait TopicDescriber {
    /// How many partitions the topic has; `None` when there is no such topic.
    fn partition_count(&self, topic: TopicId) -> Option<i32>;

    /// Calls `each` with the racks on which this partition has replicas, as far as known.
    fn racks(&self, topic: TopicId, partition: i32, each: &mut dyn FnMut(&str));
}

/// An assignor that a broker offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Even numbers, then few movements, then near racks.
    Uniform,
    /// Ranges of each topic, aligned between topics.
    Range,
}

impl Assignor {
    /// All assignors, the default first (`group.consumer.assignors`).
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    /// The assignor's name in requests and settings.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The assignor with this name.
    pub fn named(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// The new target: one entry for each member, in their order. `members` are in the order of
    /// their ids; topics that do not exist are passed over.
    pub fn assign(
        self,
        members: &[MemberSpec<'_>],
        topics: &dyn TopicDescriber,
    ) -> Vec<Partitions> {
        match self {
            Assignor::Uniform => uniform::assign(members, topics),
            Assignor::Range => range::assign(members, topics),
        }
    }
}

/// Whether two members share one subscription.
fn have_same_subscription(one: &MemberSpec<'_>, other: &MemberSpec<'_>) -> bool {
    std::ptr::eq(one.topics, other.topics)
}
