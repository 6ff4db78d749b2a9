//! `millrace consumer-perf-test`: reads records in a group and reports the throughput (Kafka class
//! `ConsumerPerformance`).

mod report;
mod share;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use millrace_client::{ClientError, Rebalance, this_host};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::properties::{GivenProperties, warn_of_options};
use millrace_command_support::stop::Stop;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_host::Mutex;
use millrace_model::Timestamp;
use tokio::time::timeout;

use crate::date_format::DateFormat;
use crate::workload::{Reader, by_partition, impose};
use report::{Report, Sample};
pub use share::{SharePerfArgs, run_share};

/// How long the consumer tries to leave its group, as Kafka's does.
const CLOSE_LIMIT: Duration = Duration::from_secs(30);

/// Read records in a group, and report the throughput.
#[derive(Args, Debug)]
pub struct ConsumerPerfArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to read
    #[arg(long)]
    topic: Option<String>,
    /// The topics to read, as a regular expression
    #[arg(long, value_name = "REGEX")]
    include: Option<String>,
    /// How many records to read
    #[arg(long, value_name = "N")]
    num_records: Option<i64>,
    /// The older name of --num-records
    #[arg(long, value_name = "N")]
    messages: Option<i64>,
    /// The group [default: perf-consumer- and a random number]
    #[arg(long)]
    group: Option<String>,
    /// Start at the end of partitions for which the group has no committed offset
    #[arg(long)]
    from_latest: bool,
    /// The maximum bytes to fetch from one partition in a request [default: 1048576]
    #[arg(long, value_name = "BYTES")]
    fetch_size: Option<i32>,
    /// Exit if no record arrives for this long
    #[arg(long, value_name = "MS", default_value = "10000", num_args = 0..=1, default_missing_value = "10000")]
    timeout: u64,
    /// Print a line for each reporting interval instead of the summary
    #[arg(long)]
    show_detailed_stats: bool,
    /// The length of a reporting interval
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    reporting_interval: u64,
    /// How times are printed, as a pattern of Java's SimpleDateFormat; they are in UTC
    #[arg(long, value_name = "PATTERN", default_value = "yyyy-MM-dd HH:mm:ss:SSS")]
    date_format: String,
    /// Do not print the column names
    #[arg(long)]
    hide_header: bool,
    /// Print the consumer's metrics at the end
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
    #[arg(long, hide = true)]
    threads: Option<i32>,
    #[arg(long, hide = true)]
    num_fetch_threads: Option<i32>,
    #[command(flatten)]
    output: Output,
}

/// Runs the command until it has the records, or none came for `--timeout`.
pub async fn run(args: ConsumerPerfArgs) -> Result<(), Failure> {
    let wanted = args.check()?;
    if !args.hide_header {
        args.output.line(report::header(args.show_detailed_stats));
    }
    let mut reader = connect(&args)?;
    if args.reporting_interval == 0 {
        return Err(Failure::new("Reporting interval must be greater than 0."));
    }
    let report = Report { dates: DateFormat::new(&args.date_format)?, output: args.output };
    let stop = Stop::on_signal();
    let mut counter = Counter::new(&mut reader);
    let first = counter.sample();
    let read = stop.or(Box::pin(counter.read(&mut reader, &args, wanted, &report))).await;
    let last = counter.sample();
    let client_id = reader.cluster.client_id().to_owned();
    reader.close(CLOSE_LIMIT).await;
    read?;
    if last.records < wanted && !stop.is_set() {
        args.output.note(format_args!(
            "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) \
             exceeded. You can use the --timeout option to increase the timeout.",
            args.timeout
        ));
    }
    let metrics_of = args.print_metrics.then_some(client_id.as_str());
    report.print_total(&first, &last, !args.show_detailed_stats, metrics_of);
    stop.verdict()
}

impl ConsumerPerfArgs {
    /// Checks the options; returns how many records to read.
    fn check(&self) -> Result<u64, Failure> {
        let one_of = |names| {
            Failure::new(format!("Exactly one of the following arguments is required: {names}"))
        };
        if self.topic.is_some() == self.include.is_some() {
            return Err(one_of("[topic], [include]"));
        }
        let wanted = self
            .num_records
            .xor(self.messages)
            .ok_or_else(|| one_of("[messages], [num-records]"))?;
        if self.consumer_config.is_some() && self.bootstrap.command_config.is_some() {
            return Err(Failure::conflict("consumer.config", "command-config"));
        }
        if self.messages.is_some() {
            self.output.note("Warning: --messages is deprecated. Use --num-records instead.");
        }
        if self.consumer_config.is_some() {
            self.output
                .note("Warning: --consumer.config is deprecated. Use --command-config instead.");
        }
        warn_of_options(&[
            ("socket-buffer-size", self.socket_buffer_size.is_some()),
            ("threads", self.threads.is_some()),
            ("num-fetch-threads", self.num_fetch_threads.is_some()),
        ]);
        Ok(wanted.try_into().unwrap_or(0))
    }
}

