//! Scenarios of share groups. Their steps say what each member must get.
//!
//! Each begins with the jobs 0 to 3 in one partition, which broker 2 leads. Broker 1 has the state
//! shard. Broker 3 coordinates the group and leads the dead letters. No lock runs out.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use bytes::Bytes;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClusterClient, Producer, ProducerOptions, ProducerRecord};
use millrace_model::special_timestamps::LATEST;
use millrace_model::topic_names::SHARE_GROUP_STATE;
use millrace_model::{BrokerId, Planted};
use millrace_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use tokio::time::sleep;

use super::session::{ACCEPT, REJECT, RELEASE, Sessions};
use super::{AUDITORS, GROWN, JOBS, LETTERS, TOPICS, WORKERS, offsets_of, prepare, reset};
use crate::book::transactions::Place;
use crate::stalls::{Stalls, Traffic};
use crate::workload::Client;
use crate::workload::scenarios::{Attempt, MOMENT, Player, Scenario, create, follow, require};
use crate::workload::transactions::{LEDGERS, elect, group_of, write_one};

/// The scenarios; [`Script::attempt`] has their steps.
pub const ALL: &[Scenario] = &[
    (
        "partition_is_added",
        &[Planted::AddedPartitionStartsAtEnd],
        "grow, produce, A joins, produce, A takes 0",
    ),
    (
        "order_is_late",
        &[Planted::LateOrderCounts],
        "A takes 0, A accepts 0, start 1, hold 3 1, try reset, move group 2, start 0, B takes 0, \
         B accepts 0, release, C takes 1",
    ),
    (
        "save_of_a_deposed_leader_is_late",
        &[Planted::SaveInAnyEpoch],
        "A takes 0, hold 2 1, try A accepts 0, move jobs 3, B takes 0, B takes 1, B accepts 0, \
         B accepts 1, release, move jobs 1, C takes 2",
    ),
    (
        "save_waits_for_the_state_shard_to_return",
        &[Planted::OlderSaveCounts],
        "A takes 0, B takes 1, hold 2 1, try A accepts 0, move state 3, start 1, B accepts 1, \
         move state 1, start 2, release, move jobs 3, C takes 2",
    ),
    (
        "group_is_reset_beside_a_session",
        &[Planted::WindowSurvivesReset],
        "A takes 0, A accepts 0, reset, B takes 0",
    ),
    (
        "save_is_lost",
        &[Planted::AckBeforeSave],
        "A takes 0, hold 2 1, try A accepts 0, move jobs 3, B takes 0",
    ),
    (
        "accept_is_repeated_and_its_save_is_lost",
        &[Planted::RepeatedAckAnsweredAtOnce],
        "A takes 0, hold 2 1, try A accepts 0, A connects, try A accepts 0, move jobs 3, B takes 0",
    ),
    (
        "leader_changes_under_a_lock",
        &[Planted::AcquiredSavedAsFinished],
        "A takes 0, A takes 1, A accepts 1, move jobs 3, B takes 0, B takes 2",
    ),
    (
        "queue_has_transactions",
        &[Planted::AcquiresAborted, Planted::GapStaysAvailable],
        "audit, abort, commit, A joins, A takes 2, A accepts 2, commit, A takes 4, start 4",
    ),
    (
        "stranger_accepts",
        &[Planted::AckByAnyMember],
        "A takes 0, B connects, try B accepts 0, A releases 0, B takes 0",
    ),
    ("worker_vanishes", &[Planted::CloseKeepsLocks], "A takes 0, A vanishes, B takes 0"),
    (
        "dead_letter_is_lost",
        &[Planted::ArchivedBeforeDeadLetter, Planted::ArchivingNotResumed],
        "A takes 0, hold 2 3, A rejects 0, wait, move jobs 1, letter, start 1, B takes 1",
    ),
];

const OPENING: &str = "prepare, move state 1, move jobs 2, move group 3, move letters 3, start 0, \
                       produce, produce, produce, produce";

