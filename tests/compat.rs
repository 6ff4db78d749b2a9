//! Other people's clients and tools, unmodified, against real brokers; the output of stock tools
//! is compared with what they print against stock Kafka (`compat/golden`).
//!
//! Several lists of cases run side by side, each in its order on one cluster and one JVM. With
//! `MILLRACE_TEST_SYSTEM=stock MILLRACE_TEST_GOLDEN=write` (`tests/run golden`) the cluster is stock
//! Kafka and the golden files are written.

#[path = "compat/bench.rs"]
mod bench;
#[path = "compat/client_logins.rs"]
mod client_logins;
#[path = "compat/client_releases.rs"]
mod client_releases;
#[path = "compat/client_transactions.rs"]
mod client_transactions;
#[path = "compat/clients.rs"]
mod clients;
#[path = "compat/connect.rs"]
mod connect;
#[path = "compat/console.rs"]
mod console;
#[path = "compat/exactly_once.rs"]
mod exactly_once;
#[path = "compat/gist.rs"]
mod gist;
#[path = "compat/golden.rs"]
mod golden;
#[path = "compat/groups.rs"]
mod groups;
#[path = "compat/issuer.rs"]
mod issuer;
#[path = "compat/kerberos.rs"]
mod kerberos;
#[path = "compat/measured.rs"]
mod measured;
#[path = "compat/mirror.rs"]
mod mirror;
#[path = "compat/programs.rs"]
mod programs;
#[path = "compat/quick_start.rs"]
mod quick_start;
#[path = "compat/secured.rs"]
mod secured;
#[path = "compat/tools.rs"]
mod tools;
#[path = "compat/transcript.rs"]
mod transcript;

#[path = "compat/tool_acls.rs"]
mod tool_acls;
#[path = "compat/tool_admin.rs"]
mod tool_admin;
#[path = "compat/tool_configs.rs"]
mod tool_configs;
#[path = "compat/tool_files.rs"]
mod tool_files;
#[path = "compat/tool_groups.rs"]
mod tool_groups;
#[path = "compat/tool_inspect.rs"]
mod tool_inspect;
#[path = "compat/tool_load.rs"]
mod tool_load;
#[path = "compat/tool_options.rs"]
mod tool_options;
#[path = "compat/tool_quorum.rs"]
mod tool_quorum;
#[path = "compat/tool_reassign.rs"]
mod tool_reassign;
#[path = "compat/tool_streams.rs"]
mod tool_streams;
#[path = "compat/tool_tokens.rs"]
mod tool_tokens;
#[path = "compat/tool_topics.rs"]
mod tool_topics;
#[path = "compat/tool_transactions.rs"]
mod tool_transactions;
#[path = "compat/tool_users.rs"]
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
    tool_options::CASES,
    clients::CASES,
    client_transactions::CASES,
    client_releases::CASES,
    tool_quorum::CASES,
    quick_start::CASES,
];

/// These kill brokers and wait for sessions to end.
const GROUP_CASES: &[&[Case]] =
    &[groups::CASES, exactly_once::CASES, connect::CASES, mirror::CASES];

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
    ("kafka", GROUP_CASES, Bench::start),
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
    let is_wanted =
        |name: String| filters.is_empty() || filters.iter().any(|part| name.contains(part));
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
    let (passed, failed) = (count - failures.len(), failures.len());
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
        // `tests/runner` counts the time limit of the case from this line.
        println!("test {name} ... started");
        let began = Instant::now();
        let sound = catch_unwind(AssertUnwindSafe(|| case(&mut bench))).is_ok();
        if !sound {
            failures.push(name.clone());
        }
        let verdict = if sound { "ok" } else { "FAILED" };
        println!("test {name} ... {verdict} ({:.1} s)", began.elapsed().as_secs_f64());
    }
    bench.keep_if(!failures.is_empty());
    failures
}
