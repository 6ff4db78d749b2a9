//! The counters and offsets from which a console draws its charts, of this broker and of the others.
//!
//! **A broker keeps no history and sets no timer for it.** It answers when the console of some
//! broker asks, and visits only active topics and the groups that the request calls for.

mod groups;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use millrace_model::{BrokerId, PartitionId, map_of, set_of};
use millrace_protocol::api::ApiKey;
use millrace_replication::TrafficTotals;
use millrace_rpc::proto::activity::activity_server::SERVICE_NAME;
pub use millrace_rpc::proto::activity::{ActivityReport, ActivityRequest, Counters, Limits};
use millrace_rpc::proto::activity::{Bucket, Topic};
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, Routes, UnaryService};
use tokio::time::timeout;

use super::scrape::high_watermarks;
use millrace_data_path::node::Node;

/// How long a broker may take for its report, and a caller for its request.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The cluster at one moment.
pub struct ClusterActivity {
    /// All registered brokers; `None` for a broker that is silent or too old to report.
    pub reports: BTreeMap<BrokerId, Option<ActivityReport>>,
    /// The high watermarks of the partitions on which the reported groups have committed, if known.
    pub ends: BTreeMap<(String, i32), i64>,
}

#[derive(Clone)]
struct Service(Weak<Node>);

/// Asks all brokers for their reports, and then the leaders for their high watermarks.
// Boxed, since an `async fn` and all that it awaits are compiled again in each crate that calls it.
#[inline(never)]
pub fn of_cluster(
    node: Arc<Node>,
    request: ActivityRequest,
) -> BoxFuture<'static, ClusterActivity> {
    Box::pin(async move {
        let brokers = Vec::from_iter(node.image().brokers().map(|broker| broker.id));
        let answers = join_all(brokers.iter().map(|id| of_broker(&node, *id, &request))).await;
        let reports = map_of(brokers.into_iter().zip(answers));
        let partitions = committed_partitions(&node, &reports);
        let found = high_watermarks(&node, set_of(partitions.keys().copied())).await;
        let ends = partitions.into_iter().filter_map(|(id, name)| {
            let end = (*found.get(&id)?)?;
            Some((name, end.get()))
        });
        ClusterActivity { reports, ends: ends.collect() }
    })
}

/// The gRPC service that the brokers with a console call.
pub(crate) fn routes(node: &Arc<Node>) -> Routes {
    millrace_rpc::unary_routes(Service(Arc::downgrade(node)))
}

impl UnaryService for Service {
    const SERVICE: &'static str = SERVICE_NAME;
    const METHOD: &'static str = "Report";
    const REQUEST_TIMEOUT: Duration = CALL_TIMEOUT;
    type Request = ActivityRequest;
    type Answer = ActivityReport;

    async fn answer(self, request: ActivityRequest) -> Result<ActivityReport, Status> {
        let node = self.0.upgrade().ok_or_else(|| Status::unavailable("the broker has stopped"))?;
        Ok(report(&node, &request).await)
    }
}

async fn of_broker(
    node: &Arc<Node>,
    id: BrokerId,
    request: &ActivityRequest,
) -> Option<ActivityReport> {
    let asking = async {
        if id == node.id {
            return Ok(report(node, request).await);
        }
        let channel = node.broker().channels.channel(id, ChannelPurpose::CatchUp);
        channel.ask::<Service>(request).await
    };
    let answer = timeout(CALL_TIMEOUT, Box::pin(asking)).await.ok()?;
    answer.inspect_err(|error| tracing::debug!(%id, %error, "a broker reports no activity")).ok()
}

async fn report(node: &Arc<Node>, request: &ActivityRequest) -> ActivityReport {
    let shared = node.clone();
    let max_topics = request.limits.unwrap_or_default().topics as usize;
    // The blocking threads of the data path may all wait for a failing disk.
    let traffic = node.host.service.blocking(move || traffic(&shared, max_topics)).await;
    let (groups, has_more_groups) = groups::report(node, request).await;
    ActivityReport { groups, has_more_groups, ..traffic }
}

fn traffic(node: &Node, max_topics: usize) -> ActivityReport {
    let mut active = node.broker().replicas.active_topics();
    let bytes = |totals: &TrafficTotals| totals.produced_bytes + totals.fetched_bytes;
    active.sort_by_key(|(_, recent)| Reverse(bytes(&recent.totals) - bytes(&recent.earlier)));
    let topics = active.iter().take(max_topics).map(|(name, recent)| Topic {
        name: name.to_string(),
        totals: Some(counters(recent.totals)),
        earlier: Some(counters(recent.earlier)),
    });
    let durations = node.metrics.requests(ApiKey::Produce).durations();
    let buckets = durations
        .cumulative()
        .map(|(bound, count)| Bucket { bound_micros: bound.map(micros), count });
    ActivityReport {
        incarnation: node.incarnation.0.0.to_vec().into(),
        totals: Some(counters(node.metrics.traffic())),
        produce_micros: micros(durations.sum()),
        produce_buckets: buckets.collect(),
        topics: topics.collect(),
        has_more_topics: active.len() > max_topics,
        ..ActivityReport::default()
    }
}

fn committed_partitions(
    node: &Node,
    reports: &BTreeMap<BrokerId, Option<ActivityReport>>,
) -> BTreeMap<PartitionId, (String, i32)> {
    let image = node.image();
    let groups = reports.values().flatten().flat_map(|report| &report.groups);
    let partitions = groups.flat_map(|group| &group.commits).filter_map(|commit| {
        let topic = image.topic_named(&commit.topic)?.id;
        let index = commit.partition;
        Some((PartitionId { topic, index }, (commit.topic.clone(), index)))
    });
    map_of(partitions)
}

fn counters(totals: TrafficTotals) -> Counters {
    Counters {
        records_in: totals.produced_records,
        bytes_in: totals.produced_bytes,
        records_out: totals.fetched_records,
        bytes_out: totals.fetched_bytes,
    }
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}
