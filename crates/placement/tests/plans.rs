//! Properties of plans for any cluster, and the plans for some typical ones.
#![allow(clippy::unwrap_used, reason = "a test may stop at once")]

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::space::Space;
use millrace_model::{BrokerId, DirectoryId, PartitionId, TopicId, Uuid};
use millrace_placement::*;
use millrace_testkit::cases;
use proptest::prelude::*;
use proptest::sample::subsequence;
use proptest::test_runner::RngSeed;

const MIB: u64 = 1 << 20;

/// The capacity of a disk that never limits a plan, in MiB.
const HUGE: u64 = 1 << 30;

fn directory_id(broker: BrokerId, place: usize) -> DirectoryId {
    DirectoryId(Uuid(((broker.get() as u128 + 1) << 8 | place as u128).to_be_bytes()))
}

fn topic_id(number: usize) -> TopicId {
    TopicId(Uuid((number as u128).to_be_bytes()))
}

/// Builds a layout. Each letter of `racks` is the rack of a broker, a capital that of a cordoned one. A partition is its
/// brokers and its MiB. A broker has the disks of `disks` at its id, in MiB, or one huge disk. All replicas are on the
/// first disk, which is made larger if they do not fit.
fn layout_with(
    racks: &str,
    disks: &[Vec<u64>],
    per_topic: usize,
    partitions: impl IntoIterator<Item = (Vec<i32>, u64)>,
) -> Layout {
    let partitions = partitions.into_iter().enumerate().map(|(number, (brokers, size))| {
        let replica = |id: &i32| {
            let broker = BrokerId(*id);
            Replica { broker, directory: directory_id(broker, 0), is_offline: false }
        };
        Partition {
            id: PartitionId {
                topic: topic_id(number / per_topic),
                index: (number % per_topic) as i32,
            },
            replicas: brokers.iter().map(replica).collect(),
            leader: Some(BrokerId(brokers[0])),
            bytes: size * MIB,
            is_pinned: false,
        }
    });
    let brokers = (0..).map(BrokerId).zip(racks.chars()).map(|(id, rack)| {
        let sizes = disks.get(id.get() as usize).map_or(&[HUGE][..], Vec::as_slice);
        let directory = |(place, size): (usize, &u64)| Directory {
            id: directory_id(id, place),
            path: format!("/{place}"),
            space: Space { total: size * MIB, free: 0, reserve: size * MIB / 50 },
            is_closed: false,
        };
        Broker {
            id,
            rack: Some(rack.to_ascii_lowercase().into()),
            state: if rack.is_uppercase() { BrokerState::Cordoned } else { BrokerState::Up },
            directories: sizes.iter().enumerate().map(directory).collect(),
        }
    });
    measured(Layout {
        brokers: brokers.collect(),
        partitions: partitions.collect(),
        limit_percent: 85,
    })
}

fn layout(racks: &str, partitions: impl IntoIterator<Item = (Vec<i32>, u64)>) -> Layout {
    layout_with(racks, &[], 12, partitions)
}

/// Sets the free space by the replicas.
fn measured(mut layout: Layout) -> Layout {
    let mut used: BTreeMap<DirectoryId, u64> = BTreeMap::new();
    for partition in &layout.partitions {
        for replica in partition.replicas.iter() {
            *used.entry(replica.directory).or_default() += partition.bytes;
        }
    }
    for directory in layout.brokers.iter_mut().flat_map(|broker| &mut broker.directories) {
        let used = used.get(&directory.id).copied().unwrap_or(0);
        directory.space.total = directory.space.total.max(used);
        directory.space.free = directory.space.total - used;
    }
    layout
}

/// The layout at the end of a plan.
fn after(before: &Layout, plan: &Plan) -> Layout {
    let mut after = before.clone();
    for planned in &plan.moves {
        let place = after.partitions.binary_search_by_key(&planned.partition, |one| one.id);
        let partition = &mut after.partitions[place.unwrap()];
        let replica = |id: &BrokerId| {
            let kept = partition.replicas.iter().find(|one| one.broker == *id);
            let directory = planned.directory_on(*id).or_else(|| kept.map(|one| one.directory));
            Replica {
                broker: *id,
                directory: directory.unwrap_or_else(|| directory_id(*id, 0)),
                is_offline: false,
            }
        };
        partition.replicas = planned.to.iter().map(replica).collect();
        partition.leader = Some(planned.to[0]);
    }
    measured(after)
}

