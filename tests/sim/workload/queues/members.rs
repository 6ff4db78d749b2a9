//! What the clients of share groups do.

use std::time::Duration;

use millrace_client::ClientError;
use millrace_protocol::batch::batches;
use millrace_protocol::messages::share_fetch_response::PartitionData;
use millrace_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::session::{ACCEPT, REJECT, RELEASE, RENEW, Sessions};
use super::{JOBS, Job, REPLAYERS, WORKERS, reset};
use crate::book::queues::Exchange;
use crate::trace::event;
use crate::workload::transactions::label_of;
use crate::workload::{Client, Stage, millis};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(300);
const BACKOFF: Duration = Duration::from_millis(50);

/// A member of a share group.
struct Member {
    sessions: Sessions,
    epoch: i32,
    partitions: Vec<i32>,
}

/// Has a member in the group, and another when that is gone, until everything is read.
pub async fn keep_a_member(client: Client, group: &'static str, topic: &'static str, part: u64) {
    let mut rng = client.rng(part);
    while client.stage() < Stage::ReadBack {
        let sessions = Sessions::new(&client, group, topic);
        event!("{} joins", sessions.member);
        let mut member = Member { sessions, epoch: 0, partitions: Vec::new() };
        if let Err(error) = member.live(&client, &mut rng).await {
            client.book.met("running a share consumer", &error);
        }
        event!("{} ends", member.sessions.member);
        drop(member);
        sleep(millis(&mut rng, 50..1_000)).await;
    }
}

impl Member {
    /// Works until the member leaves or vanishes, or a heartbeat fails for good.
    async fn live(&mut self, client: &Client, rng: &mut StdRng) -> Result<(), ClientError> {
        let clock = &client.host.clock;
        let leaving = clock.now() + millis(rng, 2_000..12_000);
        let mut next_beat = clock.now();
        while client.stage() == Stage::Drain
            || (client.stage() == Stage::Load && clock.now() < leaving)
        {
            if clock.now() >= next_beat {
                self.beat().await?;
                next_beat = clock.now() + HEARTBEAT_INTERVAL;
            }
            let Some(&partition) = self.partitions.choose(rng) else {
                sleep(BACKOFF).await;
                continue;
            };
            if let Err(error) = self.work(client, partition, rng).await {
                client.book.met("working on a queue", &error);
                sleep(BACKOFF).await;
            }
        }
        if let Some(&partition) = self.partitions.first() {
            // The member ends while it holds records.
            let (exchange, data) = self.sessions.fetch(partition, 5, true).await?;
            self.note(exchange, &data);
        }
        if self.epoch > 0 && rng.random_bool(0.7) {
            self.epoch = -1;
            self.beat().await?;
        }
        Ok(())
    }

