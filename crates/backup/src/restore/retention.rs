//! Keeps restored records for one retention period from the restore.
//!
//! The request that ends a topic's hold also gives it a restore time, so retention never sees the topic without one
//! of the two. Brokers treat no record of the topic as older than that time.

use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::report::{self, NodeReport};

use crate::limits::MAX_NAMED_TOPICS;
use crate::manifest::{Manifest, Topic};
use crate::retry::{cannot, retry};

/// The name under which the cluster stores a topic's restore time. DescribeConfigs does not list it.
pub const RESTORE_TIME: &str = "millrace.restore.time.ms";

/// The feature, and its level from which brokers know restore times.
const FEATURE: &str = "millrace.records.version";
const LEVEL: i16 = 11;

/// Without restore times, a record counts as lost if less than its `retention.ms` divided by this remains.
const LEAST_SHARE_LEFT: i64 = 10;

/// Refuses a restore whose records the cluster would delete, because it does not have restore times yet.
pub async fn check(cluster: &ClusterClient, manifest: &Manifest) -> Result<(), Failure> {
    if has_restore_times(cluster).await? {
        return Ok(());
    }
    let now_ms = cluster_time_ms(cluster).await?;
    let expiring = manifest.topics.iter().filter(|(_, topic)| is_expiring(topic, now_ms));
    let names = Vec::from_iter(expiring.map(|(name, _)| name.as_str()));
    if names.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "nothing was restored, because retention would delete records of {} topic(s) soon after \
         the restore, such as {}. Brokers keep restored records once the upgrade to 0.6.0 is \
         finalized; upgrade all nodes, and run: millrace features upgrade --feature \
         {FEATURE}={LEVEL}\nOr restore these topics with --config retention.ms=-1.",
        names.len(),
        names[..names.len().min(MAX_NAMED_TOPICS)].join(", ")
    )))
}

/// The value of [`RESTORE_TIME`] for topics that are complete now; `None` if the cluster does not have restore times.
pub async fn restore_time(cluster: &ClusterClient) -> Result<Option<String>, Failure> {
    if !has_restore_times(cluster).await? {
        return Ok(None);
    }
    Ok(Some(cluster_time_ms(cluster).await?.to_string()))
}

async fn has_restore_times(cluster: &ClusterClient) -> Result<bool, Failure> {
    retry(cluster, || cluster.has_finalized_0_6()).await.map_err(cannot("read the feature levels"))
}

/// A broker's clock, since retention does not go by the clock of this machine.
async fn cluster_time_ms(cluster: &ClusterClient) -> Result<i64, Failure> {
    let request =
        DescribeClusterRequest { unknown_tagged_fields: report::question(), ..Default::default() };
    let response = retry(cluster, || cluster.call(&request)).await;
    let fields = response.map_err(cannot("read a broker's clock"))?.unknown_tagged_fields;
    let reported = report::read::<NodeReport>(&fields).map(|node| node.wall_ms);
    Ok(reported.unwrap_or_else(|| cluster.host().clock.wall().get()))
}

fn is_expiring(topic: &Topic, now_ms: i64) -> bool {
    let Ok(retention_ms @ 0..) = topic.value("retention.ms").trim().parse::<i64>() else {
        return false;
    };
    let limit_ms = now_ms.saturating_sub(retention_ms - retention_ms / LEAST_SHARE_LEFT);
    topic.value("cleanup.policy").contains("delete")
        && topic.files().filter_map(|file| file.oldest_ms).any(|time_ms| time_ms < limit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{DataFile, Partition};

    #[test]
    fn records_expire_only_under_a_limit_that_is_nearly_reached() {
        for (policy, retention_ms, oldest_ms, expected) in [
            ("delete", "1000", 8000, true),
            ("compact,delete", "1000", 9050, true),
            ("delete", "1000", 9200, false),
            ("delete", "-1", 0, false),
            ("compact", "1000", 0, false),
        ] {
            let files = vec![DataFile { oldest_ms: Some(oldest_ms), ..DataFile::default() }];
            let settings = [("cleanup.policy", policy), ("retention.ms", retention_ms)];
            let topic = Topic {
                settings: settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
                partitions: vec![Partition { files, ..Partition::default() }],
                ..Topic::default()
            };
            assert_eq!(is_expiring(&topic, 10_000), expected, "{settings:?} {oldest_ms}");
        }
    }
}
