//! Reads the wanted topics, alone or in a group, and finds topics and partitions that appear later.

use millrace_client::{ClientError, ClusterClient, Consumer, ConsumerRecord, GroupConsumer};
use millrace_command_support::failure::Failure;
use tokio::time::Instant;

use super::settings::{Settings, Topics};
use crate::topic_creation::wait_for_topic;

pub(super) struct Reader {
    cluster: ClusterClient,
    settings: Settings,
    source: Source,
    /// The topics that were found last.
    topics: Vec<String>,
    found_at: Instant,
}

enum Source {
    Alone(Box<Consumer>),
    InGroup(Box<GroupConsumer>),
}

impl Reader {
    /// Creates a reader. If one topic is named, it first waits until that topic has leaders.
    pub(super) async fn new(
        cluster: &ClusterClient,
        settings: Settings,
    ) -> Result<Reader, Failure> {
        if let Topics::One(topic) = &settings.topics {
            let ready = wait_for_topic(cluster, topic, settings.creates_topics).await;
            ready.map_err(|error| Failure::new(format!("{topic}: {error}")))?;
        }
        let source = match settings.group.clone() {
            Some(group) => Source::InGroup(Box::new(GroupConsumer::with_options(
                cluster,
                group,
                settings.options,
            ))),
            None => Source::Alone(Box::new(Consumer::new(cluster, settings.options))),
        };
        let mut reader = Reader {
            cluster: cluster.clone(),
            settings,
            source,
            topics: Vec::new(),
            found_at: Instant::now(),
        };
        reader.find_partitions().await?;
        Ok(reader)
    }

    pub(super) async fn poll(&mut self) -> Result<Vec<ConsumerRecord>, ClientError> {
        if self.found_at.elapsed() >= self.settings.metadata_max_age {
            let found = self.look_again().await;
            self.found_at = Instant::now();
            // The known partitions may be readable all the same.
            if let Err(error) = found {
                eprintln!("WARN: cannot look for new partitions: {error}");
            }
        }
        match &mut self.source {
            Source::Alone(consumer) => consumer.poll().await,
            Source::InGroup(_) if self.topics.is_empty() => {
                tokio::time::sleep(self.settings.options.max_wait).await;
                Ok(Vec::new())
            }
            Source::InGroup(member) => member.poll().await,
        }
    }

    /// Lets the group's next commit include this record.
    pub(super) fn mark_processed(&mut self, record: &ConsumerRecord) {
        if let Source::InGroup(member) = &mut self.source {
            member.mark_processed(record);
        }
    }

    pub(super) async fn end(self) -> Result<(), ClientError> {
        match self.source {
            Source::Alone(_) => Ok(()),
            Source::InGroup(member) => member.leave().await,
        }
    }

    async fn look_again(&mut self) -> Result<(), ClientError> {
        if let Topics::One(topic) = &self.settings.topics {
            self.cluster.fetch_topic(topic, false).await?;
        }
        self.find_partitions().await
    }

    async fn find_partitions(&mut self) -> Result<(), ClientError> {
        let topics = match &self.settings.topics {
            Topics::One(topic) => vec![topic.clone()],
            Topics::Matching { filter, excludes_internal } => {
                let is_wanted = |name: &str, is_internal: bool| {
                    filter.matches(name) && !(is_internal && *excludes_internal)
                };
                let found = self.cluster.find_topics(filter.prefix(), &is_wanted).await?;
                found.iter().map(|topic| topic.name.clone()).collect()
            }
        };
        match &mut self.source {
            Source::InGroup(member) if topics != self.topics => member.subscribe(topics.clone()),
            Source::InGroup(_) => {}
            Source::Alone(consumer) => {
                let mut added = Vec::new();
                for topic in &topics {
                    for partition in &self.cluster.topic(topic).await?.partitions {
                        let is_wanted =
                            self.settings.partition.is_none_or(|only| only == partition.index);
                        if is_wanted && consumer.position(topic, partition.index).is_none() {
                            added.push((topic.clone(), partition.index));
                        }
                    }
                }
                consumer.assign_all(&added, self.settings.start).await?;
            }
        }
        self.topics = topics;
        Ok(())
    }
}
