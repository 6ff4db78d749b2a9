//! Changes of dynamic configurations (KIP-339), with what follows from them for partitions.

mod consequences;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{BrokerId, ErrorCode};

use super::internal_topics;
use super::policies::{Exemptions, PolicyChecks};
use super::{Decision, Draft, Refusal, refuse};
use crate::config::{Resource, ResourceKind, names};
use crate::feature::{self, RELEASE_0_6};
use crate::image::Image;
use crate::record::Record;

/// Longest value (Kafka writes it with a length of 16 bits).
const MAX_VALUE_BYTES: usize = i16::MAX as usize;

/// The settings of one resource, by name.
type Settings = BTreeMap<String, String>;

/// An operation on one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOp {
    /// Sets the value.
    Set(String),
    /// Removes the value.
    Delete,
    /// Adds these comma-separated items to a list.
    Append(String),
    /// Removes these comma-separated items from a list.
    Subtract(String),
}

/// Access to the names, types, defaults and bounds of settings, which live outside this crate.
pub trait ConfigRules {
    /// Whether the setting's value is a list.
    fn is_list(&self, kind: ResourceKind, name: &str) -> bool;

    /// The setting's default. Append and subtract start from it if no value is set.
    fn default_value(&self, kind: ResourceKind, name: &str) -> Option<String>;

    /// Checks the settings that a resource would have after a change.
    ///
    /// # Errors
    /// Mostly INVALID_CONFIG, with the reason.
    fn validate(&self, resource: &Resource, settings: &Settings) -> Result<(), Refusal>;

    /// The canonical form of a value of a topic setting.
    ///
    /// # Errors
    /// Why there is no such setting, or why the value is invalid.
    fn topic_value(&self, _name: &str, value: &str) -> Result<String, String> {
        Ok(value.trim().to_owned())
    }

    /// The distinct values that the brokers of `image` have for a topic that lacks this setting.
    fn inherited_values(&self, image: &Image, name: &str) -> Vec<String> {
        Vec::from_iter(image.config(&Resource::cluster(), name).map(str::to_owned))
    }

    /// The parts of topic policies that the sender of the request need not obey.
    fn exemptions(&self) -> Exemptions {
        Exemptions::default()
    }
}

/// Rules that allow everything: for settings that were checked before, and for tests.
#[derive(Clone, Copy, Debug)]
pub struct AnyConfig;

impl ConfigRules for AnyConfig {
    fn is_list(&self, _kind: ResourceKind, name: &str) -> bool {
        name == "cleanup.policy"
    }

    fn default_value(&self, _kind: ResourceKind, _name: &str) -> Option<String> {
        None
    }

    fn validate(&self, _resource: &Resource, _settings: &Settings) -> Result<(), Refusal> {
        Ok(())
    }
}

/// Rules that validate each distinct set of settings once. Only for topics whose names are valid.
pub(super) struct NewTopicRules<'a> {
    rules: &'a dyn ConfigRules,
    valid: RefCell<BTreeSet<Settings>>,
}

impl NewTopicRules<'_> {
    pub fn new(rules: &dyn ConfigRules) -> NewTopicRules<'_> {
        NewTopicRules { rules, valid: RefCell::default() }
    }
}

impl ConfigRules for NewTopicRules<'_> {
    fn is_list(&self, kind: ResourceKind, name: &str) -> bool {
        self.rules.is_list(kind, name)
    }

    fn default_value(&self, kind: ResourceKind, name: &str) -> Option<String> {
        self.rules.default_value(kind, name)
    }

    fn validate(&self, resource: &Resource, settings: &Settings) -> Result<(), Refusal> {
        if !self.valid.borrow().contains(settings) {
            self.rules.validate(resource, settings)?;
            self.valid.borrow_mut().insert(settings.clone());
        }
        Ok(())
    }
}

