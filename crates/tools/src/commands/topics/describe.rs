//! `--describe`: the partitions, replicas and settings of topics.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use millrace_client::admin::MAX_TOPICS_PER_REQUEST;
use millrace_client::{ClientError, ClusterClient, PartitionDescription, TopicDescription};
use millrace_command_support::java;
use millrace_model::{BrokerId, map_of};
use millrace_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use millrace_protocol::messages::list_partition_reassignments_response::OngoingPartitionReassignment;
use serde_json::{Value, json};

use super::TopicsArgs;

/// Java's client keeps the settings of a topic, 25 to 48 of them, in a hash map of this size.
const CONFIG_BUCKETS: usize = 64;

/// How long a description waits for the list of reassignments.
const CONTROLLER_LIMIT: Duration = Duration::from_secs(5);

/// Which partitions or topics a description is limited to.
#[derive(Args, Debug)]
pub(super) struct Only {
    /// Only partitions with a replica out of sync
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Only partitions without a leader
    #[arg(long)]
    unavailable_partitions: bool,
    /// Only partitions with fewer replicas in sync than min.insync.replicas
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// Only partitions with exactly min.insync.replicas replicas in sync
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// Only topics that override default settings
    #[arg(long)]
    pub(super) topics_with_overrides: bool,
}

impl Only {
    /// The first given option that selects partitions.
    pub(super) fn partition_filter(&self) -> Option<&'static str> {
        let filters = [
            ("under-replicated-partitions", self.under_replicated_partitions),
            ("under-min-isr-partitions", self.under_min_isr_partitions),
            ("at-min-isr-partitions", self.at_min_isr_partitions),
            ("unavailable-partitions", self.unavailable_partitions),
        ];
        filters.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }
}

/// A topic as it is printed.
struct Shown {
    topic: TopicDescription,
    configs: BTreeMap<String, String>,
    min_isr: usize,
    moves: Vec<OngoingPartitionReassignment>,
}

type Moves = BTreeMap<String, Vec<OngoingPartitionReassignment>>;

/// Prints the topics of the sorted `names`, and looks up only a part of them at a time.
pub(super) async fn describe(
    cluster: &ClusterClient,
    args: &TopicsArgs,
    mut names: Vec<String>,
) -> Result<(), ClientError> {
    let only = &args.only;
    if !args.output.is_json() && !only.topics_with_overrides {
        java::sort_as_hash_map_of(names.len(), &mut names, |name| java::string_hash(name));
    }
    cluster.refresh(Some(&[]), false).await?;
    let live: Vec<BrokerId> = cluster.nodes().into_iter().map(|node| node.id).collect();
    let mut moves = if names.is_empty() { Moves::new() } else { moves(cluster).await };
    let mut documents = Vec::new();
    // The order of topics with overrides depends on how many they are.
    let mut heads = Vec::new();
    for some in names.chunks(MAX_TOPICS_PER_REQUEST) {
        let mut topics = look_up(cluster, args, some, &mut moves).await?;
        topics.retain(|shown| !only.topics_with_overrides || !shown.configs.is_empty());
        // Standard output would make a system call for each line.
        let mut lines = Vec::new();
        for shown in topics {
            if args.output.is_json() {
                documents.push(shown.json(only, &live).to_string());
            } else if only.topics_with_overrides {
                heads.push((java::string_hash(&shown.topic.name), shown.head()));
            } else {
                if only.partition_filter().is_none() {
                    lines.push(shown.head());
                }
                lines.extend(shown.partitions(only, &live).map(|one| shown.line(one)));
            }
        }
        if !lines.is_empty() {
            println!("{}", lines.join("\n"));
        }
    }
    java::sort_as_hash_map_of(heads.len(), &mut heads, |(hash, _)| *hash);
    heads.iter().for_each(|(_, head)| println!("{head}"));
    if args.output.is_json() {
        println!("[{}]", documents.join(","));
    }
    Ok(())
}

/// The topics of `names`, in that order.
async fn look_up(
    cluster: &ClusterClient,
    args: &TopicsArgs,
    names: &[String],
    moves: &mut Moves,
) -> Result<Vec<Shown>, ClientError> {
    let mut topics =
        cluster.describe_topics_in_pages(names, args.partition_size_limit_per_response).await?;
    let places = map_of(names.iter().zip(0..));
    topics.sort_by_cached_key(|topic| places.get(&topic.name).copied());
    // The settings cost far more than the partitions, and the text of a filter does not show them.
    let shows_configs = args.output.is_json() || args.only.partition_filter().is_none();
    let mut configs =
        if shows_configs { cluster.topic_configs(names).await? } else { BTreeMap::new() };
    let shown = topics.into_iter().map(|topic| {
        let configs = configs.remove(&topic.name).unwrap_or_default();
        Shown { configs, min_isr: 1, moves: moves.remove(&topic.name).unwrap_or_default(), topic }
    });
    let mut shown: Vec<Shown> = shown.collect();
    if args.only.under_min_isr_partitions || args.only.at_min_isr_partitions {
        let all = cluster.topic_setting(names, "min.insync.replicas").await?;
        for shown in &mut shown {
            let value = all.get(&shown.topic.name);
            shown.min_isr = value.and_then(|value| value.parse().ok()).unwrap_or(1);
        }
    }
    Ok(shown)
}

