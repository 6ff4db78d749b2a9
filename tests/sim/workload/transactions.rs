//! Transactional producers, old and new, and `read_committed` consumers.
//!
//! Producers commit and abort, send requests late and twice, sleep beyond their timeout, vanish, and
//! go on as zombies beside their successors. An administrator moves leaders and coordinators.

mod producer;
mod readers;
pub mod scenarios;
mod wire;

use std::time::Duration;

use futures::future::join_all;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::ErrorCode;
use millrace_protocol::hash::partition_for_group;
use millrace_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use millrace_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::time::sleep;

use super::{Client, Stage, Topic, millis, moves};
use crate::book::Promise;
use crate::book::transactions::Place;
use crate::cluster::{GROUP_OFFSETS, OFFSETS_PARTITIONS};
use producer::Producer;
pub use producer::{is_replaceable, label_of};
pub use readers::marker_of;
pub use wire::Wire;
use wire::{Delivery, TxnResponse};

/// The internal topic of transaction coordinators.
pub const STATE: &str = "__transaction_state";
/// The number of partitions of the transaction state topic.
pub const STATE_PARTITIONS: i32 = 2;
/// The longest `transaction.timeout.ms` of a producer.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// The topics of transactions.
pub const TOPICS: &[Topic] = &[
    Topic {
        name: "ledger",
        partitions: 2,
        promise: Promise::Exact,
        configs: &[("segment.ms", "700")],
    },
    Topic {
        name: "balances",
        partitions: 1,
        promise: Promise::Exact,
        configs: &[
            ("cleanup.policy", "compact"),
            ("segment.ms", "300"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("delete.retention.ms", "100"),
        ],
    },
];
/// The partitions that keep all records.
pub const LEDGERS: [Place; 2] = [(TOPICS[0].name, 0), (TOPICS[0].name, 1)];
const COMPACTED: Place = (TOPICS[1].name, 0);
const PLACES: [Place; 3] = [LEDGERS[0], LEDGERS[1], COMPACTED];
/// The transactional ids. Each has a group of the same name.
const IDS: [&str; 3] = ["t0", "t1", "t2"];

/// The names of all topics that transactions write to.
pub fn topic_names() -> impl Iterator<Item = &'static str> {
    TOPICS.iter().map(|topic| topic.name).chain([STATE, GROUP_OFFSETS])
}

fn coordinator_of(id: &str) -> Place {
    (STATE, partition_for_group(id, STATE_PARTITIONS))
}

/// The partition of the offsets topic that has a group.
pub fn group_of(id: &str) -> Place {
    (GROUP_OFFSETS, partition_for_group(id, OFFSETS_PARTITIONS))
}

