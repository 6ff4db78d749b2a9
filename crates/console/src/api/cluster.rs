//! The cluster as a whole: its brokers, their disks, and the quorum of the controllers.

use millrace_client::{ClientError, ClusterClient, QuorumReplica};
use millrace_model::{BrokerId, Operation};
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use serde_json::{Value, json};

use super::{Call, long, operations, sum};
use crate::api::census;
use crate::error::Result;
use crate::limits::OPTIONAL_CALL_TIMEOUT;

/// The brokers, and counts of the topics and partitions that the person may see.
pub async fn describe(call: Call) -> Result<Value> {
    let counts = census::counts(&call).await?;
    let Call { state, client, .. } = call;
    let cluster = client.describe_cluster(true).await?;
    let rights = rights(&client).await?;
    let mut controller = None;
    if rights & Operation::Describe.bit() != 0 {
        // The page must load without a controller too.
        let own_client = client.with_own_connections();
        let quorum =
            tokio::time::timeout(OPTIONAL_CALL_TIMEOUT, own_client.describe_quorum()).await;
        controller = quorum.ok().and_then(|quorum| Some(quorum.ok()?.leader.get()));
    }
    let brokers = cluster.nodes.iter().map(|node| {
        json!({
            "id": node.id.get(),
            "host": node.host,
            "port": node.port,
            "rack": node.rack,
            "fenced": cluster.fenced.contains(&node.id),
            "leaders": census::number(&counts["leaders"][node.id.to_string()]),
            "replicas": census::number(&counts["replicas"][node.id.to_string()]),
        })
    });
    Ok(json!({
        "id": cluster.id,
        "version": env!("CARGO_PKG_VERSION"),
        "node": state.logins.broker.id().get(),
        "controller": controller,
        "topics": counts["topics"],
        "partitions": counts["partitions"],
        "under_replicated": counts["under_replicated"],
        "offline": counts["offline"],
        "large": state.is_large(),
        "brokers": Value::from_iter(brokers),
        "operations": operations(rights),
    }))
}

/// Doctor's findings, as far as the person's rights reach.
pub async fn health(Call { state, client, principal, .. }: Call) -> Result<Value> {
    state.verdicts.of(&principal, &client).await
}

/// The bits of the person's operations on the cluster. Pages ask for these before they ask for an
/// extra, so that a mere look puts no denial in the audit log.
pub async fn rights(client: &ClusterClient) -> Result<i32> {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    Ok(client.call(&request).await?.cluster_authorized_operations)
}

/// The log directories of one broker. In a large cluster their logs are not counted.
pub async fn disks(Call { state, client, params, .. }: Call) -> Result<Value> {
    let counts_logs = !state.is_large();
    let request =
        DescribeLogDirsRequest { topics: (!counts_logs).then(Vec::new), ..Default::default() };
    let answer = client.call_node(BrokerId(params.number("broker")?), &request).await?;
    ClientError::check(answer.error_code, None)?;
    let items = answer.results.iter().map(|directory| {
        let logs = || directory.topics.iter().flat_map(|topic| &topic.partitions);
        json!({
            "path": directory.log_dir,
            "error": ClientError::check(directory.error_code, None).err().map(|e| e.to_string()),
            "total_bytes": long(directory.total_bytes),
            "usable_bytes": long(directory.usable_bytes),
            "log_bytes": long(sum(logs().map(|log| Some(log.partition_size))).filter(|_| counts_logs)),
            "replicas": counts_logs.then(|| logs().count()),
        })
    });
    Ok(json!({"items": Value::from_iter(items)}))
}

/// The voters and observers of the metadata log.
pub async fn quorum(Call { client, .. }: Call) -> Result<Value> {
    let quorum = client.with_own_connections().describe_quorum().await?;
    let leader = quorum.voters.iter().find(|voter| voter.id == quorum.leader);
    let end = leader.map_or(quorum.high_watermark, |leader| leader.log_end_offset);
    let show = |node: &QuorumReplica, role: &str| {
        let own_end = node.log_end_offset.max(0);
        json!({
            "id": node.id.get(),
            "role": if Some(node) == leader { "leader" } else { role },
            "directory_id": node.directory_id.to_string(),
            "end_offset": long(own_end),
            "lag": long((end - own_end).max(0)),
            "last_fetch": long(node.last_fetch_ms),
            "last_caught_up": long(node.last_caught_up_ms),
            "endpoints": quorum.endpoints.get(&node.id).cloned().unwrap_or_default(),
        })
    };
    let voters = quorum.voters.iter().map(|node| show(node, "follower"));
    let observers = quorum.observers.iter().map(|node| show(node, "observer"));
    Ok(json!({
        "leader": quorum.leader.get(),
        "epoch": quorum.leader_epoch,
        "high_watermark": long(quorum.high_watermark),
        "nodes": Value::from_iter(voters.chain(observers)),
    }))
}