/// Clusters whose partitions are on the first brokers only.
fn clusters(
    racks: &'static str,
    factors: [usize; 2],
    max_mib: u64,
    has_small_disks: bool,
) -> impl Strategy<Value = Layout> {
    let disks = prop::collection::vec(
        prop::collection::vec(500..8_000_u64, 1..3),
        if has_small_disks { 9 } else { 0 },
    );
    (racks, 4..10_usize, disks, 1..25_usize).prop_flat_map(
        move |(racks, used, disks, per_topic)| {
            let used = Vec::from_iter(0..used.min(racks.len()) as i32);
            let replicas = subsequence(used, factors[0]..=factors[1]).prop_shuffle();
            let size = (0..=max_mib, 0..8).prop_map(|(size, shift)| size >> shift);
            prop::collection::vec((replicas, size), 0..60)
                .prop_map(move |all| layout_with(&racks, &disks, per_topic, all))
        },
    )
}

fn range(values: impl Iterator<Item = u64>) -> u64 {
    let values = BTreeSet::from_iter(values);
    values.last().unwrap() - values.first().unwrap()
}

fn load_range(plan: &Plan, weight: fn(&Load) -> u64) -> u64 {
    range(plan.brokers.iter().map(|broker| weight(&broker.after)))
}

/// The largest difference between two brokers in the first `places` replicas of one topic.
fn topic_range(layout: &Layout, places: usize) -> u64 {
    let ranges =
        layout.partitions.chunk_by(|one, next| one.id.topic == next.id.topic).map(|topic| {
            let held = |id| {
                topic
                    .iter()
                    .filter(move |one| one.replicas.iter().take(places).any(|r| r.broker == id))
            };
            range(layout.brokers.iter().map(|broker| held(broker.id).count() as u64))
        });
    ranges.max().unwrap_or(0)
}

fn racks(layout: &Layout, brokers: &[BrokerId]) -> usize {
    BTreeSet::from_iter(brokers.iter().map(|id| &layout.brokers[id.get() as usize].rack)).len()
}

fn copies(plan: &Plan) -> u64 {
    plan.moves.iter().map(Move::copies).sum::<usize>() as u64
}

fn open(layout: &Layout) -> Vec<BrokerId> {
    layout.brokers.iter().filter(|one| one.state == BrokerState::Up).map(|one| one.id).collect()
}

fn percents(plan: &Plan) -> Vec<u64> {
    let directories = plan.brokers.iter().flat_map(|broker| &broker.directories);
    directories.map(|one| one.used_after * 100 / one.total).collect()
}

