//! `millrace usage`: what each topic policy and topic stores, and what each user has written and read.

use clap::Args;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_command_support::usage::{Row, Usage, size_document, user_document};
use serde_json::{Value, json};

/// Show the bytes that each policy and topic stores, and that each user has written and read.
#[derive(Args, Debug)]
pub struct UsageArgs {
    /// Show only the N largest topics and users [default: 20, and all with -o json]
    #[arg(long, value_name = "N")]
    top: Option<usize>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    output: Output,
}

const DEFAULT_ROWS: usize = 20;

/// Runs `millrace usage`. It prints an incomplete answer too, and then fails.
pub async fn run(args: UsageArgs) -> Result<(), Failure> {
    let usage = Usage::read(&args.bootstrap.cluster("usage")?).await?;
    if args.output.is_json() {
        let top = args.top.unwrap_or(usize::MAX);
        args.output.json(&json!({
            "policies": Value::from_iter(usage.policies.iter().map(size_document)),
            "topics": Value::from_iter(usage.topics.iter().take(top).map(size_document)),
            "users": Value::from_iter(usage.users.iter().take(top).map(user_document)),
            "earliest_start_ms": usage.counted_since[0].get(),
            "latest_start_ms": usage.counted_since[1].get(),
            "gaps": usage.gaps,
        }));
    } else {
        args.output.line(text(&usage, args.top.unwrap_or(DEFAULT_ROWS)));
    }
    let gaps = usage.gaps.join("; ");
    refuse_if(!gaps.is_empty(), format!("the figures are too low, because {gaps}"))
}

fn text(usage: &Usage, top: usize) -> String {
    let mut parts = Vec::new();
    if !usage.policies.is_empty() {
        parts.push(table(["POLICY", "LOCAL", "TIERED"], &usage.policies, usize::MAX));
    }
    parts.push(table(["TOPIC", "LOCAL", "TIERED"], &usage.topics, top));
    parts.push(table(["USER", "WRITTEN", "READ"], &usage.users, top));
    parts.push(format!(
        "LOCAL counts all replicas. Each broker counts WRITTEN and READ from its start; the latest \
         start was at {}.",
        usage.counted_since[1].to_utc()
    ));
    parts.join("\n")
}

/// The first `top` rows, and one row with the sums of the others.
fn table(header: [&str; 3], rows: &[Row], top: usize) -> String {
    let (shown, others) = rows.split_at(top.min(rows.len()));
    let sums = [0, 1].map(|column| others.iter().map(|(_, bytes)| bytes[column]).sum());
    let rest = (!others.is_empty()).then(|| (format!("({} more)", others.len()), sums));
    let mut table = Table::new(&header);
    for (name, bytes) in shown.iter().chain(&rest) {
        let [first, second] = bytes.map(|bytes| indicatif::HumanBytes(bytes as u64).to_string());
        // The name of a user may hold escape sequences.
        table.row([name.escape_debug().to_string(), first, second]);
    }
    table.spaced(&[30, 12])
}
