//! Tier seeds: small tiered topics that are uploaded, trimmed and read from the bucket all the time.
//!
//! Every answer is judged at once by the [`Ledger`], which also knows the newest metadata.

mod admin;
mod ledger;
mod plan;
mod producers;
mod readers;
mod searches;

use std::ops::Range;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use millrace_client::{ClientError, ClusterClient, PartitionMetadata};
use millrace_host::Mutex;
use millrace_host::encryption::MasterKeys;
use millrace_model::TopicId;
use millrace_objects::sim::SimBucket;
use rand::rngs::StdRng;

pub use self::ledger::{Batch, Ledger, Log};
pub use self::plan::{KEPT, Plan, SWITCHED, Topic, UNCLEAN};
use super::{Client, Stage};

/// Every record's value begins with this.
pub const KNOWN_VALUE: &[u8] = b"known-value";

/// How long a client waits for one answer.
const TIMEOUT: Duration = Duration::from_millis(700);

/// What the brokers, clients and invariants of a tier seed share.
pub struct Tiers {
    /// What the seed has drawn.
    pub plan: Plan,
    /// The cluster's bucket.
    pub bucket: SimBucket,
    /// The bucket of a broker with a mistyped URL.
    pub wrong_bucket: SimBucket,
    /// The brokers' keys, in runs with encryption.
    pub keys: Option<MasterKeys>,
    ledger: Mutex<Ledger>,
}

impl Tiers {
    /// The beginning of a run.
    pub fn new(run: crate::plan::Plan) -> Tiers {
        let plan = Plan::new(run);
        let bucket = SimBucket::default();
        bucket.set_faults(plan.usual_store());
        let keys = plan.is_encrypted.then(crate::encryption::all_keys);
        Tiers { plan, bucket, wrong_bucket: SimBucket::default(), keys, ledger: Mutex::default() }
    }

    /// The bucket of this broker's next process.
    pub fn bucket_of(&self, broker: i32) -> SimBucket {
        let is_misled = self.ledger().misled == Some(broker);
        if is_misled { self.wrong_bucket.clone() } else { self.bucket.clone() }
    }

    /// Locks the ledger; never hold it across an await.
    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// What clients have found since the last call.
    pub fn take_findings(&self) -> Vec<String> {
        std::mem::take(&mut self.ledger().findings)
    }
}

/// One client of a tier seed.
#[derive(Clone)]
pub struct TierClient {
    client: Client,
    cluster: ClusterClient,
    tiers: Arc<Tiers>,
}

/// The only partition of a topic, as a client last saw it.
#[derive(Clone)]
struct Route {
    topic: Topic,
    id: TopicId,
    partition: PartitionMetadata,
}

impl TierClient {
    /// A client on the machine of `client`, with connections of its own.
    pub fn new(client: &Client, tiers: &Arc<Tiers>) -> TierClient {
        let cluster = ClusterClient::new(&client.host, &client.bootstrap, "tiers", TIMEOUT)
            .expect("the simulation's own addresses are sound");
        TierClient { client: client.clone(), cluster, tiers: tiers.clone() }
    }

    /// Makes the topics, and writes the batch that is sent again later. Never gives up.
    pub async fn prepare(self) {
        let topics = self.tiers.plan.topics.iter();
        join_all(topics.map(|topic| admin::create(&self, topic))).await;
        futures::join!(producers::write_first_batch(&self), producers::fence(&self));
    }

    /// Runs all clients until the load ends.
    pub async fn load(self) {
        let plan = &self.tiers.plan;
        let another = || TierClient::new(&self.client, &self.tiers);
        let mut clients = Vec::new();
        clients.extend(plan.topics.iter().map(|topic| producers::run(another(), *topic).boxed()));
        clients.push(producers::transact(another()).boxed());
        clients.extend((0..2).map(|_| readers::run(another()).boxed()));
        clients.push(searches::run(another()).boxed());
        clients.extend(admin::DUTIES.map(|duty| admin::run(self.clone(), duty).boxed()));
        for task in Vec::from_iter(clients.into_iter().map(|one| self.client.host.tasks.spawn(one)))
        {
            task.await.expect("a client does not panic");
        }
    }

    /// For a cluster that is whole again: each tier takes new records, and each replica is read from the
    /// log start on. Never gives up; [`Ledger::pending`] says what is missing.
    pub async fn conclude(self) {
        producers::fence(&self).await;
        join_all(self.tiers.plan.topics.map(|topic| self.conclude_topic(topic))).await;
    }

    async fn conclude_topic(&self, topic: Topic) {
        let client = TierClient::new(&self.client, &self.tiers);
        admin::settle(&client, &topic).await;
        let end = producers::fill_tier(&client, &topic).await;
        readers::read_back(&client, &topic, end).await;
        client.tiers.ledger().pending.remove(topic.name);
    }

    fn rng(&self) -> StdRng {
        self.client.rng(self.client.host.random.u64())
    }

    fn goes_on(&self) -> bool {
        self.client.stage() == Stage::Load
    }

    /// Pauses for some of these milliseconds, or until the load ends.
    async fn pause(&self, rng: &mut StdRng, millis: Range<u64>) {
        let ended = self.client.reached(Stage::Drain);
        let _ = tokio::time::timeout(super::millis(rng, millis), ended).await;
    }

    async fn route(&self, topic: &Topic) -> Result<Route, ClientError> {
        let metadata = self.cluster.topic(topic.name).await?;
        let partition = metadata.partition(0).expect("a topic has a partition").clone();
        Ok(Route { topic: *topic, id: metadata.id, partition })
    }

    /// Notes why the end of the run waits, and gets new metadata.
    async fn retry(&self, topic: &Topic, why: String) {
        self.tiers.ledger().pending.insert(topic.name, why);
        self.cluster.refresh_after_error(topic.name).await;
    }
}
