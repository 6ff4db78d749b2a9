//! The `millrace` command: one subcommand a file, with the options and the output of Kafka's tools
//! where there is one.

#![allow(clippy::print_stdout, reason = "what a command prints is what it is for")]

mod bench;
mod completion;
mod config;
mod console;
mod daemon;
mod dev;
mod development_build;
mod encryption;
mod entrypoint;
mod format;
mod gateway_alone;
mod gateways;
mod health;
mod help;
mod image_data;
mod links;
mod memory;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod name_services;
mod node_config;
mod property;
mod random_uuid;
mod recover;
mod security;
mod short_forms;
mod start;
mod stock;
mod stop;
mod storage;
mod systemd;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::output::Output;
use millrace_command_support::{address, arguments, block_on, connect, dialect};
use millrace_offline::{dump_log, shell};
use millrace_tools::Tool;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A Kafka-compatible event-streaming cluster in one binary.
#[derive(Parser, Debug)]
#[command(name = "millrace", long_version = env!("VERSION_AND_COMMIT"))]
struct Millrace {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Start a node: a broker, a controller, or both
    Start(start::StartArgs),
    /// Stop the nodes that this user runs on this machine
    Stop(stop::StopArgs),
    /// Run an HTTP and MQTT gateway for any Kafka cluster
    Gateway(gateway_alone::GatewayArgs),
    /// Format the log directories of a node
    Format(format::FormatArgs),
    /// Format or inspect the log directories of a node
    Storage(storage::StorageArgs),
    /// Print and check the files of a partition or of the metadata log
    DumpLog(encryption::WithKeys<dump_log::DumpLogArgs>),
    /// Browse the cluster's metadata on this node's disk
    MetadataShell(encryption::WithKeys<shell::ShellArgs>),
    /// Print an id for a new cluster
    RandomUuid(Output),
    /// Start a cluster on this machine, for development
    Dev(dev::DevArgs),
    #[command(flatten)]
    Tool(Tool),
    /// Check a properties file or explain a setting; `configs` changes settings
    Config(config::ConfigArgs),
    /// Save topics, settings, groups and ACLs to a directory or object storage
    Backup(millrace_backup::save::BackupArgs),
    /// Restore a backup, with every record at its original offset
    Restore(millrace_backup::restore::RestoreArgs),
    /// Copy another cluster at the same offsets, or migrate from it
    Mirror(millrace_mirror::cli::MirrorArgs),
    /// Explain why a client is allowed or denied access
    Security(security::SecurityArgs),
    /// Ask a broker on this machine whether it is ready
    Health(health::HealthArgs),
    /// Benchmark a cluster or a disk
    Bench(bench::BenchArgs),
    /// Create links with the names of Kafka's tools
    Links(links::LinksArgs),
    /// Print a script that completes commands in a shell
    Completion(completion::CompletionArgs),
    /// Print a value of a properties file, for scripts
    #[command(hide = true)]
    Property(property::PropertyArgs),
}

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    name_services::use_built_in();
    end_when_output_is_closed();
    connect::choose_kerberos_configuration();
    match failure::conclude(parse_and_run(std::env::args_os().collect())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let failure = help::with_tip(failure);
            if !failure.message.is_empty() {
                eprintln!("{failure}");
            }
            ExitCode::from(failure.exit_code)
        }
    }
}

/// Runs a command line, whose first word is `millrace` or the name of one of Kafka's tools.
fn parse_and_run(arguments: Vec<OsString>) -> Result<(), Failure> {
    let grammar = shared_grammar();
    entrypoint::enter(&arguments, &grammar)?;
    let mut matches = match stock::Call::of(&arguments)? {
        Some(call) if call.needs_launch() => {
            keep_new_files_private();
            return call.launch();
        }
        Some(call) => call.parse(grammar)?,
        None => {
            dialect::use_own();
            address::look_around(dev::running::bootstrap_servers);
            if arguments.get(1..).is_some_and(|words| words == ["help", "all"]) {
                print!("{}", help::list_all(grammar).render_help());
                return Ok(());
            }
            short_forms::parse(&own_grammar(grammar), arguments.clone())
                .map_err(|error| help::failure(&error, &arguments))?
        }
    };
    run(Command::from_arg_matches_mut(&mut matches).map_err(|error| arguments::failure(&error))?)
}

/// Builds the grammar on another thread. That takes much stack, which the main thread would never return.
fn shared_grammar() -> clap::Command {
    let building = std::thread::Builder::new().spawn(Millrace::command);
    building.ok().and_then(|thread| thread.join().ok()).unwrap_or_else(Millrace::command)
}

/// Adds what only the name `millrace` has to the grammar that it shares with Kafka's tools.
fn own_grammar(shared: clap::Command) -> clap::Command {
    let grammar = with_default_address(shared).mut_subcommands(with_address_anywhere);
    help::list_main(help::with_examples(short_forms::add(grammar)))
}

