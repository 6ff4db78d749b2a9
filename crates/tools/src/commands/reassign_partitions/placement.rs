//! Where replicas lie now.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{ClientError, ClusterClient};
use millrace_model::{BrokerId, ErrorCode};

use super::plan::{Assignment, Plan, Replica};
use crate::progress::Progress;

/// The log directories of replicas.
#[derive(Default)]
pub struct Directories {
    /// Where each replica has its log.
    pub current: BTreeMap<Replica, String>,
    /// Where replicas are being copied to.
    pub future: BTreeMap<Replica, String>,
}

/// The directories of all replicas of these brokers.
pub async fn directories(
    cluster: &ClusterClient,
    brokers: &BTreeSet<BrokerId>,
) -> Result<Directories, ClientError> {
    let mut found = Directories::default();
    for &broker in brokers {
        for dir in cluster.describe_log_dirs(broker).await? {
            for (partition, log) in dir.replicas {
                let paths = if log.is_future { &mut found.future } else { &mut found.current };
                paths.insert(Replica { broker, partition }, dir.path.clone());
            }
        }
    }
    Ok(found)
}

/// The replicas of all partitions of these topics. Topics that do not exist are left out.
pub async fn assignment(
    cluster: &ClusterClient,
    topics: &BTreeSet<&str>,
) -> Result<Assignment, ClientError> {
    let answer = cluster.refresh(Some(&Vec::from_iter(topics.iter().copied())), false).await?;
    let mut assignment = Assignment::new();
    for topic in answer.topics {
        if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            ClientError::check(topic.error_code, None)?;
        }
        let name = topic.name.unwrap_or_default();
        for partition in topic.partitions {
            let replicas = partition.replica_nodes.into_iter().map(BrokerId).collect();
            assignment.insert((name.clone(), partition.partition_index), replicas);
        }
    }
    Ok(assignment)
}

/// The plan that leaves these topics where they are. It names no directories of offline brokers.
pub async fn current_plan(
    cluster: &ClusterClient,
    topics: &BTreeSet<&str>,
) -> Result<Plan, ClientError> {
    let mut plan = Plan { replicas: assignment(cluster, topics).await?, ..Plan::default() };
    if let Some(topic) = topics.difference(&plan.topics()).next() {
        return Err(unknown(format!("Topic {topic} not found.")));
    }
    let live = &plan.brokers() & &cluster.node_ids().await?;
    let progress = Progress::new("brokers", Some(live.len() as u64));
    for broker in live {
        plan.log_dirs.extend(directories(cluster, &[broker].into()).await?.current);
        progress.advance(1);
    }
    Ok(plan)
}

/// The error for a topic or partition that the cluster does not have.
pub fn unknown(message: String) -> ClientError {
    ClientError::Broker { code: ErrorCode::UnknownTopicOrPartition, message: Some(message) }
}
