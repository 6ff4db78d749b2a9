//! What requests may know about their connection, and do to it.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures::task::AtomicWaker;
use tokio::time::Instant;

use crate::Mutex;

/// A client's connection; cheap to clone. The default belongs to no connection.
#[derive(Clone, Default)]
pub struct ConnectionHandle(Arc<Shared>);

#[derive(Default)]
struct Shared {
    number: u64,
    has_ended: AtomicBool,
    must_close: AtomicBool,
    task: AtomicWaker,
    /// Spares a connection without quotas the lock.
    has_mute: AtomicBool,
    mute: Mutex<Option<Instant>>,
}

impl ConnectionHandle {
    /// The handle of the connection that was accepted as this one in order.
    pub fn new(number: u64) -> ConnectionHandle {
        ConnectionHandle(Arc::new(Shared { number, ..Shared::default() }))
    }

    /// Rises in the order in which this node accepted its connections.
    pub fn number(&self) -> u64 {
        self.0.number
    }

    /// Ends the connection. Requests that have begun are not answered.
    pub fn close(&self) {
        self.0.must_close.store(true, Ordering::Release);
        self.0.task.wake();
    }

    /// Whether either side has closed the connection.
    pub fn is_closed(&self) -> bool {
        self.must_close() || self.0.has_ended.load(Ordering::Acquire)
    }

    /// The connection begins no request before `until` (KIP-219). Of two times the later holds.
    pub fn mute_until(&self, until: Instant) {
        let mut mute = self.0.mute.lock();
        *mute = (*mute).max(Some(until));
        self.0.has_mute.store(true, Ordering::Release);
    }

    /// The time that [`ConnectionHandle::mute_until`] has set since the last call. For the connection's task.
    pub fn take_mute(&self) -> Option<Instant> {
        if !self.0.has_mute.load(Ordering::Acquire) {
            return None;
        }
        let mut mute = self.0.mute.lock();
        self.0.has_mute.store(false, Ordering::Release);
        mute.take()
    }

    /// The connection's task calls this when it ends.
    pub fn note_end(&self) {
        self.0.has_ended.store(true, Ordering::Release);
    }

    /// Whether [`ConnectionHandle::close`] was called.
    pub fn must_close(&self) -> bool {
        self.0.must_close.load(Ordering::Acquire)
    }

    /// Returns after [`ConnectionHandle::close`]. Only the connection's task may wait here.
    pub async fn closing(&self) {
        poll_fn(|cx| {
            self.0.task.register(cx.waker());
            if self.must_close() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl std::fmt::Debug for ConnectionHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "connection {}", self.number())
    }
}
