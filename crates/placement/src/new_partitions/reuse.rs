//! Keeps the distinct lists of replicas few: at most 64 for each leader and replication factor. Each distinct list
//! makes distinct partition states, and the controller's work grows with those.
//!
//! Racks and the brokers' standings come first. If no known list is as good as a new one in both, the new list is taken
//! even above the limit.

use std::collections::BTreeMap;

use millrace_model::BrokerId;

use super::{Tally, place_of};

const MAX_LISTS: usize = 64;

/// The lists beyond this number are kept for brokers that join the cluster later.
const ORDINARY_LISTS: usize = 48;

/// A leader with this many lists got them by manual assignments. Reuse would save little there, and
/// the search would be slow.
pub const MAX_SEARCHED_LISTS: usize = 4 * MAX_LISTS;

/// Gives the lists of replicas in use that have this leader and this length. [`MAX_SEARCHED_LISTS`] are enough.
pub type KnownLists<'a> = &'a dyn Fn(BrokerId, usize) -> Vec<Vec<BrokerId>>;

/// The lists of one replication factor that the cluster has, and those that were placed since.
pub(super) struct Lists<'a> {
    in_use: KnownLists<'a>,
    by_leader: BTreeMap<BrokerId, Vec<Vec<BrokerId>>>,
}

impl<'a> Lists<'a> {
    pub fn new(in_use: KnownLists<'a>) -> Lists<'a> {
        Lists { in_use, by_leader: BTreeMap::new() }
    }

    /// Returns `best`, or a known list with the same leader if that leader has enough lists.
    pub fn limit(&mut self, best: Vec<BrokerId>, candidates: &[Tally<'_>]) -> Vec<BrokerId> {
        let in_use = || (self.in_use)(best[0], best.len());
        let known = self.by_leader.entry(best[0]).or_insert_with(in_use);
        if known.len() >= MAX_SEARCHED_LISTS || known.iter().any(|list| **list == *best) {
            return best;
        }
        let has_room = known.len() < ORDINARY_LISTS
            || (known.len() < MAX_LISTS && has_newcomer(&best, known, candidates));
        if !has_room && let Some(list) = least_loaded(&best, known, candidates) {
            return list.to_vec();
        }
        known.push(best.clone());
        best
    }
}

/// Whether `list` has a broker that is in no known list and has less than half of the average load.
fn has_newcomer(list: &[BrokerId], known: &[Vec<BrokerId>], all: &[Tally<'_>]) -> bool {
    let average = all.iter().map(|candidate| candidate.broker.replicas).sum::<usize>() / all.len();
    all.iter().any(|candidate| {
        candidate.broker.replicas < average / 2
            && list.contains(&candidate.broker.id)
            && !known.iter().any(|list| list.contains(&candidate.broker.id))
    })
}

/// The least loaded known list among those that are as safe as `best`.
fn least_loaded<'a>(
    best: &[BrokerId],
    known: &'a [Vec<BrokerId>],
    candidates: &[Tally<'_>],
) -> Option<&'a [BrokerId]> {
    let (allowed, _) = rank(best, candidates)?;
    let ranked = known.iter().filter_map(|list| Some((rank(list, candidates)?, &**list)));
    let safe = ranked.filter(|((flaws, _), _)| *flaws <= allowed);
    safe.min_by_key(|((_, load), _)| *load).map(|(_, list)| list)
}

/// The flaws of a list (pairs in one rack, the sum of the standings) and its load (replicas of the topic, how
/// often its second broker is second behind this leader, replicas of all topics). Lower is better.
/// `None` if one of its brokers may get no replicas.
fn rank(list: &[BrokerId], candidates: &[Tally<'_>]) -> Option<([usize; 2], [usize; 3])> {
    let candidate = |broker: &BrokerId| Some(&candidates[place_of(candidates, *broker)?]);
    let mut flaws = [0; 2];
    let mut load = [0; 3];
    for (position, broker) in list.iter().enumerate() {
        let member = candidate(broker)?;
        let earlier = list[..position].iter().filter_map(candidate);
        flaws[0] += earlier.filter(|other| other.broker.rack == member.broker.rack).count();
        flaws[1] += member.broker.standing as usize;
        load[0] += member.replicas;
        if position == 1 {
            load[1] = member.second_behind.get(&list[0]).copied().unwrap_or(0);
        }
        load[2] += member.broker.replicas;
    }
    Some((flaws, load))
}
