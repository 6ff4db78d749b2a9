//! Tasks that a worker may run itself when it has woken them.
//!
//! To wake a runtime's thread from another thread costs two system calls and a switch of threads. A
//! task that only writes a short message to a socket costs less than that.

use std::cell::RefCell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use tokio::runtime::Handle;

/// Most polls that one call of [`run_woken_here`] makes. A message on an HTTP/2 connection takes two.
const MAX_POLLS: usize = 8;

thread_local! {
    /// The tasks that this thread has woken within [`run_woken_here`]; `None` outside of it.
    static WOKEN: RefCell<Option<Vec<Arc<PortableTask>>>> = const { RefCell::new(None) };
}

struct PortableTask {
    /// `None` once the task has ended. Held while the task is polled.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Wakes the task on its runtime.
    home: AtomicWaker,
    runtime: Handle,
}

/// Calls `wake`, and then runs on this thread the tasks of [`crate::Tasks::spawn_portable`] that it
/// has woken. After a few polls their runtime does the rest. The caller must hold no lock that those
/// tasks take.
pub fn run_woken_here(wake: impl FnOnce()) {
    let _collecting = Collecting::begin();
    wake();
    // The newest goes first, so that one message is sent before the next one is begun.
    let next = || WOKEN.with_borrow_mut(|woken| woken.as_mut()?.pop());
    std::iter::from_fn(next).take(MAX_POLLS).for_each(|task| task.poll_here());
}

/// While this lives, woken tasks are collected. Those left at its end go to their runtimes.
struct Collecting;

impl Collecting {
    fn begin() -> Collecting {
        WOKEN.with_borrow_mut(|woken| _ = woken.get_or_insert_default());
        Collecting
    }
}

impl Drop for Collecting {
    fn drop(&mut self) {
        WOKEN.take().into_iter().flatten().for_each(|task| task.home.wake());
    }
}

pub(super) fn spawn(runtime: &Handle, future: BoxFuture<'static, ()>) {
    let owner = Owner(Arc::new(PortableTask {
        future: Mutex::new(Some(future)),
        home: AtomicWaker::new(),
        runtime: runtime.clone(),
    }));
    runtime.spawn(poll_fn(move |context| owner.poll(context)));
}

/// The runtime's hold on a task. Dropping it ends the task, so no thread polls a task whose runtime
/// has shut down.
struct Owner(Arc<PortableTask>);

impl Owner {
    fn poll(&self, context: &Context<'_>) -> Poll<()> {
        self.0.home.register(context.waker());
        self.0.poll(&mut self.0.lock())
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let future = self.0.lock().take();
        drop(future);
    }
}

impl PortableTask {
    fn lock(&self) -> MutexGuard<'_, Option<BoxFuture<'static, ()>>> {
        self.future.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poll(self: &Arc<Self>, future: &mut Option<BoxFuture<'static, ()>>) -> Poll<()> {
        if let Some(running) = future {
            ready!(running.as_mut().poll(&mut Context::from_waker(&Waker::from(self.clone()))));
            *future = None;
        }
        Poll::Ready(())
    }

    /// Polls the task outside its runtime. If another thread is polling it, the runtime polls it again.
    fn poll_here(self: &Arc<Self>) {
        let Ok(mut future) = self.future.try_lock() else { return self.home.wake() };
        let _entered = self.runtime.enter();
        let polled = catch_unwind(AssertUnwindSafe(|| self.poll(&mut future)));
        // As on the runtime, a panic ends the task and not the thread.
        if !matches!(polled, Ok(Poll::Pending)) {
            *future = None;
            drop(future);
            self.home.wake();
        }
    }
}

impl Wake for PortableTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let collect = |woken: &RefCell<Option<Vec<_>>>| {
            woken.borrow_mut().as_mut().map(|woken| woken.push(self.clone()))
        };
        // A thread that is ending may have lost its list already.
        if WOKEN.try_with(collect).ok().flatten().is_none() {
            self.home.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};
    use std::thread::{self, ThreadId};
    use std::time::Duration;

    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;

    /// A runtime that runs only within [`turn`], on another thread.
    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_time().build().unwrap()
    }

    fn turn(runtime: &Runtime) {
        thread::scope(|scope| _ = scope.spawn(|| runtime.block_on(tokio::task::yield_now())));
    }

    /// Starts a task that tells its thread for each `true`, and panics at `false`.
    fn echo(runtime: &Runtime) -> (UnboundedSender<bool>, Receiver<ThreadId>) {
        let (sender, mut asked) = unbounded_channel::<bool>();
        let (answer, answers) = channel();
        let task = async move {
            let hour = Duration::from_secs(3600);
            while let Ok(Some(is_sound)) = tokio::time::timeout(hour, asked.recv()).await {
                assert!(is_sound);
                answer.send(thread::current().id()).unwrap();
            }
        };
        spawn(runtime.handle(), Box::pin(task));
        turn(runtime);
        (sender, answers)
    }

    #[test]
    fn a_task_runs_on_the_waking_thread_only_if_that_asks_for_it() {
        let runtime = runtime();
        let (sender, answers) = echo(&runtime);
        for _ in 0..2 {
            run_woken_here(|| sender.send(true).unwrap());
            assert_eq!(answers.try_recv(), Ok(thread::current().id()));
            sender.send(true).unwrap();
            assert!(answers.try_recv().is_err());
            turn(&runtime);
            assert_ne!(answers.try_recv().unwrap(), thread::current().id());
        }
    }

    #[test]
    fn tasks_beyond_the_limit_run_on_their_runtime() {
        let runtime = runtime();
        let tasks = Vec::from_iter((0..MAX_POLLS + 2).map(|_| echo(&runtime)));
        run_woken_here(|| tasks.iter().for_each(|(sender, _)| sender.send(true).unwrap()));
        let answered = || tasks.iter().filter(|(_, answers)| answers.try_recv().is_ok()).count();
        assert_eq!(answered(), MAX_POLLS);
        turn(&runtime);
        assert_eq!(answered(), 2);
    }

    #[test]
    fn a_panic_ends_the_task_and_not_the_waking_thread() {
        let runtime = runtime();
        let (sender, _answers) = echo(&runtime);
        run_woken_here(|| sender.send(false).unwrap());
        assert!(sender.is_closed());
        turn(&runtime);
        assert_eq!(runtime.metrics().num_alive_tasks(), 0);
    }

    #[test]
    fn a_task_ends_with_its_runtime_although_it_is_woken() {
        let runtime = runtime();
        let (sender, answers) = echo(&runtime);
        run_woken_here(|| {
            sender.send(true).unwrap();
            drop(runtime);
        });
        assert!(sender.is_closed() && answers.try_recv().is_err());
    }
}
