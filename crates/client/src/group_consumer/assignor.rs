//! How the leader of a classic group shares partitions among the members.
//!
//! `range` and `roundrobin` give what Kafka's assignors give without racks. The sticky ones keep
//! the same promises as Kafka's, but may choose other partitions.

use std::collections::{BTreeMap, BTreeSet};

use crate::TopicPartition;

/// An assignor of the classic protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Each member gets a run of partitions of each topic.
    Range,
    /// The partitions of all topics go to the members in turn.
    RoundRobin,
    /// Members keep their partitions as far as balance allows (KIP-54).
    Sticky,
    /// Like `Sticky`, and in a rebalance a member gives up only the partitions that move (KIP-429).
    CooperativeSticky,
}

/// What a member tells the leader.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    pub(super) topics: BTreeSet<String>,
    /// The partitions that the member had in `generation`.
    pub(super) owned: Vec<TopicPartition>,
    pub(super) generation: i32,
}

/// For each partition the place of a member in the list of subscriptions.
type Owners = BTreeMap<TopicPartition, usize>;

/// The number of partitions of each topic.
pub(super) type PartitionCounts = BTreeMap<String, i32>;

impl Assignor {
    /// The name in JoinGroup.
    pub(super) fn name(self) -> &'static str {
        match self {
            Assignor::Range => "range",
            Assignor::RoundRobin => "roundrobin",
            Assignor::Sticky => "sticky",
            Assignor::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// The sorted partitions of each member, in the order of `members`.
    pub(super) fn assign(
        self,
        members: &[Subscription],
        counts: &PartitionCounts,
    ) -> Vec<Vec<TopicPartition>> {
        let owners = match self {
            Assignor::Range => range(members, counts),
            Assignor::RoundRobin => round_robin(members, counts),
            Assignor::Sticky => sticky(members, counts),
            Assignor::CooperativeSticky => {
                // A partition that moves has no owner until its old owner has joined without it.
                let mut owners = sticky(members, counts);
                let before = claims(members);
                owners.retain(|partition, owner| {
                    before.get(partition).is_none_or(|old| old == owner)
                });
                owners
            }
        };
        let mut shares = vec![Vec::new(); members.len()];
        for (partition, owner) in owners {
            shares[owner].push(partition);
        }
        shares
    }
}

fn partitions(counts: &PartitionCounts) -> impl Iterator<Item = TopicPartition> {
    counts.iter().flat_map(|(topic, count)| (0..*count).map(|index| (topic.clone(), index)))
}

fn subscribers(members: &[Subscription], topic: &str) -> impl Iterator<Item = usize> {
    (0..members.len()).filter(move |place| members[*place].topics.contains(topic))
}

fn range(members: &[Subscription], counts: &PartitionCounts) -> Owners {
    let mut owners = Owners::new();
    for (topic, count) in counts {
        let readers = Vec::from_iter(subscribers(members, topic));
        let mut rest = 0..*count;
        for (served, reader) in readers.iter().enumerate() {
            let share = rest.len().div_ceil(readers.len() - served);
            owners.extend(rest.by_ref().take(share).map(|index| ((topic.clone(), index), *reader)));
        }
    }
    owners
}

fn round_robin(members: &[Subscription], counts: &PartitionCounts) -> Owners {
    let mut next = 0;
    let in_turn = partitions(counts).filter_map(|partition| {
        let owner = subscribers(members, &partition.0).min_by_key(|place| *place < next)?;
        next = owner + 1;
        Some((partition, owner))
    });
    in_turn.collect()
}

/// The owners so far. Of two claims, that of the later generation wins.
fn claims(members: &[Subscription]) -> Owners {
    let mut by_generation = Vec::from_iter(members.iter().enumerate());
    by_generation.sort_by_key(|(_, member)| member.generation);
    let mut owners = Owners::new();
    for (place, member) in by_generation {
        owners.extend(member.owned.iter().map(|partition| (partition.clone(), place)));
    }
    owners
}

fn sticky(members: &[Subscription], counts: &PartitionCounts) -> Owners {
    let mut owners = claims(members);
    owners.retain(|(topic, index), owner| {
        members[*owner].topics.contains(topic)
            && counts.get(topic).is_some_and(|count| (0..*count).contains(index))
    });
    let mut loads = vec![0_usize; members.len()];
    owners.values().for_each(|owner| loads[*owner] += 1);
    let least_loaded = |topic: &str, loads: &[usize]| {
        subscribers(members, topic).min_by_key(|place| loads[*place])
    };
    for partition in partitions(counts) {
        if !owners.contains_key(&partition)
            && let Some(owner) = least_loaded(&partition.0, &loads)
        {
            loads[owner] += 1;
            owners.insert(partition, owner);
        }
    }
    // The members with the most partitions give first, so that few partitions move.
    for level in (2..=loads.iter().copied().max().unwrap_or(0)).rev() {
        for ((topic, _), owner) in owners.iter_mut().rev() {
            if loads[*owner] >= level
                && let Some(other) = least_loaded(topic, &loads)
                && loads[other] + 1 < loads[*owner]
            {
                loads[*owner] -= 1;
                loads[other] += 1;
                *owner = other;
            }
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Topic a has five partitions, b has two. A member is its topics, then what it owns. Later
    /// members are of earlier generations.
    fn check(assignor: Assignor, members: &[&str], expected: &[&str]) {
        let members = members.iter().zip(0..).map(|(text, place)| {
            let mut words = text.split(' ');
            let topics = words.next().unwrap().chars().map(String::from).collect();
            let owned = words.map(|word| (word[..1].to_owned(), word[1..].parse().unwrap()));
            Subscription { topics, owned: owned.collect(), generation: 9 - place }
        });
        let counts = PartitionCounts::from([("a".to_owned(), 5), ("b".to_owned(), 2)]);
        let shares = assignor.assign(&Vec::from_iter(members), &counts);
        let name = |(topic, index): &TopicPartition| format!("{topic}{index}");
        let shares = shares.iter().map(|share| Vec::from_iter(share.iter().map(name)).join(" "));
        assert_eq!(Vec::from_iter(shares), expected, "{assignor:?}");
    }

    #[test]
    fn partitions_go_only_to_subscribers() {
        check(Assignor::Range, &["ab", "ab", "ab"], &["a0 a1 b0", "a2 a3 b1", "a4"]);
        check(Assignor::Range, &["b", "c"], &["b0 b1", ""]);
        check(Assignor::RoundRobin, &["ab", "ab", "ab"], &["a0 a3 b1", "a1 a4", "a2 b0"]);
        check(Assignor::RoundRobin, &["a", "b", "a"], &["a0 a2 a4", "b0 b1", "a1 a3"]);
        check(Assignor::Sticky, &["b a0 b7", "ab"], &["b0 b1", "a0 a1 a2 a3 a4"]);
    }

    #[test]
    fn sticky_members_keep_what_balance_allows() {
        check(Assignor::Sticky, &["a a0 a1 a2", "a a3 a4", "a"], &["a0 a1", "a3 a4", "a2"]);
        check(Assignor::Sticky, &["b b1", "b b1"], &["b1", "b0"]);
    }

    #[test]
    fn a_cooperative_move_takes_two_rebalances() {
        check(Assignor::CooperativeSticky, &["a a0 a1 a2 a3 a4", "a"], &["a0 a1 a2", ""]);
        check(Assignor::CooperativeSticky, &["a a0 a1 a2", "a"], &["a0 a1 a2", "a3 a4"]);
    }
}
