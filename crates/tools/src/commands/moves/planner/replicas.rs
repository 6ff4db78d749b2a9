//! Moves of single replicas: off a leaving broker, into another rack, to a broker that has fewer.

use std::cmp::Reverse;

use millrace_client::TopicPartition;
use millrace_model::BrokerId;

use super::board::Board;

/// The most replicas that are compared for one move. Comparing all would take quadratic time.
const SAMPLE: usize = 32;

/// Empties the `leaving` brokers, the largest partition first. Fails with a partition that finds no
/// broker.
pub fn evacuate(board: &mut Board<'_>, leaving: &[BrokerId]) -> Result<(), TopicPartition> {
    let mut rows = Vec::from_iter(0..board.rows.len());
    rows.sort_by_key(|row| Reverse(board.rows[*row].found.bytes));
    for row in rows {
        let mut moved = board.rows[row].replicas.clone();
        moved.retain(|node| leaving.contains(&board.nodes[*node].id));
        for from in &mut moved {
            let to = best_target(board, row, *from).ok_or_else(|| board.rows[row].name.clone())?;
            board.shift(row, *from, to);
            *from = to;
        }
        // An earlier choice has avoided the racks of replicas that left afterwards.
        for from in moved {
            leave_crowded_rack(board, row, from);
        }
    }
    Ok(())
}

/// Moves replicas that share a rack into racks that have fewer of the partition.
pub fn spread_over_racks(board: &mut Board<'_>) {
    for row in 0..board.rows.len() {
        let mut nodes = board.rows[row].replicas.clone();
        nodes.retain(|node| board.open.contains(node));
        nodes.sort_by_key(|node| Reverse(board.nodes[*node].load.replicas));
        while let Some(moved) = nodes.iter().position(|from| leave_crowded_rack(board, row, *from))
        {
            nodes.remove(moved);
        }
    }
}

/// Evens the numbers of replicas as far as racks allow. Returns whether a replica moved.
pub fn even(board: &mut Board<'_>) -> bool {
    let mut cursor = 0;
    board.level(|load| load.replicas, 1, &mut |board, from, to| {
        let source = &board.nodes[from];
        let target = &board.nodes[to];
        // Replicas of this size even the bytes together with the numbers.
        let ideal = source.load.bytes.saturating_sub(target.load.bytes)
            / (source.load.replicas - target.load.replicas);
        let held = source.rows.range(cursor..).chain(source.rows.range(..cursor)).copied();
        let sample = held.filter(|row| board.may_shift(*row, from, to)).take(SAMPLE);
        let best = sample.inspect(|row| cursor = *row).min_by_key(|row| {
            let row = &board.rows[*row];
            let surplus = source.of_topic[row.topic] - target.of_topic[row.topic];
            // Best is a move that also evens its topic; the next best leaves it as even as it was.
            (Reverse(surplus.min(2)), row.found.bytes.abs_diff(ideal))
        });
        best.inspect(|row| board.shift(*row, from, to)).is_some()
    })
}

fn leave_crowded_rack(board: &mut Board<'_>, row: usize, from: usize) -> bool {
    let crowd = board.neighbours(row, from, from);
    let to = (crowd > 0).then(|| best_target(board, row, from)).flatten();
    let better = to.filter(|to| board.neighbours(row, from, *to) < crowd);
    better.inspect(|to| board.shift(row, from, *to)).is_some()
}

fn best_target(board: &Board<'_>, row: usize, from: usize) -> Option<usize> {
    let free = board.open.iter().copied().filter(|to| !board.rows[row].replicas.contains(to));
    free.min_by_key(|to| {
        let load = board.nodes[*to].load;
        (board.neighbours(row, from, *to), load.replicas, load.bytes)
    })
}
