//! Finds and erases the copies that queues have written to their dead-letter topics (ERASE-19).

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::pages::name_of;
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::output::Output;
use millrace_command_support::share_support::broker_setting;
use serde_json::json;

use super::judge::Judges;
use super::keys::Keys;
use super::orders::Orders;
use super::report;
use super::search::{Search, SearchError};
use crate::commands::queue::keys::{DEAD_LETTER_PREFIX, TAKES_DEAD_LETTERS};

/// The default of [`DEAD_LETTER_PREFIX`].
const USUAL_PREFIX: &str = "dlq.";

/// The dead letters with the keys of one erasure.
pub struct DeadLetters<'a> {
    cluster: &'a ClusterClient,
    topics: Vec<Letters>,
}

/// What one dead-letter topic has.
struct Letters {
    /// The keys that an order covers are taken out of it.
    search: Search,
    /// The topic is known to take no dead letters now. It is searched for its name, because it may have taken some.
    is_former: bool,
    /// Why the last search has failed.
    failure: Option<SearchError>,
}

impl<'a> DeadLetters<'a> {
    /// Lists the topics that may have dead letters, but for the `sources` themselves.
    pub async fn of(
        cluster: &'a ClusterClient,
        sources: &[String],
    ) -> Result<DeadLetters<'a>, Failure> {
        let prefix = broker_setting(cluster, DEAD_LETTER_PREFIX).await;
        let mut pages = cluster.topic_pages(prefix.as_deref().unwrap_or_default());
        let prefix = prefix.as_deref().filter(|prefix| !prefix.is_empty()).unwrap_or(USUAL_PREFIX);
        let mut topics = Vec::new();
        while let Some(page) = pages.next_page().await? {
            let ordinary = page.iter().filter(|topic| !topic.is_internal);
            let mut names = Vec::from_iter(ordinary.map(|topic| name_of(topic).to_owned()));
            names.retain(|name| !sources.contains(name));
            let settings = settings_of(cluster, &names).await?;
            for name in names {
                let takes =
                    settings.get(&name).map(|value| value.trim().eq_ignore_ascii_case("true"));
                if takes == Some(true) || name.starts_with(prefix) {
                    let search = Search::new(&name, true);
                    topics.push(Letters { search, is_former: takes == Some(false), failure: None });
                }
            }
        }
        for name in super::mqtt::rejected_topics(cluster, sources).await? {
            let search = Search::new(&name, true);
            topics.push(Letters { search, is_former: false, failure: None });
        }
        Ok(DeadLetters { cluster, topics })
    }

    /// Reads what the topics have got since the last call.
    pub async fn search(&mut self, judges: &mut Judges<'_>) {
        for Letters { search, failure, .. } in &mut self.topics {
            *failure = Box::pin(search.read(self.cluster, judges, None)).await.err();
        }
    }

    /// The numbers of the keys that dead letters have.
    pub fn matched_keys(&self) -> impl Iterator<Item = usize> {
        self.topics.iter().flat_map(|letters| letters.search.matched_keys())
    }

    /// Says where copies were found.
    pub fn print(&self, output: Output) {
        for Search { topic, found, .. } in self.topics.iter().map(|letters| &letters.search) {
            let partitions = found.values().flat_map(|found| &found.partitions);
            let count: u64 = partitions.map(|(_, records)| records.count).sum();
            if count > 0 {
                let text = format!("Found {count} dead letter(s) of these keys in {topic}.");
                output.print(text, &json!({"deadLetterTopic": topic, "records": count}));
            }
        }
    }

    /// Orders an erasure for each topic with new copies. A failure here fails the command at its end.
    pub async fn order(&mut self, judges: &mut Judges<'_>, orders: &mut Orders<'_>) {
        for letters in &mut self.topics {
            if let Err(why) = Box::pin(letters.order(self.cluster, judges, orders)).await {
                let topic = &letters.search.topic;
                failure::defer(
                    format!("the dead letters in {topic} were not erased: {why}"),
                    || {},
                );
            }
        }
    }

    /// Fails the command for the copies that stay. Returns a sentence for each place that could not be checked.
    pub fn conclude(&self, keys: &Keys, output: Output) -> Vec<String> {
        let mut gaps = Vec::new();
        for Letters { search, is_former, failure } in &self.topics {
            let topic = &search.topic;
            gaps.extend(report::doubts(keys, search));
            if let Some(error) = failure.as_ref().filter(|error| !(*is_former && error.is_denied)) {
                output.json(&json!({"deadLetterTopic": topic, "notSearched": error.reason}));
                gaps.push(format!("cannot search {topic} for dead letters: {}", error.reason));
            }
            let left = BTreeSet::from_iter(search.matched_keys());
            if !left.is_empty() {
                let cause = match failure {
                    Some(_) => "the topic could not be searched to its end",
                    None => "other records in that topic have the same key",
                };
                let why = format!(
                    "the dead letters of key {} stay in {topic}, because {cause}; --topic {topic} \
                     erases all records with that key",
                    keys.names(&left)
                );
                failure::defer(why, || {});
            }
        }
        gaps
    }
}

impl Letters {
    /// Orders the erasure of the keys that have copies and no other record, up to the ends of the order.
    async fn order(
        &mut self,
        cluster: &ClusterClient,
        judges: &mut Judges<'_>,
        orders: &mut Orders<'_>,
    ) -> Result<(), Failure> {
        let Letters { search, failure, .. } = self;
        if failure.is_some() || search.found.keys().all(|key| search.shared.contains(key)) {
            return Ok(());
        }
        let ends = cluster.erasure_ends(&search.topic).await?;
        // Another record with such a key may have come since the last search.
        *failure = Box::pin(search.read(cluster, judges, Some(&ends))).await.err();
        if failure.is_some() {
            return Ok(());
        }
        let own = search.found.extract_if(.., |key, _| !search.shared.contains(key));
        let own = Vec::from_iter(own.map(|(key, _)| key));
        let purpose = format!(" for the dead letters in {}", search.topic);
        orders.start(&[ends], &own, &purpose).await
    }
}

/// The value of [`TAKES_DEAD_LETTERS`] of those topics whose settings this client may see.
async fn settings_of(
    cluster: &ClusterClient,
    names: &[String],
) -> Result<BTreeMap<String, String>, ClientError> {
    match cluster.topic_setting(names, TAKES_DEAD_LETTERS).await {
        // One topic is hidden, or has just been deleted.
        Err(ClientError::Broker { .. }) => {}
        settings => return settings,
    }
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let visible = cluster.try_describe_topic_configs(&names).await.into_iter();
    let values = visible.filter_map(|(topic, entries)| {
        Some((topic, entries.iter().find(|entry| entry.name == TAKES_DEAD_LETTERS)?.value.clone()?))
    });
    Ok(values.collect())
}
