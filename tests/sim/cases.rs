//! The cases of the simulation, reported as libtest does, since scripts read it.
//!
//! Each case has few seeds. `MILLRACE_TEST_SCALE` multiplies their number, as `tests/run soak` does. A scale
//! above 1 also adds the runs that only repeat a kind of case.
#![allow(clippy::print_stdout, reason = "this is the report")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use millrace_testkit::cases::count;

use crate::plan::{Feature, KINDS, Kind, Plan, Recipe};
use crate::speed::Speed;
use crate::workload::scenarios::{self, OF_GROUPS, Scenario};
use crate::workload::transactions;
use crate::{child, planted, regressions, seal, soak};

type Case = (&'static str, fn() -> Result<String, String>);

/// What a plain `cargo test` runs.
const QUICK_CASES: &[Case] =
    &[("the_seal_holds", the_seal_holds), ("a_seed_of_each_kind", a_seed_of_each_kind)];

/// What `MILLRACE_TEST_CASES=all` or the name of a case adds. `MILLRACE_TEST_CASES=further` runs only these.
const FURTHER_CASES: &[Case] = &[
    ("one_seed_gives_one_run", one_seed_gives_one_run),
    ("controller_receives_nothing", controller_receives_nothing),
    ("disk_is_slow", disk_is_slow),
    ("all_disks_are_slow", || alone(UNMOVED, STEADY, "--all-disks-slow")),
    ("one_broker_is_sick", || alone(UNMOVED, STEADY, "--sick-broker")),
    ("brokers_are_far_apart", || alone(UNMOVED, STEADY, "--distant")),
    ("one_broker_is_paused", || alone(UNMOVED, STEADY, "--one-paused")),
    ("all_brokers_are_paused", || alone(UNMOVED, STEADY, "--all-paused")),
    ("takeovers_are_quick", || alone(UNMOVED, STEADY, "--takeovers")),
    ("metadata_is_slow", || alone(ORDINARY, DRILLED, "--slow-metadata")),
    ("reconciler_stands_still", || alone(ORDINARY, DRILLED, "--slow-reconciler")),
    ("large_cluster", large_cluster),
    ("regressions", regressions::check),
    ("ordinary_seeds", ordinary_seeds),
    ("planted_bugs", || planted::check(is_soak())),
    ("transaction_seeds", transaction_seeds),
    ("transaction_scenarios", || play(transactions::scenarios::ALL)),
    ("churn_seeds", churn_seeds),
    ("encrypted_seeds", encrypted_seeds),
    ("group_scenarios", || play(&OF_GROUPS.concat())),
    ("parallel_seeds", parallel_seeds),
    ("erasure_seeds", erasure_seeds),
    ("schema_seeds", schema_seeds),
    ("tier_seeds", tier_seeds),
    ("wrong_node_seeds", wrong_node_seeds),
    ("clone_seeds", clone_seeds),
    ("misconfigured_seeds", || sound(fresh(Recipe::any(Kind::Misconfigured), 2))),
    ("mirror_seeds", mirror_seeds),
];

/// What a soak or the name of a case adds. `ordinary_seeds` has these features together.
const SOAK_CASES: &[Case] = &[
    ("streams_seeds", || sound(fixed(Recipe::any(Kind::Ordinary).with(&[Feature::Streams]), 1))),
    ("dormant_seeds", || sound(fixed(ORDINARY.with(&[Feature::Dormancy]), 1))),
    ("queue_seeds", queue_seeds),
];

const ORDINARY: Recipe = Recipe::basic(Kind::Ordinary);
/// No replica moves, so that leaders and ISRs change only for a fault. A partition with two replicas would also
/// have to wait for a slow disk.
const UNMOVED: Recipe = ORDINARY.without(&[Feature::Moves, Feature::BitsFlip]);

/// The first seed of the cases with one fault. It and the next two make the disk of each broker slow.
const STEADY: u64 = 4;
/// The first seed of the small drills.
const DRILLED: u64 = 1;
/// The most seeds of a case with one fault or of a drill. These vary little.
const MAX_ALONE: u32 = 8;
/// The brokers and partitions of the large drill. Its full size is `--large 100 100000`.
const LARGE: [&str; 3] = ["--large", "20", "2000"];
/// The first new seed for `MILLRACE_TEST_SEED=0`.
const FIRST_DRAWN_SEED: u64 = 1_800_000_000_000;
/// The distance between the new seeds of two values of `MILLRACE_TEST_SEED`.
const DRAWN_SEEDS_APART: u64 = 10_000;
/// The first seed of the runs that all have one feature.
const OF_FEATURES: u64 = 1_000;

/// Runs the cases whose names contain `filter`.
pub fn run(filter: Option<&str>) -> ExitCode {
    let asked = std::env::var("MILLRACE_TEST_CASES").unwrap_or_default();
    let lists: &[&[Case]] = match asked.as_str() {
        _ if filter.is_some() => &[QUICK_CASES, FURTHER_CASES, SOAK_CASES],
        "all" if is_soak() => &[QUICK_CASES, FURTHER_CASES, SOAK_CASES],
        "all" => &[QUICK_CASES, FURTHER_CASES],
        "further" => &[FURTHER_CASES],
        _ => &[QUICK_CASES],
    };
    let cases = lists.iter().copied().flatten();
    let wanted = cases.filter(|(name, _)| filter.is_none_or(|part| name.contains(part)));
    let mut passed = 0;
    let mut failed = 0;
    for (name, case) in wanted {
        let began = Instant::now();
        let outcome = case();
        let took = began.elapsed().as_secs_f64();
        match outcome {
            Ok(figures) => {
                passed += 1;
                println!("test {name} ... ok ({took:.1} s) {figures}");
            }
            Err(why) => {
                failed += 1;
                println!("{why}\ntest {name} ... FAILED ({took:.1} s)");
            }
        }
    }
    let verdict = if failed == 0 { "ok" } else { "FAILED" };
    println!("\ntest result: {verdict}. {passed} passed; {failed} failed");
    match failed {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Random numbers and time come from the seed on a sealed thread, and from the kernel elsewhere.
fn the_seal_holds() -> Result<String, String> {
    let sealed = |seed: u64| {
        let probing = std::thread::spawn(move || {
            seal::seal(seed);
            seal::set_now(Duration::from_secs(100));
            seal::probe()
        });
        probing.join().expect("a probe does not panic")
    };
    let open = || std::thread::spawn(seal::probe).join().expect("nor here");
    let begun = seal::BEGIN.as_secs() + 100;
    if sealed(1) != sealed(1) || sealed(1) == sealed(2) || sealed(1).last() != Some(&begun) {
        return Err(format!("sealed threads found {:?}, {:?}", sealed(1), sealed(2)));
    }
    if open() == open() || open().last() == Some(&begun) {
        return Err(format!("a thread that is not sealed found {:?}", open()));
    }
    Ok(String::new())
}

/// The first seed of each kind of run is sound.
fn a_seed_of_each_kind() -> Result<String, String> {
    sound(KINDS.into_iter().map(|(kind, _)| Recipe::basic(kind).plan(1)))
}

/// The same seed gives the same digest of all events, and another seed another one.
fn one_seed_gives_one_run() -> Result<String, String> {
    let recipe = if is_soak() { ORDINARY } else { Recipe::basic(Kind::Short) };
    let runs = child::on_all_cores(&[2, 2, 3], |seed| child::run(recipe.plan(*seed), &[]));
    if let Some(unsound) = runs.iter().find(|run| !run.sound) {
        return Err(unsound.report.clone());
    }
    let figures = |run: usize| runs[run].report.lines().next().unwrap_or("").to_owned();
    let [first, again, other] = [0, 1, 2].map(figures);
    if first != again {
        return Err(format!("one seed, two runs:\n{first}\n{again}"));
    }
    if first == other {
        return Err(format!("two seeds, one run:\n{first}"));
    }
    Ok(first)
}

/// A controller that can send but receives nothing is replaced within the time of a failover.
fn controller_receives_nothing() -> Result<String, String> {
    alone(ORDINARY, 1, "--deaf-controller")
}

/// Producers do not wait for a slow disk as long as enough other replicas are healthy.
fn disk_is_slow() -> Result<String, String> {
    alone(UNMOVED, STEADY, "--slow-disk")
}

/// Checks that seeds from `first` on are sound with the one fault that `flag` names.
fn alone(recipe: Recipe, first: u64, flag: &str) -> Result<String, String> {
    let plans = Vec::from_iter(recipe.plans(first, count(1).min(MAX_ALONE).into()));
    all_sound(&child::on_all_cores(&plans, |plan| child::run(*plan, &[flag])))?;
    Ok(format!("{} seeds", plans.len()))
}

/// A large cluster loses a rack and is restarted, at no more than the stated costs.
fn large_cluster() -> Result<String, String> {
    let run = child::run(UNMOVED.plan(STEADY), &LARGE);
    if run.sound { Ok(LARGE.join(" ")) } else { Err(run.report) }
}

/// Ordinary seeds. One has all workloads together, and one all settings that a feature changes.
fn ordinary_seeds() -> Result<String, String> {
    let workloads = [Feature::Transactions, Feature::Churn, Feature::Streams, Feature::Queues];
    let settings = [Feature::Dormancy, Feature::ManyCores, Feature::Encryption];
    let together = [ORDINARY.with(&workloads).plan(1), ORDINARY.with(&settings).plan(OF_FEATURES)];
    let drawn = fixed(ORDINARY, 1).chain(fresh(Recipe::any(Kind::Ordinary), 1));
    sound(together.into_iter().chain(in_soak(drawn)))
}

/// The runs with a feature: lean ones with churn, and in a soak ordinary ones, also with dormant replicas.
fn with_feature(feature: Feature) -> impl Iterator<Item = Plan> {
    let plans = move |recipe: Recipe| recipe.with(&[feature]).plans(OF_FEATURES, count(1).into());
    let ordinary = plans(ORDINARY).chain(plans(ORDINARY.with(&[Feature::Dormancy])));
    plans(Recipe::any(Kind::Churn)).chain(in_soak(ordinary))
}

/// Seeds with the settings of a machine with many cores are sound.
fn parallel_seeds() -> Result<String, String> {
    sound(with_feature(Feature::ManyCores))
}

/// Seeds with encryption are sound, and repeat.
fn encrypted_seeds() -> Result<String, String> {
    repeat(Recipe::any(Kind::Churn).with(&[Feature::Encryption]).plan(1))?;
    sound(with_feature(Feature::Encryption))
}

/// Ordinary seeds with share groups, and short ones.
fn queue_seeds() -> Result<String, String> {
    let ordinary = Recipe::any(Kind::Ordinary).with(&[Feature::Queues]).plans(3, count(1).into());
    sound(ordinary.chain(fixed(Recipe::any(Kind::Short), 1)))
}

/// Lean seeds with transactions, and in a soak ordinary ones. A lean seed gives the same run twice.
fn transaction_seeds() -> Result<String, String> {
    let lean = Recipe::basic(Kind::Transactions);
    repeat(lean.plan(1))?;
    let mixed = fixed(ORDINARY.with(&[Feature::Transactions]), 1);
    sound(in_soak(mixed.chain(fixed(lean, 2))).chain(fresh(Recipe::any(Kind::Transactions), 1)))
}

/// Lean seeds with churn, and in a soak ordinary ones. A lean seed gives the same run twice.
fn churn_seeds() -> Result<String, String> {
    let lean = Recipe::basic(Kind::Churn);
    repeat(lean.plan(1))?;
    let mixed = fixed(ORDINARY.with(&[Feature::Churn, Feature::Transactions]), 1);
    sound(in_soak(mixed.chain(fixed(lean, 6))).chain(fresh(Recipe::any(Kind::Churn), 1)))
}

/// Seeds with erasure. One with tiers gives the same run twice, in which records are erased and looked for.
fn erasure_seeds() -> Result<String, String> {
    let report = repeat(Recipe::only(Kind::Erasure, &[Feature::Tiers]).plan(1))?;
    expect_counts(&report, &["erased records", "objects", "fetches", "look-ups"], 3)?;
    sound(fixed(Recipe::any(Kind::Erasure), 1))
}

/// Tier seeds. One gives the same run twice, in which records are uploaded, trimmed and read cold.
fn tier_seeds() -> Result<String, String> {
    let report = repeat(Recipe::only(Kind::Tiers, &[Feature::Encryption]).plan(2))?;
    expect_counts(&report, &["uploads", "trims", "cold reads"], 3)?;
    sound(fixed(Recipe::any(Kind::Tiers), 1))
}

/// Seeds with a wrong node. One gives the same run twice, in which files are damaged and records read.
fn wrong_node_seeds() -> Result<String, String> {
    let recipe = Recipe::any(Kind::WrongNode);
    expect_counts(&repeat(recipe.plan(1))?, &["damages", "stops", "fetches"], 1)?;
    sound(in_soak(fixed(recipe, 2)).chain(fresh(recipe, 1)))
}

/// Seeds with clones. One gives the same run twice, in which a clone takes records and the tier is read.
fn clone_seeds() -> Result<String, String> {
    let recipe = Recipe::any(Kind::Clones);
    expect_counts(&repeat(recipe.plan(1))?, &["writes to a clone", "manifests", "fetches"], 1)?;
    sound(in_soak(fixed(recipe, 2)).chain(fresh(recipe, 1)))
}

/// Seeds with a mirror. One gives the same run twice.
fn mirror_seeds() -> Result<String, String> {
    let recipe = Recipe::any(Kind::Mirrors);
    expect_counts(&repeat(recipe.plan(1))?, &["comparisons"], 1)?;
    sound(fixed(recipe, 2).chain(fresh(recipe, 1)))
}

/// Seeds with the schema registry. One gives the same run twice, in which records are taken and refused.
fn schema_seeds() -> Result<String, String> {
    let recipe = Recipe::any(Kind::Schemas);
    expect_counts(
        &repeat(recipe.plan(1))?,
        &["registrations", "reads", "taken batches", "refused batches"],
        1,
    )?;
    sound(in_soak(fixed(recipe, 2)).chain(fresh(recipe, 1)))
}

/// Checks that a plan gives the same run twice. Returns its report.
fn repeat(plan: Plan) -> Result<String, String> {
    let [first, again] = [plan; 2].map(|plan| child::run(plan, &[]));
    if first.sound && first.report.lines().next() == again.report.lines().next() {
        return Ok(first.report);
    }
    Err(format!("one plan must give one sound run:\n{}\n{}", first.report, again.report))
}

/// Checks that a run has counted each of these things at least so often.
fn expect_counts(report: &str, things: &[&str], least: u64) -> Result<(), String> {
    let is_rare = |wanted: &&&str| {
        !soak::counts(report).any(|(what, count)| what == **wanted && count >= least)
    };
    things.iter().find(is_rare).map_or(Ok(()), |rare| Err(format!("too few {rare}:\n{report}")))
}

/// Each scenario is sound.
fn play(scenarios: &[Scenario]) -> Result<String, String> {
    let run = |(name, ..): &Scenario| {
        child::run(scenarios::RECIPE.plan(scenarios::SEED), &["--scenario", name])
    };
    all_sound(&child::on_all_cores(scenarios, run))?;
    Ok(format!("{} scenarios", scenarios.len()))
}

/// Whether `MILLRACE_TEST_SCALE` asks for more than the usual seeds.
fn is_soak() -> bool {
    count(1) > 1
}

/// These runs in a soak, and else none.
fn in_soak(plans: impl Iterator<Item = Plan>) -> impl Iterator<Item = Plan> {
    plans.filter(|_| is_soak())
}

/// The runs of seeds that are the same every time.
fn fixed(recipe: Recipe, usual: u32) -> impl Iterator<Item = Plan> {
    recipe.plans(1, count(usual).into())
}

/// The runs of new seeds.
fn fresh(recipe: Recipe, usual: u32) -> impl Iterator<Item = Plan> {
    recipe.plans(first_drawn_seed(), count(usual).into())
}

/// The first of the new seeds. It follows from `MILLRACE_TEST_SEED`, or else from the time.
fn first_drawn_seed() -> u64 {
    let given = std::env::var("MILLRACE_TEST_SEED").ok().and_then(|seed| seed.parse::<u32>().ok());
    given.map_or_else(soak::fresh_seed, |seed| {
        FIRST_DRAWN_SEED + u64::from(seed) * DRAWN_SEEDS_APART
    })
}

fn sound(plans: impl Iterator<Item = Plan>) -> Result<String, String> {
    let plans = Vec::from_iter(plans);
    let outcomes = child::on_all_cores(&plans, |plan| child::run(*plan, &[]));
    all_sound(&outcomes)?;
    let speeds = outcomes.iter().filter_map(|outcome| outcome.speed);
    let speed = speeds.fold(Speed::default(), Speed::plus);
    Ok(format!("{} seeds; {speed}", plans.len()))
}

/// The error has the reports of the runs that failed.
fn all_sound(outcomes: &[child::Outcome]) -> Result<(), String> {
    let failed = outcomes.iter().filter(|outcome| !outcome.sound);
    let reports = Vec::from_iter(failed.map(|outcome| outcome.report.as_str()));
    if reports.is_empty() { Ok(()) } else { Err(reports.join("\n")) }
}
