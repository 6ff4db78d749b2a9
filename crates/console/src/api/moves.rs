//! Reassignments in progress (KIP-455): how far they are, what stops them, and their cancellation.

use std::collections::BTreeMap;

use futures::future::join_all;
use millrace_client::admin::partitions::Reassignment;
use millrace_client::{ClusterClient, TopicPartition};
use millrace_command_support::moves::{jobs, survey};
use millrace_model::{BrokerId, ErrorCode, set_of};
use millrace_protocol::messages::alter_moves_request::AlterMovesRequest;
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::messages::describe_moves_response::DescribeMovesResponse;
use millrace_protocol::moves::action;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{Call, long, once_shown, sum};
use crate::error::{Error, Kind, Result};
use crate::limits::{CANCELS_AT_ONCE, MAX_PAGE_ROWS, OPTIONAL_CALL_TIMEOUT};
use crate::params::invalid;

/// A reassignment in progress.
struct Move {
    partition: TopicPartition,
    from: Vec<BrokerId>,
    to: Vec<BrokerId>,
}

impl Move {
    /// The brokers that get a copy.
    fn added(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// The bytes of the moving replicas on each broker that has answered.
struct Sizes(BTreeMap<BrokerId, BTreeMap<TopicPartition, i64>>);

/// A page of the moves whose topic contains `q`, and the progress of all moves.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let active = client.list_reassignments().await?;
    let sizes = Sizes::ask(&client, &active).await;
    let moves = Vec::from_iter(active.iter().map(|(key, running)| move_of(key, running)));
    let wanted = moves.iter().filter(|running| is_wanted(&running.partition.0));
    let (total, rows) = params.page(wanted.collect())?;
    let topics = rows.iter().map(|running| running.partition.0.as_str()).collect();
    let layout = survey::places(&client, Some(topics)).await?;
    let numbers = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(|id| id.get()));
    let items = rows.iter().map(|running| {
        json!({
            "topic": running.partition.0,
            "partition": running.partition.1,
            "from": numbers(&running.from),
            "to": numbers(&running.to),
            "bytes": long(sizes.to_copy(running)),
            "copied": long(sizes.copied(running)),
            "obstacle": layout.obstacle(&running.partition, &running.to),
        })
    });
    Ok(json!({
        "total": total,
        "items": Value::from_iter(items),
        "cluster": status_of(&client).await.as_ref().map(jobs::document),
        "moving": moves.len(),
        "bytes": long(sum(moves.iter().map(|running| sizes.to_copy(running)))),
        "copied": long(sum(moves.iter().map(|running| sizes.copied(running)))),
    }))
}

/// The jobs and the balancer; `None` if the cluster does not tell, as Kafka does not.
async fn status_of(client: &ClusterClient) -> Option<DescribeMovesResponse> {
    let request = DescribeMovesRequest::default();
    timeout(OPTIONAL_CALL_TIMEOUT, client.describe_moves(&request)).await.ok()?.ok()
}

/// Cancels the job with the field `id`.
pub async fn cancel_job(Call { client, params, .. }: Call) -> Result<Value> {
    let job_id = params.text("id")?.parse().map_err(|_| invalid("id", "is not the id of a job"))?;
    match client
        .alter_moves(&AlterMovesRequest { action: action::CANCEL, job_id, ..Default::default() })
        .await
    {
        Err(error) if error.code() == Some(ErrorCode::NoReassignmentInProgress) => {
            Err(Kind::Conflict.because("The job has already ended; nothing was changed."))
        }
        cancelled => Ok(cancelled.map(|_| json!({}))?),
    }
}

/// Lets the balancer resume.
pub async fn resume(Call { client, .. }: Call) -> Result<Value> {
    client.alter_moves(&AlterMovesRequest { action: action::RESUME, ..Default::default() }).await?;
    Ok(json!({}))
}

