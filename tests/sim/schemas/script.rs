//! The steps of the clients: perhaps an adoption, the load during the faults, and the last checks.

use std::time::Duration;

use futures::future::join_all;
use millrace_client::NewTopic;
use millrace_client::admin::configs::ConfigKind;
use millrace_model::ErrorCode;
use millrace_model::topic_names::{REGISTRY_MARK, SCHEMAS};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clients::{Clients, OF_ORDERS, ORDERS, schema};
use super::ledger::{NO_INVALID, STAYS_AWAY, Stage};
use crate::churn::batches;
use crate::clones;
use crate::cluster::BROKERS;

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(40);
/// The serial numbers of the schemas that are no part of the load begin here.
const SPECIAL: u32 = 1_000_000;
/// The key of each record that validation must refuse.
const INVALID: &str = "invalid";
const OTHER: &str = "other";

const VALIDATED: &str =
    "confluent.value.schema.validation=true millrace.schema.content.validation=true";
const EAGERLY_COMPACTED: &str =
    "cleanup.policy=compact segment.ms=100 delete.retention.ms=0 min.cleanable.dirty.ratio=0";

/// Takes all steps.
pub async fn play(clients: Clients, mut rng: StdRng) {
    let adopts = rng.random_ratio(1, 3);
    create(&clients, ORDERS, VALIDATED).await;
    if adopts {
        Box::pin(adopt(&clients)).await;
    }
    clients.ledger.lock().stage = Stage::Load;
    load(&clients, &mut rng).await;
    let last = insist(|| clients.register(1, OF_ORDERS, schema(SPECIAL, 60))).await;
    Box::pin(read_all(&clients)).await;
    Box::pin(repeat_after_deletion(&clients, last)).await;
    if adopts {
        Box::pin(load_after_compaction(&clients)).await;
    }
    clients.ledger.lock().stage = Stage::Over;
}

/// Repeats an attempt until it succeeds. The run limits the time.
async fn insist<T, F: Future<Output = Option<T>>>(attempt: impl Fn() -> F) -> T {
    loop {
        if let Some(outcome) = Box::pin(attempt()).await {
            return outcome;
        }
        sleep(PAUSE).await;
    }
}

async fn create(clients: &Clients, name: &str, settings: &str) {
    let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
    let configs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let new =
        NewTopic { name: name.to_owned(), partitions: Some(1), configs, ..NewTopic::default() };
    insist(|| async {
        let error = clients.of(1).create_topic(&new).await.err();
        error.is_none_or(|error| error.code() == Some(ErrorCode::TopicAlreadyExists)).then_some(())
    })
    .await;
}

async fn set_mark(clients: &Clients, value: &str) {
    let changes = [(REGISTRY_MARK, Some(value))];
    insist(|| async {
        clients.of(1).alter_configs(ConfigKind::Topic, SCHEMAS, &changes).await.ok()
    })
    .await;
}

/// Another registry writes keys in its own spelling, also while its topic is adopted.
async fn adopt(clients: &Clients) {
    create(clients, SCHEMAS, EAGERLY_COMPACTED).await;
    insist(|| write_foreign(clients, 1)).await;
    let writing = async {
        let mut id = 2;
        while write_foreign(clients, id).await.is_some() {
            id += 1;
        }
    };
    futures::join!(writing, set_mark(clients, "true"));
    clients.ledger.lock().count("adoptions");
}

async fn write_foreign(clients: &Clients, id: u32) -> Option<()> {
    let subject = format!("foreign-{id}");
    let key = json!({"keytype": "SCHEMA", "magic": 1, "subject": subject, "version": 1});
    let version =
        json!({"subject": subject, "version": 1, "id": id, "schema": schema(SPECIAL + id, 1)});
    clients
        .produce(SCHEMAS, &clients.batch(&key.to_string(), version.to_string().into(), None))
        .await
        .ok()?;
    clients.ledger.lock().note(&version);
    Some(())
}

/// Begins requests in bursts until the faults are over, and waits for their ends.
async fn load(clients: &Clients, rng: &mut StdRng) {
    let mut running = Vec::new();
    while clients.ledger.lock().stage == Stage::Load {
        sleep(Duration::from_millis(rng.random_range(20..160))).await;
        for _ in 0..3 {
            let serial = running.len() as u32;
            let broker = rng.random_range(1..=BROKERS as i32);
            let text = schema(serial, serial / 12 + rng.random_range(1..4));
            running.push(clients.host.tasks.spawn(request(
                clients.clone(),
                rng.random_range(0..12),
                broker,
                text,
            )));
        }
    }
    join_all(running).await;
}

