//! Tasks and worker threads.

mod block_watch;
mod handle;
mod own_thread;
mod portable;
mod simulated_thread;
mod turn_watch;

use std::future::Future;
use std::panic::{AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::thread;

use futures::future::{BoxFuture, FutureExt};
use tokio::runtime::Handle;
use tokio::sync::{mpsc as async_mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Duration;

pub use self::block_watch::BlockWatch;
use self::handle::{AnyResult, boxed, result_of, unboxed};
pub use self::handle::{TaskHandle, joined};
pub use self::portable::run_woken_here;
use self::simulated_thread::SimulatedThread;
pub use self::turn_watch::{Turn, TurnWatch};
use crate::worker_thread::WorkerThread;

/// Where tasks run; cheap to clone.
#[derive(Clone)]
pub struct Tasks(Arc<Pool>);

struct Pool {
    executor: Executor,
    thread: Thread,
    turns: Option<Arc<TurnWatch>>,
}

/// The one thread that runs the tasks, if its blocks are measured.
#[derive(Clone)]
enum Thread {
    Unwatched,
    Watched(Arc<BlockWatch>),
    Simulated(Arc<SimulatedThread>),
}

#[derive(Clone)]
enum Executor {
    /// A runtime with threads for blocking work.
    Runtime(Handle),
    /// Everything on the current thread's runtime, in the order of one seed. A disk worker's
    /// round takes as long as this says.
    Simulated { disk_latency: Latency, runner: Option<JobRunner> },
}

/// Returns the latency of the next disk access.
type Latency = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Runs a blocking job, or a round of a worker, in a simulation. It may suspend the job; the future
/// is ready when the job has ended. The job does not panic.
pub type JobRunner = Arc<dyn Fn(Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> + Send + Sync>;

impl Tasks {
    fn new(executor: Executor, thread: Thread) -> Tasks {
        Tasks(Arc::new(Pool { executor, thread, turns: None }))
    }

    /// Tasks of this runtime.
    pub fn on(runtime: Handle) -> Tasks {
        Tasks::new(Executor::Runtime(runtime), Thread::Unwatched)
    }

    /// Tasks of a runtime with one thread, which reports to `blocks`.
    pub fn on_watched(runtime: Handle, blocks: Arc<BlockWatch>) -> Tasks {
        Tasks::new(Executor::Runtime(runtime), Thread::Watched(blocks))
    }

    /// Tasks of a simulation: nothing leaves the current thread, and each job runs in one piece.
    pub fn simulated(disk_latency: Duration) -> Tasks {
        let disk_latency = Arc::new(move || disk_latency);
        Tasks::new(Executor::Simulated { disk_latency, runner: None }, Thread::Unwatched)
    }

    /// As [`Tasks::simulated`], with a new disk latency each time, and with jobs that `runner` may
    /// suspend.
    pub fn simulated_with(
        disk_latency: impl Fn() -> Duration + Send + Sync + 'static,
        runner: JobRunner,
    ) -> Tasks {
        let disk_latency = Arc::new(disk_latency);
        Tasks::new(Executor::Simulated { disk_latency, runner: Some(runner) }, Thread::Unwatched)
    }

    /// These simulated tasks on a thread of their own. Each record of
    /// [`Host::spend_on_records`](crate::Host::spend_on_records) blocks it for `record_cost`.
    pub fn on_simulated_thread(
        &self,
        record_cost: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> Tasks {
        let thread = SimulatedThread::new(Arc::new(record_cost));
        Tasks::new(self.0.executor.clone(), Thread::Simulated(Arc::new(thread)))
    }

    /// These tasks, of which each further one reports its turns to `turns`.
    pub fn with_turn_watch(&self, turns: Arc<TurnWatch>) -> Tasks {
        let Pool { executor, thread, .. } = &*self.0;
        let turns = Some(turns);
        Tasks(Arc::new(Pool { executor: executor.clone(), thread: thread.clone(), turns }))
    }

    pub(crate) async fn spend(&self, records: u64) {
        if let Thread::Simulated(thread) = &self.0.thread
            && let Some(until) = thread.block_current(records)
        {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Runs `task` beside the caller until it ends or its handle aborts it; dropping the handle
    /// lets it run on.
    #[track_caller]
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> TaskHandle<T> {
        TaskHandle::of(self.spawn_boxed(Box::pin(task.map(boxed))))
    }

    /// Not generic, so that the runtime's code is compiled once, and not for each caller.
    #[track_caller]
    fn spawn_boxed(&self, mut task: BoxFuture<'static, AnyResult>) -> JoinHandle<AnyResult> {
        if let Some(turns) = &self.0.turns {
            task = Box::pin(turns.clone().run(Location::caller(), task));
        }
        if let Thread::Simulated(thread) = &self.0.thread {
            task = Box::pin(thread.clone().run(task));
        }
        match &self.0.executor {
            Executor::Runtime(runtime) => runtime.spawn(task),
            Executor::Simulated { .. } => tokio::spawn(task),
        }
    }

    /// Like [`Tasks::spawn`], for a task whose steps are short. A thread that wakes it within
    /// [`run_woken_here`] runs it. In a simulation it is an ordinary task.
    #[track_caller]
    pub fn spawn_portable(&self, task: BoxFuture<'static, ()>) {
        match &self.0.executor {
            Executor::Runtime(runtime) => portable::spawn(runtime, task),
            Executor::Simulated { .. } => drop(self.spawn(task)),
        }
    }

    /// Runs `task` on these threads, and waits for its result. It runs on if the caller is dropped.
    ///
    /// # Panics
    /// If `task` does.
    #[track_caller]
    pub fn run<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        task: F,
    ) -> impl Future<Output = T> + Send + use<T, F> {
        joined(self.spawn(task))
    }

    /// Runs work that may wait for a disk, off the threads that serve sockets. If the runtime shuts
    /// down before the work begins, this never returns; see [`joined`].
    ///
    /// # Panics
    /// If `work` does.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        unboxed(self.blocking_boxed(Box::new(|| boxed(work()))).await)
    }

    /// Neither generic nor `async`, since each crate that awaits such a function compiles it again.
    fn blocking_boxed(
        &self,
        work: Box<dyn FnOnce() -> AnyResult + Send>,
    ) -> BoxFuture<'static, AnyResult> {
        match &self.0.executor {
            Executor::Runtime(runtime) => Box::pin(runtime.spawn_blocking(work).then(result_of)),
            Executor::Simulated { disk_latency, runner: None } => {
                Box::pin(tokio::time::sleep(disk_latency()).map(|()| work()))
            }
            Executor::Simulated { disk_latency, runner: Some(runner) } => {
                let latency = disk_latency();
                let runner = runner.clone();
                // A task of its own: as on a thread, the job runs on if its caller is dropped.
                let job: BoxFuture<'static, AnyResult> = Box::pin(async move {
                    tokio::time::sleep(latency).await;
                    run_job(&runner, work).await
                });
                Box::pin(tokio::spawn(job).then(result_of))
            }
        }
    }

    /// How many threads run the tasks.
    pub fn threads(&self) -> usize {
        match &self.0.executor {
            Executor::Runtime(runtime) => runtime.metrics().num_workers(),
            Executor::Simulated { .. } => 1,
        }
    }

    /// How long these threads have worked, all together.
    pub fn busy_time(&self) -> Duration {
        let Executor::Runtime(runtime) = &self.0.executor else { return Duration::ZERO };
        let metrics = runtime.metrics();
        (0..metrics.num_workers()).map(|thread| metrics.worker_total_busy_duration(thread)).sum()
    }

    /// The longest time that the thread has lately worked without a pause; `None` if that is not measured.
    pub fn longest_block(&self) -> Option<Duration> {
        match &self.0.thread {
            Thread::Unwatched => None,
            Thread::Watched(blocks) => Some(blocks.longest()),
            Thread::Simulated(thread) => Some(thread.blocks.longest()),
        }
    }

    /// Gives the processor to another thread. Long background work calls this often: a thread that
    /// wakes up may otherwise wait milliseconds until the running one has used up its time slice.
    pub fn yield_thread(&self) {
        match &self.0.executor {
            Executor::Runtime(_) => thread::yield_now(),
            Executor::Simulated { .. } => {}
        }
    }

    /// Starts a worker: `handle` gets all jobs that came while it was busy with the last ones, in
    /// the order of submission, and may block. It ends when every [`Worker`] is dropped and the
    /// jobs submitted until then are done. In production it is a thread named `name`.
    pub fn worker<J: Send + 'static>(
        &self,
        name: &str,
        mut handle: impl FnMut(Vec<J>) + Send + 'static,
    ) -> Worker<J> {
        match &self.0.executor {
            Executor::Runtime(_) => {
                Worker(JobSender::Thread(Arc::new(WorkerThread::start(name, handle))))
            }
            Executor::Simulated { disk_latency, runner } => {
                let disk_latency = disk_latency.clone();
                let runner = runner.clone();
                let (sender, mut receiver) = async_mpsc::unbounded_channel::<J>();
                spawn_simulated(Box::pin(async move {
                    while let Some(first) = receiver.recv().await {
                        tokio::time::sleep(disk_latency()).await;
                        let mut jobs = vec![first];
                        while let Ok(job) = receiver.try_recv() {
                            jobs.push(job);
                        }
                        let round = move || {
                            handle(jobs);
                            handle
                        };
                        handle = match &runner {
                            Some(runner) => run_job(runner, round).await,
                            None => round(),
                        };
                    }
                }));
                Worker(JobSender::Task(sender))
            }
        }
    }
}

