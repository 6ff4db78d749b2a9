//! `millrace replica-verification`: reads every replica of some topics and compares their batches,
//! until a signal comes (Kafka class `ReplicaVerificationTool`).

mod compare;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures::future::join_all;
use millrace_client::{
    ClientError, ClusterClient, Consumer, ConsumerOptions, StartPosition, TopicPartition,
};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::stop::Stop;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{BrokerId, Offset, Timestamp, set_of};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::FetchResponse;
use serde_json::{Value, json};

use crate::date_format::DateFormat;
use compare::{Batch, Fetched, compare};

/// The replica id with which a client may read from followers.
const DEBUGGING_CONSUMER_ID: i32 = -2;

/// The newest version of Fetch that names topics.
const FETCH_VERSION: i16 = 12;

/// The most bytes in one broker's answer to a fetch.
const MAX_FETCH_BYTES: i32 = 50 << 20;

/// The pause after a round that verified nothing, as when a replica is down.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

/// Check that all replicas of topics have the same records.
#[derive(Args, Debug)]
pub struct ReplicaVerificationArgs {
    /// The bootstrap brokers
    #[arg(long, visible_alias = "bootstrap-server", value_name = "HOST:PORT,...", required = true)]
    broker_list: Option<String>,
    /// A properties file for the client: security.protocol, ssl.*, sasl.*, ...
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// The topics, as a regular expression
    #[arg(long, alias = "topic-white-list", value_name = "REGEX", default_value = ".*")]
    topics_include: String,
    /// Where to begin: -1 at the end, -2 at the start, or at a time in milliseconds since 1970
    #[arg(long, default_value_t = -1, value_parser = clap::value_parser!(i64).range(-2..))]
    time: i64,
    /// The maximum bytes to fetch from one partition in a request
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20)]
    fetch_size: i32,
    /// How long a fetch waits for records
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    max_wait_ms: u32,
    /// The time between two reports of the lag
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    report_interval_ms: u64,
    #[command(flatten)]
    output: Output,
}

struct Verifier {
    args: ReplicaVerificationArgs,
    cluster: ClusterClient,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// The warnings since the last report, which are not repeated until the next.
    warned: BTreeSet<String>,
    dates: DateFormat,
    progress: Progress,
}

struct Partition {
    replicas: Vec<BrokerId>,
    /// The first offset that is not compared yet.
    next: Offset,
    /// The highest high watermark that a replica has reported.
    high_watermark: Offset,
    /// Whether the last round lacked a replica. Such a partition is fetched last, or its batches,
    /// which come again and again, could fill every answer.
    is_blocked: bool,
    fetched: Vec<Fetched>,
}

