//! Runs hyper's tasks on the host's runtimes.

use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_host::Tasks;

#[derive(Clone)]
pub(crate) struct TaskExecutor {
    pub(crate) tasks: Tasks,
    /// Whether a worker may send its messages itself; see [`Tasks::spawn_portable`].
    pub(crate) is_portable: bool,
}

impl<F: Future<Output: Send + 'static> + Send + 'static> hyper::rt::Executor<F> for TaskExecutor {
    fn execute(&self, task: F) {
        let task: BoxFuture<'static, ()> = Box::pin(task.map(drop));
        if self.is_portable {
            self.tasks.spawn_portable(task)
        } else {
            drop(self.tasks.spawn(task))
        }
    }
}
