//! Tells the user when a command has made brokers create its topic, whose name is then probably
//! misspelt.

use millrace_client::{ClientError, ClusterClient};
use millrace_model::ErrorCode;
use tokio::time::Instant;

/// The most typing errors between a name and the topic that is suggested for it.
const MAX_EDITS: usize = 2;

/// Waits until `topic` has leaders. With `may_create`, brokers that create topics create it, and a
/// warning says so.
pub(crate) async fn wait_for_topic(
    cluster: &ClusterClient,
    topic: &str,
    may_create: bool,
) -> Result<(), ClientError> {
    let was_missing = may_create && is_missing(cluster, topic).await?;
    cluster.wait_topic_ready(topic, may_create).await?;
    if was_missing {
        // The suggestion is only a help, so the command goes on without the list.
        let topics = cluster.list_topics().await.unwrap_or_default();
        let similar = most_similar(topic, topics.iter().map(|(name, _)| name.as_str()));
        let hint = similar.map(|name| format!("; did you mean {name}?")).unwrap_or_default();
        eprintln!("WARN: the topic {topic} did not exist, and has been created{hint}");
    }
    Ok(())
}

/// Whether a broker says that the topic does not exist. An error that may pass counts as no, unless
/// it has used up the time for a call.
async fn is_missing(cluster: &ClusterClient, topic: &str) -> Result<bool, ClientError> {
    let began = Instant::now();
    match cluster.fetch_topic(topic, false).await {
        Ok(_) => Ok(false),
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(true),
        Err(error) if error.is_retriable() && began.elapsed() < cluster.request_timeout() => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// The other topic that is fewest typing errors away. A short name may have only one.
fn most_similar<'a>(topic: &str, topics: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let lower_case = topic.to_ascii_lowercase();
    let others =
        topics.filter(|name| *name != topic && name.len().abs_diff(topic.len()) <= MAX_EDITS);
    let distance = |name: &str| strsim::osa_distance(&lower_case, &name.to_ascii_lowercase());
    let (edits, name) = others.map(|name| (distance(name), name)).min()?;
    (edits <= MAX_EDITS.min(topic.len() / 3)).then_some(name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_near_name_is_suggested() {
        let similar = |name| super::most_similar(name, ["orders", "ordres", "a"].into_iter());
        assert_eq!(similar("ordres"), Some("orders"));
        assert_eq!(similar("ORDERS"), Some("orders"));
        assert_eq!(similar("payments"), None);
        assert_eq!(similar("b"), None);
    }
}