/// Runs the command until a signal comes, or the offsets of two replicas differ.
pub async fn run(args: ReplicaVerificationArgs) -> Result<(), Failure> {
    let has_port = |address: &str| {
        address.trim().rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    if !args.broker_list.iter().flat_map(|list| list.split_terminator(',')).all(has_port) {
        return Err(Failure::new("Please provide valid host:port like host1:9091,host2:9092"));
    }
    let bootstrap = Bootstrap {
        bootstrap_server: args.broker_list.clone(),
        command_config: args.command_config.clone(),
    };
    let cluster = bootstrap.cluster("replica-verification")?;
    let mut verifier = Verifier {
        partitions: find_partitions(&cluster, &args).await?,
        args,
        cluster,
        warned: BTreeSet::new(),
        dates: DateFormat::new("yyyy-MM-dd HH:mm:ss,SSS")?,
        progress: Progress::new("offsets verified", None),
    };
    let stop = Stop::on_signal();
    stop.or(Box::pin(verifier.run())).await?;
    stop.verdict()
}

async fn find_partitions(
    cluster: &ClusterClient,
    args: &ReplicaVerificationArgs,
) -> Result<BTreeMap<TopicPartition, Partition>, Failure> {
    let refuse = |_| Failure::new(format!("{} is an invalid regex", args.topics_include));
    let filter = TopicFilter::new(&args.topics_include).map_err(refuse)?;
    let start = match args.time {
        LATEST => StartPosition::Latest,
        EARLIEST => StartPosition::Earliest,
        time => StartPosition::Since(Timestamp(time)),
    };
    let mut consumer = Consumer::new(cluster, ConsumerOptions::default());
    let mut partitions = BTreeMap::new();
    for metadata in cluster.find_topics(filter.prefix(), &|name, _| filter.matches(name)).await? {
        let topic = &metadata.name;
        for found in &metadata.partitions {
            let next = consumer.assign(topic, found.index, start).await;
            let next =
                next.map_err(|error| Failure::new(format!("{topic}-{}: {error}", found.index)))?;
            let replicas = found.replicas.clone();
            let partition = Partition {
                replicas,
                next,
                high_watermark: next,
                is_blocked: false,
                fetched: Vec::new(),
            };
            partitions.insert((topic.clone(), found.index), partition);
        }
    }
    if partitions.is_empty() {
        return Err(Failure::new(
            "No topics found. [topics-include] if specified, is either filtering out all topics or \
             there is no topic.",
        )
        .with_stock_prefix("ERROR "));
    }
    Ok(partitions)
}

impl Verifier {
    async fn run(&mut self) -> Result<(), Failure> {
        let replicas = self.partitions.values().flat_map(|partition| &partition.replicas);
        let brokers = set_of(replicas.copied());
        self.print("verification process is started", json!({"event": "started"}));
        let mut reported_at = Instant::now();
        loop {
            let answers = join_all(brokers.iter().map(|broker| self.fetch(*broker))).await;
            for (broker, answer) in brokers.iter().zip(answers) {
                match answer {
                    Ok(answer) => self.keep(*broker, answer),
                    Err(error) => self.warn(format!("broker {broker} cannot be read: {error}")),
                }
            }
            let verified = self.verify()?;
            self.progress.advance(verified);
            if reported_at.elapsed() > Duration::from_millis(self.args.report_interval_ms) {
                self.print_lag();
                self.warned.clear();
                reported_at = Instant::now();
            }
            if verified == 0 {
                tokio::time::sleep(IDLE_PAUSE).await;
            }
        }
    }

    async fn fetch(&self, broker: BrokerId) -> Result<FetchResponse, ClientError> {
        let held = self.partitions.iter().filter(|(_, state)| state.replicas.contains(&broker));
        let mut held = Vec::from_iter(held);
        held.sort_by_key(|(_, state)| state.is_blocked);
        let topics = held.chunk_by(|((left, _), _), ((right, _), _)| left == right).map(|run| {
            let partitions = run.iter().map(|((_, index), state)| FetchPartition {
                partition: *index,
                fetch_offset: state.next.get(),
                partition_max_bytes: self.args.fetch_size,
                ..Default::default()
            });
            let ((topic, _), _) = run[0];
            FetchTopic { topic, partitions: partitions.collect(), ..Default::default() }
        });
        let request = FetchRequest {
            replica_id: DEBUGGING_CONSUMER_ID,
            max_wait_ms: self.args.max_wait_ms.try_into().unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: MAX_FETCH_BYTES,
            topics: topics.collect(),
            ..Default::default()
        };
        if self.cluster.nodes().iter().all(|node| node.id != broker) {
            self.cluster.refresh(Some(&[]), false).await?;
        }
        let limit =
            self.cluster.request_timeout() + Duration::from_millis(self.args.max_wait_ms.into());
        let connection = self.cluster.broker(broker).await?;
        let answer = connection.call_up_to_version(&request, FETCH_VERSION, limit).await?;
        ClientError::check(answer.error_code, None).map(|()| answer)
    }

    fn keep(&mut self, broker: BrokerId, answer: FetchResponse) {
        for topic in answer.responses {
            for data in topic.partitions {
                let key = (topic.topic.to_string(), data.partition_index);
                if let Err(error) = ClientError::check(data.error_code, None) {
                    self.warn(format!(
                        "{}-{} cannot be read at broker {broker}: {error}",
                        key.0, key.1
                    ));
                } else if let Some(state) = self.partitions.get_mut(&key) {
                    let high_watermark = Offset(data.high_watermark);
                    let batches = data.records.as_ref().and_then(|records| records.as_bytes());
                    let batches = batches.cloned().unwrap_or_default();
                    state.high_watermark = state.high_watermark.max(high_watermark);
                    state.fetched.push(Fetched { broker, high_watermark, batches });
                }
            }
        }
    }

    /// Compares what this round has fetched; returns how many offsets that covers.
    fn verify(&mut self) -> Result<u64, Failure> {
        let mut verified = 0;
        let mut differences = Vec::new();
        for (key, state) in &mut self.partitions {
            let fetched = std::mem::take(&mut state.fetched);
            state.is_blocked = fetched.len() < state.replicas.len();
            if !state.is_blocked {
                let next =
                    compare(&fetched, state.next, |pair| differences.push((key.clone(), pair)));
                let next =
                    next.map_err(|why| Failure::new(format!("{}-{}: {why}", key.0, key.1)))?;
                verified += next.get().abs_diff(state.next.get());
                state.next = next;
            }
        }
        differences.into_iter().try_for_each(|(key, pair)| self.print_difference(&key, pair))?;
        Ok(verified)
    }

    /// Prints a pair of batches that differ. Fails if their offsets differ, because the batches
    /// after them cannot be paired.
    fn print_difference(
        &self,
        (topic, index): &TopicPartition,
        pair: [Batch; 2],
    ) -> Result<(), Failure> {
        let replicas = pair.map(|batch| json!({"broker": batch.broker.get(), "offset": batch.last_offset.get(), "checksum": batch.checksum}));
        let document =
            json!({"event": "mismatch", "topic": topic, "partition": index, "replicas": replicas});
        let [one, other] = pair;
        if one.last_offset != other.last_offset {
            let text = format!(
                "partition {topic}-{index}: replica {}'s offset {} doesn't match replica {}'s offset {}",
                one.broker, one.last_offset, other.broker, other.last_offset
            );
            self.print(&text, document);
            return Err(Failure::silent(1));
        }
        let text = format!(
            "partition {topic}-{index} has unmatched checksum at offset {}; replica {}'s checksum \
             {}; replica {}'s checksum {}",
            one.last_offset, one.broker, one.checksum, other.broker, other.checksum
        );
        self.print(&text, document);
        Ok(())
    }

    fn print_lag(&self) {
        let lag = |state: &Partition| state.high_watermark.get() - state.next.get();
        // Of partitions with the same lag, Kafka's tool names the first of its hash map.
        let mut all = Vec::from_iter(&self.partitions);
        java::sort_as_hash_map(&mut all, |((topic, index), _)| java::partition_hash(topic, *index));
        let Some(((topic, index), worst)) = all.iter().rev().max_by_key(|(_, state)| lag(state))
        else {
            return;
        };
        let lag = lag(worst);
        let offset = worst.next.get();
        let count = all.len();
        let text = format!(
            "max lag is {lag} for partition {topic}-{index} at offset {offset} among {count} partitions"
        );
        let document = json!({
            "event": "lag", "maxLag": lag, "topic": topic, "partition": index, "offset": offset,
            "partitions": count,
        });
        self.print(&text, document);
    }

    fn print(&self, text: &str, mut document: Value) {
        let now = self.cluster.host().clock.wall();
        document["timestamp"] = now.get().into();
        let line = format!("{}: {text}", self.dates.format(now));
        self.progress.suspend(|| self.args.output.print(line, &document));
    }

    fn warn(&mut self, warning: String) {
        if !self.warned.contains(&warning) {
            self.progress.suspend(|| eprintln!("WARN: {warning}"));
            self.warned.insert(warning);
        }
    }
}
