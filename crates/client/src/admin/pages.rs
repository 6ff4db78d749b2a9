//! Lists of topics, read a page at a time (KIP-966), so that no answer grows with the cluster.

use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_model::mqtt_topics::source_of_retained;
use millrace_model::{ErrorCode, TopicId};
use millrace_protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest,
};
pub use millrace_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic as ListedTopic;
use millrace_protocol::report::Omissions;

use super::{MAX_PARTITIONS_PER_RESPONSE, PartitionDescription, partition};
use crate::{ClientError, ClusterClient, PartitionMetadata, TopicMetadata, TopicPartition};

/// Tells by a topic's name, and by whether it is internal, whether the caller wants it.
pub type TopicChoice<'a> = &'a (dyn Fn(&str, bool) -> bool + Sync);

/// Whether a topic has records of users, which backups, mirrors and erasures must cover. The copies of retained MQTT
/// messages do, although brokers mark their topics as internal.
pub fn has_user_records(name: &str, is_internal: bool) -> bool {
    !is_internal || source_of_retained(name).is_some()
}

/// The topics that a client may describe, in the order of their names. Each page shows the cluster
/// at its own time. A broker without DescribeTopicPartitions gives all topics as one page.
pub struct TopicPages {
    cluster: ClusterClient,
    prefix: String,
    /// Where the next page begins; `None` after the last one.
    cursor: Option<Cursor>,
    /// The topic that the next page continues.
    unfinished: Option<ListedTopic>,
    hidden: HiddenTopics,
}

/// How many topics a list lacks because the client may not describe them. Only Millrace tells that,
/// and only a client with Describe on the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HiddenTopics {
    /// Those that are not internal.
    pub ordinary: u64,
    /// The internal ones.
    pub internal: u64,
}

impl TopicPages {
    /// The topics that the pages so far have passed over, also behind the prefix.
    pub fn hidden(&self) -> HiddenTopics {
        self.hidden
    }

    /// The next topics, each with all its partitions; `None` at the end. A page may be empty.
    ///
    /// # Errors
    /// Also [`ClientError::IncompleteList`].
    // Boxed, since an `async fn` and all that it awaits are compiled again in each crate that calls it.
    #[inline(never)]
    pub fn next_page(&mut self) -> BoxFuture<'_, Result<Option<Vec<ListedTopic>>, ClientError>> {
        Box::pin(async move {
            let Some(cursor) = self.cursor.take() else { return Ok(None) };
            let request = DescribeTopicPartitionsRequest {
                response_partition_limit: MAX_PARTITIONS_PER_RESPONSE,
                cursor: Some(cursor.clone()).filter(|at| !at.topic_name.is_empty()),
                unknown_tagged_fields: Omissions::question(),
                ..Default::default()
            };
            let answer = self.cluster.call(&request).await?;
            let omissions = ClientError::check_list(&answer.unknown_tagged_fields, "topics")?;
            self.hidden.ordinary += u64::from(omissions.hidden_topics);
            self.hidden.internal += u64::from(omissions.hidden_internal_topics);
            let next = answer.next_cursor.map(|at| Cursor::new(at.topic_name, at.partition_index));
            let place = |at: &Cursor| (at.topic_name.clone(), at.partition_index);
            if next.as_ref().is_some_and(|next| place(next) <= place(&cursor)) {
                return Err(ClientError::Codec("a list of topics does not advance".to_owned()));
            }
            Ok(Some(self.take_page(answer.topics, next)))
        })
    }

    fn take_page(
        &mut self,
        mut topics: Vec<ListedTopic>,
        next: Option<Cursor>,
    ) -> Vec<ListedTopic> {
        topics.retain(|topic| name_of(topic).starts_with(&self.prefix));
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        // A topic that was deleted between two pages is left out.
        if let Some(mut begun) = self.unfinished.take()
            && let Some(rest) = topics.first_mut().filter(|first| first.name == begun.name)
        {
            if rest.topic_id == begun.topic_id {
                begun.partitions.append(&mut rest.partitions);
                rest.partitions = begun.partitions;
            } else {
                // The topic was made anew, and the page lacks its first partitions.
                self.cursor = Some(Cursor::new(name_of(&begun).to_owned(), 0));
                return Vec::new();
            }
        }
        self.cursor = next.filter(|next| next.topic_name.starts_with(&self.prefix));
        let continued = self.cursor.as_ref().map(|next| next.topic_name.as_str());
        self.unfinished = topics.pop_if(|last| Some(name_of(last)) == continued);
        topics
    }
}

/// The name of a listed topic.
pub fn name_of(topic: &ListedTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

/// Whether a listed topic exists. A broker that answers by Metadata may list one with an error in
/// place of its partitions.
///
/// # Errors
/// The topic's error, unless that says that it was deleted.
pub fn exists(topic: &ListedTopic) -> Result<bool, ClientError> {
    if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
        return Ok(false);
    }
    let message =
        (topic.error_code != 0).then(|| format!("cannot describe topic {}", name_of(topic)));
    ClientError::check(topic.error_code, message).map(|()| true)
}

/// The partitions of a listed topic.
pub fn partitions_of(topic: &ListedTopic) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|partition| (name_of(topic).to_owned(), partition.partition_index))
}

impl ClusterClient {
    /// The topics whose names begin with `prefix`. The broker looks at little more than these.
    pub fn topic_pages(&self, prefix: &str) -> TopicPages {
        let cursor = Some(Cursor::new(prefix.to_owned(), 0));
        TopicPages {
            cluster: self.clone(),
            prefix: prefix.to_owned(),
            cursor,
            unfinished: None,
            hidden: HiddenTopics::default(),
        }
    }

