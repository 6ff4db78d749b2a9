//! Evens the bytes of brokers: a large replica is exchanged for a small one, so their numbers stay.

use std::collections::BTreeSet;

use millrace_model::set_of;

use super::board::Board;

/// Two brokers are even if they differ by less than this share of the mean. Sizes change all the time.
const TOLERANCE_PERCENT: u64 = 10;

/// Two brokers that differ by less than this are even, however small the mean is.
const MIN_TOLERANCE_BYTES: u64 = 1 << 20;

/// An exchange is worth its copies if the two sizes differ by this share of the larger.
const MIN_GAIN_PERCENT: u64 = 10;

/// Evens the bytes of the open brokers. Returns whether a replica moved.
pub fn even(board: &mut Board<'_>) -> bool {
    let total: u64 = board.open.iter().map(|node| board.nodes[*node].load.bytes).sum();
    let mean = total / board.open.len().max(1) as u64;
    let tolerance = (mean / 100 * TOLERANCE_PERCENT).max(MIN_TOLERANCE_BYTES);
    board.level(|load| load.bytes, tolerance, &mut |board, heavy, light| {
        exchange(board, heavy, light, mean, tolerance)
    })
}

/// Exchanges replicas of two brokers until they are even, or one has reached the mean: a third broker
/// would have to make up for more.
fn exchange(board: &mut Board<'_>, heavy: usize, light: usize, mean: u64, tolerance: u64) -> bool {
    let loads = |board: &Board<'_>| [heavy, light].map(|node| board.nodes[node].load);
    let sides = loads(board).map(|load| load.bytes.cmp(&mean));
    let mut returns = movable(board, light, heavy);
    let mut has_moved = false;
    for (size, row) in movable(board, heavy, light).into_iter().rev() {
        let [more, less] = loads(board);
        let gap = more.bytes.saturating_sub(less.bytes);
        if gap <= tolerance || [more, less].map(|load| load.bytes.cmp(&mean)) != sides {
            break;
        }
        // Even if the heavy broker becomes the lighter one, the gap is still halved.
        let least_return = size.saturating_sub(gap / 4 * 3);
        let needs_return = least_return > 0 || more.replicas <= less.replicas;
        let returned = returns.range((least_return, 0)..).next().copied().filter(|_| needs_return);
        let gain = size.saturating_sub(returned.map_or(0, |(size, _)| size));
        // Beside one huge partition, no number of small exchanges would close the gap.
        let is_worth_it = gain >= size / 100 * MIN_GAIN_PERCENT && gain > gap / (2 * more.replicas);
        if !is_worth_it || (needs_return && returned.is_none()) {
            continue;
        }
        board.shift(row, heavy, light);
        if let Some(returned @ (_, row)) = returned {
            returns.remove(&returned);
            board.shift(row, light, heavy);
        }
        has_moved = true;
    }
    has_moved
}

/// The partitions that may go from one broker to the other, as size and row, the smallest first.
fn movable(board: &Board<'_>, from: usize, to: usize) -> BTreeSet<(u64, usize)> {
    let rows = board.nodes[from].rows.iter().filter(|row| board.may_shift(**row, from, to));
    set_of(rows.map(|row| (board.rows[*row].found.bytes, *row)))
}
