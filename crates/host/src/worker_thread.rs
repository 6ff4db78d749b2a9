//! The thread of a worker, and when it is woken.
//!
//! A thread that is woken often takes the processor from its waker at once. If the waker still holds
//! a lock that the job needs, both switch twice more, with three further system calls. So a waker
//! can hold its wake-ups back until it has released its locks and submitted all its jobs.

use std::cell::{Cell, RefCell};
use std::marker::PhantomData;
use std::sync::mpsc::{self, TryRecvError};
use std::thread::{self, Thread};

thread_local! {
    /// The number of [`HeldWakeups`] of this thread.
    static HOLDS: Cell<usize> = const { Cell::new(0) };
    /// The workers that this thread has yet to wake.
    static UNWOKEN: RefCell<Vec<Thread>> = const { RefCell::new(Vec::new()) };
}

/// While this lives, [`crate::Worker::submit`] on this thread wakes no worker. Dropping the last one
/// wakes each of those workers once. The holder must not wait for a job.
#[must_use]
pub struct HeldWakeups(PhantomData<*const ()>);

impl HeldWakeups {
    /// Begins to hold wake-ups back.
    pub fn begin() -> HeldWakeups {
        HOLDS.set(HOLDS.get() + 1);
        HeldWakeups(PhantomData)
    }
}

impl Drop for HeldWakeups {
    fn drop(&mut self) {
        HOLDS.set(HOLDS.get() - 1);
        if HOLDS.get() == 0 {
            UNWOKEN.with_borrow_mut(|workers| workers.drain(..).for_each(|worker| worker.unpark()));
        }
    }
}

/// Takes the jobs of a thread. Dropping it ends the thread, after the jobs submitted until then.
pub(crate) struct WorkerThread<J> {
    /// Dropped before `thread`, so that the woken thread finds the channel closed.
    sender: mpsc::Sender<J>,
    thread: WokenAtDrop,
}

struct WokenAtDrop(Thread);

impl Drop for WokenAtDrop {
    fn drop(&mut self) {
        self.0.unpark();
    }
}

impl<J: Send + 'static> WorkerThread<J> {
    pub(crate) fn start(
        name: &str,
        mut handle: impl FnMut(Vec<J>) + Send + 'static,
    ) -> WorkerThread<J> {
        let (sender, receiver) = mpsc::channel();
        let run = move || {
            loop {
                match receiver.try_recv() {
                    Ok(first) => {
                        handle(std::iter::once(first).chain(receiver.try_iter()).collect())
                    }
                    Err(TryRecvError::Empty) => thread::park(),
                    Err(TryRecvError::Disconnected) => return,
                }
            }
        };
        let started = thread::Builder::new().name(name.to_owned()).spawn(run);
        let thread = started.expect("the system grants a thread at start").thread().clone();
        WorkerThread { sender, thread: WokenAtDrop(thread) }
    }
}

impl<J> WorkerThread<J> {
    /// False if the thread has ended.
    pub(crate) fn submit(&self, job: J) -> bool {
        let is_taken = self.sender.send(job).is_ok();
        wake(&self.thread.0);
        is_taken
    }
}

fn wake(worker: &Thread) {
    if HOLDS.get() == 0 {
        return worker.unpark();
    }
    UNWOKEN.with_borrow_mut(|workers| {
        if workers.iter().all(|known| known.id() != worker.id()) {
            workers.push(worker.clone());
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_jobs_wake_their_worker_once_and_are_all_done() {
        let (done, results) = mpsc::channel();
        let worker = WorkerThread::start("jobs", move |jobs: Vec<u32>| {
            jobs.into_iter().for_each(|job| done.send(job).unwrap());
        });
        let outer = HeldWakeups::begin();
        for job in 0..3 {
            let _inner = HeldWakeups::begin();
            assert!(worker.submit(job));
        }
        assert_eq!(UNWOKEN.with_borrow(Vec::len), 1);
        drop(outer);
        assert_eq!(UNWOKEN.with_borrow(Vec::len), 0);
        assert_eq!(Vec::from_iter(results.iter().take(3)), [0, 1, 2]);
        assert!(worker.submit(3));
        drop(worker);
        assert_eq!(Vec::from_iter(results), [3], "the thread ends after its last job");
    }
}
