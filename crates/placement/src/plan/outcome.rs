//! The result of planning: the moves, the brokers before and after them, and what could not be done.

use millrace_model::{BrokerId, DirectoryId, set_of};

use super::board::{Board, Disk, Node};
use super::obstacle::Obstacle;
use crate::layout::{BrokerState, Load, Move};

/// The moves for a goal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves in the order in which they should start: the urgent ones, and then the smallest.
    pub moves: Vec<Move>,
    /// All brokers, sorted by id.
    pub brokers: Vec<BrokerOutcome>,
    /// What keeps partitions from reaching the goal.
    pub obstacles: Vec<Obstacle>,
    /// The number of partitions that will span more racks than now, or be spread more evenly over them.
    pub widened: usize,
    /// The number of partitions that keep their replication factor and will span fewer racks than now.
    pub narrowed: usize,
}

/// A broker before and after a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerOutcome {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Whether the broker takes replicas.
    pub state: BrokerState,
    /// The load now.
    pub before: Load,
    /// The load at the end of the plan.
    pub after: Load,
    /// The broker's directories that are online.
    pub directories: Vec<DirectoryOutcome>,
    /// The broker would get more replicas for the balance if its disks were less full.
    pub lacks_room: bool,
}

/// A log directory before and after a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryOutcome {
    /// The directory's id.
    pub id: DirectoryId,
    /// The directory's path.
    pub path: String,
    /// The size of its file system, in bytes.
    pub total: u64,
    /// The bytes in use now.
    pub used_before: u64,
    /// The bytes in use at the end of the plan.
    pub used_after: u64,
}

impl Plan {
    /// With `elects_all`, a partition that its preferred leader does not lead gets a move too.
    pub(super) fn of(board: Board<'_>, elects_all: bool) -> Plan {
        let mut plan = Plan::default();
        plan.brokers.extend(board.nodes.iter().map(BrokerOutcome::of));
        for (index, row) in board.rows.iter().enumerate() {
            let found = row.found;
            let before = found.replicas.iter().filter_map(|one| board.node_of(one.broker));
            let before = Vec::from_iter(before);
            for node in &before {
                let load = &mut plan.brokers[*node].before;
                load.replicas += 1;
                load.bytes += found.bytes;
            }
            let present = found.leader.and_then(|id| board.node_of(id));
            present.inspect(|node| plan.brokers[*node].before.leaders += 1);
            let first = row.replicas[0];
            let is_misled =
                present.is_some_and(|node| node != first) && board.open.contains(&first);
            let is_relocated = board.new_disks.range((index, 0)..(index + 1, 0)).next().is_some();
            let moves = before != row.replicas || is_relocated || (elects_all && is_misled);
            let leader = if moves { Some(first) } else { present };
            leader.inspect(|node| plan.brokers[*node].after.leaders += 1);
            if moves {
                plan.count_racks(&board, &before, &row.replicas);
                plan.moves.push(move_of(&board, index, &before));
            }
        }
        plan.moves.sort_by_key(|one| (!one.is_urgent, one.copied_bytes(), one.partition));
        plan.obstacles = board.obstacles;
        plan.obstacles.sort_by_key(Obstacle::partition);
        plan
    }

    fn count_racks(&mut self, board: &Board<'_>, before: &[usize], after: &[usize]) {
        let rack = |node: &usize| board.nodes[*node].rack;
        let racks = |nodes: &[usize]| set_of(nodes.iter().map(rack)).len();
        let largest = |nodes: &[usize]| {
            nodes
                .iter()
                .map(|one| nodes.iter().filter(|node| rack(node) == rack(one)).count())
                .max()
        };
        if before.len() == after.len() {
            self.widened +=
                usize::from(racks(after) > racks(before) || largest(after) < largest(before));
            self.narrowed += usize::from(racks(after) < racks(before));
        }
    }
}

fn move_of(board: &Board<'_>, index: usize, before: &[usize]) -> Move {
    let row = &board.rows[index];
    let id = |node: &usize| board.nodes[*node].found.id;
    let new_directory = |node: &usize| {
        let disks = &board.nodes[*node].disks;
        let disk = board.new_disks.get(&(index, *node)).filter(|_| disks.len() > 1)?;
        Some((id(node), disks[*disk].found.id))
    };
    let frees_full_disk = |node: &usize| {
        let Some(disk) = board.first_disk(index, *node) else { return false };
        let space = board.nodes[*node].disks[disk].found.space;
        let leaves = !row.replicas.contains(node) || board.disk_of(index, *node) != Some(disk);
        leaves && space.used() > space.share(board.limit_percent)
    };
    Move {
        partition: row.found.id,
        from: before.iter().map(id).collect(),
        to: row.replicas.iter().map(id).collect(),
        directories: row.replicas.iter().filter_map(new_directory).collect(),
        bytes: row.bytes,
        is_urgent: before.iter().any(frees_full_disk),
    }
}

impl BrokerOutcome {
    /// The caller counts the load before the plan, and the leaders after it.
    fn of(node: &Node<'_>) -> BrokerOutcome {
        let directory = |disk: &Disk<'_>| DirectoryOutcome {
            id: disk.found.id,
            path: disk.found.path.clone(),
            total: disk.found.space.total,
            used_before: disk.found.space.used(),
            used_after: disk.used,
        };
        BrokerOutcome {
            id: node.found.id,
            rack: node.found.rack.clone(),
            state: node.found.state,
            before: Load::default(),
            after: Load { leaders: 0, ..node.load },
            directories: node.disks.iter().map(directory).collect(),
            lacks_room: node.lacked_room.get(),
        }
    }
}