/// Not generic, as [`Tasks::spawn_boxed`].
fn spawn_simulated(task: BoxFuture<'static, ()>) {
    let task: BoxFuture<'static, AnyResult> = Box::pin(task.map(boxed));
    tokio::spawn(task);
}

/// Has `runner` do the work. A panic reaches the caller, whichever task resumed the job last.
async fn run_job<T: Send + 'static>(
    runner: &JobRunner,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (sender, mut result) = oneshot::channel();
    runner(Box::new(move || _ = sender.send(catch_unwind(AssertUnwindSafe(work))))).await;
    let result = result.try_recv().expect("a runner ends its job");
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Takes jobs for one worker. The queue has no limit; the submitter must bound its jobs.
pub struct Worker<J>(JobSender<J>);

enum JobSender<J> {
    Thread(Arc<WorkerThread<J>>),
    Task(async_mpsc::UnboundedSender<J>),
}

impl<J> Clone for Worker<J> {
    fn clone(&self) -> Self {
        Worker(match &self.0 {
            JobSender::Thread(sender) => JobSender::Thread(sender.clone()),
            JobSender::Task(sender) => JobSender::Task(sender.clone()),
        })
    }
}

impl<J> Worker<J> {
    /// Hands over a job; never blocks. False when the worker has ended.
    pub fn submit(&self, job: J) -> bool {
        match &self.0 {
            JobSender::Thread(thread) => thread.submit(job),
            JobSender::Task(sender) => sender.send(job).is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    async fn every_job_is_done_in_order(tasks: Tasks) {
        let done = Arc::new(Mutex::new(Vec::new()));
        let (ended, end) = tokio::sync::oneshot::channel();
        let mut ended = Some(ended);
        let worker = tasks.worker("jobs", {
            let done = done.clone();
            move |jobs: Vec<u32>| {
                let mut done = done.lock().unwrap();
                done.extend(jobs);
                if done.len() == 100
                    && let Some(ended) = ended.take()
                {
                    ended.send(()).unwrap();
                }
            }
        });
        for job in 0..100 {
            assert!(worker.submit(job));
        }
        end.await.unwrap();
        assert_eq!(*done.lock().unwrap(), (0..100).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_thread_does_every_job_in_order() {
        every_job_is_done_in_order(Tasks::on(Handle::current())).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_simulated_worker_does_every_job_in_order() {
        every_job_is_done_in_order(Tasks::simulated(Duration::from_millis(3))).await;
        every_job_is_done_in_order(with_runner()).await;
    }

    #[test]
    fn work_for_a_runtime_that_has_shut_down_does_not_panic() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let tasks = Tasks::on(runtime.handle().clone());
        drop(runtime);
        assert_eq!(tasks.blocking(|| 7).now_or_never(), None);
    }

    #[tokio::test]
    #[should_panic(expected = "the disk is on fire")]
    async fn a_panic_in_blocking_work_reaches_the_caller() {
        Tasks::on(Handle::current()).blocking(|| panic!("the disk is on fire")).await
    }

    fn with_runner() -> Tasks {
        let runner: JobRunner = Arc::new(|job| Box::pin(async move { job() }));
        Tasks::simulated_with(|| Duration::from_millis(3), runner)
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_of_a_runner_runs_on_without_its_caller() {
        let tasks = with_runner();
        let (done, is_done) = oneshot::channel();
        let job = tasks.blocking(move || done.send(()));
        assert!(tokio::time::timeout(Duration::from_millis(1), job).await.is_err());
        is_done.await.unwrap();
    }
}
