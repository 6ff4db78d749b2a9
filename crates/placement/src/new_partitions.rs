//! Places the replicas of new partitions.
//!
//! The requirements are those of Kafka's `StripedReplicaPlacer`: no broker twice, an unfenced leader, and fenced
//! brokers only where a rack has no other. Kafka draws a random stripe for each topic. Here a replica goes to the
//! broker with the fewest replicas of this topic, then with the fewest overall, and chance only breaks ties. So many
//! topics of one partition spread as evenly as one topic of many.
//!
//! A slow or full broker gets a replica only if too few healthy brokers exist.

mod reuse;

use std::collections::BTreeMap;

use millrace_model::BrokerId;

pub use reuse::{KnownLists, MAX_SEARCHED_LISTS};

/// How well a broker can take new replicas, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// The broker has a directory without any of the following problems.
    #[default]
    Healthy,
    /// The best directory is filled above the limit.
    AboveLimit,
    /// The best directory is slow.
    Slow,
    /// All directories refuse producers.
    Full,
    /// The broker is fenced.
    Fenced,
}

/// A broker that is not cordoned.
#[derive(Clone, Copy, Debug, Default)]
pub struct Candidate<'a> {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker's rack.
    pub rack: Option<&'a str>,
    /// How well the broker can take replicas.
    pub standing: Standing,
    /// The broker's replicas of all topics.
    pub replicas: usize,
    /// The partitions of all topics of which the broker is the preferred leader.
    pub preferred: usize,
}

/// A candidate, and what it has of the topic that is being placed.
struct Tally<'a> {
    broker: Candidate<'a>,
    replicas: usize,
    preferred: usize,
    /// For each leader, how often this broker is the second replica and so its successor.
    second_behind: BTreeMap<BrokerId, usize>,
}

/// Places partitions of one replication factor, one after the other.
pub struct NewPartitions<'a> {
    /// Sorted by id.
    tallies: Vec<Tally<'a>>,
    factor: usize,
    /// The worst standing among the `factor` best brokers.
    needed: Standing,
    lists: reuse::Lists<'a>,
}

impl<'a> NewPartitions<'a> {
    /// Returns `None` unless there are `factor` candidates, and one of them is unfenced.
    pub fn new(
        mut candidates: Vec<Candidate<'a>>,
        factor: usize,
        known: KnownLists<'a>,
    ) -> Option<NewPartitions<'a>> {
        candidates.sort_by_key(|candidate| candidate.standing);
        let needed = candidates.get(factor.checked_sub(1)?)?.standing;
        if candidates[0].standing == Standing::Fenced {
            return None;
        }
        let worst = needed.max(Standing::AboveLimit);
        candidates.retain(|one| one.standing <= worst || one.standing == Standing::Fenced);
        candidates.sort_by_key(|candidate| candidate.id);
        let tally =
            |broker| Tally { broker, replicas: 0, preferred: 0, second_behind: BTreeMap::new() };
        let tallies = candidates.into_iter().map(tally).collect();
        Some(NewPartitions { tallies, factor, needed, lists: reuse::Lists::new(known) })
    }

    /// The brokers that take replicas, with their counts after the partitions that were placed.
    pub fn candidates(&self) -> impl Iterator<Item = Candidate<'a>> {
        self.tallies.iter().map(|tally| tally.broker)
    }

    /// Counts a partition that the topic already has.
    pub fn count_existing(&mut self, replicas: &[BrokerId]) {
        for (position, broker) in replicas.iter().enumerate() {
            if let Some(place) = place_of(&self.tallies, *broker) {
                self.tallies[place].replicas += 1;
                self.tallies[place].preferred += usize::from(position == 0);
            }
        }
    }

    /// The replicas of the next partition, the leader first. `random` breaks ties.
    pub fn place(&mut self, random: &mut dyn FnMut() -> u64) -> Vec<BrokerId> {
        let best = self.best_list(random);
        let replicas = self.lists.limit(best, &self.tallies);
        self.count_existing(&replicas);
        for (position, broker) in replicas.iter().enumerate() {
            let place = place_of(&self.tallies, *broker).expect("replicas go to candidates");
            let chosen = &mut self.tallies[place];
            chosen.broker.replicas += 1;
            chosen.broker.preferred += usize::from(position == 0);
            if position == 1 {
                *chosen.second_behind.entry(replicas[0]).or_default() += 1;
            }
        }
        replicas
    }

    fn best_list(&self, random: &mut dyn FnMut() -> u64) -> Vec<BrokerId> {
        let mut replicas: Vec<BrokerId> = Vec::with_capacity(self.factor);
        let mut racks: Vec<Option<&str>> = Vec::with_capacity(self.factor);
        while replicas.len() < self.factor {
            let is_free = |tally: &&Tally<'_>| {
                let may_lead = tally.broker.standing != Standing::Fenced;
                !replicas.contains(&tally.broker.id) && (may_lead || !replicas.is_empty())
            };
            let ranked = self.tallies.iter().filter(is_free).map(|tally| {
                (self.rank(tally, &replicas, &racks), random(), tally.broker.id, tally.broker.rack)
            });
            let (.., id, rack) =
                ranked.min().expect("there are enough brokers, and one is unfenced");
            replicas.push(id);
            racks.push(rack);
        }
        replicas
    }

    /// The rank of a broker for the place after the `chosen` replicas. The lowest rank wins.
    fn rank(&self, tally: &Tally<'_>, chosen: &[BrokerId], racks: &[Option<&str>]) -> [usize; 5] {
        let broker = tally.broker;
        let standing = broker.standing as usize;
        let Some(leader) = chosen.first() else {
            // A broker above the limit that must take replicas anyway leads as well as any other.
            let is_fit = broker.standing <= self.needed.min(Standing::AboveLimit);
            return [if is_fit { 0 } else { standing }, tally.preferred, broker.preferred, 0, 0];
        };
        let in_rack = racks.iter().filter(|rack| **rack == broker.rack).count();
        let second = tally.second_behind.get(leader).filter(|_| chosen.len() == 1);
        [in_rack, standing, tally.replicas, second.copied().unwrap_or(0), broker.replicas]
    }
}

