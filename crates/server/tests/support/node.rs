//! A node that is broker and controller, alone in its cluster, in a directory of its own.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use millrace_config::Config;
use millrace_host::disk::RealDisk;
use millrace_host::{Clock, Disk};
use millrace_model::Timestamp;
use millrace_objects::sim::SimBucket;
use millrace_replication::Role;
use millrace_server::{Broker, Host, Tasks};
use tempfile::TempDir;
use tokio::runtime::Handle;

use super::wire::Wire;
use crate::fetching::until;

pub const CLUSTER_ID: &str = "pdsRlKyZQWSKJHVWdtpZqg";

pub struct TestNode {
    pub broker: Broker,
    config: Config,
    disk: Arc<dyn Disk>,
    bucket: Option<SimBucket>,
    wall_ahead_ms: Arc<AtomicI64>,
    // The directory is removed when the node is dropped.
    directory: TempDir,
}

impl TestNode {
    /// Starts a node with these further properties and waits until it serves.
    pub async fn start(properties: &str) -> TestNode {
        TestNode::start_on(RealDisk, properties).await
    }

    /// Starts a node with these further properties on `disk`, and waits until it serves.
    pub async fn start_on(disk: impl Disk, properties: &str) -> TestNode {
        let directory = TempDir::new().unwrap();
        let config = config(directory.path(), properties);
        TestNode::serve(config, directory, Arc::new(disk), None, None).await
    }

    /// Like [`TestNode::start`], with `bucket` in place of the store that the properties name.
    pub async fn start_with(bucket: SimBucket, properties: &str) -> TestNode {
        let directory = TempDir::new().unwrap();
        let config = config(directory.path(), properties);
        TestNode::serve(config, directory, Arc::new(RealDisk), Some(bucket), None).await
    }

    /// Stops the node in order and starts it again on what it left.
    pub async fn restart(self) -> TestNode {
        self.restart_after(async {}).await
    }

    /// Stops the node in order, awaits `meanwhile`, and starts the node again on what it left.
    pub async fn restart_after(self, meanwhile: impl Future<Output = ()>) -> TestNode {
        self.broker.stop().await;
        meanwhile.await;
        let node = TestNode::serve(self.config, self.directory, self.disk, self.bucket, None).await;
        until(|| !node.is_becoming_a_leader()).await;
        node
    }

    /// A node is ready before its open logs have taken up their leaderships. Until then a fetch gets
    /// NOT_LEADER_OR_FOLLOWER, as on Kafka, and clients ask again.
    fn is_becoming_a_leader(&self) -> bool {
        let node = self.broker.node();
        let image = node.image();
        node.broker().replicas.all().iter().any(|replica| {
            let leader = image.partition(replica.id()).and_then(|partition| partition.leader);
            leader == Some(node.id) && !replica.serves() && replica.state().role != Role::Offline
        })
    }

    /// Like [`TestNode::restart`], but the node then acts on its metadata on `reconciler`.
    pub async fn restart_on(self, reconciler: Tasks) -> TestNode {
        self.broker.stop().await;
        TestNode::serve(self.config, self.directory, self.disk, self.bucket, Some(reconciler)).await
    }

    async fn serve(
        config: Config,
        directory: TempDir,
        disk: Arc<dyn Disk>,
        bucket: Option<SimBucket>,
        reconciler: Option<Tasks>,
    ) -> TestNode {
        let tasks = Tasks::on(Handle::current());
        // The control thread of a real node is watched too, which gives it a metric.
        let control = Tasks::on_watched(Handle::current(), Arc::default());
        let reconciler = reconciler.unwrap_or_else(|| control.clone());
        let wall_ahead_ms = Arc::new(AtomicI64::new(0));
        let ahead_ms = wall_ahead_ms.clone();
        let real = Clock::real();
        let clock = Clock::with_wall_clock(move || {
            Timestamp(real.wall().get() + ahead_ms.load(Ordering::Relaxed))
        });
        let host = Host { disk: disk.clone(), clock, reconciler, ..Host::real(tasks, control) };
        let starting = match bucket.as_ref().map(|bucket| bucket.store(&host)) {
            Some(store) => Broker::start_with_store(config.clone(), host, store),
            None => Broker::start(config.clone(), host),
        };
        let broker = starting.await.unwrap();
        broker.ready().await.unwrap();
        TestNode { broker, config, disk, bucket, wall_ahead_ms, directory }
    }

    /// Sets the node's wall clock ahead of the machine's, until the node stops.
    pub fn set_clock_ahead(&self, ahead_ms: i64) {
        self.wall_ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// The directory of the node's logs.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    pub async fn connect(&self) -> Wire {
        self.connect_to("PLAINTEXT").await
    }

    pub async fn connect_to(&self, listener: &str) -> Wire {
        Wire::connect(self.broker.port(listener).unwrap()).await
    }
}

fn config(directory: &Path, properties: &str) -> Config {
    // The quorum is found by its port, so that it must be known before the start.
    let controller = millrace_testkit::ports::free();
    let directory = directory.display();
    let text = format!(
        "process.roles=broker,controller\n\
         node.id=1\n\
         controller.quorum.voters=1@127.0.0.1:{controller}\n\
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\n\
         log.dirs={directory}\n\
         {properties}"
    );
    let config = Config::parse(&text).unwrap();
    Config { cluster_id: Some(CLUSTER_ID.to_owned()), ..config }
}
