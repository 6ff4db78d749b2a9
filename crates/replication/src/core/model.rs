//! A model check of the core: real cores of a few replicas, a small controller with the rules of
//! the metadata, and everything that can go wrong between them, in the order a seed decides.
//! After every step the invariants of the replication design are checked.
//!
//! - `controller`: REPL-10 to REPL-13, over one partition;
//! - `disk`: what a node keeps, and what of it is damaged;
//! - `dormancy`: nodes that sleep, wake and compare their rows;
//! - `tiers`: uploads, local retention, and restarts at the end of the tier;
//! - `wrong_node`: one node whose disk comes back older or shorter;
//! - `world`: nodes, messages under way, and the steps;
//! - `invariants`: what must hold;
//! - `setup`: what is walked through;
//! - `chance`: what may happen, and what decides that;
//! - `exhaustive`: all runs of a few steps, where the others walk at random.

mod chance;
mod controller;
mod disk;
mod dormancy;
mod exhaustive;
mod invariants;
mod setup;
mod tiers;
mod world;
mod wrong_node;

use std::panic::{AssertUnwindSafe, catch_unwind};

use millrace_model::Planted;
use millrace_testkit::cases;

use controller::Lapse;
use setup::Setup;
use world::World;

/// Walks until a seed finds a violation; tells which, and the steps that led to it.
fn walk(setup: &Setup, seeds: std::ops::Range<u64>, steps: usize) -> Option<(u64, String)> {
    for seed in seeds {
        let mut world = World::new(setup.clone(), seed);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            for _ in 0..steps {
                world.step()?;
            }
            Ok(())
        }));
        let violation = match outcome {
            Ok(Ok(())) => continue,
            Ok(Err(violation)) => violation,
            Err(panic) => format!("panic: {:?}", panic.downcast_ref::<String>()),
        };
        return Some((seed, format!("{violation}\n{}", retrace(setup, seed, steps))));
    }
    None
}

/// Walks a seed once more, this time noting every step until it ends.
fn retrace(setup: &Setup, seed: u64, steps: usize) -> String {
    let mut world = World::new(setup.clone(), seed);
    world.traces = true;
    let again = AssertUnwindSafe(|| (0..steps).all(|_| world.step().is_ok()));
    let _ended = catch_unwind(again);
    world.trace.join("\n")
}

fn check_safe(setup: Setup, seeds: u32) {
    if let Some((seed, found)) = walk(&setup, cases::seeds(seeds), 400) {
        panic!("seed {seed} of {setup:?}: {found}");
    }
}

fn check_noticed(setup: Setup) {
    let quiet = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let found = Planted::during(setup.planted, || walk(&setup, 0..60_000, 300));
    std::panic::set_hook(quiet);
    assert!(found.is_some(), "leaving this out goes unnoticed: {setup:?}");
}

/// Every run from a cluster at work, to this depth or to that which `MILLRACE_MODEL_DEPTH` names;
/// there must be at least so many different states on the way, or the search goes nowhere.
fn check_all(setup: Setup, depth: usize, least: usize) {
    let asked = std::env::var("MILLRACE_MODEL_DEPTH").map(|asked| asked.parse::<usize>());
    let depth = asked.map_or(depth, |asked| asked.expect("a number").max(depth));
    match exhaustive::explore(&setup, depth) {
        Ok(explored) => assert!(
            explored.states >= least && explored.steps > explored.states,
            "depth {depth} of {setup:?}: only {explored:?}"
        ),
        Err(violation) => panic!("{setup:?}: {violation}"),
    }
}

#[test]
fn every_short_run_of_two_replicas_is_safe() {
    check_all(Setup::new(2, 1), 4, 10_000);
    check_all(Setup::new(2, 2), 4, 10_000);
}

#[test]
fn every_short_run_of_three_replicas_is_safe() {
    check_all(Setup::new(3, 2), 3, 10_000);
}

/// That the search finds what is wrong: none of these rules can be left out for more than these
/// steps.
#[test]
fn a_search_of_all_short_runs_finds_what_is_left_out() {
    let core = |planted| (Some(planted), None);
    let controller = |lapse| (None, Some(lapse));
    for ((planted, lapse), min_isr, depth) in [
        (core(Planted::LeaderNotCounted), 1, 3),
        (core(Planted::KeepsAcksAfterRestart), 1, 4),
        (core(Planted::RemovalNotConfirmed), 1, 4),
        (core(Planted::CommitsBelowMinIsr), 2, 4),
        (controller(Lapse::SameEpochAfterRestart), 1, 4),
    ] {
        let setup = Setup { planted, lapse, ..Setup::new(2, min_isr) };
        let quiet = std::panic::take_hook();
        std::panic::set_hook(Box::new(|_| {}));
        let found = Planted::during(setup.planted, || exhaustive::explore(&setup, depth));
        std::panic::set_hook(quiet);
        assert!(found.is_err(), "{setup:?}: {found:?}");
    }
}

#[test]
fn two_replicas_keep_every_invariant() {
    check_safe(Setup::new(2, 1), 1500);
    check_safe(Setup::new(2, 2), 700);
}

