//! Splits an erasure into orders that the cluster accepts, gives them, and waits for them.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::ClusterClient;
use millrace_client::admin::erasures::{ErasurePlan, PlannedTopic};
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_model::limits::{MAX_ERASURE_KEYS, MAX_ERASURE_PARTITIONS, MAX_ERASURE_TOPICS};
use millrace_model::{ErrorCode, Uuid};
use serde_json::json;

use super::{DEFAULT_WAIT_SECONDS, status};

/// The orders of one command.
pub struct Orders<'a> {
    cluster: &'a ClusterClient,
    /// How long to wait for each order.
    wait: Duration,
    output: Output,
    /// The orders that have not been waited for, the oldest first.
    open: VecDeque<Uuid>,
    removed: i64,
}

impl<'a> Orders<'a> {
    pub fn new(cluster: &'a ClusterClient, wait: Duration, output: Output) -> Orders<'a> {
        Orders { cluster, wait, output, open: VecDeque::new(), removed: 0 }
    }

    /// The copies of records that the complete orders have removed.
    pub fn removed(&self) -> i64 {
        self.removed
    }

    /// Orders the erasure of `keys` up to the ends of `topics`. Prints the id and the `purpose` of each order.
    pub async fn start(
        &mut self,
        topics: &[PlannedTopic],
        keys: &[Bytes],
        purpose: &str,
    ) -> Result<(), Failure> {
        // Each order reads its topics once, so a topic gets as few orders as possible.
        for keys in keys.chunks(MAX_ERASURE_KEYS) {
            let mut rest = topics;
            while !rest.is_empty() {
                let partitions = rest.iter().map(|topic| topic.ends.len());
                let (topics, later) = rest.split_at(topics_of_one_order(partitions, keys.len()));
                let plan = self.cluster.plan_erasure_up_to(topics.to_vec(), keys);
                Box::pin(self.give(&plan, purpose)).await?;
                rest = later;
            }
        }
        Ok(())
    }

    /// Waits for the open orders, unless the user does not want that. Fails if one does not complete in time.
    pub async fn wait(&mut self) -> Result<(), Failure> {
        let mut outcome = Ok(());
        while !self.wait.is_zero()
            && let Some(id) = self.open.pop_front()
        {
            // The others probably wait for the same thing.
            let wait = if outcome.is_ok() { self.wait } else { Duration::ZERO };
            outcome = outcome.and(self.wait_for(id, wait).await);
        }
        outcome
    }

    async fn wait_for(&mut self, id: Uuid, wait: Duration) -> Result<(), Failure> {
        self.removed += status::show(self.cluster, id, wait, self.output).await?;
        Ok(())
    }

    async fn give(&mut self, plan: &ErasurePlan, purpose: &str) -> Result<(), Failure> {
        let id = plan.id;
        while let Err(error) = self.cluster.order_erasure(plan).await {
            // The cluster limits the number of open orders.
            if error.code() == Some(ErrorCode::PolicyViolation)
                && let Some(oldest) = self.open.pop_front()
            {
                let wait = self.wait.max(Duration::from_secs(DEFAULT_WAIT_SECONDS.into()));
                self.wait_for(oldest, wait).await.map_err(|_| {
                    Failure::new(format!(
                        "Some keys were not erased: {error} Run the command again when erasure \
                         {oldest} is complete."
                    ))
                })?;
            } else if error.is_temporary() {
                return Err(Failure::new(format!(
                    "{error}; run `millrace erase --status {id}` to see whether the erasure has started"
                )));
            } else {
                return Err(error.into());
            }
        }
        self.open.push_back(id);
        let text = format!("Started erasure {id}{purpose}.");
        self.output.print(text, &json!({"ordered": id.to_string()}));
        Ok(())
    }
}

/// How many topics fit into one order, given the number of `partitions` of each and of `keys`; at least one.
fn topics_of_one_order(partitions: impl Iterator<Item = usize>, keys: usize) -> usize {
    let mut total = 0;
    let fitting =
        partitions.take(MAX_ERASURE_TOPICS.min(MAX_ERASURE_KEYS / keys)).take_while(|count| {
            total += count;
            total <= MAX_ERASURE_PARTITIONS
        });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_stays_within_each_limit() {
        for (partitions, keys, topics) in
            [(1, 1, 100), (1, 3_000, 3), (1, 10_000, 1), (4_000, 1, 2), (20_000, 1, 1)]
        {
            assert_eq!(topics_of_one_order(std::iter::repeat_n(partitions, 500), keys), topics);
        }
    }
}
