//! What the members of share groups were answered, and who led their partitions meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use millrace_model::LeaderEpoch;

/// A partition's index, and an offset in it.
pub type RecordId = (i32, i64);

/// A time, and a replica's leader epoch from then on.
type EpochChange = (Duration, Option<LeaderEpoch>);

/// The books of share groups.
#[derive(Default)]
pub struct QueueBook {
    /// Whether the groups are still being set up.
    pub is_preparing: bool,
    /// The time of the last look at the cluster.
    pub now: Duration,
    /// By broker and partition of the jobs: each change of the replica's leader epoch. It is `None`
    /// while the broker has no such replica.
    pub epochs: BTreeMap<(i32, i32), Vec<EpochChange>>,
    /// Each delivery of each job, with its count.
    pub deliveries: BTreeMap<RecordId, Vec<(Exchange, i16)>>,
    /// The first confirmed accept or reject of each job.
    pub confirmed: BTreeMap<RecordId, Exchange>,
    /// The jobs for which a worker has sent an accept.
    pub accepted: BTreeSet<RecordId>,
    /// The dead letters: whether the job was rejected, and its delivery count.
    pub letters: BTreeMap<RecordId, (bool, i16)>,
    /// The transactions of which the group with `read_committed` got a record.
    pub audited: BTreeSet<usize>,
    /// When the observer last began a look that found no lag, and the ends of the jobs' partitions.
    pub drained: Option<(Duration, Vec<i64>)>,
}

/// A request to a leader, and its answer.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// The broker that answered.
    pub broker: i32,
    /// The last look before the request was sent.
    pub asked: Duration,
    /// The last look before the answer came.
    pub answered: Duration,
}

impl QueueBook {
    /// The leader epochs in which an exchange about a partition may have been served; `None` if the
    /// broker was down in between.
    pub fn epochs_of(
        &self,
        exchange: &Exchange,
        partition: i32,
    ) -> Option<RangeInclusive<LeaderEpoch>> {
        /// The next look after an answer is no later than this.
        const LOOK: Duration = Duration::from_millis(20);
        let changes = self.epochs.get(&(exchange.broker, partition))?;
        let first = changes.partition_point(|(time, _)| *time <= exchange.asked).checked_sub(1)?;
        let during =
            changes[first..].iter().take_while(|(time, _)| *time <= exchange.answered + LOOK);
        let epochs: Vec<LeaderEpoch> = during.map(|(_, epoch)| *epoch).collect::<Option<_>>()?;
        Some(*epochs.iter().min()?..=*epochs.iter().max()?)
    }
}
