//! The settings that limit the rate of moves (KIP-73, KIP-113).

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::configs::ConfigKind;
use millrace_client::admin::partitions::Reassignment;
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::{BrokerId, ErrorCode};

use super::plan::{Assignment, Plan, plural};
use crate::admin::join;

/// The setting for the bytes a second that a broker sends to throttled replicas.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
/// The setting for the bytes a second that a broker receives for throttled replicas.
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// The setting that lists the replicas of a topic that send at a limited rate.
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
/// The setting that lists the replicas of a topic that receive at a limited rate.
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The replicas that copy records between brokers.
#[derive(Debug, Default)]
pub struct Transfers {
    topics: BTreeMap<String, TopicTransfers>,
    brokers: BTreeSet<BrokerId>,
}

/// The replicas of one topic that send and receive, as `PARTITION:BROKER`.
#[derive(Debug, Default)]
struct TopicTransfers {
    sources: BTreeSet<String>,
    destinations: BTreeSet<String>,
}

impl Transfers {
    /// The transfers of a plan and of the active reassignments, because a topic has one list for
    /// both.
    pub fn of(
        proposed: &Assignment,
        current: &Assignment,
        active: &BTreeMap<TopicPartition, Reassignment>,
    ) -> Transfers {
        let mut transfers = Transfers::default();
        for (partition, Reassignment { replicas, adding, .. }) in active {
            let sources =
                Vec::from_iter(replicas.iter().copied().filter(|id| !adding.contains(id)));
            transfers.add(partition, &sources, proposed.get(partition).unwrap_or(adding));
        }
        for (partition, sources) in current {
            if let Some(targets) =
                proposed.get(partition).filter(|_| !active.contains_key(partition))
            {
                transfers.add(partition, sources, targets);
            }
        }
        transfers
    }

    fn add(&mut self, (topic, index): &TopicPartition, sources: &[BrokerId], targets: &[BrokerId]) {
        let entry = |id: &BrokerId| format!("{index}:{id}");
        let topic = self.topics.entry(topic.clone()).or_default();
        topic.sources.extend(sources.iter().map(entry));
        topic.destinations.extend(targets.iter().filter(|id| !sources.contains(id)).map(entry));
        self.brokers.extend(sources.iter().chain(targets));
    }

    /// Limits the transfers to `rate` bytes a second on each broker.
    pub async fn limit(&self, cluster: &ClusterClient, rate: &str) -> Result<(), ClientError> {
        let progress = Progress::new("topics", Some(self.topics.len() as u64));
        for (name, topic) in &self.topics {
            let leaders = join(&topic.sources, ",");
            let followers = join(&topic.destinations, ",");
            let changes =
                [(LEADER_REPLICAS, Some(&*leaders)), (FOLLOWER_REPLICAS, Some(&*followers))];
            cluster.alter_configs(ConfigKind::Topic, name, &changes).await?;
            progress.advance(1);
        }
        drop(progress);
        alter_brokers(
            cluster,
            &self.brokers,
            &[(LEADER_RATE, Some(rate)), (FOLLOWER_RATE, Some(rate))],
        )
        .await
    }
}

/// Limits a plan's moves between log directories to `rate` bytes a second on each broker.
pub async fn limit_log_dirs(
    cluster: &ClusterClient,
    plan: &Plan,
    rate: &str,
) -> Result<(), ClientError> {
    alter_brokers(cluster, &plan.brokers_with_log_dirs(), &[(LOG_DIR_RATE, Some(rate))]).await
}

/// Removes the throttles of all brokers, and of the topics of a plan.
pub async fn clear(
    cluster: &ClusterClient,
    plan: &Plan,
    output: Output,
) -> Result<(), ClientError> {
    let brokers = &cluster.node_ids().await? | &plan.brokers();
    output.line(format!(
        "Clearing broker-level throttles on broker{} {}",
        plural(brokers.len()),
        join(&brokers, ",")
    ));
    let rates = [LEADER_RATE, FOLLOWER_RATE, LOG_DIR_RATE].map(|key| (key, None));
    alter_brokers(cluster, &brokers, &rates).await?;
    let mut topics = Vec::from_iter(plan.topics());
    java::sort_as_hash_map(&mut topics, |topic| java::string_hash(topic));
    output.line(format!(
        "Clearing topic-level throttles on topic{} {}",
        plural(topics.len()),
        topics.join(",")
    ));
    let progress = Progress::new("topics", Some(topics.len() as u64));
    let mut outcome = Ok(());
    for topic in topics {
        let lists = [(LEADER_REPLICAS, None), (FOLLOWER_REPLICAS, None)];
        match cluster.alter_configs(ConfigKind::Topic, topic, &lists).await {
            // A deleted topic must not leave the other topics throttled.
            Err(refusal @ ClientError::Broker { .. }) => outcome = Err(refusal),
            cleared => cleared?,
        }
        progress.advance(1);
    }
    outcome
}

/// Changes settings of brokers. Skips offline brokers with a warning, so that replicas can be moved
/// away from a failed broker.
async fn alter_brokers(
    cluster: &ClusterClient,
    brokers: &BTreeSet<BrokerId>,
    changes: &[(&str, Option<&str>)],
) -> Result<(), ClientError> {
    for id in brokers {
        match cluster.alter_configs(ConfigKind::Broker, &id.to_string(), changes).await {
            Err(error) if error.code() == Some(ErrorCode::BrokerNotAvailable) => {
                eprintln!("WARN: broker {id} is offline, so its throttles stay as they are");
            }
            changed => changed?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_additional_plan_keeps_the_active_reassignments_throttled() {
        let ids = |ids: &[i32]| Vec::from_iter(ids.iter().copied().map(BrokerId));
        let at = |index| ("t".to_owned(), index);
        let moving =
            Reassignment { replicas: ids(&[2, 1]), adding: ids(&[2]), removing: ids(&[1]) };
        let transfers = Transfers::of(
            &[(at(1), ids(&[3])), (at(2), ids(&[1, 4]))].into(),
            &[(at(1), ids(&[2, 1])), (at(2), ids(&[1]))].into(),
            &[(at(0), moving.clone()), (at(1), moving)].into(),
        );
        assert_eq!(join(&transfers.topics["t"].sources, ","), "0:1,1:1,2:1");
        assert_eq!(join(&transfers.topics["t"].destinations, ","), "0:2,1:3,2:4");
        assert_eq!(join(&transfers.brokers, ","), "1,2,3,4");
    }
}
