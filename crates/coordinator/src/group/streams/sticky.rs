//! The assignor `sticky`: balances tasks over members, and leaves them where their state is.
//!
//! - The numbers of active tasks of any two members differ by at most one.
//! - An active task prefers its last owner, then a holder of its standby, then the member that reports
//!   the largest offset for it, then the other members of their processes.
//! - No process gets a task twice. A task has fewer standbys if there are too few processes.
//! - A standby goes where it adds the most values of the rack-aware tags. Among such members it
//!   prefers one that has the state and less than its share of all tasks, then the least loaded.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::set_of;

use super::plan::TaskCount;
use super::tasks::{Role, Task, Tasks};

/// The assignor's name in settings and in StreamsGroupDescribe.
pub(super) const NAME: &str = "sticky";

/// What the assignor knows of a member.
pub(super) struct MemberSpec<'a> {
    pub process: &'a str,
    /// The member's value of each rack-aware tag.
    pub tags: Vec<Option<&'a str>>,
    /// The member's last target.
    pub previous: &'a Tasks,
    /// How much of each task's state the member has reported.
    pub offsets: &'a [(Task, i64)],
}

/// Why a member is a good place for a task; the best reason is the smallest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    WasActive,
    WasStandby,
    HasOffset(Reverse<i64>),
}

/// A task during the assignment.
struct Slot {
    task: Task,
    is_stateful: bool,
    /// The members that have some of the task's state, best first.
    claims: Vec<(Claim, usize)>,
    /// The members that got the task; the first is the active one.
    holders: Vec<usize>,
}

/// The members during the assignment. A member is its place in `specs`.
struct Members<'a> {
    specs: &'a [MemberSpec<'a>],
    /// For each member, its process and its place among the members of that process.
    places: Vec<(usize, usize)>,
    /// For each process, its members.
    processes: Vec<Vec<usize>>,
    /// For each member, how many tasks it has.
    loads: Vec<usize>,
    /// Load, place within the process, and member: among equal loads, processes take turns.
    by_load: BTreeSet<(usize, usize, usize)>,
    /// For each rack-aware tag, how many different values the members have.
    tag_values: Vec<usize>,
}

