//! `millrace bench consume`: how fast a topic is read.

use std::time::{Duration, Instant};

use clap::Args;
use millrace_client::{ClusterClient, Consumer, ConsumerOptions, StartPosition, TopicMetadata};
use millrace_model::Offset;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use serde_json::json;

use super::ReportArgs;
use super::live::Live;
use super::report::{ProcessorTime, Report, verdict};
use super::schedule::Window;
use super::stats::BenchStats;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::stop::Stop;

/// Read a topic from its beginning, as fast as possible.
///
/// Reads what was there at the start, once; with --duration over and over for so long. Batches are
/// checked and counted, not taken apart. Megabytes are those on the wire, compressed if they are.
///
/// Exits with code 1 when nothing could be measured.
#[derive(Args, Debug)]
pub struct ConsumeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic
    #[arg(long, value_name = "TOPIC", default_value = "millrace-bench")]
    topic: String,
    /// Stop after this many records
    #[arg(long, visible_alias = "messages", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    records: Option<u64>,
    /// Read the topic repeatedly from the beginning for this many seconds
    #[arg(long, value_name = "SECONDS")]
    duration: Option<f64>,
    /// The warm-up time, which is not measured, in seconds; needs --duration
    #[arg(long, value_name = "SECONDS", default_value_t = 0.0, requires = "duration")]
    warm_up: f64,
    /// How many consumers, which share the partitions
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    consumers: u16,
    /// The maximum size of a fetch response, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 50 << 20, value_parser = clap::value_parser!(i32).range(1..))]
    fetch_size: i32,
    /// Bytes of one partition in an answer
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20, value_parser = clap::value_parser!(i32).range(1..))]
    max_partition_bytes: i32,
    #[command(flatten)]
    report_args: ReportArgs,
}

/// Runs `millrace bench consume`.
pub async fn run(args: ConsumeArgs) -> Result<(), Failure> {
    let cluster = args.bootstrap.cluster("bench-consume")?;
    let topic = cluster.wait_topic_ready(&args.topic, false).await;
    let topic = topic.map_err(|error| Failure::new(format!("{}: {error}", args.topic)))?;
    let consumers = usize::from(args.consumers).min(topic.partitions.len().max(1));
    let shares = share_out(&cluster, &topic, consumers).await?;
    let window = window(&args)?;
    let stop = Stop::on_interrupt();
    let stats = BenchStats::new(window, consumers);
    let processor = ProcessorTime::start();
    let live = Live::show(&args.report_args, &stats);
    let mut tasks = Vec::new();
    for (index, share) in shares.into_iter().enumerate() {
        let reader = Reader {
            cluster: cluster.clone(),
            options: ConsumerOptions {
                max_bytes: args.fetch_size,
                max_partition_bytes: args.max_partition_bytes,
                ..ConsumerOptions::default()
            },
            topic: args.topic.clone(),
            share,
            index,
            again: args.duration.is_some(),
            most: args.records,
            stats: stats.clone(),
            stop: stop.clone(),
        };
        tasks.push(tokio::spawn(reader.run()));
    }
    for task in tasks {
        let ended = task.await;
        ended.map_err(|_| Failure::new("a consumer panicked"))??;
    }
    drop(live);
    let settings = json!({
        "topic": args.topic,
        "partitions": topic.partitions.len(),
        "consumers": consumers,
        "fetch_size": args.fetch_size,
        "max_partition_bytes": args.max_partition_bytes,
    });
    let mut report = Report::of("consume", settings);
    report.throughput(&stats);
    report.client(processor.cores());
    report.print(&args.report_args);
    verdict(&stats, 0, &stop)
}

fn window(args: &ConsumeArgs) -> Result<Window, Failure> {
    let span = |seconds: f64| {
        let span = Duration::try_from_secs_f64(seconds);
        span.map_err(|_| Failure::new(format!("{seconds} is not a valid duration")))
    };
    let now = Instant::now();
    let warm_up = span(args.warm_up)?;
    Ok(match args.duration {
        Some(duration) => Window::timed(now, warm_up, span(duration)?),
        None => Window::open(now, warm_up),
    })
}

/// A partition, and what to read of it.
struct Range {
    partition: i32,
    from: Offset,
    to: Offset,
}

/// The partitions of each consumer, without those that are empty.
async fn share_out(
    cluster: &ClusterClient,
    topic: &TopicMetadata,
    consumers: usize,
) -> Result<Vec<Vec<Range>>, Failure> {
    let mut shares: Vec<Vec<Range>> = Vec::new();
    shares.resize_with(consumers, Vec::new);
    let mut filled = 0;
    for partition in topic.partitions.iter().map(|partition| partition.index) {
        let from = cluster.list_offset(&topic.name, partition, EARLIEST).await?;
        let to = cluster.list_offset(&topic.name, partition, LATEST).await?;
        if from < to {
            shares[filled % consumers].push(Range { partition, from, to });
            filled += 1;
        }
    }
    if filled == 0 {
        let name = &topic.name;
        return Err(Failure::new(format!(
            "{name} holds no records; `millrace bench produce --topic {name}` writes some"
        )));
    }
    Ok(shares)
}

struct Reader {
    cluster: ClusterClient,
    options: ConsumerOptions,
    topic: String,
    share: Vec<Range>,
    index: usize,
    again: bool,
    most: Option<u64>,
    stats: BenchStats,
    stop: Stop,
}

impl Reader {
    async fn run(self) -> Result<(), Failure> {
        if self.share.is_empty() {
            return Ok(());
        }
        let mut consumer = Consumer::new(&self.cluster, self.options);
        loop {
            for range in &self.share {
                let start = StartPosition::At(range.from);
                consumer.assign(&self.topic, range.partition, start).await?;
            }
            while !self.is_through(&consumer) {
                for fetched in consumer.poll_batches().await? {
                    let counted = fetched.count_records()?;
                    let bytes = fetched.batches.len() as u64;
                    self.stats.read(self.index, counted, bytes);
                }
                if self.is_over() {
                    return Ok(());
                }
            }
            if !self.again {
                return Ok(());
            }
        }
    }

    fn is_over(&self) -> bool {
        self.stop.is_set()
            || self.stats.window().is_over(Instant::now())
            || self.most.is_some_and(|most| self.stats.totals().records >= most)
    }

    fn is_through(&self, consumer: &Consumer) -> bool {
        self.share.iter().all(|range| {
            let position = consumer.position(&self.topic, range.partition);
            position.is_some_and(|(next, _)| next >= range.to)
        })
    }
}
