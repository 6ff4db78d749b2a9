//! `millrace bench produce`: throughput, and the time from when a record was meant to be sent to
//! its acknowledgement.

use std::sync::Arc;

use clap::Args;
use serde_json::json;

use super::ReportArgs;
use super::client::ProducerArgs;
use super::live::Live;
use super::load::{Load, LoadArgs};
use super::report::{ProcessorTime, Report, merge, verdict};
use super::stats::BenchStats;
use super::topic::TopicArgs;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::stop::Stop;
use millrace_tools::measure::Pool;

/// Write records, as fast as possible or at a steady rate, and measure acknowledgements.
///
/// At a steady rate (--throughput) latency counts from the moment at which a record was due, also
/// where the cluster fell behind and it was sent later, so that a stall counts for all it delayed.
/// Without a rate, latency is mostly the queue in the producer: read it with the throughput.
///
/// Exits with code 1 when nothing could be measured, and with 2 when records failed.
#[derive(Args, Debug)]
pub struct ProduceArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    topic: TopicArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Records per second for all producers together; -1 for no limit
    #[arg(
        long,
        value_name = "RECORDS/S",
        default_value_t = -1.0
    )]
    throughput: f64,
    #[command(flatten)]
    producer: ProducerArgs,
    #[command(flatten)]
    report_args: ReportArgs,
}

/// Runs `millrace bench produce`.
pub async fn run(args: ProduceArgs) -> Result<(), Failure> {
    let options = args.producer.options()?;
    let cluster = args.bootstrap.cluster("bench-produce")?;
    let topic = args.topic.ready(&cluster).await?;
    let producers = usize::from(args.producer.producers);
    let stop = Stop::on_interrupt();
    let stats = BenchStats::new(args.load.window()?, producers);
    let load = Load {
        cluster: cluster.clone(),
        options,
        topic: args.topic.topic.clone(),
        rate: rate(args.throughput)?,
        producers,
        stats: stats.clone(),
        stop: stop.clone(),
        args: args.load.clone(),
    };
    let pool = Pool::new(args.load.record_size);
    let bytes = args.load.record_size;
    let mark = move |_, number, _| pool.piece(number, bytes);
    let processor = ProcessorTime::start();
    let live = Live::show(&args.report_args, &stats);
    load.run(Arc::new(mark), None).await?;
    drop(live);
    let mut settings = args.producer.settings();
    let topic_settings = json!({
        "topic": args.topic.topic,
        "partitions": topic.partitions.len(),
        "record_size": bytes,
        "throughput": args.throughput,
    });
    merge(&mut settings, topic_settings);
    let mut report = Report::of("produce", settings);
    report.throughput(&stats);
    let label = if args.throughput > 0.0 { "latency" } else { "in queue" };
    report.latencies(label, "latency_ms", &stats.totals().latencies);
    report.client(processor.cores());
    report.print(&args.report_args);
    args.topic.end(&cluster).await?;
    verdict(&stats, 0, &stop)
}

/// Reads `--throughput` as records a second; `None` for -1, which means no limit.
pub fn rate(given: f64) -> Result<Option<f64>, Failure> {
    match given {
        -1.0 => Ok(None),
        rate if rate > 0.0 && rate.is_finite() => Ok(Some(rate)),
        other => Err(Failure::new(format!(
            "--throughput {other} is neither -1 nor a number of records per second"
        ))),
    }
}
