//! The settings of topics, brokers, groups and loggers. Brokers never send a sensitive value.

use millrace_client::admin::configs::{ConfigEntry, ConfigKind};
use serde_json::{Value, json};

use super::{Call, once_shown};
use crate::broker::Restriction;
use crate::error::Result;
use crate::params::Params;

/// All settings of a resource.
pub async fn describe(Call { state, client, params, .. }: Call) -> Result<Value> {
    let (kind, name) = resource(&params)?;
    let items = client.describe_configs(kind, name).await?.into_iter().map(|entry| {
        json!({
            "name": entry.name,
            "value": entry.value,
            "source": source(&entry),
            "read_only": entry.read_only,
            "restriction": state.logins.broker.restriction(kind, &entry.name).map(restriction),
            "type": number_type(&entry),
            "sensitive": entry.is_sensitive,
            "documentation": entry.documentation,
        })
    });
    Ok(json!({"items": Value::from_iter(items)}))
}

/// Changes settings, all or none. Null removes a setting.
pub async fn alter(Call { client, params, .. }: Call) -> Result<Value> {
    let (kind, name) = resource(&params)?;
    let changes = params.pairs("changes")?;
    let before = client.describe_configs(kind, name).await?;
    client.alter_configs(kind, name, &changes).await?;
    // A broker may spell a value in its own way, so any difference counts.
    once_shown(|| async { Ok(client.describe_configs(kind, name).await? != before) }).await
}

/// A broker without a name stands for the defaults of all brokers.
fn resource(params: &Params) -> Result<(ConfigKind, &str)> {
    let kinds = [
        ("topic", ConfigKind::Topic),
        ("broker", ConfigKind::Broker),
        ("group", ConfigKind::Group),
        ("logger", ConfigKind::BrokerLogger),
    ];
    Ok((params.choice("kind", &kinds)?, params.optional_text("name")?.unwrap_or_default()))
}

fn restriction(restriction: Restriction) -> &'static str {
    match restriction {
        Restriction::NoEffect => "no_effect",
        Restriction::PerListener => "per_listener",
        Restriction::PerBroker => "per_broker",
    }
}

/// Names a `DescribeConfigsResponse.ConfigType`, if it is that of a number.
fn number_type(entry: &ConfigEntry) -> Option<&'static str> {
    match entry.config_type {
        3 => Some("int"),
        5 => Some("long"),
        6 => Some("double"),
        _ => None,
    }
}

/// Names a `DescribeConfigsResponse.ConfigSource`.
fn source(entry: &ConfigEntry) -> &'static str {
    match entry.config_source {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "file",
        6 => "logger",
        8 => "group",
        _ => "default",
    }
}
