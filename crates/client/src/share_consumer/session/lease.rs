//! Records of a queue for a worker that keeps no state between taking and acknowledging them.
//!
//! A lease is a share session with one successful fetch, under a member id of its own. Brokers find a
//! session by group and member, and its closing request needs no epoch. So any client with the rights
//! can settle a lease, as long as the connection that opened it lives.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_host::Backoff;
use millrace_model::{BrokerId, ErrorCode, Offset, TopicId};

use super::{GAP, Request, Run, Session};
use crate::{ClientError, ClusterClient, ConsumerRecord, ShareConsumer, ShareOptions, Verdict};

/// The longest pause between two fetches of a lease, and between heartbeats that wait for partitions.
const PAUSE: Duration = Duration::from_millis(50);

/// The first pause between two fetches; it doubles. A leader gives a new session no records until the
/// queue's state is confirmed, which is usually soon.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// What names locked records to their leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The member that holds the locks.
    pub member: String,
    /// The leader.
    pub broker: BrokerId,
    /// The records' topic.
    pub topic_id: TopicId,
    /// The partition, first offset and last offset of each run of records.
    pub records: Vec<(i32, i64, i64)>,
    /// The same of locked offsets without records.
    pub gaps: Vec<(i32, i64, i64)>,
}

/// Keeps the connection of a lease open.
pub struct LeaseHold(Session);

impl LeaseHold {
    /// Whether the leader says that the lease has ended, as when another client has settled it. The
    /// question is an acknowledgement of nothing, so it changes no lock.
    pub async fn has_ended(&mut self) -> bool {
        let answer = self.0.acknowledge(BTreeMap::new(), false, false).await;
        answer.is_err_and(|error| error.code() == Some(ErrorCode::ShareSessionNotFound))
    }

    /// Ends the lease if it is still open, which releases its records.
    pub async fn end(self) {
        self.0.ask(Request::Close, BTreeMap::new()).await;
    }
}

impl ClusterClient {
    /// Creates the share group and its state for the topic, by being a member for a moment.
    ///
    /// # Errors
    /// If the group or the topic is refused.
    pub async fn prepare_queue(&self, options: &ShareOptions) -> Result<(), ClientError> {
        let mut member = ShareConsumer::new(self, options.clone());
        let deadline = self.host().clock.now() + self.request_timeout();
        member.heartbeat().await?;
        while member.assigned.is_empty() && self.host().clock.now() < deadline {
            tokio::time::sleep(PAUSE).await;
            member.heartbeat().await?;
        }
        member.close().await
    }

    /// Locks records of one leader; `None` if no leader has any within [`ShareOptions::max_wait`].
    /// No fetch waits, so the client's shared connections carry them. A cancelled call leaves
    /// sessions open until these connections end.
    ///
    /// # Errors
    /// If the group or the topic is refused.
    pub async fn lease_records(
        &self,
        options: &ShareOptions,
    ) -> Result<Option<(Lease, LeaseHold, Vec<ConsumerRecord>)>, ClientError> {
        let deadline = self.host().clock.now() + options.max_wait;
        let options = ShareOptions { max_wait: Duration::ZERO, ..options.clone() };
        let mut sessions = BTreeMap::new();
        let mut backoff = Backoff::doubling(FIRST_PAUSE, PAUSE);
        let outcome = loop {
            match self.ask_leaders(&options, &mut sessions).await {
                Ok(None) if self.host().clock.now() < deadline => backoff.pause().await,
                outcome => break outcome,
            }
        };
        for session in sessions.into_values() {
            LeaseHold(session).end().await;
        }
        Ok(outcome?
            .map(|(session, records)| (session.lease(&records), LeaseHold(session), records)))
    }

    /// Asks the leaders in turn, from a random one on, until one has records.
    async fn ask_leaders(
        &self,
        options: &ShareOptions,
        sessions: &mut BTreeMap<BrokerId, Session>,
    ) -> Result<Option<(Session, Vec<ConsumerRecord>)>, ClientError> {
        let topic = self.topic(&options.topic).await?;
        let random = &self.host().random;
        let mut leaders: BTreeMap<BrokerId, BTreeSet<i32>> = BTreeMap::new();
        for partition in &topic.partitions {
            if let Some(leader) = partition.leader {
                leaders.entry(leader).or_default().insert(partition.index);
            }
        }
        let mut is_stale = topic.partitions.iter().any(|partition| partition.leader.is_none());
        let mut leaders = Vec::from_iter(leaders);
        let first = random.u64() as usize % leaders.len().max(1);
        leaders.rotate_left(first);
        for (leader, partitions) in leaders {
            let mut session = sessions.remove(&leader).unwrap_or_else(|| {
                Session::new(self, options, &random.uuid().to_string(), topic.id, leader)
            });
            if session.connection.is_none() {
                session.connection = self.broker(leader).await.ok();
            }
            let answer = session.ask(Request::Fetch(partitions), BTreeMap::new()).await;
            match answer.session {
                Some(session) if !answer.records.is_empty() => {
                    return Ok(Some((session, answer.records)));
                }
                session => sessions.extend(session.map(|session| (leader, session))),
            }
            is_stale |= !answer.errors.is_empty();
            if let Some(error) = answer.errors.into_iter().find(|error| !error.is_temporary()) {
                return Err(error);
            }
        }
        if is_stale {
            self.refresh_after_error(&options.topic).await;
        }
        Ok(None)
    }

