//! A model check of the core: real cores of a few replicas, a small controller with the rules of
//! the metadata, and everything that can go wrong between them, in the order a seed decides.
//! After every step the invariants of the replication design are checked.
//!
//! - `controller`: REPL-10 to REPL-13, over one partition;
//! - `disk`: what a node keeps, and what of it is damaged;
//! - `dormancy`: nodes that sleep, wake and compare their rows;
//! - `stalls`: leaders that take followers for hung or overloaded;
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
mod stalls;
mod tiers;
mod world;
mod wrong_node;

use std::panic::{AssertUnwindSafe, catch_unwind};

use millrace_model::Planted;
use millrace_testkit::cases;

use controller::Lapse;
use setup::Setup;
use world::World;

/// The steps of a walk in which a rule that is left out must show.
const NOTICED_WITHIN_STEPS: usize = 300;

// Words from the messages of the invariants.
const MEMBER_LACKS: &str = "is in the ISR or ELR and does not keep";
const COMMITS_EARLY: &str = "as committed in epoch";
const WATERMARK_FALLS: &str = "the high watermark of node";
const LOGS_DIFFER: &str = "differ within one epoch";

/// Walks one seed, and tells its first violation or panic.
fn violation(setup: &Setup, seed: u64, steps: usize) -> Option<String> {
    let mut world = World::new(setup.clone(), seed);
    let outcome = catch_unwind(AssertUnwindSafe(|| (0..steps).find_map(|_| world.step().err())));
    outcome.unwrap_or_else(|panic| Some(format!("panic: {:?}", panic.downcast_ref::<String>())))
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
    for seed in cases::seeds(seeds) {
        if let Some(found) = violation(&setup, seed, 400) {
            panic!("seed {seed} of {setup:?}: {found}\n{}", retrace(&setup, seed, 400));
        }
    }
}

/// What is left out must break the invariant whose message has the words `wanted`, in a seed that is safe
/// without that. A panic and other violations do not count.
fn check_noticed(setup: Setup, wanted: &str) {
    let violates = |seed: &u64| {
        violation(&setup, *seed, NOTICED_WITHIN_STEPS).is_some_and(|found| is_named(&found, wanted))
    };
    let seed = Planted::during(setup.planted, || (0..60_000).find(violates));
    let seed = seed.unwrap_or_else(|| panic!("no seed says '{wanted}' for {setup:?}"));
    assert_eq!(violation(&setup.repaired(), seed, NOTICED_WITHIN_STEPS), None, "seed {seed}");
}

