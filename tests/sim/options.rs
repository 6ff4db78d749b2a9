//! What the command line of the simulation says.

use std::time::Duration;

use crate::drill::Drill;
use crate::plan::{Features, Kind, Plan, Recipe};
use crate::run::Alone;
use crate::workload::scenarios;

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// The cases that `tests/run sim` runs, of which the names contain this.
    Cases(Option<String>),
    /// One seed, in this process.
    Seed(Plan),
    /// One seed with fewer faults, as few as it still fails with.
    Shrink(Plan),
    /// Fresh seeds for so long.
    Soak {
        /// What their runs have.
        recipe: Recipe,
        /// How long.
        limit: Duration,
        /// How many; without a number, as many as the time allows.
        seeds: Option<u64>,
        /// The first seed; by the clock if there is none.
        first: Option<u64>,
        /// How many at once.
        jobs: usize,
    },
    /// Every planted bug, or those whose names contain this, each until it is found.
    Planted(Option<String>),
}

/// The whole command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// What is to be done.
    pub task: Task,
    /// Every event goes to standard error as it happens.
    pub aloud: bool,
    /// The planted bug that a run of one seed has.
    pub planted: Option<String>,
    /// Faults from this number on are left out.
    pub most_faults: Option<usize>,
    /// The only fault.
    pub alone: Option<Alone>,
    /// The drill that a run of one seed goes through.
    pub drill: Option<Drill>,
    /// The scenario that a run of one seed plays.
    pub scenario: Option<String>,
}

/// What the command line may say.
pub const USAGE: &str = "\
sim [NAME]                      the cases of which the names contain NAME
sim --seed N [--aloud]          one seed; --faults K leaves out all faults after the first K,
                                --deaf-controller all but that the controller receives nothing,
                                --slow-disk all but that a disk is slow; likewise
                                --all-disks-slow, --sick-broker, --distant, --one-paused, --all-paused
                                and --takeovers
sim --seed N --large B P        B brokers with P partitions lose a rack and restart in turn;
                                other drills are --slow-metadata and --slow-reconciler
sim --seed N --shrink           looks for the fewest faults with which it fails
sim --soak MINUTES [--seeds N] [--from N] [--jobs N]
sim --scenario NAME [--seed N]  one scenario of transactions or of groups
sim --planted [NAME]            all planted bugs, or one; with --seed N: that seed with that bug

A seed draws the features of its run. With --seed or --soak, these flags choose instead:
--kind KIND                     ordinary, short, transactions, churn, tiers, erasure, wrong-node, clones,
                                misconfigured, mirrors or schemas
--with A,B  --without A,B       features that every run has, or none
--only A,B                      all its features; `none` for a run without any";

impl Options {
    /// Reads the arguments; those of libtest that scripts pass are taken and ignored.
    ///
    /// # Errors
    /// A sentence about what cannot be understood.
    pub fn parse(arguments: impl Iterator<Item = String>) -> Result<Options, String> {
        let mut words = arguments.peekable();
        let mut seed = None;
        let mut soak = None;
        let mut from = None;
        let mut jobs = 1;
        let mut planted = None;
        let mut seeds = None;
        let mut filter = None;
        let mut aloud = false;
        let mut most_faults = None;
        let mut alone = None;
        let mut drill = None;
        let mut shrink = false;
        let mut recipe = Recipe::any(Kind::Ordinary);
        let mut scenario = None;
        while let Some(word) = words.next() {
            let mut number = |what: &str| -> Result<u64, String> {
                let value = words.next().and_then(|word| word.parse().ok());
                value.ok_or_else(|| format!("{what} wants a number\n{USAGE}"))
            };
            match word.as_str() {
                "--seed" => seed = Some(number("--seed")?),
                "--soak" => soak = Some(Duration::from_secs(60 * number("--soak")?)),
                "--from" => from = Some(number("--from")?),
                "--jobs" => jobs = usize::try_from(number("--jobs")?).unwrap_or(1).max(1),
                "--seeds" => seeds = Some(number("--seeds")?),
                "--faults" => most_faults = usize::try_from(number("--faults")?).ok(),
                "--test-threads" => _ = number("--test-threads")?,
                "--nocapture" | "--no-capture" | "--show-output" | "--quiet" | "--exact" => {}
                "--aloud" => aloud = true,
                "--kind" | "--only" | "--with" | "--without" => {
                    let changed = change(recipe, &word, &words.next().unwrap_or_default());
                    recipe = changed.map_err(|why| format!("{word}: {why}"))?;
                }
                "--scenario" => scenario = words.next(),
                "--shrink" => shrink = true,
                option if only_fault(option).is_some() => alone = only_fault(option),
                "--slow-metadata" => drill = Some(Drill::SlowMetadata),
                "--slow-reconciler" => drill = Some(Drill::SlowReconciler),
                "--large" => drill = Some(large(number("--large")?, number("--large")?)),
                "--planted" => {
                    let name = words.next_if(|word| !word.starts_with('-'));
                    planted = Some(name.unwrap_or_default());
                }
                other if other.starts_with('-') => {
                    return Err(format!("{other} is not known\n{USAGE}"));
                }
                name => filter = Some(name.to_owned()),
            }
        }
        if scenario.is_some() {
            recipe.kind = scenarios::RECIPE.kind;
            seed = seed.or(Some(scenarios::SEED));
        }
        // The times that these runs assert do not allow for further features.
        if scenario.is_some() || alone.is_some() || drill.is_some() {
            recipe.drawn = recipe.drawn.without(Features::ALL.without(Features::BASIC));
        }
        let recipe = recipe.check()?;
        let task = match (seed, soak, &planted) {
            (Some(seed), _, _) if shrink => Task::Shrink(recipe.plan(seed)),
            (Some(seed), _, _) => Task::Seed(recipe.plan(seed)),
            (None, Some(limit), _) => Task::Soak { recipe, limit, seeds, first: from, jobs },
            (None, None, Some(name)) => {
                Task::Planted(Some(name.clone()).filter(|name| !name.is_empty()))
            }
            (None, None, None) => Task::Cases(filter),
        };
        Ok(Options { task, aloud, planted, most_faults, alone, drill, scenario })
    }
}

/// Changes a recipe as a flag with this value says.
fn change(recipe: Recipe, flag: &str, value: &str) -> Result<Recipe, String> {
    if flag == "--kind" {
        return Ok(Recipe { kind: Kind::named(value)?, ..recipe });
    }
    let named = Features::named(value)?;
    Ok(match flag {
        "--only" => Recipe { drawn: Features::default(), fixed: named, ..recipe },
        "--with" => Recipe { fixed: recipe.fixed.and(named), ..recipe },
        _ => Recipe { drawn: recipe.drawn.without(named), ..recipe },
    })
}

/// The only fault that an option asks for.
fn only_fault(option: &str) -> Option<Alone> {
    match option {
        "--deaf-controller" => Some(Alone::DeafController),
        "--slow-disk" => Some(Alone::SlowDisk),
        "--all-disks-slow" => Some(Alone::AllDisksSlow),
        "--sick-broker" => Some(Alone::SickBroker),
        "--distant" => Some(Alone::Distant),
        "--one-paused" => Some(Alone::OnePaused),
        "--all-paused" => Some(Alone::AllPaused),
        "--takeovers" => Some(Alone::Takeovers),
        _ => None,
    }
}

fn large(brokers: u64, partitions: u64) -> Drill {
    let [brokers, partitions] = [brokers, partitions].map(|count| count.try_into().unwrap_or(0));
    Drill::Large { brokers, partitions }
}
