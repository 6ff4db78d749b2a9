//! Tiers: enabling and disabling them, and the moves of their pointers.
//!
//! Objects never change, and only the pointer says which of them count. It moves only for the
//! current leader, and only from the manifest that this leader has seen. So a deposed leader is
//! fenced without any help from the store.

use std::collections::BTreeMap;

use millrace_model::limits::MAX_TIER_HOME_BYTES;
use millrace_model::{
    BrokerId, ErrorCode, LeaderEpoch, ObjectName, Offset, PartitionId, Planted, StoreClaim, Tier,
    TierId, TopicId, Uuid,
};

use super::{
    Decision, Draft, OwnerChange, Refusal, StoredTopic, all_or_nothing, find_partition,
    internal_topics, refuse,
};
use crate::config::{Resource, ResourceKind, names};
use crate::feature::FeatureRange;
use crate::image::{Image, tier_prefix};
use crate::record::{Record, TierRecord};

/// What a broker asks about tiers. Each change may be repeated until it is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TierChange {
    /// The leader has written a new manifest.
    Move {
        /// Which partition.
        id: PartitionId,
        /// The epoch in which the broker leads it.
        leader_epoch: LeaderEpoch,
        /// The manifest from which the new one was made.
        replaces: Option<ObjectName>,
        /// The new pointer. If the start has moved further meanwhile, it stays there.
        to: Tier,
    },
    /// The leader deletes the records before `start`. A start beyond the end takes the end along.
    Start {
        /// Which partition.
        id: PartitionId,
        /// The epoch in which the broker leads it.
        leader_epoch: LeaderEpoch,
        /// The id of the topic's tier.
        tier: TierId,
        /// The new log start; at most the high watermark.
        start: Offset,
        /// The leader epoch of the record before `start`, if that is not in the tier.
        epoch_before: LeaderEpoch,
    },
    /// The broker has written the cluster's identity into this folder. The first folder stays.
    Home(String),
    /// The broker has emptied this folder of a removed tier for the last time.
    Forget(String),
    /// A change of the cluster's claim to the store.
    Owner(OwnerChange),
    /// An operator has a cluster without tiers take over the folder of a cluster that is gone.
    Enter {
        /// The folder.
        home: String,
        /// A claim above all that the folder has.
        claim: StoreClaim,
    },
    /// An operator makes a topic from objects in the cluster's folder.
    Attach(Box<StoredTopic>),
}

/// Decides a change that `broker` asks for.
///
/// Codes: FENCED_LEADER_EPOCH; INVALID_UPDATE_VERSION if the pointer has another manifest;
/// UNKNOWN_TOPIC_ID if the topic or its tier is gone; UNKNOWN_TOPIC_OR_PARTITION; INVALID_REQUEST.
pub fn change_tier(
    image: &Image,
    broker: BrokerId,
    change: &TierChange,
) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        let record = match *change {
            TierChange::Move { id, leader_epoch, replaces, to } => {
                let known = find_tier(image, id, to.id)?;
                if known.manifest.is_some() && known.manifest == to.manifest {
                    return check_repeated(&known, &to);
                }
                check_leader(image, id, broker, leader_epoch)?;
                check_manifest(image, &known, leader_epoch, replaces, &to)?;
                let tier = moved(&known, to)?;
                if image.store_owner().is_some_and(|owner| owner.is_adopting) {
                    // Only a new leadership begins a log anew that ends before its tier (REPL-23).
                    draft.change_each(vec![id], |change| change.new_epoch = true);
                }
                TierRecord::Pointer { id, tier }
            }
            TierChange::Start { id, leader_epoch, tier, start, epoch_before } => {
                let known = find_tier(image, id, tier)?;
                check_leader(image, id, broker, leader_epoch)?;
                if start <= known.start {
                    return Ok(());
                }
                let end_epoch = if start > known.end { epoch_before } else { known.end_epoch };
                let tier = Tier { start, end: known.end.max(start), end_epoch, ..known };
                TierRecord::Pointer { id, tier }
            }
            TierChange::Owner(change) => return draft.change_owner(change),
            TierChange::Enter { ref home, claim } => return draft.enter_home(home, claim),
            TierChange::Attach(ref stored) => return draft.attach(stored),
            TierChange::Home(_) if image.tier_home().is_some() => return Ok(()),
            TierChange::Home(ref home) => {
                check_home(home)?;
                TierRecord::Home(home.clone())
            }
            TierChange::Forget(ref prefix) if !image.is_removed_tier(prefix) => return Ok(()),
            TierChange::Forget(ref prefix) => TierRecord::Forgotten { prefix: prefix.clone() },
        };
        draft.push(Record::Tier(record));
        Ok(())
    })
}

