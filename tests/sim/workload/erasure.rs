//! Seeds in which keys are erased while producers write them, readers ask all brokers for them, and
//! administrators move the replicas. `erasure/ledger.rs` has the rules for answers, and
//! `run/erasure.rs` those for disks.

mod admin;
mod ledger;
mod orders;
mod producers;
mod readers;
pub mod records;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use millrace_client::{ClusterClient, NewTopic};
use millrace_host::{Host, Mutex};
use millrace_model::{BrokerId, ErrorCode};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

pub use self::ledger::{Ledger, Outcome};
use super::{Client, Topic, transactions};
use crate::book::transactions::Place;
use crate::book::{Promise, SharedBook};
use crate::churn;
use crate::plan::{self, Feature, Kind};
use crate::trace::event;

/// The topic that keeps all records.
pub const PLAIN: &str = "people";
/// The compacted topic.
const COMPACTED: &str = "people-latest";
/// The topic that gets DeleteRecords.
pub const TRIMMED: &str = "people-trimmed";

/// The topics. The seed draws further settings for each.
pub const TOPICS: &[Topic] = &[
    Topic { name: PLAIN, partitions: 2, promise: Promise::Kept, configs: &[] },
    Topic {
        name: COMPACTED,
        partitions: 1,
        promise: Promise::Kept,
        configs: &[("cleanup.policy", "compact")],
    },
    Topic { name: TRIMMED, partitions: 1, promise: Promise::Kept, configs: &[] },
];
/// All partitions.
pub const PLACES: [Place; 4] = [(PLAIN, 0), (PLAIN, 1), (COMPACTED, 0), (TRIMMED, 0)];

/// Settings of topics, each with the values that a seed chooses from.
const SETTINGS: &[(&str, &[&str])] = &[
    ("retention.ms", &["-1"]),
    ("internal.segment.bytes", &["1200", "4000", "4000", "1000000"]),
    ("index.interval.bytes", &["1", "300", "4096"]),
    ("file.delete.delay.ms", &["0", "100", "60000"]),
    ("millrace.key.index", &["false", "true"]),
];

/// The same for tiered topics.
const TIER_SETTINGS: &[(&str, &[&str])] = &[
    ("remote.storage.enable", &["true"]),
    ("internal.segment.bytes", &["1200", "2500"]),
    ("local.retention.bytes", &["1", "3000", "1000000"]),
];

/// How long a client waits for one answer.
const TIMEOUT: Duration = Duration::from_millis(700);
/// The pause before a client asks again, and the longest time in which it misses the end of the load.
const BACKOFF: Duration = Duration::from_millis(20);

/// The properties of all brokers: those that churn draws, for a busy cleaner and frequent checkpoints.
pub fn properties(run: plan::Plan) -> String {
    let drawn = (run.kind == Kind::Erasure).then(|| churn::Plan::new(run.seed, false).properties);
    drawn.into_iter().flatten().map(|(name, value)| format!("{name}={value}\n")).collect()
}

/// What a seed draws for the clients.
#[derive(Debug)]
struct Plan {
    /// The settings of each of [`TOPICS`].
    settings: Vec<BTreeMap<String, String>>,
    has_transactions: bool,
    /// The longest pause of a producer, in milliseconds.
    pause_ms: u64,
    /// The longest pause between two orders.
    order_pause_ms: u64,
    /// The longest pause in each duty of the administrators.
    duty_pauses_ms: [u64; admin::DUTIES.len()],
}

/// The clients of one run; clones are the same.
#[derive(Clone)]
pub struct Clients {
    host: Host,
    bootstrap: String,
    book: SharedBook,
    plan: Arc<Plan>,
    ledger: Arc<Mutex<Ledger>>,
}

fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    *values.choose(rng).expect("there is a value to choose")
}

impl Plan {
    fn new(run: plan::Plan) -> Plan {
        let rng = &mut StdRng::seed_from_u64(run.seed ^ 0xe2a5_e0ff);
        let settings = TOPICS.iter().map(|topic| {
            let is_tiered = run.has(Feature::Tiers) && topic.name != COMPACTED;
            let tables = SETTINGS.iter().chain(TIER_SETTINGS.iter().filter(|_| is_tiered));
            let drawn = tables.map(|(name, values)| (*name, one_of(rng, values)));
            let all = drawn.chain(topic.configs.iter().copied());
            all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        });
        Plan {
            settings: settings.collect(),
            has_transactions: rng.random_ratio(2, 3),
            pause_ms: one_of(rng, &[30, 80, 200]),
            order_pause_ms: one_of(rng, &[300, 700, 1_500]),
            duty_pauses_ms: admin::DUTIES.map(|_| one_of(rng, &[400, 1_500, 20_000])),
        }
    }
}

