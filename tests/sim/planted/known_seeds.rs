//! The seeds in which the planted bugs have last shown. A search tries them first, and so is short until
//! a change of the brokers moves a bug. They only order the search: a wrong one costs one run.

use std::collections::BTreeMap;
use std::fs;

use millrace_host::Mutex;
use millrace_model::Planted;

use crate::plan::Plan;

/// The seeds that a new checkout begins with. Each line has the name of a bug and a seed.
const IN_CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/sim/planted/seeds.txt");
/// The same of the last search with this build's folder.
const IN_BUILD: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/planted-seeds.txt");

type SeedsByName = BTreeMap<String, u64>;

pub struct KnownSeeds {
    of_checkout: SeedsByName,
    newest: Mutex<SeedsByName>,
}

fn read_file(path: &str) -> SeedsByName {
    let entry = |line: &str| {
        let (name, seed) = line.split_once(' ')?;
        Some((name.to_owned(), seed.trim().parse().ok()?))
    };
    fs::read_to_string(path).unwrap_or_default().lines().filter_map(entry).collect()
}

impl KnownSeeds {
    pub fn read() -> KnownSeeds {
        let of_checkout = read_file(IN_CHECKOUT);
        let mut newest = of_checkout.clone();
        newest.extend(read_file(IN_BUILD));
        KnownSeeds { of_checkout, newest: Mutex::new(newest) }
    }

    /// The seed in which `bug` shows according to the checkout.
    pub fn of_checkout(&self, bug: Planted) -> u64 {
        self.of_checkout.get(&format!("{bug:?}")).copied().unwrap_or(1)
    }

    /// Moves the plans in which `bug` has shown to the front.
    pub fn put_first(&self, bug: Planted, plans: &mut [Plan]) {
        let name = format!("{bug:?}");
        let newest = self.newest.lock().get(&name).copied();
        let of_checkout = self.of_checkout.get(&name).copied();
        plans.sort_by_key(|plan| (Some(plan.seed) != newest, Some(plan.seed) != of_checkout));
    }

    pub fn note(&self, bug: Planted, seed: u64) {
        self.newest.lock().insert(format!("{bug:?}"), seed);
    }

    /// Keeps the seeds for the next search. Returns a line for the report if the checkout's are outdated.
    pub fn save(&self) -> String {
        let mut newest = self.newest.lock();
        // A search begins with seed 1 anyway.
        newest.retain(|_, seed| *seed > 1);
        let lines = String::from_iter(newest.iter().map(|(name, seed)| format!("{name} {seed}\n")));
        match fs::write(IN_BUILD, lines) {
            Ok(()) if *newest == self.of_checkout => String::new(),
            Ok(()) => {
                format!("\n    bugs have moved to other seeds: copy {IN_BUILD} to {IN_CHECKOUT}")
            }
            Err(error) => format!("\n    cannot write {IN_BUILD}: {error}"),
        }
    }
}
