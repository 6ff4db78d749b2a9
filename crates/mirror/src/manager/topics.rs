//! Creates topics and partitions, and keeps their settings like the source's (MIRROR-11).

use std::collections::BTreeMap;

use millrace_client::NewTopic;
use millrace_client::admin::configs::{ConfigEntry, ConfigKind};
use millrace_model::MirrorOf;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use tokio::sync::Notify;

use super::agreement::Agreement;
use crate::core::replicas::factor;
use crate::core::topic_settings::{self, is_own};
use crate::erasures::Marks;
use crate::error::{Error, Result};
use crate::limits::SETTINGS_PER_ROUND;
use crate::mirror::{Mirror, Offer, POLICY, Survey, TOMBSTONES, Topic, all};
use crate::side::{for_each, value_of};

/// The remedy for a source that does not show the settings of its topics.
pub const WITHOUT_SETTINGS: &str = "grant the permission. If the source's operator does not allow \
                                    that, set topic.cleanup.policy and topic.retention.ms in the \
                                    mirror's file, and use one mirror for each kind of topic";

/// A mirror that is to be created.
pub struct Planned {
    pub topic: NewTopic,
    /// The source's own settings that it does not get.
    pub left_out: String,
    /// The source's `delete.retention.ms`, if the topic is compacted.
    pub tombstones_ms: Option<i64>,
}

/// What a new topic gets in this cluster if it asks for nothing.
pub struct Defaults {
    pub replication_factor: Option<usize>,
    settings: BTreeMap<String, String>,
}

impl Defaults {
    /// Validates the creation of a topic with this name, which creates nothing. If this client may not create the
    /// topic, no default is known, and mirrors get all values as their own settings.
    pub async fn read(mirror: &Mirror, name: &str) -> Result<Defaults> {
        let Mirror { here, settings, .. } = mirror;
        let topics = vec![CreatableTopic {
            name: name.to_owned(),
            num_partitions: 1,
            replication_factor: settings.replication_factor.unwrap_or(-1),
            ..Default::default()
        }];
        let request = CreateTopicsRequest { topics, validate_only: true, ..Default::default() };
        let answer = here.ask("read the defaults of topics", here.client.call(&request)).await?;
        let topic = answer.topics.into_iter().next().unwrap_or_default();
        let settings = topic.configs.into_iter().flatten();
        Ok(Defaults {
            replication_factor: usize::try_from(topic.replication_factor).ok(),
            settings: settings.filter_map(|entry| Some((entry.name, entry.value?))).collect(),
        })
    }

    fn has(&self, key: &str, value: &str) -> bool {
        self.value(key) == Some(value)
    }

    fn value(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(String::as_str)
    }
}

/// The mirrors of these topics of the source. `None` stands for a topic whose settings are unknown.
pub async fn plan(
    mirror: &Mirror,
    offer: &Offer,
    names: &[String],
) -> Result<Vec<Option<Planned>>> {
    let Some(first) = names.first() else { return Ok(Vec::new()) };
    let overrides = &mirror.settings.overrides;
    let defaults = Defaults::read(mirror, &mirror.settings.name_here(first)).await?;
    let described = mirror.source.all_settings(names).await?;
    let brokers = mirror.here.usable_brokers().await.len();
    // With the wrong policy or retention, a copy would lose records.
    let is_stated = overrides
        .get(POLICY)
        .is_some_and(|policy| !policy.contains("delete") || mirror.settings.has_own_retention());
    let planned = names.iter().map(|name| {
        let entries = described.get(name).cloned().or_else(|| is_stated.then(Default::default))?;
        let mut configs = topic_settings::wanted(&entries, overrides, |key| defaults.value(key));
        configs.insert(MirrorOf::SETTING.to_owned(), mirror.origin(offer, &offer.topics[name]));
        let left_out = topic_settings::left_out(&entries, &configs);
        configs.retain(|key, value| is_pinned(mirror, &entries, key) || !defaults.has(key, value));
        let is_compacted =
            value_of(&entries, POLICY).is_some_and(|policy| policy.contains("compact"));
        let tombstones = value_of(&entries, TOMBSTONES).filter(|_| is_compacted);
        let replicas = factor(&offer.topics[name]).min(brokers);
        let replicas = replicas.max(defaults.replication_factor.unwrap_or(1)) as i16;
        let topic = NewTopic {
            name: mirror.settings.name_here(name),
            partitions: Some(offer.topics[name].partitions.len() as i32),
            replication_factor: mirror.settings.replication_factor.or(Some(replicas)),
            configs,
            ..NewTopic::default()
        };
        Some(Planned { topic, left_out, tombstones_ms: tombstones.and_then(|ms| ms.parse().ok()) })
    });
    Ok(planned.collect())
}

