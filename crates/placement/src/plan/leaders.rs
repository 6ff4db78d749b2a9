//! Evens the preferred leaders of each topic, and then of all topics. That only reorders replicas, and copies nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::board::{Board, Row};

/// For each topic and node, the number of partitions that the node leads.
type TopicLeaders = BTreeMap<(u32, usize), u32>;

/// For each leader and each of its followers, the rows that it could hand over.
struct Handovers(Vec<BTreeMap<usize, BTreeSet<usize>>>);

/// Changes the leaders of the rows that `may_change` accepts. If two brokers share no such row, a leadership is passed
/// along a chain of brokers.
pub(super) fn even(board: &mut Board<'_>, may_change: &dyn Fn(usize) -> bool) {
    let leaders = possible_leaders(board);
    let is_free = free_rows(board, may_change);
    while even_topics(board, may_change) | even_totals(board, &leaders, &is_free) {}
}

/// Like [`even`], without regard to the totals. Returns whether a leader changed.
pub(super) fn even_topics(board: &mut Board<'_>, may_change: &dyn Fn(usize) -> bool) -> bool {
    let leaders = possible_leaders(board);
    let is_free = free_rows(board, may_change);
    let mut has_changed = false;
    for topic in 0..board.topics.len() {
        has_changed |= even_topic(board, topic, &leaders, &is_free);
    }
    has_changed
}

/// The open nodes. One whose disks are all full is left out, because it would hand its leaderships over again.
fn possible_leaders(board: &Board<'_>) -> Vec<usize> {
    let has_space = |node: &usize| {
        let disks = &board.nodes[*node].disks;
        disks
            .iter()
            .any(|disk| disk.used.saturating_add(disk.found.space.reserve) < disk.found.space.total)
    };
    board.open.iter().copied().filter(has_space).collect()
}

/// For each row, whether its leader may change.
fn free_rows(board: &Board<'_>, may_change: &dyn Fn(usize) -> bool) -> Vec<bool> {
    let is_free = |(index, row): (usize, &Row<'_>)| {
        may_change(index) && !row.found.is_pinned && row.found.leader.is_some()
    };
    board.rows.iter().enumerate().map(is_free).collect()
}

fn even_topic(board: &mut Board<'_>, topic: usize, leaders: &[usize], is_free: &[bool]) -> bool {
    let mut counts = vec![0_u64; board.nodes.len()];
    board.topics[topic].iter().for_each(|row| counts[board.rows[*row].replicas[0]] += 1);
    let of_leaders = || leaders.iter().map(|node| counts[*node]);
    if of_leaders().max().unwrap_or(0) <= of_leaders().min().unwrap_or(0) + 1 {
        return false;
    }
    let rows = board.topics[topic].iter().copied().filter(|row| is_free[*row]);
    let mut handovers = Handovers::of(board, rows, leaders);
    let mut has_changed = false;
    while let Some(chain) =
        handovers.best_chain(board, leaders, &|node| counts[node], &|_, _, _| true)
    {
        counts[chain[0].giver] -= 1;
        counts[chain[chain.len() - 1].taker] += 1;
        chain.iter().for_each(|link| handovers.pass(board, *link, leaders));
        has_changed = true;
    }
    has_changed
}

fn even_totals(board: &mut Board<'_>, leaders: &[usize], is_free: &[bool]) -> bool {
    let mut counts = TopicLeaders::new();
    for row in &board.rows {
        row.topic.inspect(|topic| *counts.entry((*topic, row.replicas[0])).or_default() += 1);
    }
    let mut handovers =
        Handovers::of(board, (0..is_free.len()).filter(|row| is_free[*row]), leaders);
    let mut has_changed = false;
    loop {
        let count = |topic, node| counts.get(&(topic, node)).copied().unwrap_or(0);
        let spares_topic = |row: usize, giver, taker| {
            board.rows[row].topic.is_none_or(|topic| count(topic, giver) > count(topic, taker))
        };
        let weight = |node: usize| board.nodes[node].load.leaders;
        let Some(chain) = handovers.best_chain(board, leaders, &weight, &spares_topic) else {
            return has_changed;
        };
        for link in chain {
            if let Some(topic) = board.rows[link.row].topic {
                *counts.entry((topic, link.giver)).or_default() -= 1;
                *counts.entry((topic, link.taker)).or_default() += 1;
            }
            handovers.pass(board, link, leaders);
        }
        has_changed = true;
    }
}

