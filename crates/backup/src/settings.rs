//! Saves and restores the settings that were made through the API.

use std::collections::BTreeMap;

use millrace_client::ClusterClient;
use millrace_client::admin::configs::{ConfigEntry, ConfigKind};
use millrace_client::admin::shared_configs::Derived;
use millrace_command_support::failure::Failure;
use millrace_model::{MirrorOf, map_of};

use crate::groups;
use crate::manifest::{Inherited, Manifest, Settings, Topic};
use crate::retry::{cannot, retry};

/// Values of `DescribeConfigsResponse.ConfigSource`.
const OF_TOPIC: i8 = 1;
const OF_ONE_BROKER: i8 = 2;

/// Each kind of resource beside topics: its name in a manifest, and the source of its own settings.
const KINDS: [(ConfigKind, &str, i8); 3] = [
    (ConfigKind::Broker, "cluster", 3),
    (ConfigKind::ClientMetrics, "client-metrics", 7),
    (ConfigKind::Group, "group", 8),
];

/// The settings of a topic that decide which records are deleted.
const DELETING: [&str; 5] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// Settings of topics that Kafka 4 has dropped, each also with `log.` before it as a setting of brokers.
const RETIRED: [&str; 3] = [
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.difference.max.ms",
];

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// Leaves out the settings that only older versions of Kafka have, and names them.
pub fn drop_retired(name: &str, topic: &mut Topic) {
    for (key, value) in RETIRED.iter().filter_map(|key| topic.settings.remove_entry(*key)) {
        eprintln!(
            "Note: {name} does not get {key}={value}, which only older versions of Kafka have."
        );
    }
}

/// Leaves out the cluster's settings that only older versions of Kafka have, and a `min.insync.replicas` below the
/// cluster's. Names them.
pub async fn fit_to_cluster(
    cluster: &ClusterClient,
    manifest: &mut Manifest,
) -> Result<(), Failure> {
    let (kind, label, _) = KINDS[0];
    let Some(saved) = manifest.settings.get_mut(label).and_then(|all| all.get_mut("")) else {
        return Ok(());
    };
    for (key, value) in RETIRED.iter().filter_map(|key| saved.remove_entry(&format!("log.{key}"))) {
        eprintln!(
            "Note: the cluster does not get {key}={value}, which only older versions of Kafka have."
        );
    }
    let number = |value: &String| value.trim().parse::<i32>().ok();
    let Some(wanted) = saved.get(MIN_INSYNC_REPLICAS).and_then(number) else { return Ok(()) };
    // A broker shows the value in force, also if it comes from its file.
    let Some(broker) = cluster.nodes().first().map(|node| node.id.to_string()) else {
        return Ok(());
    };
    let entries = describe(cluster, kind, &broker).await?;
    let present = entries.iter().find(|entry| entry.name == MIN_INSYNC_REPLICAS);
    let present = present.and_then(|entry| number(entry.value.as_ref()?));
    if let Some(present) = present.filter(|present| *present > wanted) {
        eprintln!(
            "Note: the cluster keeps {MIN_INSYNC_REPLICAS}={present}; the backup has {wanted}."
        );
        saved.remove(MIN_INSYNC_REPLICAS);
    }
    Ok(())
}

/// All settings of a resource.
pub async fn describe(
    cluster: &ClusterClient,
    kind: ConfigKind,
    name: &str,
) -> Result<Vec<ConfigEntry>, Failure> {
    let entries = retry(cluster, || cluster.describe_configs(kind, name)).await;
    entries.map_err(cannot(format!("read the settings of {}", subject(kind, name))))
}

/// Sets and deletes settings of a resource, all or none.
pub async fn alter(
    cluster: &ClusterClient,
    kind: ConfigKind,
    name: &str,
    changes: &[(&str, Option<&str>)],
) -> Result<(), Failure> {
    let altered = retry(cluster, || cluster.alter_configs(kind, name, changes)).await;
    altered.map_err(cannot(format!("restore the settings of {}", subject(kind, name))))
}

/// A topic with only its settings filled in.
pub async fn of_topic(cluster: &ClusterClient, name: &str) -> Result<Topic, Failure> {
    describe(cluster, ConfigKind::Topic, name).await.map(|entries| topic_with(&entries))
}

/// Like [`of_topic`] for several topics, by name and in one request without retries. It leaves out
/// the topics that fail; [`of_topic`] tells why.
pub async fn of_topics(cluster: &ClusterClient, names: &[&str]) -> BTreeMap<String, Topic> {
    let described = Box::pin(cluster.try_describe_topic_configs(names)).await;
    let mut derived = Derived::default();
    let topics = described.into_iter();
    map_of(topics.map(|(name, entries)| (name, derived.of(&entries, topic_with).clone())))
}

fn topic_with(entries: &[ConfigEntry]) -> Topic {
    let mut settings = Settings::new();
    let mut inherited = Inherited::new();
    // A restored topic follows no source (MIRROR-1).
    for entry in entries.iter().filter(|entry| entry.name != MirrorOf::SETTING) {
        let Some(value) = &entry.value else { continue };
        // The throttles of a reassignment name brokers of this cluster.
        if entry.config_source == OF_TOPIC && !entry.name.ends_with(".throttled.replicas") {
            settings.insert(entry.name.clone(), value.clone());
        } else if DELETING.contains(&&*entry.name) {
            inherited.insert(entry.name.clone(), (value.clone(), origin(entry)));
        }
    }
    Topic { settings, inherited: inherited.into(), ..Topic::default() }
}

