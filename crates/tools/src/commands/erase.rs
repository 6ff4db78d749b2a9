//! `millrace erase`: shows the records of some keys, asks, orders their erasure, and waits for it.
//!
//! No output repeats a key, since it may end in a log. Keys are named by their place among the options.

mod letters;
mod search;
mod status;
mod unstable;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use millrace_client::admin::erasures::ErasurePlan;
use millrace_client::admin::pages::name_of;
use millrace_client::{ClusterClient, Producer, ProducerOptions, ProducerRecord};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_model::limits::{MAX_ERASURE_KEYS, MAX_ERASURE_TOPICS};
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{TopicName, Uuid, set_of};
use serde_json::json;

use crate::admin::{self, confirm};
use crate::commands::schemas::is_adopted;
use letters::DeadLetters;
use search::{Findings, KeyRecords};
use unstable::StableOffsets;

/// How long a new order is waited for, unless `--wait` says it.
const DEFAULT_WAIT_SECONDS: u32 = 60;

/// Remove all records of a key from every replica and from the tier.
#[derive(Args, Debug)]
pub struct EraseArgs {
    /// The topics, as names between `|`, or else as a regular expression over whole names; may be repeated
    #[arg(long, value_name = "REGEX", required_unless_present_any = ["status", "cancel"])]
    topic: Vec<String>,
    /// A key to erase; may be repeated
    #[arg(long, allow_hyphen_values = true)]
    key: Vec<String>,
    /// A key that is no text, in hexadecimal digits; may be repeated
    #[arg(long, value_name = "HEX", value_parser = from_hex)]
    key_hex: Vec<Bytes>,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Then write a tombstone wherever the key was, so that consumers' tables drop it; it holds the key
    #[arg(long)]
    tombstone: bool,
    /// Do not look for the keys first; without a key index that reads each topic once
    #[arg(long, conflicts_with = "tombstone")]
    no_search: bool,
    /// Show whether an erasure is complete, or what it waits for; without an id, list all
    #[arg(long, value_name = "ID", conflicts_with_all = ["topic", "key", "key_hex", "yes", "tombstone", "no_search"])]
    #[allow(clippy::option_option, reason = "the option may come without its value")]
    status: Option<Option<Uuid>>,
    /// End an erasure that cannot finish; what it has removed stays removed
    #[arg(long, value_name = "ID", allow_hyphen_values = true, conflicts_with_all = ["topic", "key", "key_hex", "tombstone", "no_search", "status", "wait"])]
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
    let texts = args.key.iter().map(|key| Bytes::from(key.clone()));
    let keys = Vec::from_iter(texts.chain(args.key_hex.iter().cloned()));
    if args.status.is_none() && keys.is_empty() {
        return Err(Failure::missing("key"));
    }
    // An unset variable of a script would erase all records of producers that send empty keys.
    if let Some(place) = keys.iter().position(Bytes::is_empty) {
        return Err(Failure::new(format!("Key #{} is empty; give the key to erase.", place + 1)));
    }
    let cluster = args.bootstrap.cluster("erase")?;
    match args.status {
        Some(Some(id)) => return status::show(&cluster, id, seconds(0), output).await,
        Some(None) => return status::list(&cluster, output).await,
        None => {}
    }
    let mut topics = BTreeSet::new();
    for pattern in &args.topic {
        topics.extend(matching_topics(&cluster, pattern).await?);
    }
    let topics = Vec::from_iter(topics);
    if topics.len() > MAX_ERASURE_TOPICS || topics.len() * keys.len() > MAX_ERASURE_KEYS {
        return Err(Failure::new(format!(
            "One erasure takes {MAX_ERASURE_TOPICS} topics, and {MAX_ERASURE_KEYS} keys times topics; \
             this one has {} topics and {} keys. Split it.",
            topics.len(),
            keys.len()
        )));
    }
    Box::pin(erase(&cluster, &args, &topics, &keys, seconds(DEFAULT_WAIT_SECONDS))).await
}