/// The place of a broker among `tallies`, which are sorted by id.
fn place_of(tallies: &[Tally<'_>], broker: BrokerId) -> Option<usize> {
    tallies.binary_search_by_key(&broker, |tally| tally.broker.id).ok()
}

#[cfg(test)]
mod tests {
    use super::Standing::{AboveLimit, Fenced, Full, Healthy, Slow};
    use super::*;

    /// The replica counts and the leader counts of the brokers after 12 partitions.
    fn counts(brokers: &[(&str, Standing)], factor: usize) -> [Vec<usize>; 2] {
        let candidates = (0..).zip(brokers).map(|(id, (rack, standing))| Candidate {
            id: BrokerId(id),
            rack: Some(rack),
            standing: *standing,
            ..Candidate::default()
        });
        let mut new = NewPartitions::new(candidates.collect(), factor, &|_, _| Vec::new()).unwrap();
        let lists = Vec::from_iter((0..12).map(|_| new.place(&mut || 0)));
        [factor, 1].map(|first| {
            let count = |id| lists.iter().filter(|list| list[..first].contains(&id)).count();
            (0..).map(BrokerId).take(brokers.len()).map(count).collect()
        })
    }

    #[test]
    fn a_slow_or_full_broker_gets_replicas_only_if_it_is_needed_and_never_leads() {
        for sick in [Slow, Full] {
            let brokers = [("a", Healthy), ("a", Healthy), ("b", sick)];
            assert_eq!(counts(&brokers, 2), [[12, 12, 0], [6, 6, 0]]);
            assert_eq!(counts(&brokers, 3), [[12, 12, 12], [6, 6, 0]]);
        }
        let brokers = [("a", Healthy), ("a", Fenced), ("a", Full), ("a", Slow)];
        assert_eq!(counts(&brokers, 2), [[12, 0, 0, 12], [12, 0, 0, 0]]);
    }

    #[test]
    fn a_broker_above_the_limit_gets_replicas_only_for_the_racks_or_the_factor() {
        let one_rack = [("a", Healthy), ("a", Healthy), ("a", AboveLimit)];
        assert_eq!(counts(&one_rack, 2), [[12, 12, 0], [6, 6, 0]]);
        assert_eq!(counts(&one_rack, 3), [[12, 12, 12], [4, 4, 4]]);
        let two_racks = [("a", Healthy), ("a", Healthy), ("b", AboveLimit)];
        assert_eq!(counts(&two_racks, 2), [[6, 6, 12], [6, 6, 0]]);
    }
}