fn is_named(violation: &str, wanted: &str) -> bool {
    !violation.starts_with("panic:") && violation.contains(wanted)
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
    for ((planted, lapse), min_isr, depth, wanted) in [
        (core(Planted::LeaderNotCounted), 1, 3, COMMITS_EARLY),
        (core(Planted::KeepsAcksAfterRestart), 1, 4, MEMBER_LACKS),
        (core(Planted::RemovalNotConfirmed), 1, 4, MEMBER_LACKS),
        (core(Planted::CommitsBelowMinIsr), 2, 4, MEMBER_LACKS),
        (controller(Lapse::SameEpochAfterRestart), 1, 4, WATERMARK_FALLS),
    ] {
        let setup = Setup { planted, lapse, ..Setup::new(2, min_isr) };
        let found = Planted::during(setup.planted, || exhaustive::explore(&setup, depth));
        assert!(found.as_ref().is_err_and(|found| is_named(found, wanted)), "{setup:?}: {found:?}");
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
fn followers_that_hang_break_no_invariant() {
    for (replicas, min_isr, sleeps) in [(2, 1, false), (3, 1, false), (3, 2, false), (3, 2, true)] {
        check_safe(Setup { stalls: true, sleeps, ..Setup::new(replicas, min_isr) }, 500);
    }
    check_safe(Setup { stalls: true, damages: true, ..Setup::new(3, 2) }, 500);
    check_safe(Setup { stalls: true, ..Setup::with_wrong_node(3) }, 700);
}

#[test]
fn leaving_a_rule_for_followers_that_hang_out_is_noticed() {
    for (planted, wanted) in [
        (Planted::HungNotCounted, COMMITS_EARLY),
        (Planted::LastFollowerSpared, "gives up its last follower"),
    ] {
        let planted = Some(planted);
        check_noticed(Setup { planted, stalls: true, wipes: false, ..Setup::new(2, 1) }, wanted);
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
    for (planted, wanted) in [
        (Planted::RestartTrusted, MEMBER_LACKS),
        (Planted::ObeysUnverifiedLeader, "no healthy node has the committed offset"),
    ] {
        check_noticed(Setup { planted: Some(planted), ..Setup::with_wrong_node(2) }, wanted);
    }
}

#[test]
fn leaving_a_rule_of_dormancy_out_is_noticed() {
    for (planted, wanted) in [
        (Planted::SleepsUncommitted, "is dormant with records that are not committed"),
        (Planted::RowsNotCompared, MEMBER_LACKS),
        (Planted::WakeForgetsAddition, MEMBER_LACKS),
    ] {
        let planted = Some(planted);
        check_noticed(Setup { planted, sleeps: true, wipes: false, ..Setup::new(2, 1) }, wanted);
    }
}

/// A replica that was damaged and cut its log in a leadership in which it had joined before.
#[test]
fn repairing_without_a_new_leadership_is_noticed() {
    let setup = Setup {
        planted: Some(Planted::RepairsInSameEpoch),
        lapse: Some(Lapse::SameEpochAfterDamage),
        damages: true,
        wipes: false,
        // With crashes, nearly all walks that notice it end at an assertion of the core, which does not count.
        crash_share: 0,
        ..Setup::new(2, 1)
    };
    check_noticed(setup, MEMBER_LACKS);
}

/// A broker epoch that went unnoticed, of a follower whose disk was wiped.
#[test]
fn forgetting_nothing_of_an_older_incarnation_is_noticed() {
    let planted = Some(Planted::KeepsAcksAfterRestart);
    check_noticed(Setup { planted, ..Setup::new(2, 1) }, MEMBER_LACKS);
}

#[test]
fn leaving_a_step_of_the_core_out_is_noticed() {
    for (planted, replicas, min_isr, wanted) in [
        (Planted::CommitsBelowMinIsr, 2, 2, MEMBER_LACKS),
        (Planted::PendingNotCounted, 2, 1, COMMITS_EARLY),
        (Planted::RefusalClearsPending, 2, 1, MEMBER_LACKS),
        (Planted::LeaderNotCounted, 2, 1, COMMITS_EARLY),
        (Planted::AckFromMemory, 2, 1, COMMITS_EARLY),
        (Planted::FollowsStaleLeader, 3, 1, LOGS_DIFFER),
        (Planted::JoinsBelowHighWatermark, 2, 1, MEMBER_LACKS),
        (Planted::JoinsBelowEpochStart, 2, 2, MEMBER_LACKS),
        (Planted::RemovalNotConfirmed, 2, 1, MEMBER_LACKS),
        (Planted::AckBeforeAnswer, 2, 1, "but has acknowledged"),
        (Planted::AppendsAtAnyOffset, 2, 1, LOGS_DIFFER),
    ] {
        let planted = Some(planted);
        check_noticed(Setup { planted, wipes: false, ..Setup::new(replicas, min_isr) }, wanted);
    }
}

#[test]
fn leaving_a_rule_of_the_controller_out_is_noticed() {
    for (lapse, setup, wanted) in [
        (Lapse::PartitionEpochUnchecked, Setup::new(2, 1), MEMBER_LACKS),
        (Lapse::SameEpochAfterRestart, Setup::new(2, 1), WATERMARK_FALLS),
        (Lapse::ElrKeptWhenMinIsrChanges, Setup::new(3, 2), MEMBER_LACKS),
    ] {
        check_noticed(Setup { lapse: Some(lapse), wipes: false, ..setup }, wanted);
    }
}