/// Kafka's tools with actions take the address only before the action. `millrace` takes it after the action too.
fn with_address_anywhere(command: clap::Command) -> clap::Command {
    const OPTIONS: [&str; 3] = ["bootstrap-server", "bootstrap-controller", "command-config"];
    if !["quorum", "features", "transactions"].contains(&command.get_name()) {
        return command;
    }
    command.mut_args(|option| {
        let is_address = option.get_long().is_some_and(|name| OPTIONS.contains(&name));
        if is_address { option.global(true) } else { option }
    })
}

/// Makes the address optional in a command and in those below it, and names its default.
fn with_default_address(command: clap::Command) -> clap::Command {
    const OPTION: &str = "bootstrap-server";
    // Without an address these verbs ask no cluster.
    if ["config", "health"].contains(&command.get_name()) {
        return command;
    }
    let help = format!(
        "The brokers to connect to [default: ${}, else the running `millrace dev` cluster, else localhost:9092]",
        address::VARIABLE
    );
    let is_address = |option: &clap::Arg| {
        option.get_long_and_visible_aliases().is_some_and(|names| names.contains(&OPTION))
    };
    command
        .mut_args(
            |option| if is_address(&option) { option.required(false).help(&help) } else { option },
        )
        .mut_subcommands(with_default_address)
}

/// Takes all permissions of "other" from the files and directories that this process creates, because
/// they hold records, credentials and keys. The permissions of the group still follow the umask.
fn keep_new_files_private() {
    use rustix::fs::Mode;
    use rustix::process::umask;
    let inherited = umask(Mode::RWXO);
    umask(inherited | Mode::RWXO);
}

fn run(command: Command) -> Result<(), Failure> {
    // The directory of the links holds commands for all users.
    if !matches!(command, Command::Links(_)) {
        keep_new_files_private();
    }
    match command {
        Command::Start(args) => start::run(&args),
        Command::Stop(args) => stop::run(&args),
        Command::Gateway(args) => block_on(Box::pin(gateway_alone::run(args))),
        Command::Format(args) => block_on(Box::pin(async { format::run(args) })),
        Command::RandomUuid(output) => block_on(Box::pin(async move { random_uuid::run(output) })),
        Command::Dev(args) => block_on(Box::pin(dev::run(args))),
        Command::Storage(args) => block_on(Box::pin(async { storage::run(args) })),
        Command::DumpLog(args) => args.run(dump_log::run),
        Command::MetadataShell(args) => args.run(shell::run),
        Command::Tool(tool) => match tool.recovery() {
            Some((args, output)) => block_on(Box::pin(async move { recover::run(&args, output) })),
            None => tool.run(),
        },
        Command::Config(args) => block_on(Box::pin(config::run(args))),
        Command::Backup(args) => millrace_backup::save::run(&args),
        Command::Restore(args) => millrace_backup::restore::run(&args),
        Command::Mirror(args) => millrace_mirror::cli::run(&args, || {
            let levels = std::env::var("RUST_LOG").ok();
            millrace_data_path::telemetry::logging::begin_without_node(levels.as_deref());
        }),
        Command::Security(args) => block_on(Box::pin(security::run(args))),
        Command::Health(args) => block_on(Box::pin(health::run(args))),
        Command::Bench(args) => bench::run(args),
        Command::Links(args) => links::run(&args),
        Command::Completion(args) => completion::run(&args, own_grammar(Millrace::command())),
        Command::Property(args) => property::run(&args),
    }
}

/// Ends the command without a message when the reader of its output stops, as `head` does.
fn end_when_output_is_closed() {
    const ENDED_BY_SIGPIPE: i32 = 128 + 13;
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let said = panic.payload().downcast_ref::<String>();
        if said.is_some_and(|said| said.starts_with("failed printing to stdout")) {
            std::process::exit(ENDED_BY_SIGPIPE);
        }
        usual(panic);
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_command(command: &clap::Command, path: &str) {
        for argument in command.get_arguments().filter(|argument| !argument.is_positional()) {
            let needs_value = argument.get_action().takes_values()
                && argument.get_num_args().is_some_and(|count| count == 1.into());
            let name = argument.get_id();
            assert_eq!(argument.is_allow_hyphen_values_set(), needs_value, "{path} --{name}");
        }
        for inner in command.get_subcommands() {
            check_command(inner, &format!("{path} {}", inner.get_name()));
        }
    }

    #[test]
    fn every_option_with_a_value_takes_one_that_begins_with_a_dash() {
        let mut command = arguments::lenient(own_grammar(Millrace::command()));
        command.build();
        check_command(&command, "millrace");
    }

    #[test]
    fn negative_numbers_are_values() {
        for line in [
            "millrace produce --topic t --request-required-acks -1 --sync",
            "millrace produce --topic t --acks=-1",
            "millrace consume --topic t --offset -1 --partition 0 --max-messages -1 --timeout-ms -1",
            "millrace get-offsets --time -2",
            "millrace groups --reset-offsets --group g --shift-by -5 --topic t",
            "millrace bench produce --acks -1",
            // Kafka's tools take the beginning of a name, too.
            "millrace topics --bootstrap localhost:9092 --list",
        ] {
            let arguments = line.split(' ').map(OsString::from).collect();
            let parsed = arguments::parse(Millrace::command(), arguments);
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }
}
