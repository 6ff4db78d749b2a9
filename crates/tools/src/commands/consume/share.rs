//! `millrace console-share-consumer`: takes records from a queue and prints them, with the options of
//! `kafka-console-share-consumer.sh`. A record is acknowledged only after it was written out.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use millrace_client::{ConsumerRecord, Verdict};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::properties::GivenProperties;
use millrace_command_support::stop::Stop;
use tokio::time::Instant;

use super::format::RecordFormat;
use super::{FormatArgs, idle_for, report_wait, settings};
use crate::share_reader::ShareReader;

const NAME: &str = "console-share-consumer";

/// Kafka's default of `max.poll.records`.
const POLL_RECORDS: usize = 500;

/// Take records from a queue, and print them.
#[derive(Args, Debug)]
pub struct ShareConsumeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to read
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// The share group [default: console-share-consumer]
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Exit after this many records; -1 for no limit
    #[arg(long, value_name = "N")]
    max_messages: Option<i32>,
    /// Exit if no record arrives for this many milliseconds; -1 for no limit
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<i64>,
    /// Reject each record instead of accepting it
    #[arg(long)]
    reject: bool,
    /// Release each record instead of accepting it, which counts as a failed delivery
    #[arg(long)]
    release: bool,
    /// Reject a record that the deserializer cannot read, and continue
    #[arg(long)]
    reject_message_on_error: bool,
    /// A consumer property, as NAME=VALUE: group.id, client.id, max.poll.records,
    /// share.acquire.mode, fetch.max.wait.ms, fetch.min.bytes, fetch.max.bytes, request.timeout.ms
    #[arg(long, visible_alias = "consumer-property", value_name = "NAME=VALUE", action = ArgAction::Append)]
    command_property: Vec<String>,
    /// A file with consumer properties; the older name of --command-config
    #[arg(long, value_name = "FILE")]
    consumer_config: Option<PathBuf>,
    #[command(flatten)]
    format: FormatArgs,
}

/// Prints records, and says what becomes of each.
struct Printer {
    format: RecordFormat,
    verdict: Verdict,
    rejects_malformed: bool,
    /// How many records may still be printed.
    left: usize,
    printed: u64,
}

/// Runs the command: until it has printed what was asked for, or is interrupted.
pub async fn run_share(args: ShareConsumeArgs) -> Result<(), Failure> {
    let topic =
        args.topic.as_ref().ok_or_else(|| Failure::new("--topic is a required argument"))?;
    refuse_if(
        args.reject && args.release,
        "At most one of --reject and --release may be specified.",
    )?;
    let left = match args.max_messages {
        None | Some(-1) => usize::MAX,
        Some(most) => usize::try_from(most).unwrap_or(0),
    };
    let verdict = match (args.reject, args.release) {
        (true, _) => Verdict::Reject,
        (false, true) => Verdict::Release,
        (false, false) => Verdict::Accept,
    };
    let format = args.format.record_format(false)?;
    let rejects_malformed = args.reject_message_on_error;
    let mut printer = Printer { format, verdict, rejects_malformed, left, printed: 0 };
    let mut reader = connect(&args, topic, left)?;
    let stop = Stop::on_signal();
    let idle_limit = args.timeout_ms.and_then(|ms| ms.try_into().ok()).map(Duration::from_millis);
    let read = stop.or(Box::pin(read(&mut reader, &mut printer, idle_limit))).await;
    reader.close().await;
    reader.warn_of_unconfirmed();
    args.format.report_end(printer.printed, read.is_ok());
    read.map_err(|failure| failure.with_stock_prefix("ERROR "))?;
    stop.verdict()
}

fn connect(args: &ShareConsumeArgs, topic: &str, wanted: usize) -> Result<ShareReader, Failure> {
    let new_file = args.bootstrap.command_config.as_ref();
    let old_file = args.consumer_config.as_ref();
    refuse_if(
        old_file.is_some() && new_file.is_some(),
        "Options --consumer-config and --command-config cannot be specified together.",
    )?;
    let file = GivenProperties::read(new_file.or(old_file))?;
    let arguments = GivenProperties::default().with_arguments(&args.command_property);
    let group = settings::group_id(args.group.as_deref(), &file, &arguments)?;
    let mut given = file.with_arguments(&args.command_property);
    given.resolve_providers()?;
    let group = given.take("group.id").or(group).unwrap_or_else(|| NAME.to_owned());
    given.set_default("client.id", NAME);
    if wanted < POLL_RECORDS {
        // Each record that is fetched and not printed would lose one of its deliveries.
        given.set_default("max.poll.records", wanted.max(1));
        given.set_default("share.acquire.mode", "record_limit");
    }
    ShareReader::connect(&args.bootstrap, NAME, given, &group, topic)
}

async fn read(
    reader: &mut ShareReader,
    printer: &mut Printer,
    idle_limit: Option<Duration>,
) -> Result<(), Failure> {
    let cluster = reader.cluster.clone();
    let mut idle_since = Instant::now();
    while printer.left > 0 {
        let rest = idle_limit.map(|limit| limit.saturating_sub(idle_since.elapsed()));
        let has_member = reader.member.is_member();
        let records = tokio::select! {
            biased;
            wait = idle_for(rest, &cluster) => {
                wait.filter(|_| !has_member).into_iter().for_each(report_wait);
                break;
            }
            records = reader.poll() => records?,
        };
        reader.warn_of_unconfirmed();
        if !printer.print(&records, reader).await? {
            break;
        }
        if !records.is_empty() {
            idle_since = Instant::now();
        }
    }
    Ok(())
}

impl Printer {
    /// Prints and acknowledges records as far as they are wanted; false when the output is closed.
    async fn print(
        &mut self,
        records: &[ConsumerRecord],
        reader: &mut ShareReader,
    ) -> Result<bool, Failure> {
        let mut output = std::io::stdout();
        for record in records.iter().take(self.left) {
            let decoded = self.format.decode(&reader.cluster, record).await?;
            self.printed += 1;
            self.left -= 1;
            let verdict = match self.format.line(record, decoded) {
                Ok(line) if output.write_all(&line).and_then(|()| output.flush()).is_err() => {
                    return Ok(false);
                }
                Ok(_) => self.verdict,
                Err(why) if self.rejects_malformed => {
                    eprintln!("ERROR rejected a record: {why}");
                    Verdict::Reject
                }
                Err(failure) => return Err(failure),
            };
            reader.member.acknowledge(record, verdict);
        }
        Ok(true)
    }
}
