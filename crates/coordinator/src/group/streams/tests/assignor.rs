//! The sticky assignor alone.

use std::collections::{BTreeMap, BTreeSet};

use millrace_testkit::cases::count;
use proptest::prelude::*;

use super::super::plan::TaskCount;
use super::super::sticky::{MemberSpec, assign};
use super::super::tasks::{Role, Task, Tasks};
use super::client::shown;

/// A member: its process, its zone, its last target, and the offsets that it reports.
#[derive(Clone, Debug, Default)]
struct Given {
    process: String,
    zone: Option<String>,
    previous: Tasks,
    offsets: Vec<(Task, i64)>,
}

fn members(processes: &str) -> Vec<Given> {
    processes.chars().map(|process| Given { process: process.into(), ..Given::default() }).collect()
}

/// Assigns subtopology 0 without state and 1 with it, and makes the result the last target.
fn reassign(members: &mut [Given], tasks: [i32; 2], standbys: usize) -> Vec<String> {
    let specs = members.iter().map(|member| MemberSpec {
        process: &member.process,
        tags: vec![member.zone.as_deref()],
        previous: &member.previous,
        offsets: &member.offsets,
    });
    let tasks = BTreeMap::from([
        ("0".into(), TaskCount { count: tasks[0], is_stateful: false }),
        ("1".into(), TaskCount { count: tasks[1], is_stateful: true }),
    ]);
    let targets = assign(&Vec::from_iter(specs), &tasks, standbys);
    for (member, target) in members.iter_mut().zip(targets) {
        member.previous = target;
    }
    members.iter().map(|member| shown(&member.previous)).collect()
}

fn stateful(partition: i32) -> Task {
    Task { subtopology: "1".into(), partition }
}

#[test]
fn each_subtopology_is_spread_over_members_and_processes() {
    assert_eq!(reassign(&mut members("aabb"), [2, 2], 0), ["0_0", "1_0", "0_1", "1_1"]);
    let mut group = members("a");
    reassign(&mut group, [2, 2], 0);
    group.extend(members("b"));
    assert_eq!(reassign(&mut group, [2, 2], 0), ["0_0 1_0", "0_1 1_1"]);
}

#[test]
fn a_task_goes_to_its_standby_then_to_the_largest_offset_then_to_that_process() {
    let mut group = members("abc");
    group[0].offsets = vec![(stateful(0), 5)];
    group[1].offsets = vec![(stateful(0), 9)];
    group[2].previous.add(Role::Standby, "1", &[0]);
    assert_eq!(reassign(&mut group.clone(), [0, 1], 0), ["", "", "1_0"]);
    assert_eq!(reassign(&mut group[..2], [0, 1], 0), ["", "1_0"]);

    let mut group = members("aabb");
    group[2].offsets = vec![(stateful(0), 1), (stateful(1), 1)];
    assert_eq!(reassign(&mut group, [0, 2], 0), ["", "", "1_0", "1_1"]);
}

#[test]
fn a_standby_goes_to_another_zone_even_if_that_is_busier() {
    let mut group = members("abc");
    for (member, zone) in group.iter_mut().zip(["east", "east", "west"]) {
        member.zone = Some(zone.into());
    }
    assert_eq!(reassign(&mut group, [0, 3], 1), ["1_0 (1_2)", "1_1", "(1_0) (1_1) 1_2"]);
}

fn active_tasks(member: &Given) -> BTreeSet<Task> {
    member.previous.with_role(Role::Active).cloned().collect()
}

fn check_rules(group: &[Given], tasks: [i32; 2], standbys: usize) {
    let loads = Vec::from_iter(group.iter().map(|member| active_tasks(member).len()));
    assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{loads:?}");
    let mut holders = BTreeMap::<&Task, Vec<(&Given, Role)>>::new();
    for member in group {
        for (task, role) in &member.previous.0 {
            holders.entry(task).or_default().push((member, *role));
        }
    }
    assert_eq!(holders.len(), (tasks[0] + tasks[1]) as usize);
    let processes = BTreeSet::from_iter(group.iter().map(|member| &member.process)).len();
    let zones = BTreeSet::from_iter(group.iter().map(|member| &member.zone)).len();
    for (task, holders) in holders {
        let copies = if &*task.subtopology == "1" { processes.min(1 + standbys) } else { 1 };
        assert_eq!(holders.len(), copies);
        assert_eq!(holders.iter().filter(|(_, role)| *role == Role::Active).count(), 1);
        let members = || holders.iter().map(|(member, _)| member);
        assert_eq!(BTreeSet::from_iter(members().map(|member| &member.process)).len(), copies);
        assert_eq!(
            BTreeSet::from_iter(members().map(|member| &member.zone)).len(),
            copies.min(zones)
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(count(200)))]

    #[test]
    fn assignments_are_whole_balanced_spread_and_sticky(
        processes in "[a-e]{2,9}",
        zones in 1..4u8,
        tasks in [0..14, 0..14],
        standbys in 0..3usize,
    ) {
        let mut group = members(&processes);
        for member in &mut group {
            member.zone = Some((member.process.as_bytes()[0] % zones).to_string());
        }
        let newcomer = group.pop().unwrap();
        reassign(&mut group, tasks, standbys);
        check_rules(&group, tasks, standbys);

        let before = Vec::from_iter(group.iter().map(active_tasks));
        group.push(newcomer);
        reassign(&mut group, tasks, standbys);
        check_rules(&group, tasks, standbys);
        for (member, before) in group.iter().zip(before) {
            prop_assert!(active_tasks(member).is_subset(&before), "tasks move only to the newcomer");
        }

        group.remove(0);
        let before = Vec::from_iter(group.iter().map(active_tasks));
        reassign(&mut group, tasks, standbys);
        check_rules(&group, tasks, standbys);
        for (member, before) in group.iter().zip(before) {
            prop_assert!(active_tasks(member).is_superset(&before), "only the leaver's tasks move");
        }
    }
}
