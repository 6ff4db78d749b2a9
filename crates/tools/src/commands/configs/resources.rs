//! The settings of topics, brokers, loggers, groups and subscriptions to client metrics.

use std::collections::BTreeMap;

use millrace_client::admin::MAX_TOPICS_PER_REQUEST;
use millrace_client::admin::configs::{ConfigEntry, ConfigKind};
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::{ErrorCode, TopicName};
use serde_json::{Value, json};

use super::changes::Changes;
use super::entity::Entity;
use crate::admin::{AdminError, join};

/// `ConfigEntry.ConfigSource`, by the number on the wire.
const SOURCES: [&str; 9] = [
    "UNKNOWN",
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
    "DYNAMIC_BROKER_LOGGER_CONFIG",
    "DYNAMIC_CLIENT_METRICS_CONFIG",
    "DYNAMIC_GROUP_CONFIG",
];

/// Prints the settings as text, and returns them as JSON.
pub async fn describe(
    cluster: &ClusterClient,
    kind: ConfigKind,
    entity: &Entity,
    all: bool,
    output: Output,
) -> Result<Value, AdminError> {
    let plural = entity.first_type();
    let singular = entity.first_type().singular();
    let names = match entity.names.first() {
        None => existing(cluster, kind).await?,
        Some(name) => {
            check_name(kind, name)?;
            if !all && !exists(cluster, kind, name).await? {
                output.fail_later(
                    "",
                    format!(
                        "The {singular} '{name}' doesn't exist and doesn't have dynamic config."
                    ),
                );
                return Ok(json!([]));
            }
            vec![name.clone()]
        }
    };
    let progress = Progress::new(&plural.to_string(), Some(names.len() as u64));
    let mut described = Vec::new();
    let mut read_ahead = BTreeMap::new();
    for (place, name) in names.iter().enumerate() {
        if kind == ConfigKind::Topic && names.len() > 1 && place % MAX_TOPICS_PER_REQUEST == 0 {
            let next = names[place..].iter().take(MAX_TOPICS_PER_REQUEST).map(String::as_str);
            read_ahead = cluster.try_describe_topic_configs(&Vec::from_iter(next)).await;
        }
        let head = match (name.is_empty(), all) {
            (true, _) => format!("Default configs for {plural} in the cluster are:"),
            (false, true) => format!("All configs for {singular} {name} are:"),
            (false, false) => format!("Dynamic configs for {singular} {name} are:"),
        };
        progress.suspend(|| output.line(head));
        let entries = match read_ahead.remove(name) {
            Some(entries) => entries,
            None => cluster.describe_configs(kind, name).await?.into(),
        };
        let entries =
            Vec::from_iter(entries.iter().filter(|entry| all || is_own(kind, name, entry)));
        progress.suspend(|| entries.iter().for_each(|entry| output.line(line(entry))));
        progress.advance(1);
        if output.is_json() {
            let configs = Vec::from_iter(entries.into_iter().map(document));
            let name = (!name.is_empty()).then_some(name);
            described.push(json!({"type": plural.to_string(), "name": name, "configs": configs}));
        }
    }
    Ok(described.into())
}

/// Changes the settings of one resource.
pub async fn alter(
    cluster: &ClusterClient,
    kind: ConfigKind,
    name: &str,
    changes: &Changes,
) -> Result<(), AdminError> {
    if kind == ConfigKind::BrokerLogger {
        let loggers = cluster.describe_configs(kind, name).await?;
        let keys = changes.iter().map(|(key, _)| key);
        let unknown =
            join(keys.filter(|key| !loggers.iter().any(|logger| logger.name == *key)), ",");
        refuse_if(!unknown.is_empty(), format!("Invalid broker logger(s): {unknown}"))?;
    }
    Ok(cluster.alter_configs(kind, name, &Vec::from_iter(changes.iter())).await?)
}

fn check_name(kind: ConfigKind, name: &str) -> Result<(), Failure> {
    if kind == ConfigKind::Topic {
        TopicName::new(name).map_err(|error| Failure::new(error.0))?;
    }
    Ok(())
}

async fn exists(
    cluster: &ClusterClient,
    kind: ConfigKind,
    name: &str,
) -> Result<bool, ClientError> {
    if kind == ConfigKind::Topic {
        return cluster.has_topic(name).await;
    }
    Ok(existing(cluster, kind).await?.iter().any(|existing| existing == name))
}

/// The names of all resources of a kind.
async fn existing(cluster: &ClusterClient, kind: ConfigKind) -> Result<Vec<String>, ClientError> {
    match kind {
        ConfigKind::Topic => {
            let mut names =
                Vec::from_iter(cluster.list_topics().await?.into_iter().map(|(name, _)| name));
            java::sort_as_hash_map(&mut names, |name| java::string_hash(name));
            Ok(names)
        }
        ConfigKind::Broker | ConfigKind::BrokerLogger => Ok(cluster
            .node_ids()
            .await?
            .iter()
            .map(ToString::to_string)
            .chain([String::new()])
            .collect()),
        ConfigKind::ClientMetrics => cluster.list_config_resources(kind).await,
        ConfigKind::Group => {
            // Rights on a group are enough to describe it.
            let mut names = match cluster.list_config_resources(kind).await {
                Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                    Vec::new()
                }
                listed => listed?,
            };
            names.extend(cluster.list_groups(&[], &[]).await?.into_iter().map(|group| group.id));
            names.sort();
            names.dedup();
            Ok(names)
        }
    }
}

/// Whether a setting is set on this resource, and not inherited.
fn is_own(kind: ConfigKind, name: &str, entry: &ConfigEntry) -> bool {
    let own = match kind {
        ConfigKind::Topic => "DYNAMIC_TOPIC_CONFIG",
        ConfigKind::Broker if name.is_empty() => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        ConfigKind::Broker => "DYNAMIC_BROKER_CONFIG",
        ConfigKind::BrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
        ConfigKind::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
        ConfigKind::Group => "DYNAMIC_GROUP_CONFIG",
    };
    source(entry.config_source) == own
}

fn source(code: i8) -> &'static str {
    usize::try_from(code).ok().and_then(|code| SOURCES.get(code).copied()).unwrap_or(SOURCES[0])
}

fn line(entry: &ConfigEntry) -> String {
    let pair = |name: &str, value: &Option<String>| {
        format!("{name}={}", value.as_deref().unwrap_or("null"))
    };
    let synonyms = entry.synonyms.iter().map(|synonym| {
        format!("{}:{}", source(synonym.source), pair(&synonym.name, &synonym.value))
    });
    let setting = pair(&entry.name, &entry.value);
    let synonyms = join(synonyms, ", ");
    format!("  {setting} sensitive={} synonyms={{{synonyms}}}", entry.is_sensitive)
}

fn document(entry: &ConfigEntry) -> Value {
    let synonyms = entry.synonyms.iter().map(|synonym| {
        let source = source(synonym.source);
        json!({"name": synonym.name, "value": synonym.value, "source": source})
    });
    json!({
        "name": entry.name,
        "value": entry.value,
        "source": source(entry.config_source),
        "sensitive": entry.is_sensitive,
        "synonyms": Vec::from_iter(synonyms),
    })
}
