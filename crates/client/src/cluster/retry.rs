//! Repeats a call that failed, for a limited time.

use std::fmt::Display;
use std::time::Duration;

use futures::future::BoxFuture;

use super::{ClusterClient, MAX_TOPICS_PER_REQUEST, RETRY_BACKOFF};
use crate::ClientError;

/// After which errors, how soon and for how long [`ClusterClient::retry_with`] tries again.
pub struct RetryPolicy<'a, E = ClientError> {
    /// What the call is about, such as a topic. [`ClusterClient::longest_wait`] shows it with the
    /// last error. Retries without a subject are not shown.
    pub subject: Option<&'a str>,
    /// Whether another attempt may succeed after this error.
    pub is_retriable: fn(&E) -> bool,
    /// The pause before each retry.
    pub pause: Duration,
    /// What happens to the client's metadata before each retry.
    pub refresh: Refresh<'a>,
    /// When a failure is final.
    pub limit: RetryLimit,
}

/// What happens to a client's metadata between two attempts.
#[derive(Clone, Copy)]
pub enum Refresh<'a> {
    /// The metadata stay as they are.
    Nothing,
    /// The next request that any broker can answer goes to another broker.
    OtherBroker,
    /// Another broker is asked for the metadata of this topic.
    Topic(&'a str),
}

/// The time after which a failed attempt is not repeated.
#[derive(Clone, Copy)]
pub enum RetryLimit {
    /// Counted from the start of the first attempt.
    FromStart(Duration),
    /// Counted from the end of the first attempt, so an attempt that timed out can be repeated.
    FromFirstFailure(Duration),
}

impl ClusterClient {
    /// Repeats an attempt while its error is retriable, at most for the request timeout. Each retry
    /// asks another broker.
    pub async fn retry<T, F>(
        &self,
        subject: &str,
        attempt: impl Fn() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let policy = RetryPolicy { refresh: Refresh::OtherBroker, ..self.retry_policy(subject) };
        self.retry_with(&policy, attempt).await
    }

    /// Repeats an attempt as `policy` says, and returns the outcome of the last one.
    pub async fn retry_with<T, E: Display, F>(
        &self,
        policy: &RetryPolicy<'_, E>,
        attempt: impl Fn() -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let clock = &self.host().clock;
        let (limit, mut since) = match policy.limit {
            RetryLimit::FromStart(limit) => (limit, Some(clock.now())),
            RetryLimit::FromFirstFailure(limit) => (limit, None),
        };
        let mut retries = self.retries();
        loop {
            match attempt().await {
                Err(error) if (policy.is_retriable)(&error) => {
                    let now = clock.now();
                    if now - *since.get_or_insert(now) >= limit {
                        return Err(error);
                    }
                    if let Some(subject) = policy.subject {
                        retries.failed(&subject, &error);
                    }
                }
                outcome => return outcome,
            }
            self.prepare_retry(policy.pause, policy.refresh).await;
        }
    }

    /// Asks another broker for a topic's metadata, a moment after a retriable error.
    pub async fn refresh_after_error(&self, topic: &str) {
        self.prepare_retry(RETRY_BACKOFF, Refresh::Topic(topic)).await;
    }

    /// Like [`ClusterClient::refresh_after_error`] for many topics, with one pause for all.
    pub(crate) async fn refresh_all_after_error(&self, topics: &[&str]) {
        self.prepare_retry(RETRY_BACKOFF, Refresh::OtherBroker).await;
        for some in topics.chunks(MAX_TOPICS_PER_REQUEST) {
            // If no broker answers now, the next attempt fails.
            if Box::pin(self.refresh(Some(some), false)).await.is_err() {
                break;
            }
        }
    }

    /// The usual policy: Kafka's retriable errors and a short pause, until the request timeout.
    pub(crate) fn retry_policy<'a>(&self, subject: &'a str) -> RetryPolicy<'a> {
        RetryPolicy {
            subject: Some(subject),
            is_retriable: ClientError::is_retriable,
            pause: RETRY_BACKOFF,
            refresh: Refresh::Nothing,
            limit: RetryLimit::FromStart(self.request_timeout()),
        }
    }

    /// Pauses and refreshes. The future is boxed because a refresh has retries of its own.
    fn prepare_retry<'a>(&'a self, pause: Duration, refresh: Refresh<'a>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if !matches!(refresh, Refresh::Nothing) {
                self.note_stale_metadata();
            }
            tokio::time::sleep(pause).await;
            if let Refresh::Topic(topic) = refresh {
                // If no broker answers now, the next attempt fails.
                let _ = self.refresh(Some(&[topic]), false).await;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use millrace_model::ErrorCode;
    use tokio::time::Instant;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Fails every attempt after two seconds. Returns the number of attempts and their total time.
    async fn fail_with(code: ErrorCode, limit: RetryLimit) -> (u32, Duration) {
        // The attempts make no request, so the client never connects.
        let cluster = ClusterClient::new(&crate::this_host(), "unused:1", "", SECOND).unwrap();
        let policy = RetryPolicy { pause: SECOND, limit, ..cluster.retry_policy("orders") };
        let attempts = Cell::new(0);
        let attempt = || async {
            assert_eq!(cluster.longest_wait().is_some(), attempts.get() > 0);
            attempts.set(attempts.get() + 1);
            tokio::time::sleep(2 * SECOND).await;
            Err::<(), _>(ClientError::of(code))
        };
        let began = Instant::now();
        let error = cluster.retry_with(&policy, attempt).await.unwrap_err();
        assert_eq!(error.code(), Some(code));
        assert_eq!(cluster.longest_wait(), None);
        (attempts.get(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn only_retriable_errors_are_retried_and_only_within_the_limit() {
        use RetryLimit::{FromFirstFailure, FromStart};
        for (code, limit, attempts, seconds) in [
            (ErrorCode::InvalidRequest, FromStart(60 * SECOND), 1, 2),
            (ErrorCode::NotController, FromStart(2 * SECOND), 1, 2),
            (ErrorCode::NotController, FromStart(6 * SECOND), 3, 8),
            (ErrorCode::NotController, FromFirstFailure(2 * SECOND), 2, 5),
        ] {
            assert_eq!(fail_with(code, limit).await, (attempts, seconds * SECOND));
        }
    }
}
