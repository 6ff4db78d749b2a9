//! What the command line of the simulation says.

use std::time::Duration;

use crate::drill::Drill;
use crate::run::Alone;
use crate::soak::fresh_seed;
use crate::workload::churn::{self, FIRST_CHURN_SEED};
use crate::workload::erasure;
use crate::workload::tiers::{self, FIRST_TIER_SEED};
use crate::workload::transactions::{FIRST_LEAN_SEED, is_lean};
use crate::wrong_node;

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// The cases that `tests/run sim` runs, of which the names contain this.
    Cases(Option<String>),
    /// One seed, in this process.
    Seed(u64),
    /// One seed with fewer faults, as few as it still fails with.
    Shrink(u64),
    /// Fresh seeds for so long.
    Soak {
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
                                --all-disks-slow, --distant, --one-paused, --all-paused and --takeovers
sim --seed N --large B P        B brokers with P partitions lose a rack and restart in turn;
                                other drills are --slow-metadata and --slow-reconciler
sim --seed N --shrink           looks for the fewest faults with which it fails
sim --soak MINUTES [--seeds N] [--from N] [--jobs N]
                                [--lean | --churn | --erasure | --tiers | --wrong-node]
sim --scenario NAME [--seed N]  one scenario of transactions or of groups
sim --planted [NAME]            all planted bugs, or one; with --seed N: that seed with that bug";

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
        let mut lean = false;
        let mut to_range: Option<fn(u64) -> u64> = None;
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
                "--aloud" => aloud = true,
                option if range_of(option).is_some() => to_range = range_of(option),
                "--lean" => lean = true,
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
        if lean || scenario.is_some() {
            let to_lean = |seed| if is_lean(seed) { seed } else { FIRST_LEAN_SEED + seed };
            seed = seed.or_else(|| scenario.is_some().then_some(0)).map(to_lean);
            from = Some(to_lean(from.unwrap_or_else(fresh_seed)));
        }
        if let Some(to_range) = to_range {
            seed = seed.map(to_range);
            from = Some(to_range(from.unwrap_or_else(fresh_seed)));
        }
        let task = match (seed, soak, &planted) {
            (Some(seed), _, _) if shrink => Task::Shrink(seed),
            (Some(seed), _, _) => Task::Seed(seed),
            (None, Some(limit), _) => Task::Soak { limit, seeds, first: from, jobs },
            (None, None, Some(name)) => {
                Task::Planted(Some(name.clone()).filter(|name| !name.is_empty()))
            }
            (None, None, None) => Task::Cases(filter),
        };
        Ok(Options { task, aloud, planted, most_faults, alone, drill, scenario })
    }
}

/// For an option that chooses a kind of short run: what turns a number into a seed of that kind.
fn range_of(option: &str) -> Option<fn(u64) -> u64> {
    match option {
        "--churn" => Some(to_churn),
        "--erasure" => Some(to_erasure),
        "--tiers" => Some(to_tiers),
        "--wrong-node" => Some(to_wrong_node),
        _ => None,
    }
}

/// The only fault that an option asks for.
fn only_fault(option: &str) -> Option<Alone> {
    match option {
        "--deaf-controller" => Some(Alone::DeafController),
        "--slow-disk" => Some(Alone::SlowDisk),
        "--all-disks-slow" => Some(Alone::AllDisksSlow),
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

/// Moves a seed into the range of those that run churn alone, unless it is there already.
fn to_churn(seed: u64) -> u64 {
    if churn::is_alone(seed) { seed } else { FIRST_CHURN_SEED + seed }
}

/// Moves a seed into the range of those with erasure, unless it is there already.
fn to_erasure(seed: u64) -> u64 {
    if erasure::is_in(seed) { seed } else { erasure::SEEDS.start + seed }
}

/// Moves a seed into the range of tier seeds, unless it is there already.
fn to_tiers(seed: u64) -> u64 {
    if tiers::is_in(seed) { seed } else { FIRST_TIER_SEED + seed }
}

/// Moves a seed into the range of those with a wrong node, unless it is there already.
fn to_wrong_node(seed: u64) -> u64 {
    if wrong_node::SEEDS.contains(&seed) { seed } else { wrong_node::SEEDS.start + seed }
}
