//! `millrace erase`: shows the records of some keys, asks, orders their erasure, and waits for it.
//!
//! No output repeats a key, since it may end in a log. Keys are named by their place among the options.

mod keys;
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
use keys::{Encoded, Keys};
use letters::DeadLetters;
use search::{Findings, KeyRecords};
use unstable::StableOffsets;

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
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// After the erasure, write a tombstone wherever the key was, so that consumers drop the key
    /// from their tables. The tombstone contains the key
    #[arg(long)]
    tombstone: bool,
    /// Do not search for the keys first. Without a key index, the search reads each topic once
    #[arg(long, conflicts_with = "tombstone")]
    no_search: bool,
    /// Show whether an erasure is complete, or what it is waiting for; without an id, list all
    /// erasures
    #[arg(long, value_name = "ID", conflicts_with_all = ["topic", "key", "key_hex", "yes", "tombstone", "no_search"])]
    #[allow(clippy::option_option, reason = "the option may come without its value")]
    status: Option<Option<Uuid>>,
    /// Cancel an erasure that cannot finish; records that were already removed stay removed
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
        Some(Some(id)) => return status::show(&cluster, id, seconds(0), output).await.map(drop),
        Some(None) => return status::list(&cluster, output).await,
        None => {}
    }
    let mut topics = BTreeSet::new();
    for pattern in &args.topic {
        topics.extend(matching_topics(&cluster, pattern).await?);
    }
    let topics = Vec::from_iter(topics);
    check_size(topics.len(), keys.len())?;
    let encoded = Box::pin(keys::encode(&cluster, &topics, &args.key, &keys)).await?;
    for (keys, topics) in &encoded.groups {
        check_size(topics.len(), keys.bytes.len())?;
    }
    Box::pin(erase(&cluster, &args, encoded, seconds(DEFAULT_WAIT_SECONDS))).await
}

fn check_size(topics: usize, keys: usize) -> Result<(), Failure> {
    if topics > MAX_ERASURE_TOPICS || topics * keys > MAX_ERASURE_KEYS {
        return Err(Failure::new(format!(
            "An erasure is limited to {MAX_ERASURE_TOPICS} topics, and to {MAX_ERASURE_KEYS} for \
             the number of keys times topics; this erasure has {topics} topics and {keys} keys. A \
             key with a schema counts once for each schema version. Split the erasure."
        )));
    }
    Ok(())
}

/// The topics of one order, after the search in them.
struct Searched<'a> {
    topics: &'a [String],
    keys: Keys,
    stable: StableOffsets,
    findings: Findings<'a>,
    /// Whether all its topics were searched.
    is_complete: bool,
}

impl<'a> Searched<'a> {
    async fn of(
        cluster: &ClusterClient,
        args: &EraseArgs,
        topics: &'a [String],
        mut keys: Keys,
    ) -> Result<Searched<'a>, Failure> {
        let stable = Box::pin(StableOffsets::read(cluster, topics)).await?;
        let (mut findings, is_complete) = match args.no_search {
            true => (Findings::new(), false),
            false => Box::pin(search::find(cluster, topics, &keys.bytes, args.tombstone)).await?,
        };
        keys.drop_other_keys(&mut findings)?;
        if !args.no_search {
            print_findings(topics, &keys, &findings, args.output);
        }
        Ok(Searched { topics, keys, stable, findings, is_complete })
    }

    /// Orders the erasure, also of the dead letters that are known so far, and writes the tombstones.
    async fn order(
        &self,
        cluster: &ClusterClient,
        args: &EraseArgs,
        letters: &mut DeadLetters<'_>,
    ) -> Result<Uuid, Failure> {
        let keys = &self.keys.bytes;
        let plan = cluster.plan_erasure(self.topics, keys).await?;
        let mut holders = set_of(self.findings.keys().copied());
        if args.tombstone {
            holders.extend(self.stable.keys_behind(cluster, &plan, keys).await?);
        }
        order(cluster, &plan, "", args.output).await?;
        Box::pin(letters.order(args.output)).await;
        if args.tombstone {
            write_tombstones(cluster, keys, &holders, args.output).await?;
        }
        Ok(plan.id)
    }
}

