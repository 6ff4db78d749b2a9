//! Which members fetch which partitions (QUEUE-2).
//!
//! Topics with the same subscribers are assigned together. Each partition gets at least two of them,
//! so that it is read on while a dead member's session runs out. Each subscriber gets at least one
//! partition. Loads differ by at most one, and pairs of the last assignment stay where they can.

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{PartitionId, set_of};

use super::share_group::{Assignment, ShareGroup};
use crate::group::Topics;

/// The least number of members that fetch a partition.
const READERS: usize = 2;

/// The target of each member, in the order of the members.
pub(super) fn assign(group: &ShareGroup, topics: &dyn Topics) -> Vec<Assignment> {
    let members = Vec::from_iter(group.members.values());
    let mut subscribers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (place, member) in members.iter().enumerate() {
        for name in &member.metadata.subscribed_topic_names {
            subscribers.entry(name).or_default().push(place);
        }
    }
    let mut cohorts: BTreeMap<Vec<usize>, Vec<PartitionId>> = BTreeMap::new();
    for (name, places) in subscribers {
        let Some(topic) = topics.by_name(name).map(|topic| topic.id) else { continue };
        let Some(ready) = group.partitions.ready.get(&topic) else { continue };
        let ids = ready.iter().map(|&index| PartitionId { topic, index });
        cohorts.entry(places).or_default().extend(ids);
    }
    let mut targets = vec![Assignment::new(); members.len()];
    for (places, mut ids) in cohorts {
        ids.sort_unstable();
        let mut old = Vec::new();
        for (reader, place) in places.iter().enumerate() {
            for (&topic, indexes) in &members[*place].target {
                let found =
                    indexes.iter().map(|&index| ids.binary_search(&PartitionId { topic, index }));
                old.extend(found.flatten().map(|partition| (partition, reader)));
            }
        }
        for (partition, reader) in pair(ids.len(), places.len(), &old) {
            let PartitionId { topic, index } = ids[partition];
            targets[places[reader]].entry(topic).or_default().push(index);
        }
    }
    targets
}

/// Pairs of a partition and a member, ascending for each member. `old` are the last such pairs.
fn pair(partitions: usize, members: usize, old: &[(usize, usize)]) -> Vec<(usize, usize)> {
    if members <= partitions * READERS {
        return spread(partitions, READERS.min(members), members, old.iter().copied());
    }
    let swap = |(first, second)| (second, first);
    spread(members, 1, partitions, old.iter().copied().map(swap)).into_iter().map(swap).collect()
}

/// Puts `copies` of each item into different bins, evenly. Returns pairs of an item and a bin.
fn spread(
    items: usize,
    copies: usize,
    bins: usize,
    old: impl Iterator<Item = (usize, usize)>,
) -> Vec<(usize, usize)> {
    let mut contents = vec![BTreeSet::new(); bins];
    let mut placed = vec![0; items];
    for (item, bin) in old {
        if placed[item] < copies && contents[bin].insert(item) {
            placed[item] += 1;
        }
    }
    let mut by_load = set_of(contents.iter().map(BTreeSet::len).zip(0..));
    for (item, placed) in placed.into_iter().enumerate() {
        for _ in placed..copies {
            let lightest =
                by_load.iter().find(|(_, bin): &&(_, usize)| !contents[*bin].contains(&item));
            let Some(&(load, bin)) = lightest else { break };
            contents[bin].insert(item);
            by_load.remove(&(load, bin));
            by_load.insert((load + 1, bin));
        }
    }
    // A bin's search goes on where its last one ended. Else each would pass all that were moved before.
    let mut searched = vec![0; bins];
    while let Some((&(least, light), &(most, heavy))) = by_load.first().zip(by_load.last())
        && most > least + 1
        && let Some(&item) = contents[heavy]
            .range(searched[heavy]..)
            .chain(&contents[heavy])
            .find(|item| !contents[light].contains(*item))
    {
        searched[heavy] = item;
        contents[heavy].remove(&item);
        contents[light].insert(item);
        by_load.pop_first();
        by_load.pop_last();
        by_load.extend([(least + 1, light), (most - 1, heavy)]);
    }
    let bins = contents.into_iter().enumerate();
    bins.flat_map(|(bin, items)| items.into_iter().map(move |item| (item, bin))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often each of `count` numbers occurs: the least and the most.
    fn loads(count: usize, numbers: impl Iterator<Item = usize>) -> (usize, usize) {
        let mut loads = vec![0; count];
        numbers.for_each(|number| loads[number] += 1);
        (*loads.iter().min().unwrap(), *loads.iter().max().unwrap())
    }

    #[test]
    fn as_members_join_each_partition_has_two_and_few_pairs_change() {
        for partitions in 1..14 {
            let mut old = Vec::new();
            for members in 1..32 {
                let new = pair(partitions, members, &old);
                let readers = loads(partitions, new.iter().map(|pair| pair.0));
                let shares = loads(members, new.iter().map(|pair| pair.1));
                assert!(readers.0 >= members.min(2) && readers.1 <= readers.0 + 1, "{new:?}");
                assert!(shares.0 >= 1 && shares.1 <= shares.0 + 1, "{new:?}");
                let lost = old.iter().filter(|pair| !new.contains(pair)).count();
                assert!(lost <= shares.1, "{old:?} became {new:?}");
                assert_eq!(pair(partitions, members, &new), new);
                old = new;
            }
        }
    }

    #[test]
    fn a_third_member_takes_its_share_of_the_most_partitions() {
        let partitions = millrace_queue::limits::MAX_SHARE_PARTITIONS;
        let old = Vec::from_iter((0..partitions).flat_map(|item| [(item, 0), (item, 1)]));
        let new = pair(partitions, 3, &old);
        assert_eq!(loads(partitions, new.iter().map(|pair| pair.0)), (2, 2));
        let (least, most) = loads(3, new.iter().map(|pair| pair.1));
        assert!(most <= least + 1, "{least} to {most}");
    }
}
