//! Makes the connections that move many bytes take turns, so that other tasks wait for few of them.
//!
//! A task that only yields runs again in the thread's next round. With ten flooding clients, each round would have
//! ten long turns. A quiet client's batch needs several rounds, and replication would get no more of the thread than one
//! of the ten. So busy connections wait in a queue, and about one for each thread and direction runs in a round.

use std::sync::Arc;

use millrace_host::Clock;
use millrace_model::limits::{BUSY_BYTES, BUSY_WITHIN, LONGEST_TURN_WAIT};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Which way most bytes of a busy connection go, as the broker sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Receiving,
    Sending,
}

/// The busy connections of one listener, in the order in which they ended their turns.
///
/// Each direction has places of its own. Otherwise many consumers that catch up would leave a producer less than its rate.
/// A connection holds a place while the other tasks of its thread run.
#[derive(Clone)]
pub struct BusyQueue {
    receiving: Arc<Semaphore>,
    sending: Arc<Semaphore>,
}

impl BusyQueue {
    /// A queue for connections that run on so many threads.
    pub fn new(threads: usize) -> BusyQueue {
        let places = || Arc::new(Semaphore::new(threads));
        BusyQueue { receiving: places(), sending: places() }
    }

    /// Waits for the busy connections before this one, at most for [`LONGEST_TURN_WAIT`], and then lets other tasks run.
    ///
    /// Await it in the connection's task itself: a future that is set aside keeps its place.
    pub(super) async fn wait(&self, direction: Direction) {
        let places = match direction {
            Direction::Receiving => &self.receiving,
            Direction::Sending => &self.sending,
        };
        let _place = tokio::time::timeout(LONGEST_TURN_WAIT, places.acquire()).await;
        tokio::task::yield_now().await;
    }
}

/// The bytes that a connection has received and sent lately.
pub(super) struct Traffic {
    pub(super) received: usize,
    pub(super) sent: usize,
    since: Instant,
}

impl Traffic {
    pub(super) fn new(since: Instant) -> Traffic {
        Traffic { received: 0, sent: 0, since }
    }

    /// The main direction, if [`BUSY_BYTES`] were moved within [`BUSY_WITHIN`]. If they took longer, the count begins anew.
    pub(super) fn busy_direction(&mut self, clock: &Clock) -> Option<Direction> {
        if self.received + self.sent < BUSY_BYTES {
            return None;
        }
        let now = clock.now();
        if now - self.since >= BUSY_WITHIN {
            *self = Traffic::new(now);
            return None;
        }
        Some(if self.received > self.sent { Direction::Receiving } else { Direction::Sending })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_waits_only_for_those_of_its_direction_and_not_without_end() {
        let queue = BusyQueue::new(1);
        let began = Instant::now();
        let _taken = queue.sending.acquire().await;
        queue.wait(Direction::Receiving).await;
        assert_eq!(Instant::now(), began);
        queue.wait(Direction::Sending).await;
        assert_eq!(Instant::now(), began + LONGEST_TURN_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn only_many_bytes_in_a_short_time_make_a_connection_busy() {
        let clock = Clock::real();
        let mut traffic = Traffic::new(clock.now());
        traffic.received += BUSY_BYTES - 1;
        assert_eq!(traffic.busy_direction(&clock), None);
        tokio::time::advance(BUSY_WITHIN).await;
        traffic.sent += 1;
        assert_eq!(traffic.busy_direction(&clock), None);
        traffic.received += BUSY_BYTES;
        assert_eq!(traffic.busy_direction(&clock), Some(Direction::Receiving));
        traffic.sent += 2 * BUSY_BYTES;
        assert_eq!(traffic.busy_direction(&clock), Some(Direction::Sending));
    }
}
