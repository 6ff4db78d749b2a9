//! Finds tasks that compute for long without a pause, so that the other tasks of their thread wait.
//!
//! It counts the thread's CPU time. So a busy machine lengthens no turn, and the simulation's clock does not matter.

use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use millrace_model::limits::{CONNECTION_TURN, REPORTED_TURN};
use rustix::time::{ClockId, clock_gettime};

use crate::Mutex;

thread_local! {
    /// When this thread has last read its CPU time, and that time.
    static LAST_READING: Cell<(Duration, Duration)> = const { Cell::new((Duration::ZERO, Duration::ZERO)) };
}

/// One poll of a task.
#[derive(Clone, Copy, Debug)]
pub struct Turn {
    /// Its CPU time. That may include a millisecond of the work before it.
    pub length: Duration,
    /// Where the task was spawned.
    pub origin: &'static Location<'static>,
}

impl fmt::Display for Turn {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ms in the task of {}", self.length.as_millis(), self.origin)
    }
}

/// Keeps the longest turn of its tasks, of those above [`REPORTED_TURN`].
pub struct TurnWatch {
    longest: Mutex<Option<Turn>>,
    report: fn(Turn),
}

impl TurnWatch {
    /// A watch that also calls `report` for each long turn.
    pub fn new(report: fn(Turn)) -> Arc<TurnWatch> {
        Arc::new(TurnWatch { longest: Mutex::default(), report })
    }

    /// The longest turn so far; `None` if none was long.
    pub fn longest(&self) -> Option<Turn> {
        *self.longest.lock()
    }

    pub(super) async fn run<T>(
        self: Arc<Self>,
        origin: &'static Location<'static>,
        mut task: BoxFuture<'static, T>,
    ) -> T {
        poll_fn(move |context| {
            let before = recent_cpu_time();
            let polled = task.as_mut().poll(context);
            self.note(Turn { length: recent_cpu_time().saturating_sub(before), origin });
            polled
        })
        .await
    }

    fn note(&self, turn: Turn) {
        if turn.length > REPORTED_TURN {
            (self.report)(turn);
            let mut longest = self.longest.lock();
            *longest = longest.filter(|longest| longest.length > turn.length).or(Some(turn));
        }
    }
}

/// The thread's CPU time, as it was at most one [`CONNECTION_TURN`] ago. To read it takes a system call.
fn recent_cpu_time() -> Duration {
    let now = read(ClockId::Monotonic);
    if now > LAST_READING.get().0 + CONNECTION_TURN {
        LAST_READING.set((now, read(ClockId::ThreadCPUTime)));
    }
    LAST_READING.get().1
}

fn read(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tasks;

    fn compute(length: Duration) {
        let began = read(ClockId::ThreadCPUTime);
        while read(ClockId::ThreadCPUTime) < began + length {}
    }

    #[tokio::test]
    async fn only_a_task_that_computes_without_a_pause_is_named() {
        let turns = TurnWatch::new(drop);
        let tasks = Tasks::on(tokio::runtime::Handle::current()).with_turn_watch(turns.clone());
        let with_pauses = async {
            for _ in 0..10 {
                compute(REPORTED_TURN / 5);
                tokio::task::yield_now().await;
            }
        };
        tasks.run(with_pauses).await;
        tasks.blocking(|| compute(2 * REPORTED_TURN)).await;
        assert!(turns.longest().is_none(), "{:?}", turns.longest());
        let line = line!() + 1;
        tasks.run(async { compute(2 * REPORTED_TURN) }).await;
        let Turn { length, origin } = turns.longest().unwrap();
        assert!(length >= 2 * REPORTED_TURN);
        assert_eq!((origin.file(), origin.line()), (file!(), line));
    }
}
