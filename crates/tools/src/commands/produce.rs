//! `millrace produce`: lines of standard input become records, with the options of
//! `kafka-console-producer.sh`.

mod input;
mod lines;
mod schemas;
mod settings;

use std::collections::VecDeque;
use std::io::{BufReader, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgAction, Args};
use millrace_client::{ClientError, ClusterClient, Producer, ProducerOptions, RecordMetadata};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::dialect;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::properties::{GivenProperties, warn_of_options};
use millrace_command_support::stop::Stop;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::topic_creation::wait_for_topic;
use input::Lines;
use lines::{LineReader, refuse_null};
use schemas::{Encoder, SchemaArgs};

/// The most lines that are read ahead of the producer.
const LINES_AHEAD: usize = 4096;
/// The most records that wait for their acknowledgement at once.
const UNACKNOWLEDGED: usize = 20_000;

/// Write lines of standard input to a topic.
#[derive(Args, Debug)]
pub struct ProduceArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to write to
    #[arg(long, value_name = "TOPIC")]
    topic: String,
    /// How lines are read: parse.key, key.separator, parse.headers, headers.delimiter,
    /// headers.separator, headers.key.separator, ignore.error, null.marker, as NAME=VALUE
    #[arg(long, visible_alias = "reader-property", value_name = "NAME=VALUE", action = ArgAction::Append)]
    property: Vec<String>,
    /// A file with line reader properties, as for --property
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// Store a key or value that is the word null as data. To write a tombstone instead, use
    /// --property null.marker=null
    #[arg(long)]
    null_is_data: bool,
    /// A producer property, as NAME=VALUE: acks, linger.ms, batch.size, compression.type,
    /// enable.idempotence, max.in.flight.requests.per.connection, buffer.memory, max.block.ms,
    /// request.timeout.ms, delivery.timeout.ms, client.id
    #[arg(long, visible_alias = "command-property", value_name = "NAME=VALUE", action = ArgAction::Append)]
    producer_property: Vec<String>,
    /// A file with producer properties; the older name of --command-config
    #[arg(long = "producer.config", value_name = "FILE")]
    producer_config: Option<PathBuf>,
    /// Which replicas must have a record: 0 for none, 1 for the leader, all or -1 for those in sync
    #[arg(long, visible_alias = "request-required-acks", value_name = "ACKS")]
    acks: Option<String>,
    /// The compression codec: none, gzip, snappy, lz4 or zstd; gzip if the option has no value
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// The batch size in bytes
    #[arg(long, value_name = "BYTES")]
    batch_size: Option<u64>,
    /// The older name of --batch-size, which overrides it
    #[arg(long, value_name = "BYTES")]
    max_partition_memory_bytes: Option<u64>,
    /// How many times a batch is retried [default: until delivery.timeout.ms expires]
    #[arg(long, value_name = "N")]
    message_send_max_retries: Option<u64>,
    /// How long a batch waits for more records, in milliseconds
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    /// The request timeout, in milliseconds
    #[arg(long, value_name = "MS")]
    request_timeout_ms: Option<u64>,
    /// Wait for each record's acknowledgement before the next line
    #[arg(long)]
    sync: bool,
    /// How long to wait for the topic and its leaders, in milliseconds
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<u64>,
    /// The buffer size for unacknowledged records, in bytes
    #[arg(long, value_name = "BYTES")]
    max_memory_bytes: Option<u64>,
    /// The class that reads lines; only the default class is supported
    #[arg(long, hide = true)]
    line_reader: Option<String>,
    #[command(flatten)]
    schemas: SchemaArgs,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    unused: UnusedOptions,
}

/// Options of the stock tool that change nothing here. Each one that is given is named in a warning.
#[derive(Args, Debug)]
struct UnusedOptions {
    #[arg(long, hide = true)]
    metadata_expiry_ms: Option<String>,
    #[arg(long, hide = true)]
    retry_backoff_ms: Option<String>,
    #[arg(long, hide = true)]
    socket_buffer_size: Option<String>,
}

impl UnusedOptions {
    fn warn(&self) {
        warn_of_options(&[
            ("metadata-expiry-ms", self.metadata_expiry_ms.is_some()),
            ("retry-backoff-ms", self.retry_backoff_ms.is_some()),
            ("socket-buffer-size", self.socket_buffer_size.is_some()),
        ]);
    }
}