fn find_tier(image: &Image, id: PartitionId, tier: TierId) -> Result<Tier, Refusal> {
    find_partition(image, id)?;
    let known = image.tier(id).filter(|known| known.id == tier);
    known.ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicId, "The tier was removed."))
}

/// A move to the current manifest was granted before, unless the name was used twice.
fn check_repeated(known: &Tier, to: &Tier) -> Result<(), Refusal> {
    if known.checksum == to.checksum {
        return Ok(());
    }
    refuse(ErrorCode::InvalidUpdateVersion, "The tier has another manifest of that name.")
}

fn check_leader(
    image: &Image,
    id: PartitionId,
    broker: BrokerId,
    epoch: LeaderEpoch,
) -> Result<(), Refusal> {
    let partition = find_partition(image, id)?;
    if Planted::CommitInAnyEpoch.is_here() {
        return Ok(());
    }
    if partition.leader == Some(broker) && partition.leader_epoch == epoch {
        return Ok(());
    }
    Err(ErrorCode::FencedLeaderEpoch.into())
}

/// The names of a tier's manifests must rise: leaders delete unnamed objects below the current one.
fn check_manifest(
    image: &Image,
    known: &Tier,
    epoch: LeaderEpoch,
    replaces: Option<ObjectName>,
    to: &Tier,
) -> Result<(), Refusal> {
    if image.tier_home().is_none() {
        return refuse(
            ErrorCode::InvalidRequest,
            "The cluster has no directory in the object store yet.",
        );
    }
    if known.manifest != replaces {
        return refuse(ErrorCode::InvalidUpdateVersion, "The tier has another manifest.");
    }
    if to.manifest.is_none_or(|name| name.epoch != epoch) || to.manifest <= replaces {
        let why = "A manifest must be of the leader's epoch, and newer than the one it replaces.";
        return refuse(ErrorCode::InvalidRequest, why);
    }
    Ok(())
}

fn moved(known: &Tier, to: Tier) -> Result<Tier, Refusal> {
    let start = known.start.max(to.start);
    if to.end >= known.end && to.end >= start {
        return Ok(Tier { start, ..to });
    }
    if known.is_empty() && to.start <= to.end {
        // The start has passed the upload, and has taken the end along.
        return Ok(Tier { start, end: known.end, end_epoch: known.end_epoch, ..to });
    }
    refuse(ErrorCode::InvalidRequest, "The end of a tier cannot go back, or lie before its start.")
}

pub(super) fn check_home(home: &str) -> Result<(), Refusal> {
    if home.is_empty() || home.len() > MAX_TIER_HOME_BYTES || home.contains('/') {
        return refuse(
            ErrorCode::InvalidRequest,
            "The cluster's location in the object store is not a valid directory name.",
        );
    }
    Ok(())
}

