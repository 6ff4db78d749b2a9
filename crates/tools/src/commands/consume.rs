//! `millrace consume`: prints the records of a topic, with the options of
//! `kafka-console-consumer.sh`. Without a group it reads every partition itself; with one it reads
//! what the group assigns to it.

mod format;
mod formatter;
mod reader;
mod settings;
mod share;

use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use millrace_client::schemas::SchemaCache;
use millrace_client::{ClusterClient, ConsumerRecord, Wait};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::dialect;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::output::Output;
use millrace_command_support::properties::GivenProperties;
use millrace_command_support::stop::Stop;
use millrace_decode::{JsonStyle, Notation};

use format::RecordFormat;
use formatter::Formatter;
use reader::Reader;
use settings::Settings;
pub use share::{ShareConsumeArgs, run_share};

/// Print the records of a topic.
#[derive(Args, Debug)]
pub struct ConsumeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to read
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Topics to read, as a regular expression
    #[arg(long, alias = "whitelist", value_name = "REGEX")]
    include: Option<String>,
    /// Read only this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,
    /// Start at this offset, or at earliest or latest; requires --partition
    #[arg(long, value_name = "OFFSET")]
    offset: Option<String>,
    /// Start with the oldest record
    #[arg(long)]
    from_beginning: bool,
    /// Exit after this many records; -1 for no limit
    #[arg(long, value_name = "N")]
    max_messages: Option<i32>,
    /// Exit if no record arrives for this many milliseconds; -1 for no limit
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<i64>,
    /// read_uncommitted, which is the default, or read_committed
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// A consumer property, as NAME=VALUE: group.id, auto.offset.reset, enable.auto.commit,
    /// isolation.level, client.id, allow.auto.create.topics, fetch.max.wait.ms, fetch.max.bytes,
    /// max.partition.fetch.bytes, request.timeout.ms
    #[arg(long, visible_alias = "command-property", value_name = "NAME=VALUE", action = ArgAction::Append)]
    consumer_property: Vec<String>,
    /// A file with consumer properties; the older name of --command-config
    #[arg(long = "consumer.config", value_name = "FILE")]
    consumer_config: Option<PathBuf>,
    /// Join this consumer group, and resume from its committed offsets
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Skip a record that the deserializer cannot read, and continue
    #[arg(long)]
    skip_message_on_error: bool,
    #[command(flatten)]
    format: FormatArgs,
}

/// What the console consumers print.
#[derive(Args, Debug)]
struct FormatArgs {
    /// How records are printed: print.key, print.value, print.timestamp, print.offset,
    /// print.partition, print.epoch, print.delivery, print.headers, key.separator, line.separator,
    /// headers.separator, null.literal, key.deserializer, value.deserializer, headers.deserializer,
    /// as NAME=VALUE
    #[arg(long, visible_alias = "formatter-property", value_name = "NAME=VALUE", action = ArgAction::Append)]
    property: Vec<String>,
    /// A file with formatter properties, as for --property
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// How keys are printed: a class of org.apache.kafka.common.serialization
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// How values are printed: a class of org.apache.kafka.common.serialization
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Decode keys and values with the schema registry, and print them as JSON
    #[arg(long)]
    decode: bool,
    /// With --decode, give Protobuf fields their JSON names: userName for user_name
    #[arg(long, requires = "decode")]
    json_names: bool,
    /// With --decode, add the message type of every Protobuf record as "@type"
    #[arg(long, requires = "decode")]
    name_messages: bool,
    /// Print shutdown_complete at the end
    #[arg(long, hide = true)]
    enable_systest_events: bool,
    /// One of Kafka's formatters, such as OffsetsMessageFormatter for __consumer_offsets
    #[arg(long, value_name = "CLASS", default_value = "DefaultMessageFormatter")]
    formatter: String,
    #[command(flatten)]
    output: Output,
}

/// Runs the command: until it has printed what was asked for, or is interrupted.
pub async fn run(args: ConsumeArgs) -> Result<(), Failure> {
    let format = args.format.record_format(args.skip_message_on_error)?;
    let (cluster, settings) = connect(&args)?;
    let mut printer = Printer {
        format,
        output: BufWriter::with_capacity(1 << 16, std::io::stdout()),
        left: args.max_records(),
        printed: 0,
    };
    let stop = Stop::on_signal();
    let read = read(&args, &cluster, settings, &mut printer, &stop).await;
    let _ = printer.output.flush();
    args.format.report_end(printer.printed, read.is_ok());
    read.map_err(|failure| failure.with_stock_prefix("ERROR "))?;
    stop.verdict()
}

impl ConsumeArgs {
    /// How many records to print; `None` for all.
    fn max_records(&self) -> Option<u64> {
        match self.max_messages {
            None | Some(-1) => None,
            Some(most) => Some(u64::try_from(most).unwrap_or(0)),
        }
    }

    /// How long the command waits for a record before it ends.
    fn idle_limit(&self) -> Option<Duration> {
        self.timeout_ms.and_then(|limit| u64::try_from(limit).ok()).map(Duration::from_millis)
    }
}

