//! Reads a setting from a running cluster.
//!
//! Each broker is asked, also about a topic: brokers may differ in their properties, and the
//! description of a topic does not name a source in another unit, such as `log.retention.hours`.

use futures::future::join_all;
use millrace_client::ClusterClient;
use millrace_client::admin::configs::{ConfigEntry, ConfigKind};
use millrace_command_support::failure::Failure;
use millrace_config::explain::{Origin, Reading, Setting};
use millrace_config::settings::Source;
use millrace_config::table::Scope;
use millrace_model::BrokerId;

type Places = [(Source, &'static str)];

const OWN_PLACES: &Places =
    &[(Source::Topic, "set for the topic"), (Source::Group, "set for the group")];

const BROKER_PLACES: &Places = &[
    (Source::DynamicBroker, "set for the broker"),
    (Source::DynamicDefault, "set for all brokers"),
    (Source::Static, "in the node's properties or environment"),
];

/// The distinct readings of a setting, each with a label that says where it applies. `owner` is a
/// topic or group. Warns of brokers that do not answer.
pub async fn read(
    cluster: &ClusterClient,
    setting: &Setting,
    owner: Option<&str>,
    broker: Option<BrokerId>,
) -> Result<Vec<(String, Reading)>, Failure> {
    let described = match owner {
        Some(owner) => describe_owner(cluster, setting, owner).await?,
        None => None,
    };
    let own = described.iter().flat_map(|entry| origins(entry, &entry.name, OWN_PLACES)).next();
    let brokers = match broker {
        Some(id) => [id].into(),
        None => cluster.node_ids().await?,
    };
    let brokers = Vec::from_iter(brokers.iter().map(BrokerId::to_string));
    let answers = brokers.iter().map(|id| cluster.describe_configs(ConfigKind::Broker, id));
    let mut readings: Vec<(String, Reading)> = Vec::new();
    for (id, answer) in brokers.iter().zip(join_all(answers).await) {
        let warn = |why: &_| eprintln!("WARN: cannot read the settings of broker {id}: {why}");
        let Ok(entries) = answer.inspect_err(warn) else { continue };
        let reading = setting.read(own.clone(), &|name| {
            let entry = entries.iter().find(|entry| entry.name == name);
            entry.map(|entry| origins(entry, name, BROKER_PLACES)).unwrap_or_default()
        });
        match readings.iter_mut().find(|(_, known)| *known == reading) {
            Some((place, _)) => *place = format!("{}, {id}", place.replace("broker ", "brokers ")),
            None => readings.push((format!("on broker {id}"), reading)),
        }
    }
    if readings.is_empty() {
        // The user may have rights on the topic or group only.
        let entry = described.ok_or_else(|| Failure::new("No broker has told its settings."))?;
        let mut reading = setting.read(own, &|name| origins(&entry, name, BROKER_PLACES));
        if reading.value != entry.value {
            reading = Reading { value: entry.value, origins: Vec::new(), replaced_by: None };
        }
        readings.push((format!("for the {}", setting.row.scope.noun()), reading));
    }
    Ok(readings)
}

async fn describe_owner(
    cluster: &ClusterClient,
    setting: &Setting,
    owner: &str,
) -> Result<Option<ConfigEntry>, Failure> {
    let scope = setting.row.scope;
    let kind = if scope == Scope::Topic { ConfigKind::Topic } else { ConfigKind::Group };
    let entries = cluster.describe_configs(kind, owner).await.map_err(|why| {
        Failure::new(format!("Cannot read the settings of {} {owner}: {why}", scope.noun()))
    })?;
    Ok(entries.into_iter().find(|entry| entry.name == setting.name))
}

/// The values that `entry` lists for the property `name` in one of `places`.
fn origins(entry: &ConfigEntry, name: &str, places: &Places) -> Vec<Origin> {
    let synonyms = entry.synonyms.iter().filter(|synonym| synonym.name == name);
    let origins = synonyms.filter_map(|synonym| {
        let (_, place) = places.iter().find(|(source, _)| *source as i8 == synonym.source)?;
        Some(Origin { name: name.into(), value: synonym.value.clone(), place: (*place).into() })
    });
    origins.collect()
}
