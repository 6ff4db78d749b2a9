//! Moves replicas out of the directories that are above the limit.

use std::collections::BTreeSet;

use super::board::{Board, Ceiling};

/// A directory is relieved to this many percentage points below the limit, so that it stays below for a while.
const RELIEF_POINTS: u8 = 10;

/// A replica below this fraction of the excess is not worth a move: thousands of those would not help.
const SMALLEST_DIVISOR: u64 = 10_000;

/// Returns whether a replica moved.
pub(super) fn relieve(board: &mut Board<'_>) -> bool {
    let mut has_moved = false;
    for node in 0..board.nodes.len() {
        for disk in 0..board.nodes[node].disks.len() {
            let state = &board.nodes[node].disks[disk];
            if state.used > state.found.space.share(board.limit_percent) {
                has_moved |= relieve_disk(board, node, disk);
            }
        }
    }
    has_moved
}

fn relieve_disk(board: &mut Board<'_>, node: usize, disk: usize) -> bool {
    let space = board.nodes[node].disks[disk].found.space;
    let wanted = space.share(board.limit_percent.saturating_sub(RELIEF_POINTS));
    let excess = |board: &Board<'_>| board.nodes[node].disks[disk].used.saturating_sub(wanted);
    let held = board.nodes[node].rows.iter().filter(|row| board.disk_of(**row, node) == Some(disk));
    let sized = held.map(|row| (board.rows[*row].bytes, *row));
    let smallest = excess(board) / SMALLEST_DIVISOR;
    let mut untried = BTreeSet::from_iter(sized.filter(|(bytes, _)| *bytes > smallest));
    let mut has_moved = false;
    while let left @ 1.. = excess(board) {
        // The smallest replica that is enough copies least. Without one, the largest needs the fewest moves.
        let next = untried.range((left, 0)..).next().or_else(|| untried.last());
        let Some(&entry @ (_, row)) = next else { break };
        untried.remove(&entry);
        if let Some((to, target)) = best_place(board, row, node, disk) {
            board.shift(row, node, to, target);
            has_moved = true;
        }
    }
    has_moved
}

/// Another directory of the same broker is best, because nothing crosses the network and the balance stays. A
/// target may get close to the limit only while the source is above it.
fn best_place(board: &Board<'_>, row: usize, from: usize, disk: usize) -> Option<(usize, usize)> {
    let source = &board.nodes[from].disks[disk];
    let is_above = source.used > source.found.space.share(board.limit_percent);
    let highest = if is_above { Ceiling::Limit } else { Ceiling::Balance };
    let found = board.rows[row].found;
    let own = (!found.is_pinned && found.leader.is_some()).then_some(from);
    let others = board.targets.iter().copied().filter(|to| board.may_shift(row, from, *to));
    let ranked = own.into_iter().chain(others).filter_map(|to| {
        let ceilings = [Ceiling::Balance, highest].into_iter();
        let (ceiling, target) = ceilings
            .filter_map(|ceiling| Some((ceiling, board.disk_for(row, to, ceiling)?)))
            .find(|(_, target)| (to, *target) != (from, disk))?;
        let fullness = board.nodes[to].disks[target].percent_with(found.bytes);
        Some((ceiling, to != from, fullness, board.of_topic(row, to), to, target))
    });
    ranked.min().map(|(.., to, target)| (to, target))
}