/// The reassignments of each topic, as far as they can be known. Operators describe topics also
/// while there is no controller, and without the right to describe the cluster.
async fn moves(cluster: &ClusterClient) -> Moves {
    let request = ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
    match tokio::time::timeout(CONTROLLER_LIMIT, cluster.call(&request)).await {
        Ok(Ok(answer)) => {
            answer.topics.into_iter().map(|topic| (topic.name, topic.partitions)).collect()
        }
        // Kafka before 2.4 cannot list reassignments.
        Ok(Err(ClientError::NoCommonVersion { .. })) => BTreeMap::new(),
        _ => {
            eprintln!("WARN: the controller does not answer, so reassignments are not shown");
            BTreeMap::new()
        }
    }
}

impl Shown {
    fn partitions(
        &self,
        only: &Only,
        live: &[BrokerId],
    ) -> impl Iterator<Item = &PartitionDescription> {
        self.topic.partitions.iter().filter(move |partition| {
            let in_sync = partition.isr.len();
            only.partition_filter().is_none()
                || only.under_replicated_partitions && in_sync < self.replication_factor(partition)
                || only.unavailable_partitions
                    && partition.leader.is_none_or(|id| !live.contains(&id))
                || only.under_min_isr_partitions
                    && (partition.leader.is_none() || in_sync < self.min_isr)
                || only.at_min_isr_partitions && in_sync == self.min_isr
        })
    }

    fn move_of(&self, partition: &PartitionDescription) -> Option<&OngoingPartitionReassignment> {
        self.moves.iter().find(|moving| moving.partition_index == partition.index)
    }

    /// The number of replicas, without those that a reassignment is adding (KIP-352).
    fn replication_factor(&self, partition: &PartitionDescription) -> usize {
        let adding = self.move_of(partition).map_or(&[][..], |moving| &moving.adding_replicas);
        partition.replicas.iter().filter(|id| !adding.contains(&id.get())).count()
    }

    fn head(&self) -> String {
        let mut configs = Vec::from_iter(&self.configs);
        java::sort_as_hash_map_of(CONFIG_BUCKETS, &mut configs, |(name, _)| {
            java::string_hash(name)
        });
        let TopicDescription { name, id, partitions, .. } = &self.topic;
        // Kafka before 2.8 has no topic ids.
        let id = if id.0.is_zero() { String::new() } else { format!("\tTopicId: {id}") };
        format!(
            "Topic: {name}{id}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
            partitions.len(),
            partitions.first().map_or(0, |first| self.replication_factor(first)),
            joined(configs.iter().map(|(name, value)| format!("{name}={value}"))),
        )
    }

    fn line(&self, partition: &PartitionDescription) -> String {
        let or_not_known =
            |ids: &Option<Vec<BrokerId>>| ids.as_ref().map_or_else(|| "N/A".to_owned(), joined);
        let moving = self.move_of(partition).map(|moving| {
            let adding = joined(&moving.adding_replicas);
            let removing = joined(&moving.removing_replicas);
            format!("\tAdding Replicas: {adding}\tRemoving Replicas: {removing}")
        });
        format!(
            "\tTopic: {}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}{}\tElr: {}\tLastKnownElr: {}",
            self.topic.name,
            partition.index,
            partition.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
            joined(&partition.replicas),
            joined(&partition.isr),
            moving.unwrap_or_default(),
            or_not_known(&partition.eligible),
            or_not_known(&partition.last_known_eligible),
        )
    }

    fn json(&self, only: &Only, live: &[BrokerId]) -> Value {
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect::<Vec<_>>();
        let partitions = self.partitions(only, live).map(|partition| {
            json!({
                "partition": partition.index,
                "leader": partition.leader.map(BrokerId::get),
                "leaderEpoch": partition.leader_epoch.get(),
                "replicas": ids(&partition.replicas),
                "isr": ids(&partition.isr),
                "elr": partition.eligible.as_deref().map(ids),
                "lastKnownElr": partition.last_known_eligible.as_deref().map(ids),
                "addingReplicas": self.move_of(partition).map(|moving| &moving.adding_replicas),
                "removingReplicas": self.move_of(partition).map(|moving| &moving.removing_replicas),
            })
        });
        json!({
            "topic": self.topic.name,
            "topicId": self.topic.id.to_string(),
            "internal": self.topic.is_internal,
            "configs": self.configs,
            "partitions": partitions.collect::<Vec<_>>(),
        })
    }
}

fn joined(items: impl IntoIterator<Item: ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(",")
}
