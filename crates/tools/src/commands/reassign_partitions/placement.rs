//! Where replicas lie now.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::progress::Progress;
use millrace_model::{BrokerId, ErrorCode};

use super::plan::{Assignment, Plan, Replica};

/// The log directories of replicas.
#[derive(Default)]
pub struct Directories {
    /// Where each replica has its log.
    pub current: BTreeMap<Replica, String>,
    /// Where replicas are being copied to.
    pub future: BTreeMap<Replica, String>,
}

/// The directories of the replicas for which a plan names one.
pub async fn directories(cluster: &ClusterClient, plan: &Plan) -> Result<Directories, ClientError> {
    let mut wanted: BTreeMap<BrokerId, Vec<&TopicPartition>> = BTreeMap::new();
    for replica in plan.log_dirs.keys() {
        wanted.entry(replica.broker).or_default().push(&replica.partition);
    }
    directories_of(cluster, wanted).await
}

/// The directories of some partitions on each broker. A broker may have a million others.
async fn directories_of(
    cluster: &ClusterClient,
    wanted: BTreeMap<BrokerId, Vec<&TopicPartition>>,
) -> Result<Directories, ClientError> {
    let mut found = Directories::default();
    for (broker, partitions) in wanted {
        for dir in cluster.describe_logs(broker, &partitions).await? {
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
        let name = topic.name.unwrap_or_default();
        if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            let is_invalid = topic.error_code == ErrorCode::InvalidTopicException.code();
            let why = is_invalid
                .then(|| format!("{name:?} is not a valid topic name; correct it in the file."));
            ClientError::check(topic.error_code, why)?;
        }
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
        let held = plan.replicas.iter().filter(|(_, replicas)| replicas.contains(&broker));
        let wanted = [(broker, Vec::from_iter(held.map(|(partition, _)| partition)))];
        let found = directories_of(cluster, wanted.into()).await?;
        plan.log_dirs.extend(found.current);
        progress.advance(1);
    }
    Ok(plan)
}

/// The error for a topic or partition that the cluster does not have.
pub fn unknown(message: String) -> ClientError {
    ClientError::Broker { code: ErrorCode::UnknownTopicOrPartition, message: Some(message) }
}
