//! Rules by which the controller accepts changes of settings (Kafka classes
//! `ControllerConfigurationValidator`, `DynamicBrokerConfig`).

use millrace_host::properties::Properties;
use millrace_metadata::decide::{ConfigRules, Exemptions};
use millrace_metadata::{Image, Refusal, Resource, ResourceKind};
use millrace_model::{ErrorCode, TopicName, mqtt_routes, set_of};

use crate::names::{row_of, split_prefix};
use crate::security::Layer;
use crate::settings::{Settings, configs_of};
use crate::table::{Effect, Property, Scope, Update, property};
use crate::topic;
use crate::valid::Kind;

/// The table's rules, seen from the broker that has `settings`.
pub struct TableRules<'a> {
    /// The broker's settings, which hold for topics that have none of their own.
    pub settings: &'a Settings,
    /// The cluster before the change.
    pub image: &'a Image,
    /// The parts of topic policies that the sender of the change need not obey.
    pub exemptions: Exemptions,
}

impl<'a> TableRules<'a> {
    /// The rules for a sender without exemptions.
    pub fn new(settings: &'a Settings, image: &'a Image) -> TableRules<'a> {
        TableRules { settings, image, exemptions: Exemptions::default() }
    }
}

impl ConfigRules for TableRules<'_> {
    fn is_list(&self, kind: ResourceKind, name: &str) -> bool {
        row(kind, name).is_some_and(|row| row.kind == Kind::List)
    }

    fn default_value(&self, kind: ResourceKind, name: &str) -> Option<String> {
        match kind {
            ResourceKind::Topic => topic::value_by_name(self.settings, &Properties::new(), name),
            _ => row(kind, name)?.default.map(str::to_owned),
        }
    }

    fn validate(&self, resource: &Resource, settings: &Properties) -> Result<(), Refusal> {
        match resource.kind {
            ResourceKind::Topic => validate_topic(self.settings, &resource.name, settings),
            ResourceKind::Broker => {
                validate_broker(&resource.name, configs_of(self.image, resource), settings)
            }
            ResourceKind::Group => {
                validate_named(resource, settings, "group")?;
                super::share_groups::check(self.settings, settings).map_err(invalid_config)?;
                super::streams_groups::check_group(self.settings, settings)
                    .map_err(invalid_config)?;
                super::check_group(self.settings, settings).map_err(invalid_config)
            }
            ResourceKind::ClientMetrics if resource.name.is_empty() => {
                Err(invalid_request("Subscription name can't be empty".to_owned()))
            }
            ResourceKind::ClientMetrics => {
                validate_named(resource, settings, "client metrics")?;
                super::subscription::Subscription::parse(settings).map(drop)
            }
        }
    }

    fn topic_value(&self, name: &str, value: &str) -> Result<String, String> {
        let unknown = || format!("Unknown topic config name: {name}");
        property(Scope::Topic, name).ok_or_else(unknown)?.check(Some(value))
    }

    fn inherited_values(&self, image: &Image, name: &str) -> Vec<String> {
        let values = image.brokers().filter_map(|broker| {
            topic::value_by_name(&self.settings.of_broker(image, broker), &Properties::new(), name)
        });
        Vec::from_iter(set_of(values))
    }

    fn exemptions(&self) -> Exemptions {
        self.exemptions
    }
}

fn row(kind: ResourceKind, name: &str) -> Option<&'static Property> {
    let scope = match kind {
        ResourceKind::Topic => Scope::Topic,
        ResourceKind::Broker => Scope::Broker,
        ResourceKind::Group => Scope::Group,
        ResourceKind::ClientMetrics => Scope::ClientMetrics,
    };
    property(scope, name)
}

fn invalid_request(why: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}

fn invalid_config(why: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidConfig, why)
}

fn validate_topic(broker: &Settings, name: &str, settings: &Properties) -> Result<(), Refusal> {
    if name.is_empty() {
        return Err(invalid_request("Default topic resources are not allowed.".to_owned()));
    }
    TopicName::new(name)
        .map_err(|why| Refusal::new(ErrorCode::InvalidTopicException, why.to_string()))?;
    let given = settings.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
    topic::check_topic(broker, &given.collect()).map(drop).map_err(invalid_config)
}

