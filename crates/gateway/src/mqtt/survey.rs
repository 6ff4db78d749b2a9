//! What a feed learns about its topic beside the records: partitions, offsets and erasures.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient};
use millrace_model::mqtt_topics::source_of_retained;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, Offset, TopicId, map_of};

use super::copies::{Copies, Support};
use super::retained::Erasures;
use super::rights::{self, Right};
use crate::logins::LoginError;

/// A topic at one moment. The default is a topic that does not exist.
#[derive(Default)]
pub struct Survey {
    pub id: Option<TopicId>,
    pub partitions: i32,
    /// The log starts and the last stable offsets, as far as leaders have answered.
    pub starts: BTreeMap<i32, Offset>,
    pub ends: BTreeMap<i32, Offset>,
    /// The high watermarks of the partitions in `ends`.
    pub high_watermarks: BTreeMap<i32, Offset>,
    /// `None` if the topic does not exist.
    pub erasures: Option<Erasures>,
    /// Whether each retained message has a copy.
    pub has_copies: bool,
}

/// Why a feed cannot go on with a login.
pub enum ReadFailure {
    /// The login or its right is withdrawn.
    Denied,
    /// A later attempt may succeed.
    Passing(String),
}

impl Survey {
    /// Asks the brokers.
    pub async fn take(
        client: &ClusterClient,
        topic: &str,
        copies: &Copies,
    ) -> Result<Survey, ReadFailure> {
        match rights::ask(client, topic).await? {
            Right::Granted => {}
            Right::Denied => return Err(ReadFailure::Denied),
            Right::NoTopic => return Ok(Survey::default()),
        }
        let metadata = client.topic(topic).await?;
        let partitions = metadata.partitions.iter();
        let partitions =
            Vec::from_iter(partitions.map(|partition| (topic.to_owned(), partition.index)));
        let lists = [(EARLIEST, true), (LATEST, true), (LATEST, false)]
            .map(|(time, committed)| Box::pin(client.list_offsets(&partitions, time, committed)));
        let mut lists = futures::future::join_all(lists).await.into_iter().map(|found| {
            map_of(found.into_iter().map(|((_, index), (offset, _))| (index, offset)))
        });
        let starts = lists.next().unwrap_or_default();
        let mut ends = lists.next().unwrap_or_default();
        let high_watermarks = lists.next().unwrap_or_default();
        drop(lists);
        ends.retain(|index, _| starts.contains_key(index) && high_watermarks.contains_key(index));
        let erasures = Some(erasures(client, topic).await?);
        let has_copies =
            copies.topic_of(topic).is_some() && copies.support(client).await? == Support::Full;
        Ok(Survey {
            id: Some(metadata.id),
            partitions: partitions.len() as i32,
            starts,
            ends,
            high_watermarks,
            erasures,
            has_copies,
        })
    }

    /// Whether the topic exists, and all its leaders have answered.
    pub fn is_complete(&self) -> bool {
        self.id.is_some() && self.ends.len() as i32 == self.partitions
    }
}

async fn erasures(client: &ClusterClient, topic: &str) -> Result<Erasures, ClientError> {
    let all = match client.erasures_for_reader().await {
        Err(ClientError::NeedsMillrace { .. }) => Vec::new(),
        all => all?,
    };
    let is_own = |name: &String| source_of_retained(name).unwrap_or(name) == topic;
    let own = all.iter().filter(|erasure| erasure.topics.iter().any(is_own));
    Ok(own
        .map(|erasure| (erasure.id, erasure.completed_at.or(erasure.cancelled_at).is_none()))
        .collect())
}

impl From<ClientError> for ReadFailure {
    fn from(error: ClientError) -> ReadFailure {
        match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed) => ReadFailure::Denied,
            _ => ReadFailure::Passing(error.to_string()),
        }
    }
}

impl From<LoginError> for ReadFailure {
    fn from(error: LoginError) -> ReadFailure {
        match error {
            LoginError::Busy | LoginError::Unavailable(_) => {
                ReadFailure::Passing(error.to_string())
            }
            _ => ReadFailure::Denied,
        }
    }
}
