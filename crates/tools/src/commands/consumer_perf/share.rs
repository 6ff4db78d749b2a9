//! `millrace share-consumer-perf-test`: takes records from a queue and reports the throughput (Kafka
//! class `ShareConsumerPerformance`). All consumers run on one thread.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures::future::{join_all, try_join_all};
use millrace_client::Verdict;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::properties::{GivenProperties, warn_of_options};
use millrace_command_support::stop::Stop;
use millrace_model::Timestamp;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::caught;
use super::report::Sample;
use crate::admin::exclude;
use crate::date_format::DateFormat;
use crate::measure::{MEBIBYTE, Metrics};
use crate::share_reader::ShareReader;

const HEADER: &str = "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, \
                      data.consumed.in.nMsg, fetch.time.ms";

/// The largest `group.share.max.size`.
const MAX_CONSUMERS: i64 = 1_000;

/// Take records from a queue, and report the throughput.
#[derive(Args, Debug)]
pub struct SharePerfArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to read
    #[arg(long)]
    topic: String,
    /// How many records to read
    #[arg(long, value_name = "N")]
    num_records: Option<i64>,
    /// The older name of --num-records
    #[arg(long, value_name = "N")]
    messages: Option<i64>,
    /// The share group; a new group starts at its share.auto.offset.reset
    #[arg(long, default_value = "perf-share-consumer")]
    group: String,
    /// How many consumers share the records
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=MAX_CONSUMERS))]
    threads: u16,
    /// The maximum bytes to fetch in a request [default: 1048576]
    #[arg(long, value_name = "BYTES")]
    fetch_size: Option<i32>,
    /// Exit if no record arrives for this long
    #[arg(long, value_name = "MS", default_value = "10000", num_args = 0..=1, default_missing_value = "10000")]
    timeout: u64,
    /// Print a line for each consumer and interval
    #[arg(long)]
    show_detailed_stats: bool,
    /// The length of a reporting interval
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    reporting_interval: u64,
    /// Print a summary for each consumer
    #[arg(long)]
    show_consumer_stats: bool,
    /// How times are printed, as a pattern of Java's SimpleDateFormat; they are in UTC
    #[arg(long, value_name = "PATTERN", default_value = "yyyy-MM-dd HH:mm:ss:SSS")]
    date_format: String,
    /// Do not print the column names
    #[arg(long)]
    hide_header: bool,
    /// Print the metrics of each consumer at the end
    #[arg(long)]
    print_metrics: bool,
    /// Consumer properties, which override those in the file
    #[arg(long, value_name = "NAME=VALUE", num_args = 1..)]
    command_property: Vec<String>,
    /// The older name of --command-config
    #[arg(long = "consumer.config", value_name = "FILE")]
    consumer_config: Option<PathBuf>,
    #[arg(long, hide = true)]
    socket_buffer_size: Option<i32>,
    #[command(flatten)]
    output: Output,
}

/// What all consumers of a test share.
struct Test<'a> {
    args: &'a SharePerfArgs,
    dates: DateFormat,
    began: (Instant, Timestamp),
    wanted: u64,
    read: Cell<u64>,
    progress: Progress,
}

/// One consumer, and what it has read.
struct Worker {
    /// Its number, from 1.
    number: u16,
    reader: ShareReader,
    records: u64,
    bytes: u64,
}

/// Runs the command until it has the records, or none came for `--timeout`.
pub async fn run_share(args: SharePerfArgs) -> Result<(), Failure> {
    let wanted = args.check()?;
    if !args.hide_header {
        args.output.line(HEADER);
    }
    let first = connect(&args)?;
    refuse_if(args.reporting_interval == 0, "Reporting interval must be greater than 0.")?;
    let mut workers = Vec::from_iter((1..=args.threads).map(|number| Worker {
        number,
        reader: first.another(),
        records: 0,
        bytes: 0,
    }));
    let test = Test {
        args: &args,
        dates: DateFormat::new(&args.date_format)?,
        began: (Instant::now(), first.cluster.host().clock.wall()),
        wanted,
        read: Cell::new(0),
        progress: Progress::new("records read", Some(wanted)),
    };
    let stop = Stop::on_signal();
    let reading = try_join_all(workers.iter_mut().map(|worker| Box::pin(worker.read(&test))));
    let read = stop.or(async { reading.await.map(drop) }).await;
    let ended_at = test.now();
    join_all(workers.iter_mut().map(|worker| worker.reader.close())).await;
    workers.iter_mut().for_each(|worker| worker.reader.warn_of_unconfirmed());
    read?;
    test.progress.suspend(|| test.print_total(&workers, ended_at, stop.is_set()));
    stop.verdict()
}

impl SharePerfArgs {
    /// Checks the options; returns how many records to read.
    fn check(&self) -> Result<u64, Failure> {
        let wanted = self.num_records.xor(self.messages).ok_or_else(|| {
            Failure::new(
                "Exactly one of the following arguments is required: [messages], [num-records]",
            )
        })?;
        let new_file = ("command-config", self.bootstrap.command_config.is_some());
        exclude(("consumer.config", self.consumer_config.is_some()), &[new_file])?;
        if self.messages.is_some() {
            self.output.note("Warning: --messages is deprecated. Use --num-records instead.");
        }
        if self.consumer_config.is_some() {
            self.output
                .note("Warning: --consumer.config is deprecated. Use --command-config instead.");
        }
        warn_of_options(&[("socket-buffer-size", self.socket_buffer_size.is_some())]);
        Ok(wanted.try_into().unwrap_or(0))
    }
}

