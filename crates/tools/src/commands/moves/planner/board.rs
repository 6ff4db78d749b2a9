//! The layout while it is being changed. Brokers, racks, topics and partitions are indexes here.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;

use millrace_client::TopicPartition;
use millrace_command_support::moves::layout::{Layout, Load, Move, Partition, State};
use millrace_model::{BrokerId, map_of, set_of};

/// 2^64 divided by the golden ratio. Its multiples scatter neighbours evenly.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The planned places of all replicas.
pub struct Board<'a> {
    /// The partitions, scattered so that any stretch is a fair sample of the topics.
    pub rows: Vec<BoardPartition<'a>>,
    /// All brokers.
    pub nodes: Vec<Node>,
    /// The brokers that take new replicas.
    pub open: Vec<usize>,
}

/// A partition.
pub struct BoardPartition<'a> {
    /// The partition's topic and index.
    pub name: &'a TopicPartition,
    /// The partition's state before the plan.
    pub found: &'a Partition,
    /// The index of the partition's topic.
    pub topic: usize,
    /// The planned brokers of the partition, the leader first.
    pub replicas: Vec<usize>,
}

/// A broker.
pub struct Node {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker's planned load.
    pub load: Load,
    /// The partitions that are planned on the broker.
    pub rows: BTreeSet<usize>,
    /// For each topic, how many of its partitions are planned on the broker.
    pub of_topic: Vec<i32>,
    rack: usize,
}

impl<'a> Board<'a> {
    /// The board before any move. The `closed` brokers take no replicas.
    pub fn of(layout: &'a Layout, closed: &[BrokerId]) -> Board<'a> {
        let ids = indexes(layout.brokers.keys());
        let racks = indexes(layout.brokers.values().map(|broker| &broker.rack));
        let names = Vec::from_iter(layout.partitions.keys());
        let by_topic = || names.chunk_by(|one, next| one.0 == next.0);
        let topic_count = by_topic().count();
        let topics = by_topic().enumerate().flat_map(|(topic, all)| repeat_n(topic, all.len()));
        let nodes = layout.brokers.iter().map(|(id, broker)| Node {
            id: *id,
            load: Load::default(),
            rows: BTreeSet::new(),
            of_topic: vec![0; topic_count],
            rack: racks[&broker.rack],
        });
        let open = layout
            .brokers
            .iter()
            .filter(|(id, broker)| broker.state == State::Open && !closed.contains(id));
        let open = open.map(|(id, _)| ids[id]).collect();
        let mut board = Board { rows: Vec::new(), nodes: nodes.collect(), open };
        let order = (0_u64..).map(|number| number.wrapping_mul(SCATTER));
        let mut scattered = Vec::from_iter(order.zip(layout.partitions.iter().zip(topics)));
        scattered.sort_unstable_by_key(|(rank, _)| *rank);
        for (_, ((name, found), topic)) in scattered {
            let replicas = Vec::from_iter(found.replicas.iter().map(|id| ids[id]));
            let row = BoardPartition { name, found, topic, replicas };
            for (place, node) in row.replicas.iter().enumerate() {
                board.nodes[*node].add(board.rows.len(), &row, place);
            }
            board.rows.push(row);
        }
        board
    }

    /// How many replicas of a partition, beside the one on `from`, lie in the rack of `to`.
    pub fn neighbours(&self, row: usize, from: usize, to: usize) -> usize {
        let others = self.rows[row].replicas.iter().filter(|node| **node != from);
        others.filter(|node| self.nodes[**node].rack == self.nodes[to].rack).count()
    }

    /// Whether `to` can take a replica of `from` without harm to the spread over racks.
    pub fn may_shift(&self, row: usize, from: usize, to: usize) -> bool {
        !self.rows[row].replicas.contains(&to)
            && self.neighbours(row, from, to) <= self.neighbours(row, from, from)
    }

    /// Moves a replica. It keeps its place in the list of replicas.
    pub fn shift(&mut self, index: usize, from: usize, to: usize) {
        let row = &mut self.rows[index];
        let place = row.place_of(from);
        row.replicas[place] = to;
        self.nodes[from].remove(index, row, place);
        self.nodes[to].add(index, row, place);
    }

    /// Makes a replica the leader.
    pub fn promote(&mut self, index: usize, node: usize) {
        let row = &mut self.rows[index];
        self.nodes[row.replicas[0]].load.leaders -= 1;
        self.nodes[node].load.leaders += 1;
        let place = row.place_of(node);
        row.replicas.swap(0, place);
    }

    /// Calls `step` with a heavier and a lighter open broker, the heaviest and lightest first, until
    /// it helps no pair that differs by more than `tolerance`. Returns whether it ever helped.
    pub fn level(
        &mut self,
        weight: fn(&Load) -> u64,
        tolerance: u64,
        step: &mut dyn FnMut(&mut Board<'a>, usize, usize) -> bool,
    ) -> bool {
        // A pair that failed is tried again only when all other pairs are done.
        let mut failed = vec![vec![false; self.nodes.len()]; self.nodes.len()];
        let mut has_helped = false;
        let mut is_worth_a_retry = false;
        loop {
            let weighed = self.open.iter().map(|node| (weight(&self.nodes[*node].load), *node));
            let mut ranked = Vec::from_iter(weighed);
            ranked.sort_unstable();
            let mut pairs = ranked.iter().rev().flat_map(|(heavy, from)| {
                let lighter = ranked.iter().take_while(|(light, _)| light + tolerance < *heavy);
                lighter.map(|(_, to)| (*from, *to))
            });
            let helps = pairs.any(|(from, to)| {
                failed[from][to] = failed[from][to] || !step(self, from, to);
                !failed[from][to]
            });
            if !helps && !is_worth_a_retry {
                return has_helped;
            }
            if !helps {
                failed.iter_mut().for_each(|pairs| pairs.fill(false));
            }
            has_helped = true;
            is_worth_a_retry = helps;
        }
    }

    /// The partitions that have a new replica or preferred leader, or that need an election, by name.
    pub fn moves(&self, needs_election: &dyn Fn(&BoardPartition<'_>) -> bool) -> Vec<Move> {
        let mut moves = Vec::from_iter(self.rows.iter().filter_map(|row| {
            let to = row.replicas.iter().map(|node| self.nodes[*node].id).collect();
            let planned = Move::of(row.name, row.found, to);
            let differs = planned.added().next().is_some() || planned.to[0] != planned.from[0];
            (differs || needs_election(row)).then_some(planned)
        }));
        moves.sort_unstable_by(|one, other| one.partition.cmp(&other.partition));
        moves
    }
}

impl BoardPartition<'_> {
    fn place_of(&self, node: usize) -> usize {
        self.replicas.iter().position(|replica| *replica == node).expect("the broker has a replica")
    }
}

impl Node {
    fn add(&mut self, index: usize, row: &BoardPartition<'_>, place: usize) {
        self.rows.insert(index);
        self.of_topic[row.topic] += 1;
        self.load.replicas += 1;
        self.load.leaders += u64::from(place == 0);
        self.load.bytes += row.found.bytes;
    }

    fn remove(&mut self, index: usize, row: &BoardPartition<'_>, place: usize) {
        self.rows.remove(&index);
        self.of_topic[row.topic] -= 1;
        self.load.replicas -= 1;
        self.load.leaders -= u64::from(place == 0);
        self.load.bytes -= row.found.bytes;
    }
}

/// Numbers the distinct items in their order.
fn indexes<T: Ord>(items: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    map_of(set_of(items).into_iter().zip(0..))
}
