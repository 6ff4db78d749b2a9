//! Says whether an erasure is complete, or which replicas it waits for.

use std::time::Duration;

use millrace_client::ClusterClient;
use millrace_client::admin::erasures::{Awaited, Erasure, WaitReason};
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_host::Backoff;
use millrace_model::Uuid;
use serde_json::{Value, json};

/// The pauses between two looks at an open erasure.
const LOOKS: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_millis(500));

/// What a cancelled erasure leaves.
pub const AFTER_CANCELLING: &str = "Records that were already removed stay removed. Replicas and \
                                    tiers that the erasure has not reached serve the records \
                                    again, until you erase the keys again.";

/// Prints an erasure once it has ended or `wait` has passed. Fails unless it is complete. Returns how many copies of
/// records it has removed.
pub async fn show(
    cluster: &ClusterClient,
    id: Uuid,
    wait: Duration,
    output: Output,
) -> Result<i64, Failure> {
    let clock = &cluster.host().clock;
    let deadline = clock.now() + wait;
    let mut backoff = LOOKS;
    loop {
        let erasure = cluster.describe_erasure(id).await?.ok_or_else(|| {
            Failure::new(format!(
                "The cluster has no erasure {id}; --status without an id lists all erasures."
            ))
        })?;
        let is_complete = erasure.completed_at.is_some();
        if is_complete || erasure.cancelled_at.is_some() || clock.now() >= deadline {
            output.print(text(&erasure), &document(&erasure));
            return if is_complete { Ok(erasure.records) } else { Err(Failure::silent(1)) };
        }
        backoff.pause().await;
    }
}

/// Prints all erasures.
pub async fn list(cluster: &ClusterClient, output: Output) -> Result<(), Failure> {
    let mut table = Table::new(&["ID", "STATE", "ORDERED", "BY", "KEYS", "COPIES", "TOPICS"]);
    for erasure in cluster.list_erasures().await? {
        table.row([
            erasure.id.to_string(),
            match (erasure.completed_at, erasure.cancelled_at) {
                (Some(_), _) => "complete".to_owned(),
                (None, Some(_)) => "cancelled".to_owned(),
                (None, None) => "open".to_owned(),
            },
            erasure.ordered_at.to_utc().to_string(),
            erasure.principal.escape_debug().to_string(),
            erasure.keys.to_string(),
            erasure.records.to_string(),
            erasure.topics.join(","),
        ]);
        output.json(&document(&erasure));
    }
    table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
    Ok(())
}

fn text(erasure: &Erasure) -> String {
    let Erasure { id, records, waits_for, .. } = erasure;
    if erasure.completed_at.is_some() {
        return format!("Erasure {id} is complete: {records} copies of records were removed.");
    }
    if erasure.cancelled_at.is_some() {
        return format!("Erasure {id} was cancelled. {AFTER_CANCELLING}");
    }
    let mut lines = vec![format!("Erasure {id} is not complete. It is waiting for:")];
    lines.extend(waits_for.iter().map(|wait| format!("  {}", line(wait))));
    if waits_for.is_empty() {
        lines.push("  the last report of a broker".to_owned());
    }
    let mut advice = Vec::from_iter(waits_for.iter().map(|wait| words(wait.reason).1));
    advice.sort_unstable();
    advice.dedup();
    lines.extend(advice.into_iter().map(str::to_owned));
    lines.push(format!(
        "The erasure continues in the background; see `millrace erase --status {id}`."
    ));
    lines.join("\n")
}

fn line(wait: &Awaited) -> String {
    let who = wait.broker.map_or_else(|| "a leader".to_owned(), |id| format!("broker {id}"));
    let mut what = match partitions(wait).join(", ") {
        none if none.is_empty() => "leftover files".to_owned(),
        names => names,
    };
    if wait.more_partitions > 0 {
        what += &format!(" and {} more", wait.more_partitions);
    }
    format!("{who} ({}): {what}", words(wait.reason).0)
}

fn partitions(wait: &Awaited) -> Vec<String> {
    wait.partitions.iter().map(|(topic, index)| format!("{topic}-{index}")).collect()
}

/// A reason's name, and what helps.
fn words(reason: WaitReason) -> (&'static str, &'static str) {
    const MOVE: &str = "Bring the replica back, or reassign its partition to another broker.";
    match reason {
        WaitReason::Erasing => (
            "erasing",
            "A running broker also waits for open transactions, and for damaged directories that \
             are set aside, which `millrace doctor` lists. Its log says what it cannot erase.",
        ),
        WaitReason::Offline => ("offline", MOVE),
        WaitReason::Unregistered => ("not registered", MOVE),
        WaitReason::FailedDirectory => ("failed directory", MOVE),
        WaitReason::Tier => (
            "tier",
            "The partition's leader rewrites the tiered data, so it needs access to the object \
             store.",
        ),
    }
}

fn document(erasure: &Erasure) -> Value {
    let wait = |wait: &Awaited| {
        json!({
            "broker": wait.broker.map(|id| id.get()), "reason": words(wait.reason).0,
            "partitions": partitions(wait), "morePartitions": wait.more_partitions,
        })
    };
    json!({
        "id": erasure.id.to_string(), "principal": erasure.principal,
        "orderedAt": erasure.ordered_at.get(), "completedAt": erasure.completed_at.map(|at| at.get()),
        "cancelledAt": erasure.cancelled_at.map(|at| at.get()),
        "topics": erasure.topics, "keys": erasure.keys, "copies": erasure.records,
        "waitsFor": Vec::from_iter(erasure.waits_for.iter().map(wait)),
    })
}

#[cfg(test)]
mod tests {
    use millrace_model::BrokerId;

    use super::*;

    #[test]
    fn a_wait_names_the_broker_and_its_replicas() {
        let partitions = vec![("grades".to_owned(), 0), ("grades".to_owned(), 2)];
        let broker = Some(BrokerId(3));
        let wait = Awaited { broker, reason: WaitReason::Offline, partitions, more_partitions: 4 };
        assert_eq!(line(&wait), "broker 3 (offline): grades-0, grades-2 and 4 more");
        let reason = WaitReason::Erasing;
        let wait = Awaited { broker, reason, partitions: Vec::new(), more_partitions: 0 };
        assert_eq!(line(&wait), "broker 3 (erasing): leftover files");
    }
}
