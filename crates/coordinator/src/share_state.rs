//! The state shard: the snapshots of share partitions in one partition of `__share_group_state`. It
//! fences late orders and deposed leaders (rules 5 to 7 of `crates/queue/QUEUES.md`).

mod operation;
mod record;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use millrace_model::{ErrorCode, PartitionId, Timestamp, TopicId};

use crate::shard::{Input, Now, RecordOrigin, Shard, TransactionMarker};
pub use operation::Operation;
pub use record::{Record, ShareState, WireRange, saved_ranges, state_batches};

type Effects = crate::shard::Effects<Record, Response>;

/// The records of a decision up to this size stay in one batch, which other groups may share. The
/// driver splits a larger decision as the size of a batch demands.
const MAX_BYTES_IN_SHARED_BATCH: usize = 32 << 10;

/// Operations on partitions of one group. They are carried out in order, each by itself.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The group.
    pub group: Arc<str>,
    /// The operations.
    pub operations: Vec<(PartitionId, Operation)>,
}

/// For each operation its error, or the state if the operation reads it.
pub type Response = Vec<Result<Option<ShareState>, ErrorCode>>;

/// Topics were deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicsDeleted;

/// The states of the groups of one partition.
#[derive(Debug, Default)]
pub struct ShareStateShard {
    states: BTreeMap<(Arc<str>, PartitionId), ShareState>,
}

impl ShareStateShard {
    /// All states, by group and partition.
    pub fn states(&self) -> impl Iterator<Item = (&Arc<str>, PartitionId, &ShareState)> {
        self.states.iter().map(|((group, id), state)| (group, *id, state))
    }

    fn decide(
        &self,
        request: Request,
        cluster: &dyn KnownPartitions,
        now: Now,
    ) -> (Vec<Record>, Response) {
        let Request { group, operations } = request;
        let mut changed: BTreeMap<PartitionId, Option<ShareState>> = BTreeMap::new();
        let mut response = Vec::with_capacity(operations.len());
        for (id, operation) in operations {
            let stored = || self.states.get(&(group.clone(), id));
            let state = changed.get(&id).map_or_else(stored, Option::as_ref);
            // An order for a topic that this broker does not know yet must wait. Else the next leader
            // could take the topic for a deleted one.
            if state.is_none() && !cluster.has(id) {
                response.push(Err(ErrorCode::UnknownTopicOrPartition));
                continue;
            }
            let reads = operation.reads();
            let decided = operation.decide(state).map(|change| match change {
                Some(mut new) => {
                    new.iter_mut().for_each(|new| new.written_at = now.wall);
                    (new.as_ref().filter(|_| reads).cloned(), Some(new))
                }
                None => (state.filter(|_| reads).cloned(), None),
            });
            response.push(decided.map(|(answer, change)| {
                changed.extend(change.map(|new| (id, new)));
                answer
            }));
        }
        let records = changed.into_iter();
        let records =
            records.map(|(partition, state)| Record { group: group.clone(), partition, state });
        (records.collect(), response)
    }

    /// The tombstones of all states whose topic is deleted.
    fn orphans(&self, cluster: &dyn KnownPartitions) -> Vec<Record> {
        let has_topic = |topic: TopicId| cluster.has(PartitionId { topic, index: 0 });
        let orphans = self.states.keys().filter(|(_, id)| !has_topic(id.topic)).cloned();
        orphans.map(|(group, partition)| Record { group, partition, state: None }).collect()
    }
}

impl Shard for ShareStateShard {
    type Request = Request;
    type Response = Response;
    type Record = Record;
    type Event = TopicsDeleted;
    type Work = Infallible;
    type ClusterView<'a> = &'a dyn KnownPartitions;

    fn handle(
        &mut self,
        input: Input<Request, TopicsDeleted>,
        now: Now,
        cluster: &dyn KnownPartitions,
    ) -> Effects {
        match input {
            Input::Request { reply_to, request } => {
                let (records, response) = self.decide(request, cluster, now);
                let atomic =
                    records.iter().map(Record::size).sum::<usize>() <= MAX_BYTES_IN_SHARED_BATCH;
                Effects { records, atomic, ..Effects::reply(reply_to, response) }
            }
            Input::Loaded | Input::Event(TopicsDeleted) => {
                Effects { records: self.orphans(cluster), atomic: false, ..Effects::default() }
            }
            Input::Tick => Effects::default(),
        }
    }

    fn replay(&mut self, Record { group, partition, state }: Record, _: RecordOrigin) {
        match state {
            Some(state) => self.states.insert((group, partition), state),
            None => self.states.remove(&(group, partition)),
        };
    }

    fn replay_marker(&mut self, _: TransactionMarker) {}

    fn next_deadline(&self) -> Option<Timestamp> {
        None
    }
}

/// The cluster's partitions; the broker implements it over its metadata image.
pub trait KnownPartitions {
    /// Whether the cluster has this partition.
    fn has(&self, id: PartitionId) -> bool;
}