/// Cancels the move of one partition.
pub async fn cancel(Call { client, params, .. }: Call) -> Result<Value> {
    let key = (params.text("topic")?.to_owned(), params.number("partition")?);
    match client.alter_reassignments(&[(&key, None)], true).await?.remove(&key) {
        Some(Err(error)) if error.code() == Some(ErrorCode::NoReassignmentInProgress) => {
            Err(Kind::Conflict.because("The move has already finished; nothing was changed."))
        }
        Some(Err(error)) => Err(error.into()),
        _ => {
            once_shown(|| async { Ok(!client.list_reassignments().await?.contains_key(&key)) })
                .await
        }
    }
}

/// Cancels all moves. The answer counts the refusals, and names the first of them.
pub async fn cancel_all(Call { client, .. }: Call) -> Result<Value> {
    let mut cancelled = 0;
    // A job would start its next moves.
    if let Some(job) = status_of(&client).await.as_ref().and_then(jobs::running) {
        let request =
            AlterMovesRequest { action: action::CANCEL, job_id: job.job_id, ..Default::default() };
        match client.alter_moves(&request).await {
            Err(error) if error.code() == Some(ErrorCode::NoReassignmentInProgress) => {}
            outcome => cancelled += outcome.map(|_| job.moves_left)?,
        }
    }
    let active = client.list_reassignments().await?;
    let targets = Vec::from_iter(active.keys().map(|key| (key, None)));
    let mut failures = Vec::new();
    for batch in targets.chunks(CANCELS_AT_ONCE) {
        for ((topic, partition), result) in client.alter_reassignments(batch, true).await? {
            match result {
                Ok(()) => cancelled += 1,
                Err(error) if error.code() == Some(ErrorCode::NoReassignmentInProgress) => {}
                Err(error) => {
                    let reason = Error::from(error).message;
                    failures
                        .push(json!({"topic": topic, "partition": partition, "reason": reason}));
                }
            }
        }
    }
    let failed = failures.len();
    failures.truncate(MAX_PAGE_ROWS);
    once_shown(|| async { Ok(client.list_reassignments().await?.len() <= failed) }).await?;
    Ok(json!({"done": cancelled, "failed": failed, "failures": failures}))
}

impl Sizes {
    async fn ask(client: &ClusterClient, active: &BTreeMap<TopicPartition, Reassignment>) -> Sizes {
        let brokers = set_of(active.values().flat_map(|one| &one.replicas).copied());
        let calls = brokers.into_iter().map(|broker| async move {
            let moving = Vec::from_iter(active.keys());
            let answer =
                timeout(OPTIONAL_CALL_TIMEOUT, client.describe_logs(broker, &moving)).await;
            let logs = answer.ok()?.ok()?.into_iter().flat_map(|directory| directory.replicas);
            let moving = logs.filter(|(key, log)| !log.is_future && active.contains_key(key));
            Some((broker, moving.map(|(key, log)| (key, log.size_bytes)).collect()))
        });
        Sizes(join_all(calls).await.into_iter().flatten().collect())
    }

    /// The size of the largest old replica.
    fn source(&self, running: &Move) -> Option<i64> {
        running.from.iter().filter_map(|id| self.0.get(id)?.get(&running.partition)).max().copied()
    }

    /// The bytes of all new replicas when the move ends.
    fn to_copy(&self, running: &Move) -> Option<i64> {
        sum(running.added().map(|_| self.source(running)))
    }

    /// The bytes that the new replicas have now.
    fn copied(&self, running: &Move) -> Option<i64> {
        sum(running.added().map(|id| {
            let size = self.0.get(&id)?.get(&running.partition).copied().unwrap_or(0);
            Some(size.min(self.source(running)?))
        }))
    }
}

/// The replicas before and after a reassignment. [`Sizes`] has their bytes.
fn move_of(
    key: &TopicPartition,
    Reassignment { replicas, adding, removing }: &Reassignment,
) -> Move {
    let without = |left_out: &[BrokerId]| {
        Vec::from_iter(replicas.iter().copied().filter(|id| !left_out.contains(id)))
    };
    Move { partition: key.clone(), from: without(adding), to: without(removing) }
}
