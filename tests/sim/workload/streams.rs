//! A streams group: members that join, revoke slowly, stall, leave and vanish, and an observer of the
//! group. The members process nothing. For each active task they commit the epoch in which they got
//! it, also late and after they have lost it, so a task's committed offset must never go back.

pub mod scenarios;

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient};
use millrace_model::ErrorCode;
use millrace_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TopicInfo, Topology,
};
use millrace_protocol::messages::streams_group_heartbeat_response as response;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{Client, Stage, millis};
use crate::trace::event;

/// The id of the group.
pub const GROUP: &str = "flow";
/// The tasks of the group's one subtopology: the partitions of its source.
pub const TASKS: usize = 4;
const SOURCE: &str = "kept";

/// Members on a machine, at most, and the processes that they belong to.
const MEMBERS: u64 = 3;
const PROCESSES: u32 = 3;
/// How long a member stays while there is load, in milliseconds, and how long until the next.
const STAY: std::ops::Range<u64> = 2_000..12_000;
const PAUSE: std::ops::Range<u64> = 50..2_500;
/// The time between two heartbeats, and a stall, which may outlast the session.
const BEAT: std::ops::Range<u64> = 50..400;
const STALL: std::ops::Range<u64> = 1_000..5_000;

/// Starts the members of one machine, and on one machine the observer.
pub fn spawn(client: &Client, observes: bool) {
    for place in 0..MEMBERS {
        client.host.tasks.spawn(keep_a_member(client.clone(), 7_000 + place));
    }
    if observes {
        client.host.tasks.spawn(observe(client.clone(), 7_100));
    }
}

/// One stream thread.
#[derive(Default)]
struct Member {
    id: String,
    process: String,
    epoch: i32,
    /// The active tasks, each with the epoch in which the member got it.
    active: BTreeMap<i32, i32>,
    standby: Vec<i32>,
    /// For each task that the member has ever had, its last commit: the member's epoch and the offset.
    commits: BTreeMap<i32, (i32, i32)>,
}

/// Has a member in the group, and another when that is gone, until everything is read.
async fn keep_a_member(client: Client, part: u64) {
    let mut rng = client.rng(part);
    while client.stage() < Stage::ReadBack {
        let id = {
            let mut book = client.book.open();
            book.members += 1;
            format!("thread-{}", book.members)
        };
        let cluster = client.cluster(&id);
        let process = format!("process-{}", rng.random_range(0..PROCESSES));
        event!("{id} of {process} joins {GROUP}");
        let mut member = Member { id, process, ..Member::default() };
        if let Err(error) = member.live(&client, &cluster, &mut rng).await {
            client.book.met("running a stream thread", &error);
        }
        event!("{} ends", member.id);
        tokio::time::sleep(millis(&mut rng, PAUSE)).await;
    }
}

impl Member {
    /// Runs until the member leaves or vanishes, or a heartbeat fails for good.
    async fn live(
        &mut self,
        client: &Client,
        cluster: &ClusterClient,
        rng: &mut StdRng,
    ) -> Result<(), ClientError> {
        let leaving = client.host.clock.now() + millis(rng, STAY);
        while client.stage() == Stage::Drain
            || (client.stage() == Stage::Load && client.host.clock.now() < leaving)
        {
            self.beat(cluster).await?;
            let stalls = client.stage() == Stage::Load && rng.random_bool(0.02);
            tokio::time::sleep(millis(rng, if stalls { STALL } else { BEAT })).await;
            self.commit_all(client, cluster).await;
        }
        if self.epoch > 0 && rng.random_bool(0.7) {
            self.epoch = -1;
            self.beat(cluster).await?;
        }
        Ok(())
    }

    /// Commits for each task that the member has or has had.
    async fn commit_all(&mut self, client: &Client, cluster: &ClusterClient) {
        self.commits.extend(self.active.iter().map(|(task, since)| (*task, (self.epoch, *since))));
        for (task, (epoch, offset)) in &self.commits {
            if let Err(error) = commit(cluster, &self.id, *epoch, *task, *offset).await {
                client.book.met("committing for a task", &error);
            }
        }
    }

    async fn beat(&mut self, cluster: &ClusterClient) -> Result<(), ClientError> {
        let joins = self.epoch == 0;
        let list = |partitions: Vec<i32>| {
            Some(Vec::from_iter(
                (!partitions.is_empty()).then(|| TaskIds::new("0".into(), partitions)),
            ))
        };
        let request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins { 3_000 } else { -1 },
            topology: joins.then(topology),
            process_id: joins.then(|| self.process.clone()),
            active_tasks: list(self.active.keys().copied().collect()),
            standby_tasks: list(self.standby.clone()),
            warmup_tasks: list(Vec::new()),
            ..Default::default()
        };
        let (_, answer) =
            cluster.call_coordinator(GROUP, &request, 1, |answer| answer.error_code).await?;
        self.epoch = answer.member_epoch;
        let partitions =
            |list: Vec<response::TaskIds>| list.into_iter().flat_map(|ids| ids.partitions);
        if let Some((active, standby)) = answer.active_tasks.zip(answer.standby_tasks) {
            let since = |task| (task, self.active.get(&task).copied().unwrap_or(self.epoch));
            self.active = partitions(active).map(since).collect();
            self.standby = partitions(standby).collect();
        }
        Ok(())
    }
}

/// One subtopology with a changelog, which the brokers must create.
fn topology() -> Topology {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![SOURCE.into()],
        state_changelog_topics: vec![TopicInfo {
            name: "flow-changelog".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    Topology::new(0, vec![subtopology])
}

async fn commit(
    cluster: &ClusterClient,
    member: &str,
    epoch: i32,
    task: i32,
    offset: i32,
) -> Result<(), ClientError> {
    let partitions = vec![OffsetCommitRequestPartition {
        partition_index: task,
        committed_offset: offset.into(),
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![OffsetCommitRequestTopic {
            name: SOURCE.into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let asking = cluster
        .call_coordinator(GROUP, &request, 9, |answer| answer.topics[0].partitions[0].error_code);
    asking.await.map(drop)
}

/// Asks all the time who holds the tasks, and what is committed.
async fn observe(client: Client, part: u64) {
    let mut rng = client.rng(part);
    let cluster = client.cluster("watch-flow");
    while client.stage() < Stage::ReadBack {
        tokio::time::sleep(millis(&mut rng, 20..150)).await;
        if let Err(error) = look(&client, &cluster).await {
            let is_new = error.code() == Some(ErrorCode::GroupIdNotFound)
                && client.book.open().streams.is_empty();
            if !is_new {
                client.book.met("describing a streams group", &error);
            }
        }
    }
}

async fn look(client: &Client, cluster: &ClusterClient) -> Result<(), ClientError> {
    let group = cluster.describe_streams_group(GROUP, false).await?;
    client.book.open().streams.push(group.described);
    let offsets = cluster.committed_offsets(GROUP).await?.into_iter();
    let offsets = offsets.map(|((_, task), committed)| (task, committed.offset.get()));
    client
        .book
        .open()
        .groups
        .entry(GROUP.to_owned())
        .or_default()
        .committed
        .push(offsets.collect());
    Ok(())
}
