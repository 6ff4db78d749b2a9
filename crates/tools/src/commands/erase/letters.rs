//! Finds and erases the copies that queues have written to their dead-letter topics (ERASE-19).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_client::admin::pages::name_of;
use millrace_client::{ClientError, ClusterClient, ConsumerRecord};
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::output::Output;
use millrace_command_support::share_support::broker_setting;
use millrace_model::{ErrorCode, Offset, Uuid, map_of, set_of};
use serde_json::json;

use super::keys::Keys;
use super::search::{Places, places_of, read_topic};
use crate::admin::join;
use crate::commands::queue::keys::{DEAD_LETTER_PREFIX, TAKES_DEAD_LETTERS};

/// The header that names the topic of a dead letter's original. A letter of a letter has it twice.
const SOURCE_HEADER: &str = "__dlq.errors.topic";

/// The default of [`DEAD_LETTER_PREFIX`].
const USUAL_PREFIX: &str = "dlq.";

/// How often an order is planned for one topic while further letters arrive.
const MAX_ROUNDS: usize = 4;

/// The dead letters with the keys of one erasure.
pub struct DeadLetters<'a> {
    wanted: Wanted<'a>,
    topics: BTreeMap<String, Letters>,
    /// The erasures that were ordered for them.
    orders: Vec<Uuid>,
}

/// The erased topics and keys.
struct Wanted<'a> {
    cluster: &'a ClusterClient,
    sources: &'a [String],
    keys: &'a Keys,
    places: Places<'a>,
}

/// What one dead-letter topic has. Keys are named by their places.
#[derive(Default)]
struct Letters {
    read_to: BTreeMap<i32, Offset>,
    /// How many copies of records of the erased topics each key has, beside those that an order covers.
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
        keys: &'a Keys,
    ) -> Result<DeadLetters<'a>, Failure> {
        let prefix = broker_setting(cluster, DEAD_LETTER_PREFIX).await;
        let mut pages = cluster.topic_pages(prefix.as_deref().unwrap_or_default());
        let mut topics = BTreeMap::new();
        while let Some(page) = pages.next_page().await? {
            let ordinary = page.iter().filter(|topic| !topic.is_internal);
            let mut names = Vec::from_iter(ordinary.map(|topic| name_of(topic).to_owned()));
            names.retain(|name| !sources.contains(name));
            let takes = settings_of(cluster, &names).await?;
            // A topic whose setting is hidden is searched if its name fits.
            let prefix =
                prefix.as_deref().filter(|prefix| !prefix.is_empty()).unwrap_or(USUAL_PREFIX);
            names.retain(|name| match takes.get(name) {
                Some(value) => value.trim().eq_ignore_ascii_case("true"),
                None => name.starts_with(prefix),
            });
            topics.extend(names.into_iter().map(|name| (name, Letters::default())));
        }
        let wanted = Wanted { cluster, sources, keys, places: places_of(&keys.bytes) };
        Ok(DeadLetters { wanted, topics, orders: Vec::new() })
    }

    /// Reads what the topics have got since the last call.
    pub async fn search(&mut self) {
        for (topic, letters) in &mut self.topics {
            Box::pin(self.wanted.search(topic, letters)).await;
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

    /// Orders one erasure for each topic with new copies. A failure here fails the command at its end.
    pub async fn order(&mut self, output: Output) {
        for (topic, letters) in &mut self.topics {
            for _ in 0..MAX_ROUNDS {
                match Box::pin(self.wanted.order(topic, letters, output)).await {
                    Ok(id) => self.orders.extend(id),
                    Err(why) => failure::defer(
                        format!("the dead letters in {topic} were not erased: {why}"),
                        || {},
                    ),
                }
            }
        }
    }

    /// Names the copies that may stay, and waits for the orders.
    pub async fn finish(&self, wait: Duration, output: Output) -> Result<(), Failure> {
        for (topic, letters) in &self.topics {
            if let Some(error) = &letters.failure {
                let why = format!(
                    "dead letters in {topic} may still contain the keys; the topic cannot be read: \
                     {error}"
                );
                output.json(&json!({"deadLetterTopic": topic, "notSearched": error.to_string()}));
                if is_denied(error) { eprintln!("WARN: {why}") } else { failure::defer(why, || {}) }
            }
            if !letters.copies.is_empty() && letters.failure.is_none() {
                let options = letters.copies.keys().map(|place| self.wanted.keys.options[*place]);
                let places = set_of(options).into_iter().map(|option| format!("#{}", option + 1));
                let places = join(places, ", ");
                let why = format!(
                    "the dead letters of key {places} stay in {topic}, because dead letters from \
                     other topics have the same key, or new dead letters keep arriving; --topic \
                     {topic} erases all of them"
                );
                failure::defer(why, || {});
            }
        }
        let mut outcome = Ok(());
        for id in &self.orders {
            outcome = super::wait_for(self.wanted.cluster, *id, wait, output).await.and(outcome);
        }
        outcome
    }
}

impl Wanted<'_> {
    async fn search(&self, topic: &str, letters: &mut Letters) {
        let Letters { read_to, copies, shared, failure } = letters;
        let mut note = |record: &ConsumerRecord| {
            let Some(place) = record.key.as_deref().and_then(|key| self.places.get(key)) else {
                return;
            };
            if is_copy_of(self.sources, record) {
                *copies.entry(*place).or_default() += 1;
            } else {
                shared.insert(*place);
            }
        };
        *failure = Box::pin(read_topic(self.cluster, topic, false, read_to, &mut note)).await.err();
    }

    /// Orders the erasure of the keys that have copies and no other record, up to the ends of the order.
    async fn order(
        &self,
        topic: &str,
        letters: &mut Letters,
        output: Output,
    ) -> Result<Option<Uuid>, Failure> {
        if letters.failure.is_some() {
            return Ok(None);
        }
        let own = letters.copies.extract_if(.., |place, _| !letters.shared.contains(place));
        let own = map_of(own);
        if own.is_empty() {
            return Ok(None);
        }
        let keys = Vec::from_iter(own.keys().map(|place| self.keys.bytes[*place].clone()));
        let plan = self.cluster.plan_erasure(&[topic.to_owned()], &keys).await?;
        // Another record with such a key may have come since the last search.
        Box::pin(self.search(topic, letters)).await;
        if letters.failure.is_some() || own.keys().any(|place| letters.shared.contains(place)) {
            letters.copies.extend(own);
            return Ok(None);
        }
        let purpose = format!(" for the dead letters in {topic}");
        super::order(self.cluster, &plan, &purpose, output).await.map(|()| Some(plan.id))
    }
}

fn is_denied(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::TopicAuthorizationFailed)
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

fn is_copy_of(sources: &[String], record: &ConsumerRecord) -> bool {
    let named = record.headers.iter().filter(|(name, _)| name == SOURCE_HEADER);
    let mut named = named.filter_map(|(_, topic)| topic.as_deref());
    named.any(|topic| sources.iter().any(|source| source.as_bytes() == topic))
}
