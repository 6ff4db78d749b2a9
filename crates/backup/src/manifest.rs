//! The description of one snapshot: a line of JSON with the format and a checksum, and a line of
//! JSON with the content. The names of the fields are part of the format.

mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_client::admin::acls::PatternType;
use millrace_client::admin::policies::Rules;
use millrace_model::ResourceKind;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::erasures::Erasures;
use crate::limits::{MAX_NOTED_GAPS, MAX_OFFSET};
use crate::selection::StateKind;

/// Rises with each change that an older version would restore wrongly.
const FORMAT: u64 = 2;

/// The format of snapshots without share groups up to release 0.5.0. It has the same fields.
const OLDEST_FORMAT: u64 = 1;

/// Values of settings by name.
pub type Settings = BTreeMap<String, String>;

/// The inherited settings that delete records: each value, and the broker's setting behind it.
pub type Inherited = BTreeMap<String, (String, String)>;

/// Everything that a restore needs, but for the batches.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    pub cluster_id: String,
    /// Earlier versions did not write this field.
    #[serde(default, skip_serializing_if = "LastingIds::is_empty")]
    pub lasting_ids: LastingIds,
    /// When the backup began, in milliseconds since 1970.
    pub began_ms: i64,
    #[serde(deserialize_with = "sharing::read_topics")]
    pub topics: BTreeMap<String, Topic>,
    pub groups: BTreeMap<String, Vec<Position>>,
    /// Settings by the kind and the name of their resource.
    pub settings: BTreeMap<String, BTreeMap<String, Settings>>,
    pub quotas: Vec<Quota>,
    pub acls: Vec<Acl>,
    /// The rules of each topic policy. Earlier versions did not write this field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub policies: BTreeMap<String, Rules>,
    /// What the cluster had and the snapshot lacks, in words.
    pub not_saved: Vec<String>,
    /// What older snapshots have and this one lacks. Earlier versions did not write this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub losses: Option<Vec<Loss>>,
    /// The latest erasures of topics that the snapshot lacks and an older one may have. Earlier versions did not
    /// write this field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub other_erasures: Erasures,
}

/// Random ids of a cluster that remain when all its ordinary topics are deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LastingIds {
    /// The directory ids of the voters.
    pub directories: BTreeSet<String>,
    /// The topic id of `__consumer_offsets`.
    pub offsets_topic: Option<String>,
}

/// What one snapshot was the last to have.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Loss {
    /// The fuller snapshot.
    pub snapshot: u32,
    /// When the first backup without the lost state began, in milliseconds since 1970.
    pub since_ms: i64,
    /// Whether only the operator can end this loss: more than half of the topics went at once, or
    /// the backup's options left something out.
    pub is_lasting: bool,
    pub topics: BTreeMap<String, LostTopic>,
    /// The kinds of state of which the next snapshot had nothing.
    pub parts: BTreeSet<StateKind>,
}

/// A topic as the fuller snapshot has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LostTopic {
    pub id: String,
    /// The end of each partition.
    pub ends: Vec<i64>,
    /// A log lost saved records. Other records at their offsets do not bring them back.
    pub is_truncated: bool,
}

/// One topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Topic {
    pub id: String,
    pub replication_factor: i16,
    /// The topic's own settings.
    pub settings: Settings,
    /// Most topics inherit the same, and share it in memory.
    #[serde(with = "sharing")]
    pub inherited: Arc<Inherited>,
    pub partitions: Vec<Partition>,
    /// The topic's latest erasure when the backup began. Earlier versions did not write this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<String>,
}

/// One partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Partition {
    /// The log start offset. The first file may begin earlier.
    pub start: i64,
    /// The offset behind the last batch.
    pub end: i64,
    /// The leader epoch and the checksum of the last batch.
    pub last_batch: Option<(i32, u32)>,
    /// The producer epoch and the first offset of each transaction without a marker, by producer id.
    pub open_transactions: BTreeMap<i64, (i16, i64)>,
    pub files: Vec<DataFile>,
    /// In a topic without compaction, the first offsets of the first gaps between its batches.
    /// Earlier versions did not write this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<i64>,
}

impl Partition {
    /// Whether `newer` has a gap where this copy of the same log has records.
    pub fn fills_a_gap_of(&self, newer: &Partition) -> bool {
        let known_end = self.gaps.get(MAX_NOTED_GAPS - 1).copied().unwrap_or(self.end);
        let is_filled =
            |gap: &i64| (self.start..known_end).contains(gap) && !self.gaps.contains(gap);
        newer.gaps.iter().any(is_filled)
    }
}