/// Checks changed settings of one broker (`name` is its id) or of all (`name` is empty). Unlike in
/// Kafka, listeners, logins and config providers change only by a restart. As in Kafka, a setting
/// without effect is stored; each node warns of it.
fn validate_broker(name: &str, stored: &Properties, settings: &Properties) -> Result<(), Refusal> {
    let forbid = |is_forbidden: &dyn Fn(&str, &Property) -> bool, why: &str| {
        let is_forbidden = |name: &&str| row_of(name).is_some_and(|row| is_forbidden(name, row));
        let names: Vec<&str> = settings.keys().map(String::as_str).filter(is_forbidden).collect();
        let names = names.join(", ");
        if names.is_empty() { Ok(()) } else { Err(invalid_request(format!("{why}: [{names}]"))) }
    };
    // An older version may have stored a setting that it did not know. That must not block other changes.
    let changes_fixed = |name: &str, row: &Property| {
        needs_restart(name, row) && stored.get(name) != settings.get(name)
    };
    forbid(&changes_fixed, "Cannot update these configs dynamically")?;
    // The metadata would keep the store's secret, and no broker would use it.
    let is_new_option =
        |name: &&String| crate::remote::is_option(name) && !stored.contains_key(*name);
    if let Some(name) = settings.keys().find(is_new_option) {
        return Err(invalid_request(format!("Cannot update these configs dynamically: [{name}]")));
    }
    forbid(
        &|_, row| name.is_empty() && row.update == Update::PerBroker,
        "Cannot update these configs at default cluster level, broker id must be specified",
    )?;
    forbid(
        &|name, row| {
            name == row.name && (row.effect == Effect::StopsStart || Layer::of(name).is_some())
        },
        "These security configs can be dynamically updated only per-listener using the listener \
         prefix",
    )?;
    for (name, value) in settings {
        let Some(row) = row_of(name) else { continue };
        row.check(Some(value)).map_err(invalid_request)?;
    }
    if let Some(routes) = settings.get(mqtt_routes::ROUTES) {
        mqtt_routes::parse(routes).map_err(invalid_request)?;
    }
    let set = Settings::default().with_dynamic(settings, &Properties::new());
    super::limits(&set).map(drop).map_err(|error| invalid_request(error.0))
}

/// Whether a setting changes only by a restart. Of a listener's own settings, only its stores and
/// its connection rate change while it runs.
pub(super) fn needs_restart(name: &str, row: &Property) -> bool {
    let changeable =
        ["ssl.keystore.", "ssl.key.password", "ssl.truststore.", "max.connection.creation.rate"];
    match split_prefix(name) {
        Some((_, rest)) => !changeable.iter().any(|start| rest.starts_with(start)),
        None => row.update == Update::ReadOnly,
    }
}

fn validate_named(resource: &Resource, settings: &Properties, what: &str) -> Result<(), Refusal> {
    if resource.name.is_empty() {
        return Err(invalid_request(format!("Default {what} resources are not allowed.")));
    }
    for (name, value) in settings {
        let row = row(resource.kind, name).ok_or_else(|| match resource.kind {
            ResourceKind::Group => invalid_config(format!("Unknown group config name: {name}")),
            _ => invalid_request(format!("Unknown {what} configuration: {name}")),
        })?;
        let value = row.check(Some(value)).map_err(invalid_config)?;
        row.check_effect("config", &value).map_err(invalid_config)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker;

    #[test]
    fn a_stored_value_of_a_fixed_setting_blocks_no_other_change() {
        let name = broker::LEADER_IMBALANCE_PER_BROKER_PERCENTAGE.name;
        let stored = Properties::from([(name.to_owned(), "5".to_owned())]);
        let mut changed = stored.clone();
        changed.insert(broker::LOG_RETENTION_MS.name.to_owned(), "7".to_owned());
        assert_eq!(validate_broker("1", &stored, &changed), Ok(()));
        assert!(validate_broker("1", &Properties::new(), &changed).is_err());
    }
}
