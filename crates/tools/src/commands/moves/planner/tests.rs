//! Properties of plans for any cluster, and the plans for some typical ones.

use std::collections::BTreeSet;

use millrace_command_support::moves::layout::{Broker, Layout, Load, Move, Partition, State};
use millrace_model::BrokerId;
use millrace_testkit::cases;
use proptest::prelude::*;
use proptest::sample::subsequence;
use proptest::test_runner::RngSeed;

use super::{drain, rebalance};

/// The layout at the end of `moves`.
fn layout_after(before: &Layout, moves: &[Move]) -> Layout {
    let mut after = before.clone();
    for Move { partition, to, .. } in moves {
        if let Some(partition) = after.partitions.get_mut(partition) {
            partition.replicas = to.clone();
            partition.leader = to.first().copied();
        }
    }
    after
}

/// Builds a layout. Each letter of `racks` is the rack of a broker, a capital that of a cordoned
/// one. A partition is its brokers and its MiB; a topic has twelve partitions.
fn layout(racks: &str, partitions: impl IntoIterator<Item = (Vec<i32>, u64)>) -> Layout {
    let brokers = (0..).zip(racks.chars()).map(|(id, rack)| {
        let state = if rack.is_uppercase() { State::Cordoned } else { State::Open };
        (BrokerId(id), Broker { rack: Some(rack.to_ascii_lowercase().into()), state })
    });
    let partitions = (0..).zip(partitions).map(|(number, (replicas, size))| {
        let replicas = Vec::from_iter(replicas.into_iter().map(BrokerId));
        let leader = Some(replicas[0]);
        let bytes = size << 20;
        let name = (format!("t{}", number / 12), number % 12);
        (name, Partition { replicas, offline: Vec::new(), leader, bytes })
    });
    Layout { brokers: brokers.collect(), partitions: partitions.collect(), hidden_topics: 0 }
}

/// Clusters whose partitions lie on the first brokers only.
fn clusters(
    racks: &'static str,
    factors: [usize; 2],
    max_mib: u64,
) -> impl Strategy<Value = Layout> {
    (racks, 4..10_usize).prop_flat_map(move |(racks, used)| {
        let used = Vec::from_iter(0..used.min(racks.len()) as i32);
        let replicas = subsequence(used, factors[0]..=factors[1]).prop_shuffle();
        let size = (0..=max_mib, 0..8).prop_map(|(size, shift)| size >> shift);
        prop::collection::vec((replicas, size), 0..60).prop_map(move |all| layout(&racks, all))
    })
}

fn range(layout: &Layout, weight: fn(&Load) -> u64) -> u64 {
    let weights = BTreeSet::from_iter(layout.loads().values().map(weight));
    weights.last().unwrap() - weights.first().unwrap()
}

fn copies(moves: &[Move]) -> u64 {
    moves.iter().flat_map(Move::added).count() as u64
}

fn open(layout: &Layout) -> Vec<BrokerId> {
    layout.brokers.keys().copied().filter(|id| layout.brokers[id].state == State::Open).collect()
}

