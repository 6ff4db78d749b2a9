//! `millrace producer-perf-test`: writes records and reports throughput and latency (Kafka class
//! `ProducerPerformance`).
//!
//! As in Kafka, latency counts from the call that sends a record, and a record that fails outside a
//! transaction is printed but does not change the exit code.

mod payloads;
mod stats;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use millrace_client::{ClientError, ClusterClient, Producer, this_host};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::dialect;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::properties::GivenProperties;
use millrace_command_support::stop::Stop;
use millrace_host::Mutex;

use crate::client_options::span;
use crate::measure::Throttle;
use crate::workload::{Writer, connect_producer, deprecation, read_config};
use payloads::{PayloadArgs, Payloads};
use stats::Stats;

const DEFAULT_TRANSACTION_MS: u64 = 3000;

/// How long a run that ends early waits for its records and for the abort of its transaction.
const ABORT_LIMIT: Duration = Duration::from_secs(5);

/// Write records, and report throughput and latency.
#[derive(Args, Debug)]
pub struct ProducerPerfArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to write to
    #[arg(long)]
    topic: String,
    /// How many records to write
    #[arg(long, value_name = "N")]
    num_records: i64,
    /// Records per second; -1 for no limit
    #[arg(long, value_name = "RECORDS/S")]
    throughput: f64,
    #[command(flatten)]
    payload: PayloadArgs,
    /// Producer properties, which override those in the file
    #[arg(long, value_name = "NAME=VALUE", num_args = 1..)]
    command_property: Vec<String>,
    /// The older name of --command-property
    #[arg(long, value_name = "NAME=VALUE", num_args = 1..)]
    producer_props: Vec<String>,
    /// The older name of --command-config
    #[arg(long = "producer.config", value_name = "FILE")]
    producer_config: Option<PathBuf>,
    /// Write in transactions with this id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Write in transactions, and commit each after this long [default: 3000]
    #[arg(long, value_name = "MS")]
    transaction_duration_ms: Option<i64>,
    /// Print a second summary without the first N records
    #[arg(long, value_name = "N", default_value_t = 0)]
    warmup_records: i64,
    /// The time between two reports
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    reporting_interval: i64,
    /// Print the producer's metrics at the end
    #[arg(long)]
    print_metrics: bool,
    #[command(flatten)]
    output: Output,
}

/// Runs the command until every record has its outcome.
pub async fn run(args: ProducerPerfArgs) -> Result<(), Failure> {
    if let Some(mistake) = args.mistake() {
        return Err(Failure::new(mistake).with_stock_prefix("kafka-producer-perf-test: error: "));
    }
    let payloads = Payloads::new(&args.payload, args.output)?;
    let (cluster, producer, transaction_length) = connect(&args).await?;
    if args.warmup_records > 0 {
        args.output.line(format_args!(
            "Warmup first {} records. Steady state results will print after the complete test summary.",
            args.warmup_records
        ));
    }
    let interval = Duration::from_millis(args.reporting_interval.cast_unsigned());
    let stats = Stats::new(args.num_records.cast_unsigned(), interval, args.output);
    let writer = Writer {
        producer,
        topic: args.topic.as_str().into(),
        max_block: cluster.request_timeout(),
    };
    let load = Load { writer, payloads, transaction_length, stats: Arc::new(Mutex::new(stats)) };
    let stop = Stop::on_signal();
    let written = stop.or(Box::pin(load.write(&args))).await;
    let producer = &load.writer.producer;
    if written.is_err() || stop.is_set() {
        // If the abort fails too, the coordinator aborts the transaction when its time is over.
        let _ = tokio::time::timeout(ABORT_LIMIT, producer.abort_transaction()).await;
    }
    written?;
    let requests = args.print_metrics.then(|| producer.totals());
    load.stats.lock().print_summary(requests, cluster.client_id());
    if load.stats.lock().has_failures() {
        failure::defer("Some records were not written.", || {});
    }
    stop.verdict()
}

