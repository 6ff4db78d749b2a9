//! Spreads the replicas of each topic evenly over the open brokers.

use std::cmp::Reverse;

use super::board::Board;

/// Returns whether a replica moved.
pub(super) fn even(board: &mut Board<'_>) -> bool {
    let mut has_moved = false;
    for topic in 0..board.topics.len() {
        let rows = std::mem::take(&mut board.topics[topic]);
        has_moved |= even_rows(board, &rows);
        board.topics[topic] = rows;
    }
    has_moved
}

/// Moves replicas of `rows`, which belong to one topic, until no move evens that topic further.
pub(super) fn even_rows(board: &mut Board<'_>, rows: &[usize]) -> bool {
    let total: u32 = board.open.iter().map(|node| board.of_topic(rows[0], *node)).sum();
    let brokers = board.open.len().max(1) as u32;
    let floor = total / brokers;
    let ceiling = total.div_ceil(brokers);
    // Moves from above the mean to below it come first, because no further move has to make up for them.
    let stages: [&dyn Fn(u32, u32) -> bool; 3] = [
        &|from, to| from > ceiling && to < floor,
        &|from, to| from > floor && to < ceiling,
        &|_, _| true,
    ];
    let mut has_moved = false;
    for is_wanted in stages {
        while pass(board, rows, is_wanted) {
            has_moved = true;
        }
    }
    has_moved
}

/// Moves at most one replica of each row. `is_wanted` gets the topic's counts on the source and on the target.
fn pass(board: &mut Board<'_>, rows: &[usize], is_wanted: &dyn Fn(u32, u32) -> bool) -> bool {
    let mut has_moved = false;
    let mut targets = board.targets.clone();
    let rank = |board: &Board<'_>, node: usize| {
        (board.of_topic(rows[0], node), board.nodes[node].load.replicas, node)
    };
    targets.sort_unstable_by_key(|node| rank(board, *node));
    for &row in rows {
        let Some(least) = targets.first().map(|node| board.of_topic(row, *node)) else { break };
        let has_surplus = |node: &usize| board.of_topic(row, *node) > least + 1;
        let sources = board.rows[row].replicas.iter().copied().filter(has_surplus);
        let mut sources = Vec::from_iter(sources.filter(|node| board.open.contains(node)));
        sources.sort_unstable_by_key(|node| Reverse(rank(board, *node)));
        let best = sources.into_iter().find_map(|from| {
            let count = board.of_topic(row, from);
            let lighter = targets.iter().take_while(|to| {
                let other = board.of_topic(row, **to);
                other + 1 < count && is_wanted(count, other)
            });
            let mut allowed = lighter.filter(|to| board.may_shift(row, from, **to));
            allowed.find_map(|to| Some((from, *to, board.disk_for_balance(row, *to)?)))
        });
        if let Some((from, to, disk)) = best {
            board.shift(row, from, to, disk);
            targets.sort_by_key(|node| rank(board, *node));
            has_moved = true;
        }
    }
    has_moved
}
