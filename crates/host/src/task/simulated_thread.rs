//! A thread in a simulation. Work takes no simulated time by itself, so long work declares its cost, and
//! no other task of the same thread runs for that long.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, Sleep, sleep_until};

use super::{BlockWatch, Latency};
use crate::Mutex;

thread_local! {
    /// The thread of the task that is being polled.
    static CURRENT: RefCell<Option<Arc<SimulatedThread>>> = const { RefCell::new(None) };
}

pub(super) struct SimulatedThread {
    record_cost: Latency,
    blocked_until: Mutex<Option<Instant>>,
    pub(super) blocks: BlockWatch,
}

impl SimulatedThread {
    pub(super) fn new(record_cost: Latency) -> SimulatedThread {
        SimulatedThread {
            record_cost,
            blocked_until: Mutex::default(),
            blocks: BlockWatch::default(),
        }
    }

    /// Polls `task` only while this thread is not blocked.
    pub(super) async fn run<T>(self: Arc<Self>, mut task: BoxFuture<'static, T>) -> T {
        let mut pause = None;
        poll_fn(move |context| {
            ready!(self.poll_free(&mut pause, context));
            let outer = CURRENT.replace(Some(self.clone()));
            let polled = task.as_mut().poll(context);
            CURRENT.set(outer);
            polled
        })
        .await
    }

    fn poll_free(
        &self,
        pause: &mut Option<Pin<Box<Sleep>>>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let blocked_until = self.blocked_until.lock().filter(|until| Instant::now() < *until);
        match blocked_until {
            Some(until) => pause.insert(Box::pin(sleep_until(until))).as_mut().poll(context),
            None => Poll::Ready(()),
        }
    }

    /// Blocks the caller's thread for the cost of `records`, and returns until when. A task that a
    /// library has spawned counts as one of `self`.
    pub(super) fn block_current(self: &Arc<Self>, records: u64) -> Option<Instant> {
        let thread = CURRENT.with_borrow(Clone::clone).unwrap_or_else(|| self.clone());
        let cost = (thread.record_cost)() * u32::try_from(records).unwrap_or(u32::MAX);
        if cost == Duration::ZERO {
            return None;
        }
        let now = Instant::now();
        let mut blocked_until = thread.blocked_until.lock();
        let until = blocked_until.map_or(now, |until| until.max(now)) + cost;
        thread.blocks.note(until - now, now);
        *blocked_until = Some(until);
        Some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tasks;

    #[tokio::test(start_paused = true)]
    async fn work_on_records_holds_up_its_own_thread_only() {
        let cost = Duration::from_millis(10);
        let tasks = Tasks::simulated(Duration::ZERO);
        let [busy, other] = [(); 2].map(|()| tasks.on_simulated_thread(move || cost));
        let began = Instant::now();
        let spender = other.clone();
        busy.spawn(async move { spender.spend(5).await });
        let waited = |tasks: &Tasks| tasks.spawn(async move { began.elapsed() });
        let (behind, beside) = tokio::join!(waited(&busy), waited(&other));
        assert_eq!((behind.unwrap(), beside.unwrap()), (5 * cost, Duration::ZERO));
        assert_eq!(busy.longest_block(), Some(5 * cost));
        assert_eq!(other.longest_block(), Some(Duration::ZERO));
    }
}
