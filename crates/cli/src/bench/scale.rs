//! `millrace bench scale`: a topic for each device.
//!
//! The steps send Kafka's requests themselves, each for thousands of topics. A producer or consumer
//! would keep state for every topic, and the bench would measure that.

mod failover;
mod records;
mod topics;

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::stop::Stop;
use millrace_tools::commands::topics::parse_configs;
use serde_json::{Value, json};

use super::produce::rate;
use super::report::{Report, rounded};
use super::{INTERRUPTED, ReportArgs};
use records::Records;
use topics::Topics;

/// The pause before a request is repeated for the topics that it failed for.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Create very many topics of one partition, write to them, read all back, and delete them.
///
/// Each step prints its result when it ends; with JSON, as an object on a line. `failover` writes
/// until you kill a broker. It then times writes to 100 topics that were in use and 100 others, and
/// waits until the leader of every topic answers. `pause` waits for a line of standard input.
///
/// Exits with code 1 when a step failed, and with 2 when records were lost.
#[derive(Args, Debug)]
pub struct ScaleArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// How many topics
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    topics: u32,
    /// What the names of the topics begin with; seven digits follow
    #[arg(long, value_name = "TEXT", default_value = "millrace-scale-")]
    prefix: String,
    /// The replication factor [default: the cluster's default]
    #[arg(long, value_name = "N")]
    replication_factor: Option<i16>,
    /// A setting of each topic, as millrace.durability=page-cache; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    topic_config: Vec<String>,
    /// What to do, in this order
    #[arg(
        long,
        value_name = "STEP,...",
        value_enum,
        value_delimiter = ',',
        default_value = "create,write,read,in-sync,delete"
    )]
    steps: Vec<ScaleStep>,
    /// How many topics are written at a time; after a record to each, the window moves by a tenth
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    window: u32,
    /// How many records `write` writes
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    records: u32,
    /// Bytes of a record's value: random letters
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = clap::value_parser!(u16).range(..=10_000))]
    record_size: u16,
    /// Records per second; -1 for no limit
    #[arg(long, value_name = "RECORDS/S", default_value_t = 5_000.0)]
    throughput: f64,
    /// Fail a step after this many seconds without progress
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
    #[command(flatten)]
    report_args: ReportArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ScaleStep {
    /// Create the missing topics, a thousand at a time
    Create,
    /// Write to a moving window of topics, with acks=all
    Write,
    /// Find each acknowledged record of this run at its offset
    Read,
    /// Wait until all replicas of all topics are in sync
    InSync,
    /// Time the loss of a broker
    Failover,
    /// Wait for a line of standard input
    Pause,
    /// Delete the topics, a thousand at a time
    Delete,
}

/// Ends the retries of a step that has made no progress for `--timeout`.
struct Patience {
    limit: Duration,
    progress_at: Instant,
}

impl Patience {
    fn new(limit: Duration) -> Patience {
        Patience { limit, progress_at: Instant::now() }
    }

    /// Pauses before the next try, a twentieth of the wait so far. Fails with `obstacle` if the
    /// time is over.
    async fn wait(&self, obstacle: &str) -> Result<(), Failure> {
        let waited = self.progress_at.elapsed();
        if waited >= self.limit {
            let seconds = self.limit.as_secs();
            return Err(Failure::new(format!("no progress for {seconds} s: {obstacle}")));
        }
        tokio::time::sleep(RETRY_PAUSE.max(waited / 20)).await;
        Ok(())
    }
}

/// Runs `millrace bench scale`.
pub async fn run(args: ScaleArgs) -> Result<(), Failure> {
    let stop = Stop::on_interrupt();
    stop.or(Box::pin(run_steps(&args))).await?;
    if stop.is_set() {
        let message = "interrupted: the same command with `--steps delete` removes the topics";
        return Err(Failure::new(message).with_exit_code(INTERRUPTED));
    }
    Ok(())
}

async fn run_steps(args: &ScaleArgs) -> Result<(), Failure> {
    let configs = parse_configs(&args.topic_config)?;
    let rate = rate(args.throughput)?;
    let cluster = args.bootstrap.cluster("bench-scale")?;
    cluster.refresh(Some(&[]), false).await?;
    let timeout = Duration::from_secs(args.timeout.into());
    let topics = &mut Topics::new(cluster, &args.prefix, args.topics, timeout);
    let records = &mut Records::new(args.record_size.into());
    for step in &args.steps {
        let began = Instant::now();
        match step {
            ScaleStep::Create => {
                let created = topics.create(args.replication_factor, &configs).await?;
                args.print_rate("create", created, "topics", began);
            }
            ScaleStep::Write => {
                records.write_window(topics, args.window, args.records, rate).await?;
                args.print_rate("write", args.records as usize, "records", began);
            }
            ScaleStep::Read => {
                let found = records.read_back(topics).await?;
                args.print_rate("read", found, "records", began);
            }
            ScaleStep::InSync => {
                topics.wait_in_sync().await?;
                args.print_rate("in-sync", args.topics as usize, "topics", began);
            }
            ScaleStep::Failover => Box::pin(failover::measure(args, topics, records)).await?,
            ScaleStep::Pause => {
                args.print("pause", "press Enter to continue".to_owned(), &[]);
                let reading = tokio::task::spawn_blocking(|| std::io::stdin().lines().next());
                reading.await.ok().flatten().transpose()?;
            }
            ScaleStep::Delete => {
                let deleted = topics.delete().await?;
                records.forget();
                args.print_rate("delete", deleted, "topics", began);
            }
        }
    }
    Ok(())
}

impl ScaleArgs {
    fn print_rate(&self, step: &'static str, count: usize, unit: &str, began: Instant) {
        let seconds = began.elapsed().as_secs_f64().max(1e-6);
        let rate = count as f64 / seconds;
        let text = format!("{count} {unit} in {seconds:.2} s, {rate:.0} a second");
        let fields =
            [(unit, count.into()), ("seconds", rounded(seconds)), ("per_second", rounded(rate))];
        self.print(step, text, &fields);
    }

    fn print(&self, step: &'static str, text: String, fields: &[(&str, Value)]) {
        let settings = json!({
            "window": self.window.min(self.topics),
            "record_size": self.record_size,
            "throughput": self.throughput,
        });
        let mut report = Report::of("scale", settings);
        report.line(step, text, &[fields, &[("step", step.into())]].concat());
        report.print(&self.report_args);
    }
}
