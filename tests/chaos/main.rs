//! Minutes of faults drawn by a seed, under plain and transactional load from stock clients; at the
//! end everything is healed, read back and judged. Beside them, coordinators of groups that die all
//! the time, and logs whose files change all the time on disks that delay their calls.
//!
//! `CHAOS_MINUTES` says how long; by default it is half a minute. `CHAOS_SEED` says which faults, and is printed.
//! Real processes do not repeat exactly, but the same seed draws the same faults at the same times.

mod coordinators;
mod delayed_disks;
mod fault;
mod transactions;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use fault::{Chance, Fault};
use millrace_testkit::Options;
use millrace_tests::load::SHORT_LINGER_MS;
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload, report};
use transactions::TransactionalLoad;

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} is '{text}'; it must be a number")))
}

#[test]
fn faults_drawn_by_a_seed() {
    let seed = seed();
    say(&format!("CHAOS_SEED={seed} for {:?}", duration()));
    let mut chance = Chance::of(seed);
    let mut run = Run::start(
        &format!("chaos, seed {seed}"),
        &Options::three().proxied(),
        &Workload::default().with_producer("linger.ms", SHORT_LINGER_MS),
    );
    let mut transactions = TransactionalLoad::start(&run.cluster);
    let until = Instant::now() + duration();
    let mut faults = 0;
    while Instant::now() < until {
        let fault = Fault::draw(&mut chance, &run.cluster.ids());
        say(&format!("{fault:?}"));
        run.strike_all(|cluster| fault.happen(cluster, &mut chance));
        faults += 1;
        // A cluster that has healed must go on, whatever was done to it.
        run.wait_progress(Duration::from_secs(60));
        run.cluster.wait_in_sync(TOPIC, Duration::from_secs(60));
        transactions.wait_healed(&run.cluster);
    }
    transactions.finish(&run.cluster);
    report::line(format!("chaos: {faults} faults drawn by seed {seed}"));
    run.finish().expect_sound();
}

/// What draws the faults.
fn seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
    number("CHAOS_SEED").unwrap_or(now.as_secs())
}

/// How long faults go on.
fn duration() -> Duration {
    Duration::from_secs(number("CHAOS_MINUTES").map_or(30, |minutes| 60 * minutes))
}

/// What was drawn stands in the output of a failed test.
#[allow(clippy::print_stderr)]
fn say(what: &str) {
    eprintln!("{what}");
}