async fn erase(
    cluster: &ClusterClient,
    args: &EraseArgs,
    Encoded { groups, mut misfits }: Encoded,
    wait: Duration,
) -> Result<(), Failure> {
    let output = args.output;
    let mut searched = Vec::new();
    for (keys, topics) in &groups {
        let one = Box::pin(Searched::of(cluster, args, topics, keys.clone())).await?;
        for (_, place, _) in one.findings.keys() {
            misfits.remove(&one.keys.options[*place]);
        }
        searched.push(one);
    }
    let has_searched_all = searched.iter().all(|one| one.is_complete);
    let has_found = searched.iter().any(|one| !one.findings.is_empty());
    if let Some(failure) = keys::misfit_failure(&misfits).filter(|_| has_searched_all && !has_found)
    {
        return Err(failure);
    }
    searched.retain(|one| !one.keys.bytes.is_empty());
    let mut letters = Vec::new();
    for one in &searched {
        let mut own = Box::pin(DeadLetters::of(cluster, one.topics, &one.keys)).await?;
        Box::pin(own.search()).await;
        own.print(output);
        letters.push(own);
    }
    if !args.yes {
        confirm("Erase the keys from all replicas? This cannot be undone.", "Nothing was erased")?;
    }
    let mut orders = Vec::new();
    for (one, letters) in searched.iter().zip(&mut letters) {
        orders.push(Box::pin(one.order(cluster, args, letters)).await?);
    }
    let mut outcome: Result<i64, Failure> = Ok(0);
    for (id, letters) in orders.into_iter().zip(&mut letters) {
        let removed = wait_for(cluster, id, wait, output).await;
        // No further dead letter can copy the records now.
        Box::pin(letters.search()).await;
        Box::pin(letters.order(output)).await;
        let removed = Box::pin(letters.finish(wait, output)).await.and(removed);
        outcome = outcome.and_then(|before| Ok(before + removed?));
    }
    let has_matched = outcome? > 0 || has_found;
    if let Some(failure) =
        keys::misfit_failure(&misfits).filter(|_| has_searched_all || !has_matched)
    {
        return Err(failure);
    }
    if !has_matched && (has_searched_all || !wait.is_zero()) {
        let hint = "Nothing matched. If the keys are binary, or have schemas of another registry, use --key-hex.";
        if output.is_json() { eprintln!("{hint}") } else { println!("{hint}") }
    }
    Ok(())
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
        true => Failure::new(format!(
            "{error}; run `millrace erase --status {id}` to see whether the erasure has started"
        )),
        false => error.into(),
    })?;
    output.print(format!("Started erasure {id}{purpose}."), &json!({"ordered": id.to_string()}));
    Ok(())
}

/// Returns how many copies of records the erasure has removed; 0 if it is not waited for.
async fn wait_for(
    cluster: &ClusterClient,
    id: Uuid,
    wait: Duration,
    output: Output,
) -> Result<i64, Failure> {
    if wait.is_zero() { Ok(0) } else { status::show(cluster, id, wait, output).await }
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

fn print_findings(topics: &[String], keys: &Keys, findings: &Findings<'_>, output: Output) {
    let mut table = Table::new(&["TOPIC", "KEY", "PARTITION", "RECORDS", "OFFSETS"]);
    for ((topic, place, partition), KeyRecords { records, first, last, .. }) in findings {
        let key = keys.options[*place] + 1;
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
        "Found {total} {noun} in {}. Records of open and aborted transactions are erased too.",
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
                "The erasure continues, but no tombstone was written to {topic}-{partition} or to \
                 the partitions listed after it: {error}"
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