pub(super) fn is_true(settings: &BTreeMap<String, String>, name: &str) -> bool {
    settings.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn has_store(features: &[FeatureRange]) -> bool {
    features.contains(&FeatureRange::tier_store())
}

/// Refuses a broker without a store while a topic has a tier. It could not serve the older records.
pub(super) fn check_store(image: &Image, features: &[FeatureRange]) -> Result<(), Refusal> {
    let tiered = image.tiered_topics().next().and_then(|(topic, _)| image.topic(topic));
    let Some(topic) = tiered.filter(|_| !has_store(features)) else { return Ok(()) };
    let why = format!(
        "Unable to register because the topic {} has tiered storage, and this broker has no \
         object store; set remote.log.storage.system.enable=true and millrace.remote.url.",
        topic.name
    );
    refuse(ErrorCode::UnsupportedVersion, why)
}

impl Draft {
    /// Refuses the new settings of a topic if they enable or disable its tier, and may not.
    pub(super) fn check_tier_settings(
        &self,
        topic: &str,
        settings: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let has_tier = self.image.topic_named(topic).and_then(|topic| self.image.tier_id(topic.id));
        match (has_tier.is_some(), is_true(settings, names::REMOTE_STORAGE_ENABLE)) {
            (false, true) => self.check_enabling(topic),
            (true, false) if !is_true(settings, names::REMOTE_LOG_DELETE_ON_DISABLE) => refuse(
                ErrorCode::InvalidConfig,
                "It is invalid to disable remote storage without deleting remote data. If you want \
                 to keep the remote data and turn to read only, please set \
                 `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable \
                 remote storage and delete all remote data, please set \
                 `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
            ),
            _ => Ok(()),
        }
    }

    fn check_enabling(&self, topic: &str) -> Result<(), Refusal> {
        if internal_topics::is_internal(topic) {
            let why = format!("The internal topic {topic} cannot have remote log storage.");
            return refuse(ErrorCode::InvalidConfig, why);
        }
        if !self.image.brokers().any(|broker| has_store(&broker.features)) {
            let why = "Tiered Storage functionality is disabled in the broker. Topic cannot be \
                       configured with remote log storage.";
            return refuse(ErrorCode::InvalidConfig, why);
        }
        let lacking = self.image.brokers().find(|broker| !has_store(&broker.features));
        let Some(broker) = lacking else { return Ok(()) };
        let why = format!(
            "All brokers need an object store before a topic has tiered storage, but broker {} \
             has none; set remote.log.storage.system.enable=true there, or unregister a broker \
             that was removed permanently.",
            broker.id
        );
        refuse(ErrorCode::UnsupportedVersion, why)
    }

    /// Enables or disables the tier of a topic, as its checked settings say.
    pub(super) fn follow_tier_settings(&mut self, resource: &Resource) {
        let topic = self.image.topic_named(&resource.name).cloned();
        let Some(topic) = topic.filter(|_| resource.kind == ResourceKind::Topic) else { return };
        let settings = self.image.configs_of(resource);
        if !settings.is_some_and(|settings| is_true(settings, names::REMOTE_STORAGE_ENABLE)) {
            return self.remove_tier(topic.id);
        }
        if self.image.tier_id(topic.id).is_some() {
            return;
        }
        // The topic's id is random, and the image's version never returns. One batch may enable a
        // topic several times.
        let first =
            u128::from_be_bytes(topic.id.0.0) ^ (u128::from(self.image.version().get()) << 32);
        let ids = (1..=u32::MAX).map(|count| first ^ u128::from(count));
        let id = ids
            .map(|bits| TierId(Uuid(bits.to_be_bytes())))
            .find(|id| !self.image.is_removed_tier(&tier_prefix(&topic.name, *id)));
        self.push(Record::Tier(TierRecord::Topic { topic: topic.id, id }));
    }

    /// Ends the tier of a topic, if it has one, and records that its objects are to be deleted.
    pub(super) fn remove_tier(&mut self, topic: TopicId) {
        let Some(prefix) = self.image.tier_prefix(topic) else { return };
        self.push(Record::Tier(TierRecord::Topic { topic, id: None }));
        // No broker uploads before the home is recorded.
        if self.image.tier_home().is_some() {
            self.push(Record::Tier(TierRecord::Removed { prefix }));
        }
    }
}
