//! The erasure from the topics that the user has named.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_client::admin::erasures::PlannedTopic;
use millrace_client::schemas::SchemaCache;
use millrace_client::{ClusterClient, Producer, ProducerOptions, ProducerRecord};
use millrace_command_support::failure::Failure;
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::report::{question, read_set_aside};
use serde_json::json;

use super::judge::{Judge, Judges};
use super::keys::Keys;
use super::orders::Orders;
use super::search::{Search, SearchError};
use super::{EraseArgs, read, report};

/// With more keys, one read of a topic is quicker than a look-up of each key in its index.
const MAX_LOOK_UPS: usize = 1_000;

/// The named topics, after the search in them.
pub struct Sources<'a> {
    cluster: &'a ClusterClient,
    args: &'a EraseArgs,
    keys: &'a Keys,
    pub judges: Judges<'a>,
    pub topics: Vec<Source>,
    /// The keys that fit no schema of any topic, each with a topic that has schemas.
    misfits: BTreeMap<usize, &'a str>,
}

/// One of the named topics.
pub struct Source {
    pub search: Search,
    pub is_searched: bool,
    /// Whether the keys were compared by their decoded values.
    has_schemas: bool,
}

impl<'a> Sources<'a> {
    /// Searches all topics. It fails if a topic needs the search, and cannot be searched.
    pub async fn search(
        cluster: &'a ClusterClient,
        schemas: &'a SchemaCache,
        args: &'a EraseArgs,
        topics: &'a [String],
        keys: &'a Keys,
    ) -> Result<Sources<'a>, Failure> {
        let (judges, misfits) = Default::default();
        let mut sources = Sources { cluster, args, keys, judges, topics: Vec::new(), misfits };
        for topic in topics {
            let judge = Box::pin(Judge::of(cluster, schemas, topic, keys)).await?;
            sources.judges.insert(topic, judge);
            let source = Box::pin(sources.search_topic(topic)).await?;
            check_shared(keys, &source.search)?;
            sources.topics.push(source);
        }
        let knows_schemas =
            |judge: &Judge<'_>| judge.has_schemas && !judge.matcher().schemas().is_empty();
        let with_schemas = || sources.judges.iter().filter(|(_, judge)| knows_schemas(judge));
        let mut misfits = BTreeMap::new();
        if let Some((topic, _)) = with_schemas().next() {
            let fits = |text: &str| {
                with_schemas().any(|(_, judge)| judge.encodings(text).next().is_some())
            };
            misfits.extend(
                keys.texts
                    .iter()
                    .filter(|(_, text)| !fits(text))
                    .map(|(number, _)| (*number, *topic)),
            );
        }
        Ok(Sources { misfits, ..sources })
    }

    async fn search_topic(&mut self, topic: &str) -> Result<Source, Failure> {
        let mut search = Search::new(topic, false);
        let searched = match self.args.no_search {
            true => Ok(()),
            false => Box::pin(self.read_all(&mut search)).await,
        };
        let is_searched = !self.args.no_search && searched.is_ok();
        let source = Source { search, is_searched, has_schemas: self.judges[topic].has_schemas };
        match searched {
            Ok(()) if self.args.no_search && source.has_schemas => {
                return Err(Failure::new(format!(
                    "Nothing was erased. The keys of {topic} have a schema, so only the search can \
                     find their bytes. Leave out --no-search, or give the bytes with --key-hex."
                )));
            }
            Ok(()) => {}
            Err(error) if self.needs_search(&source) => return Err(cannot_search(topic, &error)),
            Err(error) if error.is_denied => {
                eprintln!("WARN: the records of {topic} are not shown, because {}.", error.reason);
            }
            Err(error) => {
                let failure = cannot_search(topic, &error);
                let advice = "--no-search starts the erasure without a search.";
                return Err(Failure::new(format!("{failure} {advice}")));
            }
        }
        Ok(source)
    }

    async fn read_all(&mut self, search: &mut Search) -> Result<(), SearchError> {
        let Sources { cluster, keys, .. } = *self;
        let count = keys.by_text.len() + keys.by_hex.len();
        let has_bytes = !self.judges[search.topic.as_str()].has_schemas && keys.prefixes.is_empty();
        // Without an index, each look-up reads the whole topic.
        if has_bytes
            && (count == 1
                || count <= MAX_LOOK_UPS && Box::pin(read::has_index(cluster, &search.topic)).await)
        {
            let bytes = keys.by_text.keys().chain(keys.by_hex.keys()).cloned().collect();
            Box::pin(search.look_up(cluster, &mut self.judges, &bytes)).await?;
        }
        Box::pin(search.read(cluster, &mut self.judges, None)).await
    }

    /// Whether the search decides what is erased or written. Otherwise it only shows the records.
    fn needs_search(&self, source: &Source) -> bool {
        source.has_schemas || !self.keys.prefixes.is_empty() || self.args.tombstone
    }

    pub fn has_searched_all(&self) -> bool {
        self.topics.iter().all(|source| source.is_searched)
    }

    /// The numbers of the keys that a record has.
    pub fn matched_keys(&self) -> BTreeSet<usize> {
        self.topics.iter().flat_map(|source| source.search.matched_keys()).collect()
    }

    /// Fails for a key that fits no schema and is not among the `matched` ones, because it is probably misspelled.
    /// The user can accept that if the key may be meant for a topic with plain keys.
    pub fn check_fit(&self, matched: &BTreeSet<usize>) -> Result<(), Failure> {
        let has_plain_topic = self.topics.iter().any(|source| !source.has_schemas);
        if has_plain_topic && self.args.accept_incomplete {
            return Ok(());
        }
        let mut misfits = self.misfits.iter().filter(|(number, _)| !matched.contains(number));
        let Some((number, topic)) = misfits.next() else { return Ok(()) };
        let schemas = self.judges[topic].matcher().schemas();
        let text = self.keys.texts.iter().find(|(other, _)| other == number);
        let name = self.keys.name(*number);
        let mut message = match text.and_then(|(_, text)| schemas.ambiguity(text)) {
            Some(why) => format!("Key {name} was not erased from {topic}: {why}."),
            None => format!(
                "Key {name} matches no schema version of the subject {topic}-key, and no record \
                 with this text is known. Give it as `millrace consume --decode --property \
                 print.key=true` prints it, or give its bytes with --key-hex."
            ),
        };
        let others = BTreeSet::from_iter(misfits.map(|(number, _)| *number));
        if !others.is_empty() {
            message += &format!(" These keys fit no schema either: {}.", self.keys.names(&others));
        }
        if has_plain_topic {
            message += " If the keys are meant for the other topics, add --accept-incomplete.";
        }
        Err(Failure::new(message))
    }

    /// Searches the records that have arrived meanwhile, and orders the erasure up to exactly there.
    pub async fn order(&mut self, orders: &mut Orders<'_>) -> Result<(), Failure> {
        let mut groups: BTreeMap<Vec<Bytes>, Vec<PlannedTopic>> = BTreeMap::new();
        for place in 0..self.topics.len() {
            let needs_search = self.needs_search(&self.topics[place]);
            let Source { search, has_schemas, .. } = &mut self.topics[place];
            let ends = self.cluster.erasure_ends(&search.topic).await?;
            if needs_search {
                let read = Box::pin(search.read(self.cluster, &mut self.judges, Some(&ends))).await;
                read.map_err(|error| cannot_search(&search.topic, &error))?;
                check_shared(self.keys, search)?;
                *has_schemas = self.judges[search.topic.as_str()].has_schemas;
            }
            groups.entry(self.bytes_to_erase(&self.topics[place])).or_default().push(ends);
        }
        for (mut bytes, topics) in groups {
            if bytes.is_empty() {
                // An order that matches nothing still waits for all replicas, and tells mirrors and restores that
                // the keys are gone from this topic.
                bytes.push(Bytes::copy_from_slice(&self.cluster.host().random.uuid().0));
            }
            Box::pin(orders.start(&topics, &bytes, "")).await?;
        }
        Ok(())
    }

    /// The bytes that were found, and those that can only mean the keys. The latter reach the copies that no search
    /// sees, such as records that are set aside, or that only the leader has compacted.
    fn bytes_to_erase(&self, source: &Source) -> Vec<Bytes> {
        let Source { search, has_schemas, .. } = source;
        let mut bytes =
            BTreeSet::from_iter(search.found.keys().chain(self.keys.by_hex.keys()).cloned());
        // Beside a header, any bytes can be the encoding of another key.
        if !search.has_headers || !has_schemas {
            bytes.extend(self.keys.by_text.keys().cloned());
        }
        if !search.has_headers && *has_schemas {
            let judge = &self.judges[search.topic.as_str()];
            bytes.extend(self.keys.texts.iter().flat_map(|(_, text)| judge.encodings(text)));
        }
        Vec::from_iter(bytes)
    }

    /// Writes a tombstone to each partition in which a key was found. It comes after the order's end.
    pub async fn write_tombstones(&self) -> Result<(), Failure> {
        let producer = Producer::new(self.cluster, ProducerOptions::default());
        let mut count = 0;
        for Search { topic, found, .. } in self.topics.iter().map(|source| &source.search) {
            for (key, found) in found {
                let header =
                    found.header.clone().map(|id| ("__key_schema_id".to_owned(), Some(id)));
                for (partition, _) in &found.partitions {
                    let key = Some(key.clone());
                    let headers = Vec::from_iter(header.clone());
                    let record = ProducerRecord {
                        partition: Some(*partition),
                        key,
                        headers,
                        ..Default::default()
                    };
                    producer.send_and_wait(topic, record).await.map_err(|error| {
                        Failure::new(format!(
                            "The erasure continues, but only {count} tombstone(s) were written. \
                             Cannot write the next one to {topic}-{partition}: {error}"
                        ))
                    })?;
                    count += 1;
                }
            }
        }
        let noun = if count == 1 { "tombstone" } else { "tombstones" };
        self.args.output.print(format!("Wrote {count} {noun}."), &json!({"tombstones": count}));
        Ok(())
    }

    /// A sentence for each place that may still have the keys.
    pub async fn gaps(&self) -> Vec<String> {
        let searches = self.topics.iter().map(|source| &source.search);
        let mut gaps =
            Vec::from_iter(searches.flat_map(|search| report::doubts(self.keys, search)));
        let has_unknown_bytes = |source: &&Source| {
            let matcher = self.judges[source.search.topic.as_str()].matcher();
            let has_many_encodings = source.search.has_headers || matcher.has_json_schema();
            !self.keys.prefixes.is_empty() || source.has_schemas && has_many_encodings
        };
        let topics = self.topics.iter().filter(has_unknown_bytes);
        let topics = BTreeSet::from_iter(topics.map(|source| source.search.topic.as_str()));
        if !topics.is_empty() {
            gaps.extend(Box::pin(set_aside_gaps(self.cluster, &topics)).await);
        }
        gaps
    }
}

