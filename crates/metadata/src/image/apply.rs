//! Applying a batch: the only writer of the image, live and at load.

mod partitions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::{
    BrokerEpoch, BrokerId, IS_DEVELOPMENT_BUILD, ImageVersion, PartitionId, SafetySetting,
};

use super::{Image, Topic};
use crate::broker::Broker;
use crate::config::{Resource, ResourceKind};
use crate::feature::{FeatureRange, RELEASE_0_6, names, supports};
use crate::record::{Batch, PartitionChange, Record};

/// Development builds check a whole image after each batch only up to this size, since that reads all rows
/// with code that is not optimized.
const MAX_VALIDATED_PARTITIONS: usize = 500;

/// Why a batch was not applied. The image is as it was before.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The batch was decided on another image. This is harmless: every node skips the entry, the
    /// image keeps its version, and the proposer decides again.
    #[error("batch was decided on image version {based_on}, but the image has version {image}")]
    Stale {
        /// The version that the batch was decided on.
        based_on: ImageVersion,
        /// The image's version.
        image: ImageVersion,
    },
    /// The log entry is not newer than the image; a bug of the caller.
    #[error("entry of version {version} comes after an image of version {image}")]
    OutOfOrder {
        /// The entry's version.
        version: ImageVersion,
        /// The image's version.
        image: ImageVersion,
    },
    /// A record does not fit the image it was decided on; a bug: stop the process.
    #[error("record {record} does not fit the image: {why}")]
    Misfit {
        /// The record's name.
        record: &'static str,
        /// What is wrong.
        why: String,
    },
    /// The records would break an invariant; a bug: stop the process.
    #[error("batch breaks an invariant: {0}")]
    Broken(String),
}

impl ApplyError {
    /// Whether skipping the entry is right; anything else must stop the process.
    pub fn is_harmless(&self) -> bool {
        matches!(self, ApplyError::Stale { .. })
    }
}

impl Image {
    /// The image after `batch`, which the log holds as `version`.
    ///
    /// The versions of an image grow with the log but need not be without gaps: only an entry that
    /// changes the image gives it a new version. A batch is applied if and only if it was decided
    /// on this very image.
    ///
    /// # Errors
    /// [`ApplyError::Stale`] when the batch must be skipped; the others are bugs. All nodes come
    /// to the same result, since it depends on the image and the batch alone.
    pub fn apply(&self, batch: &Batch, version: ImageVersion) -> Result<Image, ApplyError> {
        if batch.based_on != self.version {
            return Err(ApplyError::Stale { based_on: batch.based_on, image: self.version });
        }
        if version <= self.version {
            return Err(ApplyError::OutOfOrder { version, image: self.version });
        }
        let mut next = self.with_records(&batch.records, version)?;
        next.version = version;
        if IS_DEVELOPMENT_BUILD && next.partition_count() <= MAX_VALIDATED_PARTITIONS {
            next.validate().map_err(ApplyError::Broken)?;
        }
        Ok(next)
    }

    /// The image as it would be after `records`, still with this image's version. Further decisions
    /// of the same batch are based on it.
    ///
    /// # Errors
    /// As [`Image::apply`], but never [`ApplyError::Stale`].
    pub fn speculate(&self, records: &[Record]) -> Result<Image, ApplyError> {
        self.with_records(records, self.version.next())
    }

    fn with_records(&self, records: &[Record], version: ImageVersion) -> Result<Image, ApplyError> {
        let mut next = self.clone();
        for record in records {
            let written = next.write(record, version);
            written.map_err(|why| ApplyError::Misfit { record: record.name(), why })?;
        }
        let mut checked = BTreeSet::new();
        for record in records {
            next.check_touched_by(record, &mut checked).map_err(ApplyError::Broken)?;
        }
        Ok(next)
    }

    /// Writes one record of the log entry `version`. Invariants are not checked: they hold only at
    /// the end of a batch. After an error the image must be discarded.
    pub(crate) fn write(&mut self, record: &Record, version: ImageVersion) -> Result<(), String> {
        match record {
            Record::Cluster { id } => self.name_cluster(id)?,
            Record::NewCluster { id, voters } => {
                self.name_cluster(id)?;
                self.first_voters = Some(voters.as_slice().into());
            }
            Record::FeatureLevel { name, level } => self.set_feature(name, *level)?,
            Record::RegisterBroker(broker) => self.register(broker.clone(), version)?,
            Record::UnregisterBroker { id, epoch } => {
                self.broker_mut(*id, *epoch)?;
                self.brokers.remove(id);
            }
            Record::FenceBroker { id, epoch } => self.broker_mut(*id, *epoch)?.fenced = true,
            Record::UnfenceBroker { id, epoch } => self.broker_mut(*id, *epoch)?.fenced = false,
            Record::ShutDownBroker { id, epoch } => {
                self.broker_mut(*id, *epoch)?.shutting_down = true;
            }
            Record::BrokerDirectories { id, epoch, directories } => {
                self.broker_mut(*id, *epoch)?.directories.clone_from(directories);
            }
            Record::RegisterController(node) => {
                self.note_release(&node.features);
                self.controllers.insert(node.id, Arc::new(node.clone()));
            }
            Record::UnregisterController { id } => self.unregister_controller(*id)?,
            Record::Topic { id, name, unknown } => {
                let name = name.clone();
                self.add_topic(Topic { id: *id, name, partitions: 0, unknown: unknown.clone() })?;
            }
            Record::RemoveTopic { id } => self.remove_topic(*id)?,
            Record::Partition { id, partition } => self.add_partition(*id, partition)?,
            Record::PartitionChange(change) => self.change_listed(change, &[])?,
            Record::StateChanges(changes) => self.change_states(changes)?,
            Record::ListChange { change, others } => self.change_listed(change, others)?,
            Record::Config { resource, name, value } => self.configure(resource, name, value),
            Record::SettingFromFiles { setting, value } => self.take_from_files(*setting, value),
            Record::ProducerIds { next, .. } if *next <= self.next_producer_id => {
                return Err(format!("ids up to {} are allocated already", self.next_producer_id));
            }
            Record::ProducerIds { next, .. } => self.next_producer_id = *next,
            &Record::EpochJump { leader_epochs, producer_ids } => {
                self.raise_counters(leader_epochs, 1, producer_ids);
            }
            Record::Security(record) => self.security.write(record)?,
            Record::Tier(record) => self.tiers.write(record)?,
            Record::Erasure(record) => self.erasures.write(record)?,
            Record::Job(record) => self.jobs.write(record)?,
            Record::Policy { name, policy } => self.store_policy(name, policy.as_ref()),
        }
        Ok(())
    }