impl ProducerPerfArgs {
    fn mistake(&self) -> Option<&'static str> {
        let lists = [&self.command_property, &self.producer_props].map(|list| !list.is_empty());
        let files = [&self.bootstrap.command_config, &self.producer_config].map(Option::is_some);
        let has_properties = lists.contains(&true) || files.contains(&true);
        Some(if self.num_records <= 0 {
            "--num-records should be greater than zero."
        } else if self.warmup_records >= self.num_records {
            "The value for --warmup-records must be strictly fewer than the number of records in \
             the test, --num-records."
        } else if self.bootstrap.bootstrap_server.is_none()
            && !has_properties
            && dialect::is_stock()
        {
            "At least one of --bootstrap-server, --command-property, --producer-props, \
             --producer.config or --command-config must be specified."
        } else if lists == [true, true] {
            "--command-property and --producer-props cannot be specified together."
        } else if files == [true, true] {
            "--command-config and --producer.config cannot be specified together."
        } else if self.transaction_duration_ms.is_some_and(|ms| ms <= 0) {
            "--transaction-duration-ms should be greater than zero."
        } else if self.reporting_interval <= 0 {
            "--reporting-interval should be greater than zero."
        } else {
            self.payload.mistake()?
        })
    }

    fn properties(&self) -> Result<GivenProperties, Failure> {
        let mut arguments = &self.command_property;
        if !self.producer_props.is_empty() {
            self.output.note(deprecation("producer-props", "command-property"));
            arguments = &self.producer_props;
        }
        let file = read_config(
            &self.bootstrap,
            "producer.config",
            self.producer_config.as_ref(),
            self.output,
        )?;
        if let Some(bare) = arguments.iter().find(|argument| !argument.contains('=')) {
            return Err(Failure::new(format!("Invalid property: {bare}")));
        }
        let mut given = file.with_arguments(arguments);
        given.resolve_providers()?;
        given.set_default("client.id", "perf-producer-client");
        Ok(given)
    }
}

/// The producer, and how long its transactions last if it has any.
async fn connect(
    args: &ProducerPerfArgs,
) -> Result<(ClusterClient, Producer, Option<Duration>), Failure> {
    let mut given = args.properties()?;
    let configured = given.take("transactional.id");
    let random = |_| format!("performance-producer-{}", this_host().random.uuid());
    let id = args
        .transactional_id
        .clone()
        .or(configured)
        .or_else(|| args.transaction_duration_ms.map(random));
    let timeout = span(&mut given, "transaction.timeout.ms", 60_000)?;
    let (cluster, options) = connect_producer(&args.bootstrap, "producer-perf-test", given)?;
    let Some(id) = id else {
        return Ok((cluster.clone(), Producer::new(&cluster, options), None));
    };
    if !options.idempotent {
        return Err(Failure::new(
            "Cannot set a transactional.id without also enabling idempotence.",
        ));
    }
    let producer = Producer::transactional(&cluster, options, &id, timeout).await;
    let length_ms = args.transaction_duration_ms.map_or(DEFAULT_TRANSACTION_MS, i64::cast_unsigned);
    Ok((cluster, producer.map_err(|error| thrown(&error))?, Some(Duration::from_millis(length_ms))))
}

struct Load {
    writer: Writer,
    payloads: Payloads,
    transaction_length: Option<Duration>,
    stats: Arc<Mutex<Stats>>,
}

impl Load {
    async fn write(&self, args: &ProducerPerfArgs) -> Result<(), Failure> {
        let mut throttle = Throttle::new(args.throughput);
        let mut transaction_began = None;
        for number in 0..args.num_records {
            throttle.wait().await;
            if number > 0 && number == args.warmup_records {
                self.stats.lock().begin_steady_state();
            }
            let record = self.payloads.record(number.cast_unsigned());
            let bytes = record.value.as_ref().map_or(0, |value| value.len());
            let stats = self.stats.clone();
            let sent_at = Instant::now();
            let is_steady = number >= args.warmup_records;
            let done = move |outcome| stats.lock().note(&outcome, sent_at, bytes, is_steady);
            let is_queued = self.writer.send(record, done).await;
            let Some(length) = self.transaction_length else { continue };
            if !is_queued || self.stats.lock().has_failures() {
                return Err(Failure::new(
                    "Cannot execute transactional method because we are in an error state",
                ));
            }
            if sent_at - *transaction_began.get_or_insert(sent_at) >= length {
                self.flush_and_commit().await?;
                transaction_began = None;
            }
        }
        self.flush_and_commit().await
    }

    async fn flush_and_commit(&self) -> Result<(), Failure> {
        self.writer.producer.commit_transaction().await.map_err(|error| thrown(&error))
    }
}

fn thrown(error: &ClientError) -> Failure {
    Failure::new(java::exception(error))
}
