//! Repeats requests while leaders change, and words their errors.

use std::fmt::Display;

use futures::{StreamExt, TryStreamExt, stream};
use millrace_client::{ClientError, ClusterClient, Refresh, RetryLimit, RetryPolicy};
use millrace_command_support::failure::Failure;
use tokio::time::Instant;

use crate::limits::{CONCURRENCY, RETRY_BACKOFF};

/// The time for which a copy has made no progress. It may last for the client's request timeout.
#[derive(Default)]
pub struct Stall(Option<Instant>);

impl Stall {
    /// Pauses before the next try. False if the time is over.
    pub async fn pause(&mut self, cluster: &ClusterClient) -> bool {
        let now = cluster.host().clock.now();
        tokio::time::sleep(RETRY_BACKOFF).await;
        now - *self.0.get_or_insert(now) < cluster.request_timeout()
    }
}

/// Retries after temporary errors for the client's request timeout, counted from the first failure.
pub fn policy<'a>(cluster: &ClusterClient, refresh: Refresh<'a>) -> RetryPolicy<'a> {
    RetryPolicy {
        subject: None,
        is_retriable: ClientError::is_temporary,
        pause: RETRY_BACKOFF,
        refresh,
        limit: RetryLimit::FromFirstFailure(cluster.request_timeout()),
    }
}

/// Calls `ask` until it has no temporary error, within the limit of [`policy`].
pub async fn retry<T, F: Future<Output = Result<T, ClientError>>>(
    cluster: &ClusterClient,
    ask: impl Fn() -> F,
) -> Result<T, ClientError> {
    cluster.retry_with(&policy(cluster, Refresh::Nothing), || Box::pin(ask())).await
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