/// Whole batches of one partition, as its leader sent them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DataFile {
    pub key: String,
    /// The offset behind the last batch.
    pub end: i64,
    /// The smallest of the batches' largest timestamps.
    pub oldest_ms: Option<i64>,
    pub bytes: u32,
    pub crc32c: u32,
    /// When a backup last wrote or read the file. Earlier versions did not write this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen: Option<Seen>,
}

/// The last time that a backup wrote or read a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Seen {
    /// When the backup that last wrote or read the file began, in milliseconds since 1970.
    pub at_ms: i64,
    /// The file's stamp in the listing of the backup that last wrote or read it.
    pub stamp: Option<String>,
}

/// A committed offset, or the start offset of a share group. Its leader epoch would mean nothing in
/// another cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct Position {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub metadata: Option<String>,
    /// Whether the position's group is a share group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

/// The quotas of one entity.
#[derive(Debug, Serialize, Deserialize)]
pub struct Quota {
    pub entity: BTreeMap<String, Option<String>>,
    pub values: BTreeMap<String, f64>,
}

/// One rule, with the codes of Kafka's protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Acl {
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

impl LastingIds {
    /// Whether the cluster reported no such id.
    pub fn is_empty(&self) -> bool {
        *self == LastingIds::default()
    }
}

impl Acl {
    /// Whether the rule applies to the topic with this name.
    pub fn covers_topic(&self, name: &str) -> bool {
        self.resource_type == ResourceKind::Topic.code()
            && if self.pattern_type == PatternType::Prefixed as i8 {
                name.starts_with(&self.resource_name)
            } else {
                self.resource_name == name || self.resource_name == "*"
            }
    }
}

impl Manifest {
    /// The content of the file.
    pub fn encode(&self) -> Bytes {
        let mut text = serde_json::to_string(self).expect("all keys are texts or numbers") + "\n";
        let head = json!({ "format": FORMAT, "crc32c": crc32c::crc32c(text.as_bytes()) });
        // A second copy would take half a gigabyte for a million topics.
        text.insert_str(0, &format!("{head}\n"));
        text.into()
    }

    /// Whether a file is of a later version, and not just damaged.
    pub fn is_newer(bytes: &[u8]) -> bool {
        split(bytes).0["format"].as_u64().is_some_and(|format| format > FORMAT)
    }

    /// Reads a file. The error continues a sentence that begins with the file's name.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, String> {
        let (head, body) = split(bytes);
        match head["format"].as_u64() {
            Some(OLDEST_FORMAT..=FORMAT) => {}
            Some(other) => return Err(format!("has format {other} and needs a newer Millrace")),
            None => return Err("is damaged: its first line names no format".to_owned()),
        }
        if head["crc32c"] != crc32c::crc32c(body) {
            return Err("is damaged: its checksum is wrong".to_owned());
        }
        let manifest: Manifest =
            serde_json::from_slice(body).map_err(|error| format!("is damaged: {error}"))?;
        manifest.validate()?;
        Ok(manifest)
    }

    /// Checks that the offsets of each partition rise and are in range.
    pub fn validate(&self) -> Result<(), String> {
        for (topic, index, saved) in self.partitions() {
            let ends = saved.files.iter().map(|file| file.end);
            if ![0, saved.start].into_iter().chain(ends).chain([saved.end, MAX_OFFSET]).is_sorted()
            {
                return Err(format!("has offsets out of range for {topic}-{index}"));
            }
        }
        Ok(())
    }

    /// Each partition with its topic and number.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32, &Partition)> {
        self.topics.iter().flat_map(|(name, topic)| {
            topic.partitions.iter().zip(0..).map(move |(saved, index)| (&**name, index, saved))
        })
    }

    /// The files of all partitions.
    pub fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.topics.values().flat_map(Topic::files)
    }

    /// The files of all partitions, to be changed.
    pub fn files_mut(&mut self) -> impl Iterator<Item = &mut DataFile> {
        let partitions = self.topics.values_mut().flat_map(|topic| &mut topic.partitions);
        partitions.flat_map(|saved| &mut saved.files)
    }

    /// Whether the snapshot has any state of this kind.
    pub fn has(&self, part: StateKind) -> bool {
        match part {
            StateKind::Groups => !self.groups.is_empty(),
            StateKind::Settings => {
                self.settings.values().flat_map(BTreeMap::values).any(|own| !own.is_empty())
            }
            StateKind::Quotas => !self.quotas.is_empty(),
            StateKind::Acls => !self.acls.is_empty(),
            StateKind::Policies => !self.policies.is_empty(),
        }
    }

    /// The latest erasure of each topic when the backup began.
    pub fn into_erasures(self) -> Erasures {
        let mut all = self.other_erasures;
        all.extend(
            self.topics.into_iter().filter_map(|(name, topic)| Some((name, topic.erasure?))),
        );
        all
    }

    /// The size of all files.
    pub fn bytes(&self) -> u64 {
        self.files().map(|file| u64::from(file.bytes)).sum()
    }
}

