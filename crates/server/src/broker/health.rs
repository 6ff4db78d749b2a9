//! The state of a node for the HTTP listener.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use millrace_metadata::Image;
use millrace_model::{BrokerId, Offset, PartitionId};
use millrace_storage::{DirectoryHealth, Store};
use tokio::sync::watch;

use crate::http::Health;
use crate::metrics::{GroupLag, GroupSnapshot, ProcessIo, Snapshot};
use crate::node::{BrokerServices, Node};

/// Reports on a node.
pub struct NodeHealth {
    /// The node.
    pub node: Arc<Node>,
    /// Whether clients are served.
    pub serving: watch::Receiver<bool>,
}

impl Health for NodeHealth {
    fn ready(&self) -> Result<Vec<String>, String> {
        if !self.node.quorum.has_controller() {
            return Err("no majority of the controllers answers".to_owned());
        }
        if !*self.serving.borrow() {
            return Err("it has not joined its cluster yet".to_owned());
        }
        let image = self.node.image();
        if self.node.broker.get().is_some() && !image.is_active(self.node.id) {
            Err("the controller has fenced it".to_owned())
        } else {
            self.directories()
        }
    }

    fn metrics(&self, with_names: bool) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let groups = self.groups(with_names).await;
            self.node.metrics.groups.set(groups);
            if let Some(broker) = self.node.broker.get() {
                let measuring = broker.transactions.measure(&broker.store);
                if let Ok(now) = tokio::time::timeout(HEALTH_QUERY_TIMEOUT, measuring).await {
                    self.node.metrics.transactions.set(&now);
                }
            }
            let unreachable = self.unreachable_brokers().await;
            let page = self.node.metrics.render(&self.snapshot(unreachable));
            if with_names { self.node.client_metrics.add_to(page).await } else { page }
        })
    }
}

impl NodeHealth {
    /// A broker without disk space refuses producers, so it is not ready. A failed or slow log directory
    /// is only a warning.
    fn directories(&self) -> Result<Vec<String>, String> {
        let Some(broker) = self.node.broker.get() else {
            return Ok(Vec::new());
        };
        let mut wrong = Vec::new();
        for directory in broker.store.directories() {
            let path = directory.path.display();
            match &directory.health {
                DirectoryHealth::Healthy => {}
                DirectoryHealth::Offline(why) => {
                    wrong.push(format!("log directory {path} has failed: {why}"));
                }
                DirectoryHealth::LowSpace => {
                    return Err(format!("little space is left in {path}"));
                }
                DirectoryHealth::SlowSync => {
                    wrong.push(format!("the disk under {path} takes long for every sync"));
                }
            }
        }
        Ok(wrong)
    }

    /// The groups that this broker coordinates. Coordinators that do not answer in time are left out.
    async fn groups(&self, with_names: bool) -> GroupSnapshot {
        let mut groups = GroupSnapshot::default();
        let Some(broker) = self.node.broker.get() else {
            return groups;
        };
        let measured =
            tokio::time::timeout(HEALTH_QUERY_TIMEOUT, broker.groups.collect_metrics()).await;
        let image = self.node.image();
        let most = if with_names { self.node.config().shown_group_lags } else { 0 };
        for (of, measures) in measured.unwrap_or_default() {
            groups.shards.push((of, measures.counters, measures.states));
            for (group, topic, index, offset) in measures.offsets {
                if groups.lags.len() >= most {
                    break;
                }
                groups.lags.push(GroupLag { group, topic, partition: index, offset, lag: None });
            }
        }
        let ends = high_watermarks(&image, broker, &groups.lags).await;
        for (lag, end) in groups.lags.iter_mut().zip(ends) {
            lag.lag = end.map(|end| (end.get() - lag.offset).max(0));
        }
        groups
    }

    /// Brokers that do not answer. They are probed only while no majority of the controllers
    /// answers, since no broker is fenced then.
    async fn unreachable_brokers(&self) -> BTreeSet<BrokerId> {
        if self.node.quorum.has_controller() {
            return BTreeSet::new();
        }
        let image = self.node.image();
        let unfenced = image.brokers().filter(|of| !of.fenced).map(|of| of.id).collect();
        self.node.quorum.unreachable(unfenced).await
    }

    fn snapshot(&self, unreachable: BTreeSet<BrokerId>) -> Snapshot {
        let store = self.node.broker.get().map(|broker| &broker.store);
        Snapshot {
            node: self.node.id,
            image: self.node.image(),
            unreachable,
            denials: self.node.authorizer.denials(),
            policy_failures: self.node.authorizer.policy_failures(),
            io: ProcessIo::read(&*self.node.host.disk),
            since_controller: self.node.quorum.time_since_controller(),
            is_active_controller: self.node.quorum.is_active(),
            request_bytes: self.node.request_memory.used_bytes(),
            records_bytes: self.node.records_memory.used_bytes(),
            directories: store.map(Store::directories).unwrap_or_default(),
            scrubbed: store.map(Store::scrubbed).unwrap_or_default(),
        }
    }
}

/// How long other tasks and brokers may take to answer.
const HEALTH_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The high watermarks of the partitions in `lags`: from the replicas on this broker, else from their
/// leaders. Each leader is asked once.
async fn high_watermarks(
    image: &Image,
    broker: &BrokerServices,
    lags: &[GroupLag],
) -> Vec<Option<Offset>> {
    let mut ends = vec![None; lags.len()];
    let mut by_leader: BTreeMap<BrokerId, (Vec<usize>, Vec<PartitionId>)> = BTreeMap::new();
    for (place, lag) in lags.iter().enumerate() {
        let Some(topic) = image.topic_named(&lag.topic) else {
            continue;
        };
        let (topic, index) = (topic.id, lag.partition);
        let id = PartitionId { topic, index };
        if let Some(replica) = broker.replicas.get(id) {
            let offsets = replica.offsets(None, true).ok();
            ends[place] = offsets.map(|offsets| offsets.high_watermark);
        } else if let Some(leader) = image.partition(id).and_then(|of| of.leader) {
            let (places, ids) = by_leader.entry(leader).or_default();
            places.push(place);
            ids.push(id);
        }
    }
    let asked = by_leader.iter().map(|(leader, (places, ids))| async move {
        let reported = tokio::time::timeout(
            HEALTH_QUERY_TIMEOUT,
            broker.replicas.fetch_high_watermarks(*leader, ids),
        )
        .await;
        (places, reported.unwrap_or_default())
    });
    for (places, reported) in join_all(asked).await {
        for (place, end) in places.iter().zip(reported) {
            ends[*place] = end;
        }
    }
    ends
}