/// Plays the steps of a scenario.
pub async fn play(client: &Client, stalls: Stalls, steps: &'static str) {
    let script = Script {
        client: client.clone(),
        stalls: stalls.clone(),
        group: WORKERS,
        place: (JOBS, 0),
        members: BTreeMap::new(),
        holders: BTreeMap::new(),
        finished: BTreeSet::new(),
        aborted: BTreeSet::new(),
    };
    follow(client, script, [OPENING, steps]).await;
    stalls.release(Traffic::QueueRequests);
}

struct Script {
    client: Client,
    stalls: Stalls,
    /// The group and the partition that the steps are about.
    group: &'static str,
    place: Place,
    members: BTreeMap<&'static str, Sessions>,
    /// For each job, the member that got it last and the broker that delivered it.
    holders: BTreeMap<i64, (&'static str, i32)>,
    /// The jobs with a confirmed accept or reject since the last reset.
    finished: BTreeSet<i64>,
    /// The offsets of aborted records.
    aborted: BTreeSet<i64>,
}

impl Player for Script {
    async fn attempt(&mut self, words: &[&'static str]) -> Attempt {
        // A request that an earlier step has left unanswered would hold up its connection.
        let cluster = self.client.cluster("scenario");
        match *words {
            ["prepare"] => self.prepare(&cluster).await?,
            ["produce"] => self.produce(&cluster).await?,
            ["grow"] => {
                self.place = (JOBS, GROWN - 1);
                cluster.create_partitions(JOBS, GROWN, &[]).await?;
            }
            ["audit"] => (self.group, self.place) = (AUDITORS, LEDGERS[0]),
            ["commit"] => write_one(&self.client, true).await.map_err(|code| code.to_string())?,
            ["abort"] => {
                let end = cluster.list_offset(self.place.0, self.place.1, LATEST).await?;
                self.aborted.insert(end.get());
                write_one(&self.client, false).await.map_err(|code| code.to_string())?;
            }
            ["reset"] => {
                self.finished.clear();
                reset(&cluster, self.group).await?;
            }
            ["start", offset] => self.starts_at(&cluster, number(offset)).await?,
            ["letter"] => {
                let end = cluster.list_offset(LETTERS, 0, LATEST).await?;
                require(end.get() > 0, "dead letters arrive: the rejected job has none")?;
            }
            ["hold", from, to] => {
                self.stalls.hold(Traffic::QueueRequests, number(from), number(to))
            }
            ["release"] => self.stalls.release(Traffic::QueueRequests),
            ["move", name, to] => move_leaders(&cluster, name, number(to)).await?,
            ["wait"] => {}
            [member, "joins"] => self.join(&cluster, member).await?,
            [member, "connects"] => {
                self.members.remove(member);
                let index = self.place.1;
                self.sessions(member).fetch(index, 0, true).await?;
            }
            [member, "vanishes"] => drop(self.members.remove(member)),
            [member, "takes", job] => self.take(member, number(job)).await?,
            [member, "accepts", job] => self.acknowledge(member, number(job), ACCEPT).await?,
            [member, "releases", job] => self.acknowledge(member, number(job), RELEASE).await?,
            [member, "rejects", job] => self.acknowledge(member, number(job), REJECT).await?,
            _ => panic!("{words:?} is no step"),
        }
        if matches!(words, ["wait" | "release"] | [_, "vanishes"]) {
            sleep(MOMENT).await;
        }
        Ok(())
    }
}

impl Script {
    async fn prepare(&self, cluster: &ClusterClient) -> Attempt {
        for topic in TOPICS {
            create(&self.client, topic).await?;
        }
        for group in [WORKERS, AUDITORS] {
            let setting = [("share.record.lock.duration.ms", Some("60000"))];
            cluster.alter_configs(ConfigKind::Group, group, &setting).await?;
        }
        prepare(cluster).await;
        Ok(())
    }

    async fn produce(&self, cluster: &ClusterClient) -> Attempt {
        let (topic, index) = self.place;
        let value = Some(Bytes::from_static(b"job"));
        let record = ProducerRecord { partition: Some(index), value, ..ProducerRecord::default() };
        let producer = Producer::new(cluster, ProducerOptions::default());
        producer.send_and_wait(topic, record).await?;
        Ok(())
    }

