//! The `millrace` command: one subcommand a file, with the options and the output of Kafka's tools
//! where there is one.

#![allow(clippy::print_stdout, reason = "what a command prints is what it is for")]

mod api_versions;
mod bench;
mod connect;
mod consume;
mod dev;
mod explanation;
mod failure;
mod format;
mod get_offsets;
mod groups;
mod health;
mod memory;
mod node_config;
mod produce;
mod properties;
mod property;
mod quorum;
mod random_uuid;
mod records;
mod security;
mod start;
mod topic_filter;
mod topics;
mod txn;
mod wait_notice;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use futures::future::LocalBoxFuture;

use crate::failure::Failure;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A Kafka-compatible event-streaming cluster in one binary.
#[derive(Parser, Debug)]
#[command(
    name = "millrace",
    version,
    propagate_version = true,
    max_term_width = 100,
    infer_long_args = true
)]
struct Millrace {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Start a node: a broker, a controller, or both
    Start(start::StartArgs),
    /// Prepare the directories of a node
    Format(format::FormatArgs),
    /// Print an id for a new cluster
    RandomUuid,
    /// Start a cluster on this machine, for development
    Dev(dev::DevArgs),
    /// Create, list, describe, alter or delete topics
    Topics(topics::TopicsArgs),
    /// Write lines of standard input to a topic
    Produce(produce::ProduceArgs),
    /// Print the records of a topic
    Consume(consume::ConsumeArgs),
    /// List, describe or delete groups of consumers, or move their offsets
    Groups(groups::GroupsArgs),
    /// List groups of all kinds
    AllGroups(groups::AllGroupsArgs),
    /// Print the offsets of partitions
    GetOffsets(get_offsets::GetOffsetsArgs),
    /// Delete the oldest records of partitions
    Records(records::RecordsArgs),
    /// Print which API versions each broker speaks
    ApiVersions(api_versions::ApiVersionsArgs),
    /// Show the metadata quorum
    Quorum(quorum::QuorumArgs),
    /// Find out why a client is let in or refused
    Security(security::SecurityArgs),
    /// Explain what holds a transaction or a partition back
    Txn(txn::TxnArgs),
    /// Ask a broker on this machine whether it is ready
    Health(health::HealthArgs),
    /// Measure a cluster, or the disk below it
    Bench(bench::BenchArgs),
    /// Print a value of a properties file, for scripts
    #[command(hide = true)]
    Property(property::PropertyArgs),
}

fn main() -> ExitCode {
    end_when_output_is_closed();
    connect::choose_kerberos_configuration();
    let millrace = match parse(std::env::args_os()) {
        Ok(millrace) => millrace,
        Err(error) => {
            // Help and version are no errors; a wrong option ends with 1, as in the stock tools.
            let exit_code = if error.use_stderr() { 1 } else { 0 };
            // If the terminal has gone too, nothing more can be said.
            let _ = error.print();
            return ExitCode::from(exit_code);
        }
    };
    match run(millrace.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{failure}");
            ExitCode::from(failure.exit_code)
        }
    }
}

fn parse(words: impl Iterator<Item = OsString>) -> Result<Millrace, clap::Error> {
    let mut command = take_values_with_a_dash(Millrace::command());
    let mut matches = command.try_get_matches_from_mut(words)?;
    Millrace::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Lets every option that needs a value take the next word as it is, `-1` too, as Kafka's tools do.
fn take_values_with_a_dash(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|argument| {
        let needs_value = argument.get_action().takes_values()
            && argument.get_num_args().is_none_or(|count| count.min_values() > 0);
        let is_option = !argument.is_positional();
        if needs_value && is_option { argument.allow_hyphen_values(true) } else { argument }
    });
    command.mut_subcommands(take_values_with_a_dash)
}

fn run(command: Command) -> Result<(), Failure> {
    let work: LocalBoxFuture<'_, Result<(), Failure>> = match command {
        // These have runtimes of their own.
        Command::Start(args) => return start::run(&args),
        Command::Bench(args) => return bench::run(args),
        Command::Format(args) => Box::pin(async { format::run(args) }),
        Command::RandomUuid => Box::pin(async { random_uuid::run() }),
        Command::Dev(args) => Box::pin(dev::run(args)),
        Command::Topics(args) => Box::pin(topics::run(args)),
        Command::Produce(args) => Box::pin(produce::run(args)),
        Command::Consume(args) => Box::pin(consume::run(args)),
        Command::Groups(args) => Box::pin(groups::run(args)),
        Command::AllGroups(args) => Box::pin(groups::run_all(args)),
        Command::GetOffsets(args) => Box::pin(get_offsets::run(args)),
        Command::Records(args) => Box::pin(records::run(args)),
        Command::ApiVersions(args) => Box::pin(api_versions::run(args)),
        Command::Quorum(args) => Box::pin(quorum::run(args)),
        Command::Security(args) => Box::pin(security::run(args)),
        Command::Txn(args) => Box::pin(txn::run(args)),
        Command::Health(args) => Box::pin(health::run(args)),
        Command::Property(args) => Box::pin(async move { property::run(&args) }),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(work);
    // A read of standard input may never end; nothing that matters is left to do.
    runtime.shutdown_background();
    done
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
                && argument.get_num_args().is_some_and(|count| count.min_values() > 0);
            let name = argument.get_id();
            assert_eq!(argument.is_allow_hyphen_values_set(), needs_value, "{path} --{name}");
        }
        for inner in command.get_subcommands() {
            check_command(inner, &format!("{path} {}", inner.get_name()));
        }
    }

    #[test]
    fn every_option_with_a_value_takes_one_that_begins_with_a_dash() {
        let mut command = take_values_with_a_dash(Millrace::command());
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
            let parsed = parse(line.split(' ').map(OsString::from));
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }
}
