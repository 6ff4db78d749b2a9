//! Planted bugs: that the simulation finds what it is there to find.
//!
//! A bug counts as found only if the invariant that `finders` names speaks. A run that crashes or hangs
//! has found nothing. A thorough search also checks that the seed is sound without the bug.
#![allow(clippy::print_stdout, reason = "this is the report")]

mod finders;
mod known_seeds;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;

use finders::{Finder, Place};
use known_seeds::KnownSeeds;
use millrace_host::Mutex;
use millrace_model::Planted;

use crate::child;
use crate::plan::Plan;
use crate::workload::scenarios;

/// The bug of this name.
///
/// # Errors
/// If there is none.
pub fn named(name: &str) -> Result<Planted, String> {
    let bug = Planted::ALL.iter().find(|bug| format!("{bug:?}") == name);
    bug.copied().ok_or_else(|| format!("{name} is no bug that can be planted"))
}

/// Plants a bug on this thread.
///
/// # Errors
/// If it was not compiled in.
pub fn plant(bug: Planted) -> Result<(), String> {
    if !bug.is_compiled() {
        return Err("a release build cannot plant bugs".to_owned());
    }
    bug.plant();
    Ok(())
}

/// Looks for one bug of each finding, which shows that each invariant can fail. A thorough search looks for
/// all bugs but the rare ones.
///
/// # Errors
/// The bugs that were not found.
pub fn check(is_thorough: bool) -> Result<String, String> {
    let seeds = KnownSeeds::read();
    let mut bugs = Planted::ALL.to_vec();
    // A bug that shows in an early seed is common, so it is also found quickly after it has moved.
    bugs.sort_by_key(|bug| seeds.of_checkout(*bug));
    let mut findings = BTreeSet::new();
    bugs.retain(|bug| match finders::of(*bug) {
        Finder::Case(_, finding) => findings.insert(finding) || is_thorough,
        Finder::Soak(..) => false,
        Finder::UnitTest(_) => true,
    });
    find_all(&bugs, is_thorough)
}

/// Looks for all bugs, or for those whose names contain `filter`, and prints how each showed.
pub fn run(filter: Option<&str>) -> ExitCode {
    let is_wanted = |bug: &Planted| filter.is_none_or(|part| format!("{bug:?}").contains(part));
    let found = find_all(&Vec::from_iter(Planted::ALL.iter().copied().filter(is_wanted)), true);
    let (Ok(report) | Err(report)) = &found;
    println!("{report}");
    if found.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn find_all(bugs: &[Planted], is_thorough: bool) -> Result<String, String> {
    if bugs.is_empty() {
        return Err("no planted bug has such a name".to_owned());
    }
    let mut found = String::new();
    let mut missed = String::new();
    let search = Search { seeds: KnownSeeds::read(), is_thorough, sound_runs: Mutex::default() };
    for (bug, outcome) in bugs.iter().zip(child::on_all_cores(bugs, |bug| search.find(*bug))) {
        match outcome {
            Ok(how) => found.push_str(&format!("\n    {bug:?} {how}")),
            Err(why) => missed.push_str(&format!("{bug:?} was not found: {why}\n")),
        }
    }
    found.push_str(&search.seeds.save());
    if missed.is_empty() { Ok(format!("{} planted bugs{found}", bugs.len())) } else { Err(missed) }
}

struct Search {
    seeds: KnownSeeds,
    /// Whether each seed that finds a bug also runs without it.
    is_thorough: bool,
    /// The arguments of the runs that were sound without a bug. Many bugs show in the same run.
    sound_runs: Mutex<BTreeSet<String>>,
}

impl Search {
    /// Says where and how the bug showed.
    fn find(&self, bug: Planted) -> Result<String, String> {
        match finders::of(bug) {
            Finder::Case(place, finding) | Finder::Soak(place, finding) => {
                self.in_seeds(bug, place, finding)
            }
            Finder::UnitTest(file) => {
                let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates").join(file);
                let text =
                    std::fs::read_to_string(path).map_err(|error| format!("{file}: {error}"))?;
                let mut code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
                if text.contains("#[ignore") {
                    Err(format!("{file} has a test that does not run"))
                } else if code.any(|line| line.contains(&format!("Planted::{bug:?}"))) {
                    Ok(format!("is left to {file}"))
                } else {
                    Err(format!("{file} does not plant it"))
                }
            }
        }
    }

    /// Runs one seed after the other with the bug, until a finding has the words `wanted`.
    fn in_seeds(&self, bug: Planted, place: Place, wanted: &str) -> Result<String, String> {
        let flags = flags(bug, place)?;
        let name = format!("{bug:?}");
        let with_bug = [&flags[..], &["--planted", &name]].concat();
        let mut plans = place.plans();
        self.seeds.put_first(bug, &mut plans);
        let count = plans.len();
        let mut others = String::new();
        for plan in plans {
            let seed = plan.seed;
            let outcome = child::run(plan, &with_bug);
            if outcome.sound {
                continue;
            }
            let mark = format!("seed {seed} failed: ");
            let Some(finding) = outcome.report.lines().find_map(|line| line.strip_prefix(&mark))
            else {
                return Err(format!("seed {seed} crashed or hung\n{}", outcome.report));
            };
            if !finding.contains(wanted) {
                others.push_str(&format!("\n    seed {seed}: {finding:.100}"));
                continue;
            }
            if self.is_thorough {
                self.check_sound(plan, &flags)?;
            }
            self.seeds.note(bug, seed);
            return Ok(format!("in seed {seed}: {finding:.80}"));
        }
        Err(format!("none of {count} seeds says '{wanted}'{others}"))
    }

    fn check_sound(&self, plan: Plan, flags: &[&str]) -> Result<(), String> {
        let arguments = format!("{plan} {}", flags.join(" "));
        if self.sound_runs.lock().contains(&arguments) {
            return Ok(());
        }
        let outcome = child::run(plan, flags);
        if !outcome.sound {
            return Err(format!("seed {} fails without it too\n{}", plan.seed, outcome.report));
        }
        self.sound_runs.lock().insert(arguments);
        Ok(())
    }
}

fn flags(bug: Planted, place: Place) -> Result<Vec<&'static str>, String> {
    match place {
        Place::Drill(flag) => Ok(vec![flag]),
        Place::Scenario => {
            let scenario = scenarios::all().find(|(_, bugs, _)| bugs.contains(&bug));
            let (name, ..) = scenario.ok_or("no scenario names it")?;
            Ok(vec!["--scenario", name])
        }
        _ => Ok(Vec::new()),
    }
}
