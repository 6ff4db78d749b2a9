//! The topics in which the MQTT gateway keeps copies of messages (MQTT-4 and MQTT-7).

use millrace_client::admin::pages::name_of;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::mqtt_topics::{REJECTED, RETAINED_PREFIX, source_of_retained};

/// The `topics`, followed by the topics that have copies of their retained messages.
pub async fn with_retained_copies(
    cluster: &ClusterClient,
    mut topics: Vec<String>,
) -> Result<Vec<String>, ClientError> {
    for name in names_from(cluster, RETAINED_PREFIX).await? {
        let is_copy = topics.iter().any(|topic| source_of_retained(&name) == Some(topic));
        if is_copy && !topics.contains(&name) {
            topics.push(name);
        }
    }
    Ok(topics)
}

/// The topics of rejected messages, which are dead letters, unless they are among the `sources`. A restore may
/// have added `-` and the time of its snapshot to the name.
pub async fn rejected_topics(
    cluster: &ClusterClient,
    sources: &[String],
) -> Result<Vec<String>, ClientError> {
    let is_restored = |name: &str| {
        name.rsplit_once('-')
            .is_some_and(|(stem, time)| stem == REJECTED && time.parse::<i64>().is_ok())
    };
    let mut names = names_from(cluster, REJECTED).await?;
    names.retain(|name| (name == REJECTED || is_restored(name)) && !sources.contains(name));
    Ok(names)
}

async fn names_from(cluster: &ClusterClient, prefix: &str) -> Result<Vec<String>, ClientError> {
    let mut names = Vec::new();
    let mut pages = cluster.topic_pages(prefix);
    while let Some(page) = pages.next_page().await? {
        names.extend(page.iter().map(|topic| name_of(topic).to_owned()));
    }
    Ok(names)
}
