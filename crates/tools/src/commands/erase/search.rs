//! Finds the bytes under which one topic stores the keys.
//!
//! An order removes every record with the same bytes. But the same bytes can be two keys: Avro writes the number 25 as
//! the text `2` if the schema's id is in a header, and a dead-letter topic has keys of several topics. So the search
//! also finds the bytes that other records share.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_client::admin::erasures::PlannedTopic;
use millrace_client::schemas::SchemaFailure;
use millrace_client::{ClientError, ClusterClient, ConsumerRecord};
use millrace_model::{ErrorCode, Offset};

use super::judge::{Doubt, Judges, Verdict, schema_header};
use super::read::{self, Offsets, read_topic};

/// The header that names the topic of a dead letter's original. A letter of a letter has it twice.
const SOURCE_HEADER: &str = "__dlq.errors.topic";

/// The most different keys that a search keeps in memory.
const MAX_FOUND_KEYS: usize = 2_000_000;

/// The search in one topic. It can go on when the topic has grown.
#[derive(Default)]
pub struct Search {
    pub topic: String,
    /// Whether each record is judged by the topic that it was copied from.
    has_dead_letters: bool,
    read_to: Offsets,
    /// The matching records, by the bytes of their keys.
    pub found: BTreeMap<Bytes, Found>,
    /// The bytes in `found` that other records have too.
    pub shared: BTreeSet<Bytes>,
    /// The number of records with each doubt, and the partition and offset of the first one.
    pub doubts: BTreeMap<Doubt, (u64, i32, Offset)>,
    /// Whether a record names the schema of its key in a header.
    pub has_headers: bool,
    /// The source topic and the schema header of the first record. Beside the key, they alone decide a verdict.
    first_context: Option<(Option<String>, Option<Bytes>)>,
    has_other_context: bool,
    /// Whether `found` has bytes for which the earlier records have not been checked.
    has_new_keys: bool,
    is_overfull: bool,
}

/// The matching records with the same bytes as their key.
#[derive(Default)]
pub struct Found {
    /// The numbers of the given keys that they match.
    pub keys: Vec<usize>,
    pub partitions: Vec<(i32, Records)>,
    /// The header that names the schema of the key.
    pub header: Option<Bytes>,
}

/// Some records of one partition.
#[derive(Clone, Copy)]
pub struct Records {
    pub count: u64,
    pub first: Offset,
    pub last: Offset,
}

/// Why a topic could not be searched.
pub struct SearchError {
    pub reason: String,
    /// The user lacks the Read permission.
    pub is_denied: bool,
}

impl From<ClientError> for SearchError {
    fn from(error: ClientError) -> SearchError {
        let is_denied = error.code() == Some(ErrorCode::TopicAuthorizationFailed);
        let reason = if is_denied {
            "that needs the Read permission on the topic".to_owned()
        } else {
            error.to_string()
        };
        SearchError { reason, is_denied }
    }
}

impl From<SchemaFailure> for SearchError {
    fn from(error: SchemaFailure) -> SearchError {
        SearchError { reason: format!("cannot get the schema of a key: {error}"), is_denied: false }
    }
}

impl Records {
    pub fn add(&mut self, other: Records) {
        self.count += other.count;
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
    }
}

impl Search {
    pub fn new(topic: &str, has_dead_letters: bool) -> Search {
        Search { topic: topic.to_owned(), has_dead_letters, ..Search::default() }
    }

    /// Has the brokers search the committed records for these bytes, so that only the later ones are left to read.
    pub async fn look_up(
        &mut self,
        cluster: &ClusterClient,
        judges: &mut Judges<'_>,
        keys: &BTreeSet<Bytes>,
    ) -> Result<(), SearchError> {
        let topic = self.topic.clone();
        let stable = read::ends(cluster, &topic, true).await?;
        let mut note = |record: &ConsumerRecord| {
            if stable.get(&record.partition).is_some_and(|end| record.offset < *end) {
                self.note(record, judges);
            }
        };
        for key in keys {
            Box::pin(read::look_up(cluster, &topic, key, &mut note)).await?;
        }
        self.read_to = stable;
        Ok(())
    }

