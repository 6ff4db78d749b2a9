//! Blocking jobs and rounds of workers, each on a stack of its own, so that it can be suspended before
//! and after every call of the disk.
//!
//! A job belongs to a task of its machine's runtime, which resumes it when its pause is over. In the
//! meantime the other jobs and the tasks run, as they would on other threads. A task cannot be
//! suspended in the middle of a poll. So where a task reads the page cache or meets a held lock, it
//! resumes the suspended jobs itself.
//!
//! A job must wait for nothing but the disk and the locks of `host`. With a condition variable, a
//! blocking channel or a lock of `std` that a suspended job holds, the one thread would wait for ever.
//! A job must not enter a span of `tracing` across a call of the disk either: spans belong to the thread.
#![allow(unsafe_code, reason = "a call deep in a job must find the way out of its coroutine")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use millrace_host::Mutex;
use millrace_host::disk::paced::{DiskCall, Pace, Pauses};
use millrace_host::disk::sim::SimDisk;
use millrace_host::task::JobRunner;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::machine::TICK;
use crate::trace::event;

/// As much as a real thread has. Only the pages that are used take memory.
const STACK_BYTES: usize = 2 << 20;
/// If all jobs only meet held locks so many times in a row, they wait for each other.
const DEADLOCK_ROUNDS: u32 = 100;

/// Why a job is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// For this long. With zero it only lets other work go first.
    Pause(Duration),
    /// For long. Only a task that needs a lock may resume it earlier.
    Stall(Duration),
    /// For a lock that is held.
    Lock,
}

/// A job that has not ended and does not run at this moment.
struct Suspended {
    coroutine: Coroutine<(), Wait, (), DefaultStack>,
    owner: Jobs,
    /// Gives the job its machine's clock, whichever caller resumes it.
    runtime: Handle,
    wait: Wait,
}

thread_local! {
    /// How many jobs are in a long stall.
    static STALLED: Cell<usize> = const { Cell::new(0) };
    static SUSPENDED: RefCell<BTreeMap<u64, Suspended>> = const { RefCell::new(BTreeMap::new()) };
    static NEXT_NUMBER: Cell<u64> = const { Cell::new(0) };
    static FREE_STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
    /// The way out of the job that runs; null outside of jobs.
    static RUNNING: Cell<*const Yielder<(), Wait>> = const { Cell::new(ptr::null()) };
    /// The machine whose tasks run; none while the simulation itself looks at the brokers.
    static STEPPING: RefCell<Option<Jobs>> = const { RefCell::new(None) };
}

/// Whether a job is in a long stall. That is a fault, and it can outlast the time of faults.
pub fn is_any_stalled() -> bool {
    STALLED.get() > 0
}

/// The jobs of one machine; clones are the same.
#[derive(Clone)]
pub struct Jobs(Arc<Owner>);

struct Owner {
    name: String,
    may_stall: AtomicBool,
}

/// While it exists, the tasks of one machine run.
pub struct Stepping;

impl Drop for Stepping {
    fn drop(&mut self) {
        STEPPING.set(None);
    }
}

impl Jobs {
    /// The jobs of the machine with this name, on this thread.
    pub fn new(name: &str) -> Jobs {
        millrace_host::on_held_lock(hand_over);
        Jobs(Arc::new(Owner { name: name.to_owned(), may_stall: AtomicBool::new(false) }))
    }

    /// Sets whether jobs stall for long now and then. Short pauses happen always.
    pub fn allow_stalls(&self, allowed: bool) {
        self.0.may_stall.store(allowed, Ordering::Relaxed);
    }

    /// Notes that the tasks of this machine run.
    pub fn stepping(&self) -> Stepping {
        STEPPING.set(Some(self.clone()));
        Stepping
    }

    /// What runs the jobs of a process.
    pub fn runner(&self) -> JobRunner {
        let owner = self.clone();
        Arc::new(move |job| Box::pin(run(owner.clone(), job)))
    }

    /// What a process does around each call of its disk.
    pub fn pace(&self, seed: u64, disk: SimDisk) -> Pace {
        let owner = self.clone();
        let pauses = Mutex::new(Pauses::new(seed));
        let crashes = disk.crashes();
        Arc::new(move |call| {
            if RUNNING.get().is_null() {
                let may_wait = call != DiskCall::ReadCached && !std::thread::panicking();
                assert!(!may_wait, "a task of {} waits for the disk at {call:?}", owner.0.name);
                if pauses.lock().pause(call).is_some() {
                    step_all(|job| job.owner.is(&owner) && !matches!(job.wait, Wait::Stall(_)));
                }
                return;
            }
            if disk.crashes() != crashes {
                // The power has failed, so the process ends before it can act on the error.
                return suspend(Wait::Stall(TICK * 2));
            }
            let may_stall = owner.0.may_stall.load(Ordering::Relaxed);
            let stall = may_stall.then(|| pauses.lock().stall(call, Instant::now())).flatten();
            if let Some(stall) = stall {
                event!("a job of {} stalls for {stall:?} at {call:?}", owner.0.name);
                STALLED.set(STALLED.get() + 1);
                suspend(Wait::Stall(stall));
                return STALLED.set(STALLED.get() - 1);
            }
            let pause = pauses.lock().pause(call);
            if let Some(pause) = pause {
                suspend(Wait::Pause(pause));
            }
        })
    }

