//! The mark that gives the topic `_schemas` to the brokers' own schema registry (SCHEMA-2, SCHEMA-14).

use std::collections::BTreeMap;

use millrace_model::topic_names::{REGISTRY_MARK, SCHEMAS};
use millrace_model::{ErrorCode, PartitionId, Planted};

use super::create_topics::NewTopic;
use super::tiers::is_true;
use super::{Draft, Refusal, refuse};
use crate::config::{Resource, ResourceKind, names};
use crate::image::Image;
use crate::partition::Recovery;
use crate::record::Record;

/// The setting of a topic that a mirror still fills.
const MIRROR_OF: &str = "millrace.mirror.of";

/// The setting that names the last event in which the registry may have lost ids.
const LOSS: &str = "millrace.registry.loss";

impl Image {
    /// Whether this is the topic of the brokers' own schema registry.
    pub fn is_registry(&self, topic: &str) -> bool {
        let resource = || Resource { kind: ResourceKind::Topic, name: topic.to_owned() };
        topic == SCHEMAS
            && self.configs_of(&resource()).is_some_and(|own| is_true(own, REGISTRY_MARK))
    }

    /// Refuses a change that would harm the registry's topic. `change` follows the words "it cannot".
    pub(super) fn check_not_registry(&self, topic: &str, change: &str) -> Result<(), Refusal> {
        if !self.is_registry(topic) {
            return Ok(());
        }
        let why = format!(
            "The topic {topic} holds the schema registry, so it cannot {change}; `millrace \
             schemas adopt --undo` turns the registry off."
        );
        refuse(ErrorCode::InvalidTopicException, why)
    }
}

impl Draft {
    /// Refuses settings of the registry that the topic cannot have.
    pub(super) fn check_schema_settings(
        &self,
        topic: &str,
        settings: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        // The older AlterConfigs deletes each setting that it does not name.
        if self.image.is_registry(topic) && !settings.contains_key(REGISTRY_MARK) {
            return refuse_mark(
                "keep that setting; only the value false turns the schema registry off",
            );
        }
        if is_true(settings, REGISTRY_MARK) {
            let resource = Resource { kind: ResourceKind::Topic, name: topic.to_owned() };
            let loss = self.image.configs_of(&resource).and_then(|own| own.get(LOSS));
            if let Some(loss) = loss.filter(|_| !settings.contains_key(LOSS)) {
                return refuse_mark(&format!(
                    "keep {LOSS}={loss}, so that no lost id is given again"
                ));
            }
            if topic != SCHEMAS {
                return refuse_mark("be named _schemas");
            }
            if settings.get(MIRROR_OF).is_some_and(|source| !source.trim().is_empty()) {
                return refuse_mark("be no mirror any more; finish the cutover first");
            }
            if is_true(settings, names::REMOTE_STORAGE_ENABLE) {
                return refuse_mark("have no tiered storage");
            }
            if self.image.topic_named(topic).is_some_and(|known| known.partitions != 1) {
                return refuse_mark("have one partition");
            }
        }
        Ok(())
    }

    /// Records an unclean election in the registry's topic, in the batch of that election (SCHEMA-21).
    pub(super) fn note_registry_loss(&mut self) {
        if self.records.is_empty() {
            return;
        }
        let Some(topic) = self.image.topic_named(SCHEMAS) else { return };
        let partition = self.image.partition(PartitionId { topic: topic.id, index: 0 });
        let Some(partition) = partition.filter(|one| one.recovery == Recovery::Recovering) else {
            return;
        };
        let resource = Resource::topic(&topic.name);
        let epoch = partition.leader_epoch.get().to_string();
        let noted = self.image.configs_of(&resource).and_then(|own| own.get(LOSS));
        if self.image.is_registry(SCHEMAS) && noted != Some(&epoch) {
            self.push(Record::Config { resource, name: LOSS.to_owned(), value: Some(epoch) });
        }
    }

    /// Raises the leader epoch if the mark has come or gone. So clients and the registry never append in
    /// the same epoch.
    pub(super) fn follow_registry_mark(&mut self, before: &Image) {
        if Planted::AdoptsInSameEpoch.is_here() {
            return;
        }
        if before.is_registry(SCHEMAS) != self.image.is_registry(SCHEMAS)
            && let Some(topic) = before.topic_named(SCHEMAS)
        {
            let partitions = before.partitions_of(topic.id).map(|(id, _)| id).collect();
            self.change_each(partitions, |change| change.new_epoch = true);
        }
    }
}

/// Refuses a new topic with the mark and several partitions.
pub(super) fn check_new_topic(topic: &NewTopic, partitions: usize) -> Result<(), Refusal> {
    let given =
        topic.configs.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
    if topic.name == SCHEMAS && partitions != 1 && is_true(&given.collect(), REGISTRY_MARK) {
        return refuse_mark("have one partition");
    }
    Ok(())
}

fn refuse_mark(need: &str) -> Result<(), Refusal> {
    refuse(ErrorCode::InvalidConfig, format!("A topic with {REGISTRY_MARK}=true must {need}."))
}