async fn erase(
    cluster: &ClusterClient,
    args: &EraseArgs,
    topics: &[String],
    keys: &[Bytes],
    wait: Duration,
) -> Result<(), Failure> {
    let output = args.output;
    let stable = Box::pin(StableOffsets::read(cluster, topics)).await?;
    let mut letters = Box::pin(DeadLetters::of(cluster, topics, keys)).await?;
    let mut findings = Findings::new();
    if !args.no_search {
        findings = Box::pin(search::find(cluster, topics, keys, args.tombstone)).await?;
        print_findings(topics, &findings, output);
    }
    Box::pin(letters.search()).await;
    letters.print(output);
    if !args.yes {
        confirm("Erase the keys from all replicas? This cannot be undone.", "Nothing was erased")?;
    }
    let plan = cluster.plan_erasure(topics, keys).await?;
    let mut holders = set_of(findings.into_keys());
    if args.tombstone {
        holders.extend(stable.keys_behind(cluster, &plan, keys).await?);
    }
    order(cluster, &plan, "", output).await?;
    Box::pin(letters.order(output)).await;
    if args.tombstone {
        write_tombstones(cluster, keys, &holders, output).await?;
    }
    let outcome = wait_for(cluster, plan.id, wait, output).await;
    // No further dead letter can copy the records now.
    Box::pin(letters.search()).await;
    Box::pin(letters.order(output)).await;
    Box::pin(letters.finish(wait, output)).await.and(outcome)
}

/// Gives an order, and prints its id and its `purpose`.
async fn order(
    cluster: &ClusterClient,
    plan: &ErasurePlan,
    purpose: &str,
    output: Output,
) -> Result<(), Failure> {
    let id = plan.id;
    cluster.order_erasure(plan).await.map_err(|error| match error.is_temporary() {
        true => {
            Failure::new(format!("{error}; `millrace erase --status {id}` says if it is ordered"))
        }
        false => error.into(),
    })?;
    output.print(format!("Ordered erasure {id}{purpose}."), &json!({"ordered": id.to_string()}));
    Ok(())
}

async fn wait_for(
    cluster: &ClusterClient,
    id: Uuid,
    wait: Duration,
    output: Output,
) -> Result<(), Failure> {
    if wait.is_zero() { Ok(()) } else { status::show(cluster, id, wait, output).await }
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
            if topic.is_internal || is_registry { internal = Some(name) } else { names.push(name) }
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
                None => Ok(names),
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

fn print_findings(topics: &[String], findings: &Findings<'_>, output: Output) {
    let mut table = Table::new(&["TOPIC", "KEY", "PARTITION", "RECORDS", "OFFSETS"]);
    for ((topic, place, partition), KeyRecords { records, first, last }) in findings {
        let key = place + 1;
        table.row([
            (*topic).to_owned(),
            format!("#{key}"),
            partition.to_string(),
            records.to_string(),
            format!("{first}..{last}"),
        ]);
        output.json(&json!({
            "topic": topic, "key": key, "partition": partition, "records": records,
            "first": first.get(), "last": last.get(),
        }));
    }
    if !findings.is_empty() {
        table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
    }
    let total: u64 = findings.values().map(|found| found.records).sum();
    let noun = if total == 1 { "record" } else { "records" };
    output.line(format!(
        "Found {total} {noun} in {}. Those of open and aborted transactions are erased too.",
        topics.join(", ")
    ));
}

/// Writes a tombstone to each partition in which a key was found. It lies behind the order's end.
async fn write_tombstones(
    cluster: &ClusterClient,
    keys: &[Bytes],
    holders: &BTreeSet<(&str, usize, i32)>,
    output: Output,
) -> Result<(), Failure> {
    let producer = Producer::new(cluster, ProducerOptions::default());
    for (topic, place, partition) in holders {
        let key = Some(keys[*place].clone());
        let record = ProducerRecord { partition: Some(*partition), key, ..Default::default() };
        producer.send_and_wait(topic, record).await.map_err(|error| {
            Failure::new(format!(
                "The erasure goes on, but {topic}-{partition} and the later rows got no tombstone: {error}"
            ))
        })?;
    }
    let count = holders.len();
    let noun = if count == 1 { "tombstone" } else { "tombstones" };
    output.print(format!("Wrote {count} {noun}."), &json!({"tombstones": count}));
    Ok(())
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
