//! Keeps the distinct lists of replicas few: at most 64 for each leader and replication factor.
//!
//! Racks and fenced brokers come first. If no known list is as good as a new one in both, the new
//! list is taken even above the limit.

use std::borrow::Cow;
use std::collections::BTreeMap;

use millrace_model::BrokerId;

use super::{Candidate, place_of};
use crate::image::Image;

const MAX_LISTS: usize = 64;

/// The lists beyond this number are kept for brokers that join the cluster later.
const ORDINARY_LISTS: usize = 48;

/// A leader with this many lists got them by manual assignments. Reuse would save little there, and
/// the search would be slow.
const MAX_SEARCHED_LISTS: usize = 4 * MAX_LISTS;

/// The lists of one replication factor that the image has, and those that were placed since.
pub(super) struct Lists<'a> {
    image: &'a Image,
    by_leader: BTreeMap<BrokerId, Vec<Cow<'a, [BrokerId]>>>,
}

impl<'a> Lists<'a> {
    pub fn of(image: &'a Image) -> Lists<'a> {
        Lists { image, by_leader: BTreeMap::new() }
    }

    /// Returns `best`, or a known list with the same leader if that leader has enough lists.
    pub fn limit(&mut self, best: Vec<BrokerId>, candidates: &[Candidate<'_>]) -> Vec<BrokerId> {
        let known = self.by_leader.entry(best[0]).or_insert_with(|| {
            let lists = self.image.replica_lists(best[0]).filter(|list| list.len() == best.len());
            lists.take(MAX_SEARCHED_LISTS).map(Cow::Borrowed).collect()
        });
        if known.len() >= MAX_SEARCHED_LISTS || known.iter().any(|list| **list == *best) {
            return best;
        }
        let has_room = known.len() < ORDINARY_LISTS
            || (known.len() < MAX_LISTS && has_newcomer(&best, known, candidates));
        if !has_room && let Some(list) = least_loaded(&best, known, candidates) {
            return list.to_vec();
        }
        known.push(Cow::Owned(best.clone()));
        best
    }
}

/// Whether `list` has a broker that is in no known list and has less than half of the average load.
fn has_newcomer(list: &[BrokerId], known: &[Cow<'_, [BrokerId]>], all: &[Candidate<'_>]) -> bool {
    let average = all.iter().map(|candidate| candidate.all_replicas).sum::<usize>() / all.len();
    all.iter().any(|candidate| {
        candidate.all_replicas < average / 2
            && list.contains(&candidate.id)
            && !known.iter().any(|list| list.contains(&candidate.id))
    })
}

/// The least loaded known list among those that are as safe as `best`.
fn least_loaded<'a>(
    best: &[BrokerId],
    known: &'a [Cow<'_, [BrokerId]>],
    candidates: &[Candidate<'_>],
) -> Option<&'a [BrokerId]> {
    let (allowed, _) = rank(best, candidates)?;
    let ranked = known.iter().filter_map(|list| Some((rank(list, candidates)?, &**list)));
    let safe = ranked.filter(|((flaws, _), _)| *flaws <= allowed);
    safe.min_by_key(|((_, load), _)| *load).map(|(_, list)| list)
}

/// The flaws of a list (pairs in one rack, fenced brokers) and its load (replicas of the topic, how
/// often its second broker is second behind this leader, replicas of all topics). Lower is better.
/// `None` if one of its brokers may get no replicas.
fn rank(list: &[BrokerId], candidates: &[Candidate<'_>]) -> Option<([usize; 2], [usize; 3])> {
    let candidate = |broker: &BrokerId| Some(&candidates[place_of(candidates, *broker)?]);
    let mut flaws = [0; 2];
    let mut load = [0; 3];
    for (position, broker) in list.iter().enumerate() {
        let member = candidate(broker)?;
        let earlier = list[..position].iter().filter_map(candidate);
        flaws[0] += earlier.filter(|other| other.rack == member.rack).count();
        flaws[1] += usize::from(member.fenced);
        load[0] += member.replicas;
        if position == 1 {
            load[1] = member.second_behind.get(&list[0]).copied().unwrap_or(0);
        }
        load[2] += member.all_replicas;
    }
    Some((flaws, load))
}
