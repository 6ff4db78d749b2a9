//! `millrace get-offsets`: the offsets of partitions at a time, as `topic:partition:offset`, with the
//! options of `kafka-get-offsets.sh`.

use std::collections::BTreeMap;

use clap::Args;
use millrace_client::admin::MAX_PARTITIONS_PER_REQUEST;
use millrace_client::admin::pages::partitions_of;
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::properties::warn_of_options;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_model::special_timestamps::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use millrace_model::{Offset, Timestamp, set_of};
use regex::Regex;
use serde_json::json;

/// Print the offsets of partitions.
#[derive(Args, Debug)]
pub struct GetOffsetsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topics, as a regular expression [default: all]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// The partitions, as 0,1,2 [default: all]
    #[arg(long, value_name = "N,N,...")]
    partitions: Option<String>,
    /// Topics with partitions, as topic1:1,topic2:0-3,topic3,topic4:5-,topic5:-3
    #[arg(long, value_name = "PATTERNS")]
    topic_partitions: Option<String>,
    /// A timestamp in milliseconds, or -1/latest, -2/earliest, -3/max-timestamp, -4/earliest-local,
    /// -5/latest-tiered, -6/earliest-pending-upload
    #[arg(long, value_name = "TIME", default_value = "latest")]
    time: String,
    /// Exclude internal topics
    #[arg(long)]
    exclude_internal_topics: bool,
    /// Ignored; accepted for compatibility with Kafka 2
    #[arg(long, hide = true)]
    offsets: Option<i32>,
    /// Ignored; accepted for compatibility with Kafka 2
    #[arg(long, hide = true)]
    max_wait_ms: Option<i32>,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace get-offsets`.
pub async fn run(args: GetOffsetsArgs) -> Result<(), Failure> {
    warn_of_options(&[
        ("offsets", args.offsets.is_some()),
        ("max-wait-ms", args.max_wait_ms.is_some()),
    ]);
    print_offsets(&args).await.map_err(|failure| failure.with_stock_prefix("Error occurred: "))
}

async fn print_offsets(args: &GetOffsetsArgs) -> Result<(), Failure> {
    let wanted = Wanted::new(args)?;
    let time = parse_time(&args.time)?;
    let cluster = args.bootstrap.cluster("get-offsets")?;
    let partitions = partitions(&cluster, &wanted, args.exclude_internal_topics).await?;
    let progress = Progress::new("partitions", Some(partitions.len() as u64));
    let mut documents = Vec::new();
    let mut known = BTreeMap::new();
    for (place, partition @ (topic, index)) in partitions.iter().enumerate() {
        if place % MAX_PARTITIONS_PER_REQUEST == 0 {
            let next = &partitions[place..partitions.len().min(place + MAX_PARTITIONS_PER_REQUEST)];
            known = at_once(&cluster, next, time).await?;
        }
        let found = match known.get(partition) {
            Some((offset, _)) => Ok(*offset),
            None => cluster.list_offset(topic, *index, time).await,
        };
        match found.map(|offset| offset.get()) {
            // No record is that new.
            Ok(..0) => {}
            Ok(offset) => {
                progress.suspend(|| args.output.line(format!("{topic}:{index}:{offset}")));
                if args.output.is_json() {
                    let document = json!({"topic": topic, "partition": index, "offset": offset});
                    documents.push(document.to_string());
                }
            }
            Err(error @ ClientError::Broker { .. }) => progress.suspend(|| {
                let error = java::exception(&error);
                let reason = format!(
                    "Skip getting offsets for topic-partition {topic}-{index} due to error: {error}"
                );
                failure::defer(&reason, || eprintln!("{reason}"));
            }),
            Err(error) => return Err(error.into()),
        }
        progress.advance(1);
    }
    drop(progress);
    if args.output.is_json() {
        println!("[{}]", documents.join(","));
    }
    Ok(())
}

/// The offsets that one request to each leader gives. The other partitions are asked for one by
/// one, which tells their errors.
async fn at_once(
    cluster: &ClusterClient,
    partitions: &[TopicPartition],
    time: i64,
) -> Result<BTreeMap<TopicPartition, (Offset, Timestamp)>, ClientError> {
    let topics = set_of(partitions.iter().map(|(topic, _)| topic.as_str()));
    cluster.forget_topics();
    cluster.refresh(Some(&Vec::from_iter(topics)), false).await?;
    // Only the single request checks that a broker knows the newer special times.
    let asked = if time >= EARLIEST { partitions } else { &[] };
    Ok(cluster.list_offsets(asked, time, false).await)
}

/// The wanted partitions; fails if there is none. The stock tool sorts them as text, so 10 comes
/// before 2.
async fn partitions(
    cluster: &ClusterClient,
    wanted: &Wanted,
    excludes_internal: bool,
) -> Result<Vec<TopicPartition>, Failure> {
    let mut found = Vec::new();
    let mut pages = cluster.topic_pages(wanted.prefix());
    while let Some(page) = pages.next_page().await? {
        let topics = page.iter().filter(|topic| !(excludes_internal && topic.is_internal));
        let partitions = topics.flat_map(partitions_of);
        found.extend(partitions.filter(|(topic, index)| wanted.includes(topic, *index)));
    }
    if found.is_empty() {
        return Err(Failure::new(
            "Could not match any topic-partitions with the specified filters",
        ));
    }
    found.sort_by_cached_key(|(topic, index)| format!("{topic}-{index}"));
    Ok(found)
}

fn parse_time(text: &str) -> Result<i64, Failure> {
    match text {
        "latest" => Ok(LATEST),
        "earliest" => Ok(EARLIEST),
        "max-timestamp" => Ok(MAX_TIMESTAMP),
        "earliest-local" => Ok(EARLIEST_LOCAL),
        "latest-tiered" => Ok(LATEST_TIERED),
        "earliest-pending-upload" => Ok(EARLIEST_PENDING_UPLOAD),
        number => number.parse().map_err(|_| {
            Failure::new(format!(
                "Malformed time argument {text}. Please use -1 or latest / -2 or earliest / -3 or \
                 max-timestamp / -4 or earliest-local / -5 or latest-tiered / -6 or \
                 earliest-pending-upload, or a specified long format timestamp"
            ))
        }),
    }
}

/// The partitions that are asked for: those that match any of the rules.
struct Wanted(Vec<Rule>);

struct Rule {
    topic: Option<TopicFilter>,
    from: i32,
    below: i32,
}

impl Wanted {
    fn new(args: &GetOffsetsArgs) -> Result<Wanted, Failure> {
        if let Some(patterns) = &args.topic_partitions {
            if args.topic.is_some() || args.partitions.is_some() {
                return Err(Failure::new(
                    "--topic-partitions cannot be used with --topic or --partitions",
                ));
            }
            return patterns.split(',').map(Rule::parse).collect::<Result<_, _>>().map(Wanted);
        }
        let topic = || args.topic.as_deref().map(TopicFilter::new).transpose();
        let Some(list) = &args.partitions else {
            return Ok(Wanted(vec![Rule { topic: topic()?, from: 0, below: i32::MAX }]));
        };
        let rule = |number: &str| {
            let refuse = |_| {
                Failure::new(format!(
                    "--partitions expects a comma separated list of numeric partition ids, but \
                     received: {list}"
                ))
            };
            let from: i32 = number.trim().parse().map_err(refuse)?;
            Ok(Rule { topic: topic()?, from, below: from.saturating_add(1) })
        };
        list.split(',').filter(|n| !n.is_empty()).map(rule).collect::<Result<_, _>>().map(Wanted)
    }

    /// A text with which the names of all wanted topics begin.
    fn prefix(&self) -> &str {
        let prefixes =
            self.0.iter().map(|rule| rule.topic.as_ref().map_or("", TopicFilter::prefix));
        prefixes.reduce(|one, other| if one == other { one } else { "" }).unwrap_or_default()
    }

    fn includes(&self, topic: &str, partition: i32) -> bool {
        self.0.iter().any(|rule| {
            let named = rule.topic.as_ref().is_none_or(|filter| filter.matches(topic));
            named && (rule.from..rule.below).contains(&partition)
        })
    }
}

impl Rule {
    fn parse(pattern: &str) -> Result<Rule, Failure> {
        let shape = Regex::new("^([^:,]*)(?::(?:([0-9]*)|(?:([0-9]*)-([0-9]*))))?$")
            .expect("the expression is well formed");
        let refuse = || {
            let reason = format!("Invalid rule specification: {pattern}");
            Failure::new(java::with_class("org.apache.kafka.tools.TerseException", reason))
        };
        let parts = shape.captures(pattern).ok_or_else(refuse)?;
        let text = |place: usize| parts.get(place).map(|m| m.as_str()).filter(|t| !t.is_empty());
        let number =
            |place: usize| text(place).map(str::parse::<i32>).transpose().map_err(|_| refuse());
        let only = number(2)?;
        let from = number(3)?;
        let below = number(4)?;
        let topic = text(1).map(TopicFilter::new).transpose()?;
        Ok(match only {
            Some(only) => Rule { topic, from: only, below: only.saturating_add(1) },
            None => Rule { topic, from: from.unwrap_or(0), below: below.unwrap_or(i32::MAX) },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_name_topics_and_ranges() {
        let check = |pattern: &str, topic: &str, partition: i32, expected: bool| {
            let wanted = Wanted(vec![Rule::parse(pattern).unwrap()]);
            assert_eq!(
                wanted.includes(topic, partition),
                expected,
                "{pattern} {topic} {partition}"
            );
        };
        check("t:1", "t", 1, true);
        check("t:1", "t", 2, false);
        check("t:0-3", "t", 2, true);
        check("t:0-3", "t", 3, false);
        check("t", "t", 99, true);
        check("t:5-", "t", 4, false);
        check("t:-3", "t", 2, true);
        check(":2", "any", 2, true);
        assert!(Rule::parse("t:x").is_err());
    }
}
