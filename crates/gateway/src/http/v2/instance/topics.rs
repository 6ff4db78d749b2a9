//! Follows the topics of an instance when they are deleted and created again (GATE-15).
//!
//! A consumer finds a topic by its name, and would go on in the new topic at the old one's offsets.

use std::collections::BTreeSet;

use millrace_client::{StartPosition, TopicMetadata, TopicPartition};
use millrace_model::{ErrorCode, Offset, TopicId, set_of};

use super::{Instance, Source};
use crate::http::error::Result;

/// The topic that a name stands for.
pub struct KnownTopic {
    id: TopicId,
    /// The id before the last deletion. A broker that lags may still name it.
    former_id: Option<TopicId>,
    /// The partitions of which the owner has got records, or in which it has sought.
    used: BTreeSet<i32>,
}

impl Instance {
    /// Asks the brokers about these topics, and drops the offsets of deleted ones. A commit that names
    /// a missing topic would wait for it, and fail.
    pub(super) async fn refresh_topics(&mut self, mut topics: BTreeSet<String>) -> Result<()> {
        topics.retain(|topic| self.assignment().iter().any(|(own, _)| own == topic));
        for topic in topics {
            self.refresh_topic(&topic).await?;
        }
        Ok(())
    }

    /// Starts over in each assigned topic that the client knows to be replaced.
    pub(super) async fn follow_topics(&mut self) -> Result<()> {
        let topics = set_of(self.assignment().iter().map(|(topic, _)| topic.clone()));
        self.topics.retain(|topic, _| topics.contains(topic));
        for topic in topics {
            self.follow_topic(&topic).await?;
        }
        Ok(())
    }

    /// Starts over in the topic of the last ready record if it is replaced, and then returns true.
    pub(super) async fn follow_last_topic(&mut self) -> Result<bool> {
        let Some(record) = self.ready.last() else { return Ok(false) };
        let topic = record.topic.clone();
        self.follow_topic(&topic).await
    }

    /// Notes that the owner knows offsets of a partition of the present topic with this name.
    pub(super) fn note_use(&mut self, topic: &str, index: i32) {
        if let Some(known) = self.topics.get_mut(topic) {
            known.used.insert(index);
        }
    }

    /// Whether the owner can have this offset only from a deleted topic of the same name.
    pub(super) fn is_of_deleted_topic(&self, partition: &TopicPartition, offset: Offset) -> bool {
        self.topics
            .get(&partition.0)
            .is_some_and(|known| known.former_id.is_some() && !known.used.contains(&partition.1))
            && self.starts.get(partition) != Some(&offset)
    }

    async fn follow_topic(&mut self, topic: &str) -> Result<bool> {
        // The cache may be older than this instance, so the first id comes from a broker.
        let Some(known) = self.topics.get(topic) else { return self.refresh_topic(topic).await };
        match self.client.cached_topic(topic).filter(|found| found.id != known.id) {
            Some(found) => Box::pin(self.adopt(topic, &found)).await,
            None => Ok(false),
        }
    }

    async fn refresh_topic(&mut self, topic: &str) -> Result<bool> {
        let found = Box::pin(self.client.fetch_topic(topic, false)).await;
        match found {
            Ok(found) => return Box::pin(self.adopt(topic, &found)).await,
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                self.forget_offsets(topic)
            }
            // The next read or commit reports an error that lasts.
            Err(_) => {}
        }
        Ok(false)
    }

    /// If `found` is a new topic, moves to its start and returns true. All its records are newer than
    /// the instance's positions, so `auto.offset.reset` does not apply.
    async fn adopt(&mut self, topic: &str, found: &TopicMetadata) -> Result<bool> {
        let new = KnownTopic { id: found.id, former_id: None, used: BTreeSet::new() };
        let known = self.topics.entry(topic.to_owned()).or_insert(new);
        if known.id == found.id || known.former_id == Some(found.id) {
            return Ok(false);
        }
        *known = KnownTopic { id: found.id, former_id: Some(known.id), used: BTreeSet::new() };
        self.note_starts();
        self.forget_offsets(topic);
        self.ready.retain(|record| record.topic != topic);
        let mut partitions = self.assignment().to_vec();
        partitions.retain(|(own, _)| own == topic);
        // A seek to an offset never waits, so a cancelled request cannot leave a partition out.
        let start = StartPosition::At(Offset(0));
        for (name, index) in partitions {
            let next = match &mut self.source {
                Source::None => continue,
                Source::Subscribed(own) => own.member.seek(topic, index, start).await?,
                Source::Assigned(consumer, _) => consumer.seek(topic, index, start).await?,
            };
            if found.partition(index).is_some() {
                self.starts.insert((name, index), next);
            }
        }
        Ok(true)
    }

    fn forget_offsets(&mut self, topic: &str) {
        self.starts.retain(|(other, _), _| other != topic);
        self.uncommitted.retain(|(other, _), _| other != topic);
    }
}
