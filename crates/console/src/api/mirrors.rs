//! Whether a topic is a mirror, and how far it is behind its source.

use millrace_client::ClusterClient;
use millrace_command_support::mirror_notes::{Notes, TOPIC_PREFIX};
use millrace_model::{MirrorOf, Operation, TopicId};
use millrace_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use crate::limits::OPTIONAL_CALL_TIMEOUT;

/// The mirror of a topic, if the person may see its settings. Its `status` needs Read on the notes.
pub async fn of_topic(client: &ClusterClient, topic: &MetadataResponseTopic) -> Option<Value> {
    if topic.topic_authorized_operations & Operation::DescribeConfigs.bit() == 0 {
        return None;
    }
    let settings = client.topic_setting(topic.name.as_slice(), MirrorOf::SETTING).await.ok()?;
    let mirror = MirrorOf::parse(settings.values().next()?)?;
    let reading = async {
        client.has_topic(&format!("{TOPIC_PREFIX}{}", mirror.name)).await.ok()?.then_some(())?;
        let mut notes = Notes::new(&mirror.name);
        notes.catch_up(client).await.ok()?;
        Some(notes.status(TopicId(topic.topic_id), client.host().clock.wall()))
    };
    let status = tokio::time::timeout(OPTIONAL_CALL_TIMEOUT, reading).await.ok().flatten();
    Some(json!({"name": mirror.name, "source": mirror.cluster, "status": status}))
}
