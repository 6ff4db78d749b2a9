//! What differs between two images; cheap, since images share what did not change.

use std::sync::Arc;

use imbl::ordmap::{DiffItem, OrdMap};
use millrace_model::{BrokerId, PartitionId};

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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    pub partitions: Vec<Changed<PartitionId, Arc<Partition>>>,
    /// Resources whose settings changed.
    pub configs: Vec<Resource>,
    /// Features whose finalized version changed.
    pub features: Vec<String>,
}

impl Delta {
    /// What differs from `old` to `new`. Either image may come from a snapshot.
    pub fn between(old: &Image, new: &Image) -> Delta {
        let mut delta = Delta {
            brokers: changes(&old.brokers, &new.brokers).collect(),
            controllers: changes(&old.controllers, &new.controllers).map(|c| c.id).collect(),
            partitions: changes(&old.partitions, &new.partitions).collect(),
            configs: changes(&old.configs, &new.configs).map(|c| c.id).collect(),
            features: changes(&old.features, &new.features).map(|c| c.id).collect(),
            ..Delta::default()
        };
        for change in changes(&old.topics, &new.topics) {
            match (change.before, change.after) {
                (None, Some(topic)) => delta.topics_created.push(topic),
                (Some(topic), None) => delta.topics_deleted.push(topic),
                _ => {}
            }
        }
        delta
    }

    /// Whether nothing differs.
    pub fn is_empty(&self) -> bool {
        *self == Delta::default()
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
