//! The positions of unfinished searches; those of 10,000 partitions would not fit in a URL.
//!
//! A cursor holds no record and gives no right: each call fetches with the login of its caller.

use std::collections::VecDeque;

use tokio::time::Instant;

use super::Position;
use crate::limits::{MAX_CURSOR_AGE, MAX_CURSOR_PARTITIONS, MAX_CURSORS};

/// Each position with its name and the time at which it was added, the oldest first.
#[derive(Default)]
pub struct Cursors(VecDeque<(String, Instant, Position)>);

impl Cursors {
    /// Adds a position, and drops the oldest ones to make room.
    pub fn insert(&mut self, name: String, position: Position, now: Instant) {
        let mut partitions: usize = self.0.iter().map(|(.., kept)| kept.size()).sum();
        while (self.0.len() >= MAX_CURSORS || partitions > MAX_CURSOR_PARTITIONS)
            && let Some((.., oldest)) = self.0.pop_front()
        {
            partitions -= oldest.size();
        }
        self.0.push_back((name, now, position));
    }

    /// A copy of a position, so that a failed call can be repeated.
    pub fn get(&self, name: &str) -> Option<Position> {
        self.0.iter().find(|(known, ..)| known == name).map(|(.., position)| position.clone())
    }

    /// Drops old positions. Returns whether any remain.
    pub fn expire(&mut self, now: Instant) -> bool {
        self.0.retain(|(_, added_at, _)| now - *added_at < MAX_CURSOR_AGE);
        !self.0.is_empty()
    }
}
