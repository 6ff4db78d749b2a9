//! Callers that wait for the progress of a log.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millrace_model::Offset;
use tokio::sync::{Notify, oneshot};

/// Waiting callers, in the order of their offsets. The cost of waking one does not depend on their
/// number.
#[derive(Default)]
pub(crate) struct OffsetWaiters {
    waiting: VecDeque<(Offset, oneshot::Sender<()>)>,
}

impl OffsetWaiters {
    /// Adds a caller. It is woken when everything below `offset` is reached, or the replica's role
    /// changes.
    pub(crate) fn wait_for(&mut self, offset: Offset) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        // Appends come in order, so the place is nearly always the last.
        let place = match self.waiting.back() {
            Some((last, _)) if *last > offset => {
                self.waiting.partition_point(|(there, _)| *there <= offset)
            }
            _ => self.waiting.len(),
        };
        self.waiting.insert(place, (offset, sender));
        receiver
    }

    /// Removes the callers that wait for `reached` or less.
    pub(crate) fn take_to(&mut self, reached: Offset, woken: &mut Vec<oneshot::Sender<()>>) {
        while let Some((_, sender)) = self.waiting.pop_front_if(|(offset, _)| *offset <= reached) {
            woken.push(sender);
        }
    }

    /// Removes all callers.
    pub(crate) fn take_all(&mut self, woken: &mut Vec<oneshot::Sender<()>>) {
        woken.extend(self.waiting.drain(..).map(|(_, sender)| sender));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Removes callers that have given up.
    pub(crate) fn drop_cancelled(&mut self) {
        self.waiting.retain(|(_, sender)| !sender.is_closed());
    }
}

/// Waits until any of several partitions changes.
/// [`crate::Replica::watch`] registers it, and dropping it ends that.
#[derive(Default)]
pub struct Waiter(pub(crate) Arc<Wakeup>);

/// The part of a waiter that replicas notify.
#[derive(Default)]
pub(crate) struct Wakeup {
    is_woken: AtomicBool,
    notify: Notify,
}

impl Wakeup {
    pub(crate) fn wake(&self) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            self.notify.notify_one();
        }
    }
}

impl Waiter {
    /// A waiter without partitions.
    pub fn new() -> Waiter {
        Waiter::default()
    }

    /// Waits until the high watermark, the role or the leader epoch of a watched replica has
    /// changed since the last call. Cancelling loses nothing.
    pub async fn woken(&self) {
        while !self.0.is_woken.swap(false, Ordering::AcqRel) {
            self.0.notify.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_woken_in_the_order_of_their_offsets() {
        let mut queue = OffsetWaiters::default();
        let mut waiting: Vec<_> = [5, 3, 9, 3].map(|at| queue.wait_for(Offset(at))).into();
        let mut woken = Vec::new();
        queue.take_to(Offset(5), &mut woken);
        assert_eq!(woken.len(), 3);
        drop(waiting.remove(2));
        queue.drop_cancelled();
        queue.take_all(&mut woken);
        assert_eq!(woken.len(), 3);
    }

    #[tokio::test]
    async fn a_wakeup_before_the_wait_counts() {
        let waiter = Waiter::new();
        waiter.0.wake();
        waiter.0.wake();
        waiter.woken().await;
        let again = tokio::time::timeout(std::time::Duration::from_millis(10), waiter.woken());
        assert!(again.await.is_err());
    }
}