/// The target of each member, in the order of `specs`.
pub(super) fn assign(
    specs: &[MemberSpec<'_>],
    tasks: &BTreeMap<Arc<str>, TaskCount>,
    standbys: usize,
) -> Vec<Tasks> {
    let mut targets = vec![Tasks::default(); specs.len()];
    if specs.is_empty() {
        return targets;
    }
    let mut slots = slots(specs, tasks);
    let mut members = Members::new(specs);
    assign_active(&mut members, &mut slots);
    let standbys = standbys.min(members.processes.len() - 1);
    assign_standbys(&mut members, &mut slots, standbys);
    for slot in slots {
        for (place, member) in slot.holders.into_iter().enumerate() {
            let role = if place == 0 { Role::Active } else { Role::Standby };
            targets[member].0.insert(slot.task.clone(), role);
        }
    }
    targets
}

/// All tasks in ascending order, each with the claims on it.
fn slots(specs: &[MemberSpec<'_>], tasks: &BTreeMap<Arc<str>, TaskCount>) -> Vec<Slot> {
    let mut slots = Vec::new();
    for (subtopology, &TaskCount { count, is_stateful }) in tasks {
        slots.extend((0..count).map(|partition| Slot {
            task: Task { subtopology: subtopology.clone(), partition },
            is_stateful,
            claims: Vec::new(),
            holders: Vec::new(),
        }));
    }
    for (member, spec) in specs.iter().enumerate() {
        let held = spec.previous.0.iter().map(|(task, role)| match role {
            Role::Active => (task, Claim::WasActive),
            Role::Standby => (task, Claim::WasStandby),
        });
        let reported = spec.offsets.iter();
        let reported = reported.map(|(task, offset)| (task, Claim::HasOffset(Reverse(*offset))));
        for (task, claim) in held.chain(reported) {
            if let Ok(place) = slots.binary_search_by(|slot| slot.task.cmp(task)) {
                slots[place].claims.push((claim, member));
            }
        }
    }
    slots.iter_mut().for_each(|slot| slot.claims.sort_unstable());
    slots
}

fn assign_active(members: &mut Members<'_>, slots: &mut [Slot]) {
    let share = slots.len() / members.specs.len();
    // So many members get one task more than their share.
    let mut extras = slots.len() % members.specs.len();
    // A member with too many tasks keeps some of each subtopology.
    let mut order = Vec::from_iter(0..slots.len());
    order.sort_by_key(|place| slots[*place].task.partition);
    type Candidates = fn(&Members<'_>, &Slot) -> Vec<usize>;
    let rounds: [Candidates; 4] = [
        |_, slot| slot.claimants(Claim::WasActive).collect(),
        |_, slot| slot.claimants(Claim::WasStandby).collect(),
        |_, slot| slot.claims.iter().map(|(_, member)| *member).collect(),
        |members, slot| members.in_processes_of_claims(slot),
    ];
    for candidates in rounds {
        for &place in &order {
            let slot = &mut slots[place];
            if !slot.holders.is_empty() {
                continue;
            }
            let limit = share + usize::from(extras > 0);
            let mut candidates = candidates(members, slot).into_iter();
            if let Some(member) = candidates.find(|member| members.loads[*member] < limit) {
                extras -= usize::from(members.loads[member] == share);
                members.give(member, slot);
            }
        }
    }
    for slot in slots.iter_mut().filter(|slot| slot.holders.is_empty()) {
        let &(_, _, least_loaded) = members.by_load.first().expect("there are members");
        members.give(least_loaded, slot);
    }
}

fn assign_standbys(members: &mut Members<'_>, slots: &mut [Slot], standbys: usize) {
    let stateful = slots.iter().filter(|slot| slot.is_stateful).count();
    let share = (slots.len() + stateful * standbys).div_ceil(members.specs.len());
    for keeps_state in [true, false] {
        for slot in slots.iter_mut().filter(|slot| slot.is_stateful) {
            while slot.holders.len() <= standbys {
                let (spread, least_loaded) = members.best_standby(slot);
                // A member above its share keeps the state if no other member has less to do.
                let limit = if keeps_state { share } else { members.loads[least_loaded] + 1 };
                let is_as_good = |member: &usize| {
                    members.loads[*member] < limit && members.spread(*member, slot) == Some(spread)
                };
                match slot.claims.iter().map(|(_, member)| *member).find(is_as_good) {
                    Some(member) => members.give(member, slot),
                    None if keeps_state => break,
                    None => members.give(least_loaded, slot),
                }
            }
        }
    }
}

impl Slot {
    fn claimants(&self, wanted: Claim) -> impl Iterator<Item = usize> {
        self.claims.iter().filter(move |(claim, _)| *claim == wanted).map(|(_, member)| *member)
    }
}

impl<'a> Members<'a> {
    fn new(specs: &'a [MemberSpec<'a>]) -> Self {
        let mut numbers = BTreeMap::new();
        let mut processes = Vec::<Vec<usize>>::new();
        let mut places = Vec::new();
        for (member, spec) in specs.iter().enumerate() {
            let process = *numbers.entry(spec.process).or_insert(processes.len());
            processes.resize_with(numbers.len(), Vec::new);
            places.push((process, processes[process].len()));
            processes[process].push(member);
        }
        let by_load = places.iter().enumerate().map(|(member, (_, place))| (0, *place, member));
        let values = |tag: usize| set_of(specs.iter().filter_map(|spec| spec.tags[tag])).len();
        Members {
            specs,
            loads: vec![0; specs.len()],
            by_load: by_load.collect(),
            tag_values: (0..specs[0].tags.len()).map(values).collect(),
            places,
            processes,
        }
    }

    fn give(&mut self, member: usize, slot: &mut Slot) {
        let (_, place) = self.places[member];
        self.by_load.remove(&(self.loads[member], place, member));
        self.loads[member] += 1;
        self.by_load.insert((self.loads[member], place, member));
        slot.holders.push(member);
    }

    /// The least loaded member of each process that has some of the task's state.
    fn in_processes_of_claims(&self, slot: &Slot) -> Vec<usize> {
        let processes = slot.claims.iter().map(|(_, member)| self.places[*member].0);
        let least_loaded = |process: usize| {
            self.processes[process].iter().copied().min_by_key(|member| self.loads[*member])
        };
        processes.filter_map(least_loaded).collect()
    }

    /// How many tags would get a new value if this member held the task too; `None` if its process
    /// holds the task.
    fn spread(&self, member: usize, slot: &Slot) -> Option<usize> {
        let holders = || slot.holders.iter().copied();
        if holders().any(|holder| self.places[holder].0 == self.places[member].0) {
            return None;
        }
        let is_new = |(tag, value): &(usize, &Option<&str>)| {
            value.is_some() && holders().all(|holder| self.specs[holder].tags[*tag] != **value)
        };
        Some(self.specs[member].tags.iter().enumerate().filter(is_new).count())
    }

    /// The best spread that another standby can have, and the least loaded member that has it.
    fn best_standby(&self, slot: &Slot) -> (usize, usize) {
        let has_unused_value = |(tag, values): &(usize, &usize)| {
            let used = slot.holders.iter().filter_map(|holder| self.specs[*holder].tags[*tag]);
            set_of(used).len() < **values
        };
        let ideal = self.tag_values.iter().enumerate().filter(has_unused_value).count();
        let mut best = None;
        for &(_, _, member) in &self.by_load {
            let Some(spread) = self.spread(member, slot) else { continue };
            if best.is_none_or(|(known, _)| spread > known) {
                best = Some((spread, member));
            }
            if spread == ideal {
                break;
            }
        }
        best.expect("there are more processes than holders")
    }
}