/// Has the brokers create the internal topics of groups and of transactions.
pub async fn prepare(cluster: &ClusterClient) {
    for key_type in [0, 1] {
        let coordinator_keys = vec![IDS[0].to_owned()];
        let request = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
        while !cluster
            .call(&request)
            .await
            .is_ok_and(|response| response.coordinators[0].error_code == 0)
        {
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Starts the producers, the consumers and the administrator.
pub fn spawn(client: &Client) {
    for (part, id) in (5_000..).zip(IDS) {
        spawn_counted(client, keep_an_instance(client.clone(), id, client.rng(part)));
    }
    spawn_counted(client, keep_electing(client.clone()));
    readers::spawn(client, &IDS);
}

/// Starts a task that the run waits for.
fn spawn_counted(client: &Client, task: impl Future<Output = ()> + Send + 'static) {
    let book = client.book.clone();
    book.open().under_way += 1;
    client.host.tasks.spawn(async move {
        task.await;
        book.open().under_way -= 1;
    });
}

/// When all transactions have ended: each id commits once more, and all replicas are read back.
pub async fn conclude(client: Client) {
    readers::fetch_last_offsets(&client).await;
    let begin_anew = IDS.map(|id| {
        let mut producer = Producer::new(&client, id, true, TIMEOUT);
        async move { while commit_everywhere(&mut producer).await.is_err() {} }
    });
    join_all(begin_anew).await;
    readers::read_back(&client).await;
    client.book.open().under_way -= 1;
}

/// Writes a transaction with one record to the first of [`LEDGERS`], and commits or aborts it.
pub async fn write_one(client: &Client, commits: bool) -> Result<(), ErrorCode> {
    let mut producer = Producer::new(client, IDS[0], false, TIMEOUT);
    producer.init().await?;
    producer.write(LEDGERS[0]).await?;
    if commits { producer.commit().await } else { producer.abort().await }
}

async fn commit_everywhere(producer: &mut Producer) -> TxnResponse {
    producer.init().await?;
    for place in PLACES {
        producer.write(place).await?;
    }
    producer.commit().await
}

/// Runs one instance of a producer after the other.
async fn keep_an_instance(client: Client, id: &'static str, mut rng: StdRng) {
    while client.stage() == Stage::Load {
        let timeout = TIMEOUT.mul_f64(rng.random_range(0.2..1.0));
        let mut producer = Producer::new(&client, id, rng.random(), timeout);
        let mut state = producer.init().await;
        while state.is_ok() && client.stage() == Stage::Load && rng.random_bool(0.9) {
            if transact(&mut producer, &mut rng).await.is_err() {
                state = producer.recover().await;
            }
            sleep(millis(&mut rng, 0..30)).await;
        }
        if state.is_ok() && rng.random() {
            let mut rng = client.rng(rng.random());
            // A zombie, until it is fenced.
            let stage = client.clone();
            spawn_counted(&client, async move {
                while stage.stage() == Stage::Load
                    && transact(&mut producer, &mut rng).await.is_ok()
                {}
            });
            sleep(Duration::from_millis(15)).await;
        } else if state.is_ok() {
            // A crash, which leaves a transaction open.
            let _ = producer.write(PLACES[rng.random_range(0..PLACES.len())]).await;
        }
    }
}

async fn transact(producer: &mut Producer, rng: &mut StdRng) -> TxnResponse {
    for _ in 0..rng.random_range(1..5) {
        disturb(producer, rng).await;
        match PLACES.get(rng.random_range(0..=PLACES.len())) {
            Some(place) => producer.write(*place).await?,
            None => producer.send_offset().await?,
        }
    }
    disturb(producer, rng).await;
    if rng.random_bool(0.7) { producer.commit().await } else { producer.abort().await }
}

/// Draws what happens to the producer before its next request.
async fn disturb(producer: &mut Producer, rng: &mut StdRng) {
    match rng.random_range(0..200) {
        0 => sleep(TIMEOUT.mul_f64(rng.random_range(0.1..0.7))).await,
        1..5 => producer.next = Delivery::Abandoned,
        5..20 => producer.next = Delivery::Twice,
        20..60 => producer.deliver_late_requests(),
        _ => {}
    }
}

async fn keep_electing(client: Client) {
    let mut rng = client.rng(5_100);
    let cluster = client.cluster("elector");
    let places = [PLACES, IDS.map(coordinator_of), IDS.map(group_of)].concat();
    while client.stage() == Stage::Load {
        let mut replicas = vec![1, 2, 3];
        replicas.shuffle(&mut rng);
        if client.book.open().moves && rng.random_bool(0.3) {
            replicas.pop();
        }
        let place = places[rng.random_range(0..places.len())];
        if let Err(error) = elect(&cluster, place, replicas).await {
            client.book.met("electing", &error);
        }
        sleep(millis(&mut rng, 20..400)).await;
    }
}

/// Gives a partition these replicas, and makes the first one its leader if it is in sync.
pub async fn elect(
    cluster: &ClusterClient,
    (topic, index): Place,
    replicas: Vec<i32>,
) -> Result<(), ClientError> {
    moves::reassign(cluster, topic, index, Some(replicas)).await?;
    let topic_partitions = Some(vec![TopicPartitions::new(topic.to_owned(), vec![index])]);
    let request = ElectLeadersRequest { topic_partitions, timeout_ms: 1_000, ..Default::default() };
    cluster.call(&request).await.map(drop)
}
