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
    /// For each of `bytes`, the records in which they stand for the key.
    scopes: Vec<Scope>,
}

/// The same bytes can be two keys. Avro writes the number 25 as the text `2`, if the schema's id is in a header.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    AllRecords,
    /// An encoding without the id of its schema.
    WithSchemaHeader,
    /// The text of an option, in a topic whose keys have a schema.
    WithoutSchemaHeader,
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
        let scopes = vec![Scope::AllRecords; given.len()];
        let mut keys = Keys { bytes: given.to_vec(), options, scopes };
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
            keys.scopes[option] = Scope::WithoutSchemaHeader;
            for key in schemas.encode(text) {
                fitting.insert(option);
                keys.scopes.push(if key.needs_header {
                    Scope::WithSchemaHeader
                } else {
                    Scope::AllRecords
                });
                keys.bytes.push(key.bytes);
                keys.options.push(option);
            }
            // For a single topic, the failure of the command says that no version fits.
            if topics.len() > 1 || fitting.contains(&option) {
                warn_of_misfit(topic, option, &schemas.misfit_versions(text));
            }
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
            "WARN: key #{} does not match these schema versions of {topic}-key, so it matches no \
             record that was written with them: {versions}.",
            option + 1
        );
    }
}

impl Keys {
    /// Keeps the bytes that stand for a key of the options, by the records that the search has found. An erasure removes
    /// every record with these bytes, whatever its headers are.
    ///
    /// # Errors
    /// If some records with the same bytes have the key, and others have another key.
    pub fn drop_other_keys(&mut self, findings: &mut Findings<'_>) -> Result<(), Failure> {
        let mut scopes: BTreeMap<&Bytes, BTreeSet<Scope>> = BTreeMap::new();
        for (bytes, scope) in self.bytes.iter().zip(&self.scopes) {
            scopes.entry(bytes).or_default().insert(*scope);
        }
        let mut dropped = BTreeSet::new();
        for (bytes, scopes) in scopes.into_iter().filter(|(_, scopes)| scopes.len() == 1) {
            let mut found =
                findings.iter().filter(|((_, place, _), _)| self.bytes[*place] == bytes);
            let all: u64 = found.clone().map(|(_, found)| found.records).sum();
            let with_header: u64 = found.clone().map(|(_, found)| found.with_schema_header).sum();
            let (own, is_kept) = match scopes.first() {
                Some(Scope::WithSchemaHeader) => (with_header, with_header > 0),
                Some(Scope::WithoutSchemaHeader) => (all - with_header, with_header == 0),
                _ => (all, true),
            };
            if let Some(((topic, place, _), _)) = found.next_back().filter(|_| 0 < own && own < all)
            {
                return Err(Failure::new(format!(
                    "Nothing was erased. In {topic}, the bytes of key #{} also represent another \
                     key, because only some records with these bytes have a schema id in a header. \
                     To erase both, use --key-hex.",
                    self.options[*place] + 1
                )));
            }
            dropped.extend((!is_kept).then(|| bytes.clone()));
        }
        let kept =
            Vec::from_iter((0..self.bytes.len()).filter(|at| !dropped.contains(&self.bytes[*at])));
        let renumber = |((topic, place, partition), found)| {
            Some(((topic, kept.binary_search(&place).ok()?, partition), found))
        };
        *findings = std::mem::take(findings).into_iter().filter_map(renumber).collect();
        *self = Keys {
            bytes: kept.iter().map(|at| self.bytes[*at].clone()).collect(),
            options: kept.iter().map(|at| self.options[*at]).collect(),
            scopes: kept.iter().map(|at| self.scopes[*at]).collect(),
        };
        Ok(())
    }
}

/// The failure for keys that fit no schema, and of which no record was found.
pub fn misfit_failure(misfits: &BTreeMap<usize, String>) -> Option<Failure> {
    let (option, topic) = misfits.first_key_value()?;
    Some(Failure::new(format!(
        "Key #{} matches no schema version of the subject {topic}-key, and no record with this \
         text is known. Give it as `millrace consume --decode --property print.key=true` prints \
         it, or give its bytes with --key-hex.",
        option + 1
    )))
}