fn connect(args: &SharePerfArgs) -> Result<ShareReader, Failure> {
    let file = args.bootstrap.command_config.as_ref().or(args.consumer_config.as_ref());
    let mut given = GivenProperties::read(file)?.with_arguments(&args.command_property);
    given.resolve_providers()?;
    given.set_default("client.id", "perf-share-consumer-client");
    match args.fetch_size {
        Some(bytes) => given.set("fetch.max.bytes", bytes),
        None => given.set_default("fetch.max.bytes", 1 << 20),
    }
    ShareReader::connect(&args.bootstrap, "share-perf-test", given, &args.group, &args.topic)
}

impl Worker {
    async fn read(&mut self, test: &Test<'_>) -> Result<(), Failure> {
        let args = test.args;
        let limit = Duration::from_millis(args.timeout);
        let mut idle_since = Instant::now();
        let mut reported = self.sample(test.now());
        while test.read.get() < test.wanted && idle_since.elapsed() <= limit {
            let rest = limit.saturating_sub(idle_since.elapsed());
            let others_are_done = async {
                while test.read.get() < test.wanted {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            let records = tokio::select! {
                biased;
                records = self.reader.poll() => records.map_err(caught)?,
                _ = timeout(rest, others_are_done) => break,
            };
            self.reader.warn_of_unconfirmed();
            if records.is_empty() {
                continue;
            }
            idle_since = Instant::now();
            for record in &records {
                self.reader.member.acknowledge(record, Verdict::Accept);
            }
            let fields = records.iter().flat_map(|record| [&record.key, &record.value]).flatten();
            self.bytes += fields.map(|bytes| bytes.len() as u64).sum::<u64>();
            self.records += records.len() as u64;
            test.read.set(test.read.get() + records.len() as u64);
            test.progress.set(test.read.get());
            let sample = self.sample(test.now());
            if args.show_detailed_stats && sample.ms_since(&reported) >= args.reporting_interval {
                let (columns, mut document) = test.figures("interval", &reported, &sample);
                document["consumer"] = self.number.into();
                let line = format!("{columns} for share consumer {}", self.number);
                test.progress.suspend(|| args.output.print(line, &document));
                reported = sample;
            }
        }
        Ok(())
    }

    fn sample(&self, time: Timestamp) -> Sample {
        Sample { time, records: self.records, bytes: self.bytes, rebalance_ms: 0 }
    }
}

impl Test<'_> {
    fn now(&self) -> Timestamp {
        self.began.1.after(self.began.0.elapsed())
    }

    fn print_total(&self, workers: &[Worker], ended_at: Timestamp, is_stopped: bool) {
        let SharePerfArgs { output, timeout, .. } = self.args;
        let start = Sample { time: self.began.1, records: 0, bytes: 0, rebalance_ms: 0 };
        for worker in workers.iter().filter(|_| self.args.show_consumer_stats) {
            let (columns, mut document) =
                self.figures("consumer", &start, &worker.sample(ended_at));
            document["consumer"] = worker.number.into();
            let line = format!(
                "Share consumer {} having client id {} consumption metrics- {columns}",
                worker.number,
                worker.reader.cluster.client_id()
            );
            output.print(line, &document);
        }
        if self.read.get() < self.wanted && !is_stopped {
            output.note(format_args!(
                "WARNING: Exiting before consuming the expected number of records: timeout \
                 ({timeout} ms) exceeded. You can use the --timeout option to increase the timeout."
            ));
        }
        let bytes = workers.iter().map(|worker| worker.bytes).sum();
        let total = Sample { time: ended_at, records: self.read.get(), bytes, rebalance_ms: 0 };
        let (columns, mut document) = self.figures("total", &start, &total);
        output.line(columns);
        if self.args.print_metrics {
            let tables = workers.iter().map(|worker| {
                let values = worker.sample(ended_at).metrics(&start);
                let metrics = Metrics { group: "consumer-share-fetch-manager-metrics", values };
                output.line(metrics.table(worker.reader.cluster.client_id()));
                metrics.json()
            });
            document["metrics"] = tables.collect();
        }
        output.json(&document);
    }

    /// The columns of a line, and the same as JSON. Amounts are those of the whole run so far.
    fn figures(&self, report: &str, from: &Sample, to: &Sample) -> (String, Value) {
        let ms = to.ms_since(from);
        let [megabytes, rate] = to.rates(from, ms);
        let columns = format!(
            "{}, {}, {:.4}, {megabytes:.4}, {rate:.4}, {}, {ms}",
            self.dates.format(from.time),
            self.dates.format(to.time),
            to.bytes as f64 / MEBIBYTE,
            to.records
        );
        let document = json!({
            "report": report,
            "startTimestamp": from.time.get(),
            "endTimestamp": to.time.get(),
            "records": to.records,
            "bytes": to.bytes,
            "recordsPerSecond": rate,
            "mebibytesPerSecond": megabytes,
        });
        (columns, document)
    }
}
