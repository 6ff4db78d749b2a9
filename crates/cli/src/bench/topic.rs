//! The topic a bench works on.

use clap::Args;
use millrace_client::{ClusterClient, NewTopic, TopicMetadata};
use millrace_model::ErrorCode;

use millrace_command_support::failure::Failure;
use millrace_tools::commands::topics::parse_configs;

/// The topic, and what it shall be where it is not there yet.
#[derive(Args, Clone, Debug)]
pub struct TopicArgs {
    /// The topic; created where it does not exist, and kept
    #[arg(long, value_name = "TOPIC", default_value = "millrace-bench")]
    pub topic: String,
    /// Partitions of a topic that is created
    #[arg(long, value_name = "N", default_value_t = 12, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// The replication factor if the topic is created [default: the cluster's default]
    #[arg(long, value_name = "N")]
    replication_factor: Option<i16>,
    /// A setting of a topic that is created, as millrace.durability=page-cache; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    topic_config: Vec<String>,
    /// Delete the topic at the end
    #[arg(long)]
    delete_topic: bool,
}

impl TopicArgs {
    /// Creates the topic if it is missing, and waits until each partition has a leader.
    pub async fn ready(&self, cluster: &ClusterClient) -> Result<TopicMetadata, Failure> {
        let seen = cluster.fetch_topic(&self.topic, false).await;
        if matches!(&seen, Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
            let configs = parse_configs(&self.topic_config)?;
            let new = NewTopic {
                name: self.topic.clone(),
                partitions: Some(self.partitions),
                replication_factor: self.replication_factor,
                configs,
                ..NewTopic::default()
            };
            match cluster.create_topic(&new).await {
                // Another client has created it meanwhile.
                Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
                created => created.map_err(|error| self.failure(&error))?,
            }
        }
        let ready = cluster.wait_topic_ready(&self.topic, false).await;
        ready.map_err(|error| self.failure(&error))
    }

    /// Deletes the topic if `--delete-topic` is given.
    pub async fn end(&self, cluster: &ClusterClient) -> Result<(), Failure> {
        if !self.delete_topic {
            return Ok(());
        }
        let deleted = cluster.delete_topic(&self.topic).await;
        deleted.map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &dyn std::fmt::Display) -> Failure {
        Failure::new(format!("{}: {error}", self.topic))
    }
}
