//! What `millrace config explain` knows of a setting: which value holds, how it is changed, and
//! what follows from a change.

#[cfg(test)]
mod tests;

use crate::names::{fold_case, row_of, split_prefix};
use crate::rules::needs_restart;
use crate::security::Layer;
use crate::settings::CLUSTER_WIDE;
use crate::table::{Effect, Property, Scope, Update, properties, property};
use crate::{ConfigError, Sources, environment, refuse, suggestion, units};

/// Each line has names between commas, a tab, and one consequence. A name that ends in a dot is a
/// prefix. A broker's property has the consequences of its counterpart for a topic or group.
const CONSEQUENCES: &str = include_str!("explain/consequences.tsv");

/// The scopes that are searched. A name that several have means the first, unless the user chooses.
const SCOPES: [Scope; 3] = [Scope::Broker, Scope::Topic, Scope::Group];

/// A setting of brokers, topics or groups.
#[derive(Clone, Debug)]
pub struct Setting {
    /// The setting's name, with the listener's prefix if it has one.
    pub name: String,
    /// The setting's row of the table.
    pub row: &'static Property,
}

/// A value that is given for a property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The name of the property.
    pub name: String,
    /// The value as it is given; `None` if it is a secret.
    pub value: Option<String>,
    /// Where the value is given, such as "in server.properties".
    pub place: String,
}

/// The state of a setting on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The value in the setting's unit; `None` if it is unset or a secret.
    pub value: Option<String>,
    /// The source of the value, then what that overrides.
    pub origins: Vec<Origin>,
    /// Another property that is used in place of this one.
    pub replaced_by: Option<Origin>,
}

/// How a setting is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Millrace does not obey the setting.
    WithoutEffect,
    /// Any value but the default ends the start.
    StopsStart,
    /// The setting changes by a restart.
    Restart,
    /// The setting changes by a restart, or with a listener's prefix while the broker runs.
    RestartOrListener,
    /// The setting changes while the cluster runs, for one topic or group.
    Own,
    /// The setting changes while the cluster runs, for one broker.
    OneBroker,
    /// The setting changes while the cluster runs, for one broker or for all.
    Brokers,
    /// The setting changes while the cluster runs, and only for all brokers.
    WholeCluster,
}

impl Setting {
    /// The setting that a property's name or an environment variable means.
    ///
    /// # Errors
    /// Names similar settings if there are any.
    pub fn find(written: &str, scope: Option<Scope>) -> Result<Setting, ConfigError> {
        let variable = environment::read([(written.to_owned(), String::new())].into_iter());
        let name = variable.properties.into_keys().next().unwrap_or_else(|| fold_case(written));
        let scopes = if scope.is_some() { scope.as_slice() } else { &SCOPES };
        let in_scope = |scope: &Scope| match scope {
            Scope::Broker => row_of(&name),
            _ => property(*scope, &name),
        };
        if let Some(row) = scopes.iter().find_map(in_scope) {
            return Ok(Setting { name, row });
        }
        let (problem, meant) = match SCOPES.iter().find_map(in_scope) {
            Some(row) => {
                let other = counterpart(row).filter(|other| scopes.contains(&other.scope));
                let problem = format!("{written} is a setting of a {}", row.scope.noun());
                (problem, Vec::from_iter(other.map(|other| other.name.to_owned())))
            }
            None => (format!("There is no setting {written}"), suggestion::similar(&name, scopes)),
        };
        if meant.is_empty() {
            return refuse(format!(
                "{problem}; docs/reference/configuration.md lists all settings."
            ));
        }
        refuse(format!("{problem}; did you mean {}?", meant.join(" or ")))
    }

