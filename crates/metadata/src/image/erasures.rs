//! The erasures of an image, and what each open one waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use millrace_model::{BrokerId, PartitionId, Planted, TopicId, TopicName, Uuid};

use super::Image;
use crate::erasure::{Awaited, ErasedUpTo, Erasure, ErasureProgress, ErasureRecord, WaitReason};
use crate::partition::Partition;

/// All that an image knows of erasures. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ErasureState {
    /// The oldest first.
    open: Arc<Vec<Arc<Erasure>>>,
    /// In the order of their completion.
    complete: Arc<Vec<Arc<Erasure>>>,
    /// The existing topics for which an erasure was ever ordered, each with its newest fulfilled order.
    topics: OrdMap<TopicId, ErasedUpTo>,
}

impl ErasureState {
    /// Whether no record has changed the state since one was cloned from the other. This takes constant time.
    pub fn is_same(&self, other: &ErasureState) -> bool {
        Arc::ptr_eq(&self.open, &other.open)
            && Arc::ptr_eq(&self.complete, &other.complete)
            && self.topics.ptr_eq(&other.topics)
    }

    pub(super) fn write(&mut self, record: &ErasureRecord) -> Result<(), String> {
        match record {
            ErasureRecord::Order(order) => {
                if self.complete.iter().any(|known| known.id == order.id) {
                    return Err(format!("erasure {} is complete", order.id));
                }
                Arc::make_mut(&mut self.open).retain(|known| known.id != order.id);
                let is_open = order.completed_at.is_none();
                let list = if is_open { &mut self.open } else { &mut self.complete };
                Arc::make_mut(list).push(order.clone());
            }
            ErasureRecord::Report(report) => {
                let mut open = Arc::make_mut(&mut self.open).iter_mut();
                let order = open.find(|order| order.id == report.id);
                let order = order.ok_or_else(|| format!("erasure {} is not open", report.id))?;
                let order = Arc::make_mut(order);
                order.brokers.extend(report.broker);
                order.tiers.extend(&report.tiers);
                order.records = order.records.saturating_add(report.records);
            }
            ErasureRecord::Forgotten(id) => {
                Arc::make_mut(&mut self.complete).retain(|known| known.id != *id);
            }
            ErasureRecord::Topic(id) => _ = self.topics.entry(*id).or_default(),
            ErasureRecord::Fulfilled(id, covered) => _ = self.topics.insert(*id, *covered),
        }
        Ok(())
    }

    pub(super) fn remove_topic(&mut self, id: TopicId) {
        self.topics.remove(&id);
    }

    pub(super) fn records(&self) -> impl Iterator<Item = ErasureRecord> + '_ {
        let orders = self.complete.iter().chain(self.open.iter()).cloned();
        let topics = self.topics.iter().map(|(id, covered)| match covered.number {
            0 => ErasureRecord::Topic(*id),
            _ => ErasureRecord::Fulfilled(*id, *covered),
        });
        orders.map(ErasureRecord::Order).chain(topics)
    }
}

impl Image {
    /// The erasures, for a caller that wants to notice a change.
    pub fn erasure_state(&self) -> &ErasureState {
        &self.erasures
    }

    /// The newest numbered order of an existing topic that is complete and was not cancelled.
    pub fn erased_up_to(&self, topic: TopicId) -> ErasedUpTo {
        self.erasures.topics.get(&topic).copied().unwrap_or_default()
    }

    /// For each existing topic with a numbered order, what the logs of `broker` must have been through.
    pub fn erasure_progress(&self, broker: BrokerId) -> BTreeMap<TopicId, ErasureProgress> {
        let fulfilled = self.erasures.topics.iter().filter(|(_, covered)| covered.number > 0);
        let mut all = BTreeMap::from_iter(fulfilled.map(|(id, covered)| {
            (*id, ErasureProgress { required: *covered, newest: covered.number })
        }));
        for order in self.erasures().filter(|order| order.number > 0) {
            for (topic, covered) in order.coverage().filter(|(topic, _)| self.was_erased(*topic)) {
                let progress = all.entry(topic).or_default();
                progress.newest = progress.newest.max(order.number);
                // Only an open order has reports.
                if order.brokers.contains(&broker) {
                    progress.required = progress.required.max(covered);
                }
            }
        }
        all
    }