    /// The names of all topics in order, and whether each is internal.
    pub async fn list_topics(&self) -> Result<Vec<(String, bool)>, ClientError> {
        let mut names = Vec::new();
        let mut pages = self.topic_pages("");
        while let Some(page) = pages.next_page().await? {
            names.extend(
                page.into_iter().filter_map(|topic| Some((topic.name?, topic.is_internal))),
            );
        }
        Ok(names)
    }

    /// Whether a topic exists that this client may describe. Unlike a request that names the topic,
    /// this puts no denial in an audit log.
    pub async fn has_topic(&self, name: &str) -> Result<bool, ClientError> {
        let mut pages = self.topic_pages(name);
        while let Some(page) = pages.next_page().await? {
            if let Some(first) = page.first() {
                return Ok(name_of(first) == name);
            }
        }
        Ok(false)
    }

    /// The wanted topics among those whose names begin with `prefix`, in order. They and the brokers
    /// become the client's metadata.
    pub async fn find_topics(
        &self,
        prefix: &str,
        is_wanted: TopicChoice<'_>,
    ) -> Result<Vec<Arc<TopicMetadata>>, ClientError> {
        self.refresh(Some(&[]), false).await?;
        let mut found = Vec::new();
        let mut pages = self.topic_pages(prefix);
        while let Some(page) = pages.next_page().await? {
            found.extend(wanted(&page, is_wanted)?.into_iter().map(|topic| self.remember(topic)));
        }
        Ok(found)
    }
}

/// The wanted topics of a page. Fails if one of them has an error.
fn wanted(
    page: &[ListedTopic],
    is_wanted: TopicChoice<'_>,
) -> Result<Vec<TopicMetadata>, ClientError> {
    let mut found = Vec::new();
    for topic in page {
        if is_wanted(name_of(topic), topic.is_internal) && exists(topic)? {
            found.push(metadata(topic));
        }
    }
    Ok(found)
}

fn metadata(topic: &ListedTopic) -> TopicMetadata {
    let partitions = topic.partitions.iter().map(|described| {
        let PartitionDescription { index, leader, leader_epoch, replicas, isr, .. } =
            partition(described);
        PartitionMetadata { index, leader, leader_epoch, replicas, isr }
    });
    let mut partitions = Vec::from_iter(partitions);
    partitions.sort_by_key(|partition| partition.index);
    let name = name_of(topic).to_owned();
    TopicMetadata { name, id: TopicId(topic.topic_id), is_internal: topic.is_internal, partitions }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millrace_model::Uuid;

    use super::*;

    /// Gives `pages` topics as name, id and number of partitions. Returns the names and partitions
    /// of those that are whole, and the cursor.
    fn take(pages: &mut TopicPages, topics: &[(&str, u8, usize)], next: (&str, i32)) -> String {
        let topics = topics.iter().map(|(name, id, partitions)| ListedTopic {
            name: Some((*name).to_owned()),
            topic_id: Uuid([*id; 16]),
            partitions: vec![Default::default(); *partitions],
            ..Default::default()
        });
        let whole = pages.take_page(topics.collect(), Some(Cursor::new(next.0.to_owned(), next.1)));
        let whole =
            whole.iter().map(|topic| format!("{}:{} ", name_of(topic), topic.partitions.len()));
        let next =
            pages.cursor.take().map(|at| format!("{}-{}", at.topic_name, at.partition_index));
        format!("{}> {}", String::from_iter(whole), next.unwrap_or_default())
    }

    #[test]
    fn a_topic_with_an_error_does_not_pass_for_one_without_partitions() {
        let listed = |name: &str, error: ErrorCode| ListedTopic {
            name: Some(name.to_owned()),
            error_code: error.code(),
            ..Default::default()
        };
        let page = [
            listed("deleted", ErrorCode::UnknownTopicOrPartition),
            listed("new", ErrorCode::LeaderNotAvailable),
            listed("whole", ErrorCode::None),
        ];
        let found = wanted(&page, &|name, _| name != "new").unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|topic| &topic.name)), ["whole"]);
        let error = wanted(&page, &|_, _| true).unwrap_err().to_string();
        assert!(error.ends_with("cannot describe topic new"), "{error}");
    }

    #[tokio::test]
    async fn topics_are_given_whole_and_only_within_the_prefix() {
        // No request is made, so the client never connects.
        let cluster = ClusterClient::new(&crate::this_host(), "unused:1", "", Duration::ZERO);
        let pages = &mut cluster.unwrap().topic_pages("t");
        assert_eq!(take(pages, &[("ta", 1, 1), ("tb", 2, 2)], ("tb", 2)), "ta:1 > tb-2");
        assert_eq!(take(pages, &[("tb", 2, 3)], ("tb", 5)), "> tb-5");
        assert_eq!(take(pages, &[("tb", 2, 1), ("tc", 3, 2)], ("tc", 2)), "tb:6 > tc-2");
        assert_eq!(take(pages, &[("tc", 4, 3)], ("td", 0)), "> tc-0", "tc was made anew");
        assert_eq!(take(pages, &[("tc", 4, 3)], ("tc", 3)), "> tc-3");
        assert_eq!(
            take(pages, &[("td", 5, 1), ("u", 6, 2)], ("u", 2)),
            "td:1 > ",
            "tc was deleted"
        );
    }
}