    /// Checks the invariants of the partitions or the broker that `record` changed. `checked` holds the
    /// addresses of the states that need no further check.
    fn check_touched_by(
        &self,
        record: &Record,
        checked: &mut BTreeSet<usize>,
    ) -> Result<(), String> {
        let mut check = |id: &PartitionId| match self.partition(*id) {
            Some(row) if checked.insert(row.shared.address()) => self.check_partition(*id, row),
            _ => Ok(()),
        };
        match record {
            Record::Partition { id, .. } | Record::PartitionChange(PartitionChange { id, .. }) => {
                check(id)
            }
            Record::StateChanges(changes) => {
                changes.iter().try_for_each(|change| check(&change.id))
            }
            Record::ListChange { change, others } => {
                others.iter().chain([&change.id]).try_for_each(check)
            }
            Record::RegisterBroker(Broker { id, .. })
            | Record::UnregisterBroker { id, .. }
            | Record::FenceBroker { id, .. }
            | Record::UnfenceBroker { id, .. }
            | Record::ShutDownBroker { id, .. }
            | Record::BrokerDirectories { id, .. } => self.check_broker(*id),
            Record::Tier(record) => self.check_tier(record),
            _ => Ok(()),
        }
    }

    fn name_cluster(&mut self, id: &str) -> Result<(), String> {
        if let Some(known) = self.cluster_id().filter(|known| *known != id) {
            return Err(format!("the cluster's id is {known}"));
        }
        self.cluster_id = Some(id.into());
        Ok(())
    }

    fn set_feature(&mut self, name: &str, level: i16) -> Result<(), String> {
        match level {
            ..0 => return Err(format!("level {level} of {name} is negative")),
            0 => self.features.remove(name),
            1.. => self.features.insert(name.to_owned(), level),
        };
        if self.is_release_0_6_finalized() {
            self.first_voters = None;
        }
        Ok(())
    }

    /// A cluster that has had an older node is not new, so its operator may want a way back.
    fn note_release(&mut self, features: &[FeatureRange]) {
        if !supports(features, names::RECORDS, RELEASE_0_6) {
            self.first_voters = None;
        }
    }

    fn register(&mut self, mut broker: Broker, version: ImageVersion) -> Result<(), String> {
        let same_epoch = self.broker(broker.id).filter(|known| known.epoch == broker.epoch);
        if same_epoch.is_some_and(|known| known.incarnation != broker.incarnation) {
            return Err(format!("epoch {} is another incarnation's", broker.epoch));
        }
        if same_epoch.is_none() && broker.epoch <= self.last_broker_epoch {
            return Err(format!("epoch {} was given before", broker.epoch));
        }
        if broker.registered_at == ImageVersion::default() {
            broker.registered_at = version;
        }
        self.note_release(&broker.features);
        self.last_broker_epoch = self.last_broker_epoch.max(broker.epoch);
        self.brokers.insert(broker.id, Arc::new(broker));
        Ok(())
    }

    fn unregister_controller(&mut self, id: BrokerId) -> Result<(), String> {
        let known = self.controllers.remove(&id);
        known.map(drop).ok_or_else(|| format!("controller {id} is not registered"))
    }

    fn broker_mut(&mut self, id: BrokerId, epoch: BrokerEpoch) -> Result<&mut Broker, String> {
        match self.brokers.get_mut(&id) {
            Some(known) if known.epoch == epoch => Ok(Arc::make_mut(known)),
            Some(known) => Err(format!("broker {id} has epoch {}, not {epoch}", known.epoch)),
            None => Err(format!("broker {id} is not registered")),
        }
    }

    fn take_from_files(&mut self, setting: SafetySetting, value: &Option<String>) {
        self.configure(&Resource::cluster(), setting.name(), value);
        self.settings_from_files.insert(setting);
    }

    fn configure(&mut self, resource: &Resource, name: &str, value: &Option<String>) {
        if *resource == Resource::cluster() {
            self.settings_from_files.retain(|setting| setting.name() != name);
        }
        let is_topic = resource.kind == ResourceKind::Topic;
        let mut configs = self.take_configs(resource).unwrap_or_default();
        match value {
            Some(value) => Arc::make_mut(&mut configs).insert(name.to_owned(), value.clone()),
            None => Arc::make_mut(&mut configs).remove(name),
        };
        if !configs.is_empty() {
            let configs = if is_topic { self.index.add_configs(configs) } else { configs };
            self.configs.insert(resource.clone(), configs);
        }
        if is_topic {
            self.follow_settings(&resource.name);
        } else {
            self.follow_cluster_settings();
        }
    }

    fn take_configs(&mut self, resource: &Resource) -> Option<Arc<BTreeMap<String, String>>> {
        let configs = self.configs.remove(resource)?;
        if resource.kind == ResourceKind::Topic {
            self.index.remove_configs(&configs);
        }
        Some(configs)
    }
}
