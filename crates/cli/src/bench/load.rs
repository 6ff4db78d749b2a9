//! Producers: a thread for each decides when a record is due, and gives it to a client that sends in the
//! background.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use millrace_client::{ClusterClient, Producer, ProducerOptions, ProducerRecord};
use tokio::runtime::Handle;

use super::schedule::Window;
use super::stats::BenchStats;
use millrace_command_support::failure::Failure;
use millrace_command_support::stop::Stop;
use millrace_tools::measure::Pacer;

/// The largest `--record-size`.
const MAX_RECORD_BYTES: usize = 1 << 20;

/// How much is written, and how fast.
#[derive(Args, Clone, Debug)]
pub struct LoadArgs {
    /// How many records to write after the warm-up; without this option, --duration applies
    #[arg(long, visible_alias = "num-records", value_name = "N", conflicts_with = "duration", value_parser = clap::value_parser!(u64).range(1..))]
    records: Option<u64>,
    /// How long to measure after the warm-up, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0)]
    duration: f64,
    /// The warm-up time, which is not measured, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    warm_up: f64,
    /// Bytes of a record's value: random letters
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    pub record_size: usize,
}

impl LoadArgs {
    /// The window that is measured, beginning with the warm-up now.
    pub fn window(&self) -> Result<Window, Failure> {
        let seconds = |seconds: f64, name: &str| {
            let length = Duration::try_from_secs_f64(seconds);
            length.map_err(|_| Failure::new(format!("--{name} {seconds} is not a valid duration")))
        };
        let warm_up = seconds(self.warm_up, "warm-up")?;
        let duration = seconds(self.duration, "duration")?;
        if self.record_size > MAX_RECORD_BYTES {
            let message = format!("--record-size goes up to {MAX_RECORD_BYTES}");
            return Err(Failure::new(message));
        }
        let now = Instant::now();
        Ok(match self.records {
            Some(_) => Window::open(now, warm_up),
            None => Window::timed(now, warm_up, duration),
        })
    }
}

/// Everything that producers share.
#[derive(Clone)]
pub struct Load {
    pub cluster: ClusterClient,
    pub options: ProducerOptions,
    pub topic: String,
    pub args: LoadArgs,
    /// Records a second of all producers together; `None` for no limit.
    pub rate: Option<f64>,
    pub producers: usize,
    pub stats: BenchStats,
    pub stop: Stop,
}

/// Makes a record's value from the worker's index, the record's number at that worker, and its due
/// time.
pub type Mark = Arc<dyn Fn(usize, u64, Instant) -> Bytes + Send + Sync>;
/// Called for each acknowledged record, with the worker's index and the record's number at that
/// worker.
pub type Acknowledged = Arc<dyn Fn(usize, u64) + Send + Sync>;

impl Load {
    /// Writes the records, and waits until each is acknowledged or has failed.
    pub async fn run(self, mark: Mark, acknowledged: Option<Acknowledged>) -> Result<(), Failure> {
        let counted = Arc::new(AtomicU64::new(0));
        let mut threads = Vec::new();
        for index in 0..self.producers {
            let worker = Worker {
                producer: Producer::new(&self.cluster, self.options),
                pacer: Pacer::new(Instant::now(), self.rate, index, self.producers),
                load: self.clone(),
                index,
                counted: counted.clone(),
                mark: mark.clone(),
                acknowledged: acknowledged.clone(),
            };
            let runtime = Handle::current();
            let name = format!("producer-{index}");
            let thread = std::thread::Builder::new().name(name);
            threads.push(thread.spawn(move || worker.run(&runtime))?);
        }
        for thread in threads {
            while !thread.is_finished() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let ended = thread.join();
            let ended = ended.map_err(|_| Failure::new("a producer's thread panicked"))?;
            ended?;
        }
        // Each record has an outcome by the end of its delivery timeout.
        while self.stats.unsettled() > 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }
}

struct Worker {
    producer: Producer,
    pacer: Pacer,
    load: Load,
    index: usize,
    counted: Arc<AtomicU64>,
    mark: Mark,
    acknowledged: Option<Acknowledged>,
}

impl Worker {
    fn run(mut self, runtime: &Handle) -> Result<(), Failure> {
        let window = *self.load.stats.window();
        let wanted = self.load.args.records;
        for number in 0.. {
            let intended = self.pacer.wait();
            if window.is_over(intended) || self.load.stop.is_set() {
                break;
            }
            if let Some(wanted) = wanted
                && window.counts_start(intended)
                && self.counted.fetch_add(1, Ordering::Relaxed) >= wanted
            {
                break;
            }
            self.send(runtime, number, intended)?;
        }
        Ok(())
    }

    fn send(&self, runtime: &Handle, number: u64, intended: Instant) -> Result<(), Failure> {
        let value = (self.mark)(self.index, number, intended);
        let bytes = value.len() as u64;
        let record = ProducerRecord { value: Some(value), ..ProducerRecord::default() };
        let stats = self.load.stats.clone();
        let index = self.index;
        let acknowledged = self.acknowledged.clone();
        stats.sent();
        let done = move |outcome: millrace_client::SendResult| match outcome {
            Ok(_) => {
                stats.done(index, intended, bytes);
                if let Some(acknowledged) = acknowledged {
                    acknowledged(index, number);
                }
            }
            Err(error) => stats.failed(index, &error),
        };
        let sending = self.producer.send_with_callback(&self.load.topic, record, done);
        Ok(runtime.block_on(sending)?)
    }
}
