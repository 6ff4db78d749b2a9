//! What only a pass over all topics tells.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use millrace_client::ClusterClient;
use millrace_client::admin::pages::name_of;
use millrace_model::BrokerId;
use millrace_model::topic_names::{INTERNAL, MIRROR_NOTES_PREFIX, SCHEMAS};
use serde_json::{Value, json};

use super::Call;
use crate::error::Result;

/// Runs `pass`, unless the cluster is large and the user has had an answer to `question` lately.
pub async fn recent(
    call: &Call,
    question: String,
    pass: BoxFuture<'_, Result<Value>>,
) -> Result<Value> {
    let state = &call.state;
    if !state.is_large() {
        return pass.await;
    }
    let key = (call.principal.as_str().to_owned(), question);
    state.passes.reuse_or(key, &|| state.host.clock.now(), pass).await
}

/// The numbers of the `topics`, `internal` topics, `partitions`, `under_replicated` and `offline`
/// partitions that the person may see, and their `leaders` and `replicas` by broker.
pub async fn counts(call: &Call) -> Result<Value> {
    recent(call, "counts".to_owned(), Box::pin(count(&call.client))).await
}

/// One of the numbers of [`counts`].
pub fn number(count: &Value) -> usize {
    count.as_u64().and_then(|count| count.try_into().ok()).unwrap_or(0)
}

/// Whether lists hide a topic by default: Kafka's internal topics, the schema registry's topic, and
/// the notes of mirrors.
pub fn counts_as_internal(topic: &str) -> bool {
    INTERNAL.contains(&topic) || topic == SCHEMAS || topic.starts_with(MIRROR_NOTES_PREFIX)
}

async fn count(client: &ClusterClient) -> Result<Value> {
    let mut topics = 0;
    let mut internal = 0;
    let mut under_replicated = 0;
    let mut leaders = BTreeMap::<i32, usize>::new();
    let mut replicas = BTreeMap::<i32, usize>::new();
    let mut pages = client.topic_pages("");
    while let Some(page) = pages.next_page().await? {
        topics += page.len();
        internal += page.iter().filter(|topic| counts_as_internal(name_of(topic))).count();
        for partition in page.iter().flat_map(|topic| &topic.partitions) {
            *leaders.entry(partition.leader_id).or_default() += 1;
            partition.replica_nodes.iter().for_each(|id| *replicas.entry(*id).or_default() += 1);
            under_replicated +=
                usize::from(partition.isr_nodes.len() < partition.replica_nodes.len());
        }
    }
    Ok(json!({
        "topics": topics,
        "internal": internal,
        "partitions": leaders.values().sum::<usize>(),
        "under_replicated": under_replicated,
        "offline": leaders.get(&BrokerId::NONE.get()).unwrap_or(&0),
        "leaders": leaders,
        "replicas": replicas,
    }))
}
