//! The topic policies, and the number of partitions under those that limit it.

use std::sync::Arc;

use millrace_model::mqtt_topics::RETAINED_PREFIX;

use super::{Image, Topic};
use crate::policy::{Policy, judged_name};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Policies {
    /// Sorted by prefix and name.
    entries: Arc<Vec<Entry>>,
    /// The partitions under each of `entries`; 0 for a policy that does not limit them.
    totals: Arc<Vec<usize>>,
}

#[derive(Clone, Debug, PartialEq)]
struct Entry {
    policy: Arc<Policy>,
    /// The last earlier entry whose prefix begins this entry's prefix.
    parent: Option<usize>,
}

impl Policies {
    /// The positions of the policies that cover a topic. Each prefix of a name also begins the last prefix that sorts
    /// before the name, so the search follows that entry's parents.
    fn covering(entries: &[Entry], topic: &str) -> impl Iterator<Item = usize> {
        let name = judged_name(topic);
        let last = entries.partition_point(|entry| entry.policy.prefix() <= name).checked_sub(1);
        let candidates = std::iter::successors(last, |position| entries[*position].parent);
        candidates.filter(move |position| entries[*position].policy.covers(topic))
    }

    /// Counts partitions of a topic that are new, or gone if `change` is negative.
    pub fn count(&mut self, topic: &str, change: isize) {
        for position in Policies::covering(&self.entries, topic) {
            if self.entries[position].policy.max_total_partitions.is_some() {
                let total = &mut Arc::make_mut(&mut self.totals)[position];
                *total = total.strict_add_signed(change);
            }
        }
    }

    /// The policies with their totals, which may be in any order.
    fn of(mut counted: Vec<(Arc<Policy>, usize)>) -> Policies {
        counted.sort_by(|(a, _), (b, _)| (a.prefix(), a.name()).cmp(&(b.prefix(), b.name())));
        let (policies, totals): (Vec<Arc<Policy>>, Vec<usize>) = counted.into_iter().unzip();
        let mut entries: Vec<Entry> = Vec::new();
        for policy in policies {
            let last = entries.len().checked_sub(1);
            let mut earlier = std::iter::successors(last, |position| entries[*position].parent);
            let parent = earlier
                .find(|position| policy.prefix().starts_with(entries[*position].policy.prefix()));
            entries.push(Entry { policy, parent });
        }
        Policies { entries: Arc::new(entries), totals: Arc::new(totals) }
    }
}

impl Image {
    /// All topic policies, by prefix.
    pub fn policies(&self) -> impl ExactSizeIterator<Item = &Arc<Policy>> {
        self.policies.entries.iter().map(|entry| &entry.policy)
    }

    /// The policies that cover the topic with this name.
    pub fn policies_of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Policy> {
        self.counted_policies_of(topic).map(|(policy, _)| policy)
    }

    /// The topics that a policy covers.
    pub fn topics_under<'a>(&'a self, policy: &'a Policy) -> impl Iterator<Item = &'a Arc<Topic>> {
        let with_prefix = |prefix: String| {
            let topics = self.topics_from(&prefix);
            topics.take_while(move |topic| topic.name.as_str().starts_with(&prefix))
        };
        let ordinary = with_prefix(policy.prefix().to_owned());
        let ordinary = ordinary.filter(|topic| !topic.name.as_str().starts_with(RETAINED_PREFIX));
        let copies = with_prefix(format!("{RETAINED_PREFIX}{}", policy.prefix()));
        ordinary.chain(copies).filter(|topic| policy.covers(topic.name.as_str()))
    }

    /// The number of partitions that a policy covers. This visits each of its topics.
    pub fn partitions_under(&self, policy: &Policy) -> usize {
        self.topics_under(policy).map(|topic| topic.partitions as usize).sum()
    }

    /// Like [`Image::policies_of`], with the number of partitions under each policy that limits it.
    pub(crate) fn counted_policies_of<'a>(
        &'a self,
        topic: &'a str,
    ) -> impl Iterator<Item = (&'a Policy, usize)> {
        let Policies { entries, totals } = &self.policies;
        let positions = Policies::covering(entries, topic);
        positions.map(|position| (&*entries[position].policy, totals[position]))
    }

    /// Replaces or removes the policy with this name.
    pub(super) fn store_policy(&mut self, name: &str, policy: Option<&Arc<Policy>>) {
        let known = self.policies().cloned().zip(self.policies.totals.iter().copied());
        let others = known.filter(|(other, _)| other.name() != name);
        let counted = others.chain(policy.map(|policy| self.with_total(policy))).collect();
        self.policies = Policies::of(counted);
    }

    /// The policies, with totals that are counted again.
    pub(super) fn recounted_policies(&self) -> Policies {
        Policies::of(self.policies().map(|policy| self.with_total(policy)).collect())
    }

    fn with_total(&self, policy: &Arc<Policy>) -> (Arc<Policy>, usize) {
        (policy.clone(), policy.max_total_partitions.map_or(0, |_| self.partitions_under(policy)))
    }
}
