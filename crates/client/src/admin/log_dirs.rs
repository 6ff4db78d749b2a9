//! The log directories of a broker, and moves of replicas between them (KIP-113).

use std::collections::BTreeMap;

use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use millrace_protocol::messages::describe_log_dirs_request::{
    DescribableLogDirTopic, DescribeLogDirsRequest,
};

use super::pages::partitions_of;
use super::partitions::PartitionResults;
use super::{MAX_PARTITIONS_PER_REQUEST, by_topic};
use crate::{ClientError, ClusterClient, TopicPartition};

/// One log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDir {
    /// The directory's absolute path.
    pub path: String,
    /// Why the directory is offline, if it is.
    pub error: Option<ErrorCode>,
    /// The size of its volume; -1 if that is unknown.
    pub total_bytes: i64,
    /// What is free on its volume; -1 if that is unknown.
    pub usable_bytes: i64,
    /// Whether the directory takes no new replicas (KIP-1066).
    pub is_cordoned: bool,
    /// The logs in it.
    pub replicas: BTreeMap<TopicPartition, ReplicaLog>,
}

/// The log of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaLog {
    /// The size of its segments.
    pub size_bytes: i64,
    /// How far the log is behind the high watermark, or a future log behind the current log.
    pub offset_lag: i64,
    /// Whether the log is a copy that will replace the log in another directory.
    pub is_future: bool,
}

impl ClusterClient {
    /// The log directories of a broker with all their logs. Needs Describe on the cluster.
    pub async fn describe_log_dirs(&self, broker: BrokerId) -> Result<Vec<LogDir>, ClientError> {
        match self.ask_log_dirs(broker, None).await {
            // No array of an answer may have more than a million topics.
            Err(ClientError::Codec(_)) => {
                let mut partitions = Vec::new();
                let mut pages = self.topic_pages("");
                while let Some(page) = pages.next_page().await? {
                    partitions.extend(page.iter().flat_map(partitions_of));
                }
                self.describe_logs(broker, &Vec::from_iter(&partitions)).await
            }
            described => described,
        }
    }

    /// The log directories of a broker with only the logs of these partitions.
    pub async fn describe_logs(
        &self,
        broker: BrokerId,
        partitions: &[&TopicPartition],
    ) -> Result<Vec<LogDir>, ClientError> {
        let mut requests = partitions.chunks(MAX_PARTITIONS_PER_REQUEST);
        let mut dirs = self.ask_log_dirs(broker, Some(requests.next().unwrap_or_default())).await?;
        for partitions in requests {
            for later in self.ask_log_dirs(broker, Some(partitions)).await? {
                if let Some(dir) = dirs.iter_mut().find(|dir| dir.path == later.path) {
                    dir.error = dir.error.or(later.error);
                    dir.replicas.extend(later.replicas);
                }
            }
        }
        Ok(dirs)
    }

    async fn ask_log_dirs(
        &self,
        broker: BrokerId,
        partitions: Option<&[&TopicPartition]>,
    ) -> Result<Vec<LogDir>, ClientError> {
        let topics = partitions.map(|partitions| {
            let topics = by_topic(partitions.iter().copied().cloned());
            topics.map(|(name, indexes)| DescribableLogDirTopic::new(name, indexes)).collect()
        });
        let request = DescribeLogDirsRequest { topics, ..Default::default() };
        let answer = Box::pin(self.call_node(broker, &request)).await?;
        ClientError::check(answer.error_code, None)?;
        let dirs = answer.results.into_iter().map(|dir| {
            let mut replicas = BTreeMap::new();
            for topic in &dir.topics {
                for log in &topic.partitions {
                    let replica = ReplicaLog {
                        size_bytes: log.partition_size,
                        offset_lag: log.offset_lag,
                        is_future: log.is_future_key,
                    };
                    replicas.insert((topic.name.clone(), log.partition_index), replica);
                }
            }
            let code =
                ErrorCode::from_code(dir.error_code).unwrap_or(ErrorCode::UnknownServerError);
            LogDir {
                path: dir.log_dir,
                error: (!code.is_none()).then_some(code),
                total_bytes: dir.total_bytes,
                usable_bytes: dir.usable_bytes,
                is_cordoned: dir.is_cordoned,
                replicas,
            }
        });
        Ok(dirs.collect())
    }

    /// Begins to move replicas of a broker to the directory `path`. A replica that the broker does
    /// not have yet gets [`ErrorCode::ReplicaNotAvailable`].
    pub async fn move_to_log_dir(
        &self,
        broker: BrokerId,
        path: &str,
        partitions: Vec<TopicPartition>,
    ) -> Result<PartitionResults, ClientError> {
        let topics =
            by_topic(partitions).map(|(name, indexes)| AlterReplicaLogDirTopic::new(name, indexes));
        let dirs = vec![AlterReplicaLogDir::new(path.to_owned(), topics.collect())];
        let request = AlterReplicaLogDirsRequest { dirs, ..Default::default() };
        let mut results = PartitionResults::new();
        for topic in self.call_node(broker, &request).await?.results {
            for result in topic.partitions {
                let partition = (topic.topic_name.clone(), result.partition_index);
                results.insert(partition, ClientError::check(result.error_code, None));
            }
        }
        Ok(results)
    }
}
