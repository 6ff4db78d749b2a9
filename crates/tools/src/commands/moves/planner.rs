//! Proposes moves. The plan depends only on the layout.
//!
//! The goals have an order, and a later goal never harms an earlier one: each partition is spread
//! over racks, brokers have equally many replicas, their [`bytes`] are even, and so are their
//! [`leaders`]. Each step takes load from one broker to one that has less. That lowers the sum of the
//! squared loads, so planning ends.

mod board;
mod bytes;
mod leaders;
mod replicas;
#[cfg(test)]
mod tests;

use millrace_client::TopicPartition;
use millrace_command_support::moves::layout::{Layout, Move};
use millrace_model::BrokerId;

use self::board::Board;

/// Evens out the brokers that take new replicas. The other brokers keep what they have.
pub fn rebalance(layout: &Layout) -> Vec<Move> {
    let mut board = Board::of(layout, &[]);
    replicas::spread_over_racks(&mut board);
    replicas::even(&mut board);
    // An exchange between racks can make way for a move that was not allowed before.
    while bytes::even(&mut board) && replicas::even(&mut board) {}
    leaders::even(&mut board, &|_| true);
    board.moves(&|row| row.found.leader != row.found.replicas.first().copied())
}

/// Moves all replicas of the `leaving` brokers, and no other replica.
///
/// # Errors
/// A partition that has more replicas than there are brokers for it.
pub fn drain(layout: &Layout, leaving: &[BrokerId]) -> Result<Vec<Move>, TopicPartition> {
    let mut board = Board::of(layout, leaving);
    replicas::evacuate(&mut board, leaving)?;
    leaders::even(&mut board, &|row| leaving.contains(&row.found.replicas[0]));
    Ok(board.moves(&|_| false))
}
