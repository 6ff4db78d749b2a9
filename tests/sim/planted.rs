//! Planted bugs: that the simulation finds what it is there to find.
//!
//! Each is looked for by the same workload, faults and invariants as everything else, seed after
//! seed from 1 on. Seeds that a sound build does not survive would prove nothing, so the seeds used
//! here are among those that `tests/run sim` runs without a bug. A bug in transactions, share groups
//! or streams groups is looked for in the scenario that names it, and a bug in the files of logs in the
//! lean seeds with churn.
#![allow(clippy::print_stdout, reason = "this is the report")]

use std::process::ExitCode;

use millrace_model::Planted;

use crate::encryption::ENCRYPTED_SEEDS;
use crate::workload::churn::FIRST_CHURN_SEED;
use crate::workload::dormancy::DORMANT_SEEDS;
use crate::workload::tiers::FIRST_TIER_SEED;
use crate::workload::transactions::{FIRST_LEAN_SEED, FIRST_MIXED_SEED};
use crate::workload::{erasure, scenarios};
use crate::{child, invariants};

/// The search in seeds with churn begins behind so many. `ReadSkipsDeleted` needs a rare order of jobs,
/// and a change of the brokers can move it to other seeds.
pub const SKIPPED_CHURN_SEEDS: usize = 10;

/// The bugs that show only while the files of a log change.
const IN_CHURN: [Planted; 9] = [
    Planted::NamesNotSynced,
    Planted::CleansUnwritten,
    Planted::OldPositionInNewFile,
    Planted::NamedBeforeRename,
    Planted::ReadSkipsDeleted,
    Planted::MoveForgetsEpoch,
    Planted::CheckpointDuringChange,
    Planted::CheckpointOfOldList,
    Planted::FirstBatchRefused,
];

/// The bugs that a drill finds, each with the drill's flag.
const IN_DRILLS: [(&str, &str); 2] =
    [("WorkOnControlThread", "--slow-metadata"), ("FreshBeforeReconciled", "--slow-reconciler")];

/// The bugs that show only where replicas become dormant.
const IN_DORMANCY: [Planted; 3] =
    [Planted::RowsNotCompared, Planted::WakeForgetsAddition, Planted::WakeNotSent];

/// The bugs of a model check that the simulation finds too.
const OF_MODEL_CHECKS: [Planted; 1] = [Planted::StateKeepsLeaderEpoch];

/// The bugs of erasure.
pub const IN_ERASURE: [Planted; 4] = [
    Planted::ErasureSkipsActive,
    Planted::ErasureKeepsLeftovers,
    Planted::ErasureForgetsOffline,
    Planted::ErasureIgnoresEnd,
];

/// The bugs of tiers, each with the number of the tier seed where the search for it begins.
pub const IN_TIERS: [(Planted, u64); 9] = [
    (Planted::UploadsOpenTransaction, 0),
    (Planted::TimeFromIndex, 0),
    (Planted::CommitInAnyEpoch, 0),
    (Planted::WrongBucket, 0),
    (Planted::TrimsBeforeCommit, 0),
    (Planted::TierDoesNotWin, 0),
    (Planted::RestartWithoutSnapshot, 0),
    (Planted::CountedTwice, 0),
    (Planted::SweepsNewer, 0),
];

/// Plants the bug of this name on this thread.
///
/// # Errors
/// If there is none, or if it was not compiled in.
pub fn plant(name: &str) -> Result<(), String> {
    let mut known = Planted::ALL.iter().map(|(bug, ..)| *bug).chain(OF_MODEL_CHECKS);
    let Some(bug) = known.find(|bug| format!("{bug:?}") == name) else {
        return Err(format!("{name} is no bug that can be planted"));
    };
    #[cfg(feature = "planted")]
    bug.plant();
    if bug.is_here() {
        Ok(())
    } else {
        Err("this build cannot plant bugs: it lacks the feature `planted`".to_owned())
    }
}

/// Whether the bug of this name is looked for in the lean seeds with churn.
pub fn is_in_churn(name: &str) -> bool {
    IN_CHURN.iter().any(|bug| format!("{bug:?}") == name)
}

/// What looking for a bug came to.
pub struct Found {
    /// How many seeds were run.
    pub seeds: u64,
    /// The first line of the finding, unless there was none.
    pub how: Option<String>,
}

/// Looks for a bug in the seeds from 1 on, in its scenario, or in the lean seeds with churn.
pub fn look_for(name: &str, most_seeds: u64) -> Found {
    let is_named = |bug: &Planted| format!("{bug:?}") == name;
    let scenario = scenarios::all().find(|(_, bugs, _)| bugs.iter().any(is_named));
    let mut arguments = vec!["--planted", name];
    arguments.extend(scenario.into_iter().flat_map(|(scenario, ..)| ["--scenario", scenario]));
    arguments.extend(IN_DRILLS.iter().filter(|(bug, _)| *bug == name).map(|(_, flag)| *flag));
    let first = match scenario {
        Some(_) => FIRST_LEAN_SEED,
        None if is_named(&Planted::KeystreamReused) => ENCRYPTED_SEEDS[2].start,
        None if is_in_churn(name) => FIRST_CHURN_SEED + SKIPPED_CHURN_SEEDS as u64,
        None if IN_ERASURE.iter().any(is_named) => erasure::SEEDS.start,
        None if IN_DORMANCY.iter().any(is_named) => DORMANT_SEEDS.start,
        None => {
            let in_tiers = IN_TIERS.iter().find(|(bug, _)| is_named(bug));
            in_tiers.map_or(1, |(_, skipped)| FIRST_TIER_SEED + skipped)
        }
    };
    for (seeds, seed) in (1..=most_seeds).zip(first..) {
        let outcome = child::run(seed, &arguments);
        if !outcome.sound {
            let mark = format!("seed {seed} failed: ");
            let line = outcome.report.lines().find_map(|line| line.strip_prefix(&mark));
            let how = line.unwrap_or("it did not end").to_owned();
            return Found { seeds, how: Some(how) };
        }
    }
    Found { seeds: most_seeds, how: None }
}

/// Looks for all bugs, or for those whose names contain `filter`, and prints the table.
pub fn run(most_seeds: u64, filter: Option<&str>) -> ExitCode {
    let wanted =
        Planted::ALL.iter().filter(|(_, name, _)| filter.is_none_or(|part| name.contains(part)));
    let mut missed = 0;
    println!("| planted | what it does | seeds until found | by |\n|---|---|---|---|");
    for (_, name, what) in wanted {
        let found = look_for(name, most_seeds);
        let how = found.how.unwrap_or_else(|| {
            missed += 1;
            format!("not found in {most_seeds} seeds")
        });
        println!("| `{name}` |{what} | {} | {} |", found.seeds, in_short(&how));
    }
    match missed {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// The invariant that spoke, or the beginning of whatever else was found.
fn in_short(how: &str) -> String {
    let invariants = invariants::all(FIRST_MIXED_SEED);
    let spoke = invariants
        .iter()
        .find(|(name, _)| how.strip_prefix(name).is_some_and(|rest| rest.starts_with(':')));
    match spoke {
        Some((name, _)) => (*name).to_owned(),
        None => how.chars().take(100).collect(),
    }
}