/// Changes single settings of resources; each resource is changed as a whole or refused.
///
/// In the same batch ELRs are emptied where `min.insync.replicas` changes, leaders are elected where
/// unclean elections become allowed, and partitions record a change of their durability.
pub fn alter_configs(
    image: &Image,
    rules: &dyn ConfigRules,
    changes: &[(Resource, Vec<(String, ConfigOp)>)],
    validate_only: bool,
) -> Decision<Vec<(Resource, Result<(), Refusal>)>> {
    change_all(image, rules, changes, validate_only, |kind, mut settings, ops| {
        let mut values = Values::new();
        for (name, op) in ops {
            let value = apply_op(rules, kind, name, settings.remove(name), op)?;
            settings.extend(value.clone().map(|value| (name.clone(), value)));
            values.push((name.clone(), value));
        }
        Ok(values)
    })
}

/// Replaces all settings of resources (the older AlterConfigs): what is not named is deleted.
pub fn replace_configs(
    image: &Image,
    rules: &dyn ConfigRules,
    changes: &[(Resource, Settings)],
    validate_only: bool,
) -> Decision<Vec<(Resource, Result<(), Refusal>)>> {
    change_all(image, rules, changes, validate_only, |_, known, settings| {
        let deleted = known.keys().filter(|name| !settings.contains_key(*name));
        // No client sees the restore time, so none can list it to keep it.
        let deleted = deleted.filter(|name| *name != names::RESTORE_TIME);
        let deleted = deleted.map(|name| (name.clone(), None));
        let set = settings.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
        Ok(set.chain(deleted).collect())
    })
}

/// New values of settings; `None` deletes a setting.
type Values = Vec<(String, Option<String>)>;

fn change_all<Asked>(
    image: &Image,
    rules: &dyn ConfigRules,
    changes: &[(Resource, Asked)],
    validate_only: bool,
    values: impl Fn(ResourceKind, Settings, &Asked) -> Result<Values, Refusal>,
) -> Decision<Vec<(Resource, Result<(), Refusal>)>> {
    let mut draft = Draft::of(image);
    let mut results = Vec::new();
    let mut policies = PolicyChecks::new(rules, image);
    for (resource, asked) in changes {
        let result = values(resource.kind, draft.settings(resource), asked)
            .and_then(|values| draft.settings_changed(rules, resource, values))
            .and_then(|records| check_exists(image, resource).map(|()| records))
            .and_then(|records| {
                policies.check_change(&draft.image, resource, &records).map(|()| records)
            })
            .map(|records| draft.extend(records))
            .map(|()| draft.follow_tier_settings(resource));
        results.push((resource.clone(), result));
    }
    if validate_only {
        return Decision::unchanged(results);
    }
    draft.settle_consequences(image);
    draft.follow_registry_mark(image);
    draft.finish(results)
}

fn check_exists(image: &Image, resource: &Resource) -> Result<(), Refusal> {
    let name = &resource.name;
    match resource.kind {
        ResourceKind::Topic if image.topic_named(name).is_none() => {
            let why = format!("The topic '{name}' does not exist.");
            refuse(ErrorCode::UnknownTopicOrPartition, why)
        }
        ResourceKind::Broker if !name.is_empty() => match name.parse().map(BrokerId) {
            Ok(id) if image.broker(id).is_some() || image.controller(id).is_some() => Ok(()),
            Ok(id) => {
                refuse(ErrorCode::BrokerIdNotRegistered, format!("No node with id {id} found."))
            }
            Err(_) => refuse(ErrorCode::InvalidRequest, format!("Invalid broker name {name}")),
        },
        _ => Ok(()),
    }
}

impl Draft {
    fn settings(&self, resource: &Resource) -> Settings {
        self.image.configs_of(resource).map(|known| Settings::clone(known)).unwrap_or_default()
    }

