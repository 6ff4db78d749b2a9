//! Compatibility levels and modes.

use millrace_model::TopicId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::schema::digest;

/// With which earlier versions a new one must be compatible, and in which direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

/// How strictly JSON schemas are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Policy {
    Strict,
    Lenient,
}

/// Which changes a subject takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Mode {
    #[default]
    Readwrite,
    Readonly,
    /// Also for the subjects that have a mode of their own.
    ReadonlyOverride,
    Import,
}

/// The value of a CONFIG record. What is `None` is inherited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Config {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_policy: Option<Policy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validate_new_schemas: Option<bool>,
    /// Only of the registry's own subject: no id up to this one is given out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_id: Option<i32>,
    /// Only of the registry's own subject: the last one for which ids were skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
}

/// An unclean election or a restore, after which the topic may lack acknowledged records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// The value of `millrace.registry.loss`, which is negative for a restore.
    pub event: i64,
    /// When a broker saw it, in milliseconds since 1970.
    pub time_ms: i64,
    /// A digest of the topic's id, since a copy of the topic may have an event of the same number. Older
    /// records lack it.
    pub topic: Option<u32>,
}

/// Settings of Confluent's registry that this one lacks.
const UNSUPPORTED: [&str; 7] = [
    "alias",
    "compatibilityGroup",
    "defaultMetadata",
    "defaultRuleSet",
    "overrideMetadata",
    "overrideRuleSet",
    "validateFields",
];

impl Loss {
    /// A loss in the topic with this id.
    pub fn new(event: i64, time_ms: i64, topic: TopicId) -> Loss {
        Loss { event, time_ms, topic: Some(digest(&topic.to_string()) as u32) }
    }

    /// Whether `seen` is this loss, at whatever time.
    pub fn is(self, seen: Loss) -> bool {
        self.event == seen.event && self.topic.is_none_or(|topic| Some(topic) == seen.topic)
    }
}

impl Level {
    /// Whether a new schema must read the records of earlier ones.
    pub fn is_backward(self) -> bool {
        !matches!(self, Level::None | Level::Forward | Level::ForwardTransitive)
    }

    /// Whether earlier schemas must read the records of a new one.
    pub fn is_forward(self) -> bool {
        !matches!(self, Level::None | Level::Backward | Level::BackwardTransitive)
    }

    /// Whether all earlier versions count, and not only the latest.
    pub fn is_transitive(self) -> bool {
        matches!(self, Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive)
    }
}

impl Config {
    /// These settings, with those of `inherited` where they have none.
    pub fn or(self, inherited: Config) -> Config {
        Config {
            compatibility_level: self.compatibility_level.or(inherited.compatibility_level),
            compatibility_policy: self.compatibility_policy.or(inherited.compatibility_policy),
            normalize: self.normalize.or(inherited.normalize),
            validate_new_schemas: self.validate_new_schemas.or(inherited.validate_new_schemas),
            ..self
        }
    }
}

/// The level, policy or mode of this name, in any case.
pub fn named<T: DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_value(name.trim().to_ascii_uppercase().into()).ok()
}

/// Those of the settings that this registry lacks.
pub fn unsupported(settings: &serde_json::Value) -> impl Iterator<Item = &'static str> {
    UNSUPPORTED.into_iter().filter(|name| {
        let value = &settings[name];
        !value.is_null() && value != "" && value != false
    })
}
