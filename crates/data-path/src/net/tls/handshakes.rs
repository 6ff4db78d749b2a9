//! Keeps the arithmetic of handshakes off the threads that serve sockets, and bounds it.
//!
//! A handshake takes a turn on a blocking thread each time its peer has sent something. While it
//! waits for the peer it holds no turn, so silent peers delay no other.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use millrace_host::Tasks;
use tokio::sync::{Notify, Semaphore};

/// Runs handshakes on a bounded number of blocking threads, which its clones share.
#[derive(Clone)]
pub struct Handshakes {
    tasks: Tasks,
    turns: Arc<Semaphore>,
}

#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Handshakes {
    /// At most `threads` steps of handshakes run at once, on the blocking threads of `tasks`.
    pub fn new(tasks: &Tasks, threads: usize) -> Handshakes {
        Handshakes { tasks: tasks.clone(), turns: Arc::new(Semaphore::new(threads)) }
    }

    /// Drives one handshake to its end.
    pub async fn run<T: Send + 'static>(&self, mut handshake: BoxFuture<'static, T>) -> T {
        let wakeup = Arc::new(Wakeup::default());
        loop {
            let turn = self.turns.clone().acquire_owned().await;
            let waker = Waker::from(wakeup.clone());
            let step = self.tasks.blocking(move || {
                let _turn = turn;
                (handshake.as_mut().poll(&mut Context::from_waker(&waker)), handshake)
            });
            handshake = match step.await {
                (Poll::Ready(outcome), _) => return outcome,
                (Poll::Pending, unfinished) => unfinished,
            };
            wakeup.0.notified().await;
        }
    }
}