#[test]
fn three_replicas_keep_every_invariant() {
    check_safe(Setup::new(3, 1), 700);
    check_safe(Setup::new(3, 2), 1500);
}

#[test]
fn damaged_disks_break_no_invariant() {
    for (replicas, min_isr, seeds) in [(2, 1, 700), (3, 1, 500), (3, 2, 900)] {
        let damages = true;
        check_safe(Setup { damages, ..Setup::new(replicas, min_isr) }, seeds);
    }
}

#[test]
fn dormant_replicas_break_no_invariant() {
    for (replicas, min_isr, damages) in [(2, 1, false), (3, 1, false), (3, 2, false), (2, 1, true)]
    {
        check_safe(Setup { sleeps: true, damages, ..Setup::new(replicas, min_isr) }, 700);
    }
    check_all(Setup { sleeps: true, ..Setup::new(2, 1) }, 4, 10_000);
}

#[test]
fn tiers_break_no_invariant() {
    for (replicas, min_isr, sleeps) in [(2, 1, false), (3, 1, false), (3, 2, false), (2, 1, true)] {
        check_safe(Setup { tiers: true, sleeps, ..Setup::new(replicas, min_isr) }, 400);
    }
    let restarts = (0..400).any(|seed| {
        let mut world = World::new(Setup { tiers: true, ..Setup::new(2, 1) }, seed);
        (0..400).all(|_| world.step().is_ok()) && world.restarts_at_tier > 0
    });
    assert!(restarts, "no walk needs the tier");
}

#[test]
fn verifying_replicas_breaks_no_invariant() {
    for (replicas, min_isr, sleeps, damages) in
        [(2, 2, false, false), (3, 1, true, false), (3, 2, true, false), (3, 2, false, true)]
    {
        check_safe(Setup { verifies: true, sleeps, damages, ..Setup::new(replicas, min_isr) }, 400);
    }
}

#[test]
fn one_wrong_node_costs_no_record() {
    for (replicas, sleeps) in [(2, false), (3, false), (2, true), (3, true)] {
        check_safe(Setup { sleeps, ..Setup::with_wrong_node(replicas) }, 1500);
    }
    let claims = (0..1500).any(|seed| {
        let mut world = World::new(Setup::with_wrong_node(2), seed);
        (0..400).all(|_| world.step().is_ok()) && world.claims > 0
    });
    assert!(claims, "no walk needs a claim");
}

#[test]
fn leaving_a_rule_of_verification_out_is_noticed() {
    for planted in [Planted::RestartTrusted, Planted::ObeysUnverifiedLeader] {
        check_noticed(Setup { planted: Some(planted), ..Setup::with_wrong_node(2) });
    }
    check_noticed(Setup { verifies: false, ..Setup::with_wrong_node(3) });
}

#[test]
fn leaving_a_rule_of_dormancy_out_is_noticed() {
    for planted in
        [Planted::SleepsUncommitted, Planted::RowsNotCompared, Planted::WakeForgetsAddition]
    {
        let planted = Some(planted);
        check_noticed(Setup { planted, sleeps: true, wipes: false, ..Setup::new(2, 1) });
    }
}

/// A replica that was damaged and cut its log in a leadership in which it had joined before.
#[test]
fn repairing_without_a_new_leadership_is_noticed() {
    check_noticed(Setup {
        planted: Some(Planted::RepairsInSameEpoch),
        lapse: Some(Lapse::SameEpochAfterDamage),
        damages: true,
        wipes: false,
        ..Setup::new(2, 1)
    });
}

/// A broker epoch that went unnoticed, of a follower whose disk was wiped.
#[test]
fn forgetting_nothing_of_an_older_incarnation_is_noticed() {
    check_noticed(Setup { planted: Some(Planted::KeepsAcksAfterRestart), ..Setup::new(2, 1) });
}

#[test]
fn leaving_a_step_of_the_core_out_is_noticed() {
    for (planted, replicas, min_isr) in [
        (Planted::CommitsBelowMinIsr, 2, 2),
        (Planted::PendingNotCounted, 2, 1),
        (Planted::RefusalClearsPending, 2, 1),
        (Planted::LeaderNotCounted, 2, 1),
        (Planted::AckFromMemory, 2, 1),
        (Planted::FollowsStaleLeader, 3, 1),
        (Planted::JoinsBelowHighWatermark, 2, 1),
        (Planted::JoinsBelowEpochStart, 2, 2),
        (Planted::RemovalNotConfirmed, 2, 1),
        (Planted::AckBeforeAnswer, 2, 1),
        (Planted::AppendsAtAnyOffset, 2, 1),
    ] {
        check_noticed(Setup {
            planted: Some(planted),
            wipes: false,
            ..Setup::new(replicas, min_isr)
        });
    }
}

#[test]
fn leaving_a_rule_of_the_controller_out_is_noticed() {
    for (lapse, replicas, min_isr) in [
        (Lapse::PartitionEpochUnchecked, 2, 1),
        (Lapse::SameEpochAfterRestart, 2, 1),
        (Lapse::ElrKeptWhenMinIsrChanges, 3, 2),
    ] {
        check_noticed(Setup { lapse: Some(lapse), wipes: false, ..Setup::new(replicas, min_isr) });
    }
}
