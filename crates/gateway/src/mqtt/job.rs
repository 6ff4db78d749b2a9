//! A task that ends with its owner.

use std::future::pending;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use millrace_host::TaskHandle;
use tokio::time::{Instant, sleep_until};

/// Yields the task's result, or `None` if the task has panicked. Dropping it aborts the task.
pub struct Job<T>(pub TaskHandle<T>);

impl<T: 'static> Future for Job<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_unpin(context).map(Result::ok)
    }
}

impl<T> Drop for Job<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns at `due`, or never.
pub async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => pending().await,
    }
}
