//! Whether a cluster can have share groups. Commands ask before their first change, since a broker
//! answers COORDINATOR_NOT_AVAILABLE without a reason, and drops dead letters below their level.

use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::ErrorCode;
use millrace_model::topic_names::SHARE_GROUP_STATE;

use crate::failure::{Failure, refuse_if};

/// The feature that enables share groups.
pub const FEATURE: &str = "share.version";

/// The level of [`FEATURE`] that has share groups.
pub const GROUP_LEVEL: i16 = 1;

/// The level of [`FEATURE`] that has dead letters.
pub const DEAD_LETTER_LEVEL: i16 = 2;

/// The setting of a group that names its dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

const STATE_REPLICAS: &str = "share.coordinator.state.topic.replication.factor";

/// The cluster's level of [`FEATURE`].
///
/// # Errors
/// If no node answers.
pub async fn level(cluster: &ClusterClient) -> Result<i16, ClientError> {
    let features = cluster.describe_features(None).await?;
    let found = features.iter().find(|feature| feature.name == FEATURE);
    Ok(found.map_or(0, |feature| feature.finalized))
}

/// Checks that the cluster has the level `needed`, and can store the state of share groups.
///
/// # Errors
/// A sentence that says what to change.
pub async fn check(cluster: &ClusterClient, needed: i16) -> Result<(), Failure> {
    refuse_if(
        level(cluster).await? < needed,
        format!(
            "queues need {FEATURE}={needed}; once all nodes are upgraded, run `millrace features \
             upgrade --feature {FEATURE}={needed}`"
        ),
    )?;
    let state = cluster.fetch_topic(SHARE_GROUP_STATE, false).await;
    if !state.is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
        return Ok(());
    }
    let brokers = cluster.nodes().len();
    let replicas = broker_setting(cluster, STATE_REPLICAS).await;
    let replicas = replicas.and_then(|text| text.parse::<usize>().ok()).unwrap_or(0);
    refuse_if(
        replicas > brokers,
        format!(
            "queues need the topic {SHARE_GROUP_STATE} with {replicas} replicas, but the cluster has \
             {brokers} broker(s); start more, or lower {STATE_REPLICAS} and \
             share.coordinator.state.topic.min.isr"
        ),
    )
}

/// A setting of any broker; `None` if this client may not read it.
pub async fn broker_setting(cluster: &ClusterClient, key: &str) -> Option<String> {
    let broker = cluster.nodes().first()?.id.to_string();
    let entries = cluster.describe_configs(ConfigKind::Broker, &broker).await.ok()?;
    entries.into_iter().find(|entry| entry.name == key)?.value
}