fn connect(args: &ConsumerPerfArgs) -> Result<Reader, Failure> {
    let file = args.bootstrap.command_config.as_ref().or(args.consumer_config.as_ref());
    let mut given = GivenProperties::read(file)?.with_arguments(&args.command_property);
    given.resolve_providers()?;
    given.set_default("client.id", "perf-consumer-client");
    impose(&mut given, "auto.offset.reset", if args.from_latest { "latest" } else { "earliest" });
    if let Some(bytes) = args.fetch_size {
        given.set("max.partition.fetch.bytes", bytes);
    }
    // As in Kafka, `group.id` is not used: a test must not move the offsets of an application.
    let random = || format!("perf-consumer-{}", this_host().random.range(0..100_000));
    let group = args.group.clone().unwrap_or_else(random);
    Reader::connect(&args.bootstrap, "consumer-perf-test", given, &group)
}

async fn subscribe(reader: &mut Reader, args: &ConsumerPerfArgs) -> Result<(), Failure> {
    if let Some(topic) = &args.topic {
        return reader.subscribe(topic).await.map_err(caught);
    }
    let filter = TopicFilter::new(args.include.as_deref().unwrap_or_default())?;
    let is_wanted = |name: &str, is_internal: bool| !is_internal && filter.matches(name);
    let topics = reader.cluster.find_topics(filter.prefix(), &is_wanted).await?;
    reader.member.subscribe(topics.iter().map(|topic| topic.name.clone()).collect());
    Ok(())
}

fn caught(error: ClientError) -> Failure {
    Failure::new(java::message(&error))
}

/// Counts what the consumer has read so far.
struct Counter {
    began: (Instant, Timestamp),
    records: u64,
    bytes: u64,
    /// The time that the member has spent without partitions, up to its last assignment.
    rebalancing: Arc<Mutex<Duration>>,
}

impl Counter {
    fn new(reader: &mut Reader) -> Counter {
        let began = (Instant::now(), reader.cluster.host().clock.wall());
        let rebalancing = Arc::new(Mutex::new(Duration::ZERO));
        let sum = rebalancing.clone();
        let mut since = began.0;
        let mut owned = 0;
        reader.member.on_rebalance(move |change| {
            match change {
                Rebalance::Revoked(partitions) => owned -= partitions.len(),
                Rebalance::Assigned(partitions) => {
                    if owned == 0 {
                        *sum.lock() += since.elapsed();
                    }
                    owned += partitions.len();
                }
            }
            since = Instant::now();
        });
        Counter { began, records: 0, bytes: 0, rebalancing }
    }

    fn sample(&self) -> Sample {
        Sample {
            time: self.began.1.after(self.began.0.elapsed()),
            records: self.records,
            bytes: self.bytes,
            rebalance_ms: self.rebalancing.lock().as_millis() as u64,
        }
    }

    async fn read(
        &mut self,
        reader: &mut Reader,
        args: &ConsumerPerfArgs,
        wanted: u64,
        report: &Report,
    ) -> Result<(), Failure> {
        let progress = Progress::new("records read", Some(wanted));
        let limit = Duration::from_millis(args.timeout);
        let mut reported = self.sample();
        let Ok(subscribed) = timeout(limit, subscribe(reader, args)).await else { return Ok(()) };
        subscribed?;
        while self.records < wanted {
            let Ok(records) = timeout(limit, reader.poll()).await else { break };
            let records = records.map_err(caught)?;
            let fields = records.iter().flat_map(|record| [&record.key, &record.value]).flatten();
            self.bytes += fields.map(|bytes| bytes.len() as u64).sum::<u64>();
            self.records += records.len() as u64;
            for last in by_partition(&records).filter_map(<[_]>::last) {
                reader.member.mark_processed(last);
            }
            progress.set(self.records);
            let sample = self.sample();
            if args.show_detailed_stats && sample.ms_since(&reported) >= args.reporting_interval {
                progress.suspend(|| report.print_interval(&reported, &sample));
                reported = sample;
            }
        }
        Ok(())
    }
}
