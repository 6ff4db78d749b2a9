//! The layout while it is being changed. Brokers (nodes), directories (disks), racks, topics and partitions (rows)
//! are indexes here.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{BrokerId, map_of, set_of};

use super::obstacle::Obstacle;
use crate::layout::{Broker, BrokerState, Directory, Layout, Load, Partition};

/// 2^64 divided by the golden ratio. Its multiples scatter neighbours evenly.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A move for balance stops this many percentage points below the limit, so that the target need not be relieved soon.
const BALANCE_POINTS: u8 = 5;

/// Directories of a broker whose use differs by fewer percentage points are chosen by their replica counts.
const SIMILAR_POINTS: u64 = 5;

/// How full a move may make a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ceiling {
    /// Somewhat below the limit.
    Balance,
    /// `millrace.balancer.disk.percent`.
    Limit,
    /// All but the reserve and its margin.
    Reserve,
}

/// The planned places of all replicas.
pub(super) struct Board<'a> {
    /// The partitions, scattered so that any stretch is a fair sample of the topics.
    pub rows: Vec<Row<'a>>,
    /// The rows of each topic that has more than one.
    pub topics: Vec<Vec<usize>>,
    /// All brokers, sorted by id.
    pub nodes: Vec<Node<'a>>,
    /// The nodes that take part in the balance.
    pub open: Vec<usize>,
    /// The open nodes that take new replicas.
    pub targets: Vec<usize>,
    pub limit_percent: u8,
    /// The disk of each row and node that is not the one in the layout.
    pub new_disks: BTreeMap<(usize, usize), usize>,
    /// What keeps partitions from reaching the goal.
    pub obstacles: Vec<Obstacle>,
}

/// A partition.
pub(super) struct Row<'a> {
    pub found: &'a Partition,
    /// The size from `found`. The rows are scattered, so each look at `found` would miss the processor's cache.
    pub bytes: u64,
    /// `None` if the partition is the only one of its topic.
    pub topic: Option<u32>,
    /// The planned nodes, the leader first.
    pub replicas: Vec<usize>,
    /// Whether the partition may move for the sake of balance or space.
    pub is_movable: bool,
}

/// A broker.
pub(super) struct Node<'a> {
    pub found: &'a Broker,
    /// The planned load. It counts preferred leaders.
    pub load: Load,
    /// The rows that are planned on the broker.
    pub rows: BTreeSet<usize>,
    pub disks: Vec<Disk<'a>>,
    /// A move for balance was left out because this broker had no room.
    pub lacked_room: Cell<bool>,
    pub rack: usize,
    /// For each topic, how many of its partitions are planned on the broker.
    of_topic: Vec<u32>,
}

/// A log directory.
pub(super) struct Disk<'a> {
    pub found: &'a Directory,
    /// The bytes in use at the end of the plan.
    pub used: u64,
    /// The bytes in use that belong to no replica. It is negative if a replica is smaller than its partition.
    foreign: i128,
    replica_bytes: u64,
    replicas: usize,
}

