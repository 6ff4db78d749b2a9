//! What differs between two images; cheap, since images share what did not change.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::ordmap::{DiffItem, OrdMap};
use millrace_model::{BrokerId, PartitionId, TopicId};

use super::rows::{Differences, Rows};
use super::{Image, Topic};
use crate::broker::Broker;
use crate::config::Resource;
use crate::partition::Partition;

/// An entry that differs between two images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed<K, V> {
    /// The entry's key.
    pub id: K,
    /// The old value; `None` if the entry is new.
    pub before: Option<V>,
    /// The new value; `None` if the entry is gone.
    pub after: Option<V>,
}

/// The differences between two images. Each list is sorted by key.
///
/// ACLs, credentials and quotas are left out: nodes look them up in the newest image.
#[derive(Clone, Debug, Default)]
pub struct Delta {
    /// Brokers registered, changed or gone.
    pub brokers: Vec<Changed<BrokerId, Arc<Broker>>>,
    /// Controllers registered, changed or gone.
    pub controllers: Vec<BrokerId>,
    /// Topics that are new.
    pub topics_created: Vec<Arc<Topic>>,
    /// Topics that are gone. A topic that was created again is in both lists, under two ids.
    pub topics_deleted: Vec<Arc<Topic>>,
    /// Partitions that are new, changed or gone.
    pub partitions: PartitionDelta,
    /// Resources whose settings changed. The cluster is among them if other [`Broker::file_defaults`] may hold.
    pub configs: Vec<Resource>,
    /// Features whose finalized version changed.
    pub features: Vec<String>,
    /// Partitions whose pointer to the tier moved or is gone.
    pub tiers: Vec<PartitionId>,
    /// Topics that got a tier, lost it, or have another one.
    pub tiered_topics: Vec<TopicId>,
    /// Whether the cluster's home in the store, its claim to it, or the list of removed tiers, changed.
    pub tier_store: bool,
    /// Whether a job began or ended, or has changed.
    pub job: bool,
}

/// The partitions that differ between two images. One record can change a million of them, so they
/// are found only when a reader asks.
#[derive(Clone, Debug, Default)]
pub struct PartitionDelta {
    old: Rows,
    new: Rows,
}

/// Partitions that changed from one state to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateDelta<'a> {
    /// The first of the partitions.
    pub example: PartitionId,
    /// The example in the old image; `None` if the partitions are new.
    pub before: Option<&'a Partition>,
    /// The example in the new image; `None` if the partitions are gone.
    pub after: Option<&'a Partition>,
    /// How many partitions changed alike, except for their epochs.
    pub partitions: usize,
}

impl Delta {
    /// What differs from `old` to `new`. Either image may come from a snapshot.
    pub fn between(old: &Image, new: &Image) -> Delta {
        let mut delta = Delta {
            brokers: changes(&old.brokers, &new.brokers).collect(),
            controllers: changes(&old.controllers, &new.controllers).map(|c| c.id).collect(),
            partitions: PartitionDelta { old: old.partitions.clone(), new: new.partitions.clone() },
            configs: changes(&old.configs, &new.configs).map(|c| c.id).collect(),
            features: changes(&old.features, &new.features).map(|c| c.id).collect(),
            tiers: changes(&old.tiers.pointers, &new.tiers.pointers).map(|c| c.id).collect(),
            tiered_topics: changes(&old.tiers.topics, &new.tiers.topics).map(|c| c.id).collect(),
            tier_store: old.tiers.home != new.tiers.home
                || old.tiers.owner != new.tiers.owner
                || changes(&old.tiers.removed, &new.tiers.removed).next().is_some(),
            job: old.job() != new.job(),
            ..Delta::default()
        };
        for change in changes(&old.topics, &new.topics) {
            match (change.before, change.after) {
                (None, Some(topic)) => delta.topics_created.push(topic),
                (Some(topic), None) => delta.topics_deleted.push(topic),
                _ => {}
            }
        }
        if delta.changes_file_defaults(old, new) && !delta.configs.contains(&Resource::cluster()) {
            delta.configs.push(Resource::cluster());
        }
        delta
    }

    /// Whether a broker has registered other defaults, and the brokers disagree in one of the two images.
    fn changes_file_defaults(&self, old: &Image, new: &Image) -> bool {
        let has_changed = |change: &Changed<BrokerId, Arc<Broker>>| {
            let before = change.before.as_ref().map(|broker| &broker.file_defaults);
            before != change.after.as_ref().map(|broker| &broker.file_defaults)
        };
        let has_disagreement = |image: &Image| {
            let all = image.brokers().map(|broker| &broker.file_defaults);
            let mut registered = all.filter(|defaults| !defaults.is_empty());
            registered.next().is_some_and(|first| registered.any(|other| other != first))
        };
        self.brokers.iter().any(has_changed) && (has_disagreement(old) || has_disagreement(new))
    }

    /// Whether nothing differs.
    pub fn is_empty(&self) -> bool {
        self.brokers.is_empty()
            && self.controllers.is_empty()
            && self.topics_created.is_empty()
            && self.topics_deleted.is_empty()
            && self.configs.is_empty()
            && self.features.is_empty()
            && self.tiers.is_empty()
            && self.tiered_topics.is_empty()
            && !self.tier_store
            && !self.job
            && self.partitions.is_empty()
    }
}

impl PartitionDelta {
    /// All partitions that are new, changed or gone, by id.
    pub fn iter(&self) -> impl Iterator<Item = Changed<PartitionId, &Partition>> {
        self.old.differences(&self.new)
    }

    /// The partitions that are new or gone, or have other replicas or directories, by id. If only
    /// leaders and ISRs changed, this reads no partition.
    pub fn placed(&self) -> impl Iterator<Item = Changed<PartitionId, &Partition>> {
        let differences = if self.old.is_placed_as(&self.new) {
            Differences::default()
        } else {
            self.old.differences(&self.new)
        };
        differences.filter(|change| {
            change.before.zip(change.after).is_none_or(|(before, after)| {
                before.replicas != after.replicas || before.directories != after.directories
            })
        })
    }

    /// How one partition changed; `None` if it did not.
    pub fn get(&self, id: PartitionId) -> Option<Changed<PartitionId, &Partition>> {
        let before = self.old.get(id);
        let after = self.new.get(id);
        (before != after).then_some(Changed { id, before, after })
    }

    /// The changes, counted by their old and new state, in the order of their examples.
    pub fn by_state(&self) -> Vec<StateDelta<'_>> {
        let address = |row: Option<&Partition>| row.map_or(0, |row| row.shared.address());
        let mut places = BTreeMap::new();
        let mut deltas = Vec::new();
        for Changed { id, before, after } in self.iter() {
            let place = *places.entry((address(before), address(after))).or_insert_with(|| {
                deltas.push(StateDelta { example: id, before, after, partitions: 0 });
                deltas.len() - 1
            });
            deltas[place].partitions += 1;
        }
        deltas
    }

    /// Whether no partition differs.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

fn changes<K: Ord + Clone, V: PartialEq + Clone>(
    old: &OrdMap<K, V>,
    new: &OrdMap<K, V>,
) -> impl Iterator<Item = Changed<K, V>> {
    old.diff(new).map(|difference| {
        let (id, before, after) = match difference {
            DiffItem::Add(key, new) => (key, None, Some(new)),
            DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
            DiffItem::Remove(key, old) => (key, Some(old), None),
        };
        Changed { id: id.clone(), before: before.cloned(), after: after.cloned() }
    })
}
