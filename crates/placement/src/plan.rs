//! Proposes the moves for a goal.
//!
//! Each step of a plan improves one goal, and leaves the earlier goals as good as they were. It takes load from one
//! broker to one that has less, which lowers the sum of the squared loads. So planning ends, and a second plan is empty.

mod assign;
mod board;
mod bytes;
mod leaders;
mod obstacle;
mod outcome;
mod relief;
mod replicas;
mod topics;

use millrace_model::{BrokerId, PartitionId};

pub use self::assign::Assignment;
use self::board::Board;
pub use self::obstacle::Obstacle;
pub use self::outcome::{BrokerOutcome, DirectoryOutcome, Plan};
use crate::layout::Layout;

/// What a plan is to achieve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Reach all goals among the brokers that take new replicas.
    Rebalance,
    /// Move all replicas off these brokers, and no other replica.
    Drain(Vec<BrokerId>),
    /// Give these brokers their share of each topic, and move no replica to another broker.
    Fill(Vec<BrokerId>),
    /// Move replicas out of the directories that are above the limit.
    Relieve,
    /// Give some partitions another replication factor, or other brokers.
    Assign(Assignment),
    /// Give these partitions their former brokers. The list is sorted by partition.
    Restore(Vec<(PartitionId, Vec<BrokerId>)>),
}

/// The moves that bring `layout` as close to `goal` as its brokers and their space allow.
pub fn plan(layout: &Layout, goal: &Goal) -> Plan {
    let mut board = Board::of(layout);
    match goal {
        Goal::Rebalance => rebalance(&mut board),
        Goal::Drain(leaving) => drain(&mut board, leaving),
        Goal::Fill(newcomers) => fill(&mut board, newcomers),
        Goal::Relieve => while relief::relieve(&mut board) {},
        Goal::Assign(assignment) => assign::assign(&mut board, assignment),
        Goal::Restore(origins) => assign::restore(&mut board, origins),
    }
    Plan::of(board, *goal == Goal::Rebalance)
}

fn rebalance(board: &mut Board<'_>) {
    // A step for a later goal can make way for one that was not possible before.
    while replicas::spread_over_racks(board)
        | relief::relieve(board)
        | topics::even(board)
        | replicas::even(board)
        || bytes::even(board)
    {}
    leaders::even(board, &|_| true);
}

fn drain(board: &mut Board<'_>, leaving: &[BrokerId]) {
    board.open.retain(|node| !leaving.contains(&board.nodes[*node].found.id));
    board.targets.clone_from(&board.open);
    replicas::evacuate(board, leaving);
    let has_new_leader = |board: &Board<'_>, row: usize| {
        let row = &board.rows[row];
        board.nodes[row.replicas[0]].found.id != row.found.replicas[0].broker
    };
    let changed = Vec::from_iter((0..board.rows.len()).map(|row| has_new_leader(board, row)));
    leaders::even(board, &|row| changed[row]);
}

fn fill(board: &mut Board<'_>, newcomers: &[BrokerId]) {
    board.targets.retain(|node| newcomers.contains(&board.nodes[*node].found.id));
    while topics::even(board) | replicas::even(board) {}
    let is_shared = |row: usize| board.targets.iter().any(|node| board.of_topic(row, *node) > 0);
    let shared = Vec::from_iter((0..board.rows.len()).map(is_shared));
    leaders::even(board, &|row| shared[row]);
}
