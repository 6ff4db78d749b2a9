//! Other people's clients and tools, unmodified, against real brokers; the output of stock tools
//! is compared with what they print against stock Kafka (`compat/golden`).
//!
//! Several lists of cases run side by side, each in its order on one cluster and one JVM. With
//! `MILLRACE_TEST_SYSTEM=stock MILLRACE_TEST_GOLDEN=write` (`tests/run golden`) the cluster is stock
//! Kafka and the golden files are written.

mod bench;
mod client_logins;
mod client_releases;
mod client_transactions;
mod clients;
mod connect;
mod console;
mod exactly_once;
mod gist;
mod golden;
mod groups;
mod issuer;
mod kerberos;
mod measured;
mod mirror;
mod policies;
mod programs;
mod queues;
mod quick_start;
mod secured;
mod tools;
mod transcript;
mod warnings;

mod tool_acls;
mod tool_admin;
mod tool_configs;
mod tool_files;
mod tool_groups;
mod tool_inspect;
mod tool_load;
mod tool_options;
mod tool_quorum;
mod tool_reassign;
mod tool_share_groups;
mod tool_streams;
mod tool_streams_groups;
mod tool_tokens;
mod tool_topics;
mod tool_transactions;
mod tool_users;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::Instant;

use bench::Bench;

type Case = (&'static str, fn(&mut Bench));

/// In the order in which they run; later ones may use topics of earlier ones only where they say so.
const CASES: &[&[Case]] = &[
    tool_topics::CASES,
    tool_configs::CASES,
    tool_admin::CASES,
    tool_reassign::CASES,
    console::CASES,
    tool_inspect::CASES,
    tool_groups::CASES,
    tool_streams::CASES,
    tool_streams_groups::CASES,
    tool_share_groups::CASES,
    tool_options::CASES,
    clients::CASES,
    client_transactions::CASES,
    client_releases::CASES,
    tool_quorum::CASES,
    quick_start::CASES,
];

/// These kill brokers and wait for sessions to end, or make tools log errors that Kafka has no cause for.
const GROUP_CASES: &[&[Case]] = &[
    groups::CASES,
    exactly_once::CASES,
    connect::CASES,
    mirror::CASES,
    queues::CASES,
    policies::CASES,
];

/// These run on one node with TLS, SASL and an authorizer. The tools list all rules, tokens and
/// transactions, so each comes before the cases that make more.
const SECURED_CASES: &[&[Case]] = &[
    tool_users::CASES,
    tool_tokens::CASES,
    tool_acls::CASES,
    client_logins::CASES,
    tool_transactions::CASES,
    kerberos::CASES,
    tool_files::CASES,
];

/// These run a second time, as `own::CASE`, with our binary in the place of each stock tool.
const OWN_CASES: &[&[Case]] = &[
    tool_topics::CASES,
    tool_configs::CASES,
    tool_admin::CASES,
    tool_reassign::CASES,
    console::TRANSCRIBED,
    tool_inspect::CASES,
    tool_groups::CASES,
    tool_streams::CASES,
    tool_streams_groups::CASES,
    tool_share_groups::CASES,
    tool_load::TRANSCRIBED,
    tool_load::OWN,
];

/// The same on a secured node.
const OWN_SECURED_CASES: &[&[Case]] =
    &[tool_users::CASES, tool_tokens::CASES, tool_acls::CASES, tool_transactions::CASES];

/// Whose tools a list uses, its cases, and their bench.
type List = (&'static str, &'static [&'static [Case]], fn() -> Bench);

const LISTS: &[List] = &[
    ("kafka", CASES, Bench::start),
    ("kafka", GROUP_CASES, Bench::start_for_faults),
    ("kafka", SECURED_CASES, Bench::start_secured),
    // These start many JVMs, so Kafka's tools run them only to write the golden files.
    ("golden", &[tool_load::TRANSCRIBED], Bench::start),
    ("own", OWN_CASES, || Bench::start().with_own_tools()),
    ("own", OWN_SECURED_CASES, || Bench::start_secured().with_own_tools()),
];

/// Prints what libtest prints, since scripts read it.
#[allow(clippy::print_stdout)]
fn main() -> ExitCode {
    let filters: Vec<String> = std::env::args()
        .skip(1)
        .filter(|word| !word.starts_with('-') && word.parse::<u8>().is_err())
        .collect();
    // `tests/support/runner` names the variants that only the soak runs.
    let skipped =
        std::env::args().filter_map(|word| word.strip_prefix("--skip=").map(String::from));
    let skipped = Vec::from_iter(skipped);
    let is_wanted = |name: String| {
        let is_selected = filters.is_empty() || filters.iter().any(|part| name.contains(part));
        is_selected && !skipped.contains(&name)
    };
    let left_out = if golden::is_written() { "own" } else { "golden" };
    let lists = LISTS.iter().filter(|(tools, ..)| *tools != left_out);
    let lists = Vec::from_iter(lists.filter_map(|(tools, cases, start)| {
        let cases = cases.iter().copied().flatten();
        let cases = Vec::from_iter(cases.filter(|(name, _)| is_wanted(format!("{tools}::{name}"))));
        (!cases.is_empty()).then_some((cases, start))
    }));
    let count = lists.iter().map(|(cases, _)| cases.len()).sum::<usize>();
    println!("running {count} tests");
    // Members of groups find their class without asking for it.
    std::sync::LazyLock::force(&tools::CLASSES);
    let benches: Vec<_> = lists.iter().map(|(cases, start)| (start(), cases)).collect();
    let failures: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            benches.into_iter().map(|(bench, cases)| scope.spawn(|| run(bench, cases))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("panics are caught")).collect()
    });
    for name in &failures {
        println!("    {name}");
    }
    let passed = count - failures.len();
    let failed = failures.len();
    let verdict = if failed == 0 { "ok" } else { "FAILED" };
    println!(
        "test result: {verdict}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out"
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the cases in their order, and returns the names of those that failed.
#[allow(clippy::print_stdout)]
fn run(mut bench: Bench, cases: &[&Case]) -> Vec<String> {
    let mut failures = Vec::new();
    for (name, case) in cases {
        let name = format!("{}{name}", if bench.uses_own_tools() { "own::" } else { "" });
        // `tests/support/runner` counts the time limit of the case from this line.
        println!("test {name} ... started");
        let began = Instant::now();
        let has_passed = catch_unwind(AssertUnwindSafe(|| case(&mut bench))).is_ok();
        let logs_as_on_kafka =
            catch_unwind(AssertUnwindSafe(|| bench.judge_warnings(&name))).is_ok();
        let sound = has_passed && logs_as_on_kafka;
        if !sound {
            failures.push(name.clone());
        }
        let verdict = if sound { "ok" } else { "FAILED" };
        println!("test {name} ... {verdict} ({:.1} s)", began.elapsed().as_secs_f64());
    }
    bench.keep_if(!failures.is_empty());
    failures
}
