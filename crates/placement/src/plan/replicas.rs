//! Moves of single replicas: off a leaving broker, into another rack, and to a broker that has fewer.

use std::cmp::Reverse;

use millrace_model::BrokerId;

use super::board::{Board, Ceiling};

/// The most replicas that are compared for one move. Comparing all would take quadratic time.
const SAMPLE: usize = 32;

/// Empties the `leaving` brokers, the largest partition first. A partition that cannot move becomes an obstacle.
pub(super) fn evacuate(board: &mut Board<'_>, leaving: &[BrokerId]) {
    let leaving = Vec::from_iter(leaving.iter().filter_map(|id| board.node_of(*id)));
    let is_held = |row: &usize| board.rows[*row].replicas.iter().any(|n| leaving.contains(n));
    let mut rows = Vec::from_iter((0..board.rows.len()).filter(is_held));
    rows.sort_by_key(|row| Reverse(board.rows[*row].bytes));
    for row in rows {
        let mut moved = board.rows[row].replicas.clone();
        moved.retain(|node| leaving.contains(node));
        if let Some(obstacle) = board.obstacle_to_move(row, &moved) {
            board.obstacles.push(obstacle);
            continue;
        }
        let mut arrived = Vec::new();
        for from in moved {
            let Some((to, disk)) = best_target(board, row, Some(from), Ceiling::Reserve) else {
                board.obstacles.push(board.obstacle_to_new_replica(row, None));
                continue;
            };
            board.shift(row, from, to, disk);
            arrived.push(to);
        }
        // An earlier choice has avoided the racks of replicas that left afterwards.
        for from in arrived {
            leave_crowded_rack(board, row, from, Ceiling::Reserve);
        }
    }
}

/// Moves replicas that share a rack into racks that have fewer of the partition. Returns whether a replica moved.
pub(super) fn spread_over_racks(board: &mut Board<'_>) -> bool {
    let mut has_moved = false;
    for row in 0..board.rows.len() {
        let is_crowded = |node: &usize| board.neighbours(row, Some(*node), *node) > 0;
        let nodes = board.rows[row].replicas.iter().copied().filter(is_crowded);
        let mut nodes = Vec::from_iter(nodes.filter(|node| board.open.contains(node)));
        nodes.sort_by_key(|node| Reverse(board.nodes[*node].load.replicas));
        while board.rows[row].is_movable
            && let Some(moved) =
                nodes.iter().position(|from| leave_crowded_rack(board, row, *from, Ceiling::Limit))
        {
            nodes.remove(moved);
            has_moved = true;
        }
    }
    has_moved
}

/// Evens the numbers of replicas, without harm to the racks or to a topic. Returns whether a replica moved.
pub(super) fn even(board: &mut Board<'_>) -> bool {
    let mut cursor = 0;
    let targets = board.targets.clone();
    board.level(&targets, &|node| node.load.replicas, 1, &mut |board, from, to| {
        let source = &board.nodes[from];
        let target = &board.nodes[to];
        // Replicas of this size even the bytes together with the numbers.
        let ideal = source.load.bytes.saturating_sub(target.load.bytes)
            / (source.load.replicas - target.load.replicas);
        let held = source.rows.range(cursor..).chain(source.rows.range(..cursor)).copied();
        let allowed = held.filter(|row| {
            board.of_topic(*row, from) > board.of_topic(*row, to) && board.may_shift(*row, from, to)
        });
        let fitting = allowed.filter(|row| board.has_room_for_balance(*row, to));
        let sample = fitting.take(SAMPLE).inspect(|row| cursor = *row);
        let best = sample.min_by_key(|row| board.rows[*row].bytes.abs_diff(ideal));
        let best = best.and_then(|row| Some((row, board.disk_for_balance(row, to)?)));
        best.inspect(|(row, disk)| board.shift(*row, from, to, *disk)).is_some()
    })
}

fn leave_crowded_rack(board: &mut Board<'_>, row: usize, from: usize, highest: Ceiling) -> bool {
    let crowd = board.neighbours(row, Some(from), from);
    let racks_have_room =
        || board.targets.iter().any(|to| board.neighbours(row, Some(from), *to) < crowd);
    let best = racks_have_room().then(|| best_target(board, row, Some(from), highest)).flatten();
    let better = best.filter(|(to, _)| board.neighbours(row, Some(from), *to) < crowd);
    better.inspect(|(to, disk)| board.shift(row, from, *to, *disk)).is_some()
}

/// The best node and disk for a replica that leaves `from`, or for a further replica. A disk gets fuller than a move
/// for balance would make it only if no other disk in an equally good rack has room.
pub(super) fn best_target(
    board: &Board<'_>,
    row: usize,
    from: Option<usize>,
    highest: Ceiling,
) -> Option<(usize, usize)> {
    let free = board.targets.iter().copied().filter(|to| !board.rows[row].replicas.contains(to));
    let ranked = free.filter_map(|to| {
        let ceilings = [Ceiling::Balance, Ceiling::Limit, Ceiling::Reserve].into_iter();
        let (ceiling, disk) = ceilings
            .filter(|ceiling| *ceiling <= highest)
            .find_map(|ceiling| Some((ceiling, board.disk_for(row, to, ceiling)?)))?;
        let load = board.nodes[to].load;
        // Among disks that are all nearly full, the emptiest one is best.
        let fullness = match ceiling {
            Ceiling::Balance => 0,
            _ => board.nodes[to].disks[disk].percent_with(board.rows[row].bytes) + 1,
        };
        let spread = (board.of_topic(row, to), load.replicas, load.bytes);
        Some((board.neighbours(row, from, to), fullness, spread, to, disk))
    });
    ranked.min().map(|(.., to, disk)| (to, disk))
}
