//! `millrace verifiable-share-consumer`: takes records from a queue, and prints its polls and
//! acknowledgements (Kafka class `VerifiableShareConsumer`). As in Kafka, an error after the start is
//! logged, and the exit code stays 0.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{Acknowledged, ClientError, ConsumerRecord, Verdict};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::stop::Stop;

use super::consumer::print_record;
use super::events::{Event, Offsets};
use crate::share_reader::ShareReader;
use crate::workload::by_partition;

/// Take records from a queue, and print each event as JSON.
#[derive(Args, Debug)]
pub struct VerifiableShareConsumerArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to read
    #[arg(long)]
    topic: String,
    /// The share group to join
    #[arg(long, value_name = "GROUP")]
    group_id: String,
    /// Exit after this many acknowledgements; -1 for no limit
    #[arg(long, value_name = "N", default_value_t = -1)]
    max_messages: i32,
    /// Print each record too
    #[arg(long)]
    verbose: bool,
    /// When records are acknowledged
    #[arg(long, value_name = "MODE", value_enum, ignore_case = true, default_value = "auto")]
    acknowledgement_mode: Mode,
    /// The acknowledgement types to apply, in rotation by offset; a renewed record then gets the
    /// next type
    #[arg(long, value_name = "TYPE,...", value_enum, ignore_case = true, value_delimiter = ',')]
    ack_pattern: Vec<AcknowledgeType>,
    /// Sets share.auto.offset.reset of the group first: earliest or latest
    #[arg(long, value_name = "STRATEGY")]
    offset_reset_strategy: Option<String>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// With the next fetch
    Auto,
    /// Immediately
    Sync,
    /// With the next fetch, which is sent immediately
    Async,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AcknowledgeType {
    Accept,
    Release,
    Reject,
    Renew,
}

struct Verifier<'a> {
    args: &'a VerifiableShareConsumerArgs,
    reader: ShareReader,
    /// The acknowledgements that were confirmed.
    confirmed: usize,
}

/// Runs the command until the last record, a signal or a final error, then leaves the group.
pub async fn run(args: VerifiableShareConsumerArgs) -> Result<(), Failure> {
    check(&args).map_err(|why| why.with_stock_prefix("verifiable-share-consumer: error: "))?;
    let given = super::properties("share-consumer", &args.bootstrap, None, args.output)?;
    let command = "verifiable-share-consumer";
    let reader =
        ShareReader::connect(&args.bootstrap, command, given, &args.group_id, &args.topic)?;
    let mut verifier = Verifier { args: &args, reader, confirmed: 0 };
    let stop = Stop::on_signal();
    Event::StartupComplete.print();
    if let Err(error) = stop.or(Box::pin(verifier.read())).await {
        let reason = java::exception(&error);
        failure::defer(&reason, || {
            eprintln!(
                "ERROR Error during processing, terminating share consumer process:\n{reason}"
            );
        });
    }
    let is_stopped = stop.is_set();
    if is_stopped {
        Event::ShutdownRequested.print();
    }
    verifier.reader.close().await;
    verifier.print_acknowledged();
    Event::ShutdownComplete.print();
    if !is_stopped {
        // Kafka's tool prints this event from its shutdown hook, which also runs after a normal end.
        Event::ShutdownRequested.print();
    }
    stop.verdict()
}

fn check(args: &VerifiableShareConsumerArgs) -> Result<(), Failure> {
    if args.ack_pattern.is_empty() {
        return Ok(());
    }
    refuse_if(
        args.acknowledgement_mode == Mode::Auto,
        "--ack-pattern requires --acknowledgement-mode to be 'sync' or 'async', not 'auto'",
    )?;
    refuse_if(
        args.ack_pattern.iter().all(|kind| *kind == AcknowledgeType::Renew),
        "--ack-pattern must contain at least one non-RENEW type",
    )
}

impl Verifier<'_> {
    async fn read(&mut self) -> Result<(), ClientError> {
        let args = self.args;
        if let Some(strategy) = args.offset_reset_strategy.as_ref().filter(|text| !text.is_empty())
        {
            let strategy = strategy.to_lowercase();
            let change = [("share.auto.offset.reset", Some(&*strategy))];
            self.reader.cluster.alter_configs(ConfigKind::Group, &args.group_id, &change).await?;
            Event::OffsetResetStrategySet { strategy }.print();
        }
        while self.confirmed < usize::try_from(args.max_messages).unwrap_or(usize::MAX) {
            let mut records = self.reader.poll().await?;
            self.print_acknowledged();
            // Each round handles the records that the round before it has renewed.
            for round in 0.. {
                if records.is_empty() {
                    break;
                }
                self.print_consumed(&records);
                records.retain(|record| {
                    let verdict = verdict(&args.ack_pattern, record, round);
                    self.reader.member.acknowledge(record, verdict);
                    verdict == Verdict::Renew
                });
                if args.acknowledgement_mode == Mode::Sync || !records.is_empty() {
                    self.reader.member.commit().await;
                    self.print_acknowledged();
                }
            }
        }
        Ok(())
    }

    fn print_consumed(&self, records: &[ConsumerRecord]) {
        records.iter().filter(|_| self.args.verbose).for_each(print_record);
        let partitions = by_partition(records).map(|run| Offsets {
            topic: &self.args.topic,
            partition: run[0].partition,
            count: run.len(),
            offsets: run.iter().map(|record| record.offset.get()).collect(),
        });
        Event::SharedRecordsConsumed { count: records.len(), partitions: partitions.collect() }
            .print();
    }

    fn print_acknowledged(&mut self) {
        for Acknowledged { partition, verdicts, error } in self.reader.member.take_acknowledged() {
            let count = verdicts.len();
            let offsets = verdicts.keys().map(|offset| offset.get()).collect();
            let success = error.is_none();
            let mut counts = BTreeMap::new();
            for verdict in verdicts.values() {
                *counts.entry(format!("{verdict:?}").to_uppercase()).or_default() += 1;
            }
            self.confirmed += if success { count } else { 0 };
            Event::OffsetsAcknowledged {
                count,
                partitions: [Offsets { topic: &self.args.topic, partition, count, offsets }],
                success,
                error: error.as_ref().map(java::message),
                counts: (success && !self.args.ack_pattern.is_empty()).then_some(counts),
            }
            .print();
        }
    }
}

/// The verdict on a record that has been renewed `renewals` times.
fn verdict(pattern: &[AcknowledgeType], record: &ConsumerRecord, renewals: u64) -> Verdict {
    let place = (record.offset.get().unsigned_abs() + renewals).checked_rem(pattern.len() as u64);
    match place.map(|place| pattern[place as usize]) {
        None | Some(AcknowledgeType::Accept) => Verdict::Accept,
        Some(AcknowledgeType::Release) => Verdict::Release,
        Some(AcknowledgeType::Reject) => Verdict::Reject,
        Some(AcknowledgeType::Renew) => Verdict::Renew,
    }
}
