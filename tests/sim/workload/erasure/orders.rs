//! An operator who orders erasures, and another who asks for their status.

use bytes::Bytes;
use millrace_client::{ClientError, ClusterClient};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::ledger::Order;
use super::{BACKOFF, Clients, TOPICS, records};
use crate::trace::event;

/// The operator waits while so many orders are open.
const MAX_OPEN_ORDERS: usize = 4;
/// Half of the keys are taken from so many of the newest records, which lie in active segments.
const NEWEST_RECORDS: usize = 12;

/// Orders erasures until the load ends.
pub async fn keep_ordering(clients: Clients) {
    let cluster = clients.cluster();
    let mut rng = clients.rng();
    loop {
        clients.pause(&mut rng, clients.plan.order_pause_ms).await;
        if !clients.goes_on() {
            return;
        }
        if clients.ledger.lock().open_orders().count() >= MAX_OPEN_ORDERS {
            continue;
        }
        let mut topics = Vec::from_iter(TOPICS.iter().map(|topic| topic.name));
        if rng.random_ratio(3, 4) {
            topics = vec![*topics.choose(&mut rng).expect("there are topics")];
        }
        if let Err(error) = order(&clients, &cluster, topics, &mut rng).await {
            event!("planning an erasure failed: {error}");
            cluster.forget_topics();
        }
    }
}

/// For a cluster that is whole again: one more order for all topics, and the wait for all orders.
pub async fn conclude(clients: &Clients) {
    let cluster = clients.cluster();
    let mut rng = clients.rng();
    let topics = Vec::from_iter(TOPICS.iter().map(|topic| topic.name));
    while let Err(error) = order(clients, &cluster, topics.clone(), &mut rng).await {
        clients.wait_for("the last order", error.to_string());
        cluster.refresh_after_error(topics[0]).await;
    }
    while clients.ledger.lock().open_orders().next().is_some() {
        ask_for_status(clients, &cluster).await;
    }
}

/// Asks for the status of the open orders until the load ends.
pub async fn keep_asking(clients: Clients) {
    let cluster = clients.cluster();
    while clients.goes_on() {
        ask_for_status(&clients, &cluster).await;
    }
}

/// Plans an order, and sends it until it is accepted.
async fn order(
    clients: &Clients,
    cluster: &ClusterClient,
    topics: Vec<&'static str>,
    rng: &mut StdRng,
) -> Result<(), ClientError> {
    let keys = draw_keys(clients, &topics, rng);
    if keys.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(topics.iter().map(|topic| (*topic).to_owned()));
    let bytes = Vec::from_iter(keys.iter().map(|key| Bytes::from(records::key_bytes(*key))));
    let began = clients.ledger.lock().tick();
    let plan = cluster.plan_erasure(&names, &bytes).await?;
    let ends = Vec::from_iter(plan.topics.iter().map(|topic| &topic.ends));
    event!("ordering erasure {} of {keys:?} in {topics:?}, with the ends {ends:?}", plan.id);
    let at = {
        let mut ledger = clients.ledger.lock();
        let planned = began..ledger.tick();
        let id = plan.id;
        ledger.orders.push(Order { id, topics, keys, planned, accepted: None, completed: None });
        ledger.orders.len() - 1
    };
    while let Err(error) = cluster.order_erasure(&plan).await {
        if error.code().is_some() && !error.is_retriable() {
            clients.find(format!("an order was refused: {error}"));
        }
        clients.wait_for("the operator", error.to_string());
        cluster.refresh_after_error(&names[0]).await;
    }
    let mut ledger = clients.ledger.lock();
    let now = ledger.tick();
    ledger.orders[at].accepted = Some(now);
    Ok(())
}

/// Up to three keys that were written to these topics.
fn draw_keys(clients: &Clients, topics: &[&str], rng: &mut StdRng) -> Vec<u32> {
    let ledger = clients.ledger.lock();
    let sent = ledger.sent.iter().filter(|sent| topics.contains(&sent.place.0));
    let written = Vec::from_iter(sent.map(|sent| sent.key));
    let newest = &written[written.len().saturating_sub(NEWEST_RECORDS)..];
    let mut keys = Vec::new();
    for _ in 0..rng.random_range(1..4) {
        let among = if rng.random() { newest } else { &written[..] };
        keys.extend(among.choose(rng).copied());
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

async fn ask_for_status(clients: &Clients, cluster: &ClusterClient) {
    sleep(BACKOFF).await;
    let accepted = Vec::from_iter(
        clients
            .ledger
            .lock()
            .open_orders()
            .filter_map(|(at, order)| order.accepted.map(|_| (at, order.id))),
    );
    for (at, id) in accepted {
        let name = format!("order {id}");
        match cluster.describe_erasure(id).await {
            Ok(Some(erasure)) if erasure.completed_at.is_some() => {
                event!("erasure {id} is complete");
                let mut ledger = clients.ledger.lock();
                let now = ledger.tick();
                ledger.orders[at].completed = Some(now);
                ledger.pending.remove(&name);
                ledger.count("complete orders");
            }
            Ok(Some(erasure)) => clients.wait_for(&name, format!("{:?}", erasure.waits_for)),
            Ok(None) => clients.find(format!("an accepted order is unknown: {id}")),
            Err(error) => {
                clients.wait_for(&name, error.to_string());
                cluster.refresh_after_error(TOPICS[0].name).await;
            }
        }
    }
}