/// The broker's setting that applies if a topic has no value of its own, as `NAME=VALUE`.
pub fn origin(entry: &ConfigEntry) -> String {
    let found = entry.synonyms.iter().find(|synonym| synonym.source != OF_TOPIC);
    found
        .map(|entry| format!("{}={}", entry.name, entry.value.as_deref().unwrap_or("")))
        .unwrap_or_default()
}

/// Adds the settings of the cluster, of groups and of client metrics to a manifest.
pub async fn save(cluster: &ClusterClient, manifest: &mut Manifest) -> Result<(), Failure> {
    for (kind, label, source) in KINDS {
        let names = match kind {
            ConfigKind::Broker => Ok(vec![String::new()]),
            _ => retry(cluster, || cluster.list_config_resources(kind)).await,
        };
        for name in names.map_err(cannot(format!("list the {label} settings")))? {
            let mut own = Settings::new();
            for entry in describe(cluster, kind, &name).await? {
                match entry.value {
                    _ if entry.config_source != source => {}
                    Some(value) if !entry.is_sensitive => _ = own.insert(entry.name, value),
                    _ => manifest.not_saved.push(format!("the secret setting {}", entry.name)),
                }
            }
            manifest.settings.entry(label.to_owned()).or_default().insert(name, own);
        }
    }
    for id in cluster.nodes().iter().map(|node| node.id.to_string()) {
        let names = match Box::pin(cluster.describe_configs(ConfigKind::Broker, &id)).await {
            Ok(all) => {
                let own = all.into_iter().filter(|entry| entry.config_source == OF_ONE_BROKER);
                Vec::from_iter(own.map(|entry| entry.name)).join(", ")
            }
            Err(error) => error.to_string(),
        };
        if !names.is_empty() {
            manifest.not_saved.push(format!("the per-broker settings of broker {id} ({names})"));
        }
    }
    Ok(())
}

/// The names of the cluster's settings that [`restore`] would change.
pub async fn differing<'a>(
    cluster: &ClusterClient,
    manifest: &'a Manifest,
) -> Result<Vec<&'a str>, Failure> {
    let (kind, label, _) = KINDS[0];
    let Some(saved) = manifest.settings.get(label).and_then(|all| all.get("")) else {
        return Ok(Vec::new());
    };
    let present = describe(cluster, kind, "").await?;
    let differing = saved.iter().filter(|(key, value)| {
        !present.iter().any(|entry| entry.name == **key && entry.value.as_ref() == Some(value))
    });
    Ok(differing.map(|(key, _)| key.as_str()).collect())
}

/// A group's own setting in a manifest, unless it is empty.
pub fn of_group<'a>(manifest: &'a Manifest, group: &str, key: &str) -> Option<&'a str> {
    let (_, label, _) = KINDS[2];
    let value = manifest.settings.get(label)?.get(group)?.get(key)?.trim();
    (!value.is_empty()).then_some(value)
}

/// Drops all settings but those of the manifest's share groups. Without its settings, a queue discards its dead letters.
pub fn keep_those_of_queues(manifest: &mut Manifest) {
    let (_, label, _) = KINDS[2];
    manifest.settings.retain(|kind, _| kind == label);
    let is_queue = |id: &String| manifest.groups.get(id).is_some_and(|all| groups::is_shared(all));
    manifest.settings.values_mut().for_each(|groups| groups.retain(|id, _| is_queue(id)));
}

/// Drops the settings of the groups that have settings of their own in the cluster.
pub async fn drop_configured_groups(
    cluster: &ClusterClient,
    manifest: &mut Manifest,
) -> Result<(), Failure> {
    let (kind, label, source) = KINDS[2];
    let Some(saved) = manifest.settings.get_mut(label) else { return Ok(()) };
    for id in Vec::from_iter(saved.keys().cloned()) {
        if describe(cluster, kind, &id).await?.iter().any(|entry| entry.config_source == source) {
            saved.remove(&id);
        }
    }
    Ok(())
}

/// Makes the settings of a manifest. Other settings stay.
pub async fn restore(cluster: &ClusterClient, manifest: &Manifest) -> Result<(), Failure> {
    let differing = differing(cluster, manifest).await?;
    if !differing.is_empty() {
        Box::pin(note_changes(cluster, manifest, &differing)).await?;
    }
    for (kind, label, _) in KINDS {
        for (name, saved) in manifest.settings.get(label).into_iter().flatten() {
            let mut changes =
                Vec::from_iter(saved.iter().map(|(key, value)| (&**key, Some(&**value))));
            changes.retain(|(key, _)| kind != ConfigKind::Broker || differing.contains(key));
            if !changes.is_empty() {
                alter(cluster, kind, name, &changes).await?;
            }
        }
    }
    Ok(())
}

/// Says both values of each setting of the cluster that is about to change.
async fn note_changes(
    cluster: &ClusterClient,
    manifest: &Manifest,
    keys: &[&str],
) -> Result<(), Failure> {
    let (kind, label, _) = KINDS[0];
    let broker = cluster.nodes().first().map(|node| node.id.to_string()).unwrap_or_default();
    let present = describe(cluster, kind, &broker).await?;
    for key in keys {
        let value = &manifest.settings[label][""][*key];
        let before = present.iter().find(|entry| entry.name == *key);
        let before = before.and_then(|entry| entry.value.as_deref()).unwrap_or("no value");
        eprintln!("Note: the cluster gets the backup's {key}={value}, instead of {before}.");
    }
    Ok(())
}

fn subject(kind: ConfigKind, name: &str) -> String {
    match kind {
        ConfigKind::Topic => format!("topic {name}"),
        ConfigKind::Group => format!("group {name}"),
        ConfigKind::ClientMetrics => format!("subscription {name}"),
        ConfigKind::Broker | ConfigKind::BrokerLogger => "the cluster".to_owned(),
    }
}