/// Names the set-aside folders of these topics. Brokers erase the ordered bytes from them, but no client can search
/// them for other bytes. Brokers show the folders only to users who may describe the cluster.
async fn set_aside_gaps(cluster: &ClusterClient, topics: &BTreeSet<&str>) -> Vec<String> {
    let request =
        DescribeClusterRequest { unknown_tagged_fields: question(), ..Default::default() };
    let mut gaps = Vec::new();
    for broker in cluster.node_ids().await.unwrap_or_default() {
        let Ok(response) = cluster.call_node(broker, &request).await else { continue };
        let folders = read_set_aside(&response.unknown_tagged_fields).folders.into_iter();
        gaps
            .extend(folders.filter(|folder| topics.contains(folder.topic.as_str())).map(|folder| {
            format!(
                "broker {broker} has set aside records in {}, which cannot be searched by a prefix \
                 or by decoded keys; `millrace doctor` shows how to read and remove the directory",
                folder.path
            )
        }));
    }
    gaps
}

fn cannot_search(topic: &str, error: &SearchError) -> Failure {
    Failure::new(format!("Nothing was erased. Cannot search {topic}: {}.", error.reason))
}

fn check_shared(keys: &Keys, search: &Search) -> Result<(), Failure> {
    let shared = search.shared.iter().filter_map(|bytes| search.found.get(bytes));
    let numbers = BTreeSet::from_iter(shared.flat_map(|found| found.keys.iter().copied()));
    if numbers.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "Nothing was erased. In {}, the bytes of key {} also represent another key, because the \
         records with these bytes have different schema ids in their headers. To erase both keys, \
         give both, or use --key-hex.",
        search.topic,
        keys.names(&numbers)
    )))
}