async fn request(clients: Clients, choice: u32, broker: i32, text: String) -> Option<()> {
    let highest = clients.ledger.lock().highest_id();
    let [own, other] = [OF_ORDERS, OTHER].map(|subject| clients.ledger.lock().newest_of(subject));
    let invalid = match choice {
        0..2 => return clients.register(broker, OF_ORDERS, text).await.map(drop),
        2..4 => return clients.register(broker, OTHER, text).await.map(drop),
        4..7 => return clients.read(broker, highest).await,
        7 => return clients.read(broker, highest + 1).await,
        8 | 9 => return clients.order(&clients.batch("valid", value(own?, 0), None), true).await,
        10 => value(other.unwrap_or_else(|| SPECIAL.into()), 0),
        // No enum has so many symbols.
        _ => value(own?, 63),
    };
    clients.order(&clients.batch(INVALID, invalid, None), false).await
}

/// A symbol of the enum with this id, as a serializer writes it.
fn value(id: i64, symbol: u8) -> Vec<u8> {
    [&id.to_be_bytes()[3..], &[2 * symbol]].concat()
}

/// Reads all versions, and each id at each broker.
async fn read_all(clients: &Clients) {
    let (_, versions) = insist(|| clients.call(1, "GET", "/schemas", Value::Null)).await;
    clients.ledger.lock().judge_all(versions.as_array().expect("it is a list"));
    let ids = Vec::from_iter(clients.ledger.lock().texts.keys().copied());
    for broker in 1..=BROKERS as i32 {
        let reads =
            Vec::from_iter(ids.iter().copied().map(|id| insist(move || clients.read(broker, id))));
        join_all(reads).await;
    }
}

async fn remove(clients: &Clients, broker: i32, subject: &str) {
    for is_permanent in [false, true] {
        let path = format!("/subjects/{subject}?permanent={is_permanent}");
        insist(|| clients.call(broker, "DELETE", &path, Value::Null)).await;
    }
}

/// A producer repeats a batch whose schema has been removed meanwhile. Then the topic is read.
async fn repeat_after_deletion(clients: &Clients, id: i64) {
    let leader = || async { clients.ledger.lock().leaders.get(ORDERS).copied() };
    let invalid = clients.batch(INVALID, value(id, 63), None);
    insist(|| clients.order(&invalid, false)).await;
    let batch = clients.batch("last", value(id, 0), Some((7, 0)));
    insist(|| clients.order(&batch, true)).await;
    remove(clients, insist(leader).await.1, OF_ORDERS).await;
    insist(|| clients.order(&batch, true)).await;
    let keys = insist(|| async {
        let (topic, broker) = leader().await?;
        let stored =
            batches::parse(&clones::fetch(&clients.of(broker), topic, 0).await.ok()?).ok()?;
        let keys = Vec::from_iter(
            stored.into_iter().flat_map(|batch| batch.records).filter_map(|(_, record)| record.key),
        );
        keys.contains(&b"last".to_vec()).then_some(keys)
    })
    .await;
    clients.ledger.lock().require(!keys.contains(&INVALID.into()), NO_INVALID, "the log has one");
}

/// The highest id and an adopted schema are removed. Compaction drops their tombstones, and the registry loads anew.
async fn load_after_compaction(clients: &Clients) {
    remove(clients, 1, "foreign-1").await;
    // Each miss writes a record, so segments roll.
    for _ in 0..5 {
        sleep(3 * PAUSE).await;
        clients.read(1, SPECIAL.into()).await;
    }
    set_mark(clients, "false").await;
    set_mark(clients, "true").await;
    insist(|| clients.register(1, "new", schema(SPECIAL, 2))).await;
    let (status, answer) =
        insist(|| clients.call(1, "GET", "/subjects/foreign-1/versions?deleted=true", Value::Null))
            .await;
    clients.ledger.lock().require(
        status == 404,
        STAYS_AWAY,
        format_args!("foreign-1 has the versions {answer}"),
    );
}