    /// Checks new values and returns their records. A broker setting gets a record even if its value
    /// is unchanged, so that the broker reloads the file it names (KAFKA-14136).
    pub(super) fn settings_changed(
        &self,
        rules: &dyn ConfigRules,
        resource: &Resource,
        values: Values,
    ) -> Result<Vec<Record>, Refusal> {
        let known = self.settings(resource);
        let mut settings = known.clone();
        let mut records = Vec::new();
        for (name, value) in values {
            check_value(resource, &name, value.as_deref())?;
            match &value {
                Some(value) => settings.insert(name.clone(), value.clone()),
                None => settings.remove(&name),
            };
            if known.get(&name) != value.as_ref() || resource.kind == ResourceKind::Broker {
                records.push(Record::Config { resource: resource.clone(), name, value });
            }
        }
        rules.validate(resource, &settings)?;
        if resource.kind == ResourceKind::Topic {
            internal_topics::check_settings(&resource.name, &known, &settings)?;
            self.check_tier_settings(&resource.name, &settings)?;
            self.check_schema_settings(&resource.name, &settings)?;
            self.check_restore_time(&settings)?;
        }
        Ok(records)
    }

    /// Refuses a restore time while a node of release 0.5.0 may join, which would delete the restored records.
    fn check_restore_time(&self, settings: &Settings) -> Result<(), Refusal> {
        if self.image.is_release_0_6_finalized() || !settings.contains_key(names::RESTORE_TIME) {
            return Ok(());
        }
        let why = format!(
            "The setting {} needs a finalized upgrade; run: millrace features upgrade --feature \
             {}={RELEASE_0_6}",
            names::RESTORE_TIME,
            feature::names::RECORDS
        );
        refuse(ErrorCode::UnsupportedVersion, why)
    }
}

fn apply_op(
    rules: &dyn ConfigRules,
    kind: ResourceKind,
    name: &str,
    known: Option<String>,
    op: &ConfigOp,
) -> Result<Option<String>, Refusal> {
    let (verb, items) = match op {
        ConfigOp::Set(value) => return Ok(Some(value.clone())),
        ConfigOp::Delete => return Ok(None),
        ConfigOp::Append(items) => ("APPEND", items),
        ConfigOp::Subtract(items) => ("SUBTRACT", items),
    };
    if !rules.is_list(kind, name) {
        let why = format!("Can't {verb} to key {name} because its type is not LIST.");
        return refuse(ErrorCode::InvalidConfig, why);
    }
    let present = known.or_else(|| rules.default_value(kind, name)).unwrap_or_default();
    let mut list: Vec<&str> = present.split(',').filter(|item| !item.is_empty()).collect();
    for item in items.split(',') {
        match op {
            ConfigOp::Append(_) if !list.contains(&item) => list.push(item),
            ConfigOp::Append(_) => {}
            _ => list.retain(|known| *known != item),
        }
    }
    Ok(Some(list.join(",")))
}

/// Checks the length of a value, and that replication settings are not set for a single broker
/// (Kafka class `ConfigurationControlManager`).
fn check_value(resource: &Resource, name: &str, value: Option<&str>) -> Result<(), Refusal> {
    let one_broker = resource.kind == ResourceKind::Broker && !resource.name.is_empty();
    let all_brokers = *resource == Resource::cluster();
    let why = match name {
        _ if value.is_some_and(|value| value.len() > MAX_VALUE_BYTES) => format!(
            "The configuration value cannot be added because it exceeds the maximum value size of \
             {MAX_VALUE_BYTES} bytes."
        ),
        names::MIN_INSYNC_REPLICAS if one_broker => {
            format!("Broker-level {name} cannot be altered while ELR is enabled.")
        }
        names::MIN_INSYNC_REPLICAS if all_brokers && value.is_none() => {
            format!("Cluster-level {name} cannot be removed while ELR is enabled.")
        }
        names::DURABILITY | names::UNCLEAN_LEADER_ELECTION if one_broker => format!(
            "Broker-level {name} cannot be altered: it holds for a topic or for the whole cluster."
        ),
        _ => return Ok(()),
    };
    refuse(ErrorCode::InvalidConfig, why)
}
