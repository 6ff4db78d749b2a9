//! What a feed learns about its topic beside the records: partitions, offsets and erasures.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient};
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, Offset, TopicId, map_of};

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
    /// `None` if the brokers have not told them.
    pub erasures: Option<Erasures>,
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
        needs_erasures: bool,
    ) -> Result<Survey, ReadFailure> {
        match rights::ask(client, topic).await? {
            Right::Read => {}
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
        let erasures = erasures(client, topic).await;
        let erasures = if needs_erasures { Some(erasures?) } else { erasures.ok() };
        Ok(Survey {
            id: Some(metadata.id),
            partitions: partitions.len() as i32,
            starts,
            ends,
            high_watermarks,
            erasures,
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
    let own = all.iter().filter(|erasure| erasure.topics.iter().any(|name| name == topic));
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