/// Whether a mirror gets a setting as its own even if this cluster's default has the same value. An inherited
/// setting stays inherited, so that a later change of the default applies to the topic, as it does at the source.
fn is_pinned(mirror: &Mirror, source: &[ConfigEntry], key: &str) -> bool {
    mirror.settings.overrides.contains_key(key) || is_own(source, key)
}

/// Creates the topics and partitions that this cluster lacks.
pub async fn create(
    mirror: &Mirror,
    survey: &Survey,
    offer: &Offer,
    changed: &Notify,
) -> Result<()> {
    let here = &mirror.here;
    let mut outcomes = Vec::new();
    for topic in &survey.topics {
        let count = offer.origin_of(topic).map_or(0, |origin| origin.partitions.len() as i32);
        if topic.is_copied() && count > topic.partitions {
            let doing = format!("add partitions to {}", topic.name);
            outcomes.push(
                here.ask(&doing, here.client.create_partitions(&topic.name, count, &[])).await,
            );
        }
    }
    for names in mirror.missing(survey, offer).await.chunks(SETTINGS_PER_ROUND) {
        mirror.probe_brokers().await?;
        let planned = Vec::from_iter(names.iter().zip(plan(mirror, offer, names).await?));
        let marks = Marks::read(mirror).await?;
        let created = for_each(&planned, |(name, planned)| {
            create_one(mirror, name, planned.as_ref(), &marks)
        });
        outcomes.extend(created.await);
    }
    if outcomes.iter().any(Result::is_ok) {
        changed.notify_one();
    }
    all(outcomes).map(drop)
}

async fn create_one(
    mirror: &Mirror,
    source_name: &str,
    planned: Option<&Planned>,
    marks: &Marks,
) -> Result<()> {
    let Planned { topic, left_out, .. } = planned.ok_or_else(|| {
        let problem =
            format!("the mirror's user at the source lacks DescribeConfigs on topic {source_name}");
        Error::refusal(problem).advise(WITHOUT_SETTINGS)
    })?;
    if !mirror.create(topic).await? {
        return Ok(());
    }
    let settings_left_out = Some(left_out.as_str()).filter(|list| !list.is_empty());
    tracing::info!(
        topic = topic.name,
        partitions = topic.partitions,
        replicas = topic.replication_factor,
        settings_left_out,
        "created a mirror"
    );
    marks.note_new_topic(mirror, source_name).await
}

/// Compares the settings of some topics; each round takes the next ones.
pub async fn follow_settings(
    mirror: &Mirror,
    survey: &Survey,
    agreed: &Agreement,
    round: usize,
) -> Result<()> {
    let parts = survey.topics.len().div_ceil(SETTINGS_PER_ROUND).max(1);
    let mut topics = Vec::from_iter(
        survey.topics.chunks(SETTINGS_PER_ROUND).nth(round % parts).unwrap_or_default(),
    );
    topics.retain(|topic| (0..topic.partitions).all(|index| agreed.has(topic, index)));
    copy_settings(mirror, topics).await
}

/// Gives the source's settings to topics whose logs agree with the source's.
pub async fn copy_settings(mirror: &Mirror, topics: Vec<&Topic>) -> Result<()> {
    let Mirror { source, here, settings, .. } = mirror;
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_name.clone()));
    let theirs = source.all_settings(&names).await?;
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let ours = here.all_settings(&names).await?;
    let mut defaults = None;
    let mut outcomes = Vec::new();
    for topic in topics {
        let Some(ours) = ours.get(&topic.name) else { continue };
        let theirs = theirs.get(&topic.source_name).cloned().unwrap_or_default();
        let mut wanted =
            topic_settings::wanted(&theirs, &settings.overrides, |key| value_of(ours, key));
        let dropped = topic_settings::dropped(&theirs, &wanted, ours);
        wanted.retain(|key, value| {
            value_of(ours, key) != Some(value.as_str())
                || (is_pinned(mirror, &theirs, key) && !is_own(ours, key))
        });
        if wanted.is_empty() && dropped.is_empty() {
            continue;
        }
        if defaults.is_none() && wanted.keys().any(|key| !is_pinned(mirror, &theirs, key)) {
            defaults = Some(Defaults::read(mirror, &mirror.journal.unused_name()).await?);
        }
        let mut changes = Vec::from_iter(wanted.iter().map(|(key, value)| {
            let is_default = defaults.as_ref().is_some_and(|defaults| defaults.has(key, value));
            let is_inherited = is_default && !is_pinned(mirror, &theirs, key);
            (key.as_str(), (!is_inherited).then_some(value.as_str()))
        }));
        changes.extend(dropped.into_iter().map(|key| (key, None)));
        let doing = format!("change the settings of {}", topic.name);
        let altering = here.client.alter_configs(ConfigKind::Topic, &topic.name, &changes);
        outcomes.push(here.ask(&doing, altering).await);
    }
    all(outcomes).map(drop)
}