    /// Runs the jobs of a process that has ended to their end, so that they release what they hold.
    /// Its disk must be dead: every call fails, and changes nothing.
    pub fn finish(&self) {
        while advance(|job| job.owner.is(self)) {}
    }

    fn is(&self, other: &Jobs) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The task of one job.
async fn run(owner: Jobs, job: Box<dyn FnOnce() + Send>) {
    let number = begin(owner, job);
    while let Some(wait) = resume(number) {
        match wait {
            Wait::Pause(Duration::ZERO) => go_last().await,
            Wait::Pause(time) | Wait::Stall(time) => tokio::time::sleep(time).await,
            Wait::Lock => tokio::time::sleep(TICK).await,
        }
    }
}

/// Lets all tasks that are ready go first.
async fn go_last() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Gives a job a stack and a number.
fn begin(owner: Jobs, job: Box<dyn FnOnce() + Send>) -> u64 {
    let stack = FREE_STACKS.with_borrow_mut(Vec::pop);
    let stack = stack.unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("there is memory"));
    let coroutine = Coroutine::with_stack(stack, move |yielder: &Yielder<(), Wait>, ()| {
        RUNNING.set(yielder);
        job();
        RUNNING.set(ptr::null());
    });
    let number = NEXT_NUMBER.replace(NEXT_NUMBER.get() + 1);
    let runtime = Handle::current();
    let wait = Wait::Pause(Duration::ZERO);
    SUSPENDED
        .with_borrow_mut(|all| all.insert(number, Suspended { coroutine, owner, runtime, wait }));
    number
}

/// Runs a job until it waits again; `None` if it has ended.
fn resume(number: u64) -> Option<Wait> {
    let mut job = SUSPENDED.with_borrow_mut(|all| all.remove(&number))?;
    match job.coroutine.resume(()) {
        CoroutineResult::Yield(wait) => {
            SUSPENDED.with_borrow_mut(|all| all.insert(number, Suspended { wait, ..job }));
            Some(wait)
        }
        CoroutineResult::Return(()) => {
            FREE_STACKS.with_borrow_mut(|free| free.push(job.coroutine.into_stack()));
            None
        }
    }
}

/// Leaves the job that runs, until it is resumed.
fn suspend(wait: Wait) {
    // The thread counts its panics, so other work must not run in the middle of one.
    if std::thread::panicking() && wait != Wait::Lock {
        return;
    }
    let yielder = RUNNING.replace(ptr::null());
    // SAFETY: `RUNNING` is set only while a job runs, and then points into that job's stack.
    unsafe { yielder.as_ref() }.expect("only a job is suspended").suspend(wait);
    RUNNING.set(yielder);
}

/// Resumes each of the chosen jobs once. Returns what each of them waits for then.
fn step_all(chosen: impl Fn(&Suspended) -> bool) -> Vec<Option<Wait>> {
    let jobs: Vec<(u64, Handle)> = SUSPENDED.with_borrow(|all| {
        let jobs = all.iter().filter(|(_, job)| chosen(job));
        jobs.map(|(number, job)| (*number, job.runtime.clone())).collect()
    });
    let step = |(number, runtime): (u64, Handle)| {
        let _entered = runtime.enter();
        resume(number)
    };
    jobs.into_iter().map(step).collect()
}

/// Brings at least one of the chosen jobs a step further; false if there is none.
fn advance(chosen: impl Fn(&Suspended) -> bool) -> bool {
    for _ in 0..DEADLOCK_ROUNDS {
        let waits = step_all(&chosen);
        if waits.is_empty() || waits.iter().any(|wait| *wait != Some(Wait::Lock)) {
            return !waits.is_empty();
        }
    }
    panic!("deadlock: all jobs wait for locks");
}

/// Lets the holder of a lock go on. Which job that is, is not known.
fn hand_over() {
    if !RUNNING.get().is_null() {
        return suspend(Wait::Lock);
    }
    let stepping = STEPPING.with_borrow(Clone::clone);
    let is_near = |job: &Suspended| stepping.as_ref().is_none_or(|owner| job.owner.is(owner));
    assert!(advance(is_near), "deadlock: a task waits for a lock that no job holds");
}
