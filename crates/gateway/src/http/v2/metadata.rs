//! Brokers, topics and partitions, as far as the caller may see them.

use axum::response::Response;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{PartitionMetadata, TopicMetadata};
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{BrokerId, ErrorCode};
use serde_json::{Map, Value, json};

use crate::http::call::{Call, PROXY_JSON, answer};
use crate::http::error::{Error, Result};
use crate::http::write::no_partition;

/// `GET /`, which health checks ask. It needs no login, and says nothing of the cluster.
pub async fn probe() -> Response {
    answer(PROXY_JSON, &Map::new())
}

/// `GET /brokers`.
pub async fn brokers(call: Call) -> Result<Response> {
    let found = call.session.client.refresh(Some(&[]), false).await?;
    let ids = Vec::from_iter(found.brokers.iter().map(|broker| broker.node_id));
    Ok(answer(PROXY_JSON, &json!({"brokers": ids})))
}

/// `GET /topics`.
pub async fn topics(call: Call) -> Result<Response> {
    let mut names = super::instance::topic_names(&call.session.client).await?;
    names.sort_unstable();
    Ok(answer(PROXY_JSON, &names))
}

/// `GET /topics/T`. A caller without the right to see its settings gets none.
pub async fn topic(call: Call) -> Result<Response> {
    let topic = find(&call).await?;
    let entries = match call.session.client.describe_configs(ConfigKind::Topic, &topic.name).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Vec::new(),
        entries => entries?,
    };
    let configs = Map::from_iter(entries.into_iter().map(|entry| (entry.name, json!(entry.value))));
    let partitions = Value::from_iter(topic.partitions.iter().map(describe));
    Ok(answer(
        PROXY_JSON,
        &json!({"name": topic.name, "configs": configs, "partitions": partitions}),
    ))
}

/// `GET /topics/T/partitions`.
pub async fn partitions(call: Call) -> Result<Response> {
    Ok(answer(PROXY_JSON, &Value::from_iter(find(&call).await?.partitions.iter().map(describe))))
}

/// `GET /topics/T/partitions/P`.
pub async fn partition(call: Call) -> Result<Response> {
    Ok(answer(PROXY_JSON, &describe(named_partition(&call, &find(&call).await?)?)))
}

/// `GET /topics/T/partitions/P/offsets`.
pub async fn offsets(call: Call) -> Result<Response> {
    let topic = find(&call).await?;
    let index = named_partition(&call, &topic)?.index;
    let first = call.session.client.list_offset(&topic.name, index, EARLIEST).await?;
    let end = call.session.client.list_offset(&topic.name, index, LATEST).await?;
    Ok(answer(PROXY_JSON, &json!({"beginning_offset": first.get(), "end_offset": end.get()})))
}

/// The partition's number, if the route has one.
pub fn partition_in_path(call: &Call) -> Result<Option<i32>> {
    let parse = |text: &str| {
        text.parse().map_err(|_| Error::new(40402, format!("'{text}' is no partition's number.")))
    };
    call.part("partition").map(parse).transpose()
}

/// The topic that the path names.
pub async fn find(call: &Call) -> Result<TopicMetadata> {
    Ok(call.session.client.fetch_topic(&call.name("topic")?, false).await?)
}

/// The partition that the path names.
pub fn named_partition<'a>(call: &Call, topic: &'a TopicMetadata) -> Result<&'a PartitionMetadata> {
    let index = partition_in_path(call)?.unwrap_or_default();
    topic.partition(index).ok_or_else(|| no_partition(&topic.name, index))
}

fn describe(partition: &PartitionMetadata) -> Value {
    let replicas = partition.replicas.iter().map(|id| {
        json!({
            "broker": id.get(),
            "leader": partition.leader == Some(*id),
            "in_sync": partition.isr.contains(id),
        })
    });
    json!({
        "partition": partition.index,
        "leader": partition.leader.unwrap_or(BrokerId::NONE).get(),
        "replicas": Value::from_iter(replicas),
    })
}
