//! `millrace config explain`: a setting's value, source and meaning, and what a change would do.
//! `millrace config check` is in [`check`]. Neither changes anything.

mod change;
mod check;
mod cluster;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::explanation::{self, connection_options, paragraph, say};
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_config::ConfigError;
use millrace_config::explain::{Origin, Reading, Setting};
use millrace_config::table::Scope;
use millrace_model::BrokerId;

use self::change::Proposal;
use crate::node_config;

const TIME_UNITS: &[(u64, &str)] =
    &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
const SIZE_UNITS: &[(u64, &str)] = &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];

/// Understand the settings of brokers, topics and groups.
#[derive(Args, Debug)]
pub struct ConfigArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show a setting's value, source and meaning, and what a change would do
    ///
    /// Without an option that names a cluster, broker, topic or group, the command reads the file
    /// and the environment as `millrace start` does.
    Explain(ExplainArgs),
    /// Report every problem of a node's properties file, with its line
    ///
    /// The command runs the same checks as `millrace start`, with the same environment. It binds no
    /// port and opens no log directory.
    Check(check::CheckArgs),
}

#[derive(Args, Debug)]
struct ExplainArgs {
    /// A property or its environment variable; a VALUE is checked, and is not set
    #[arg(value_name = "KEY[=VALUE]")]
    key: String,
    /// The value for this topic
    #[arg(long, value_name = "NAME", conflicts_with = "group")]
    topic: Option<String>,
    /// The value for this group
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// The value on this broker [default: all brokers]
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// The properties of a node, in place of a running cluster
    #[arg(short, long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["topic", "group", "broker", "bootstrap_server", "command_config"])]
    config: Option<PathBuf>,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// Runs `millrace config`.
pub async fn run(ConfigArgs { action, output }: ConfigArgs) -> Result<(), Failure> {
    match action {
        Action::Explain(args) => explain(args, output).await,
        Action::Check(args) => check::run(&args, output).await,
    }
}

async fn explain(args: ExplainArgs, output: Output) -> Result<(), Failure> {
    let refuse = |error: ConfigError| Failure::new(error.0);
    let (key, value) = match args.key.split_once('=') {
        Some((key, value)) => (key, Some(value)),
        None => (args.key.as_str(), None),
    };
    let topic = args.topic.as_deref().map(|name| (Scope::Topic, name));
    let group = args.group.as_deref().map(|name| (Scope::Group, name));
    let (scope, owner) = topic.or(group).unzip();
    let setting = Setting::find(key, scope).map_err(refuse)?;
    value.map_or(Ok(()), |value| setting.check(value)).map_err(refuse)?;

    let broker = args.broker.map(BrokerId);
    let Bootstrap { bootstrap_server, command_config } = &args.bootstrap;
    let names_cluster = bootstrap_server.is_some() || command_config.is_some();
    let (readings, connection) = if names_cluster || owner.is_some() || broker.is_some() {
        let cluster = args.bootstrap.cluster("config")?;
        let readings = cluster::read(&cluster, &setting, owner, broker).await?;
        (readings, connection_options(&args.bootstrap, &cluster))
    } else {
        let sources = node_config::sources(args.config.as_deref(), &[])?;
        let file = args.config.as_ref().map(|path| path.display().to_string());
        let reading = setting.read_at_start(&sources, file.as_deref().unwrap_or("the container"));
        let place = "at a start; --bootstrap-server tells the value of a running cluster";
        (vec![(place.to_owned(), reading)], "--bootstrap-server SERVERS".to_owned())
    };

    explanation::begin(output);
    say_meaning(&setting);
    for (place, reading) in &readings {
        paragraph();
        say_reading(&setting, place, reading);
    }
    paragraph();
    Proposal { setting: &setting, value, owner, broker, connection }.say();
    Ok(())
}

fn say_meaning(setting: &Setting) {
    let Setting { name, row } = setting;
    say("Setting", format!("{name}, of a {}", row.scope.noun()));
    say("Meaning", row.documentation);
    let kind = format!("{:?}", row.kind).to_lowercase();
    let bounds =
        row.valid.strip_prefix(&kind).map_or_else(|| format!(" {}", row.valid), Into::into);
    say("Accepts", format!("{kind}{bounds}").trim_end());
    if let Some(other) = setting.counterpart() {
        let role = if other.scope == Scope::Broker { "is its default" } else { "overrides it" };
        say("Related", format!("{} of a {} {role}", other.name, other.scope.noun()));
    }
}

fn say_reading(setting: &Setting, place: &str, reading: &Reading) {
    let value = match reading.value.as_deref() {
        None if reading.origins.is_empty() => "not set".to_owned(),
        None => "hidden".to_owned(),
        Some("") => "empty".to_owned(),
        Some(value) => with_unit(&setting.name, value).unwrap_or_else(|| value.to_owned()),
    };
    say("Value", format!("{value} {place}"));
    let text = |Origin { name, value, place }: &Origin| {
        format!("{name}={} {place}", value.as_deref().unwrap_or("(hidden)"))
    };
    for (rank, origin) in reading.origins.iter().enumerate() {
        say(if rank == 0 { "Source" } else { "Overrides" }, text(origin));
    }
    if let Some(origin) = &reading.replaced_by {
        say("Unused", format!("because of {}", text(origin)));
    }
    let literal = reading.value.as_deref().filter(|value| !value.contains("${"));
    if let Some(Err(why)) = literal.map(|value| setting.row.check(Some(value))) {
        say("Invalid", why);
    }
}

/// A time or size, followed by the same in the largest unit that divides it.
fn with_unit(name: &str, value: &str) -> Option<String> {
    let units = match name.rsplit('.').next()? {
        "ms" => TIME_UNITS,
        "bytes" => SIZE_UNITS,
        _ => return None,
    };
    let number = value.parse::<u64>().ok().filter(|number| *number > 0)?;
    let (size, unit) = units.iter().find(|(size, _)| number.is_multiple_of(*size))?;
    Some(format!("{value} ({} {unit})", number / size))
}