    /// The same setting for one topic or group if this is a broker's, and the other way round.
    pub fn counterpart(&self) -> Option<&'static Property> {
        counterpart(self.row)
    }

    /// Finds the value that holds. `own` is the value of the topic or group. `given` returns the
    /// values of a broker's property without its default, the one that holds first.
    pub fn read(&self, own: Option<Origin>, given: &dyn Fn(&str) -> Vec<Origin>) -> Reading {
        let inherited = self.broker_names().into_iter().flat_map(|name| given(&name));
        let mut origins = Vec::from_iter(own.into_iter().chain(inherited));
        if self.row.is_sensitive() {
            origins.iter_mut().for_each(|origin| origin.value = None);
        }
        origins.extend(self.row.default.map(|default| Origin {
            name: self.row.name.to_owned(),
            value: Some(default.to_owned()),
            place: "by default".to_owned(),
        }));
        let value = origins.first().and_then(|first| match self.row.scope {
            Scope::Topic => Some(units::in_topics_unit(&first.name, first.value.as_ref()?)),
            _ => first.value.clone(),
        });
        let replaced_by = self.stronger_names().into_iter().flat_map(given).next();
        Reading { value, origins, replaced_by }
    }

    /// The value with which a node starts from `sources`, whose file is called `file`. References
    /// to config providers stay as they are written, because they may lead to secrets.
    pub fn read_at_start(&self, sources: &Sources, file: &str) -> Reading {
        self.read(None, &|name| {
            let variable = sources.environment.variable_of(name).unwrap_or("the environment");
            let places = ["the defaults for containers", file, variable, "--override"];
            let values = sources.in_order().into_iter().zip(places).rev();
            let origins = values.filter_map(|(source, place)| {
                let value = Some(sources.value_in(source, name)?.trim().to_owned());
                Some(Origin { name: name.to_owned(), value, place: format!("in {place}") })
            });
            origins.collect()
        })
    }

    /// How the setting is changed.
    pub fn change(&self) -> Change {
        let Setting { name, row } = self;
        match row.effect {
            Effect::None => Change::WithoutEffect,
            Effect::StopsStart => Change::StopsStart,
            _ if row.scope != Scope::Broker => Change::Own,
            _ if needs_restart(name, row) => Change::Restart,
            _ if name == row.name && Layer::of(name).is_some() => {
                let is_fixed = needs_restart(&format!("listener.name.any.{name}"), row);
                if is_fixed { Change::Restart } else { Change::RestartOrListener }
            }
            _ if CLUSTER_WIDE.contains(&row.name) => Change::WholeCluster,
            _ if row.update == Update::PerBroker => Change::OneBroker,
            _ => Change::Brokers,
        }
    }

    /// Checks a value by itself, without the other settings.
    ///
    /// # Errors
    /// Why a node would refuse or ignore it.
    pub fn check(&self, value: &str) -> Result<(), ConfigError> {
        let canonical = self.row.check(Some(value)).map_err(ConfigError)?;
        let shown = if self.row.is_sensitive() { "(hidden)" } else { &canonical };
        if self.row.is_default(&canonical) {
            return Ok(());
        }
        self.row.check_effect("setting", shown).map_err(ConfigError)
    }

    /// What a change does to data and clients, where the setting's meaning does not say all.
    pub fn consequences(&self) -> Vec<&'static str> {
        let rows = [Some(self.row), self.counterpart()];
        let is_meant = |pattern| rows.iter().flatten().any(|row| matches(pattern, row));
        let lines = CONSEQUENCES.lines().filter_map(|line| line.split_once('\t'));
        lines.filter(|(names, _)| names.split(',').any(is_meant)).map(|(_, text)| text).collect()
    }

    /// The environment variable for a broker's setting.
    pub fn variable(&self) -> String {
        environment::variable_like("KAFKA_", &self.name)
    }

    /// The properties of a broker that can give the value, nearest first.
    fn broker_names(&self) -> Vec<String> {
        if self.row.scope != Scope::Broker {
            return self.row.synonyms.iter().map(|name| (*name).to_owned()).collect();
        }
        let mut names = vec![self.name.clone()];
        if let Some((listener, _)) = split_prefix(&self.name) {
            names.push(format!("listener.name.{listener}.{}", self.row.name));
            names.push(self.row.name.to_owned());
        } else if self.name == "node.id" {
            names.push("broker.id".to_owned());
        }
        names.dedup();
        names
    }

    /// The properties that a broker prefers to this one, as milliseconds to hours.
    fn stronger_names(&self) -> Vec<&'static str> {
        if self.name == "log.dir" {
            return vec!["log.dirs"];
        }
        let of_topic = self.counterpart().filter(|row| row.scope == Scope::Topic);
        let names = of_topic.into_iter().flat_map(|row| &row.synonyms).copied();
        names.take_while(|name| *name != self.row.name).collect()
    }
}

fn counterpart(row: &Property) -> Option<&'static Property> {
    if row.scope != Scope::Broker {
        return property(Scope::Broker, row.synonyms.first()?);
    }
    let mut others = properties(Scope::Topic).chain(properties(Scope::Group));
    others.find(|other| other.synonyms.contains(&row.name))
}

fn matches(pattern: &str, row: &Property) -> bool {
    row.effect == Effect::Enforced
        && (row.name == pattern || pattern.ends_with('.') && row.name.starts_with(pattern))
}
