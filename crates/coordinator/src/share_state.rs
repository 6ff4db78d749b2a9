//! The state shard: the snapshots of share partitions in one partition of `__share_group_state`. It
//! fences late orders and deposed leaders (QUEUE-5 to QUEUE-7), and reminds
//! leaders of dead letters (QUEUE-21).

mod operation;
mod record;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_model::{ErrorCode, PartitionId, Timestamp, TopicId};

use crate::shard::{Input, Now, RecordOrigin, Shard, TransactionMarker};
pub use operation::Operation;
pub use record::{Record, ShareState, WireRange, saved_ranges, state_batches};

type Effects = crate::shard::Effects<Record, Response, Reminder>;

/// The records of a decision up to this size stay in one batch, which other groups may share. The
/// driver splits a larger decision as the size of a batch demands.
const MAX_BYTES_IN_SHARED_BATCH: usize = 32 << 10;

/// The time between two looks at the states with dead letters.
const REMINDER_INTERVAL: Duration = Duration::from_secs(2);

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

/// Work for the broker: the dead letters of these partitions make no progress. Their leaders may not
/// know of them, since a new leader loads a state only when it is asked for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reminder {
    /// The group.
    pub group: Arc<str>,
    /// The partitions.
    pub partitions: Vec<PartitionId>,
}

/// The states of the groups of one partition.
#[derive(Debug, Default)]
pub struct ShareStateShard {
    states: BTreeMap<(Arc<str>, PartitionId), ShareState>,
    /// The states with dead letters, and whether each has changed since the last look at them.
    archiving: BTreeMap<(Arc<str>, PartitionId), bool>,
    next_look: Timestamp,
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

    /// The reminders for the states with dead letters that have not changed since the last look.
    fn remind(&mut self, now: Now) -> Effects {
        let mut effects = Effects::default();
        if now.steady < self.next_look {
            return effects;
        }
        self.next_look = now.steady.after(REMINDER_INTERVAL);
        let mut stalled: BTreeMap<Arc<str>, Vec<PartitionId>> = BTreeMap::new();
        for ((group, id), has_changed) in &mut self.archiving {
            if !std::mem::take(has_changed) {
                stalled.entry(group.clone()).or_default().push(*id);
            }
        }
        for (group, partitions) in stalled {
            effects.push_after_commit(Reminder { group, partitions });
        }
        effects
    }
}

impl Shard for ShareStateShard {
    type Request = Request;
    type Response = Response;
    type Record = Record;
    type Event = TopicsDeleted;
    type Work = Reminder;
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
            Input::Tick => self.remind(now),
        }
    }

    fn replay(&mut self, Record { group, partition, state }: Record, _: RecordOrigin) {
        let key = (group, partition);
        if state.as_ref().is_some_and(|state| state.snapshot.archiving() > 0) {
            self.archiving.insert(key.clone(), true);
        } else {
            self.archiving.remove(&key);
        }
        match state {
            Some(state) => self.states.insert(key, state),
            None => self.states.remove(&key),
        };
    }

    fn replay_marker(&mut self, _: TransactionMarker) {}

    fn next_deadline(&self) -> Option<Timestamp> {
        (!self.archiving.is_empty()).then_some(self.next_look)
    }
}

/// The cluster's partitions; the broker implements it over its metadata image.
pub trait KnownPartitions {
    /// Whether the cluster has this partition.
    fn has(&self, id: PartitionId) -> bool;
}

#[cfg(test)]
mod tests {
    use millrace_model::{LeaderEpoch, Offset, Uuid};
    use millrace_queue::{Cause, SavedRange, SavedState};

    use super::*;
    use crate::shard::Delivery;

    const ID: PartitionId = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };

    fn save(shard: &mut ShareStateShard, saved: SavedState) {
        let mut state = ShareState::first(Offset(1), Offset(0), LeaderEpoch(0));
        let range = SavedRange { offsets: Offset(0)..Offset(1), state: saved, count: 1 };
        state.snapshot.ranges.push(range);
        let record = Record { group: "g".into(), partition: ID, state: Some(state) };
        shard.replay(record, RecordOrigin { offset: Offset(0), producer: None });
    }

    /// The work at the shard's next deadline.
    fn look(shard: &mut ShareStateShard) -> Vec<Delivery<Response, Reminder>> {
        let due = shard.next_deadline().expect("a dead letter waits");
        shard.remind(Now::of(due, due)).take_deliveries()
    }

    #[test]
    fn leaders_are_reminded_only_of_dead_letters_that_make_no_progress() {
        let reminder = [Delivery::Work(Reminder { group: "g".into(), partitions: vec![ID] })];
        let mut shard = ShareStateShard::default();
        for _ in 0..2 {
            save(&mut shard, SavedState::Archiving(Cause::Rejected));
            assert_eq!(look(&mut shard), []);
        }
        for _ in 0..2 {
            assert_eq!(look(&mut shard), reminder);
        }
        save(&mut shard, SavedState::Available);
        assert_eq!(shard.next_deadline(), None);
    }
}
