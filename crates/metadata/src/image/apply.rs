//! Applying a batch: the only writer of the image, live and at load.

use std::sync::Arc;

use millrace_model::{BrokerEpoch, BrokerId, ImageVersion, PartitionId, TopicId};

use super::{Image, Topic};
use crate::broker::Broker;
use crate::config::Resource;
use crate::feature::{FeatureRange, RECORDS_FEATURE, SHARED_STATES, supports};
use crate::partition::Partition;
use crate::record::{Batch, PartitionChange, Record};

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
        if cfg!(debug_assertions) {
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
        records.iter().try_for_each(|r| next.check_touched_by(r)).map_err(ApplyError::Broken)?;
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
            Record::UnregisterController { id } => {
                let known = self.controllers.remove(id);
                known.ok_or_else(|| format!("controller {id} is not registered"))?;
            }
            Record::Topic { id, name, unknown } => {
                let name = name.clone();
                let unknown = unknown.clone();
                self.add_topic(Topic { id: *id, name, partitions: 0, unknown })?;
            }
            Record::RemoveTopic { id } => self.remove_topic(*id)?,
            Record::Partition { id, partition } => self.add_partition(*id, partition)?,
            Record::PartitionChange(change) => self.change_partition(change)?,
            Record::Config { resource, name, value } => self.configure(resource, name, value),
            Record::ProducerIds { next, .. } if *next <= self.next_producer_id => {
                return Err(format!("ids up to {} are allocated already", self.next_producer_id));
            }
            Record::ProducerIds { next, .. } => self.next_producer_id = *next,
            Record::Security(_) if !self.has_security_records() => {
                return Err("no feature level announces this type of record".to_owned());
            }
            Record::Security(record) => self.security.write(record)?,
        }
        Ok(())
    }

    /// Checks the invariants of the partition or broker that `record` changed.
    fn check_touched_by(&self, record: &Record) -> Result<(), String> {
        match record {
            Record::Partition { id, .. } | Record::PartitionChange(PartitionChange { id, .. }) => {
                self.partition(*id).map_or(Ok(()), |partition| self.check_partition(*id, partition))
            }
            Record::RegisterBroker(Broker { id, .. })
            | Record::UnregisterBroker { id, .. }
            | Record::FenceBroker { id, .. }
            | Record::UnfenceBroker { id, .. }
            | Record::ShutDownBroker { id, .. }
            | Record::BrokerDirectories { id, .. } => self.check_broker(*id),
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
        if self.shares_states() {
            self.first_voters = None;
        }
        Ok(())
    }

    /// A cluster that has had an older node is not new, so its operator may want a way back.
    fn note_release(&mut self, features: &[FeatureRange]) {
        if !supports(features, RECORDS_FEATURE, SHARED_STATES) {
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

    fn broker_mut(&mut self, id: BrokerId, epoch: BrokerEpoch) -> Result<&mut Broker, String> {
        match self.brokers.get_mut(&id) {
            Some(known) if known.epoch == epoch => Ok(Arc::make_mut(known)),
            Some(known) => Err(format!("broker {id} has epoch {}, not {epoch}", known.epoch)),
            None => Err(format!("broker {id} is not registered")),
        }
    }

    fn add_topic(&mut self, topic: Topic) -> Result<(), String> {
        let Topic { id, name, .. } = &topic;
        if self.topics.contains_key(id) || self.topics_by_name.contains_key(name) {
            return Err(format!("topic {name} ({id}) exists already"));
        }
        self.topics_by_name.insert(name.clone(), *id);
        self.index.add_topic(name);
        self.topics.insert(*id, Arc::new(topic));
        Ok(())
    }

    fn remove_topic(&mut self, id: TopicId) -> Result<(), String> {
        let topic = self.topics.remove(&id).ok_or_else(|| format!("topic {id} does not exist"))?;
        for index in 0..topic.partitions {
            let id = PartitionId { topic: id, index };
            self.index.change(id, self.partitions.remove(&id).as_deref(), None);
        }
        self.topics_by_name.remove(&topic.name);
        self.index.remove_topic(&topic.name);
        self.configs.remove(&Resource::topic(&topic.name));
        Ok(())
    }

    fn add_partition(&mut self, id: PartitionId, partition: &Partition) -> Result<(), String> {
        let Some(topic) = self.topics.get_mut(&id.topic) else {
            return Err(format!("topic {} does not exist", id.topic));
        };
        if topic.partitions != id.index {
            return Err(format!("the next partition is {}", topic.partitions));
        }
        Arc::make_mut(topic).partitions += 1;
        self.index.change(id, None, Some(partition));
        self.partitions.insert(id, Arc::new(partition.clone()));
        Ok(())
    }

    fn change_partition(&mut self, change: &PartitionChange) -> Result<(), String> {
        let PartitionChange { id, leader_epoch, partition_epoch, .. } = *change;
        let Some(known) = self.partitions.get_mut(&id) else {
            return Err(format!("partition {id} does not exist"));
        };
        let raised = match change.leader {
            Some(_) => known.leader_epoch.next(),
            None => known.leader_epoch,
        };
        if leader_epoch != raised || partition_epoch != known.partition_epoch.next() {
            return Err(format!(
                "partition {id} has leader epoch {} and partition epoch {}, the change makes \
                 them {leader_epoch} and {partition_epoch}",
                known.leader_epoch, known.partition_epoch,
            ));
        }
        let new = Arc::new(known.changed_by(change));
        self.index.change(id, Some(known), Some(&new));
        *known = new;
        Ok(())
    }

    fn configure(&mut self, resource: &Resource, name: &str, value: &Option<String>) {
        let settings = Arc::make_mut(self.configs.entry(resource.clone()).or_default());
        match value {
            Some(value) => settings.insert(name.to_owned(), value.clone()),
            None => settings.remove(name),
        };
        if settings.is_empty() {
            self.configs.remove(resource);
        }
    }
}
