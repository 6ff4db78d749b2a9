//! How a dormant follower returns to the ISR: it sends its row, and the leader compares (REPL-20).
//!
//! The follower repeats that for as long as its image shows it outside an ISR. So no lost message,
//! restart or change of the leader leaves it forgotten.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_host::Backoff;
use millrace_model::limits::{MAX_PEER_MESSAGE_BYTES, MAX_ROWS_COMPARED};
use millrace_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionId};
use millrace_rpc::proto::replication as proto;
use millrace_rpc::proto::replication::replication_server::SERVICE_NAME;
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, IncomingMessages, OutgoingMessages};
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use crate::core::{Assignment, Comparison, DormantLog, FollowerRow, IsrChange};
use crate::shared::{ReplicationContext, request_isr_changes};
use crate::wire;

/// The method's name in `proto/`.
pub(crate) const METHOD: &str = "Compare";

/// The delay before rows are sent again. It doubles while the leader adds none.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// If a pass over the rows adds none, the next one waits so many times as long as it took.
const PAUSE_FOR_EACH_PASS: u32 = 4;

/// How long a follower waits for the answer to one block. It includes the controller's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps a stream open to each of `leaders`, on which `Wake` can arrive, and sends rows to those
/// whose ISRs lack this broker. `leaders` is what [`super::Placement::leaders`] gives.
pub(super) fn follow(shared: &Arc<ReplicationContext>, leaders: &BTreeMap<BrokerId, usize>) {
    let mut known = shared.dormancy.outside_isrs.lock();
    for leader in leaders.keys() {
        known.entry(*leader).or_insert_with(|| {
            let (sender, outside) = watch::channel(0);
            let task = keep_sending(shared.clone(), *leader, outside);
            let task = shared.stopping.clone().run_until_cancelled_owned(task);
            shared.host.spawn_essential(&shared.host.tasks, "rows to a leader", task);
            sender
        });
    }
    for (leader, outside) in known.iter() {
        let count = leaders.get(leader).copied();
        shared.leader_connection(*leader).set_needed_by_dormant(count.is_some());
        let count = count.unwrap_or(0);
        outside.send_if_modified(|known| std::mem::replace(known, count) != count);
    }
}

async fn keep_sending(
    shared: Arc<ReplicationContext>,
    leader: BrokerId,
    mut outside: watch::Receiver<usize>,
) {
    let mut backoff = Backoff::doubling(FIRST_PAUSE, LONGEST_PAUSE);
    let mut ids = Vec::new();
    while let Ok(count) = outside.wait_for(|count| *count > 0).await.map(|count| *count) {
        let began = shared.host.clock.now();
        let placement = shared.dormancy.placement();
        ids = placement.map(|placement| placement.outside_isr(leader, ids)).unwrap_or_default();
        let mut least_pause = Duration::ZERO;
        match send_all(&shared, leader, &ids).await {
            Ok(1..) => backoff.reset(),
            Ok(0) => {
                least_pause = (shared.host.clock.now() - began) * PAUSE_FOR_EACH_PASS;
                backoff.advance();
            }
            Err(error) => {
                tracing::debug!(%leader, %error, "a leader did not compare the rows of this broker");
                backoff.advance();
            }
        }
        tokio::time::sleep(FIRST_PAUSE).await;
        let has_news = outside.wait_for(|now| *now == 0 || *now > count);
        if timeout(backoff.peek().max(least_pause), has_news).await.is_ok() {
            backoff.reset();
        }
        if *outside.borrow() == 0 {
            ids = Vec::new();
        }
    }
}

/// Sends the rows of `ids` once, block by block. Returns how many additions the controller has granted.
async fn send_all(
    shared: &Arc<ReplicationContext>,
    leader: BrokerId,
    ids: &[PartitionId],
) -> Result<u32, Status> {
    let mut added = 0;
    for block in ids.chunks(MAX_ROWS_COMPARED) {
        let view = shared.view.read().clone();
        let Some(broker_epoch) = view.own_epoch.filter(|_| view.shows(shared.node)) else { break };
        let mut request = proto::CompareRequest { broker_epoch: broker_epoch.0, rows: Vec::new() };
        for id in block {
            request.rows.extend(own_row(shared, *id, leader));
            consume_budget().await;
        }
        if !request.rows.is_empty() {
            let answer = timeout(ANSWER_TIMEOUT, ask(shared, leader, request)).await;
            let granted =
                answer.map_err(|_| Status::deadline_exceeded("no response in time"))??;
            added = granted.saturating_add(added);
        }
    }
    Ok(added)
}