/// One handover of a chain.
#[derive(Clone, Copy)]
struct Link {
    row: usize,
    giver: usize,
    taker: usize,
}

impl Handovers {
    fn of(board: &Board<'_>, rows: impl Iterator<Item = usize>, leaders: &[usize]) -> Handovers {
        let mut handovers = Handovers(vec![BTreeMap::new(); board.nodes.len()]);
        rows.for_each(|row| handovers.offer(board, row, leaders));
        handovers
    }

    fn offer(&mut self, board: &Board<'_>, row: usize, leaders: &[usize]) {
        let replicas = &board.rows[row].replicas;
        for follower in replicas[1..].iter().filter(|node| leaders.contains(node)) {
            self.0[replicas[0]].entry(*follower).or_default().insert(row);
        }
    }

    fn pass(&mut self, board: &mut Board<'_>, link: Link, leaders: &[usize]) {
        for follower in &board.rows[link.row].replicas {
            if let Some(rows) = self.0[link.giver].get_mut(follower) {
                rows.remove(&link.row);
            }
        }
        board.promote(link.row, link.taker);
        self.offer(board, link.row, leaders);
    }

    /// A short chain from the heaviest possible node to a node that weighs at least two less. Rows that `is_allowed`
    /// refuses are forgotten, so that they are not searched again. The caller begins anew after any change.
    fn best_chain(
        &mut self,
        board: &Board<'_>,
        leaders: &[usize],
        weight: &dyn Fn(usize) -> u64,
        is_allowed: &dyn Fn(usize, usize, usize) -> bool,
    ) -> Option<Vec<Link>> {
        let least = leaders.iter().map(|node| weight(*node)).min()?;
        let mut givers = Vec::from_iter(leaders.iter().filter(|node| weight(**node) > least + 1));
        // The total count breaks ties, so that the totals need fewer handovers afterwards.
        let rank = |node: usize| (weight(node), board.nodes[node].load.leaders);
        givers.sort_by_key(|node| Reverse(rank(**node)));
        givers.into_iter().find_map(|&start| {
            let (links, end) = self.search(start, least, &rank, is_allowed);
            let end = end.filter(|end| weight(*end) + 1 < weight(start))?;
            let chain = std::iter::successors(links[end], |link| links[link.giver]);
            let mut chain = Vec::from_iter(chain);
            chain.reverse();
            Some(chain)
        })
    }

    /// Searches outwards from `start` until it finds a node of the `least` weight. Returns the link by which each node
    /// was reached, and the lightest of those nodes.
    fn search(
        &mut self,
        start: usize,
        least: u64,
        rank: &dyn Fn(usize) -> (u64, u64),
        is_allowed: &dyn Fn(usize, usize, usize) -> bool,
    ) -> (Vec<Option<Link>>, Option<usize>) {
        let mut links: Vec<Option<Link>> = vec![None; self.0.len()];
        let mut lightest: Option<usize> = None;
        let mut queue = VecDeque::from([start]);
        while lightest.is_none_or(|node| rank(node).0 > least)
            && let Some(giver) = queue.pop_front()
        {
            for (&taker, rows) in &mut self.0[giver] {
                if taker == start || links[taker].is_some() {
                    continue;
                }
                while rows.first().is_some_and(|row| !is_allowed(*row, giver, taker)) {
                    rows.pop_first();
                }
                let Some(&row) = rows.first() else { continue };
                links[taker] = Some(Link { row, giver, taker });
                queue.push_back(taker);
                lightest = lightest.into_iter().chain([taker]).min_by_key(|node| rank(*node));
            }
        }
        (links, lightest)
    }
}