    /// Reads the records that are left, up to the ends of an `order`, or else to the high watermarks.
    pub async fn read(
        &mut self,
        cluster: &ClusterClient,
        judges: &mut Judges<'_>,
        order: Option<&PlannedTopic>,
    ) -> Result<(), SearchError> {
        let topic = self.topic.clone();
        let ends = match order {
            Some(order) => (0..).zip(order.ends.iter().map(|(_, end)| *end)).collect(),
            None => read::ends(cluster, &topic, false).await?,
        };
        loop {
            let mut read_to = self.read_to.clone();
            let mut note = |record: &ConsumerRecord| self.note(record, judges);
            let read = Box::pin(read_topic(cluster, &topic, &mut read_to, &ends, &mut note)).await;
            self.read_to = read_to;
            read?;
            let mut has_learned = false;
            for judge in judges.values_mut() {
                has_learned |= Box::pin(judge.learn(cluster)).await?;
            }
            if !has_learned {
                break;
            }
            *self = Search::new(&topic, self.has_dead_letters);
        }
        if self.is_overfull {
            let reason = format!("over {MAX_FOUND_KEYS} different keys match; use longer prefixes");
            return Err(SearchError { reason, is_denied: false });
        }
        if self.has_new_keys && self.has_other_context {
            Box::pin(self.find_shared(cluster, judges)).await?;
        }
        self.has_new_keys = false;
        Ok(())
    }

    /// The numbers of the given keys that a record has.
    pub fn matched_keys(&self) -> impl Iterator<Item = usize> {
        self.found.values().flat_map(|found| found.keys.iter().copied())
    }

    /// Reads the topic again, for the other records with bytes that were found after them.
    async fn find_shared(
        &mut self,
        cluster: &ClusterClient,
        judges: &mut Judges<'_>,
    ) -> Result<(), ClientError> {
        let topic = self.topic.clone();
        let ends = self.read_to.clone();
        let mut note = |record: &ConsumerRecord| {
            if let Some((key, _)) =
                record.key.as_ref().and_then(|key| self.found.get_key_value(key))
                && !matches!(self.verdict(record, judges).0, Verdict::Match(_))
            {
                self.shared.insert(key.clone());
            }
        };
        read_topic(cluster, &topic, &mut Offsets::new(), &ends, &mut note).await
    }

    /// The verdict on a record, and the erased topic that it belongs to.
    fn verdict<'a>(
        &self,
        record: &ConsumerRecord,
        judges: &mut Judges<'a>,
    ) -> (Verdict, Option<&'a str>) {
        let erased = |name: &str| judges.get_key_value(name).map(|(name, _)| *name);
        let source = if self.has_dead_letters {
            let named = record.headers.iter().filter(|(name, _)| name == SOURCE_HEADER);
            named.filter_map(|(_, topic)| str::from_utf8(topic.as_deref()?).ok()).find_map(erased)
        } else {
            erased(&self.topic)
        };
        let judge = source.and_then(|source| judges.get_mut(source));
        (judge.map_or(Verdict::Other, |judge| judge.verdict(record)), source)
    }

    fn note(&mut self, record: &ConsumerRecord, judges: &mut Judges<'_>) {
        let Some(key) = record.key.as_deref() else { return };
        let (verdict, source) = self.verdict(record, judges);
        let header = schema_header(record);
        self.has_headers |= header.is_some();
        let (first_source, first_header) = (self.first_context)
            .get_or_insert_with(|| (source.map(str::to_owned), header.cloned()));
        self.has_other_context |=
            (first_source.as_deref(), first_header.as_ref()) != (source, header);
        match verdict {
            Verdict::Match(keys) => return self.note_match(record, key, keys),
            Verdict::Other => {}
            Verdict::Unclear(doubt) => {
                self.doubts.entry(doubt).or_insert((0, record.partition, record.offset)).0 += 1;
            }
        }
        if let Some((key, _)) = self.found.get_key_value(key) {
            self.shared.insert(key.clone());
        }
    }

    fn note_match(&mut self, record: &ConsumerRecord, key: &[u8], keys: Vec<usize>) {
        if !self.found.contains_key(key) {
            self.is_overfull |= self.found.len() >= MAX_FOUND_KEYS;
            if self.is_overfull {
                return;
            }
            // The bytes of the record would keep the whole response in memory.
            let header = schema_header(record).map(|header| Bytes::copy_from_slice(header));
            self.found.insert(Bytes::copy_from_slice(key), Found { header, ..Found::default() });
            self.has_new_keys = true;
        }
        let Some(found) = self.found.get_mut(key) else { return };
        for number in keys {
            if !found.keys.contains(&number) {
                found.keys.push(number);
            }
        }
        let one = Records { count: 1, first: record.offset, last: record.offset };
        match found.partitions.iter_mut().rfind(|(index, _)| *index == record.partition) {
            Some((_, records)) => records.add(one),
            None => found.partitions.push((record.partition, one)),
        }
    }
}