/// The row of a replica that follows `leader` and can use its log.
fn own_row(shared: &ReplicationContext, id: PartitionId, leader: BrokerId) -> Option<proto::Row> {
    let name = wire::name(id);
    let row = proto::Row { topic: name.topic, partition: name.partition, ..Default::default() };
    let shard = shared.shard(id).read();
    let placement = shared.dormancy.placement()?;
    let placed = placement.placed(id).filter(|placed| placed.leader == Some(leader))?;
    let row = proto::Row { partition_epoch: placed.partition_epoch.0, ..row };
    if let Some(replica) = shard.awake.get(&id) {
        return replica.lock().core.following().map(|_| proto::Row { is_awake: true, ..row });
    }
    let Some(log) = shared.row(id, &placed).map(|row| row.log) else {
        // Only a wake can tell what the log holds.
        shared.dormancy.wake_later([id]);
        return None;
    };
    Some(proto::Row {
        log_start: log.log_start.0,
        log_end: log.log_end.0,
        last_epoch: log.last_epoch.0,
        ..row
    })
}

async fn ask(
    shared: &ReplicationContext,
    leader: BrokerId,
    request: proto::CompareRequest,
) -> Result<u32, Status> {
    let channel = shared.channels.channel(leader, ChannelPurpose::CatchUp);
    let request = wire::once(&request);
    let mut answers = channel.open(SERVICE_NAME, METHOD, request, MAX_PEER_MESSAGE_BYTES).await?;
    let answer = answers.next::<proto::CompareReply>().await?;
    Ok(answer.ok_or_else(|| Status::internal("the call ended without a response"))?.added)
}

/// Compares the rows of `follower`, and answers when the controller has.
pub(crate) async fn answer(
    shared: &Arc<ReplicationContext>,
    follower: BrokerId,
    mut inbound: IncomingMessages,
) -> Result<OutgoingMessages, Status> {
    let request = inbound.next::<proto::CompareRequest>().await?.unwrap_or_default();
    if request.rows.len() > MAX_ROWS_COMPARED {
        return Err(Status::invalid_argument("too many partitions at once"));
    }
    let mut changes = Vec::new();
    for row in &request.rows {
        let Some(id) = wire::partition(&row.topic, row.partition) else { continue };
        let log = DormantLog {
            log_start: Offset(row.log_start),
            log_end: Offset(row.log_end),
            last_epoch: LeaderEpoch(row.last_epoch),
        };
        let row = FollowerRow {
            broker: follower,
            broker_epoch: BrokerEpoch(request.broker_epoch),
            partition_epoch: PartitionEpoch(row.partition_epoch),
            log: (!row.is_awake).then_some(log),
        };
        changes.extend(compare(shared, id, &row));
        consume_budget().await;
    }
    shared.metrics.rows_compared.fetch_add(request.rows.len() as u64, Relaxed);
    let granted =
        if changes.is_empty() { Vec::new() } else { request_isr_changes(shared, changes).await };
    let added = granted.into_iter().map(u32::from).sum();
    Ok(wire::once(&proto::CompareReply { added }))
}

/// Compares one row. If the follower is to be added, notes that and returns the request. An awake
/// leader needs no rows, since it wakes its followers (REPL-19).
fn compare(shared: &ReplicationContext, id: PartitionId, row: &FollowerRow) -> Option<IsrChange> {
    let mut shard = shared.shard(id).write();
    if shard.awake.contains_key(&id) {
        return None;
    }
    let placement = shared.dormancy.placement()?;
    let assigned = placement.assigned(id)?;
    let Assignment::Lead(lead) = &assigned.assignment else { return None };
    let view = shared.view.read().clone();
    let placed = placement.placed(id)?;
    let own = shared.row(id, &placed).map(|own| {
        // Each replica has its own local start.
        let local_start = own.log.log_start;
        let log_start = placed.tier.map_or(local_start, |tier| tier.log_start(local_start));
        DormantLog { log_start, ..own.log }
    });
    match own.map_or(Comparison::Wake, |own| lead.compare(id, shared.node, &view, own, row)) {
        Comparison::Wait => None,
        Comparison::Wake => {
            shared.dormancy.wake_later([id]);
            None
        }
        Comparison::Add(request) => {
            shard.additions.entry(id).or_default().note(&request, row.broker);
            Some(request)
        }
    }
}