    /// Succeeds if the state shard has this start offset.
    async fn starts_at(&self, cluster: &ClusterClient, expected: i64) -> Attempt {
        let partitions = offsets_of(cluster, self.group).await?;
        let partition = partitions.iter().find(|found| found.partition_index == self.place.1);
        let start = partition.map_or(-1, |partition| partition.start_offset);
        require(start == expected, &format!("queues drain: the start offset stays at {start}"))
    }

    /// Succeeds if the member is assigned the partition.
    async fn join(&self, cluster: &ClusterClient, member: &str) -> Attempt {
        let (topic, index) = self.place;
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.into(),
            member_id: member.into(),
            subscribed_topic_names: Some(vec![topic.into()]),
            ..Default::default()
        };
        let (_, answer) =
            cluster.call_coordinator(self.group, &request, 1, |answer| answer.error_code).await?;
        let mut topics = answer.assignment.iter().flat_map(|assigned| &assigned.topic_partitions);
        require(topics.any(|topic| topic.partitions.contains(&index)), "nothing is assigned")
    }

    /// Fetches one job, which must be the expected one.
    async fn take(&mut self, member: &'static str, expected: i64) -> Attempt {
        let index = self.place.1;
        let (exchange, data) = self.sessions(member).fetch(index, 1, true).await?;
        let job = data.acquired_records.first().ok_or("queues drain: no job comes")?.first_offset;
        self.holders.insert(job, (member, exchange.broker));
        let finding = if self.finished.contains(&job) {
            format!("finished stays finished: {member} got job {job} after its confirmation")
        } else if self.aborted.contains(&job) {
            format!("aborted is never delivered: {member} got offset {job}")
        } else if job == expected {
            return Ok(());
        } else {
            format!("nothing is skipped: {member} got job {job}, but job {expected} is due")
        };
        self.client.book.open().findings.push(finding);
        Ok(())
    }

    /// Succeeds if the broker that delivered the job confirms the verdict.
    async fn acknowledge(&mut self, member: &'static str, job: i64, verdict: i8) -> Attempt {
        let index = self.place.1;
        let (holder, broker) = *self.holders.get(&job).ok_or("the job was not delivered")?;
        let answer = self.sessions(member).acknowledge(broker, index, &[(job, verdict)]).await?;
        require(answer.is_some(), "the verdict is refused")?;
        if member != holder {
            let finding = format!("one holder: {member} acknowledged job {job} of {holder}");
            self.client.book.open().findings.push(finding);
        }
        if verdict != RELEASE {
            self.finished.insert(job);
        }
        Ok(())
    }

    fn sessions(&mut self, member: &'static str) -> &mut Sessions {
        self.members.entry(member).or_insert_with(|| {
            let mut sessions = Sessions::new(&self.client, self.group, self.place.0);
            member.clone_into(&mut sessions.member);
            sessions
        })
    }
}

/// Succeeds if a broker leads the partitions of this name. Else it asks for their election.
async fn move_leaders(cluster: &ClusterClient, name: &str, to: i32) -> Attempt {
    let places = match name {
        "jobs" => vec![(JOBS, 0)],
        "letters" => vec![(LETTERS, 0)],
        "group" => vec![group_of(WORKERS)],
        "state" => vec![(SHARE_GROUP_STATE, 0), (SHARE_GROUP_STATE, 1)],
        _ => panic!("{name} is no partition"),
    };
    let mut has_moved = true;
    for (topic, index) in places {
        let found = cluster.fetch_topic(topic, false).await?;
        if found.partition(index).and_then(|partition| partition.leader) != Some(BrokerId(to)) {
            has_moved = false;
            elect(cluster, (topic, index), vec![to, to % 3 + 1, (to + 1) % 3 + 1]).await?;
        }
    }
    require(has_moved, "the leader stays")?;
    // The other brokers hear of it.
    sleep(MOMENT).await;
    Ok(())
}

fn number<T: FromStr>(word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("{word} is no number"))
}
