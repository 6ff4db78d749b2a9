//! Which erasures the files of a snapshot have been through.
//!
//! A snapshot shares the files of the previous one, and those keep erased records. So each topic notes the mark of
//! its latest erasure, and is saved again when the cluster reports another one.

use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::erasure_marks;
pub use millrace_command_support::erasure_marks::{Marks as Erasures, is_outdated};
use millrace_command_support::failure::Failure;
use millrace_model::Uuid;

use crate::retry::{cannot, retry};

/// The latest erasure of each topic that has had one.
pub async fn of_cluster(cluster: &ClusterClient) -> Result<Erasures, Failure> {
    retry(cluster, || erasure_marks::latest(cluster)).await.map_err(cannot("list the erasures"))
}

/// For each topic, the id of the latest erasure that was not complete at `time_ms`.
pub async fn since(cluster: &ClusterClient, time_ms: i64) -> Result<Erasures, Failure> {
    let all = match retry(cluster, || cluster.erasures_for_reader()).await {
        Err(ClientError::NeedsMillrace { .. }) => Vec::new(),
        all => all.map_err(cannot("list the erasures"))?,
    };
    let mut latest = Erasures::new();
    for erasure in all {
        if erasure.completed_at.is_none_or(|completed| completed.get() >= time_ms) {
            latest.extend(erasure.topics.into_iter().map(|topic| (topic, erasure.id.to_string())));
        }
    }
    Ok(latest)
}

/// How a message names the erasure with this mark.
pub fn name_of(mark: &str) -> String {
    match erasure_marks::id_of(mark) {
        id if id == Uuid::ZERO.to_string() => "an erasure whose time the cluster forgot".into(),
        id => format!("erasure {id}"),
    }
}
