//! The values of a broker's settings: those of its start, and those that the cluster changed since.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_host::properties::Properties;
use millrace_metadata::{Broker, Image, Resource, config_names};
use millrace_model::{BrokerId, SafetySetting, set_of};

use crate::deletion_defaults;
use crate::key::{FitsIn, Key};
use crate::keys::broker;
use crate::names::{fold_case, row_of};
use crate::table::{Effect, Scope, property};

/// Settings that the controller decides replication by. They hold for a topic or for the whole
/// cluster, never for one broker.
pub(super) const CLUSTER_WIDE: [&str; 3] = [
    config_names::MIN_INSYNC_REPLICAS,
    config_names::UNCLEAN_LEADER_ELECTION,
    config_names::DURABILITY,
];

/// Where a value comes from (`DescribeConfigsResponse.ConfigSource`), by its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum Source {
    /// Set for the topic.
    Topic = 1,
    /// Set for this broker while it runs.
    DynamicBroker = 2,
    /// Set for all brokers while they run.
    DynamicDefault = 3,
    /// In server.properties, the environment or the command line.
    Static = 4,
    /// The default in the table of properties.
    Default = 5,
    /// Set for the client metrics subscription.
    ClientMetrics = 7,
    /// Set for the group.
    Group = 8,
}

/// A broker's values in canonical form; cheap to clone.
#[derive(Clone, Default)]
pub struct Settings {
    /// The JAAS file that `KAFKA_OPTS` names.
    pub jaas_file: Option<Arc<str>>,
    fixed: Arc<Properties>,
    /// What replaces the values of `fixed` that no second broker confirms.
    confirmed: Arc<Properties>,
    /// The defaults that all other brokers have registered alike.
    of_others: Arc<Properties>,
    dynamic_default: Arc<Properties>,
    dynamic_own: Arc<Properties>,
}

impl Settings {
    /// The checked values of a start, in canonical form.
    pub(crate) fn at_start(fixed: Properties, jaas_file: Option<Arc<str>>) -> Settings {
        Settings { jaas_file, fixed: Arc::new(fixed), ..Settings::default() }
    }

    /// The settings with those that the cluster has for all brokers and for this one. The controller
    /// checked them when they were set.
    #[must_use]
    pub fn with_dynamic(&self, for_all: &Properties, for_this: &Properties) -> Settings {
        Settings {
            jaas_file: self.jaas_file.clone(),
            fixed: self.fixed.clone(),
            confirmed: Arc::default(),
            of_others: Arc::default(),
            dynamic_default: Arc::new(canonical(for_all)),
            dynamic_own: Arc::new(canonical(for_this)),
        }
    }

    /// The settings with those that `image` has for all brokers and, if `id` is given, for that one.
    #[must_use]
    pub fn at_image(&self, image: &Image, id: Option<BrokerId>) -> Settings {
        let own = id.map(|id| configs_of(image, &Resource::broker(id)));
        let for_all = configs_of(image, &Resource::cluster());
        let mut settings = self.with_dynamic(for_all, own.unwrap_or(&NO_CONFIGS));
        if let Some(me) = id.and_then(|id| image.broker(id)) {
            let others = image.brokers().filter(|other| other.id != me.id);
            let others = Vec::from_iter(others.map(|other| &other.file_defaults));
            let replacements = deletion_defaults::replacements(&self.deletion_defaults(), &others);
            settings.confirmed = Arc::new(canonical(&replacements));
            settings.of_others = Arc::new(canonical(&deletion_defaults::shared_by(&others)));
        }
        settings
    }

    /// The settings of another broker, as far as `image` tells them. This node's file stands in for the rest.
    pub(crate) fn of_broker(&self, image: &Image, broker: &Broker) -> Settings {
        let for_all = configs_of(image, &Resource::cluster());
        let own = configs_of(image, &Resource::broker(broker.id));
        let mut registered = broker.file_defaults.clone();
        registered.retain(|_, value| !value.is_empty());
        Settings { confirmed: Arc::new(canonical(&registered)), ..self.with_dynamic(for_all, own) }
    }