    async fn beat(&mut self) -> Result<(), ClientError> {
        let Sessions { cluster, group, topic, member, .. } = &self.sessions;
        let request = ShareGroupHeartbeatRequest {
            group_id: (*group).into(),
            member_id: member.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: (self.epoch == 0).then(|| vec![(*topic).into()]),
            ..Default::default()
        };
        let (_, answer) =
            cluster.call_coordinator(group, &request, 1, |answer| answer.error_code).await?;
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.partitions = topics.flat_map(|topic| topic.partitions).collect();
        }
        Ok(())
    }

    /// Fetches records of a partition, and acknowledges them.
    async fn work(
        &mut self,
        client: &Client,
        partition: i32,
        rng: &mut StdRng,
    ) -> Result<(), ClientError> {
        let (exchange, data) =
            self.sessions.fetch(partition, rng.random_range(1..40), rng.random()).await?;
        let offsets = self.note(exchange, &data);
        if offsets.is_empty() {
            return Ok(());
        }
        let is_loaded = client.stage() == Stage::Load;
        if is_loaded && rng.random_bool(0.05) {
            let renewals = Vec::from_iter(offsets.iter().map(|offset| (*offset, RENEW)));
            self.sessions.acknowledge(exchange.broker, partition, &renewals).await?;
        }
        // A stall may outlast the locks.
        let stalls = is_loaded && rng.random_bool(0.01);
        sleep(millis(rng, if stalls { 500..2_500 } else { 0..20 })).await;
        let is_worker = self.sessions.group == WORKERS;
        let verdicts = Vec::from_iter(offsets.into_iter().map(|offset| match Job::at(offset) {
            Job::Invalid if is_worker => (offset, REJECT),
            Job::Poison if is_worker => (offset, RELEASE),
            _ => (offset, if rng.random_bool(0.03) { RELEASE } else { ACCEPT }),
        }));
        let with = |wanted: &'static [i8]| {
            let found =
                verdicts.iter().filter(move |(_, verdict)| is_worker && wanted.contains(verdict));
            found.map(move |(offset, _)| (partition, *offset))
        };
        client.book.open().queues.accepted.extend(with(&[ACCEPT]));
        if let Some(confirmed) =
            self.sessions.acknowledge(exchange.broker, partition, &verdicts).await?
        {
            let mut book = client.book.open();
            for id in with(&[ACCEPT, REJECT]) {
                book.queues.confirmed.entry(id).or_insert(confirmed);
            }
        }
        Ok(())
    }

    /// Notes what was delivered, and returns its offsets.
    fn note(&self, exchange: Exchange, data: &PartitionData) -> Vec<i64> {
        let mut book = self.sessions.client.book.open();
        let bytes = data.records.as_ref().and_then(|records| records.as_bytes());
        let batches = Vec::from_iter(bytes.into_iter().flat_map(|bytes| batches(bytes).flatten()));
        let mut offsets = Vec::new();
        for acquired in &data.acquired_records {
            for offset in acquired.first_offset..=acquired.last_offset {
                let batch = batches.iter().rfind(|batch| batch.base_offset().get() <= offset);
                let batch = batch
                    .filter(|batch| batch.last_offset().is_ok_and(|last| offset <= last.get()));
                if batch.is_none() {
                    book.findings.push(format!("offset {offset} was acquired without its record"));
                } else if self.sessions.group == WORKERS {
                    let deliveries = book.queues.deliveries.entry((data.partition_index, offset));
                    deliveries.or_default().push((exchange, acquired.delivery_count));
                } else {
                    book.queues.audited.extend(batch.and_then(label_of).map(|(number, _)| number));
                }
                offsets.push(offset);
            }
        }
        offsets
    }
}

/// Tries to accept invalid jobs that workers hold. A success would leave one without its dead letter.
pub async fn keep_stealing(client: Client) {
    let mut sessions = Sessions::new(&client, WORKERS, JOBS);
    while client.stage() == Stage::Load {
        sleep(Duration::from_millis(70)).await;
        let newest = {
            let book = client.book.open();
            let mut held =
                book.queues.deliveries.range(..(1, 0)).rev().take(30).map(|(id, _)| id.1);
            held.find(|offset| Job::at(*offset) == Job::Invalid)
        };
        let Some(offset) = newest else { continue };
        let stealing = async {
            let (exchange, _) = sessions.fetch(0, 0, true).await?;
            sessions.acknowledge(exchange.broker, 0, &[(offset, ACCEPT)]).await
        };
        if let Err(error) = stealing.await {
            client.book.met("acknowledging the job of another", &error);
        }
    }
}

/// Reads the first jobs and resets its group, again and again. The session of the last round stays
/// open, and must not hide the reset from the next.
pub async fn keep_replaying(client: Client) {
    /// A round reads so far. Answers that are lost lock far fewer records.
    const DEPTH: i64 = 60;
    let mut _earlier = None;
    while client.stage() == Stage::Load {
        let mut sessions = Sessions::new(&client, REPLAYERS, JOBS);
        let round = async {
            reset(&sessions.cluster, REPLAYERS).await?;
            let mut next = None;
            while next < Some(DEPTH) && client.stage() == Stage::Load {
                let (exchange, data) = sessions.fetch(0, 10, true).await?;
                let acquired = data.acquired_records.iter();
                let offsets = acquired.flat_map(|range| range.first_offset..=range.last_offset);
                let verdicts = Vec::from_iter(offsets.map(|offset| (offset, ACCEPT)));
                let Some((first, _)) = verdicts.first() else { continue };
                if next.is_none() && *first >= DEPTH {
                    let finding = format!("a new session got offset {first} after a reset to 0");
                    client.book.open().findings.push(finding);
                }
                next = verdicts.last().map(|(last, _)| last + 1);
                sessions.acknowledge(exchange.broker, 0, &verdicts).await?;
            }
            Ok(())
        };
        if let Err(error) = round.await {
            client.book.met("replaying a queue", &error);
        }
        _earlier = Some(sessions);
        sleep(Duration::from_millis(500)).await;
    }
}