impl<'a> Board<'a> {
    /// The board before any move.
    pub fn of(layout: &'a Layout) -> Board<'a> {
        let by_topic = || layout.partitions.chunk_by(|one, next| one.id.topic == next.id.topic);
        let topic_count = by_topic().filter(|all| all.len() > 1).count();
        let racks = map_of(set_of(layout.brokers.iter().map(|one| &one.rack)).into_iter().zip(0..));
        let node = |found: &'a Broker| Node::new(found, racks[&found.rack], topic_count);
        let is_up = |node: &usize| layout.brokers[*node].state == BrokerState::Up;
        let open = Vec::from_iter((0..layout.brokers.len()).filter(is_up));
        let mut board = Board {
            rows: Vec::with_capacity(layout.partitions.len()),
            topics: vec![Vec::new(); topic_count],
            nodes: layout.brokers.iter().map(node).collect(),
            targets: open.clone(),
            open,
            limit_percent: layout.limit_percent,
            new_disks: BTreeMap::new(),
            obstacles: Vec::new(),
        };
        let mut numbers = 0_u32..;
        let with_topics = by_topic().flat_map(|all| {
            let topic = (all.len() > 1).then(|| numbers.next()).flatten();
            all.iter().map(move |found| (found, topic))
        });
        let order = (0_u64..).map(|number| number.wrapping_mul(SCATTER));
        let mut scattered = Vec::from_iter(order.zip(with_topics));
        scattered.sort_unstable_by_key(|(rank, _)| *rank);
        for (_, (found, topic)) in scattered {
            board.push_row(found, topic);
        }
        for disk in board.nodes.iter_mut().flat_map(|node| &mut node.disks) {
            disk.used = disk.found.space.used();
            disk.foreign = i128::from(disk.used) - i128::from(disk.replica_bytes);
        }
        board
    }

    fn push_row(&mut self, found: &'a Partition, topic: Option<u32>) {
        let row = self.rows.len();
        let node = |id| self.node_of(id).expect("a layout has the brokers of all replicas");
        let replicas = Vec::from_iter(found.replicas.iter().map(|replica| node(replica.broker)));
        let is_whole = found.leader.is_some() && found.replicas.iter().all(|one| !one.is_offline);
        let is_movable = is_whole && !found.is_pinned;
        self.rows.push(Row { found, bytes: found.bytes, topic, replicas, is_movable });
        if let Some(topic) = topic {
            self.topics[topic as usize].push(row);
        }
        (0..found.replicas.len()).for_each(|place| self.count(row, place, true));
    }

    /// The node of a broker.
    pub fn node_of(&self, id: BrokerId) -> Option<usize> {
        self.nodes.binary_search_by_key(&id, |node| node.found.id).ok()
    }

    /// The disk on which the layout has the row's replica on this node.
    pub fn first_disk(&self, row: usize, node: usize) -> Option<usize> {
        let Node { found, disks, .. } = &self.nodes[node];
        let replica = self.rows[row].found.replicas.iter().find(|one| one.broker == found.id)?;
        disks.iter().position(|disk| disk.found.id == replica.directory)
    }

    /// The planned disk of the row's replica on this node.
    pub fn disk_of(&self, row: usize, node: usize) -> Option<usize> {
        self.new_disks.get(&(row, node)).copied().or_else(|| self.first_disk(row, node))
    }

    /// How many partitions of the row's topic are planned on a node.
    pub fn of_topic(&self, row: usize, node: usize) -> u32 {
        match self.rows[row].topic {
            Some(topic) => self.nodes[node].of_topic[topic as usize],
            None => self.rows[row].replicas.contains(&node).into(),
        }
    }

    /// How many replicas of a row, beside the one on `from`, are in the rack of `to`.
    pub fn neighbours(&self, row: usize, from: Option<usize>, to: usize) -> usize {
        let others = self.rows[row].replicas.iter().filter(|node| Some(**node) != from);
        others.filter(|node| self.nodes[**node].rack == self.nodes[to].rack).count()
    }

    /// Whether `to` may take the row's replica of `from` without harm to the spread over racks.
    pub fn may_shift(&self, row: usize, from: usize, to: usize) -> bool {
        self.rows[row].is_movable
            && !self.rows[row].replicas.contains(&to)
            && self.neighbours(row, Some(from), to) <= self.neighbours(row, Some(from), from)
    }

    /// The most bytes that may be in use on a disk.
    pub fn bytes_under(&self, disk: &Disk<'_>, ceiling: Ceiling) -> u64 {
        let space = disk.found.space;
        space.ceiling().min(space.share(match ceiling {
            Ceiling::Balance => self.limit_percent.saturating_sub(BALANCE_POINTS),
            Ceiling::Limit => self.limit_percent,
            Ceiling::Reserve => 100,
        }))
    }

    /// The best disk of a node for a replica of the row, if one has room.
    pub fn disk_for(&self, row: usize, node: usize, ceiling: Ceiling) -> Option<usize> {
        let bytes = self.rows[row].bytes;
        let first = self.first_disk(row, node);
        let disks = self.nodes[node].disks.iter().enumerate();
        let fitting = disks.filter(|(_, disk)| self.fits(bytes, disk, ceiling));
        // A replica that returns to its first disk needs no copy.
        let best = fitting.min_by_key(|(place, disk)| {
            (Some(*place) != first, disk.percent_with(bytes) / SIMILAR_POINTS, disk.replicas)
        });
        best.map(|(place, _)| place)
    }

    /// Like [`Board::disk_for`], for a move that only serves the balance.
    pub fn disk_for_balance(&self, row: usize, node: usize) -> Option<usize> {
        let has_room = self.has_room_for_balance(row, node);
        has_room.then(|| self.disk_for(row, node, Ceiling::Balance)).flatten()
    }

    /// Whether [`Board::disk_for_balance`] finds a disk. This is much quicker than choosing the disk.
    pub fn has_room_for_balance(&self, row: usize, node: usize) -> bool {
        let Node { disks, lacked_room, .. } = &self.nodes[node];
        let has_room =
            disks.iter().any(|disk| self.fits(self.rows[row].bytes, disk, Ceiling::Balance));
        lacked_room.update(|before| before || !has_room);
        has_room
    }

    fn fits(&self, bytes: u64, disk: &Disk<'_>, ceiling: Ceiling) -> bool {
        !disk.found.is_closed && disk.used.saturating_add(bytes) <= self.bytes_under(disk, ceiling)
    }

    /// What keeps a row from moving at all, if the replicas on `leaving` go.
    pub fn obstacle_to_move(&self, row: usize, leaving: &[usize]) -> Option<Obstacle> {
        let found = self.rows[row].found;
        if found.leader.is_none() {
            return Some(Obstacle::NoLeader(found.id));
        }
        let stays =
            |node: usize| self.rows[row].replicas.contains(&node) && !leaving.contains(&node);
        let mut offline = found.replicas.iter().filter(|replica| replica.is_offline);
        let needed = offline.find(|replica| self.node_of(replica.broker).is_some_and(stays))?;
        Some(Obstacle::Offline(found.id, needed.broker))
    }

    /// Why no broker takes a new replica of a row that is to have `factor` replicas.
    pub fn obstacle_to_new_replica(&self, row: usize, factor: Option<usize>) -> Obstacle {
        let replicas = &self.rows[row].replicas;
        let free = Vec::from_iter(self.targets.iter().copied().filter(|n| !replicas.contains(n)));
        if free.is_empty() {
            let factor = factor.unwrap_or(replicas.len());
            return Obstacle::TooFewBrokers(self.rows[row].found.id, factor);
        }
        self.lack_of_space(row, &free)
    }

    /// The obstacle if none of `nodes` has room for a replica of the row.
    pub fn lack_of_space(&self, row: usize, nodes: &[usize]) -> Obstacle {
        let disks = nodes.iter().flat_map(|node| &self.nodes[*node].disks);
        let room =
            |disk: &Disk<'_>| self.bytes_under(disk, Ceiling::Reserve).saturating_sub(disk.used);
        let room = disks.filter(|disk| !disk.found.is_closed).map(room).max().unwrap_or(0);
        let found = self.rows[row].found;
        Obstacle::NoSpace { id: found.id, bytes: found.bytes, room }
    }

    /// Moves a replica to a disk of another node, or of the same one. It keeps its place in the list of replicas.
    pub fn shift(&mut self, row: usize, from: usize, to: usize, disk: usize) {
        let place = self.rows[row].place_of(from);
        self.count(row, place, false);
        self.new_disks.remove(&(row, from));
        self.rows[row].replicas[place] = to;
        self.settle(row, place, disk);
    }

    /// Adds a replica at the end of the list.
    pub fn add(&mut self, row: usize, node: usize, disk: usize) {
        self.rows[row].replicas.push(node);
        self.settle(row, self.rows[row].replicas.len() - 1, disk);
    }

    /// Removes a replica of a row that has others.
    pub fn remove(&mut self, row: usize, node: usize) {
        if self.rows[row].replicas[0] == node {
            self.promote(row, self.rows[row].replicas[1]);
        }
        let place = self.rows[row].place_of(node);
        self.count(row, place, false);
        self.new_disks.remove(&(row, node));
        self.rows[row].replicas.remove(place);
    }

    /// Makes a replica the preferred leader.
    pub fn promote(&mut self, row: usize, node: usize) {
        let row = &mut self.rows[row];
        self.nodes[row.replicas[0]].load.leaders -= 1;
        self.nodes[node].load.leaders += 1;
        let place = row.place_of(node);
        row.replicas.swap(0, place);
    }

    fn settle(&mut self, row: usize, place: usize, disk: usize) {
        let node = self.rows[row].replicas[place];
        if self.first_disk(row, node) != Some(disk) {
            self.new_disks.insert((row, node), disk);
        }
        self.count(row, place, true);
    }

    /// Adds the replica at a place of the row's list to the sums of its node and disk, or takes it out.
    fn count(&mut self, index: usize, place: usize, is_added: bool) {
        let row = &self.rows[index];
        let disk = self.disk_of(index, row.replicas[place]);
        let node = &mut self.nodes[row.replicas[place]];
        let change = |sum: u64, by: u64| if is_added { sum + by } else { sum - by };
        if is_added {
            node.rows.insert(index);
        } else {
            node.rows.remove(&index);
        }
        if let Some(topic) = row.topic {
            let count = &mut node.of_topic[topic as usize];
            *count = change((*count).into(), 1) as u32;
        }
        node.load.replicas = change(node.load.replicas, 1);
        node.load.leaders = change(node.load.leaders, (place == 0).into());
        node.load.bytes = change(node.load.bytes, row.bytes);
        if let Some(disk) = disk.map(|disk| &mut node.disks[disk]) {
            disk.replicas = change(disk.replicas as u64, 1) as usize;
            disk.replica_bytes = change(disk.replica_bytes, row.bytes);
            disk.used =
                (i128::from(disk.replica_bytes) + disk.foreign).clamp(0, u64::MAX.into()) as u64;
        }
    }

    /// Calls `step` with a heavier open node and a lighter target, the heaviest and lightest first, until it helps no
    /// pair that differs by more than `tolerance`. Returns whether it ever helped.
    pub fn level(
        &mut self,
        targets: &[usize],
        weight: &dyn Fn(&Node<'_>) -> u64,
        tolerance: u64,
        step: &mut dyn FnMut(&mut Board<'a>, usize, usize) -> bool,
    ) -> bool {
        // A pair that failed is tried again only when all other pairs are done.
        let mut failed = vec![vec![false; self.nodes.len()]; self.nodes.len()];
        let mut has_helped = false;
        let mut is_worth_a_retry = false;
        loop {
            let weighed = self.open.iter().map(|node| (weight(&self.nodes[*node]), *node));
            let mut ranked = Vec::from_iter(weighed);
            ranked.sort_unstable();
            let mut pairs = ranked.iter().rev().flat_map(|(heavy, from)| {
                let lighter = ranked.iter().take_while(|(light, _)| light + tolerance < *heavy);
                lighter.map(|(_, to)| (*from, *to))
            });
            let helps = pairs.any(|(from, to)| {
                failed[from][to] =
                    failed[from][to] || !targets.contains(&to) || !step(self, from, to);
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
}

impl Row<'_> {
    fn place_of(&self, node: usize) -> usize {
        self.replicas.iter().position(|replica| *replica == node).expect("the broker has a replica")
    }
}

impl<'a> Node<'a> {
    fn new(found: &'a Broker, rack: usize, topic_count: usize) -> Node<'a> {
        let disk = |found| Disk { found, used: 0, foreign: 0, replica_bytes: 0, replicas: 0 };
        Node {
            found,
            load: Load::default(),
            rows: BTreeSet::new(),
            disks: found.directories.iter().map(disk).collect(),
            lacked_room: Cell::new(false),
            rack,
            of_topic: vec![0; topic_count],
        }
    }

    /// The size of all its file systems; at least 1.
    pub fn capacity(&self) -> u64 {
        self.disks.iter().map(|disk| disk.found.space.total).fold(0, u64::saturating_add).max(1)
    }
}

impl Disk<'_> {
    /// The percentage of the disk that is in use with `bytes` more.
    pub fn percent_with(&self, bytes: u64) -> u64 {
        (u128::from(self.used.saturating_add(bytes)) * 100
            / u128::from(self.found.space.total.max(1))) as u64
    }
}
