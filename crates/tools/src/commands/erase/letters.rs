//! Finds and erases the copies that queues have written to their dead-letter topics (ERASE-19).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use millrace_client::admin::pages::name_of;
use millrace_client::{ClientError, ClusterClient, ConsumerRecord};
use millrace_model::{Offset, Uuid};
use serde_json::json;

use super::search::{Places, places_of, read_topic};
use crate::admin::join;
use crate::commands::queue::keys::{DEAD_LETTER_PREFIX, TAKES_DEAD_LETTERS};
use crate::failure::{self, Failure};
use crate::output::Output;
use crate::share_support::broker_setting;

/// The header that names the topic of a dead letter's original. A letter of a letter has it twice.
const SOURCE_HEADER: &str = "__dlq.errors.topic";

/// The default of [`DEAD_LETTER_PREFIX`].
const USUAL_PREFIX: &str = "dlq.";

/// The dead letters with the keys of one erasure.
pub struct DeadLetters<'a> {
    cluster: &'a ClusterClient,
    sources: &'a [String],
    keys: &'a [Bytes],
    places: Places<'a>,
    topics: BTreeMap<String, Letters>,
}

/// What one dead-letter topic has. Keys are named by their places.
#[derive(Default)]
struct Letters {
    read_to: BTreeMap<i32, Offset>,
    /// How many copies of records of the erased topics each key has.
    copies: BTreeMap<usize, u64>,
    /// The keys that other records have too.
    shared: BTreeSet<usize>,
    /// Why the last search has failed.
    failure: Option<ClientError>,
}

impl<'a> DeadLetters<'a> {
    /// Lists the topics that take dead letters, but for the `sources` themselves.
    pub async fn of(
        cluster: &'a ClusterClient,
        sources: &'a [String],
        keys: &'a [Bytes],
    ) -> Result<DeadLetters<'a>, Failure> {
        let prefix = broker_setting(cluster, DEAD_LETTER_PREFIX).await;
        let mut pages = cluster.topic_pages(prefix.as_deref().unwrap_or(USUAL_PREFIX));
        let mut topics = BTreeMap::new();
        while let Some(page) = pages.next_page().await? {
            let ordinary = page.iter().filter(|topic| !topic.is_internal);
            let mut names = Vec::from_iter(ordinary.map(|topic| name_of(topic).to_owned()));
            names.retain(|name| !sources.contains(name));
            // A topic whose setting is hidden is searched too.
            let takes = cluster.topic_setting(&names, TAKES_DEAD_LETTERS).await.unwrap_or_default();
            names.retain(|name| takes.get(name).is_none_or(|one| one.eq_ignore_ascii_case("true")));
            topics.extend(names.into_iter().map(|name| (name, Letters::default())));
        }
        Ok(DeadLetters { cluster, sources, keys, places: places_of(keys), topics })
    }

    /// Reads what the topics have got since the last call.
    pub async fn search(&mut self) {
        for (topic, Letters { read_to, copies, shared, failure }) in &mut self.topics {
            let mut note = |record: &ConsumerRecord| {
                let place = record.key.as_deref().and_then(|key| self.places.get(key));
                let Some(place) = place else { return };
                if is_copy_of(self.sources, record) {
                    *copies.entry(*place).or_default() += 1;
                } else {
                    shared.insert(*place);
                }
            };
            *failure = Box::pin(read_topic(self.cluster, topic, read_to, &mut note)).await.err();
        }
    }

    /// Says where copies were found.
    pub fn print(&self, output: Output) {
        for (topic, letters) in &self.topics {
            let count: u64 = letters.copies.values().sum();
            if count > 0 {
                let text = format!("Found {count} dead letter(s) of these keys in {topic}.");
                output.print(text, &json!({"deadLetterTopic": topic, "records": count}));
            }
        }
    }

    /// Orders one erasure for each topic with copies, and names what stays. A copy that stays fails the command.
    pub async fn erase(&self, wait: Duration, output: Output) -> Result<(), Failure> {
        let mut outcome = Ok(());
        for (topic, letters) in &self.topics {
            if let Some(error) = &letters.failure {
                eprintln!(
                    "WARN: dead letters in {topic} may keep the keys; it cannot be read: {error}"
                );
                output.json(&json!({"deadLetterTopic": topic, "notSearched": error.to_string()}));
            }
            let (left, own): (Vec<usize>, Vec<usize>) =
                letters.copies.keys().partition(|place| letters.shared.contains(place));
            if !left.is_empty() {
                let places = join(left.iter().map(|place| format!("#{}", place + 1)), ", ");
                let why = format!(
                    "the dead letters of key {places} stay in {topic}, since records of other topics \
                     have that key there too; --topic {topic} erases all of them"
                );
                failure::defer(why, || {});
            }
            if own.is_empty() {
                continue;
            }
            let keys = Vec::from_iter(own.iter().map(|place| self.keys[*place].clone()));
            match Box::pin(self.order(topic, &keys, output)).await {
                Ok(id) => {
                    outcome = super::wait_for(self.cluster, id, wait, output).await.and(outcome)
                }
                Err(why) => {
                    failure::defer(format!("the dead letters in {topic} stay: {why}"), || {})
                }
            }
        }
        outcome
    }

    async fn order(&self, topic: &str, keys: &[Bytes], output: Output) -> Result<Uuid, Failure> {
        let plan = self.cluster.plan_erasure(&[topic.to_owned()], keys).await?;
        let purpose = format!(" for the dead letters in {topic}");
        super::order(self.cluster, &plan, &purpose, output).await.map(|()| plan.id)
    }
}

fn is_copy_of(sources: &[String], record: &ConsumerRecord) -> bool {
    let named = record.headers.iter().filter(|(name, _)| name == SOURCE_HEADER);
    let mut named = named.filter_map(|(_, topic)| topic.as_deref());
    named.any(|topic| sources.iter().any(|source| source.as_bytes() == topic))
}
