//! A client that asks leaders for the log start, for offsets by time, and for the ends of leader epochs.

use millrace_client::ClientError;
use millrace_model::BrokerId;
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use millrace_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use millrace_protocol::messages::offset_for_leader_epoch_response::OffsetForLeaderEpochResponse;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

use super::{Batch, Log, TIMEOUT, TierClient, Topic};
use crate::workload::transactions::Wire;

/// The special times of ListOffsets.
const EARLIEST: i64 = -2;
const LATEST_TIERED: i64 = -5;
const NOTHING: i64 = -1;

/// Searches in the first two topics until the load ends. The requests name no topic id, and the third
/// topic may be made anew.
pub async fn run(client: TierClient) {
    let mut rng = client.rng();
    while client.goes_on() {
        client.pause(&mut rng, 20..250).await;
        let topic = &client.tiers.plan.topics[rng.random_range(0..2)];
        if search(&client, topic, &mut rng).await.is_err() {
            client.cluster.refresh_after_error(topic.name).await;
        }
    }
}

async fn search(client: &TierClient, topic: &Topic, rng: &mut StdRng) -> Result<(), ClientError> {
    let id = client.route(topic).await?.id;
    let (partition, connection) = client.cluster.partition_leader(topic.name, 0).await?;
    let current_leader_epoch = partition.leader_epoch.get();
    let sought = {
        let mut ledger = client.tiers.ledger();
        let held = ledger.log(id, topic).held_in(current_leader_epoch);
        held.filter(|batch| batch.serial.is_some()).choose(rng).copied()
    };
    let Some(sought) = sought else { return Ok(()) };
    let name = topic.name.to_owned();
    let judged = if rng.random_ratio(1, 4) {
        let partitions = vec![OffsetForLeaderPartition {
            current_leader_epoch,
            leader_epoch: sought.epoch,
            ..Default::default()
        }];
        let topics = vec![OffsetForLeaderTopic { topic: name, partitions, ..Default::default() }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() };
        let leader = partition.leader.map_or(0, BrokerId::get);
        let answer =
            Wire::new(&client.client, "tiers").ask_once((topic.name, 0), leader, 4, &request).await;
        let Some(answer): Option<OffsetForLeaderEpochResponse> = answer else { return Ok(()) };
        let found = &answer.topics[0].partitions[0];
        ClientError::check(found.error_code, None)?;
        let end = found.end_offset;
        judge_epoch_end(client.tiers.ledger().log(id, topic), &sought, current_leader_epoch, end)
    } else {
        let timestamp = [EARLIEST, LATEST_TIERED].get(rng.random_range(0..6)).copied();
        let timestamp = timestamp.unwrap_or(sought.timestamp);
        let partitions =
            vec![ListOffsetsPartition { current_leader_epoch, timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name, partitions, ..Default::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let answer = connection.call(&request, TIMEOUT).await?;
        let found = &answer.topics[0].partitions[0];
        ClientError::check(found.error_code, None)?;
        let mut ledger = client.tiers.ledger();
        let log = ledger.log(id, topic);
        // The record may lie above the high watermark of a deposed leader, who then finds nothing.
        let may_be_uncommitted = log.read_in[&sought.base] > current_leader_epoch;
        if may_be_uncommitted && timestamp >= 0 && found.offset == NOTHING {
            return Ok(());
        }
        judge_offset(log, &sought, timestamp, found.offset)
    };
    let mut ledger = client.tiers.ledger();
    ledger.count("searches");
    ledger.findings.extend(judged.err().map(|what| format!("{what}; {}", topic.name)));
    Ok(())
}

fn judge_offset(log: &Log, sought: &Batch, timestamp: i64, found: i64) -> Result<(), String> {
    let is_right = match timestamp {
        EARLIEST => (0..=log.start).contains(&found),
        LATEST_TIERED => found < log.tier_end,
        _ => {
            let mut held = log.held_in(sought.epoch).filter(|batch| batch.serial.is_some());
            let first = held.find(|batch| batch.timestamp >= timestamp);
            let first = first.filter(|first| first.base <= sought.base);
            first.is_none_or(|first| (0..=first.base).contains(&found))
                && log.batches.get(&found).is_none_or(|batch| batch.timestamp >= timestamp)
        }
    };
    let what = || format!("a search is wrong: {found} for the time {timestamp}, with {sought:?}");
    if is_right { Ok(()) } else { Err(what()) }
}

/// The leader of the epoch `leading` has answered. It may be deposed, and knows no later epoch.
fn judge_epoch_end(log: &Log, sought: &Batch, leading: i32, found: i64) -> Result<(), String> {
    let later = log.batches.values().find(|batch| batch.epoch > sought.epoch);
    let later = later.filter(|later| later.epoch <= leading);
    let is_right = found >= sought.end && later.is_none_or(|later| found <= later.base);
    if is_right || sought.base < log.start {
        return Ok(());
    }
    Err(format!("the end of a leader epoch is wrong: {found} for {sought:?}, before {later:?}"))
}