impl FormatArgs {
    fn record_format(&self, skips_malformed: bool) -> Result<RecordFormat, Failure> {
        let formatter = Formatter::of_class(&self.formatter)?;
        let mut deserializers = Vec::new();
        for (name, class) in [("key", &self.key_deserializer), ("value", &self.value_deserializer)]
        {
            deserializers.extend(class.iter().map(|class| format!("{name}.deserializer={class}")));
        }
        let properties = GivenProperties::read(self.formatter_config.as_ref())?;
        let mut properties =
            properties.with_arguments(&deserializers).with_arguments(&self.property);
        let mut format =
            RecordFormat::new(&mut properties, formatter, self.output, skips_malformed)?;
        let style = JsonStyle {
            notation: Notation::Plain,
            has_json_names: self.json_names,
            names_every_message: self.name_messages,
        };
        format.schemas = self.decode.then(|| (SchemaCache::default(), style));
        properties.warn_of_unused();
        Ok(format)
    }

    /// Prints the last lines of a consumer.
    fn report_end(&self, printed: u64, is_ok: bool) {
        if is_ok || printed > 0 || dialect::is_stock() {
            eprintln!("Processed a total of {printed} messages");
        }
        if self.enable_systest_events {
            self.output.line("shutdown_complete");
        }
    }
}

fn connect(args: &ConsumeArgs) -> Result<(ClusterClient, Settings), Failure> {
    if args.bootstrap.command_config.is_some() && args.consumer_config.is_some() {
        return Err(Failure::new(
            "Options --consumer.config and --command-config cannot be specified together.",
        ));
    }
    let file = args.bootstrap.command_config.as_ref().or(args.consumer_config.as_ref());
    let file = GivenProperties::read(file)?;
    let arguments = GivenProperties::default().with_arguments(&args.consumer_property);
    let group = settings::group_id(args.group.as_deref(), &file, &arguments)?;
    let mut properties = file.with_arguments(&args.consumer_property);
    properties.resolve_providers()?;
    let group = properties.take("group.id").or(group);
    let now = millrace_client::this_host().clock.wall();
    let settings = Settings::new(args, group, &mut properties, now)?;
    let cluster = args.bootstrap.cluster_with("console-consumer", &mut properties, None)?;
    properties.warn_of_unused();
    Ok((cluster, settings))
}

/// Reads and prints until there is a reason to end.
async fn read(
    args: &ConsumeArgs,
    cluster: &ClusterClient,
    settings: Settings,
    printer: &mut Printer,
    stop: &Stop,
) -> Result<(), Failure> {
    let idle_limit = args.idle_limit();
    let mut idle_since = tokio::time::Instant::now();
    let mut reader = tokio::select! {
        biased;
        () = stop.requested() => return Ok(()),
        wait = idle_for(idle_limit, cluster) => {
            wait.into_iter().for_each(report_wait);
            return Ok(());
        }
        reader = Reader::new(cluster, settings) => reader?,
    };
    while printer.left != Some(0) {
        let polled = tokio::select! {
            biased;
            () = stop.requested() => break,
            polled = reader.poll() => polled?,
        };
        if !polled.is_empty() {
            idle_since = tokio::time::Instant::now();
        } else if idle_limit.is_some_and(|limit| idle_since.elapsed() >= limit) {
            break;
        }
        if !printer.print(cluster, &polled, &mut reader).await? {
            break;
        }
    }
    Ok(reader.end().await?)
}

/// Sleeps for `limit`, or for ever without one. Returns what the client is waiting for then.
async fn idle_for(limit: Option<Duration>, cluster: &ClusterClient) -> Option<Wait> {
    match limit {
        Some(limit) => tokio::time::sleep(limit).await,
        None => std::future::pending().await,
    }
    cluster.longest_wait()
}

/// Says what has kept the consumer from reading until its time was over.
fn report_wait(wait: Wait) {
    let reason = format!("nothing was read: timed out while still {}", wait.doing);
    failure::defer(&reason, || eprintln!("ERROR: {reason}"));
}

struct Printer {
    format: RecordFormat,
    output: BufWriter<std::io::Stdout>,
    /// How many records may still be printed; `None` for any number.
    left: Option<u64>,
    printed: u64,
}

impl Printer {
    /// Prints records as far as they are wanted; false when the output is closed.
    async fn print(
        &mut self,
        cluster: &ClusterClient,
        records: &[ConsumerRecord],
        reader: &mut Reader,
    ) -> Result<bool, Failure> {
        for record in records {
            if self.left == Some(0) {
                break;
            }
            let decoded = self.format.decode(cluster, record).await?;
            self.printed += 1;
            let line = self.format.line(record, decoded)?;
            if self.output.write_all(&line).is_err() {
                return Ok(false);
            }
            reader.mark_processed(record);
            self.left = self.left.map(|left| left - 1);
        }
        Ok(self.output.flush().is_ok())
    }
}
