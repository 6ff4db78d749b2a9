//! `millrace e2e-latency`: writes one record, reads it back, and repeats (Kafka class
//! `EndToEndLatency`). Unlike Kafka's tool, it leaves no group behind.

use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use millrace_client::{
    ClientError, ClusterClient, Consumer, ConsumerRecord, NewTopic, Producer, ProducerRecord,
    StartPosition, this_host,
};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::properties::GivenProperties;
use serde_json::json;

use crate::client_options::consumer_options;
use crate::measure::{Latencies, Pool};
use crate::workload::{connect_producer, impose};

/// How long an acknowledged record may take to reach the consumer.
const POLL_LIMIT: Duration = Duration::from_secs(60);

/// The latency of one record in this many is printed.
const PRINTED_EVERY: u64 = 1000;

/// Measure the time from writing a record to reading it.
#[derive(Args, Debug)]
pub struct E2eLatencyArgs {
    /// The older, positional form: SERVERS TOPIC RECORDS ACKS BYTES, and optionally a properties
    /// file
    #[arg(value_name = "ARGUMENT", allow_negative_numbers = true)]
    #[arg(conflicts_with_all = ["bootstrap_server", "topic", "num_records", "producer_acks", "record_size"])]
    positions: Vec<String>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic, which must have no other producer; created if it is missing
    #[arg(long)]
    topic: Option<String>,
    /// How many records to write
    #[arg(long, value_name = "N")]
    num_records: Option<i32>,
    /// Which replicas must have a record: 1 for the leader, all for those in sync
    #[arg(long, value_name = "ACKS")]
    producer_acks: Option<String>,
    /// The size of each value, in bytes
    #[arg(long, value_name = "BYTES")]
    record_size: Option<i32>,
    /// The size of each key, in bytes; 0 for no key
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    record_key_size: i32,
    /// The number of headers in each record
    #[arg(long, value_name = "N", default_value_t = 0)]
    num_headers: i32,
    /// The size of each header key, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    record_header_key_size: i32,
    /// The size of each header value, in bytes; -1 for null
    #[arg(long, value_name = "BYTES", default_value_t = 0)]
    record_header_size: i32,
    #[command(flatten)]
    output: Output,
}

/// The checked options; sizes are in bytes.
struct Plan {
    topic: String,
    acks: String,
    records: u64,
    value: usize,
    key: usize,
    headers: usize,
    header_name: usize,
    header_value: Option<usize>,
}

/// Runs the command until the last record has come back.
pub async fn run(mut args: E2eLatencyArgs) -> Result<(), Failure> {
    args.read_positions()?;
    let plan = Plan::new(&args)?;
    let output = args.output;
    let (producer, mut consumer) = connect(&args.bootstrap, &plan, output).await?;
    let pool = Pool::new(
        plan.value.max(plan.key).max(plan.header_name).max(plan.header_value.unwrap_or(0)),
    );
    let progress = Progress::new("round trips", Some(plan.records));
    let mut latencies = Latencies::default();
    for number in 0..plan.records {
        let record = plan.record(&pool, number);
        let began = Instant::now();
        let sent = producer.send_and_wait(&plan.topic, record.clone()).await;
        sent.map_err(|error| Failure::new(java::exception(&error)))?;
        let read = tokio::time::timeout(POLL_LIMIT, next_records(&mut consumer)).await;
        let latency = began.elapsed();
        compare(&record, &read.ok().transpose()?.unwrap_or_default()).map_err(Failure::new)?;
        latencies.note(latency);
        progress.advance(1);
        if number % PRINTED_EVERY == 0 {
            let ms = latency.as_nanos() as f64 / 1e6;
            progress.suspend(|| output.line(format_args!("{number}\t{ms:?}")));
        }
    }
    drop(progress);
    let p50 = latencies.percentile_ms(50.0).floor();
    let p99 = latencies.percentile_ms(99.0).floor();
    let p999 = latencies.percentile_ms(99.9).floor();
    output.line(format_args!("Avg latency: {:.4} ms", latencies.mean_ms()));
    output.line(format_args!("Percentiles: 50th = {p50}, 99th = {p99}, 99.9th = {p999}"));
    output.json(&json!({"records": plan.records, "latencyMs": latencies.json()}));
    Ok(())
}

impl E2eLatencyArgs {
    fn read_positions(&mut self) -> Result<(), Failure> {
        let (servers, topic, records, acks, bytes) = match &self.positions[..] {
            [] => return Ok(()),
            [servers, topic, records, acks, bytes, file @ ..] if file.len() <= 1 => {
                (servers, topic, records, acks, bytes)
            }
            other => {
                return Err(Failure::new(format!(
                    "Invalid number of arguments. Expected 5 or 6 positional arguments, but got \
                     {}. Usage: bootstrap-server topic num-records producer-acks record-size \
                     [optional] command-config",
                    other.len()
                )));
            }
        };
        self.output.note(
            "WARNING: Positional argument usage is deprecated and will be removed in Apache Kafka \
             5.0. Please use named arguments instead: --bootstrap-server, --topic, --num-records, \
             --producer-acks, --record-size, --command-config",
        );
        let number = |text: &str, option: &str| {
            text.parse().map_err(|_| {
                Failure::new(format!("Cannot parse argument '{text}' of option {option}"))
            })
        };
        self.bootstrap.bootstrap_server = Some(servers.clone());
        self.topic = Some(topic.clone());
        self.num_records = Some(number(records, "num-records")?);
        self.producer_acks = Some(acks.clone());
        self.record_size = Some(number(bytes, "record-size")?);
        if let Some(file) = self.positions.get(5).filter(|file| !file.trim().is_empty()) {
            self.bootstrap.command_config = Some(file.into());
        }
        Ok(())
    }
}

