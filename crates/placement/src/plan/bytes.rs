//! Fills the brokers' disks to an even share. A large replica is exchanged for a small one, so that the numbers of
//! replicas stay even.

use std::collections::BTreeSet;

use millrace_model::set_of;

use super::board::{Board, Node};

/// Two brokers are even if they differ by less than this share of the mean. Sizes change all the time.
const TOLERANCE_PERCENT: u64 = 10;

/// Two brokers that differ by less than this are even, however small the mean is.
const MIN_TOLERANCE_BYTES: u64 = 1 << 20;

/// An exchange is worth its copies if the two sizes differ by this share of the larger.
const MIN_GAIN_PERCENT: u64 = 10;

/// Compares brokers with unequal disks: a weight is the bytes that a broker of the mean capacity has at the same share.
#[derive(Clone, Copy)]
struct Scale {
    mean_capacity: u64,
    mean_bytes: u64,
    tolerance: u64,
}

impl Scale {
    fn weight(self, node: &Node<'_>) -> u64 {
        let scaled = u128::from(node.load.bytes) * u128::from(self.mean_capacity);
        (scaled / u128::from(node.capacity())) as u64
    }

    /// Twice the bytes that must go from `heavy` to `light` to make their shares equal.
    fn gap(heavy: &Node<'_>, light: &Node<'_>) -> u64 {
        let more = u128::from(heavy.load.bytes) * u128::from(light.capacity());
        let less = u128::from(light.load.bytes) * u128::from(heavy.capacity());
        (2 * more.saturating_sub(less)
            / (u128::from(heavy.capacity()) + u128::from(light.capacity()))) as u64
    }
}

/// Returns whether a replica moved.
pub(super) fn even(board: &mut Board<'_>) -> bool {
    let mean = |measure: fn(&Node<'_>) -> u64| {
        let sum: u128 =
            board.open.iter().map(|node| u128::from(measure(&board.nodes[*node]))).sum();
        (sum / board.open.len().max(1) as u128) as u64
    };
    let mean_bytes = mean(|node| node.load.bytes);
    let tolerance = (mean_bytes / 100 * TOLERANCE_PERCENT).max(MIN_TOLERANCE_BYTES);
    let scale = Scale { mean_capacity: mean(|node| node.capacity()), mean_bytes, tolerance };
    let targets = board.targets.clone();
    board.level(&targets, &|node| scale.weight(node), tolerance, &mut |board, heavy, light| {
        exchange(board, heavy, light, scale)
    })
}

/// Exchanges replicas of two brokers until they are even, or one has reached the mean: a third broker would have to
/// make up for more.
fn exchange(board: &mut Board<'_>, heavy: usize, light: usize, scale: Scale) -> bool {
    let weights = |board: &Board<'_>| [heavy, light].map(|node| scale.weight(&board.nodes[node]));
    let sides = weights(board).map(|weight| weight.cmp(&scale.mean_bytes));
    let leaving = movable(board, heavy, light);
    if leaving.is_empty() {
        return false;
    }
    let mut returns = Returns::of(board, heavy, light);
    let mut has_moved = false;
    for (size, row) in leaving.into_iter().rev() {
        let now @ [more, less] = weights(board);
        if more <= less + scale.tolerance || now.map(|one| one.cmp(&scale.mean_bytes)) != sides {
            break;
        }
        let gap = Scale::gap(&board.nodes[heavy], &board.nodes[light]);
        let replicas = board.nodes[heavy].load.replicas;
        // Even if the heavy broker becomes the lighter one, the gap is still halved.
        let least_return = size.saturating_sub(gap / 4 * 3);
        let may_go_alone = least_return == 0
            && replicas > board.nodes[light].load.replicas
            && spares_topic(board, row, heavy, light);
        let returned =
            (!may_go_alone).then(|| returns.smallest(board, row, least_return)).flatten();
        let gain = size.saturating_sub(returned.map_or(0, |(size, _)| size));
        // Beside one huge partition, no number of small exchanges would close the gap.
        let is_worth_it = gain >= size / 100 * MIN_GAIN_PERCENT && gain > gap / (2 * replicas);
        if !is_worth_it || !(may_go_alone || returned.is_some()) {
            continue;
        }
        if swap(board, row, returned.map(|(_, row)| row), heavy, light) {
            returned.inspect(|(size, row)| returns.remove(board, *size, *row));
            has_moved = true;
        }
    }
    has_moved
}

/// Moves `row` to the light broker and `returned` to the heavy one, if both have room.
fn swap(
    board: &mut Board<'_>,
    row: usize,
    returned: Option<usize>,
    heavy: usize,
    light: usize,
) -> bool {
    let Some(disk) = board.disk_for_balance(row, light) else { return false };
    if let Some(returned) = returned {
        let Some(disk) = board.disk_for_balance(returned, heavy) else { return false };
        board.shift(returned, light, heavy, disk);
    }
    board.shift(row, heavy, light, disk);
    true
}

/// The partitions that may go from one broker to the other, as size and row, the smallest first.
fn movable(board: &Board<'_>, from: usize, to: usize) -> Vec<(u64, usize)> {
    let rows = board.nodes[from].rows.iter().filter(|row| board.may_shift(**row, from, to));
    let mut sized = Vec::from_iter(rows.map(|row| (board.rows[*row].bytes, *row)));
    sized.sort_unstable();
    sized
}

/// Whether the row's topic is at least as even after the move as before.
fn spares_topic(board: &Board<'_>, row: usize, from: usize, to: usize) -> bool {
    board.of_topic(row, from) > board.of_topic(row, to)
}

/// The replicas that the light broker may give in return. An exchange must keep each topic even: either both replicas
/// belong to one topic, or each of the two moves spares its topic.
struct Returns {
    heavy: usize,
    light: usize,
    /// The size and row of each replica whose move spared its topic when the exchanges began.
    sparing: BTreeSet<(u64, usize)>,
    /// The topic, size and row of each replica whose topic has several partitions.
    by_topic: BTreeSet<(u32, u64, usize)>,
}

impl Returns {
    fn of(board: &Board<'_>, heavy: usize, light: usize) -> Returns {
        let all = movable(board, light, heavy);
        let sparing = all.iter().filter(|(_, row)| spares_topic(board, *row, light, heavy));
        let by_topic =
            all.iter().filter_map(|&(size, row)| Some((board.rows[row].topic?, size, row)));
        Returns { heavy, light, sparing: set_of(sparing.copied()), by_topic: set_of(by_topic) }
    }

    /// The size and row of the smallest return for `row` that has at least `least` bytes.
    fn smallest(&mut self, board: &Board<'_>, row: usize, least: u64) -> Option<(u64, usize)> {
        let of_topic = board.rows[row]
            .topic
            .and_then(|topic| self.by_topic.range((topic, least, 0)..(topic + 1, 0, 0)).next());
        let of_topic = of_topic.map(|&(_, size, other)| (size, other));
        while spares_topic(board, row, self.heavy, self.light)
            && let Some(&entry @ (_, other)) = self.sparing.range((least, 0)..).next()
        {
            if spares_topic(board, other, self.light, self.heavy) {
                return of_topic.into_iter().chain([entry]).min();
            }
            self.sparing.remove(&entry);
        }
        of_topic
    }

    fn remove(&mut self, board: &Board<'_>, size: u64, row: usize) {
        self.sparing.remove(&(size, row));
        board.rows[row].topic.inspect(|topic| _ = self.by_topic.remove(&(*topic, size, row)));
    }
}
