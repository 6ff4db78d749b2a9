//! The result of a task. Results are boxed, so that all tasks share one copy of the runtime's code.

use std::any::Any;
use std::marker::PhantomData;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use tokio::task::{AbortHandle, JoinError, JoinHandle};

/// A result of any type. To box `()` allocates nothing.
pub(super) type AnyResult = Box<dyn Any + Send>;

pub(super) fn boxed<T: Send + 'static>(result: T) -> AnyResult {
    Box::new(result)
}

pub(super) fn unboxed<T: 'static>(result: AnyResult) -> T {
    *result.downcast().expect("a task returns the type that was boxed for it")
}

/// Yields the result of a task, or an error if the task has panicked or was aborted. Dropping it lets the
/// task run on.
#[derive(Debug)]
pub struct TaskHandle<T>(JoinHandle<AnyResult>, PhantomData<fn() -> T>);

impl<T> TaskHandle<T> {
    pub(super) fn of(task: JoinHandle<AnyResult>) -> TaskHandle<T> {
        TaskHandle(task, PhantomData)
    }

    /// Ends the task at its next pause.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// Can abort the task, and does not yield its result.
    pub fn abort_handle(&self) -> AbortHandle {
        self.0.abort_handle()
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T: 'static> Future for TaskHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map_ok(unboxed)
    }
}

/// The result of a task that is never aborted by its handle.
///
/// A runtime that shuts down cancels its tasks one by one, so the caller may outlive the task for a
/// moment. That is no fault: the caller then waits until it is dropped too.
///
/// # Panics
/// If the task does, with the task's own message.
pub async fn joined<T: 'static>(task: TaskHandle<T>) -> T {
    unboxed(result_of(task.0.await).await)
}

/// What [`joined`] makes of the end of a task.
pub(super) async fn result_of(ended: Result<AnyResult, JoinError>) -> AnyResult {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}
