//! Keeps the results of passes over all topics of a large cluster for a while, so that pages that
//! refresh themselves stay cheap.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use millrace_host::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use crate::error::Result;
use crate::limits::{MAX_KEPT_PASSES, PASS_REUSE_FACTOR};

/// The results of passes, by user and question, each with the time until which it is used.
#[derive(Default)]
pub struct Passes(Mutex<BTreeMap<(String, String), (Instant, Value)>>);

impl Passes {
    /// Drops all results, after the console has changed a topic.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// The kept result for a user and a question, or else the result of `pass`.
    pub async fn reuse_or(
        &self,
        key: (String, String),
        now: &(dyn Fn() -> Instant + Sync),
        pass: BoxFuture<'_, Result<Value>>,
    ) -> Result<Value> {
        let began = now();
        self.0.lock().retain(|_, (until, _)| began < *until);
        if let Some((_, result)) = self.0.lock().get(&key) {
            return Ok(result.clone());
        }
        let result = pass.await?;
        let until = now() + (now() - began) * PASS_REUSE_FACTOR;
        let mut kept = self.0.lock();
        if kept.len() < MAX_KEPT_PASSES {
            kept.insert(key, (until, result.clone()));
        }
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn ask(passes: &Passes, user: &str, fresh: u8) -> Value {
        let pass = Box::pin(async move {
            tokio::time::sleep(SECOND).await;
            Ok(fresh.into())
        });
        passes.reuse_or((user.to_owned(), String::new()), &Instant::now, pass).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_result_is_kept_for_its_user_and_for_a_while() {
        let passes = Passes::default();
        assert_eq!(ask(&passes, "alice", 1).await, 1);
        assert_eq!(ask(&passes, "bob", 2).await, 2);
        assert_eq!(ask(&passes, "alice", 3).await, 1);
        tokio::time::sleep(SECOND * PASS_REUSE_FACTOR).await;
        assert_eq!(ask(&passes, "alice", 4).await, 4);
        passes.clear();
        assert_eq!(ask(&passes, "alice", 5).await, 5);
    }
}
