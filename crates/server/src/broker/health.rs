//! The state of a node for the HTTP listener.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use millrace_metadata::Image;
use millrace_model::{BrokerId, PartitionId};
use millrace_storage::DirectoryHealth;
use tokio::sync::watch;

use super::may_stop;
use crate::http::{Health, MetricsFormat};
use millrace_data_path::node::Node;
use millrace_data_path::node::slow_state::SlowState;
use millrace_data_path::telemetry::metrics::to_text_format;

/// How often a broker that catches up looks at the ISRs. Looking at each change of the metadata
/// would cost the square of its partitions.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);

/// The interval is longer by this for each replica that is behind, so that a look at a million of them
/// leaves most of the thread to the reconciler.
const CATCH_UP_INTERVAL_PER_REPLICA: Duration = Duration::from_micros(1);

const NO_MAJORITY: &str = "no majority of the controllers answers";

/// A node without metadata is of a new cluster, or has a new disk.
const NO_CLUSTER: &str = "it waits for the controllers: a new cluster needs all of its initial \
                          controllers, and an existing cluster needs a majority; the log \
                          has the reason";

const NOT_JOINED: &str = "it has not joined its cluster yet";

/// Reports on a node.
pub struct NodeHealth {
    /// The node whose health is reported.
    pub node: Arc<Node>,
    /// Whether clients are served.
    pub serving: watch::Receiver<bool>,
}

impl Health for NodeHealth {
    fn ready(&self) -> Result<Vec<String>, String> {
        if !self.node.quorum.has_controller() {
            let is_in_cluster = self.node.image().cluster_id().is_some();
            return Err(if is_in_cluster { NO_MAJORITY } else { NO_CLUSTER }.to_owned());
        }
        if !*self.serving.borrow() {
            return Err(NOT_JOINED.to_owned());
        }
        let image = self.node.image();
        if self.node.broker.get().is_some() && !image.is_active(self.node.id) {
            Err("the controller has fenced it".to_owned())
        } else {
            Ok(self.directories())
        }
    }

    fn caught_up(&self) -> Result<(), String> {
        match *self.node.lifecycle.replicas_behind.borrow() {
            Some(0) => Ok(()),
            Some(count) => Err(format!("{count} of its replicas have not been in sync yet")),
            None => Err(NOT_JOINED.to_owned()),
        }
    }

    fn in_sync(&self) -> Result<(), String> {
        let id = self.node.id;
        let image = self.node.image();
        let hosted = image.states().filter(|count| count.state.replicas.contains(&id));
        let behind = hosted.filter(|count| !count.state.isr.contains(&id));
        match behind.map(|count| count.partitions).sum::<usize>() {
            0 => Ok(()),
            count if image.broker(id).is_some_and(|own| own.is_slow()) => Err(format!(
                "{count} of its replicas are outside their ISR, because its disk or network is slow; see `millrace doctor`"
            )),
            count => Err(format!("{count} of its replicas are outside their ISR")),
        }
    }

    fn may_stop(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        Box::pin(may_stop::ask(&self.node))
    }

    fn metrics(&self, format: MetricsFormat, with_names: bool) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let page = crate::http::scrape::page(&self.node, with_names).await;
            match format {
                MetricsFormat::OpenMetrics => page,
                MetricsFormat::Text => {
                    self.node.host.service.blocking(move || to_text_format(&page)).await
                }
            }
        })
    }
}

impl NodeHealth {
    /// The warnings about log directories. None makes the broker unready: with full disks, consumers
    /// must still read, and administrators must connect to make room.
    fn directories(&self) -> Vec<String> {
        let Some(broker) = self.node.broker.get() else {
            return Vec::new();
        };
        let slow = SlowState::of(&self.node);
        let mut wrong =
            Vec::from_iter(slow.has_slow_network().then(|| "its network is slow".to_owned()));
        for directory in broker.store.directories() {
            let path = directory.path.display();
            match &directory.health {
                DirectoryHealth::Healthy if !slow.has_slow_disk(&directory) => {}
                DirectoryHealth::Offline(why) => {
                    wrong.push(format!("log directory {path} has failed: {why}"));
                }
                DirectoryHealth::LowSpace => {
                    wrong.push(format!("little space is left in {path}, so it refuses records"));
                }
                DirectoryHealth::Healthy | DirectoryHealth::SlowSync => {
                    wrong.push(format!("the disk under {path} takes long for every sync"));
                }
            }
        }
        wrong
    }
}

/// What a node that serves no clients yet waits for.
pub(super) fn awaited(node: &Node) -> String {
    let quorum = &node.quorum;
    let voters = quorum.voters().borrow().clone();
    let voters = Vec::from_iter(voters.iter().map(|(id, place)| format!("{id}@{place}")));
    let image = node.image();
    match image.broker(node.id).filter(|own| own.incarnation == node.incarnation) {
        Some(own) if own.fenced => {
            "the controller to unfence it, once it has all metadata".to_owned()
        }
        Some(_) => "its replicas to open".to_owned(),
        None => format!(
            "the active controller: this node must reach the voters [{}], and they must look up and \
             reach it at {}",
            voters.join(", "),
            quorum.address()
        ),
    }
}

/// Counts the replicas that have not been in sync since the start, until there is none. The count
/// never rises, so a later fault of another broker cannot take this one out of service.
pub(super) async fn follow_catch_up(node: Arc<Node>) {
    if node.lifecycle.serving.subscribe().wait_for(|serving| *serving).await.is_err() {
        return;
    }
    let mut behind = Vec::from_iter(node.image().hosted_by(node.id).map(|(id, _)| id));
    loop {
        let image = node.image();
        behind.retain(|id| is_catching_up(&image, node.id, *id));
        drop(image);
        node.lifecycle.replicas_behind.send_replace(Some(behind.len()));
        if behind.is_empty() {
            return;
        }
        let count = u32::try_from(behind.len()).unwrap_or(u32::MAX);
        tokio::time::sleep(CATCH_UP_INTERVAL + CATCH_UP_INTERVAL_PER_REPLICA * count).await;
    }
}

/// Whether waiting brings the replica back into the ISR. It does not without a leader, as when a
/// whole cluster starts, in a failed directory, or for a slow broker that the ISR can spare. A replica that a
/// move adds was never there.
fn is_catching_up(image: &Image, broker: BrokerId, id: PartitionId) -> bool {
    image.partition(id).is_some_and(|partition| {
        let replica = image.broker(broker).zip(partition.directory(broker));
        let is_needed = || image.needs_replica(partition, image.min_insync_of(partition), broker);
        replica.is_some_and(|(own, directory)| {
            own.has_online(directory) && (!image.is_slow_replica(partition, broker) || is_needed())
        }) && partition.leader.is_some()
            && !partition.isr.contains(&broker)
            && !partition.adding.contains(&broker)
    })
}