impl Clients {
    /// The clients on the machine of `client`.
    pub fn new(client: &Client, run: plan::Plan) -> Clients {
        Clients {
            host: client.host.clone(),
            bootstrap: client.bootstrap.clone(),
            book: client.book.clone(),
            plan: Arc::new(Plan::new(run)),
            ledger: client.book.open().erasure.clone(),
        }
    }

    /// Makes the topics. Never gives up.
    pub async fn prepare(self) {
        event!("{:?}", self.plan);
        let cluster = self.cluster();
        for (topic, settings) in TOPICS.iter().zip(&self.plan.settings) {
            let new = NewTopic {
                name: topic.name.to_owned(),
                partitions: Some(topic.partitions),
                configs: settings.clone(),
                ..NewTopic::default()
            };
            while let Err(error) = cluster.create_topic(&new).await
                && error.code() != Some(ErrorCode::TopicAlreadyExists)
            {
                self.wait_for(topic.name, error.to_string());
                sleep(BACKOFF).await;
            }
        }
        if self.plan.has_transactions {
            transactions::prepare(&cluster).await;
        }
    }

    /// Runs all clients until the load ends.
    pub async fn load(self) {
        let mut all = vec![
            orders::keep_ordering(self.clone()).boxed(),
            orders::keep_asking(self.clone()).boxed(),
            readers::fetch(self.clone()).boxed(),
            readers::fetch(self.clone()).boxed(),
            readers::look_up(self.clone()).boxed(),
        ];
        all.extend((0..PLACES.len()).map(|at| producers::write(self.clone(), at).boxed()));
        all.extend((0..admin::DUTIES.len()).map(|at| admin::run(self.clone(), at).boxed()));
        all.extend(self.plan.has_transactions.then(|| producers::transact(self.clone()).boxed()));
        self.run_all(all).await;
    }

    /// For a cluster that is whole again: each log takes records, a last order follows, all orders
    /// complete, and everything is read back. Never gives up; [`Ledger::pending`] says what is missing.
    pub async fn conclude(self) {
        self.ledger.lock().pending.clear();
        let mut producer = producers::Producer::new(&self);
        for at in 0..PLACES.len() {
            producer.write_one(at).await;
        }
        orders::conclude(&self).await;
        let reading = PLACES.map(|place| readers::read_back(self.clone(), place).boxed());
        self.run_all(reading.into()).await;
        readers::look_up_all(&self).await;
    }

    async fn run_all(&self, clients: Vec<BoxFuture<'static, ()>>) {
        let tasks = Vec::from_iter(clients.into_iter().map(|client| self.host.tasks.spawn(client)));
        for ended in join_all(tasks).await {
            ended.expect("a client does not panic");
        }
    }

    fn cluster(&self) -> ClusterClient {
        ClusterClient::new(&self.host, &self.bootstrap, "erasure", TIMEOUT)
            .expect("the addresses of the brokers are valid")
    }

    fn rng(&self) -> StdRng {
        StdRng::seed_from_u64(self.host.random.u64())
    }

    fn goes_on(&self) -> bool {
        !self.ledger.lock().has_load_ended
    }

    /// Pauses for less than so many milliseconds, or until the load ends.
    async fn pause(&self, rng: &mut StdRng, most_ms: u64) {
        let mut left = Duration::from_millis(rng.random_range(1..most_ms));
        while !left.is_zero() && self.goes_on() {
            sleep(left.min(BACKOFF)).await;
            left = left.saturating_sub(BACKOFF);
        }
    }

    fn find(&self, finding: String) {
        self.ledger.lock().findings.push(finding);
    }

    fn wait_for(&self, waiter: &str, what: String) {
        self.ledger.lock().pending.insert(waiter.to_owned(), what);
    }

    /// Whether the disk of this broker got no fault.
    fn is_sound(&self, broker: BrokerId) -> bool {
        !self.book.open().ledger.lock().faulty_disks.contains(&broker.get())
    }
}
