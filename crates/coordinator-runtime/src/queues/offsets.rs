//! Asks the leaders of partitions where a group begins (QUEUE-3), and how far it lags (QUEUE-20).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use millrace_coordinator::share_state::Operation;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp, map_of};
use millrace_partition::{Patience, Reader, TimeQuery};
use millrace_queue::Window;
use millrace_rpc::proto::queues::exchange_request::Kind;
use millrace_rpc::proto::queues::{OffsetQuery, Offsets, Outcome};

use super::peers::{decode_partition, encode_partition, error_of, failed};
use super::{Queues, RETRIES};

/// How far a group has come in a partition.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The first offset that is not finished.
    pub start: Offset,
    /// The epoch of the newest leader that has served the group.
    pub leader_epoch: LeaderEpoch,
    /// The records that are not finished; `None` if the partition's leader did not answer.
    pub lag: Option<i64>,
}

/// A leader's answer to a query.
#[derive(Clone, Copy)]
pub(super) struct LeaderOffsets {
    pub offset: Offset,
    pub log_start: Offset,
    pub leader_epoch: LeaderEpoch,
}

impl Queues {
    /// The saved progress of a group in each of these partitions; `None` where it has no state. The
    /// error is COORDINATOR_NOT_AVAILABLE.
    pub async fn progress(
        &self,
        group: &str,
        ids: &[PartitionId],
    ) -> Vec<Result<Option<Progress>, ErrorCode>> {
        let group = Arc::from(group);
        let reads = Vec::from_iter(ids.iter().map(|id| (*id, Operation::Read)));
        let deadline = self.host.clock.now() + self.write_timeout;
        let mut backoff = RETRIES;
        let states = loop {
            let states = self.ask_state_shard(&group, &reads).await;
            let is_answered = !states.contains(&Err(ErrorCode::CoordinatorNotAvailable));
            if is_answered || self.host.clock.now() >= deadline {
                break states;
            }
            backoff.pause().await;
        };
        let ends = self.find_offsets(ids.iter().map(|id| (*id, LATEST)).collect(), false).await;
        let progress = ids.iter().zip(states).map(|(id, state)| {
            let state = match state {
                Ok(Some(state)) => state,
                Ok(None) | Err(ErrorCode::UnknownTopicOrPartition) => return Ok(None),
                Err(error) => return Err(error),
            };
            let lag = ends.get(id).map(|end| {
                let mut window = Window::new(&state.snapshot);
                window.follow_log_start(end.log_start);
                window.lag(end.offset)
            });
            Ok(Some(Progress {
                start: state.snapshot.start,
                leader_epoch: state.leader_epoch,
                lag,
            }))
        });
        progress.collect()
    }

    /// Looks up timestamps of ListOffsets, with one request to each leader. The result lacks the
    /// partitions whose leaders could not answer.
    pub(super) async fn find_offsets(
        &self,
        queries: Vec<(PartitionId, i64)>,
        read_committed: bool,
    ) -> BTreeMap<PartitionId, LeaderOffsets> {
        let image = self.quorum.image();
        let mut by_leader: BTreeMap<BrokerId, Vec<(PartitionId, i64)>> = BTreeMap::new();
        for (id, timestamp) in queries {
            if let Some(leader) = image.partition(id).and_then(|partition| partition.leader) {
                by_leader.entry(leader).or_default().push((id, timestamp));
            }
        }
        let asked = by_leader.into_values().map(|led| async move {
            let queries = led
                .iter()
                .map(|&(id, timestamp)| OffsetQuery { partition: encode_partition(id), timestamp });
            let kind = Kind::Offsets(Offsets { queries: queries.collect(), read_committed });
            let outcomes = self.while_led(led[0].0, |leader| self.ask(leader, kind)).await;
            led.into_iter().zip(outcomes.unwrap_or_default())
        });
        let answers = join_all(asked).await.into_iter().flatten();
        let found =
            answers.filter(|(_, outcome)| error_of(outcome).is_ok()).map(|((id, _), outcome)| {
                let offset = Offset(outcome.offset);
                let log_start = Offset(outcome.log_start);
                (
                    id,
                    LeaderOffsets {
                        offset,
                        log_start,
                        leader_epoch: LeaderEpoch(outcome.leader_epoch),
                    },
                )
            });
        map_of(found)
    }

    /// Handles Offsets as the partitions' leader.
    pub(super) async fn answer_offsets(&self, offsets: Offsets) -> Option<Vec<Outcome>> {
        let mut outcomes = Vec::with_capacity(offsets.queries.len());
        for query in &offsets.queries {
            let id = decode_partition(query.partition.as_ref())?;
            let found = self.find_offset(id, query.timestamp, offsets.read_committed).await;
            outcomes.push(found.unwrap_or_else(|| failed(ErrorCode::OffsetNotAvailable)));
        }
        Some(outcomes)
    }

    async fn find_offset(
        &self,
        id: PartitionId,
        timestamp: i64,
        read_committed: bool,
    ) -> Option<Outcome> {
        let partition = self.records.get(id);
        let (view, found) = if timestamp < 0 {
            (partition.offsets(Reader::OF_LEADER).await.ok()?, None)
        } else {
            let query = TimeQuery::FirstAt(Timestamp(timestamp));
            partition.offset_for_time(Reader::OF_LEADER, query, Patience::OneAttempt).await.ok()?
        };
        let end = if read_committed { view.last_stable } else { view.high_watermark };
        let offset = match timestamp {
            EARLIEST => view.log_start,
            _ if !view.is_settled() => return None,
            LATEST => end,
            0.. => found.map_or(end, |(offset, ..)| offset.min(end)),
            _ => return None,
        };
        Some(Outcome {
            offset: offset.get(),
            log_start: view.log_start.get(),
            leader_epoch: view.leader_epoch.get(),
            ..Outcome::default()
        })
    }
}
