//! End: the coordinator sends a transaction's marker to the leaders of its partitions until all have
//! committed it (TXN-9 and TXN-16). Each transaction that is being ended has a task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use millrace_coordinator::txn::{
    Confirmed, Event, Markers, Outcome, Producer, State, TopicPartition,
};
use millrace_host::{Backoff, Mutex, log_limited};
use millrace_metadata::Image;
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, PartitionId, Planted, Timestamp};
use millrace_storage::{Marker, MarkerSource};
use tokio::time::{Instant, timeout_at};

use super::wire::{self, End, ExchangeResponse, Kind};
use super::{Leadership, Transactions};
use crate::append_errors::code_of_append;
use crate::{CoordinatorKind, Groups, ShardId, TransactionalIds};

/// How long a leader waits for a marker's commit before it answers for the other partitions.
const COMMIT_WAIT: Duration = Duration::from_secs(2);

/// The pauses before a refused marker is sent to the same leader again.
const RETRIES: Backoff = Backoff::gentle(Duration::from_millis(5), Duration::from_millis(250));

/// A marker that is missing for this long is logged.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// A transaction whose markers are under way.
struct Ending {
    transactions: Arc<Transactions>,
    shard: ShardId,
    markers: Markers,
    since: Instant,
    /// When a partition last got another leader. A new leader is ready in a moment.
    leaders_since: Mutex<Instant>,
}

/// The partitions of a transaction that one broker leads. Both lists have the same order.
#[derive(Default)]
struct Led {
    names: Vec<TopicPartition>,
    leaderships: Vec<Leadership>,
}

impl Transactions {
    /// Appends a marker to a partition that this broker leads in `epoch`, and waits for its commit.
    ///
    /// # Errors
    /// Those of an append with acks=all. The marker may be committed all the same.
    pub async fn write_marker(
        &self,
        id: PartitionId,
        epoch: LeaderEpoch,
        marker: Marker,
    ) -> Result<(), ErrorCode> {
        let replica = self.replicas.awake(id).await.ok_or(ErrorCode::NotLeaderOrFollower)?;
        let deadline = self.host.clock.now() + COMMIT_WAIT;
        let last = if replica.topic().as_str() == Groups::TOPIC {
            // TXN-19: the group's shard must see the marker in the order of the log.
            let appended = self.groups.append_marker((id.index, epoch), marker);
            timeout_at(deadline, appended).await.map_err(|_| ErrorCode::RequestTimedOut)?
        } else {
            replica.append_marker(epoch, marker).map(|appended| appended.last)
        };
        let code = |failure| code_of_append(&failure);
        replica.wait_marker_committed(last.map_err(code)?, epoch, deadline).await.map_err(code)
    }

    /// Handles End as the partitions' leader. All markers are appended before any is awaited, so
    /// they share a sync.
    pub(super) async fn answer_end(
        &self,
        producer: Producer,
        partitions: &[Leadership],
        end: End,
    ) -> ExchangeResponse {
        let started = Timestamp(end.started_ms);
        let marker = Marker {
            producer: producer.id,
            epoch: producer.epoch,
            coordinator_epoch: end.coordinator_epoch,
            commit: end.commit,
            source: MarkerSource::Coordinator { started, new_client: end.epoch_raised },
        };
        let written = partitions.iter().map(|(id, epoch)| self.write_marker(*id, *epoch, marker));
        wire::response(join_all(written).await.into_iter().map(Result::err))
    }

    /// Sends End to the leaders of a transaction's partitions. Returns when all partitions have
    /// confirmed, or the shard is deposed.
    pub(super) async fn send_markers(self: Arc<Self>, shard: ShardId, markers: Markers) {
        let mut unsent = Some(markers.transaction.partitions.iter().cloned().collect());
        let since = self.host.clock.now();
        let leaders_since = Mutex::new(since);
        let ending = Ending { since, leaders_since, transactions: self, shard, markers };
        let mut attempts = FuturesUnordered::new();
        while let Some(partitions) = unsent {
            // TXN-9: one image gives both the right to coordinate and the leader epochs.
            let image = ending.transactions.quorum.image();
            let mut coordinates = ending.coordinates(&image);
            if Planted::EndFromTwoImages.is_here() {
                coordinates = true;
            }
            if !coordinates {
                return;
            }
            let (by_leader, deleted) = by_leader(&image, partitions);
            ending.confirm(deleted);
            attempts.extend(by_leader.into_iter().map(|(leader, led)| ending.attempt(leader, led)));
            unsent = attempts.next().await;
        }
    }
}