    /// Gives each record of a lease its verdict, and ends the lease. `exceptions` are by partition
    /// and offset, and count only for records of the lease; all others get `verdict`.
    ///
    /// # Errors
    /// If the lease has ended or its locks have run out. The records are then delivered again.
    pub async fn settle_lease(
        &self,
        group: &str,
        lease: &Lease,
        verdict: Verdict,
        exceptions: &BTreeMap<(i32, Offset), Verdict>,
    ) -> Result<(), ClientError> {
        let options = ShareOptions {
            group: group.to_owned(),
            topic: String::new(),
            max_wait: Duration::ZERO,
            min_bytes: 0,
            max_bytes: 0,
            max_records: 0,
            is_exact: false,
        };
        let mut session = Session::new(self, &options, &lease.member, lease.topic_id, lease.broker);
        session.connection = Some(self.broker(lease.broker).await?);
        let runs = lease.runs(verdict, exceptions);
        let partitions = runs.len();
        let outcomes = session.acknowledge(runs, false, true).await?.outcomes;
        if outcomes.len() < partitions {
            return Err(ClientError::of(ErrorCode::InvalidRecordState));
        }
        outcomes.into_values().collect()
    }
}

impl Session {
    fn lease(&self, records: &[ConsumerRecord]) -> Lease {
        let runs = records.chunk_by(|one, next| {
            one.partition == next.partition && one.offset.next() == next.offset
        });
        let ends = |run: &[ConsumerRecord]| {
            (run[0].partition, run[0].offset.get(), run[run.len() - 1].offset.get())
        };
        let gaps = self.gaps.iter().flat_map(|(partition, runs)| {
            runs.iter().map(|(offsets, _)| (*partition, *offsets.start(), *offsets.end()))
        });
        Lease {
            member: self.member.clone(),
            broker: self.broker,
            topic_id: self.topic_id,
            records: runs.map(ends).collect(),
            gaps: gaps.collect(),
        }
    }
}

impl Lease {
    /// The acknowledgements by partition, in ascending order.
    fn runs(
        &self,
        verdict: Verdict,
        exceptions: &BTreeMap<(i32, Offset), Verdict>,
    ) -> BTreeMap<i32, Vec<Run>> {
        let mut runs: BTreeMap<i32, Vec<Run>> = BTreeMap::new();
        for &(partition, first, last) in &self.gaps {
            runs.entry(partition).or_default().push((first..=last, GAP));
        }
        for &(partition, mut next, last) in self.records.iter().filter(|run| run.1 <= run.2) {
            let own = runs.entry(partition).or_default();
            let inside = exceptions.range((partition, Offset(next))..=(partition, Offset(last)));
            for (&(_, Offset(offset)), exception) in inside {
                own.extend((next < offset).then(|| (next..=offset - 1, verdict as i8)));
                own.push((offset..=offset, *exception as i8));
                next = offset.saturating_add(1);
            }
            own.extend((next <= last).then_some((next..=last, verdict as i8)));
        }
        runs.values_mut().for_each(|own| own.sort_unstable_by_key(|(offsets, _)| *offsets.start()));
        runs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_split_the_runs_of_a_lease() {
        let lease = Lease {
            member: String::new(),
            broker: BrokerId(1),
            topic_id: TopicId::default(),
            records: vec![(0, 3, 6), (0, 8, 8)],
            gaps: vec![(0, 7, 7)],
        };
        let exceptions = [((0, Offset(4)), Verdict::Reject), ((1, Offset(5)), Verdict::Release)];
        let runs = vec![(3..=3, 1), (4..=4, 3), (5..=6, 1), (7..=7, GAP), (8..=8, 1)];
        assert_eq!(lease.runs(Verdict::Accept, &exceptions.into()), [(0, runs)].into());
    }
}