/// The parsed first line of a file, and the rest.
fn split(bytes: &[u8]) -> (Value, &[u8]) {
    let line_end = bytes.iter().position(|byte| *byte == b'\n');
    let (head, body) = bytes.split_at(line_end.map_or(0, |at| at + 1));
    (serde_json::from_slice(head).unwrap_or_default(), body)
}

impl DataFile {
    /// Checks the size in the store. The error continues a sentence that begins with the file's name.
    pub fn check_size(&self, bytes: u64) -> Result<(), String> {
        if bytes == u64::from(self.bytes) {
            return Ok(());
        }
        Err(format!("is damaged: it has {bytes} bytes, not {}", self.bytes))
    }
}

impl Topic {
    /// The own or inherited value of a setting that deletes records.
    pub fn value(&self, name: &str) -> &str {
        let inherited = self.inherited.get(name).map(|(value, _)| value);
        self.settings.get(name).or(inherited).map_or("", String::as_str)
    }

    /// The files of all partitions.
    pub fn files(&self) -> impl Iterator<Item = &DataFile> {
        self.partitions.iter().flat_map(|saved| &saved.files)
    }

    /// Whether compaction changes old batches.
    pub fn is_compacted(&self) -> bool {
        self.value("cleanup.policy").contains("compact")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every later version must read this.
    const FORMAT_1: &str = r#"{"cluster_id":"c","began_ms":5,"topics":{"t":{"id":"i",
        "replication_factor":3,"settings":{"a":"b"},"inherited":{"retention.ms":["1","x=1"]},
        "partitions":[{"start":2,"end":9,"last_batch":[1,7],"open_transactions":{"4":[0,8]},
        "files":[{"key":"k","end":9,"oldest_ms":3,"bytes":70,"crc32c":6}]}]}},
        "groups":{"g":[{"topic":"t","partition":0,"offset":3,"metadata":"m"}]},
        "settings":{"cluster":{"":{"c":"d"}}},"quotas":[{"entity":{"user":null},"values":{"q":1.5}}],
        "acls":[{"resource_type":2,"resource_name":"t","pattern_type":3,"principal":"User:a",
        "host":"*","operation":3,"permission":3}],"not_saved":["s"]}"#;

    fn read(format: u64, body: &str) -> Result<Manifest, String> {
        let sum = crc32c::crc32c(body.as_bytes());
        Manifest::decode(format!("{{\"format\":{format},\"crc32c\":{sum}}}\n{body}").as_bytes())
    }

    #[test]
    fn format_1_is_read_whole_and_a_newer_one_is_refused() {
        let again = Manifest::decode(&read(1, FORMAT_1).unwrap().encode()).unwrap();
        assert_eq!(json!(again), FORMAT_1.parse::<Value>().unwrap());
        assert!(read(3, FORMAT_1).unwrap_err().contains("newer"));
        let crossed = FORMAT_1.replace("\"start\":2", "\"start\":12");
        assert!(read(1, &crossed).unwrap_err().contains("t-0"));
    }

    #[test]
    fn snapshots_with_and_without_share_groups_are_written_in_format_2() {
        let shared = FORMAT_1.replace("\"m\"", "null,\"is_shared\":true");
        for (body, format) in [(FORMAT_1, 1), (&shared, 2)] {
            let written = read(format, body).unwrap().encode();
            assert_eq!(split(&written).0["format"], 2);
            assert_eq!(json!(Manifest::decode(&written).unwrap()), body.parse::<Value>().unwrap());
        }
    }

    #[test]
    fn topics_that_inherit_the_same_share_it() {
        let mut manifest = read(1, FORMAT_1).unwrap();
        manifest.topics.insert("u".to_owned(), manifest.topics["t"].clone());
        manifest.topics.insert("v".to_owned(), Topic::default());
        let topics = Manifest::decode(&manifest.encode()).unwrap().topics;
        assert!(Arc::ptr_eq(&topics["t"].inherited, &topics["u"].inherited));
        assert_eq!(
            [topics["u"].value("retention.ms"), topics["v"].value("retention.ms")],
            ["1", ""]
        );
    }

    #[test]
    fn every_changed_byte_and_every_cut_is_found() {
        let whole = read(1, FORMAT_1).unwrap().encode();
        for at in 0..whole.len() {
            let mut changed = whole.to_vec();
            changed[at] ^= 1;
            assert!(Manifest::decode(&changed).is_err(), "{at}");
            assert!(Manifest::decode(&whole[..at]).is_err(), "{at}");
        }
    }
}
