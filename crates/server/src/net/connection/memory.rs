//! Memory that all connections of a node share: a budget for requests (`queued.max.request.bytes`)
//! and one for records in answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Counts the bytes that are held for one purpose.
#[derive(Default)]
pub struct MemoryBudget {
    used_bytes: AtomicUsize,
    limit_bytes: usize,
    freed: Notify,
}

impl MemoryBudget {
    /// A budget of `limit_bytes`. It may be overrun by the last reservation.
    pub fn new(limit_bytes: usize) -> Arc<MemoryBudget> {
        Arc::new(MemoryBudget { limit_bytes, ..MemoryBudget::default() })
    }

    /// Bytes in use.
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Bytes that are free.
    pub fn free_bytes(&self) -> usize {
        self.limit_bytes.saturating_sub(self.used_bytes())
    }

    /// Whether at least half of the budget is in use.
    pub fn is_short(&self) -> bool {
        self.used_bytes() >= self.limit_bytes / 2
    }

    /// Returns when the budget is not used up.
    pub async fn wait_for_room(&self) {
        while self.free_bytes() == 0 {
            let freed = self.freed.notified();
            if self.free_bytes() > 0 {
                return;
            }
            freed.await;
        }
    }
}

/// A share of a budget, given back when dropped.
pub struct MemoryReservation {
    memory: Arc<MemoryBudget>,
    bytes: usize,
}

impl MemoryReservation {
    /// A share of zero bytes.
    pub fn empty(memory: &Arc<MemoryBudget>) -> MemoryReservation {
        MemoryReservation { memory: memory.clone(), bytes: 0 }
    }

    /// The size of the share.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the share is zero bytes.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Makes the share `bytes`, if it is not larger already.
    pub fn grow_to(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.memory.used_bytes.fetch_add(bytes - self.bytes, Ordering::Relaxed);
            self.bytes = bytes;
        }
    }

    /// Makes the share `bytes` if that much is free, and says whether it did. Two threads cannot
    /// both get the same free bytes.
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let MemoryBudget { used_bytes, limit_bytes, .. } = &*self.memory;
        let take = |used: usize| used.checked_add(more).filter(|after| after <= limit_bytes);
        let is_taken = used_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok();
        if is_taken {
            self.bytes += more;
        }
        is_taken
    }

    /// Gives back what the share has beyond `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            let freed = self.bytes - bytes;
            self.bytes = bytes;
            let before = self.memory.used_bytes.fetch_sub(freed, Ordering::Relaxed);
            if before >= self.memory.limit_bytes {
                self.memory.freed.notify_waiters();
            }
        }
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_another_reader_took_meanwhile_are_refused() {
        let memory = MemoryBudget::new(10);
        let mut first = MemoryReservation::empty(&memory);
        let mut second = MemoryReservation::empty(&memory);
        assert!(first.try_grow_to(7));
        assert!(!second.try_grow_to(5));
        assert!(second.try_grow_to(3));
        assert_eq!(memory.used_bytes(), 10);
    }

    #[tokio::test]
    async fn dropping_a_reservation_makes_room() {
        let memory = MemoryBudget::new(10);
        let mut reservation = MemoryReservation::empty(&memory);
        reservation.grow_to(12);
        reservation.grow_to(3);
        assert_eq!((memory.used_bytes(), memory.free_bytes()), (12, 0));
        let waiting = tokio::spawn({
            let memory = memory.clone();
            async move { memory.wait_for_room().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(reservation);
        waiting.await.unwrap();
        assert_eq!(memory.used_bytes(), 0);
    }
}