fn check_valid(moves: &[Move], open: &[BrokerId]) {
    for planned in moves {
        assert_eq!(BTreeSet::from_iter(&planned.to).len(), planned.from.len(), "{planned:?}");
        assert!(planned.added().all(|id| open.contains(&id)), "{planned:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases::count(256),
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_rebalance_is_valid_and_leaves_nothing_to_do(before in clusters("[a-dA]{4,9}", [1, 4], 999)) {
        let moves = rebalance(&before);
        check_valid(&moves, &open(&before));
        prop_assert!(moves.iter().all(|planned| before.racks(&planned.to) >= before.racks(&planned.from)));
        prop_assert_eq!(rebalance(&layout_after(&before, &moves)), []);
        prop_assert_eq!(before.loads_after(&moves), layout_after(&before, &moves).loads());
    }

    #[test]
    fn a_rebalance_uses_all_racks(before in clusters("[a-d]{4,9}", [1, 4], 999)) {
        let racks = before.racks(&open(&before));
        for Partition { replicas, .. } in layout_after(&before, &rebalance(&before)).partitions.values() {
            prop_assert_eq!(before.racks(replicas), racks.min(replicas.len()));
        }
    }

    #[test]
    fn replicas_and_leaders_differ_by_one_at_most(before in clusters("a{4,9}", [3, 3], 999)) {
        let after = layout_after(&before, &rebalance(&before));
        prop_assert!(range(&after, |load| load.replicas) <= 1);
        prop_assert!(range(&after, |load| load.leaders) <= 1);
    }

    #[test]
    fn no_plan_evens_replicas_with_fewer_copies(before in clusters("a{4,9}", [1, 4], 0)) {
        let counts = Vec::from_iter(before.loads().values().map(|load| load.replicas));
        let all = counts.iter().sum::<u64>();
        let brokers = counts.len() as u64;
        let missing: u64 = counts.iter().map(|count| (all / brokers).saturating_sub(*count)).sum();
        let surplus = counts.iter().map(|count| count.saturating_sub(all.div_ceil(brokers))).sum();
        prop_assert_eq!(copies(&rebalance(&before)), missing.max(surplus));
    }

    #[test]
    fn a_drain_moves_only_what_leaves(before in clusters("[a-dA]{4,9}", [1, 4], 999), count in 1..4) {
        let leaving = Vec::from_iter((0..count).map(BrokerId));
        let staying = |ids: &[BrokerId]| Vec::from_iter(ids.iter().copied().filter(|id| !leaving.contains(id)));
        let usable = |ids: &[BrokerId]| staying(&[ids, &open(&before)].concat());
        match drain(&before, &leaving) {
            Err(name) => {
                let replicas = &before.partitions[&name].replicas;
                prop_assert!(BTreeSet::from_iter(usable(replicas)).len() < replicas.len());
            }
            Ok(moves) => {
                check_valid(&moves, &usable(&[]));
                let held = |layout: &Layout| leaving.iter().map(|id| layout.loads()[id].replicas).sum::<u64>();
                prop_assert_eq!((copies(&moves), held(&layout_after(&before, &moves))), (held(&before), 0));
                for planned @ Move { from, to, .. } in &moves {
                    let best = before.racks(&staying(from)) + planned.added().count();
                    prop_assert_eq!(before.racks(to), best.min(before.racks(&usable(from))));
                    prop_assert!(to[0] == from[0] || leaving.contains(&from[0]));
                }
            }
        }
    }
}

#[test]
fn large_replicas_are_exchanged_for_small_ones() {
    let before = layout("aaa", (0..18).map(|at| (vec![at / 6], if at < 6 { 100 } else { 1 })));
    let moves = rebalance(&before);
    assert_eq!((range(&layout_after(&before, &moves), |load| load.bytes), copies(&moves)), (0, 8));
}

#[test]
fn one_huge_partition_causes_no_moves() {
    let sizes = (0..30).map(|at| (vec![at % 3], if at == 0 { 100_000 } else { at as u64 }));
    assert_eq!(rebalance(&layout("aaa", sizes)), []);
}

#[test]
fn a_new_broker_gets_its_share_of_each_topic() {
    let before = layout("aaaa", (0..48).map(|at| (vec![at % 3], 0)));
    let topics = rebalance(&before).into_iter().map(|planned| planned.partition.0);
    assert_eq!(String::from_iter(topics), "t0t0t0t1t1t1t2t2t2t3t3t3");
}

#[test]
fn ten_thousand_partitions_are_spread_over_new_brokers() {
    for racks in ["abc".repeat(4), "a".repeat(12)] {
        let size = |at: i32| (at as u64 / 12 * 7919 % 100).pow(3) / 100;
        let partition = |at| (vec![at % 9, (at + 1) % 9, (at + 5) % 9], size(at));
        let before = layout(&racks, (0..10_000).map(partition));
        let moves = rebalance(&before);
        let after = layout_after(&before, &moves);
        assert_eq!(range(&after, |load| load.replicas), 0);
        assert_eq!(range(&after, |load| load.leaders), 1);
        let mean = after.loads().values().map(|load| load.bytes).sum::<u64>() / 12;
        assert!(range(&after, |load| load.bytes) <= mean / 10);
        assert_eq!(copies(&moves), 30_000 / 4);
    }
}
