//! What `tests/run sim` runs, reported as libtest does, since scripts read it.
#![allow(clippy::print_stdout, reason = "this is the report")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::cluster::PARALLEL_SEEDS;
use crate::encryption::ENCRYPTED_SEEDS;
use crate::speed::Speed;
use crate::workload::churn::{FIRST_CHURN_SEED, FIRST_MIXED_CHURN_SEED};
use crate::workload::dormancy::DORMANT_SEEDS;
use crate::workload::erasure;
use crate::workload::queues::{FIRST_QUEUE_SEED, FIRST_SHORT_SEED};
use crate::workload::scenarios::{OF_GROUPS, Scenario};
use crate::workload::streams::FIRST_STREAMS_SEED;
use crate::workload::tiers::FIRST_TIER_SEED;
use crate::workload::transactions::{FIRST_LEAN_SEED, FIRST_MIXED_SEED, scenarios};
use crate::{child, planted, seal, soak, wrong_node};

type Case = (&'static str, fn() -> Result<String, String>);

const CASES: &[Case] = &[
    ("the_seal_holds", the_seal_holds),
    ("one_seed_gives_one_run", one_seed_gives_one_run),
    ("controller_receives_nothing", controller_receives_nothing),
    ("disk_is_slow", disk_is_slow),
    ("all_disks_are_slow", || alone(STEADY, "--all-disks-slow")),
    ("brokers_are_far_apart", || alone(STEADY, "--distant")),
    ("one_broker_is_paused", || alone(STEADY, "--one-paused")),
    ("all_brokers_are_paused", || alone(STEADY, "--all-paused")),
    ("takeovers_are_quick", || alone(STEADY, "--takeovers")),
    ("metadata_is_slow", || alone(DRILLED, "--slow-metadata")),
    ("reconciler_stands_still", || alone(DRILLED, "--slow-reconciler")),
    ("large_cluster", large_cluster),
    ("regressions", regressions),
    ("fixed_seeds", fixed_seeds),
    ("fresh_seeds", fresh_seeds),
    ("planted_bugs", planted::check),
    ("streams_seeds", || sound(FIRST_STREAMS_SEED..FIRST_STREAMS_SEED + 2)),
    ("transaction_seeds", transaction_seeds),
    ("transaction_scenarios", || play(scenarios::ALL)),
    ("churn_seeds", churn_seeds),
    ("encrypted_seeds", encrypted_seeds),
    ("dormant_seeds", || sound(DORMANT_SEEDS.take(DORMANT))),
    ("queue_seeds", || sound((FIRST_QUEUE_SEED..).take(2).chain((FIRST_SHORT_SEED..).take(10)))),
    ("group_scenarios", || play(&OF_GROUPS.concat())),
    ("parallel_seeds", parallel_seeds),
    ("erasure_seeds", erasure_seeds),
    ("tier_seeds", tier_seeds),
    ("wrong_node_seeds", wrong_node_seeds),
];

/// Seeds that found a bug in Millrace, and what it was.
const REGRESSIONS: &[(u64, &str)] = &[
    (6, "a node whose quorum had stopped asked for the controller without ever waiting"),
    (8, "a wall clock that was set back stopped the assignments of groups"),
    (27, "a member of a group believed a leader that was cut off that its offset is out of range"),
    (68, OUT_OF_ORDER),
    (74, OUT_OF_ORDER),
    (88, OUT_OF_ORDER),
    (
        96,
        "a broker that started from a snapshot had forgotten all but the newest of a producer's batches",
    ),
    (1004, TWICE),
    (1014, TWICE),
    (
        500_644,
        "a log that could not be made for one I/O error stayed away, though its disk was used on",
    ),
    (960_129, "a node with one checkpoint of the metadata had purged the log before it"),
    (
        1_000_289,
        "without acknowledgements a producer went on to who had led, which closed its connections",
    ),
    (3_000_249, "a wall clock that was set back stopped the scrub for as long as the difference"),
    (
        5_001_459,
        "a coordinator that heard of the controller again, and not yet of its successor, answered",
    ),
    (
        2_000_000_000_502_128,
        "a follower entered the ISR before the log start that it had missed was durable",
    ),
    (2_000_000_000_600_446, "a broker that had to register twice never served clients"),
    (2_000_000_000_820_551, "a batch whose base offset had rotted was read alone, and passed"),
    (7_000_100, "a consumer was given a batch that had rotted"),
    (
        10_000_380,
        "a voter's new disk took the old one's place only half when its connection broke meanwhile",
    ),
    (11_001_081, "a start after a power failure believed a leader epoch that had rotted"),
    (
        11_001_450,
        "a producer's batch was taken in front of those that its leader had cut off its log",
    ),
    (11_002_015, "a change of voters stopped halfway while too few answered the leader"),
    (
        12_001_831,
        "a restarted follower was sent what the one before it had asked for, by a stream of that number",
    ),
    (
        13_006_260,
        "a coordinator that was none any more took late words of a follower for fresh ones, and answered",
    ),
    (
        20_002_808,
        "a restarted node believed of its metadata log what a failed sync had left in the cache alone",
    ),
    (
        21_001_753,
        "a restarted broker deleted a log that had left it once and come back, by images of before",
    ),
    (32_000_336, "a retry that came after a later batch was taken for the producer's oldest"),
    (410_000_172, "a deposed leader without a marker refused the next transaction for good"),
    (410_000_672, "a replica that was moved away and back unseen missed a compacted marker"),
    (
        510_001_291,
        "a checkpoint from the leader was the only one, and its damage stopped the start",
    ),
    (FIRST_SHORT_SEED + 20_503, "a dead letter lost its copy when a read ran into other damage"),
    (
        FIRST_LEAN_SEED + 468,
        "recovery took a gap of compaction at the checkpointed high watermark for a torn end",
    ),
    (3_612_266_066, "a log called records durable while it cut them off"),
    (2_002_612_261_000_170, "a broker that stopped in order reported its closed store as damage"),
    (2_002_612_262_000_827, "a crash while a log began anew made its old records count as lost"),
    (2_002_612_266_000_661, "a damaged directory stayed after its partition had left the broker"),
    (2_002_612_280_000_183, "deleted records came back after a checkpoint had rotted"),
    (2_002_612_280_000_247, "records came back without epochs after a checkpoint had rotted"),
    (2_002_612_280_000_288, "an in-sync replica began anew before offsets that it had deleted"),
    (2_001_798_570_682_159, "a wake took deleted segments that its row had counted for lost ones"),
    (2_002_612_281_030_033, "a broker stopped before it had deleted the log of a deleted topic"),
    (5_000_000_000_121_168, "a leader dropped a tombstone that a follower was about to fetch"),
    (5_000_000_000_140_972, "a damaged leader with a flipped epoch truncated a sound follower"),
    (
        5_000_000_000_150_542,
        "a segment that was lost in a compaction passed for one that Kafka had deleted",
    ),
    (5_000_000_000_160_275, "a node whose metadata folder was removed under it waited for ever"),
    (2_000_000_000_002_002, "a node with keys copied its only checkpoint unencrypted"),
    (5_000_000_000_181_796, "an eligible follower with a former topic's batches refused for ever"),
];
const OUT_OF_ORDER: &str =
    "a batch that was sent again to a broker that had come back was an error";
const TWICE: &str = "batches in flight behind one that was given up were written twice";

/// Seeds that every run of the tests has.
const FIXED: std::ops::RangeInclusive<u64> = 1..=20;
/// Whether this is what `tests/run sim` builds. Other builds are not optimized, and only show that a
/// seed gives the same run twice, and one case.
pub const OPTIMIZED: bool = cfg!(feature = "planted");
/// Seeds in which the controller stops receiving messages, each at another moment between
/// heartbeats.
const DEAF: std::ops::RangeInclusive<u64> = 1..=if OPTIMIZED { 8 } else { 2 };
/// Seeds in which a disk is slow, one for each broker. No replica moves in them: a partition with two
/// replicas has to wait for the slow one.
const SLOW: std::ops::RangeInclusive<u64> = 4..=if OPTIMIZED { 6 } else { 4 };
/// Seeds in which no replica moves, so that leaders and ISRs change only for a fault.
const STEADY: std::ops::RangeInclusive<u64> = 4..=5;
/// Seeds of the small drills.
const DRILLED: std::ops::RangeInclusive<u64> = 1..=4;
/// The brokers and partitions of the large drill. Its full size is `--large 100 100000`.
const LARGE: [&str; 3] = ["--large", "20", "2000"];
/// The first new seed for `MILLRACE_TEST_SEED=0`.
const FIRST_DRAWN_SEED: u64 = 1_800_000_000_000;
/// The number of new seeds.
const FRESH: u64 = 5;
/// The number of lean seeds that are the same every time, and of new ones.
const LEAN: usize = 20;

/// The number of lean seeds with churn that are the same every time.
const FIXED_CHURN: usize = 70;
/// The number of new ones.
const CHURN: usize = 60;

/// The number of fixed seeds of each kind with encryption.
const ENCRYPTED: [usize; 3] = [1, 1, 30];

/// The number of fixed seeds in which replicas become dormant within milliseconds.
const DORMANT: usize = 6;

/// The number of fixed seeds of each kind with the settings of a machine with many cores.
const PARALLEL: [usize; 3] = [3, 2, 10];

/// The number of seeds with erasure that are the same every time.
const ERASURE: usize = 12;

/// The number of tier seeds that are the same every time.
const TIERS: usize = 8;

/// The number of seeds with a wrong node that are the same every time, and of new ones.
const WRONG_NODE: [usize; 2] = [40, 20];

/// Runs the cases whose names contain `filter`.
pub fn run(filter: Option<&str>) -> ExitCode {
    let cases = if OPTIMIZED { CASES } else { &CASES[..3] };
    let wanted = cases.iter().filter(|(name, _)| filter.is_none_or(|part| name.contains(part)));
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

/// The same seed gives the same digest of all events, and another seed another one.
fn one_seed_gives_one_run() -> Result<String, String> {
    let runs = [1, 1, 2].map(|seed| child::run(seed, &[]));
    if let Some(unsound) = runs.iter().find(|run| !run.sound) {
        return Err(unsound.report.clone());
    }
    let figures = |run: child::Outcome| run.report.lines().next().unwrap_or("").to_owned();
    let [first, again, other] = runs.map(figures);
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
    alone(DEAF, "--deaf-controller")
}

/// Producers do not wait for a slow disk as long as enough other replicas are healthy.
fn disk_is_slow() -> Result<String, String> {
    alone(SLOW, "--slow-disk")
}

/// Checks that `seeds` are sound with the one fault that `flag` names.
fn alone(seeds: std::ops::RangeInclusive<u64>, flag: &str) -> Result<String, String> {
    for seed in seeds.clone() {
        let run = child::run(seed, &[flag]);
        if !run.sound {
            return Err(run.report);
        }
    }
    Ok(format!("{} seeds", seeds.count()))
}

/// A large cluster loses a rack and is restarted, at no more than the stated costs.
fn large_cluster() -> Result<String, String> {
    let run = child::run(*STEADY.start(), &LARGE);
    if run.sound { Ok(LARGE.join(" ")) } else { Err(run.report) }
}

/// Seeds with the settings of a machine with many cores are sound.
fn parallel_seeds() -> Result<String, String> {
    sound(PARALLEL_SEEDS.into_iter().zip(PARALLEL).flat_map(|(seeds, count)| seeds.take(count)))
}

/// Seeds with encryption are sound, and repeat.
fn encrypted_seeds() -> Result<String, String> {
    let [first, again] = [ENCRYPTED_SEEDS[2].start; 2].map(|seed| child::run(seed, &[]).report);
    if first.lines().next() != again.lines().next() {
        return Err(format!("one seed, two runs:\n{first}\n{again}"));
    }
    sound(ENCRYPTED_SEEDS.into_iter().zip(ENCRYPTED).flat_map(|(seeds, count)| seeds.take(count)))
}

/// Seeds that found a bug stay sound.
fn regressions() -> Result<String, String> {
    sound(REGRESSIONS.iter().map(|(seed, _)| *seed)).map_err(|why| {
        let told = REGRESSIONS.iter().map(|(seed, what)| format!("{seed}: {what}"));
        let told: Vec<String> = told.collect();
        format!("{why}\nwhat they had found:\n{}", told.join("\n"))
    })
}

/// Seeds that are the same every time.
fn fixed_seeds() -> Result<String, String> {
    sound(FIXED)
}

/// Two ordinary seeds with transactions, and lean ones. A lean seed gives the same run twice.
fn transaction_seeds() -> Result<String, String> {
    let [first, again] = [FIRST_LEAN_SEED; 2].map(|seed| child::run(seed, &[]).report);
    if first.lines().next() != again.lines().next() {
        return Err(format!("one seed, two runs:\n{first}\n{again}"));
    }
    let lean = [0, first_drawn_seed()].map(|first| (FIRST_LEAN_SEED + first..).take(LEAN));
    sound([FIRST_MIXED_SEED, FIRST_MIXED_SEED + 2].into_iter().chain(lean.into_iter().flatten()))
}

/// Two ordinary seeds with churn, and lean ones. A lean seed gives the same run twice.
fn churn_seeds() -> Result<String, String> {
    let [first, again] = [FIRST_CHURN_SEED; 2].map(|seed| child::run(seed, &[]).report);
    if first.lines().next() != again.lines().next() {
        return Err(format!("one seed, two runs:\n{first}\n{again}"));
    }
    let lean = [(0, FIXED_CHURN), (first_drawn_seed(), CHURN)];
    let lean = lean.map(|(first, count)| (FIRST_CHURN_SEED + first..).take(count));
    let mixed = [FIRST_MIXED_CHURN_SEED, FIRST_MIXED_CHURN_SEED + 3];
    sound(mixed.into_iter().chain(lean.into_iter().flatten()))
}

/// Seeds with erasure. One with tiers gives the same run twice, in which records are erased and looked for.
fn erasure_seeds() -> Result<String, String> {
    let seed = erasure::SEEDS.start + 1;
    let [first, again] = [seed; 2].map(|seed| child::run(seed, &[]).report);
    if first.lines().next() != again.lines().next() {
        return Err(format!("one seed, two runs:\n{first}\n{again}"));
    }
    for wanted in ["erased records", "objects", "fetches", "look-ups"] {
        if !soak::counts(&first).any(|(what, count)| what == wanted && count >= 3) {
            return Err(format!("a seed with erasure has too few {wanted}:\n{first}"));
        }
    }
    sound(erasure::SEEDS.take(ERASURE))
}

/// Tier seeds. One gives the same run twice, in which records are uploaded, trimmed and read cold.
fn tier_seeds() -> Result<String, String> {
    let [first, again] = [FIRST_TIER_SEED + 1; 2].map(|seed| child::run(seed, &[]).report);
    if first.lines().next() != again.lines().next() {
        return Err(format!("one seed, two runs:\n{first}\n{again}"));
    }
    for wanted in ["uploads", "trims", "cold reads"] {
        if !soak::counts(&first).any(|(what, count)| what == wanted && count >= 3) {
            return Err(format!("a tier seed has too few {wanted}:\n{first}"));
        }
    }
    sound((FIRST_TIER_SEED..).take(TIERS))
}

/// Seeds with a wrong node. One gives the same run twice, in which files are damaged and records read.
fn wrong_node_seeds() -> Result<String, String> {
    let start = wrong_node::SEEDS.start;
    let [first, again] = [start; 2].map(|seed| child::run(seed, &[]).report);
    if first.lines().next() != again.lines().next() {
        return Err(format!("one seed, two runs:\n{first}\n{again}"));
    }
    for wanted in ["damages", "stops", "fetches"] {
        if !soak::counts(&first).any(|(what, count)| what == wanted && count > 0) {
            return Err(format!("a seed with a wrong node has no {wanted}:\n{first}"));
        }
    }
    let [fixed, fresh] = WRONG_NODE;
    sound((start..).take(fixed).chain((start + first_drawn_seed()..).take(fresh)))
}

/// Each scenario is sound.
fn play(scenarios: &[Scenario]) -> Result<String, String> {
    let run = |(name, ..): &Scenario| child::run(FIRST_LEAN_SEED, &["--scenario", name]);
    all_sound(&child::on_all_cores(scenarios, run))?;
    Ok(format!("{} scenarios", scenarios.len()))
}

/// New seeds.
fn fresh_seeds() -> Result<String, String> {
    let first = first_drawn_seed();
    sound(first..=first + FRESH - 1)
}

/// The first of the new seeds. It follows from `MILLRACE_TEST_SEED`, or else from the time.
fn first_drawn_seed() -> u64 {
    let given = std::env::var("MILLRACE_TEST_SEED").ok().and_then(|seed| seed.parse::<u32>().ok());
    given.map_or_else(soak::fresh_seed, |seed| FIRST_DRAWN_SEED + u64::from(seed) * CHURN as u64)
}

fn sound(seeds: impl Iterator<Item = u64>) -> Result<String, String> {
    let seeds: Vec<u64> = seeds.collect();
    let outcomes = child::on_all_cores(&seeds, |seed| child::run(*seed, &[]));
    all_sound(&outcomes)?;
    let speeds = outcomes.iter().filter_map(|outcome| outcome.speed);
    let speed = speeds.fold(Speed::default(), Speed::plus);
    Ok(format!("{} seeds from {}; {speed}", seeds.len(), seeds[0]))
}

/// The error has the reports of the runs that failed.
fn all_sound(outcomes: &[child::Outcome]) -> Result<(), String> {
    let failed = outcomes.iter().filter(|outcome| !outcome.sound);
    let reports = Vec::from_iter(failed.map(|outcome| outcome.report.as_str()));
    if reports.is_empty() { Ok(()) } else { Err(reports.join("\n")) }
}