impl Plan {
    fn new(args: &E2eLatencyArgs) -> Result<Plan, Failure> {
        let topic = args.topic.clone().ok_or_else(|| Failure::missing("topic"))?;
        let records = args.num_records.ok_or_else(|| Failure::missing("num-records"))?;
        let acks = args.producer_acks.clone().ok_or_else(|| Failure::missing("producer-acks"))?;
        let value = args.record_size.ok_or_else(|| Failure::missing("record-size"))?;
        if acks != "1" && acks != "all" {
            return Err(Failure::new(
                "Invalid value for --producer-acks. Latency testing requires synchronous \
                 acknowledgement. Please use '1' or 'all'.",
            ));
        }
        let refuse = |option: &str, rule: &str| {
            Failure::new(format!("Value for --{option} must be a {rule}."))
        };
        if records <= 0 {
            return Err(refuse("num-records", "positive integer"));
        }
        if args.record_header_size < -1 {
            return Err(refuse(
                "record-header-size",
                "non-negative integer or -1 for null header value",
            ));
        }
        let size = |number: i32, option: &str| {
            usize::try_from(number).map_err(|_| refuse(option, "non-negative integer"))
        };
        Ok(Plan {
            topic,
            acks,
            records: records as u64,
            value: size(value, "record-size")?,
            key: size(args.record_key_size, "record-key-size")?,
            header_name: size(args.record_header_key_size, "record-header-key-size")?,
            header_value: args.record_header_size.try_into().ok(),
            headers: size(args.num_headers, "num-headers")?,
        })
    }

    fn record(&self, pool: &Pool, number: u64) -> ProducerRecord {
        let letters = |bytes| pool.piece(number, bytes);
        let name = String::from_utf8_lossy(&letters(self.header_name)).into_owned();
        ProducerRecord {
            key: (self.key > 0).then(|| letters(self.key)),
            value: Some(letters(self.value)),
            headers: vec![(name, self.header_value.map(letters)); self.headers],
            ..ProducerRecord::default()
        }
    }
}

/// A producer that does not linger, and a consumer at the end of every partition.
async fn connect(
    bootstrap: &Bootstrap,
    plan: &Plan,
    output: Output,
) -> Result<(Producer, Consumer), Failure> {
    let mut given = GivenProperties::read(bootstrap.command_config.as_ref())?;
    given.resolve_providers()?;
    impose(&mut given, "acks", &plan.acks);
    impose(&mut given, "linger.ms", 0);
    impose(&mut given, "fetch.min.bytes", 1);
    let reading = consumer_options(&mut given, this_host().clock.wall())?;
    let (cluster, writing) = connect_producer(bootstrap, "e2e-latency", given)?;
    create_if_missing(&cluster, &plan.topic, output).await?;
    let mut consumer = Consumer::new(&cluster, reading);
    for partition in cluster.wait_topic_ready(&plan.topic, false).await?.partitions {
        consumer.assign(&plan.topic, partition.index, StartPosition::Latest).await?;
    }
    Ok((Producer::new(&cluster, writing), consumer))
}

async fn create_if_missing(
    cluster: &ClusterClient,
    topic: &str,
    output: Output,
) -> Result<(), Failure> {
    if cluster.has_topic(topic).await? {
        return Ok(());
    }
    output.note(format_args!(
        "Topic \"{topic}\" does not exist. Will create topic with 1 partition(s) and replication \
         factor = 1"
    ));
    let new = NewTopic {
        name: topic.to_owned(),
        partitions: Some(1),
        replication_factor: Some(1),
        ..NewTopic::default()
    };
    cluster.create_topic(&new).await.map_err(|error| {
        let cause = java::execution_exception(&error);
        Failure::new(format!("Cannot create the topic {topic}: {cause}")).or_stock(|_| {
            output.note(format_args!("Creation of topic {topic} failed"));
            Failure::new(cause)
        })
    })
}

async fn next_records(consumer: &mut Consumer) -> Result<Vec<ConsumerRecord>, ClientError> {
    loop {
        let records = consumer.poll().await?;
        if !records.is_empty() {
            return Ok(records);
        }
    }
}

/// Checks that the record came back unchanged and alone.
fn compare(sent: &ProducerRecord, read: &[ConsumerRecord]) -> Result<(), String> {
    let Some(first) = read.first() else {
        let ms = POLL_LIMIT.as_millis();
        return Err(format!("poll() timed out before finding a result (timeout:[{ms}ms])"));
    };
    let text = |bytes: &Option<Bytes>| {
        String::from_utf8_lossy(bytes.as_deref().unwrap_or(b"null")).into_owned()
    };
    let (part, got, wanted) = if first.value != sent.value {
        ("value", text(&first.value), text(&sent.value))
    } else if first.key != sent.key {
        ("key", text(&first.key), text(&sent.key))
    } else if first.headers != sent.headers {
        ("header", format!("{:?}", first.headers), format!("{:?}", sent.headers))
    } else if read.len() > 1 {
        let count = read.len();
        return Err(format!("Only one result was expected during this test. We found [{count}]"));
    } else {
        return Ok(());
    };
    Err(format!("The message {part} read [{got}] did not match the message {part} sent [{wanted}]"))
}
