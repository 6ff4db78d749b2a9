//! `millrace verifiable-consumer`: reads in a group and prints its assignments, polls and commits
//! (Kafka class `VerifiableConsumer`). As in Kafka, an error after the start is logged, and the exit
//! code stays 0.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millrace_client::{ClientError, ConsumerRecord, GroupConsumer, Rebalance, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::properties::warn_of_options;
use millrace_command_support::stop::Stop;
use millrace_model::ErrorCode;

use super::events::{Consumed, Event, Partition, Position, Record, progress, text};
use crate::workload::{Reader, by_partition, impose};

/// Read a topic in a group, and print each event as JSON.
#[derive(Args, Debug)]
pub struct VerifiableConsumerArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to read
    #[arg(long)]
    topic: String,
    /// The group to join
    #[arg(long, value_name = "GROUP")]
    group_id: String,
    /// classic or consumer
    #[arg(long, value_name = "PROTOCOL", default_value = "classic")]
    group_protocol: String,
    /// The coordinator's assignor, for the consumer protocol
    #[arg(long, value_name = "NAME")]
    group_remote_assignor: Option<String>,
    /// Assignors of org.apache.kafka.clients.consumer, for the classic protocol [default:
    /// RangeAssignor]
    #[arg(long, value_name = "CLASS,...")]
    assignment_strategy: Option<String>,
    /// The session timeout, for the classic protocol
    #[arg(long, value_name = "MS")]
    session_timeout: Option<i32>,
    /// Be a static member with this id
    #[arg(long, value_name = "ID")]
    group_instance_id: Option<String>,
    /// Exit after this many records; -1 for no limit
    #[arg(long, value_name = "N", default_value_t = -1)]
    max_messages: i32,
    /// Print each record too
    #[arg(long)]
    verbose: bool,
    /// Commit offsets periodically, without printing an event, instead of after each poll
    #[arg(long)]
    enable_autocommit: bool,
    /// Where to begin without a committed offset: earliest, latest or none
    #[arg(long, value_name = "POLICY", default_value = "earliest")]
    reset_policy: String,
    /// How long to try to leave the group
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    close_timeout: u64,
    /// The older name of --command-config
    #[arg(long = "consumer.config", value_name = "FILE")]
    consumer_config: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// Runs the command until the last record, a signal or a final error, then leaves the group.
pub async fn run(args: VerifiableConsumerArgs) -> Result<(), Failure> {
    let mut reader = connect(&args)?;
    reader.member.on_rebalance(|change| match &change {
        Rebalance::Assigned(all) => Event::PartitionsAssigned { partitions: listed(all) }.print(),
        Rebalance::Revoked(all) => Event::PartitionsRevoked { partitions: listed(all) }.print(),
    });
    let stop = Stop::on_signal();
    Event::StartupComplete.print();
    if let Err(error) = Box::pin(read(&mut reader, &args, &stop)).await {
        let reason = java::exception(&error);
        failure::defer(&reason, || {
            eprintln!("ERROR Error during processing, terminating consumer process:\n{reason}");
        });
    }
    let is_stopped = stop.is_set();
    if is_stopped {
        Event::ShutdownRequested.print();
    }
    reader.close(Duration::from_millis(args.close_timeout)).await;
    Event::ShutdownComplete.print();
    if !is_stopped {
        // Kafka's tool prints this event from its shutdown hook, which also runs after a normal
        // end.
        Event::ShutdownRequested.print();
    }
    stop.verdict()
}

fn connect(args: &VerifiableConsumerArgs) -> Result<Reader, Failure> {
    let mut given =
        super::properties("consumer", &args.bootstrap, args.consumer_config.as_ref(), args.output)?;
    impose(&mut given, "group.protocol", &args.group_protocol);
    impose(&mut given, "enable.auto.commit", args.enable_autocommit);
    impose(&mut given, "auto.offset.reset", &args.reset_policy);
    let is_classic = args.group_protocol.eq_ignore_ascii_case("classic");
    let assignor = if is_classic {
        let class = args.assignment_strategy.as_deref().unwrap_or("RangeAssignor");
        ("partition.assignment.strategy", Some(class.to_owned()))
    } else {
        ("group.remote.assignor", args.group_remote_assignor.clone())
    };
    let session = ("session.timeout.ms", args.session_timeout.map(|ms| ms.to_string()));
    for (name, value) in [assignor, session, ("group.instance.id", args.group_instance_id.clone())]
    {
        value.into_iter().for_each(|value| impose(&mut given, name, value));
    }
    warn_of_options(&[
        ("group-remote-assignor", is_classic && args.group_remote_assignor.is_some()),
        ("assignment-strategy", !is_classic && args.assignment_strategy.is_some()),
    ]);
    Reader::connect(&args.bootstrap, "verifiable-consumer", given, &args.group_id)
}

/// Reads and commits until the last record or a signal. A signal does not cut a commit short: a
/// test must learn what became of it.
async fn read(
    reader: &mut Reader,
    args: &VerifiableConsumerArgs,
    stop: &Stop,
) -> Result<(), ClientError> {
    let progress = progress("records read", args.max_messages.try_into().ok());
    let mut left = usize::try_from(args.max_messages).unwrap_or(usize::MAX);
    stop.or(reader.subscribe(&args.topic)).await?;
    while left > 0 {
        let polled = tokio::select! {
            biased;
            () = stop.requested() => break,
            polled = reader.poll() => polled?,
        };
        let records = &polled[..polled.len().min(left)];
        left -= records.len();
        progress.iter().for_each(|progress| progress.advance(records.len() as u64));
        if args.verbose {
            records.iter().for_each(print_record);
        }
        let partitions =
            Vec::from_iter(by_partition(records).map(|run| process(&mut reader.member, run)));
        Event::RecordsConsumed { count: polled.len(), partitions: &partitions }.print();
        if !args.enable_autocommit {
            commit(&mut reader.member, &partitions).await?;
        }
    }
    Ok(())
}

pub(super) fn print_record(record: &ConsumerRecord) {
    let position =
        Position { topic: &record.topic, partition: record.partition, offset: record.offset.get() };
    let key = text(record.key.as_deref());
    let value = text(record.value.as_deref());
    Event::RecordData(Record { key, value, position }).print();
}

/// Marks the records of one partition as processed, and sums them up. `run` has at least one
/// record.
fn process<'a>(member: &mut GroupConsumer, run: &'a [ConsumerRecord]) -> Consumed<'a> {
    let last = &run[run.len() - 1];
    member.mark_processed(last);
    Consumed {
        topic: &last.topic,
        partition: last.partition,
        count: run.len(),
        min_offset: run[0].offset.get(),
        max_offset: last.offset.get(),
    }
}

async fn commit(
    member: &mut GroupConsumer,
    partitions: &[Consumed<'_>],
) -> Result<(), ClientError> {
    let error = match member.commit().await {
        Err(error) if error.code() == Some(ErrorCode::FencedInstanceId) => return Err(error),
        committed => committed.err().map(|error| java::message(&error)),
    };
    let offsets = partitions.iter().map(|read| Position {
        topic: read.topic,
        partition: read.partition,
        offset: read.max_offset + 1,
    });
    Event::OffsetsCommitted { offsets: offsets.collect(), success: error.is_none(), error }.print();
    Ok(())
}

fn listed(partitions: &[TopicPartition]) -> Vec<Partition<'_>> {
    partitions.iter().map(|(topic, index)| Partition { topic, partition: *index }).collect()
}