/// No replica goes to a closed broker, no directory grows beyond `percent`, and the plan tells its result.
fn check_valid(before: &Layout, plan: &Plan, open: &[BrokerId], percent: u8) {
    for planned in &plan.moves {
        assert_eq!(BTreeSet::from_iter(&planned.to).len(), planned.from.len(), "{planned:?}");
        assert!(planned.added().all(|id| open.contains(&id)), "{planned:?}");
    }
    let result = after(before, plan);
    for (outcome, broker) in plan.brokers.iter().zip(&result.brokers) {
        for (outcome, Directory { space, .. }) in
            outcome.directories.iter().zip(&broker.directories)
        {
            assert_eq!(outcome.used_after, space.used());
            let most = space.share(percent).min(space.ceiling());
            assert!(outcome.used_after <= outcome.used_before.max(most), "{outcome:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases::count(256),
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_rebalance_breaks_no_earlier_goal_and_leaves_nothing_to_do(
        before in prop_oneof![clusters("[a-dA]{4,9}", [1, 4], 999, false), clusters("[a-dA]{4,9}", [1, 4], 999, true)],
    ) {
        for goal in [Goal::Rebalance, Goal::Relieve, Goal::Fill(vec![BrokerId(3)])] {
            let first = plan(&before, &goal);
            check_valid(&before, &first, &open(&before), 85);
            prop_assert_eq!(first.narrowed, 0);
            let second = plan(&after(&before, &first), &goal);
            prop_assert_eq!(&second.moves, &[], "{:?}", goal);
            let loads = |plan: &Plan, measure: fn(&BrokerOutcome) -> Load| Vec::from_iter(plan.brokers.iter().map(measure));
            prop_assert_eq!(loads(&first, |one| one.after), loads(&second, |one| one.before));
        }
    }

    #[test]
    fn a_rebalance_uses_all_racks(before in clusters("[a-d]{4,9}", [1, 4], 999, false)) {
        let all = racks(&before, &open(&before));
        for Partition { replicas, .. } in after(&before, &plan(&before, &Goal::Rebalance)).partitions {
            let brokers = Vec::from_iter(replicas.iter().map(|replica| replica.broker));
            prop_assert_eq!(racks(&before, &brokers), all.min(brokers.len()));
        }
    }

    #[test]
    fn replicas_and_leaders_differ_by_one_at_most(before in clusters("a{4,9}", [3, 3], 999, false)) {
        let plan = plan(&before, &Goal::Rebalance);
        let after = after(&before, &plan);
        prop_assert!(topic_range(&after, 3) <= 1);
        prop_assert!(load_range(&plan, |load| load.replicas) <= 1);
        prop_assert!(topic_range(&after, 1) <= 1);
        prop_assert!(load_range(&plan, |load| load.leaders) <= 1);
    }

    #[test]
    fn no_plan_evens_topics_of_one_partition_with_fewer_copies(mut before in clusters("a{4,9}", [1, 4], 0, false)) {
        (0..).zip(&mut before.partitions).for_each(|(number, one)| one.id.topic = topic_id(number));
        let plan = plan(&before, &Goal::Rebalance);
        let counts = Vec::from_iter(plan.brokers.iter().map(|broker| broker.before.replicas));
        let all = counts.iter().sum::<u64>();
        let brokers = counts.len() as u64;
        let missing: u64 = counts.iter().map(|count| (all / brokers).saturating_sub(*count)).sum();
        let surplus = counts.iter().map(|count| count.saturating_sub(all.div_ceil(brokers))).sum();
        prop_assert_eq!(copies(&plan), missing.max(surplus));
    }

    #[test]
    fn a_drain_moves_only_what_leaves(before in clusters("[a-dA]{4,9}", [1, 4], 999, false), count in 1..4) {
        let leaving = Vec::from_iter((0..count).map(BrokerId));
        let staying = |ids: &[BrokerId]| Vec::from_iter(ids.iter().copied().filter(|id| !leaving.contains(id)));
        let usable = |ids: &[BrokerId]| staying(&[ids, &open(&before)].concat());
        let plan = plan(&before, &Goal::Drain(leaving.clone()));
        check_valid(&before, &plan, &usable(&[]), 100);
        if let Some(obstacle) = plan.obstacles.first() {
            let stuck = before.partitions.iter().find(|one| one.id == obstacle.partition()).unwrap();
            let brokers = Vec::from_iter(stuck.replicas.iter().map(|replica| replica.broker));
            prop_assert!(BTreeSet::from_iter(usable(&brokers)).len() < brokers.len());
            return Ok(());
        }
        let held = |measure: fn(&BrokerOutcome) -> u64| plan.brokers[..count as usize].iter().map(measure).sum::<u64>();
        prop_assert_eq!((copies(&plan), held(|one| one.after.replicas)), (held(|one| one.before.replicas), 0));
        for planned @ Move { from, to, .. } in &plan.moves {
            let best = racks(&before, &staying(from)) + planned.added().count();
            prop_assert_eq!(racks(&before, to), best.min(racks(&before, &usable(from))));
            prop_assert!(to[0] == from[0] || leaving.contains(&from[0]));
        }
    }

    #[test]
    fn a_drain_never_uses_a_reserve_and_can_be_taken_back(before in clusters("a{5,9}", [1, 3], 999, true)) {
        let drain = plan(&before, &Goal::Drain(vec![BrokerId(0)]));
        check_valid(&before, &drain, &open(&before), 100);
        let origins = BTreeMap::from_iter(drain.moves.iter().map(|one| (one.partition, one.from.clone())));
        let undo = plan(&after(&before, &drain), &Goal::Restore(Vec::from_iter(origins.clone())));
        if undo.obstacles.is_empty() {
            prop_assert_eq!(BTreeMap::from_iter(undo.moves.into_iter().map(|one| (one.partition, one.to))), origins);
        }
    }
}

#[test]
fn large_replicas_are_exchanged_for_small_ones() {
    let sizes = (0..18).map(|at| (vec![at / 6], if at < 6 { 100 } else { 1 }));
    let plan = plan(&layout_with("aaa", &[], 18, sizes), &Goal::Rebalance);
    assert_eq!((load_range(&plan, |load| load.bytes), copies(&plan)), (0, 8));
}

#[test]
fn a_larger_disk_gets_the_larger_replicas() {
    let sizes = (0..8).map(|at| (vec![at % 2], if at < 4 { 300 } else { 100 }));
    let before = layout_with("aa", &[vec![6_000], vec![2_000]], 8, sizes);
    assert_eq!(percents(&plan(&before, &Goal::Rebalance)), [20, 20]);
}

#[test]
fn one_huge_partition_causes_no_moves() {
    let sizes = (0..30).map(|at| (vec![at % 3], if at == 0 { 100_000 } else { at as u64 }));
    assert_eq!(plan(&layout("aaa", sizes), &Goal::Rebalance).moves, []);
}

#[test]
fn a_new_broker_gets_its_share_of_each_topic_and_of_its_leaders() {
    let before = layout("aaaa", (0..48).map(|at| (vec![at % 3, (at + 1) % 3], 1)));
    for goal in [Goal::Rebalance, Goal::Fill(vec![BrokerId(3)])] {
        let plan = plan(&before, &goal);
        let after = after(&before, &plan);
        assert_eq!((topic_range(&after, 2), topic_range(&after, 1), copies(&plan)), (0, 0, 24));
    }
}

#[test]
fn a_small_disk_gets_only_what_fits_and_is_named() {
    let before = layout_with("aa", &[vec![HUGE], vec![32]], 12, vec![(vec![0], 8); 12]);
    let plan = plan(&before, &Goal::Rebalance);
    assert_eq!(
        (copies(&plan), plan.brokers[0].lacks_room, plan.brokers[1].lacks_room),
        (3, false, true)
    );
}

#[test]
fn a_drain_passes_the_limit_only_without_another_place_and_names_what_does_not_fit() {
    let drain = |disks: &[Vec<u64>]| {
        let before = layout_with("aaa", disks, 12, (0..12).map(|at| (vec![at % 3], 15)));
        plan(&before, &Goal::Drain(vec![BrokerId(2)]))
    };
    assert_eq!(percents(&drain(&[vec![80], vec![200], vec![80]])), [75, 60, 0]);
    assert_eq!(percents(&drain(&[vec![100], vec![100], vec![100]])), [90, 90, 0]);
    let refused = drain(&[vec![80], vec![80], vec![80]]).obstacles;
    assert_eq!(refused.len(), 2);
    assert!(refused[0].explain("t-2").starts_with(
        "t-2 needs 15.00 MiB, and the emptiest disk that could take it has room for 1.80 MiB"
    ));
}

#[test]
fn a_full_directory_is_relieved_within_its_broker_if_possible_and_first() {
    let sizes = || (0..20).map(|at| (vec![at % 2], if at % 2 == 0 { 9 } else { 1 }));
    let relieve = |disks: &[Vec<u64>]| plan(&layout_with("aa", disks, 20, sizes()), &Goal::Relieve);
    assert_eq!(percents(&relieve(&[vec![100, 100], vec![1_000]])), [72, 18, 1]);
    assert_eq!(percents(&relieve(&[vec![100], vec![100]])), [72, 28]);
    assert_eq!(relieve(&[vec![100], vec![20]]).moves, [], "no disk has room");
    assert_eq!(relieve(&[vec![106], vec![100]]).moves, [], "no disk is above the limit");
    let both = plan(
        &layout_with("aaa", &[vec![100], vec![100], vec![100]], 20, sizes()),
        &Goal::Rebalance,
    );
    assert!(both.moves[0].is_urgent && both.moves.is_sorted_by_key(|one| !one.is_urgent));
}

#[test]
fn slow_brokers_and_pinned_topics_stay_out_of_a_rebalance_and_can_be_drained() {
    let mut before = layout("aaaa", (0..24).map(|_| (vec![0, 1], 1)));
    before.brokers[1].state = BrokerState::Slow;
    before.brokers[3].state = BrokerState::Slow;
    before.partitions[..12].iter_mut().for_each(|partition| partition.is_pinned = true);
    let rebalance = plan(&before, &Goal::Rebalance);
    assert!(rebalance.moves.iter().all(|one| one.partition.topic == topic_id(1)));
    let after = |plan: &Plan| {
        Vec::from_iter(plan.brokers.iter().map(|one| (one.after.replicas, one.after.leaders)))
    };
    assert_eq!(after(&rebalance), [(18, 18), (24, 0), (6, 6), (0, 0)]);
    assert_eq!(
        after(&plan(&before, &Goal::Drain(vec![BrokerId(1)]))),
        [(24, 24), (0, 0), (24, 0), (0, 0)]
    );
}

#[test]
fn a_partition_without_a_leader_or_with_another_offline_replica_does_not_move() {
    let mut before = layout("aaaa", vec![(vec![0, 1], 1); 3]);
    before.partitions[0].leader = None;
    let [first, second] = [0, 1].map(|place| before.partitions[1].replicas[place]);
    before.partitions[1].replicas = [first, Replica { is_offline: true, ..second }].into();
    let plan = plan(&before, &Goal::Drain(vec![BrokerId(0)]));
    let [leaderless, degraded] = [0, 1].map(|place| before.partitions[place].id);
    assert_eq!(
        plan.obstacles,
        [Obstacle::NoLeader(leaderless), Obstacle::Offline(degraded, BrokerId(1))]
    );
    assert_eq!(plan.moves.len(), 1);
}

/// A digit of `before` and `expected` is a broker.
fn check_assigned(racks: &str, before: &str, factor: usize, brokers: &[i32], expected: &str) {
    let lists =
        before.split(' ').map(|list| (list.bytes().map(|id| (id - b'0').into()).collect(), 1));
    let before = layout(racks, lists);
    let brokers = brokers.iter().copied().map(BrokerId).collect();
    let wanted =
        Assignment { topics: vec![topic_id(0)], partition: None, factor: Some(factor), brokers };
    let after = after(&before, &plan(&before, &Goal::Assign(wanted)));
    let text = |one: &Partition| {
        String::from_iter(one.replicas.iter().map(|replica| replica.broker.to_string()))
    };
    assert_eq!(Vec::from_iter(after.partitions.iter().map(text)).join(" "), expected);
}

#[test]
fn another_factor_keeps_the_leaders_and_spreads_over_the_racks() {
    check_assigned("aab", "0 1", 2, &[], "02 12");
    check_assigned("aab", "012 120 201", 2, &[], "02 12 20");
    check_assigned("aaa", "012 120 201", 1, &[], "0 1 2");
    check_assigned("aaa", "01 12 20", 2, &[], "01 12 20");
    check_assigned("aaaa", "03", 2, &[0, 1, 2], "01");
    check_assigned("aaa", "0 0 0", 1, &[0, 1, 2], "1 2 0");
}

#[test]
fn a_hundred_thousand_partitions_are_spread_over_thirty_brokers() {
    let by_topic: fn(i32) -> u64 = |at| (at as u64 / 10 * 7919 % 100).pow(3) / 100;
    // Hot keys make single partitions of a topic large, and only an exchange within that topic evens those.
    let by_key: fn(i32) -> u64 = |at| if at % 24 < 3 { 5_000 } else { 0 } + at as u64 * 7919 % 100;
    for (racks, per_topic, size) in [
        ("abc".repeat(10), 10, by_topic),
        ("a".repeat(30), 10, by_key),
        ("a".repeat(30), 1, by_topic),
        ("a".repeat(30), 1_000, by_topic),
        ("a".repeat(30), 100_000, by_topic),
    ] {
        let partition = |at| (vec![at % 24, (at + 1) % 24, (at + 5) % 24], size(at));
        let before = layout_with(&racks, &[], per_topic, (0..100_000).map(partition));
        let plan = plan(&before, &Goal::Rebalance);
        assert_eq!(load_range(&plan, |load| load.replicas), 0);
        assert!(load_range(&plan, |load| load.leaders) <= 1);
        let mean = plan.brokers.iter().map(|broker| broker.after.bytes).sum::<u64>() / 30;
        assert!(load_range(&plan, |load| load.bytes) <= mean / 10);
        let after = after(&before, &plan);
        assert!(topic_range(&after, 3) <= 1 && topic_range(&after, 1) <= 1);
    }
}
