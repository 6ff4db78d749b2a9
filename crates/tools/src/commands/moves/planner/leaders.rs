//! Evens the preferred leaders. That only reorders replicas, and copies nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::board::{Board, BoardPartition};

/// For each leader and each of its followers, the partitions that it could hand over.
struct Handovers(Vec<BTreeMap<usize, BTreeSet<usize>>>);

/// Changes the leaders of the partitions that `may_change` accepts. If two brokers share no such
/// partition, a leadership is passed along a chain of brokers.
pub fn even(board: &mut Board<'_>, may_change: &dyn Fn(&BoardPartition<'_>) -> bool) {
    let mut handovers = Handovers(vec![BTreeMap::new(); board.nodes.len()]);
    for row in (0..board.rows.len()).filter(|row| may_change(&board.rows[*row])) {
        handovers.offer(board, row);
    }
    // Direct handovers come first, because a chain changes several leaders for the same effect.
    board.level(|load| load.leaders, 1, &mut |board, from, to| handovers.pass(board, from, to));
    board.level(|load| load.leaders, 1, &mut |board, from, to| {
        let predecessors = handovers.reachable(from);
        let mut taker = to;
        while let Some(giver) = predecessors[taker] {
            handovers.pass(board, giver, taker);
            taker = giver;
        }
        taker == from
    });
}

impl Handovers {
    fn offer(&mut self, board: &Board<'_>, row: usize) {
        let replicas = &board.rows[row].replicas;
        for follower in replicas[1..].iter().filter(|node| board.open.contains(node)) {
            self.0[replicas[0]].entry(*follower).or_default().insert(row);
        }
    }

    /// Hands one partition over, if there is one.
    fn pass(&mut self, board: &mut Board<'_>, from: usize, to: usize) -> bool {
        let Some(&row) = self.0[from].get(&to).and_then(BTreeSet::first) else { return false };
        for follower in &board.rows[row].replicas {
            if let Some(rows) = self.0[from].get_mut(follower) {
                rows.remove(&row);
            }
        }
        board.promote(row, to);
        self.offer(board, row);
        true
    }

    /// For each broker, its predecessor on the shortest chain from `start`.
    fn reachable(&self, start: usize) -> Vec<Option<usize>> {
        let mut predecessors = vec![None; self.0.len()];
        let mut queue = VecDeque::from([start]);
        while let Some(giver) = queue.pop_front() {
            for (&taker, rows) in &self.0[giver] {
                if !rows.is_empty() && taker != start && predecessors[taker].is_none() {
                    predecessors[taker] = Some(giver);
                    queue.push_back(taker);
                }
            }
        }
        predecessors
    }
}
