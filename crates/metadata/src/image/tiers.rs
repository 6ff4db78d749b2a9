//! The tiers of an image. They are kept apart, so a partition without a tier costs nothing.

use std::sync::Arc;

use imbl::OrdMap;
use millrace_model::limits::MAX_TIER_TOPIC_BYTES;
use millrace_model::{PartitionId, StoreOwner, Tier, TierId, TopicId, TopicName};

use super::Image;
use crate::record::TierRecord;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tiers {
    pub home: Option<Arc<str>>,
    pub owner: Option<StoreOwner>,
    pub topics: OrdMap<TopicId, TierId>,
    /// Only the pointers that have moved.
    pub pointers: OrdMap<PartitionId, Tier>,
    pub removed: OrdMap<String, ()>,
}

/// The folder of a topic's tier below the cluster's home. A long name is cut, since the id is unique.
pub fn tier_prefix(name: &TopicName, id: TierId) -> String {
    let name = name.as_str();
    format!("{name:.MAX_TIER_TOPIC_BYTES$}-{id}")
}

impl Image {
    /// The folder of this cluster in the store, once a broker has written its identity there.
    pub fn tier_home(&self) -> Option<&str> {
        self.tiers.home.as_deref()
    }

    /// The cluster's newest claim to its home in the store.
    pub fn store_owner(&self) -> Option<StoreOwner> {
        self.tiers.owner
    }

    /// The id of a topic's tier; `None` if the topic has none.
    pub fn tier_id(&self, topic: TopicId) -> Option<TierId> {
        self.tiers.topics.get(&topic).copied()
    }

    /// The pointer of a partition; `None` if its topic has no tier.
    pub fn tier(&self, id: PartitionId) -> Option<Tier> {
        let tier = self.tier_id(id.topic)?;
        self.partition(id)?;
        Some(self.tiers.pointers.get(&id).copied().unwrap_or_else(|| Tier::new(tier)))
    }

    /// The topics that have a tier, by id.
    pub fn tiered_topics(&self) -> impl Iterator<Item = (TopicId, TierId)> {
        self.tiers.topics.iter().map(|(topic, tier)| (*topic, *tier))
    }

    /// The folder of a topic's tier below the cluster's home.
    pub fn tier_prefix(&self, topic: TopicId) -> Option<String> {
        Some(tier_prefix(&self.topic(topic)?.name, self.tier_id(topic)?))
    }

    /// The folders of former tiers that may still have objects.
    pub fn removed_tiers(&self) -> impl Iterator<Item = &str> {
        self.tiers.removed.keys().map(String::as_str)
    }

    pub(crate) fn is_removed_tier(&self, prefix: &str) -> bool {
        self.tiers.removed.contains_key(prefix)
    }

    pub(super) fn check_tiers(&self) -> Result<(), String> {
        self.tiers.records().try_for_each(|record| self.check_tier(&record))
    }

    /// Checks that the topic or partition of a record exists, unless its tier is gone again.
    pub(super) fn check_tier(&self, record: &TierRecord) -> Result<(), String> {
        match record {
            TierRecord::Topic { topic, .. }
                if self.tier_id(*topic).is_some() && self.topic(*topic).is_none() =>
            {
                Err(format!("topic {topic} has a tier, but does not exist"))
            }
            TierRecord::Pointer { id, .. }
                if self.tiers.pointers.contains_key(id) && self.partition(*id).is_none() =>
            {
                Err(format!("partition {id} has a tier, but does not exist"))
            }
            _ => Ok(()),
        }
    }
}

impl Tiers {
    pub fn write(&mut self, record: &TierRecord) -> Result<(), String> {
        match record {
            TierRecord::Home(_) if self.home.is_some() => {
                return Err("the cluster has a home already".to_owned());
            }
            TierRecord::Home(home) => self.home = Some(home.as_str().into()),
            TierRecord::Topic { topic, id: Some(id) } => {
                if self.topics.insert(*topic, *id).is_some() {
                    return Err(format!("topic {topic} has a tier already"));
                }
            }
            TierRecord::Topic { topic, id: None } => self.remove_topic(*topic),
            TierRecord::Pointer { id, tier } => self.point(*id, *tier)?,
            TierRecord::Removed { prefix } => _ = self.removed.insert(prefix.clone(), ()),
            TierRecord::Forgotten { prefix } => {
                self.removed.remove(prefix).ok_or_else(|| format!("{prefix} was not removed"))?;
            }
            TierRecord::Owner(_) if self.home.is_none() => {
                return Err("the cluster has no home to claim".to_owned());
            }
            TierRecord::Owner(owner) => self.owner = Some(*owner),
            TierRecord::HomeForgotten if !self.topics.is_empty() => {
                return Err("a topic still has a tier".to_owned());
            }
            TierRecord::HomeForgotten => *self = Tiers::default(),
        }
        Ok(())
    }

    fn point(&mut self, id: PartitionId, tier: Tier) -> Result<(), String> {
        if self.topics.get(&id.topic) != Some(&tier.id) {
            return Err(format!("topic {} does not have the tier {}", id.topic, tier.id));
        }
        let before = self.pointers.insert(id, tier).unwrap_or_else(|| Tier::new(tier.id));
        if tier.start < before.start || tier.end < before.end || tier.end < tier.start {
            return Err(format!("the tier of {id} goes back, from {before:?} to {tier:?}"));
        }
        if !tier.is_empty() && tier.manifest.is_none() {
            return Err(format!("the tier of {id} has records but no manifest"));
        }
        Ok(())
    }

    pub fn remove_topic(&mut self, topic: TopicId) {
        if self.topics.remove(&topic).is_none() {
            return;
        }
        let own = PartitionId { topic, index: 0 }..=PartitionId { topic, index: i32::MAX };
        for id in Vec::from_iter(self.pointers.range(own).map(|(id, _)| *id)) {
            self.pointers.remove(&id);
        }
    }

    /// The records that rebuild the tiers.
    pub fn records(&self) -> impl Iterator<Item = TierRecord> + '_ {
        let home = self.home.iter().map(|home| TierRecord::Home(home.to_string()));
        let topics = self
            .topics
            .iter()
            .map(|(topic, id)| TierRecord::Topic { topic: *topic, id: Some(*id) });
        let pointers =
            self.pointers.iter().map(|(id, tier)| TierRecord::Pointer { id: *id, tier: *tier });
        let removed =
            self.removed.keys().map(|prefix| TierRecord::Removed { prefix: prefix.clone() });
        home.chain(self.owner.map(TierRecord::Owner)).chain(topics).chain(pointers).chain(removed)
    }
}