    /// The erasures that are not complete, the oldest first.
    pub fn open_erasures(&self) -> &[Arc<Erasure>] {
        &self.erasures.open
    }

    /// The last erasure that became complete without being cancelled.
    pub fn newest_fulfilled_erasure(&self) -> Option<Uuid> {
        self.complete_erasures().iter().rfind(|order| !order.is_cancelled).map(|order| order.id)
    }

    /// The complete or cancelled erasures that the cluster remembers, in the order of their ends.
    pub fn complete_erasures(&self) -> &[Arc<Erasure>] {
        &self.erasures.complete
    }

    /// All erasures, the open ones last.
    pub fn erasures(&self) -> impl DoubleEndedIterator<Item = &Arc<Erasure>> {
        self.complete_erasures().iter().chain(self.open_erasures())
    }

    /// One erasure.
    pub fn erasure(&self, id: Uuid) -> Option<&Arc<Erasure>> {
        self.erasures().rfind(|order| order.id == id)
    }

    /// Whether an erasure was ever ordered for this existing topic.
    pub fn was_erased(&self, topic: TopicId) -> bool {
        self.erasures.topics.contains_key(&topic)
    }

    /// The existing topics for which an erasure was ever ordered.
    pub fn erased_topics(&self) -> impl Iterator<Item = TopicId> {
        self.erasures.topics.keys().copied()
    }

    /// The names of those topics, and of the deleted ones that a remembered erasure names.
    pub fn erased_topic_names(&self) -> BTreeSet<(TopicId, TopicName)> {
        let existing =
            self.erased_topics().filter_map(|id| Some((id, self.topic(id)?.name.clone())));
        let named = self.erasures().flat_map(|order| order.topics.iter());
        existing.chain(named.map(|topic| (topic.id, topic.name.clone()))).collect()
    }

    /// The partitions of an open order whose tiers are not rewritten yet.
    pub fn unerased_tiers(&self, order: &Erasure) -> Vec<PartitionId> {
        let ids = order.partitions().map(|(id, ..)| id);
        ids.filter(|id| self.tier(*id).is_some() && !order.tiers.contains(id)).collect()
    }

    /// What keeps an order open, sorted: the tiers, each broker with a replica, and all other brokers
    /// that run.
    pub fn erasure_waits(&self, order: &Erasure) -> Vec<Awaited> {
        if order.completed_at.is_some() {
            return Vec::new();
        }
        let mut waits = Vec::from_iter(self.unerased_tiers(order).into_iter().map(|id| Awaited {
            broker: self.partition(id).and_then(|partition| partition.leader),
            reason: WaitReason::Tier,
            partition: Some(id),
        }));
        for (id, ..) in order.partitions() {
            let Some(partition) = self.partition(id) else { continue };
            for broker in partition.replicas.iter().filter(|id| !order.brokers.contains(id)) {
                let reason = self.wait_reason(*broker, partition);
                waits.push(Awaited { broker: Some(*broker), reason, partition: Some(id) });
            }
        }
        if Planted::ErasureForgetsOffline.is_here() {
            waits.retain(|wait| wait.reason != WaitReason::Offline);
        }
        let named = BTreeSet::from_iter(waits.iter().filter_map(|wait| wait.broker));
        let running = self.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id);
        for id in running.filter(|id| !order.brokers.contains(id) && !named.contains(id)) {
            waits.push(Awaited { broker: Some(id), reason: WaitReason::Erasing, partition: None });
        }
        waits.sort();
        waits
    }

    fn wait_reason(&self, id: BrokerId, partition: &Partition) -> WaitReason {
        match self.broker(id) {
            None => WaitReason::Unregistered,
            Some(broker) if broker.fenced => WaitReason::Offline,
            Some(_) if !self.serves(id, partition) => WaitReason::FailedDirectory,
            Some(_) => WaitReason::Erasing,
        }
    }
}
