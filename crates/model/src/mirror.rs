//! The topic setting that makes a topic a mirror (MIRROR-1).

use std::fmt;

use crate::{TopicId, TopicName};

/// What a mirror follows: the value of [`MirrorOf::SETTING`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorOf {
    /// The name of the mirror, which all its topics share.
    pub name: String,
    /// The id of the source cluster.
    pub cluster: String,
    /// The id of the topic there; zero before Kafka 2.8.
    pub topic: TopicId,
}

impl MirrorOf {
    /// The name of the setting.
    pub const SETTING: &str = "millrace.mirror.of";

    /// Reads `NAME:CLUSTER-ID:TOPIC-ID`.
    pub fn parse(text: &str) -> Option<MirrorOf> {
        let (name, ids) = text.trim().split_once(':')?;
        let (cluster, topic) = ids.rsplit_once(':')?;
        TopicName::new(name).ok()?;
        let topic = TopicId(topic.parse().ok()?);
        Some(MirrorOf { name: name.to_owned(), cluster: cluster.to_owned(), topic })
    }
}

impl fmt::Display for MirrorOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.name, self.cluster, self.topic.0)
    }
}
