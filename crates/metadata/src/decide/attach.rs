//! Topics that are made from the objects of a cluster that is gone (TIER-22).

use millrace_model::{ErrorCode, LeaderEpoch, PartitionId, StoreClaim, StoreOwner, Tier};

use super::configs::AnyConfig;
use super::create_topics::{
    Checks, MAX_PARTITIONS_AT_ONCE, NewTopic, TopicDefaults, too_many_partitions,
};
use super::tiers::check_home;
use super::{Draft, OwnerChange, Refusal, refuse};
use crate::image::tier_prefix;
use crate::record::{Record, TierRecord};

/// A topic whose tier is in the store already. The broker has checked its settings and its policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredTopic {
    /// The folder of the store in which the tier lies.
    pub home: String,
    /// The topic's name.
    pub name: String,
    /// How many replicas each partition gets.
    pub replication_factor: i16,
    /// The topic's own settings.
    pub settings: Vec<(String, String)>,
    /// The pointer of each partition, by number. All have the same id.
    pub pointers: Vec<Tier>,
    /// The first leader epoch. It lies above those in the names of all objects.
    pub leader_epoch: LeaderEpoch,
    /// A random number, from which the topic's id and the places of its replicas follow.
    pub seed: u64,
}

impl StoredTopic {
    /// The same topic without records, with so many partitions.
    pub fn as_new(&self, partitions: i32) -> NewTopic {
        let setting = |(name, value): &(String, String)| (name.clone(), Some(value.clone()));
        NewTopic {
            name: self.name.clone(),
            partitions,
            replication_factor: self.replication_factor,
            assignments: Vec::new(),
            configs: self.settings.iter().map(setting).collect(),
        }
    }
}

impl Draft {
    /// Makes `home` the cluster's folder in the store. Codes: those of [`OwnerChange::ForgetHome`].
    pub(super) fn enter_home(&mut self, home: &str, claim: StoreClaim) -> Result<(), Refusal> {
        if self.image.store_owner().is_some_and(|owner| owner.claim == claim) {
            return Ok(());
        }
        self.change_owner(OwnerChange::ForgetHome)?;
        check_home(home)?;
        self.push(Record::Tier(TierRecord::Home(home.to_owned())));
        let owner = StoreOwner { claim, renewal_ms: 0, is_adopting: false };
        self.push(Record::Tier(TierRecord::Owner(owner)));
        Ok(())
    }

    /// Makes the topic and its pointers in one step, so that no producer can write below their ends.
    ///
    /// Codes: those of CreateTopics; INVALID_REQUEST if the tier is not free to be attached.
    pub(super) fn attach(&mut self, stored: &StoredTopic) -> Result<(), Refusal> {
        let image = &self.image;
        let Some(tier) = stored.pointers.first().map(|first| first.id) else {
            return refuse(ErrorCode::InvalidRequest, "A topic needs a partition.");
        };
        if image.topic_named(&stored.name).and_then(|topic| image.tier_id(topic.id)) == Some(tier) {
            return Ok(());
        }
        let is_sound = |pointer: &Tier| {
            pointer.id == tier
                && (0..=pointer.end.get()).contains(&pointer.start.get())
                && pointer
                    .manifest
                    .map_or(pointer.is_empty(), |name| name.epoch <= stored.leader_epoch)
        };
        if image.tier_home() != Some(&stored.home)
            || image.store_owner().is_none_or(|owner| owner.is_adopting)
            || image.tiered_topics().any(|(_, other)| other == tier)
            || !stored.pointers.iter().all(is_sound)
        {
            return refuse(ErrorCode::InvalidRequest, "The tier cannot be attached now.");
        }
        if stored.pointers.len() > MAX_PARTITIONS_AT_ONCE {
            return Err(too_many_partitions());
        }
        let new = stored.as_new(stored.pointers.len() as i32);
        let defaults = TopicDefaults { partitions: 1, replication_factor: 1 };
        let epoch = Some(stored.leader_epoch);
        let mut random = numbers_from(stored.seed);
        let checks = Checks { settings: &AnyConfig, policies: None };
        let created = self.create_topic(&checks, &new, defaults, None, epoch, &mut random)?;
        if self.image.is_removed_tier(&tier_prefix(&created.name, tier)) {
            return refuse(ErrorCode::InvalidRequest, "The tier is being deleted.");
        }
        let topic = created.id;
        self.push(Record::Tier(TierRecord::Topic { topic, id: Some(tier) }));
        for (index, tier) in (0..).zip(&stored.pointers).filter(|(_, one)| one.manifest.is_some()) {
            let id = PartitionId { topic, index };
            self.push(Record::Tier(TierRecord::Pointer { id, tier: *tier }));
        }
        Ok(())
    }
}

/// Knuth's linear congruential generator. Its high bits are the better ones.
fn numbers_from(mut state: u64) -> impl FnMut() -> u64 {
    move || {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        state.rotate_left(32)
    }
}
