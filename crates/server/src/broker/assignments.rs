//! Tells the controller which log directory holds each replica of this broker (KIP-858). The controller
//! needs it to know which replicas are lost with a failed directory.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::{BrokerId, DirectoryId, ErrorCode, PartitionId};
use millrace_quorum::Quorum;
use tokio::sync::mpsc;

use millrace_data_path::node::Node;

/// Most assignments in one request (Kafka's `MAX_ASSIGNMENTS_PER_REQUEST`).
const MAX_ASSIGNMENTS: usize = 2250;

/// How long to wait after an attempt that failed.
const RETRY: Duration = Duration::from_millis(500);

/// How long to wait before the directories of partitions without a leader are reported again.
const LEADERLESS_RETRY: Duration = Duration::from_secs(5);

/// The queue of assignments to report; cheap to clone.
#[derive(Clone)]
pub(super) struct DirectoryAssignments(mpsc::UnboundedSender<(PartitionId, DirectoryId)>);

impl DirectoryAssignments {
    /// Starts the task that reports to the controller until the node stops.
    pub(super) fn start(node: &Node) -> DirectoryAssignments {
        let (sender, receiver) = mpsc::unbounded_channel();
        let reporting = report_assignments(node.id, node.quorum.clone(), receiver);
        node.spawn("directory assignments", reporting);
        DirectoryAssignments(sender)
    }

    /// Reports the directory of a replica. The queue is bounded by the replicas of this broker
    /// and the failures of its directories.
    pub(super) fn report(&self, id: PartitionId, directory: DirectoryId) {
        // The receiver ends only with the node.
        let _ = self.0.send((id, directory));
    }
}

async fn report_assignments(
    me: BrokerId,
    quorum: Quorum,
    mut receiver: mpsc::UnboundedReceiver<(PartitionId, DirectoryId)>,
) {
    let mut waiting = BTreeMap::new();
    let mut leaderless = BTreeMap::new();
    loop {
        if waiting.is_empty() {
            tokio::select! {
                biased;
                reported = receiver.recv() => {
                    let Some((id, directory)) = reported else { return };
                    leaderless.remove(&id);
                    waiting.insert(id, directory);
                }
                () = tokio::time::sleep(LEADERLESS_RETRY), if !leaderless.is_empty() => {
                    waiting = std::mem::take(&mut leaderless);
                }
            }
        }
        // Only the newest directory of a replica counts.
        while let Ok((id, directory)) = receiver.try_recv() {
            leaderless.remove(&id);
            waiting.insert(id, directory);
        }
        let image = quorum.image();
        waiting.retain(|id, directory| {
            let known = image.partition(*id).and_then(|known| known.directory(me));
            known.is_some_and(|known| known != *directory)
        });
        let first = waiting.iter().take(MAX_ASSIGNMENTS);
        let batch: Vec<_> = first.map(|(id, directory)| (*id, *directory)).collect();
        if batch.is_empty() {
            continue;
        }
        match quorum.assign_directories(batch.clone()).await {
            Ok(codes) => {
                batch.iter().for_each(|(id, _)| _ = waiting.remove(id));
                let answered = batch.into_iter().zip(codes);
                let refused = answered.filter(|(_, code)| *code == ErrorCode::LeaderNotAvailable);
                leaderless.extend(refused.map(|(assignment, _)| assignment));
            }
            Err(error) => {
                tracing::debug!(%error, "cannot report the directories of replicas; retrying");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}
