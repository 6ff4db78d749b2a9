//! Members that subscribe differently: even out topic by topic.
//!
//! Partitions without an owner go to the least loaded subscriber, scarce topics first. Then
//! partitions move from the most to the least loaded subscriber of a topic while that helps, topic
//! after topic, until a whole round moves nothing. The number of rounds is limited, as in Kafka:
//! the last improvements are not worth the search.

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{TopicId, set_of};

use super::racks::Racks;
use super::{TopicOwners, UNASSIGNED, keep_owned, partitions_by_member, unassigned_topics};
use crate::assignor::{MemberSpec, Partitions, TopicDescriber, have_same_subscription};

/// Rounds over all topics, as in Kafka's `UniformHeterogeneousAssignmentBuilder`.
const MAX_ROUNDS: usize = 16;

/// Equally loaded members that are looked at for one on a near rack.
const MAX_RACK_CANDIDATES: usize = 64;

pub(super) fn assign(members: &[MemberSpec<'_>], topics: &dyn TopicDescriber) -> Vec<Partitions> {
    let ids: BTreeSet<TopicId> = set_of(
        subscription_classes(members)
            .iter()
            .flat_map(|class| members[class[0]].topics.iter().copied()),
    );
    let mut assignment = unassigned_topics(ids, topics);
    let sizes = keep_owned(members, &mut assignment);
    let mut balancer = LoadBalancer::new(members, topics, sizes, &assignment);
    let order = balancer.scarce_first(&assignment);
    for place in &order {
        balancer.assign_unowned(*place, &mut assignment[*place]);
    }
    for _ in 0..MAX_ROUNDS {
        let mut moved = 0;
        for place in &order {
            moved += balancer.rebalance_topic(members, *place, &mut assignment[*place]);
        }
        if moved == 0 {
            break;
        }
    }
    partitions_by_member(members.len(), &assignment)
}

/// Members that share a subscription, by their index. The classes are ordered by their first
/// member, so that the assignment does not depend on memory addresses.
fn subscription_classes(members: &[MemberSpec<'_>]) -> Vec<Vec<usize>> {
    let mut order: Vec<usize> = (0..members.len()).collect();
    order.sort_by_key(|index| (members[*index].topics.as_ptr(), members[*index].topics.len()));
    let mut classes: Vec<_> = order
        .chunk_by(|one, other| have_same_subscription(&members[*one], &members[*other]))
        .map(<[usize]>::to_vec)
        .collect();
    classes.sort_unstable();
    classes
}

struct LoadBalancer<'a> {
    loads: Vec<usize>,
    class_of: Vec<usize>,
    /// The members of each class by load.
    by_load: Vec<BTreeSet<(usize, u32)>>,
    /// The classes that subscribe to each topic, by the topic's place.
    subscribers: Vec<Vec<usize>>,
    racks: Racks<'a>,
}

impl<'a> LoadBalancer<'a> {
    fn new(
        members: &[MemberSpec<'a>],
        topics: &'a dyn TopicDescriber,
        loads: Vec<usize>,
        assignment: &[TopicOwners],
    ) -> LoadBalancer<'a> {
        let classes = subscription_classes(members);
        let mut class_of = vec![0; members.len()];
        let mut by_load = Vec::with_capacity(classes.len());
        let mut subscribers = vec![Vec::new(); assignment.len()];
        for (class, of_class) in classes.iter().enumerate() {
            let mut set = BTreeSet::new();
            for member in of_class {
                class_of[*member] = class;
                set.insert((loads[*member], *member as u32));
            }
            by_load.push(set);
            for topic in members[of_class[0]].topics {
                if let Ok(place) = assignment.binary_search_by_key(topic, |topic| topic.id) {
                    subscribers[place].push(class);
                }
            }
        }
        LoadBalancer { loads, class_of, by_load, subscribers, racks: Racks::new(members, topics) }
    }

    /// Places of the topics: most partitions for each subscriber first, then fewest subscribers.
    fn scarce_first(&self, assignment: &[TopicOwners]) -> Vec<usize> {
        let mut order: Vec<(usize, u64, u64)> = (0..assignment.len())
            .map(|place| {
                let subscribers: usize =
                    self.subscribers[place].iter().map(|class| self.by_load[*class].len()).sum();
                (place, assignment[place].owners.len() as u64, subscribers as u64)
            })
            .collect();
        order.sort_by(|(one, partitions, subscribers), (other, others, theirs)| {
            (others * subscribers)
                .cmp(&(partitions * theirs))
                .then(subscribers.cmp(theirs))
                .then(one.cmp(other))
        });
        order.into_iter().map(|(place, _, _)| place).collect()
    }

    /// The least loaded subscriber of a topic.
    fn least_loaded(&self, place: usize) -> (usize, u32) {
        self.subscribers[place]
            .iter()
            .filter_map(|class| self.by_load[*class].first())
            .min()
            .copied()
            .expect("a topic is here because it has a subscriber")
    }

    /// The least loaded subscriber, preferring among equals one on the rack of a replica.
    fn choose_owner(&self, place: usize, topic: TopicId, partition: usize) -> u32 {
        let (load, least) = self.least_loaded(place);
        if self.racks.count() == 0 {
            return least;
        }
        let near = self.racks.racks_with_replica(topic, partition);
        if near.is_empty() {
            return least;
        }
        self.subscribers[place]
            .iter()
            .flat_map(|class| self.by_load[*class].range((load, 0)..(load + 1, 0)))
            .take(MAX_RACK_CANDIDATES)
            .map(|(_, member)| *member)
            .find(|member| {
                self.racks.rack_of(*member as usize).is_some_and(|rack| near.contains(&rack))
            })
            .unwrap_or(least)
    }

    fn set_load(&mut self, member: u32, load: usize) {
        let index = member as usize;
        let set = &mut self.by_load[self.class_of[index]];
        set.remove(&(self.loads[index], member));
        set.insert((load, member));
        self.loads[index] = load;
    }

    /// Gives partitions without an owner to the least loaded subscriber.
    fn assign_unowned(&mut self, place: usize, topic: &mut TopicOwners) {
        for partition in 0..topic.owners.len() {
            if topic.owners[partition] == UNASSIGNED {
                let taker = self.choose_owner(place, topic.id, partition);
                topic.owners[partition] = taker;
                self.set_load(taker, self.loads[taker as usize] + 1);
            }
        }
    }

    /// Moves partitions of one topic while its most loaded owner has at least two more than its
    /// least loaded subscriber; returns how many moved.
    fn rebalance_topic(
        &mut self,
        members: &[MemberSpec<'_>],
        place: usize,
        topic: &mut TopicOwners,
    ) -> usize {
        // Partitions that an owner got in this assignment are last and move first: taking them back
        // costs no movement.
        let mut of_owner: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for new in [false, true] {
            for (partition, owner) in topic.owners.iter().enumerate() {
                let old = &members[*owner as usize].owned;
                if old.contains(topic.id, partition as i32) != new {
                    of_owner.entry(*owner).or_default().push(partition);
                }
            }
        }
        let mut owners: BTreeSet<(usize, u32)> =
            set_of(of_owner.keys().map(|owner| (self.loads[*owner as usize], *owner)));
        let mut moved = 0;
        while let Some((most, giver)) = owners.last().copied() {
            let (least, taker) = self.least_loaded(place);
            if most <= least + 1 {
                break;
            }
            let owned = of_owner.get_mut(&giver).expect("an owner owns something");
            let partition = owned.pop().expect("an owner owns something");
            topic.owners[partition] = taker;
            owners.remove(&(most, giver));
            if !owned.is_empty() {
                owners.insert((most - 1, giver));
            }
            owners.remove(&(least, taker));
            owners.insert((least + 1, taker));
            of_owner.entry(taker).or_default().push(partition);
            self.set_load(giver, most - 1);
            self.set_load(taker, least + 1);
            moved += 1;
        }
        moved
    }
}
