//! Creates topics and partitions, and keeps their settings like the source's (MIRROR-11).

use millrace_client::NewTopic;
use millrace_client::admin::configs::ConfigKind;
use millrace_model::MirrorOf;
use tokio::sync::Notify;

use super::agreement::Agreement;
use crate::core::topic_settings;
use crate::error::Result;
use crate::limits::SETTINGS_PER_ROUND;
use crate::mirror::{Mirror, Offer, Survey, Topic, all, lacks_right};
use crate::side::{for_each, value_of};

/// A mirror that is to be created.
pub struct Planned {
    pub topic: NewTopic,
    /// The source's own settings that it does not get.
    pub left_out: String,
}

/// The mirrors of these topics of the source.
pub async fn plan(
    mirror: &Mirror,
    offer: &Offer,
    names: &[String],
) -> Result<Vec<Result<Planned>>> {
    let described = mirror.source.settings(names, &[], None).await?;
    let planned = names.iter().map(|name| {
        let denied = || lacks_right(&mirror.source, &format!("DescribeConfigs on topic {name}"));
        let entries = described.get(name).ok_or_else(denied)?;
        let mut configs = topic_settings::wanted(entries, &mirror.settings.overrides);
        configs.insert(MirrorOf::SETTING.to_owned(), mirror.origin(offer, &offer.topics[name]));
        let left_out = topic_settings::left_out(entries, &configs);
        let topic = NewTopic {
            name: mirror.settings.name_here(name),
            partitions: Some(offer.topics[name].partitions.len() as i32),
            replication_factor: mirror.settings.replication_factor,
            configs,
            ..NewTopic::default()
        };
        Ok(Planned { topic, left_out })
    });
    Ok(planned.collect())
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
        let planned = plan(mirror, offer, names).await?;
        outcomes.extend(for_each(&planned, |planned| create_one(mirror, planned)).await);
    }
    if outcomes.iter().any(Result::is_ok) {
        changed.notify_one();
    }
    all(outcomes).map(drop)
}

async fn create_one(mirror: &Mirror, planned: &Result<Planned>) -> Result<()> {
    let Planned { topic, left_out } = planned.as_ref().map_err(Clone::clone)?;
    mirror.create(topic).await?;
    let settings_left_out = Some(left_out.as_str()).filter(|list| !list.is_empty());
    tracing::info!(
        topic = topic.name,
        partitions = topic.partitions,
        settings_left_out,
        "created a mirror"
    );
    Ok(())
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
    let theirs = source.settings(&names, &[], None).await?;
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let ours = here.settings(&names, &[], None).await?;
    let mut outcomes = Vec::new();
    for topic in topics {
        let (Some(theirs), Some(ours)) = (theirs.get(&topic.source_name), ours.get(&topic.name))
        else {
            continue;
        };
        let mut wanted = topic_settings::wanted(theirs, &settings.overrides);
        wanted.retain(|key, value| value_of(ours, key) != Some(value.as_str()));
        let changes =
            Vec::from_iter(wanted.iter().map(|(key, value)| (key.as_str(), Some(value.as_str()))));
        if !changes.is_empty() {
            let doing = format!("change the settings of {}", topic.name);
            outcomes.push(
                here.ask(
                    &doing,
                    here.client.alter_configs(ConfigKind::Topic, &topic.name, &changes),
                )
                .await,
            );
        }
    }
    all(outcomes).map(drop)
}
