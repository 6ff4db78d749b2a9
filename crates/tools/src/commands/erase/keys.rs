//! Turns the keys of the options into the bytes that records have. A topic whose keys have a schema has other
//! bytes for the same text, so it gets an order of its own.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_client::ClusterClient;
use millrace_client::schemas::{SchemaCache, Schemas};
use millrace_command_support::failure::Failure;

use super::search::Findings;

/// The bytes to erase from some topics.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keys {
    /// The keys of the options as they are, and then their encodings.
    pub bytes: Vec<Bytes>,
    /// For each of `bytes`, the place of its option.
    pub options: Vec<usize>,
    /// The places in `bytes` of encodings without the id of their schema. A record has that id in a header.
    needs_header: BTreeSet<usize>,
}

/// What the schemas of the topics make of the keys.
pub struct Encoded {
    /// The topics that have the same bytes for the keys.
    pub groups: BTreeMap<Keys, Vec<String>>,
    /// For each option that fits no schema of any topic, a topic that has one.
    pub misfits: BTreeMap<usize, String>,
}

/// Encodes the `texts`, which are the first of the `given` keys.
pub async fn encode(
    cluster: &ClusterClient,
    topics: &[String],
    texts: &[String],
    given: &[Bytes],
) -> Result<Encoded, Failure> {
    let registry = Schemas { client: cluster, cache: &SchemaCache::default(), caller: "" };
    let mut encoded = Encoded { groups: BTreeMap::new(), misfits: BTreeMap::new() };
    let mut fitting = BTreeSet::new();
    for topic in topics {
        let options = Vec::from_iter(0..given.len());
        let mut keys = Keys { bytes: given.to_vec(), options, needs_header: BTreeSet::new() };
        let schemas = match texts {
            [] => Default::default(),
            _ => registry.of_keys(topic).await.map_err(|why| {
                Failure::new(format!(
                    "Nothing was erased, since the schemas of the keys of {topic} are unknown: \
                     {why}. Try again, or give the bytes of the keys with --key-hex."
                ))
            })?,
        };
        for (option, text) in texts.iter().enumerate().filter(|_| !schemas.is_empty()) {
            encoded.misfits.entry(option).or_insert_with(|| topic.clone());
            for key in schemas.encode(text) {
                fitting.insert(option);
                keys.needs_header.extend(key.needs_header.then_some(keys.bytes.len()));
                keys.bytes.push(key.bytes);
                keys.options.push(option);
            }
            warn_of_misfit(topic, option, &schemas.misfit_versions(text));
        }
        encoded.groups.entry(keys).or_default().push(topic.clone());
    }
    encoded.misfits.retain(|option, _| !fitting.contains(option));
    Ok(encoded)
}

/// A field that a later version has added does not fit the earlier ones, whose records would stay unnoticed.
fn warn_of_misfit(topic: &str, option: usize, versions: &[u32]) {
    if !versions.is_empty() {
        let versions = Vec::from_iter(versions.iter().map(u32::to_string)).join(", ");
        eprintln!(
            "WARN: key #{} does not fit these versions of {topic}-key, so it matches no record that \
             was written with them: {versions}.",
            option + 1
        );
    }
}

impl Keys {
    /// Drops each encoding without an id, unless a record with those bytes has its schema in a header. The bytes
    /// could be another key: Avro writes the number 24 as the text `0`. The key of the option takes the place of a
    /// dropped one, so that the places in `findings` stay valid.
    pub fn drop_unproven(&mut self, findings: &mut Findings<'_>) {
        for place in std::mem::take(&mut self.needs_header) {
            if !findings.iter().any(|((_, at, _), found)| *at == place && found.has_schema_header) {
                self.bytes[place] = self.bytes[self.options[place]].clone();
                findings.retain(|(_, at, _), _| *at != place);
            }
        }
    }
}

/// The failure for keys that fit no schema, and of which no record was found.
pub fn misfit_failure(misfits: &BTreeMap<usize, String>) -> Option<Failure> {
    let (option, topic) = misfits.first_key_value()?;
    Some(Failure::new(format!(
        "Key #{} fits no version of the subject {topic}-key, and no record with this text is known. Give it as \
         `millrace consume --decode --property print.key=true` prints it, or give its bytes with --key-hex.",
        option + 1
    )))
}
