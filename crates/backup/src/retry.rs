//! Repeats requests while leaders change, and words their errors.

use std::fmt::Display;

use futures::{StreamExt, TryStreamExt, stream};
use millrace_client::{ClientError, ClusterClient};
use millrace_tools::failure::Failure;
use tokio::time::Instant;

use crate::limits::{CONCURRENCY, RETRY_BACKOFF};

/// Allows retries for the client's timeout, counted from the first failure.
#[derive(Default)]
pub struct Retries(Option<Instant>);

impl Retries {
    /// Pauses before the next try. False if the time is over.
    pub async fn pause(&mut self, cluster: &ClusterClient) -> bool {
        let now = cluster.machine().clock.now();
        tokio::time::sleep(RETRY_BACKOFF).await;
        now - *self.0.get_or_insert(now) < cluster.request_timeout()
    }
}

/// Whether the same request may succeed later.
pub fn is_temporary(error: &ClientError) -> bool {
    error.is_retriable() || matches!(error, ClientError::Timeout { .. })
}

/// Calls `ask` until it has no temporary error.
pub async fn retry<T, F: Future<Output = Result<T, ClientError>>>(
    cluster: &ClusterClient,
    ask: impl Fn() -> F,
) -> Result<T, ClientError> {
    let mut retries = Retries::default();
    loop {
        match Box::pin(ask()).await {
            Err(error) if is_temporary(&error) && retries.pause(cluster).await => {}
            outcome => return outcome,
        }
    }
}

/// Runs a few jobs at a time, until one fails. The results have the order of the jobs.
pub async fn concurrently<T>(
    jobs: impl Iterator<Item = impl Future<Output = Result<T, Failure>>>,
) -> Result<Vec<T>, Failure> {
    let jobs = jobs.map(Box::pin).enumerate();
    let jobs = jobs.map(|(place, job)| async move { job.await.map(|result| (place, result)) });
    let mut done: Vec<_> = stream::iter(jobs).buffer_unordered(CONCURRENCY).try_collect().await?;
    done.sort_unstable_by_key(|(place, _)| *place);
    Ok(done.into_iter().map(|(_, result)| result).collect())
}

/// Adds to an error what was being done.
pub fn cannot<E: Display>(doing: impl Display) -> impl FnOnce(E) -> Failure {
    move |error| Failure::new(format!("cannot {doing}: {error}"))
}
