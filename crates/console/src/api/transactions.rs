//! Transactional ids as their coordinators see them (KIP-664). The advice is that of `txn explain`.

mod holds;

use std::collections::BTreeMap;

use millrace_client::admin::producers::TransactionFilter;
use millrace_client::{BrokerNode, ClusterClient, TransactionDescription};
use millrace_command_support::explanation::quoted;
use millrace_command_support::txn_diagnosis::Diagnosis;
use millrace_model::{BrokerId, Timestamp, map_of};
use serde_json::{Value, json};

pub use self::holds::holds;
use super::{Call, long, once_shown};
use crate::error::{Kind, Result};
use crate::limits::MAX_COMPARED_TRANSACTIONS;

const ONGOING: &str = "Ongoing";
/// The states in which a transaction holds `read_committed` consumers back.
const OPEN_STATES: [&str; 4] = [ONGOING, "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// A page of the ids that the person may describe: open transactions first, the oldest at the top.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let mut filter = TransactionFilter::default();
    if params.flag("open")? {
        filter.state_filters = OPEN_STATES.map(str::to_owned).into();
    }
    let (mut listed, complete) = client.list_all_transactions(&filter).await?;
    listed.retain(|id, _| is_wanted(id));
    let mut rows = Vec::from_iter(&listed);
    let open = rows.iter().filter(|(_, (_, listing))| is_open(&listing.transaction_state));
    let compared = open.take(MAX_COMPARED_TRANSACTIONS).map(|(id, (broker, _))| (*broker, *id));
    let compared = Vec::from_iter(compared);
    let mut described = describe_all(&client, compared).await;
    rows.sort_by_cached_key(|(id, (_, listing))| {
        let began = described.get(*id).and_then(open_since);
        (!is_open(&listing.transaction_state), began.map_or(i64::MAX, Timestamp::get))
    });
    let (total, rows) = params.page(rows)?;
    let missing = rows.iter().filter(|(id, _)| !described.contains_key(*id));
    let missing = Vec::from_iter(missing.map(|(id, (broker, _))| (*broker, *id)));
    described.extend(describe_all(&client, missing).await);
    let now = client.host().clock.wall();
    let items = rows.into_iter().map(|(id, (broker, listing))| match described.get(id) {
        Some(transaction) => summary(transaction, now),
        None => json!({
            "id": id,
            "state": listing.transaction_state,
            "coordinator": broker.get(),
            "producer_id": long(listing.producer_id),
            "started": null,
            "age": null,
            "timeout": null,
            "partitions": null,
        }),
    });
    let warning = complete.err().map(|error| error.to_string());
    Ok(json!({"total": total, "items": Value::from_iter(items), "warning": warning}))
}

/// One transactional id, with a page of the partitions that have no marker yet.
pub async fn describe(call: Call) -> Result<Value> {
    let Call { client, params, .. } = &call;
    let transaction = find(client, params.text("id")?).await?;
    let (total, partitions) = params.page(transaction.partitions.clone())?;
    let items = holds::shares_of(client, transaction.producer_id, &partitions).await?;
    let now = client.host().clock.wall();
    let diagnosis =
        is_open(&transaction.state).then(|| advice(Diagnosis::of(&transaction, now, &tool(&call))));
    let mut answer = summary(&transaction, now);
    answer["producer_epoch"] = transaction.producer_epoch.into();
    answer["advice"] = diagnosis.into();
    answer["total"] = total.into();
    answer["items"] = items.into();
    Ok(answer)
}

/// Fences the producer of an id, so that the coordinator aborts the transaction that began at
/// `started`. A producer that has gone on to another transaction is left alone.
pub async fn abort(Call { client, params, .. }: Call) -> Result<Value> {
    let id = params.text("id")?;
    let started = Some(Timestamp(params.number("started")?));
    let transaction = find(&client, id).await?;
    if transaction.state != ONGOING || transaction.started != started {
        return Err(
            Kind::Conflict.because("The transaction has already ended; nothing was changed.")
        );
    }
    client.fence_producer(id).await?;
    once_shown(|| async {
        let now = client.describe_transaction(id).await?;
        Ok(now.as_ref().and_then(open_since) != started)
    })
    .await
}

async fn find(client: &ClusterClient, id: &str) -> Result<TransactionDescription> {
    let unknown = || Kind::NotFound.because("The cluster has no such transactional id.");
    client.describe_transaction(id).await?.ok_or_else(unknown)
}

/// Asks each coordinator once. An id that has expired or moved since its listing is left out.
async fn describe_all(
    client: &ClusterClient,
    ids: Vec<(BrokerId, &String)>,
) -> BTreeMap<String, TransactionDescription> {
    let mut by_coordinator = BTreeMap::<BrokerId, Vec<String>>::new();
    for (broker, id) in ids {
        by_coordinator.entry(broker).or_default().push(id.clone());
    }
    let calls = by_coordinator
        .into_iter()
        .map(|(broker, ids)| client.describe_transactions_at(broker, ids));
    let described = futures::future::join_all(calls).await.into_iter().flatten().flatten();
    map_of(described.map(|transaction| (transaction.id.clone(), transaction)))
}

fn summary(transaction: &TransactionDescription, now: Timestamp) -> Value {
    json!({
        "id": transaction.id,
        "state": transaction.state,
        "coordinator": transaction.coordinator.get(),
        "producer_id": long(transaction.producer_id.get()),
        "started": long(transaction.started.map(Timestamp::get)),
        "age": age(transaction, now),
        "timeout": transaction.timeout.as_millis().to_string(),
        "partitions": transaction.partitions.len(),
    })
}

/// The milliseconds for which a transaction has been open; null if it is not open.
fn age(transaction: &TransactionDescription, now: Timestamp) -> Value {
    long(open_since(transaction).map(|began| now.get().saturating_sub(began.get()).max(0)))
}

fn advice(Diagnosis { missing, to_do, command }: Diagnosis) -> Value {
    json!({"missing": missing, "to_do": to_do, "command": command})
}

/// The beginning of the commands in a piece of advice.
fn tool(Call { state, client, .. }: &Call) -> String {
    let address = client.bootstrap().first().map(|BrokerNode { host, port, .. }| {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    });
    let needs_file = state.logins.are_required() || state.logins.upstream.listener.trust.is_some();
    let file = if needs_file { " --command-config FILE" } else { "" };
    format!(
        "millrace transactions --bootstrap-server {}{file}",
        quoted(&address.unwrap_or_default())
    )
}

fn is_open(state: &str) -> bool {
    OPEN_STATES.contains(&state)
}

fn open_since(transaction: &TransactionDescription) -> Option<Timestamp> {
    transaction.started.filter(|_| is_open(&transaction.state))
}
