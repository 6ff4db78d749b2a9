//! `millrace verifiable-producer`: writes rising numbers and prints the outcome of each (Kafka
//! class `VerifiableProducer`). It sends no record twice unless `retries` says so.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use millrace_client::{ClientError, Producer, ProducerRecord, SendResult};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::stop::Stop;
use millrace_model::{ErrorCode, Timestamp};

use super::events::{Event, Position, Record, progress, text};
use crate::measure::{Throttle, ratio};
use crate::workload::{Writer, connect_producer};

/// Write rising numbers, and print the outcome of each as JSON.
#[derive(Args, Debug)]
pub struct VerifiableProducerArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to write to
    #[arg(long)]
    topic: String,
    /// Exit after this many records; -1 for no limit
    #[arg(long, value_name = "N", default_value_t = -1)]
    max_messages: i32,
    /// Records per second; -1 for no limit
    #[arg(long, value_name = "RECORDS/S", default_value_t = -1)]
    throughput: i32,
    /// Which replicas must have a record: 0 for none, 1 for the leader, -1 for those in sync. The
    /// acks property overrides this option
    #[arg(long, default_value_t = -1)]
    acks: i32,
    /// The timestamp of the first record, in milliseconds since 1970; -1 for the current time
    #[arg(long, value_name = "MS", default_value_t = -1)]
    message_create_time: i64,
    /// Begin each value with this number and a dot
    #[arg(long, value_name = "N")]
    value_prefix: Option<i32>,
    /// Keys are the numbers below N, in turn
    #[arg(long, value_name = "N")]
    repeating_keys: Option<i32>,
    /// The older name of --command-config
    #[arg(long = "producer.config", value_name = "FILE")]
    producer_config: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// Runs the command until the last record or a signal, then waits for every outcome.
pub async fn run(args: VerifiableProducerArgs) -> Result<(), Failure> {
    let writer = connect(&args)?;
    let stop = Stop::on_signal();
    let began = Instant::now();
    let acked = Arc::new(AtomicU64::new(0));
    let mut sent = 0;
    Event::StartupComplete.print();
    let writing = async {
        let wanted = u64::try_from(args.max_messages).ok();
        let progress = progress("records sent", wanted);
        let mut throttle = Throttle::new(args.throughput.into());
        while wanted != Some(sent) {
            throttle.wait().await;
            let record = args.record(sent, began.elapsed());
            let copy = record.clone();
            let topic = writer.topic.clone();
            let acked = acked.clone();
            let done = move |outcome: SendResult| {
                acked.fetch_add(outcome.is_ok().into(), Ordering::Relaxed);
                outcome_event(&topic, &copy, outcome).print();
            };
            writer.send(record, done).await;
            sent += 1;
            progress.iter().for_each(|progress| progress.set(sent));
        }
        Ok::<(), Failure>(())
    };
    stop.or(Box::pin(writing)).await?;
    writer.producer.flush().await;
    Event::ShutdownComplete.print();
    let acked = acked.load(Ordering::Relaxed);
    let avg_throughput = ratio(acked as f64, began.elapsed().as_secs_f64());
    Event::ToolData { sent, acked, target_throughput: args.throughput, avg_throughput }.print();
    stop.verdict()
}

fn connect(args: &VerifiableProducerArgs) -> Result<Writer, Failure> {
    if !(-1..=1).contains(&args.acks) {
        return Err(Failure::new(format!(
            "verifiable-producer: error: argument --acks: invalid choice: '{}' (choose from {{0,1,-1}})",
            args.acks
        )));
    }
    let mut given =
        super::properties("producer", &args.bootstrap, args.producer_config.as_ref(), args.output)?;
    given.set_default("acks", args.acks);
    given.set_default("retries", 0);
    let (cluster, options) = connect_producer(&args.bootstrap, "verifiable-producer", given)?;
    let producer = Producer::new(&cluster, options);
    Ok(Writer { producer, topic: args.topic.as_str().into(), max_block: cluster.request_timeout() })
}

impl VerifiableProducerArgs {
    fn record(&self, number: u64, since_start: Duration) -> ProducerRecord {
        let key =
            self.repeating_keys.map(|keys| if keys > 0 { number % keys as u64 } else { number });
        let prefix = self.value_prefix.map(|prefix| format!("{prefix}.")).unwrap_or_default();
        let first = Some(Timestamp(self.message_create_time)).filter(|time| time.get() >= 0);
        ProducerRecord {
            key: key.map(|key| key.to_string().into()),
            value: Some(format!("{prefix}{number}").into()),
            timestamp: first
                .map(|first| if number == 0 { first } else { first.after(since_start) }),
            ..ProducerRecord::default()
        }
    }
}

fn outcome_event<'a>(topic: &'a str, record: &'a ProducerRecord, outcome: SendResult) -> Event<'a> {
    let key = text(record.key.as_deref());
    let value = text(record.value.as_deref());
    match outcome {
        Ok(at) => {
            let position = Position { topic, partition: at.partition, offset: at.offset.get() };
            Event::ProducerSendSuccess(Record { key, value, position })
        }
        Err(error) => {
            let code = match *error {
                ClientError::Broker { code, .. } => code,
                ClientError::Timeout { .. } => ErrorCode::RequestTimedOut,
                ClientError::Login { .. } => ErrorCode::SaslAuthenticationFailed,
                _ => ErrorCode::NetworkException,
            };
            let exception = format!("class {}", java::class(code));
            let message = java::message(&error);
            Event::ProducerSendError { topic, key, value, exception, message }
        }
    }
}