    /// The settings by which the other brokers delete, as far as they agree. A leader must not take a record in a
    /// form that those would delete at once.
    #[must_use]
    pub fn of_other_brokers(&self) -> Settings {
        Settings { confirmed: self.of_others.clone(), ..self.clone() }
    }

    /// These settings, with only those of `newer` that say how logs are kept. A node that cannot use all of `newer`
    /// must still keep what the cluster keeps.
    #[must_use]
    pub fn with_log_settings_of(&self, newer: &Settings) -> Settings {
        let merged = |old: &Properties, new: &Properties| {
            let mut merged = old.clone();
            merged.retain(|name, _| !is_of_logs(name));
            merged.extend(new.clone().into_iter().filter(|(name, _)| is_of_logs(name)));
            Arc::new(merged)
        };
        Settings {
            dynamic_default: merged(&self.dynamic_default, &newer.dynamic_default),
            dynamic_own: merged(&self.dynamic_own, &newer.dynamic_own),
            ..newer.clone()
        }
    }

    /// The values of this node's start that a broker registers, because they hold only as far as those of a second
    /// broker agree. A safety setting that was not given has an empty value.
    pub fn file_defaults(&self) -> Properties {
        let mut defaults = self.deletion_defaults();
        for setting in SafetySetting::ALL {
            let value = self.file_value(setting).unwrap_or_default();
            defaults.insert(setting.name().to_owned(), value.to_owned());
        }
        let factor = broker::DEFAULT_REPLICATION_FACTOR;
        defaults.insert(factor.name.to_owned(), self.text(factor).to_owned());
        defaults
    }

    /// The value that this node's start asks for. Kafka's flush after every message means fsync.
    fn file_value(&self, setting: SafetySetting) -> Option<&str> {
        let given = |name: &str| self.fixed.get(name).map(String::as_str);
        let flushes_each_message = given(config_names::LOG_FLUSH_INTERVAL_MESSAGES) == Some("1");
        if setting == SafetySetting::Durability && flushes_each_message {
            return Some(setting.default_value());
        }
        given(setting.name())
    }

    /// The defaults of this node's start by which it deletes records.
    pub(crate) fn deletion_defaults(&self) -> Properties {
        let file = self.with_dynamic(&NO_CONFIGS, &NO_CONFIGS);
        deletion_defaults::of_file(|name| file.value_by_name(name))
    }

    /// The value that was given; `None` if only the table has one.
    pub fn given<K>(&self, key: Key<K>) -> Option<&str> {
        self.given_by_name(key.name)
    }

    /// The value that was given for a name which is known only at run time.
    pub fn given_by_name(&self, name: &str) -> Option<&str> {
        let sources = [Source::DynamicBroker, Source::DynamicDefault, Source::Static];
        sources.into_iter().find_map(|source| self.at(source, name))
    }

    /// The value `name` has in one source.
    pub fn at(&self, source: Source, name: &str) -> Option<&str> {
        match source {
            Source::DynamicBroker => self.dynamic_own.get(name).map(String::as_str),
            Source::DynamicDefault => self.dynamic_default.get(name).map(String::as_str),
            Source::Static => {
                self.confirmed.get(name).or_else(|| self.fixed.get(name)).map(String::as_str)
            }
            Source::Default => property(Scope::Broker, name)?.default,
            Source::Topic | Source::Group | Source::ClientMetrics => None,
        }
    }

    /// The value that holds for the whole cluster. Settings of replication come only from here or from
    /// a topic, because the controller decides by them.
    pub(super) fn cluster_value(&self, name: &str) -> Option<&str> {
        let default = self.at(Source::Default, name);
        self.at(Source::DynamicDefault, name).or(default)
    }

