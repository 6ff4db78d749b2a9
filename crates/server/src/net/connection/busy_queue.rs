//! Makes the connections that move many bytes take turns, so that other tasks seldom wait for more than one.
//!
//! A task that only yields runs again in the thread's next round. With ten flooding clients, each round would have
//! ten long turns. A quiet client's batch needs several rounds, and replication would get no more of the thread than one
//! of the ten. So busy connections wait in a queue, and about one for each thread runs in a round.

use std::sync::Arc;

use millrace_host::Clock;
use millrace_model::limits::{BUSY_BYTES, BUSY_WITHIN, LONGEST_TURN_WAIT};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The busy connections of one listener, in the order in which they ended their turns.
#[derive(Clone)]
pub struct BusyQueue {
    /// A connection holds a place while the other tasks of its thread run.
    places: Arc<Semaphore>,
}

impl BusyQueue {
    /// A queue for connections that run on so many threads.
    pub fn new(threads: usize) -> BusyQueue {
        BusyQueue { places: Arc::new(Semaphore::new(threads)) }
    }

    /// Waits for the busy connections before this one, at most for [`LONGEST_TURN_WAIT`], and then lets other tasks run.
    ///
    /// Await it in the connection's task itself: a future that is set aside keeps its place.
    pub(super) async fn wait(&self) {
        let _place = tokio::time::timeout(LONGEST_TURN_WAIT, self.places.acquire()).await;
        tokio::task::yield_now().await;
    }
}

/// The bytes that a connection has received and sent lately.
pub(super) struct Traffic {
    bytes: usize,
    since: Instant,
}

impl Traffic {
    pub(super) fn new(since: Instant) -> Traffic {
        Traffic { bytes: 0, since }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Whether [`BUSY_BYTES`] were moved within [`BUSY_WITHIN`]. If they took longer, the count begins anew.
    pub(super) fn is_busy(&mut self, clock: &Clock) -> bool {
        if self.bytes < BUSY_BYTES {
            return false;
        }
        let now = clock.now();
        let is_busy = now - self.since < BUSY_WITHIN;
        if !is_busy {
            *self = Traffic::new(now);
        }
        is_busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_waits_only_for_others_and_not_without_end() {
        let queue = BusyQueue::new(1);
        let began = Instant::now();
        queue.wait().await;
        assert_eq!(Instant::now(), began);
        let _taken = queue.places.acquire().await;
        queue.wait().await;
        assert_eq!(Instant::now(), began + LONGEST_TURN_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn only_many_bytes_in_a_short_time_make_a_connection_busy() {
        let clock = Clock::real();
        let mut traffic = Traffic::new(clock.now());
        traffic.add(BUSY_BYTES - 1);
        assert!(!traffic.is_busy(&clock));
        tokio::time::advance(BUSY_WITHIN).await;
        traffic.add(1);
        assert!(!traffic.is_busy(&clock));
        traffic.add(BUSY_BYTES);
        assert!(traffic.is_busy(&clock));
    }
}
