//! Compares those replicas of a partition that can be read.

use std::collections::BTreeMap;

use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, ClusterClient, PartitionMetadata, TopicPartition};
use millrace_command_support::progress::Progress;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_model::{BrokerId, ErrorCode, TopicId};

use super::compare::{Rules, compare};
use super::findings::Findings;
use super::limits::{CLOCK_MARGIN_MS, MAX_REPLICAS, MAX_SUSPECTS};
use super::merge::Unreadable;
use super::remote::Remote;

/// What all comparisons of one run share.
pub struct Examiner {
    pub cluster: ClusterClient,
    /// The topics that are taken for compacted, whatever their settings say now.
    pub once_compacted: Option<TopicFilter>,
    pub progress: Progress,
}

/// The outcome for one partition.
pub struct Examined {
    pub name: TopicPartition,
    /// The replicas that were compared, at their places in `findings`.
    pub compared: Vec<BrokerId>,
    /// The replicas that were not compared, each with the reason.
    pub unread: BTreeMap<BrokerId, String>,
    /// The differences between the compared replicas; `None` if no replica was read.
    pub findings: Option<Findings>,
}

impl Examined {
    /// Whether a difference was found.
    pub fn is_damaged(&self) -> bool {
        self.findings.as_ref().is_some_and(|findings| !findings.is_empty())
    }
}

impl Examiner {
    /// The topic's id and the state of a partition now; `None` if it does not exist any more.
    pub async fn state(
        &self,
        (topic, index): &TopicPartition,
    ) -> Result<Option<(TopicId, PartitionMetadata)>, ClientError> {
        let look = || async {
            match self.cluster.fetch_topic(topic, false).await {
                Err(error) if is_gone(&error) => Ok(None),
                found => found.map(|metadata| {
                    metadata.partition(*index).map(|state| (metadata.id, state.clone()))
                }),
            }
        };
        Box::pin(self.cluster.retry(topic, look)).await
    }

    /// Compares the replicas of a partition; `None` if its topic is deleted meanwhile.
    pub async fn examine(&self, name: &TopicPartition) -> Result<Option<Examined>, ClientError> {
        let Some((id, state)) = self.state(name).await? else { return Ok(None) };
        let Some((mut rules, mut size_limit)) = Box::pin(self.rules(&name.0)).await? else {
            return Ok(None);
        };
        let mut compared = Vec::new();
        let mut unread = BTreeMap::new();
        for broker in state.replicas {
            let why = match state.leader {
                None => "the partition has no leader",
                Some(_) if !state.isr.contains(&broker) => "it is not in sync",
                Some(_) if compared.len() == MAX_REPLICAS => "the partition has too many replicas",
                Some(_) => {
                    compared.push(broker);
                    continue;
                }
            };
            unread.insert(broker, why.to_owned());
        }
        let mut findings = None;
        while findings.is_none() && !compared.is_empty() {
            let cluster = &self.cluster;
            let progress = &self.progress;
            let logs =
                Remote { cluster, topic: &name.0, id, index: name.1, brokers: &compared, progress };
            let outcome = Box::pin(compare(&logs, rules)).await;
            let is_clean = outcome.as_ref().is_ok_and(Findings::is_empty);
            if !is_clean && self.state(name).await?.is_none_or(|(now, _)| now != id) {
                return Ok(None);
            }
            // Retention by size leaves a log at its limit or above. Only then can it explain that
            // a replica begins later than the leader.
            if !is_clean
                && let Some(limit) = size_limit.take()
                && Box::pin(self.all_reach(name, &compared, limit)).await
            {
                rules.expired_before_ms = i64::MAX;
                continue;
            }
            match outcome {
                Ok(found) => findings = Some(found),
                Err(Unreadable { place: Some(place), why }) => {
                    unread.insert(compared.remove(place), why);
                }
                Err(Unreadable { place: None, why }) => {
                    unread.extend(compared.drain(..).map(|broker| (broker, why.clone())));
                }
            }
        }
        Ok(Some(Examined { name: name.clone(), compared, unread, findings }))
    }

    /// The values of a topic's settings; `None` if it does not exist any more.
    pub async fn settings(
        &self,
        topic: &str,
    ) -> Result<Option<BTreeMap<String, String>>, ClientError> {
        let look = || async {
            match self.cluster.describe_configs(ConfigKind::Topic, topic).await {
                Err(error) if is_gone(&error) => Ok(None),
                entries => entries.map(Some),
            }
        };
        let entries = Box::pin(self.cluster.retry(topic, look)).await?;
        Ok(entries.map(|all| {
            all.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect()
        }))
    }

    /// The bytes of a partition's log on a broker, if it has one.
    pub async fn size_on(
        &self,
        name: &TopicPartition,
        broker: BrokerId,
    ) -> Result<Option<i64>, ClientError> {
        let directories = Box::pin(self.cluster.describe_logs(broker, &[name])).await?;
        Ok(directories
            .iter()
            .find_map(|directory| directory.replicas.get(name))
            .map(|log| log.size_bytes))
    }

    /// Whether the logs of all these brokers are known to have `bytes` or more.
    async fn all_reach(&self, name: &TopicPartition, brokers: &[BrokerId], bytes: i64) -> bool {
        for broker in brokers {
            if !self.size_on(name, *broker).await.is_ok_and(|size| size >= Some(bytes)) {
                return false;
            }
        }
        true
    }

    /// The rules of a topic without regard to sizes, and its `retention.bytes` if that applies.
    async fn rules(&self, topic: &str) -> Result<Option<(Rules, Option<i64>)>, ClientError> {
        let Some(settings) = self.settings(topic).await? else { return Ok(None) };
        let number =
            |name: &str| settings.get(name).and_then(|value| value.parse().ok()).unwrap_or(0_i64);
        let policy = settings.get("cleanup.policy").map_or("", String::as_str);
        let now_ms = self.cluster.host().clock.wall().get();
        let expired_before_ms = match number("retention.ms") {
            _ if !policy.contains("delete") => i64::MIN,
            retention_ms @ 0.. => (now_ms + CLOCK_MARGIN_MS).saturating_sub(retention_ms),
            _ => i64::MIN,
        };
        let was_compacted =
            self.once_compacted.as_ref().is_some_and(|filter| filter.matches(topic));
        let rules = Rules {
            is_compacted: policy.contains("compact") || was_compacted,
            expired_before_ms,
            forgotten_before_ms: (now_ms + CLOCK_MARGIN_MS)
                .saturating_sub(number("delete.retention.ms")),
            max_suspects: MAX_SUSPECTS,
        };
        let size_limit = Some(number("retention.bytes")).filter(|limit| *limit >= 0);
        Ok(Some((rules, size_limit.filter(|_| policy.contains("delete")))))
    }
}

fn is_gone(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}