impl Ending {
    fn coordinates(&self, image: &Image) -> bool {
        let (index, epoch) = self.shard;
        let topic = image.topic_named(TransactionalIds::TOPIC);
        let now = topic.and_then(|topic| image.partition(PartitionId { topic: topic.id, index }));
        now.is_some_and(|now| {
            (now.leader, now.leader_epoch) == (Some(self.transactions.node), epoch)
        })
    }

    /// Sends the marker to one leader. Returns the partitions that still need it, once the next
    /// attempt is due.
    async fn attempt(&self, leader: Option<BrokerId>, led: Led) -> Vec<TopicPartition> {
        let Led { mut names, leaderships } = led;
        let sending = async {
            let answer = match leader {
                Some(leader) => self.ask(leader, &leaderships).await,
                None => ExchangeResponse::default(),
            };
            let waited = self.transactions.host.clock.now() - self.since;
            let mut confirmed = Vec::new();
            for (place, name) in std::mem::take(&mut names).into_iter().enumerate() {
                match wire::result(&answer, place) {
                    Ok(()) => confirmed.push(name),
                    Err(error) => {
                        self.warn_if_late(waited, &name, error);
                        names.push(name);
                    }
                }
            }
            self.confirm(confirmed);
            if !names.is_empty() {
                let tried = self.transactions.host.clock.now() - *self.leaders_since.lock();
                tokio::time::sleep(RETRIES.after_waiting(tried)).await;
            }
        };
        tokio::select! {
            biased;
            () = sending => {}
            () = self.transactions.leader_changed(&leaderships) => {
                *self.leaders_since.lock() = self.transactions.host.clock.now();
            }
        }
        names
    }

    async fn ask(&self, leader: BrokerId, partitions: &[Leadership]) -> ExchangeResponse {
        let transaction = &self.markers.transaction;
        let end = End {
            started_ms: transaction.started.get(),
            coordinator_epoch: self.shard.1.get(),
            commit: transaction.state == State::Prepare(Outcome::Commit),
            epoch_raised: transaction.epoch_raised,
        };
        self.transactions.ask(leader, transaction.producer, partitions, Kind::End(end)).await
    }

    fn confirm(&self, partitions: Vec<TopicPartition>) {
        if !partitions.is_empty() {
            let id = self.markers.id.clone();
            let started = self.markers.transaction.started;
            self.transactions
                .coordinator
                .notify(self.shard, Event::Confirmed(Confirmed { id, started, partitions }));
        }
    }

    fn warn_if_late(&self, waited: Duration, (topic, partition): &TopicPartition, why: ErrorCode) {
        if waited >= WARN_AFTER {
            log_limited!(
                warn,
                why.code(),
                transactional_id = &*self.markers.id,
                topic = &**topic,
                partition = *partition,
                error = why.name(),
                "a transaction cannot end before this partition takes its marker; check that the \
                 partition has a leader, enough replicas in sync, and free disk space"
            );
        }
    }
}

/// The partitions by their leader, and those that no longer exist.
fn by_leader(
    image: &Image,
    partitions: Vec<TopicPartition>,
) -> (BTreeMap<Option<BrokerId>, Led>, Vec<TopicPartition>) {
    let mut by_leader = BTreeMap::<_, Led>::new();
    let mut deleted = Vec::new();
    for (name, index) in partitions {
        let id = image.topic_named(&name).map(|topic| PartitionId { topic: topic.id, index });
        match id.and_then(|id| Some((id, image.partition(id)?))) {
            Some((id, partition)) => {
                let led = by_leader.entry(partition.leader).or_default();
                led.names.push((name, index));
                led.leaderships.push((id, partition.leader_epoch));
            }
            None => deleted.push((name, index)),
        }
    }
    (by_leader, deleted)
}
