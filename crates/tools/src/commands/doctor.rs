//! `millrace doctor`: says what is wrong with a running cluster, worst first, and what helps. It
//! changes nothing, but for the topic of `--probe`.
//!
//! `gather` asks the brokers for `facts`. The `checks` are pure functions from facts to
//! findings, one finding for one cause. The web console shows the same findings, through [`examine`].

mod checks;
mod facts;
mod finding;
mod gather;
mod print;
mod probe;
mod verdict;
mod wording;

use std::time::Duration;

use clap::Args;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::explanation::connection_options;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;

use self::facts::Facts;
use self::finding::{Check, Finding, Severity};
use self::gather::Restraint;
pub use self::verdict::{Scope, examine};
use self::wording::Commands;

const DEFAULT_MAX_DELAY_SECONDS: u32 = 300;

/// Find what is wrong with a cluster.
#[derive(Args, Debug)]
#[command(
    after_help = "Exit codes: 0 healthy, 1 not checked or only partly checked, 2 warnings, 3 critical"
)]
pub struct DoctorArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Warn when a record stays unread, a transaction stays open, or a rebalance runs for longer
    /// than this
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_MAX_DELAY_SECONDS)]
    max_delay: u32,
    /// How long to wait for each response from a broker
    #[arg(long, value_name = "MS", default_value_t = 3_000)]
    timeout: u32,
    /// Hide the findings of these checks
    #[arg(long, value_name = "CHECK,...", value_delimiter = ',')]
    ignore: Vec<Check>,
    /// Check only the brokers, their disks and the quorum. This is fast in a cluster of any size
    #[arg(long)]
    skip_partitions: bool,
    /// Also write and read a record on each broker, using a temporary topic
    #[arg(long)]
    probe: bool,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace doctor`.
pub async fn run(args: DoctorArgs) -> Result<(), Failure> {
    let timeout = Duration::from_millis(args.timeout.into());
    let cluster = args.bootstrap.cluster_within("doctor", Some(timeout))?;
    let commands = Commands(connection_options(&args.bootstrap, &cluster));
    let skips_partitions = args.skip_partitions;
    let restraint = Restraint { skips_partitions, announces_long_work: true, ..Default::default() };
    let mut facts = gather::facts(cluster, args.max_delay, restraint).await?;
    if args.probe {
        let writer =
            args.bootstrap.cluster_within("doctor", Some(timeout * probe::ANSWERS_PER_STEP))?;
        Box::pin(probe::run(&writer, &mut facts)).await?;
    }
    let mut findings = checks::all(&facts, &commands);
    let ignored = findings.extract_if(.., |finding| args.ignore.contains(&finding.check));
    let ignored = ignored.filter(|finding| finding.severity == Severity::Critical).count();
    let (status, exit_code) = status(&facts, &findings);
    if args.output.is_json() {
        args.output.json(&print::document(&facts, &findings, status));
    } else {
        print::text(&facts, &findings, ignored);
    }
    if exit_code == 0 { Ok(()) } else { Err(Failure::silent(exit_code)) }
}

/// The verdict in one word, and its exit code.
fn status(facts: &Facts, findings: &[Finding]) -> (&'static str, u8) {
    match findings.first().map(|worst| worst.severity) {
        Some(Severity::Critical) => ("critical", 3),
        Some(Severity::Warning) => ("warning", 2),
        _ if !facts.unchecked.is_empty() => ("incomplete", 1),
        _ => ("healthy", 0),
    }
}
