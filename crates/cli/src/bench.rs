//! `millrace bench`: measures a cluster, this one or any other that speaks Kafka's protocol, and the
//! disk below it.
//!
//! - `produce`, `consume`, `e2e`: the options are those of Kafka's own `*-perf-test` tools where
//!   they have one;
//! - `scale`: very many topics, from their creation to their deletion;
//! - `disk`: what the disk could do at most, to compare with the cluster's figures.

mod client;
mod consume;
mod disk;
mod e2e;
mod live;
mod load;
mod produce;
mod report;
mod scale;
mod schedule;
mod stats;
mod topic;

use clap::{Args, Subcommand, ValueEnum};

use millrace_command_support::failure::Failure;

/// The exit code of a bench that has measured, but found failed or lost records.
const RECORDS_LOST: u8 = 2;
/// The exit code that a shell gives a command that Ctrl-C ended.
const INTERRUPTED: u8 = 130;

/// Measure a cluster, or the disk below it.
#[derive(Args, Debug)]
pub struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
}

// Each command is described at its options.
#[derive(Subcommand, Debug)]
enum BenchCommand {
    Produce(produce::ProduceArgs),
    Consume(consume::ConsumeArgs),
    E2e(e2e::E2eArgs),
    Scale(scale::ScaleArgs),
    Disk(disk::DiskArgs),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    Text,
    Json,
}

/// How results are printed.
#[derive(Args, Clone, Copy, Debug)]
struct ReportArgs {
    /// How to print the result
    #[arg(short, long, value_enum, default_value = "text")]
    output: Output,
    /// Do not show the progress line, which is shown by default when standard error is a terminal
    #[arg(long)]
    quiet: bool,
}

/// Runs the command, on as many threads as there are processors.
pub fn run(args: BenchArgs) -> Result<(), Failure> {
    crate::development_build::mention();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let done = match args.command {
        BenchCommand::Disk(args) => disk::run(&args),
        BenchCommand::Produce(args) => runtime.block_on(produce::run(args)),
        BenchCommand::Consume(args) => runtime.block_on(consume::run(args)),
        BenchCommand::E2e(args) => runtime.block_on(e2e::run(args)),
        BenchCommand::Scale(args) => runtime.block_on(scale::run(args)),
    };
    runtime.shutdown_background();
    done
}
