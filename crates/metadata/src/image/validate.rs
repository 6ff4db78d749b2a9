//! The invariants of an image, all in one place.
//!
//! Every build checks a partition or broker when a batch changes it. Development builds also check the
//! whole image after every batch, if it is small.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::{BrokerId, PartitionId};

use super::{Image, index};
use crate::config::ResourceKind;
use crate::doubts::Doubts;
use crate::partition::Partition;

impl Image {
    /// Checks every invariant.
    ///
    /// # Errors
    /// A description of the first invariant that does not hold.
    pub fn validate(&self) -> Result<(), String> {
        self.check_brokers_and_states()?;
        self.check_topics()?;
        self.check_index()
    }

    pub(super) fn check_brokers_and_states(&self) -> Result<(), String> {
        self.brokers.keys().try_for_each(|id| self.check_broker(*id))?;
        self.check_tiers()?;
        self.examples_where(|_| true).into_iter().try_for_each(|id| {
            self.check_partition(id, self.partition(id).expect("an example exists"))
        })
    }

    pub(super) fn check_broker(&self, id: BrokerId) -> Result<(), String> {
        let serving = self.broker(id).is_some_and(|b| !b.fenced);
        let leaders = self.load(id).leaders;
        if !serving && leaders > 0 {
            return Err(format!("broker {id} is fenced or gone, but leads {leaders} partitions"));
        }
        match self.broker(id) {
            Some(broker) if broker.epoch > self.last_broker_epoch => {
                Err(format!("broker {id} has epoch {}, which was never given", broker.epoch))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_partition(&self, id: PartitionId, p: &Partition) -> Result<(), String> {
        let rule = |holds: bool, rule: &str| {
            if holds { Ok(()) } else { Err(format!("partition {id}: expected that {rule}: {p:?}")) }
        };
        rule(!p.replicas.is_empty(), "it has replicas")?;
        rule(distinct(&p.replicas), "its replicas are distinct")?;
        rule(p.directories.len() == p.replicas.len(), "each replica has a directory")?;
        let subset = |set: &[BrokerId]| distinct(set) && set.iter().all(|b| p.replicas.contains(b));
        rule(subset(&p.isr), "its ISR is a set of replicas")?;
        rule(subset(&p.elr), "its ELR is a set of replicas")?;
        rule(subset(&p.adding) && subset(&p.removing), "it adds and removes only replicas")?;
        rule(p.replicas.iter().any(|b| !p.removing.contains(b)), "it keeps a replica")?;
        rule(!p.isr.iter().any(|b| p.elr.contains(b)), "ISR and ELR are disjoint")?;
        let under_min = p.isr.len() < self.min_insync_of(p) || !p.has_verified_isr();
        rule(p.elr.is_empty() || under_min, "an ISR of min.insync.replicas has no ELR beside it")?;
        let fenced = |b: &BrokerId| self.broker(*b).is_none_or(|b| b.fenced);
        rule(p.isr.len() < 2 || !p.isr.iter().any(fenced), "only the last ISR member is fenced")?;
        let Doubts { unverified, damaged, unusable } = &p.doubts;
        rule([unverified, damaged, unusable].iter().all(|set| subset(set)), "it doubts replicas")?;
        let waits = |b: &BrokerId| p.elr.contains(b) || p.isr == [*b];
        rule(unverified.iter().all(waits), "an unverified replica is eligible, or alone in sync")?;
        let Some(leader) = p.leader else { return Ok(()) };
        rule(p.isr.contains(&leader), "the leader is in sync")?;
        rule(!fenced(&leader), "the leader is not fenced")?;
        rule(self.serves(leader, p), "the leader's directory is online")
    }

    fn check_topics(&self) -> Result<(), String> {
        if self.topics.len() != self.topics_by_name.len() {
            return Err("the numbers of topics and of topic names differ".to_owned());
        }
        let mut partitions = 0;
        for topic in self.topics.values() {
            if self.topics_by_name.get(&topic.name) != Some(topic) {
                return Err(format!("topic {} is not found by its name", topic.name));
            }
            let numbers = self.partitions_of(topic.id).map(|(id, _)| id.index);
            if !numbers.eq(0..topic.partitions) {
                return Err(format!("partitions of topic {} are not numbered from 0", topic.name));
            }
            let settings = self.own_settings(&topic.name);
            if self.partitions_of(topic.id).any(|(_, row)| row.shared.settings != settings) {
                return Err(format!("a partition of topic {} has outdated settings", topic.name));
            }
            partitions += usize::try_from(topic.partitions).unwrap_or(0);
        }
        if partitions != self.partitions.len() {
            return Err("a partition has no topic".to_owned());
        }
        Ok(())
    }

    fn check_index(&self) -> Result<(), String> {
        let mut fresh = index::Index::default();
        for topic in self.topics.values() {
            fresh.add_topic(&topic.name);
        }
        for configs in self.configs_of_kind(ResourceKind::Topic) {
            fresh.add_configs(configs.clone());
        }
        let mut counts = BTreeMap::new();
        for (_, row) in self.partitions() {
            counts.entry(row.shared.address()).or_insert((&row.shared, 0)).1 += 1;
        }
        for (shared, partitions) in counts.into_values() {
            let known = self.index.states.get_key_value(shared);
            if known.is_none_or(|(known, _)| !Arc::ptr_eq(known, shared)) {
                return Err(format!("a partition does not share its state: {shared:?}"));
            }
            fresh.intern(shared.clone());
            fresh.add(shared, partitions);
        }
        if fresh == self.index && self.policies == self.recounted_policies() {
            Ok(())
        } else {
            Err("the index is out of date".to_owned())
        }
    }
}

fn distinct(brokers: &[BrokerId]) -> bool {
    brokers.iter().enumerate().all(|(place, broker)| !brokers[..place].contains(broker))
}
