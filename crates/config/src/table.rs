//! The table of all properties, `properties.tsv`: those of Kafka 4.4.0, and those of Millrace, whose
//! names begin with `millrace.`. `docs/reference/configuration.md` is made from it.
//!
//! The column `effect` says what happens if a property is not at its default: `yes`, it is obeyed;
//! `none`, a node logs a warning and a topic is refused; `stop`, the start ends, because without it
//! the node would protect less than Kafka. The column `internal` marks properties that Kafka describes only where
//! they are set; `plug-in` are those of Kafka's authorizer, whose types its own table does not have.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::valid::{self, Kind, invalid};

/// The kind of thing that a property configures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// server.properties and dynamic broker configs.
    Broker,
    /// One topic.
    Topic,
    /// One group (KIP-848, KIP-932, KIP-1071).
    Group,
    /// One client-metrics subscription (KIP-714).
    ClientMetrics,
    /// Quotas and credentials of users and client ids.
    User,
    /// Quotas of an address.
    Ip,
}

impl Scope {
    /// The word for one such thing, in messages.
    pub fn noun(self) -> &'static str {
        match self {
            Scope::Broker => "broker",
            Scope::Topic => "topic",
            Scope::Group => "group",
            Scope::ClientMetrics => "subscription",
            Scope::User => "user",
            Scope::Ip => "address",
        }
    }
}

/// When a property may change (Kafka's `DynamicBrokerConfig` and the scope of the others).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// The property changes only by a restart.
    ReadOnly,
    /// The property changes while the node runs, for one broker.
    PerBroker,
    /// The property changes while the node runs, for one broker or all.
    ClusterWide,
    /// The property is set only while the node runs; it has no place in server.properties.
    DynamicOnly,
}

/// What happens if a property is not at its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The property is obeyed.
    Enforced,
    /// The property has no effect yet.
    None,
    /// The property has no effect yet, and ignoring it could expose or lose data.
    StopsStart,
}

/// One row of the table.
#[derive(Debug)]
pub struct Property {
    /// The kind of thing that the property configures.
    pub scope: Scope,
    /// The name as Kafka writes it.
    pub name: &'static str,
    /// The type of the property's value.
    pub kind: Kind,
    /// The value if none is given; `None` is Kafka's null.
    pub default: Option<&'static str>,
    /// Whether a value must be given.
    pub required: bool,
    /// The accepted values, in the table's words.
    pub valid: &'static str,
    /// When the property may change.
    pub update: Update,
    /// The broker properties that stand in for an unset topic or group property, nearest first.
    pub synonyms: Vec<&'static str>,
    /// Whether Kafka describes the property only where it is set.
    pub internal: bool,
    /// Whether the property belongs to a plug-in of Kafka, whose table does not know its type.
    pub of_plugin: bool,
    /// What happens if the property is not at its default.
    pub effect: Effect,
    /// One sentence of documentation.
    pub documentation: &'static str,
}

impl Property {
    /// Checks `value` and returns its canonical form, which is empty for null. The messages are those
    /// of Kafka's `ConfigDef`.
    pub fn check(&self, value: Option<&str>) -> Result<String, String> {
        let canonical =
            |text| self.kind.canonical(text).map_err(|why| invalid(self.name, text, why));
        let value = value.map(str::trim).map(canonical).transpose()?;
        valid::check(self.valid, self.name, value.as_deref())?;
        Ok(value.unwrap_or_default())
    }

    /// Whether `value`, in canonical form, is the default.
    pub fn is_default(&self, value: &str) -> bool {
        self.default.is_some() && self.check(self.default).is_ok_and(|default| default == value)
    }

    /// Refuses a value, in canonical form, that would be stored and ignored. The message calls the
    /// property `what`.
    pub(super) fn check_effect(&self, what: &str, value: &str) -> Result<(), String> {
        if self.effect == Effect::Enforced || self.is_default(value) {
            return Ok(());
        }
        let name = self.name;
        let default = self.default.unwrap_or("null");
        Err(format!(
            "The {what} {name}={value} has no effect in Millrace yet; only its default {default} \
             is accepted."
        ))
    }

    /// Whether the property's value is a secret.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password || self.of_plugin
    }
}

type Rows = BTreeMap<Scope, BTreeMap<&'static str, Property>>;

static ROWS: LazyLock<Rows> = LazyLock::new(|| {
    let mut rows = Rows::new();
    for line in include_str!("properties.tsv").lines().skip(1) {
        let property = parse_row(line);
        rows.entry(property.scope).or_default().insert(property.name, property);
    }
    rows
});

/// The row of this name.
pub fn property(scope: Scope, name: &str) -> Option<&'static Property> {
    ROWS.get(&scope)?.get(name)
}

/// All rows of a scope, by name.
pub fn properties(scope: Scope) -> impl Iterator<Item = &'static Property> {
    ROWS.get(&scope).into_iter().flat_map(BTreeMap::values)
}

fn parse_row(line: &'static str) -> Property {
    let fields: Vec<&'static str> = line.split('\t').collect();
    let [scope, name, kind, default, valid, update, synonym, internal, effect, documentation] =
        fields[..]
    else {
        panic!("properties.tsv: not ten columns: {line}");
    };
    Property {
        scope: parse_scope(scope),
        name,
        kind: Kind::from_name(kind),
        default: match default {
            "null" | "(required)" => None,
            "\"\"" => Some(""),
            text => Some(text),
        },
        required: default == "(required)",
        valid,
        update: match update {
            "per-broker" => Update::PerBroker,
            "cluster-wide" => Update::ClusterWide,
            "read-only" => Update::ReadOnly,
            _ => Update::DynamicOnly,
        },
        synonyms: synonym.split(" > ").filter(|s| !s.is_empty()).collect(),
        internal: !internal.is_empty(),
        of_plugin: internal == "plug-in",
        effect: match effect {
            "yes" => Effect::Enforced,
            "none" => Effect::None,
            "stop" => Effect::StopsStart,
            other => panic!("properties.tsv: unknown effect {other} of {name}"),
        },
        documentation,
    }
}

fn parse_scope(scope: &str) -> Scope {
    match scope {
        "broker" => Scope::Broker,
        "topic" => Scope::Topic,
        "group" => Scope::Group,
        "client-metrics" => Scope::ClientMetrics,
        "user" => Scope::User,
        "ip" => Scope::Ip,
        other => panic!("properties.tsv: unknown scope {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_can_be_read_and_every_default_is_valid() {
        let scopes = [
            (Scope::Broker, 350),
            (Scope::Topic, 34),
            (Scope::Group, 17),
            (Scope::ClientMetrics, 3),
            (Scope::User, 6),
            (Scope::Ip, 1),
        ];
        for (scope, at_least) in scopes {
            assert!(properties(scope).count() >= at_least, "{scope:?}");
            for property in properties(scope) {
                if let Some(default) = property.default {
                    let checked = property.check(Some(default));
                    assert!(checked.is_ok(), "{}: {checked:?}", property.name);
                }
                assert!(!property.documentation.is_empty(), "{}", property.name);
            }
        }
    }

    #[test]
    fn every_synonym_is_a_broker_property() {
        for scope in [Scope::Topic, Scope::Group] {
            for property in properties(scope) {
                for synonym in &property.synonyms {
                    assert!(super::property(Scope::Broker, synonym).is_some(), "{synonym}");
                }
            }
        }
    }
}