/// Runs the command: until the end of standard input, and every record is acknowledged.
pub async fn run(args: ProduceArgs) -> Result<(), Failure> {
    args.unused.warn();
    if let Some(class) =
        args.line_reader.as_ref().filter(|class| !class.ends_with("LineMessageReader"))
    {
        return Err(Failure::new(format!(
            "the reader {class} needs a JVM; use the console producer of Apache Kafka"
        )));
    }
    let mut given =
        GivenProperties::read(args.reader_config.as_ref())?.with_arguments(&args.property);
    if args.schemas.key_schema.is_some() {
        given.set_default("parse.key", true);
    }
    let reader = LineReader::new(&mut given)?;
    given.warn_of_unused();
    let (cluster, options) = connect(&args)?;
    let encoders = args.schemas.encoders(&cluster, &args.topic).await?;
    let producer = Producer::new(&cluster, options);
    // A topic that is not there yet is made where brokers do that, before the first line is read.
    if let Err(error) = wait_for_topic(&cluster, &args.topic, true).await {
        return Err(Failure::new(format!("{}: {error}", args.topic)));
    }
    let stop = Stop::on_signal();
    let mut pending = Pending::default();
    let sent = stop.or(send_lines(&args, &reader, &encoders, &producer, &mut pending)).await;
    // The lines before a malformed one, or before a signal, are still written.
    pending.settle_down_to(0).await?;
    args.output.json(&json!({"topic": args.topic, "records": pending.acknowledged}));
    sent.and_then(|()| stop.verdict())
}

async fn send_lines(
    args: &ProduceArgs,
    reader: &LineReader,
    encoders: &[Encoder],
    producer: &Producer,
    pending: &mut Pending,
) -> Result<(), Failure> {
    let is_typed = std::io::stdin().is_terminal();
    let progress = (!is_typed).then(|| Progress::new("records", None));
    // Kafka's tool stores the word as text.
    let is_as_in_kafka = dialect::is_stock() && encoders.is_empty();
    let refuses_null = !args.null_is_data && !is_as_in_kafka;
    let mut lines = read_ahead();
    for number in 1.. {
        match &progress {
            Some(progress) => progress.set(number - 1),
            None => eprint!(">"),
        }
        let Some(line) = lines.recv().await else { break };
        let line = line?;
        if !encoders.is_empty() && reader.is_blank(&line) {
            continue;
        }
        let mut record = match reader.record(&line, number) {
            // A blank line has no separator, and holds no record.
            Err(_) if line.trim_ascii().is_empty() => continue,
            record => record?,
        };
        if refuses_null {
            refuse_null(&record, number)?;
        }
        encoders.iter().try_for_each(|encoder| encoder.encode(&mut record, number))?;
        pending.waiting.push_back(producer.send(&args.topic, record).await?);
        // A person learns of a refused record before the next prompt.
        pending.settle_down_to(if args.sync || is_typed { 0 } else { UNACKNOWLEDGED }).await?;
    }
    Ok(())
}

fn connect(args: &ProduceArgs) -> Result<(ClusterClient, ProducerOptions), Failure> {
    if args.bootstrap.command_config.is_some() && args.producer_config.is_some() {
        return Err(Failure::new(
            "Options --command-config and --producer.config cannot be specified together.",
        ));
    }
    let file = args.bootstrap.command_config.as_ref().or(args.producer_config.as_ref());
    let mut given = GivenProperties::read(file)?.with_arguments(&args.producer_property);
    given.resolve_providers()?;
    let options = settings::producer_options(args, &mut given)?;
    let max_block = given.take_ms("max.block.ms")?;
    let max_block = args.max_block_ms.map(Duration::from_millis).or(max_block);
    let cluster = args.bootstrap.cluster_with("console-producer", &mut given, max_block)?;
    given.warn_of_unused();
    Ok((cluster, options))
}

/// The sent records that wait for their acknowledgement, oldest first.
#[derive(Default)]
struct Pending {
    waiting: VecDeque<oneshot::Receiver<Result<RecordMetadata, Arc<ClientError>>>>,
    acknowledged: u64,
}

impl Pending {
    /// Waits until at most `count` records lack an acknowledgement. If the wait is cancelled, no
    /// record is forgotten.
    async fn settle_down_to(&mut self, count: usize) -> Result<(), Failure> {
        while self.waiting.len() > count {
            let outcome = (&mut self.waiting[0]).await;
            self.waiting.pop_front();
            match outcome {
                Ok(Ok(_)) => self.acknowledged += 1,
                Ok(Err(error)) => {
                    return Err(Failure::new(format!("a record was not written: {error}")));
                }
                Err(_) => {
                    return Err(Failure::new("a record was not written: the producer has stopped"));
                }
            }
        }
        Ok(())
    }
}

/// Reads standard input on a thread of its own, since a read may wait for ever.
fn read_ahead() -> mpsc::Receiver<Result<Vec<u8>, Failure>> {
    let (sender, receiver) = mpsc::channel(LINES_AHEAD);
    std::thread::spawn(move || {
        let input = BufReader::with_capacity(1 << 16, std::io::stdin().lock());
        for line in Lines::new(input) {
            let failed = line.is_err();
            if sender.blocking_send(line.map_err(Failure::from)).is_err() || failed {
                break;
            }
        }
    });
    receiver
}
