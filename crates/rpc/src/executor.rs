//! Runs hyper's tasks on the host's runtimes.

use millrace_host::Tasks;

#[derive(Clone)]
pub(crate) struct TaskExecutor(pub(crate) Tasks);

impl<F: Future<Output: Send + 'static> + Send + 'static> hyper::rt::Executor<F> for TaskExecutor {
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}
