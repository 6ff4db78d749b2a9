//! Churn: a workload that keeps the files of logs changing while clients read them, and its checker.
//!
//! Segments are small, the cleaner and retention are busy, and an administrator deletes records, moves
//! replicas and leaders, and makes a topic anew. Readers fetch old offsets from all replicas. Every
//! answer is judged at once by the [`Ledger`]. In the end the brokers stop, and [`files`] reads what
//! they left on their disks.
//!
//! The simulation (`sim/`) and real processes (`chaos/`) run this same code: it uses only a [`Host`].

mod admin;
pub mod batches;
pub mod files;
mod ledger;
mod offsets;
mod plan;
mod producers;
mod readers;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use millrace_client::{ClientError, ClusterClient, PartitionMetadata};
use millrace_host::{Host, Mutex};
use millrace_model::TopicId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub use ledger::Ledger;
pub use plan::{Plan, Topic};

/// The pause before a client tries again.
const BACKOFF: Duration = Duration::from_millis(20);

/// What brokers log about a faulty disk, or about a log that they cannot use, below the level ERROR.
const ALARMS: &[&str] = &[
    "check the disk",
    "check this broker's disk",
    "cannot read records",
    crate::stored::NOT_WHOLE,
];
/// The parts of a broker whose errors concern logs.
const LOGGERS: &[&str] =
    &["millrace_storage", "millrace_replication", "millrace_coordinator_runtime"];

/// Whether a broker with a sound disk must never log this line.
pub fn is_alarm(line: &str) -> bool {
    let is_error = line.contains("ERROR") && LOGGERS.iter().any(|logger| line.contains(logger));
    is_error || ALARMS.iter().any(|alarm| line.contains(alarm))
}

/// The clients of one run; clones are the same.
#[derive(Clone)]
pub struct Churn {
    /// The machine of the clients.
    pub host: Host,
    /// `bootstrap.servers`.
    pub bootstrap: String,
    /// What the seed has drawn.
    pub plan: Arc<Plan>,
    /// What the clients know.
    pub ledger: Arc<Mutex<Ledger>>,
    /// The `log.dirs` of each broker.
    pub directories: BTreeMap<i32, Vec<PathBuf>>,
    /// How long a client waits for one answer.
    pub timeout: Duration,
    /// All pauses of the clients are this many times longer than drawn.
    pub slowness: u32,
    /// Takes what the administrator does, for the report of a failure.
    pub note: fn(fmt::Arguments<'_>),
}

/// The only partition of a topic, as a client last saw it.
struct Route {
    id: TopicId,
    partition: PartitionMetadata,
}

impl Churn {
    /// Makes the topics, and gives the internal topic of groups small segments. Never gives up.
    pub async fn prepare(&self) {
        let cluster = self.cluster("churn-prepare");
        join_all(self.plan.topics.iter().map(|topic| admin::create(self, &cluster, topic))).await;
        offsets::prepare(self, &cluster).await;
    }

    /// Runs all clients until [`Ledger::end_load`] is called.
    pub async fn load(&self) {
        let topics = self.plan.topics.iter();
        let mut clients =
            Vec::from_iter(topics.map(|topic| producers::run(self.clone(), topic.clone()).boxed()));
        clients.extend((0..self.plan.readers).map(|_| readers::run(self.clone()).boxed()));
        clients.extend(admin::DUTIES.map(|duty| admin::run(self.clone(), duty).boxed()));
        clients.push(offsets::run(self.clone()).boxed());
        self.run_all(clients).await;
    }

    /// For a cluster that is whole again: each log takes a last record, each replica is read up to it,
    /// and each group has its offset. Never gives up; [`Ledger::pending`] says what is missing.
    pub async fn conclude(&self) {
        let topics = self.plan.topics.iter();
        let mut clients = Vec::from_iter(
            topics.map(|topic| readers::read_back(self.clone(), topic.clone()).boxed()),
        );
        clients.push(offsets::read_back(self.clone()).boxed());
        self.run_all(clients).await;
    }

    async fn run_all(&self, clients: Vec<impl Future<Output = ()> + Send + 'static>) {
        let tasks = Vec::from_iter(clients.into_iter().map(|client| self.host.tasks.spawn(client)));
        for task in tasks {
            task.await.expect("a client does not panic");
        }
    }

    fn cluster(&self, name: &str) -> ClusterClient {
        ClusterClient::new(&self.host, &self.bootstrap, name, self.timeout)
            .expect("the addresses of the brokers are valid")
    }

    fn rng(&self) -> StdRng {
        StdRng::seed_from_u64(self.host.random.u64())
    }

    fn goes_on(&self) -> bool {
        !self.ledger.lock().has_load_ended
    }

    /// Pauses for some of these milliseconds, times the slowness.
    async fn pause(&self, rng: &mut StdRng, millis: Range<u64>) {
        tokio::time::sleep(Duration::from_millis(rng.random_range(millis)) * self.slowness).await;
    }
}

/// Where the partition of a topic is, by the client's last metadata.
async fn route(cluster: &ClusterClient, topic: &Topic) -> Result<Route, ClientError> {
    let metadata = cluster.topic(topic.name).await?;
    let partition = metadata.partition(0).expect("a topic has a partition").clone();
    Ok(Route { id: metadata.id, partition })
}