    /// Warns about the deletion defaults of server.properties in whose place the broker uses others.
    pub fn warn_about_overruled(&self) {
        for (name, own) in self.deletion_defaults() {
            let is_dynamic =
                self.dynamic_default.contains_key(&name) || self.dynamic_own.contains_key(&name);
            if let Some(confirmed) = self.confirmed.get(&name).filter(|_| !is_dynamic) {
                tracing::warn!(
                    "this node's properties mean {name}={own}, which deletes more than those of any \
                     other broker, so it uses {confirmed:?}; give all brokers the same value"
                );
            }
        }
    }

    /// Warns about the safety settings of server.properties that are without effect in the cluster of `image`.
    pub fn warn_about_unused_safety_settings(&self, image: &Image) {
        for setting in SafetySetting::ALL {
            let name = setting.name();
            let used = self.cluster_value(name).unwrap_or_default();
            let Some(own) = self.fixed.get(name).filter(|own| *own != used) else { continue };
            let remedy = if image.follows_files(setting) {
                "the brokers' files decide, so give all brokers the same value".to_owned()
            } else {
                format!(
                    "to change it, run: millrace configs --alter --broker-defaults --add-config \
                     {name}={own}"
                )
            };
            tracing::warn!(
                "{name}={own} in this node's properties is without effect, because the whole \
                 cluster uses {used}; {remedy}"
            );
        }
    }

    /// The settings that were changed since `before` while the node runs, and have no effect.
    pub fn changed_without_effect(&self, before: &Settings) -> BTreeSet<&str> {
        let pairs = [
            (&self.dynamic_default, &before.dynamic_default),
            (&self.dynamic_own, &before.dynamic_own),
        ];
        let changed = pairs.into_iter().flat_map(|(now, before)| {
            now.iter().filter(|(name, value)| before.get(*name) != Some(*value))
        });
        let names = changed.map(|(name, _)| name.as_str());
        set_of(names.filter(|name| row_of(name).is_none_or(|row| row.effect != Effect::Enforced)))
    }

    /// The value that holds for a name which is known only at run time; `None` is Kafka's null.
    pub fn value_by_name(&self, name: &str) -> Option<&str> {
        self.given_by_name(name).or_else(|| self.at(Source::Default, name))
    }

    /// All names with a value at any place.
    pub fn names(&self) -> BTreeSet<&String> {
        let maps = [&self.fixed, &self.dynamic_default, &self.dynamic_own];
        set_of(maps.into_iter().flat_map(|map| map.keys()))
    }

    /// The value that holds, as any type that fits its row.
    pub fn get<'a, T>(&'a self, key: Key<impl FitsIn<'a, T>>) -> T {
        key.read(self.value_by_name(key.name))
    }

    /// The value that holds, as it is written; empty if it is null.
    pub fn text<K>(&self, key: Key<K>) -> &str {
        self.value_by_name(key.name).unwrap_or_default()
    }
}

/// Shows names only, since values may be secrets.
impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}

static NO_CONFIGS: Properties = Properties::new();

/// The dynamic settings of exactly this resource; empty if it has none.
pub fn configs_of<'a>(image: &'a Image, resource: &Resource) -> &'a Properties {
    image.configs_of(resource).map_or(&NO_CONFIGS, Arc::as_ref)
}

/// Whether a broker's setting is one of those that say how logs are kept.
fn is_of_logs(name: &str) -> bool {
    name.starts_with("log.") || CLUSTER_WIDE.contains(&name)
}

/// The values in canonical form, without invalid ones.
fn canonical(values: &Properties) -> Properties {
    let canonical = values.iter().filter_map(|(name, value)| {
        let value = match property(Scope::Broker, name) {
            Some(row) => row.check(Some(value)).ok()?,
            None => value.clone(),
        };
        Some((fold_case(name), value))
    });
    canonical.collect()
}
