//! `millrace erase`: shows the records of some keys, asks, orders their erasure, and waits for it.
//!
//! No output repeats a key, since it may end in a log. Keys are named by their place among the options, or by their line in a file.

mod judge;
mod keys;
mod letters;
mod mqtt;
mod orders;
mod read;
mod registry;
mod report;
mod search;
mod sources;
mod status;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use millrace_client::ClusterClient;
use millrace_client::admin::pages::{has_user_records, name_of};
use millrace_client::schemas::SchemaCache;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{TopicName, Uuid};
use serde_json::json;

use crate::admin::{self, confirm};
use crate::commands::schemas::is_adopted;
use keys::Keys;
use letters::DeadLetters;
use orders::Orders;
use sources::Sources;

/// How long a new order is waited for, unless `--wait` says it.
const DEFAULT_WAIT_SECONDS: u32 = 60;

/// Remove all records of a key from every replica and from the tier.
#[derive(Args, Debug)]
pub struct EraseArgs {
    /// The topics, as names separated by `|`, or as a regular expression that matches whole names;
    /// may be repeated
    #[arg(long, value_name = "REGEX", required_unless_present_any = ["status", "cancel"])]
    topic: Vec<String>,
    /// A key to erase; may be repeated. If the topic's keys have a schema, write the key as
    /// `consume --decode` prints it
    #[arg(long, allow_hyphen_values = true)]
    key: Vec<String>,
    /// A binary key, in hexadecimal; may be repeated
    #[arg(long, value_name = "HEX", value_parser = from_hex)]
    key_hex: Vec<Bytes>,
    /// A text file with one key on each line, written as for --key; may be repeated
    #[arg(long, value_name = "FILE")]
    key_file: Vec<PathBuf>,
    /// Erase all keys that begin with this text; may be repeated
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, conflicts_with = "no_search")]
    key_prefix: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// After the erasure, write a tombstone wherever the key was, so that consumers drop the key
    /// from their tables. The tombstone contains the key
    #[arg(long)]
    tombstone: bool,
    /// Do not search for the keys first. Without a key index, the search reads each topic once.
    /// Keys with a schema always need the search
    #[arg(long, conflicts_with = "tombstone")]
    no_search: bool,
    /// Succeed even if some records or dead-letter topics could not be checked for the keys
    #[arg(long)]
    accept_incomplete: bool,
    /// Show whether an erasure is complete, or what it is waiting for; without an id, list all
    /// erasures
    #[arg(long, value_name = "ID", conflicts_with_all = ["topic", "key", "key_hex", "key_file", "key_prefix", "yes", "tombstone", "no_search", "accept_incomplete"])]
    #[allow(clippy::option_option, reason = "the option may come without its value")]
    status: Option<Option<Uuid>>,
    /// Cancel an erasure that cannot finish; records that were already removed stay removed
    #[arg(long, value_name = "ID", allow_hyphen_values = true, conflicts_with_all = ["topic", "key", "key_hex", "key_file", "key_prefix", "tombstone", "no_search", "accept_incomplete", "status", "wait"])]
    cancel: Option<Uuid>,
    /// How long to wait for completion [default: 60, with --status 0]
    #[arg(long, value_name = "SECONDS")]
    wait: Option<u32>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace erase`.
pub async fn run(args: EraseArgs) -> Result<(), Failure> {
    let output = args.output;
    let seconds = |default| Duration::from_secs(args.wait.unwrap_or(default).into());
    if let Some(id) = args.cancel {
        return cancel(&args, id).await;
    }
    if let Some(id) = args.status {
        let cluster = args.bootstrap.cluster("erase")?;
        return match id {
            Some(id) => status::show(&cluster, id, seconds(0), output).await.map(drop),
            None => status::list(&cluster, output).await,
        };
    }
    let keys = Keys::of(&args)?;
    let cluster = args.bootstrap.cluster("erase")?;
    let mut topics = BTreeSet::new();
    for pattern in &args.topic {
        topics.extend(matching_topics(&cluster, pattern).await?);
    }
    if keys.count() == 0 {
        output.note("The key file has no keys, so there is nothing to erase.");
        return Ok(());
    }
    let topics = Vec::from_iter(topics);
    Box::pin(erase(&cluster, &args, &topics, &keys, seconds(DEFAULT_WAIT_SECONDS))).await
}

async fn erase(
    cluster: &ClusterClient,
    args: &EraseArgs,
    topics: &[String],
    keys: &Keys,
    wait: Duration,
) -> Result<(), Failure> {
    let output = args.output;
    let schemas = match topics.first().filter(|_| keys.has_text()) {
        Some(topic) => Box::pin(registry::schemas(cluster, topic)).await?,
        None => SchemaCache::default(),
    };
    let mut sources = Box::pin(Sources::search(cluster, &schemas, args, topics, keys)).await?;
    let mut letters = Box::pin(DeadLetters::of(cluster, topics)).await?;
    Box::pin(letters.search(&mut sources.judges)).await;
    report::print(keys, &sources, &letters, output);
    let mut matched = sources.matched_keys();
    matched.extend(letters.matched_keys());
    if matched.is_empty() {
        sources.check_fit(&matched)?;
    }
    if !args.yes {
        confirm("Erase the keys from all replicas? This cannot be undone.", "Nothing was erased")?;
    }
    let mut orders = Orders::new(cluster, wait, output);
    Box::pin(sources.order(&mut orders)).await?;
    Box::pin(letters.order(&mut sources.judges, &mut orders)).await;
    if args.tombstone {
        Box::pin(sources.write_tombstones()).await?;
    }
    let first = orders.wait().await;
    // No further dead letter can copy the records now.
    Box::pin(letters.search(&mut sources.judges)).await;
    Box::pin(letters.order(&mut sources.judges, &mut orders)).await;
    let second = orders.wait().await;
    let mut gaps = Box::pin(sources.gaps()).await;
    gaps.extend(letters.conclude(keys, output));
    report::conclude(&gaps, args.accept_incomplete, output);
    first.and(second)?;
    matched.extend(sources.matched_keys());
    sources.check_fit(&matched)?;
    let is_known = sources.has_searched_all() || !wait.is_zero();
    if matched.is_empty() && orders.removed() == 0 && is_known {
        output.note("Nothing matched. If the keys are binary, or have schemas of another registry, use --key-hex.");
    }
    Ok(())
}

async fn cancel(args: &EraseArgs, id: Uuid) -> Result<(), Failure> {
    let cluster = args.bootstrap.cluster("erase")?;
    if !args.yes {
        let question = format!("Cancel erasure {id}? {}", status::AFTER_CANCELLING);
        confirm(&question, "Nothing was changed")?;
    }
    cluster.cancel_erasure(id).await?;
    let text = format!("Cancelled erasure {id}. {}", status::AFTER_CANCELLING);
    args.output.print(text, &json!({"cancelled": id.to_string()}));
    Ok(())
}

fn from_hex(text: &str) -> Result<Bytes, String> {
    Ok(admin::from_hex(text).ok_or("give two hexadecimal digits for each byte")?.into())
}

/// The names in a pattern that is only a list of names.
fn listed_names(pattern: &str) -> Option<Vec<&str>> {
    let list = pattern.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(pattern);
    let names = Vec::from_iter(list.split(['|', ',']).map(str::trim));
    names.iter().all(|name| TopicName::new(name).is_ok()).then_some(names)
}

/// The topics that match, without internal ones. In a list of names, a dot matches only itself, and each
/// name must match.
async fn matching_topics(cluster: &ClusterClient, pattern: &str) -> Result<Vec<String>, Failure> {
    let listed = listed_names(pattern);
    let filter = match listed {
        Some(_) => TopicFilter::new(&pattern.replace('.', "\\."))?,
        None => TopicFilter::new(pattern)?,
    };
    let mut names: Vec<String> = Vec::new();
    let mut internal = None;
    let mut pages = cluster.topic_pages(filter.prefix());
    while let Some(page) = pages.next_page().await? {
        for topic in page.iter().filter(|topic| filter.matches(name_of(topic))) {
            let name = name_of(topic).to_owned();
            let is_registry = name == SCHEMAS && is_adopted(cluster).await.unwrap_or(false);
            let is_closed = is_registry || !has_user_records(&name, topic.is_internal);
            if is_closed { internal = Some(name) } else { names.push(name) }
        }
    }
    match internal {
        _ if !names.is_empty() => {
            let is_left = |name: &&str| names.iter().all(|found| found.as_str() != *name);
            match listed.into_iter().flatten().find(is_left) {
                Some(name) => Err(Failure::new(format!(
                    "Nothing was erased: the topic {name} is unknown, internal, or hidden from you; \
                     `millrace topics list` shows the topics."
                ))),
                None => Ok(mqtt::with_retained_copies(cluster, names).await?),
            }
        }
        Some(name) => {
            Err(Failure::new(format!("Keys cannot be erased from the internal topic {name}.")))
        }
        None => Err(Failure::new(format!(
            "No topic matches {pattern}; `millrace topics list` shows them."
        ))),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_key_in_hexadecimal_has_two_digits_for_each_byte() {
        assert_eq!(super::from_hex("00fF1a").unwrap(), [0, 255, 26].as_slice());
        for bad in ["0", "0g", "+1", "ä"] {
            assert!(super::from_hex(bad).is_err(), "{bad}");
        }
    }
}
