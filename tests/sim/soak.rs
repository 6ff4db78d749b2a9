//! Fresh seeds, one after the other, until the time is over or there were enough; failures are
//! collected.
#![allow(clippy::print_stdout, reason = "this is the report")]

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::plan::Recipe;
use crate::speed::Speed;
use crate::{child, regressions};

/// Time between two lines about the progress.
const TELL: Duration = Duration::from_secs(60);

/// In the figures of a run, what follows this is a list such as `3 uploads, 5 trims`.
pub const COUNTS: &str = "counted: ";

struct Soak {
    recipe: Recipe,
    began: Instant,
    limit: Duration,
    seeds: Option<u64>,
    first: u64,
    next: AtomicU64,
    done: AtomicU64,
    failed: Mutex<Vec<u64>>,
    speed: Mutex<Speed>,
    told: Mutex<Instant>,
    counts: Mutex<BTreeMap<String, u64>>,
}

/// A new seed: the time in milliseconds.
pub fn fresh_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(1, |now| u64::try_from(now.as_millis()).unwrap_or(1))
}

/// Runs until the time is over, or until so many seeds are done.
pub fn run(
    recipe: Recipe,
    limit: Duration,
    seeds: Option<u64>,
    first: Option<u64>,
    jobs: usize,
) -> ExitCode {
    let first = first.unwrap_or_else(fresh_seed);
    let soak = Soak {
        recipe,
        began: Instant::now(),
        limit,
        seeds,
        first,
        next: AtomicU64::new(first),
        done: AtomicU64::new(0),
        failed: Mutex::default(),
        speed: Mutex::default(),
        told: Mutex::new(Instant::now()),
        counts: Mutex::default(),
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| soak.work());
        }
    });
    let failed = soak.failed.into_inner().unwrap_or_default();
    let done = soak.done.into_inner();
    let took = soak.began.elapsed().as_secs();
    println!("{done} seeds from {first} on in {took} s, {} failed: {failed:?}", failed.len());
    println!("{}", soak.speed.into_inner().unwrap_or_default());
    for (what, count) in soak.counts.into_inner().unwrap_or_default() {
        println!("{count:>9} {what}, {:.1} a seed", count as f64 / done as f64);
    }
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// What a sound run has counted.
pub fn counts(report: &str) -> impl Iterator<Item = (&str, u64)> {
    let lists = report.lines().filter_map(|line| Some(line.split_once(COUNTS)?.1));
    lists.flat_map(|list| list.split(", ")).filter_map(|entry| {
        let (count, what) = entry.split_once(' ')?;
        Some((what, count.parse().ok()?))
    })
}

impl Soak {
    fn work(&self) {
        while self.began.elapsed() < self.limit {
            let seed = self.next.fetch_add(1, Ordering::Relaxed);
            if self.seeds.is_some_and(|seeds| seed - self.first >= seeds) {
                return;
            }
            let outcome = child::run(self.recipe.plan(seed), &[]);
            let done = self.done.fetch_add(1, Ordering::Relaxed) + 1;
            if let Some(speed) = outcome.speed {
                let mut sum = self.speed.lock().expect("no worker panics");
                *sum = sum.plus(speed);
            }
            let reached = regressions::reached(&outcome.report);
            let reached = reached.map(|situation| (format!("runs that reached {situation}"), 1));
            let counted = counts(&outcome.report).map(|(what, count)| (what.to_owned(), count));
            for (what, count) in counted.chain(reached) {
                let mut sums = self.counts.lock().expect("no worker panics");
                *sums.entry(what).or_default() += count;
            }
            let mut failed = self.failed.lock().expect("no worker panics");
            if !outcome.sound {
                println!("{}", outcome.report);
                failed.push(seed);
            }
            let mut told = self.told.lock().expect("no worker panics");
            if told.elapsed() > TELL {
                *told = Instant::now();
                let took = self.began.elapsed().as_secs();
                let failed = failed.len();
                println!("{done} seeds from {} on in {took} s, {failed} failed", self.first);
            }
        }
    }
}
