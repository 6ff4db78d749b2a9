//! Scenarios of a streams group. The usual invariant judges what the group looks like after each step.
//!
//! Each begins with the member `A` of process 1, which runs all tasks and has committed for them.

use std::collections::BTreeMap;

use millrace_client::ClusterClient;
use millrace_model::Planted;

use super::{GROUP, Member, SOURCE, look};
use crate::workload::scenarios::{Attempt, Player, Scenario, create, follow, require};
use crate::workload::{Client, TOPICS};

/// The scenarios; [`Script::attempt`] has their steps.
pub const ALL: &[Scenario] = &[
    ("owner_of_tasks_stalls", &[Planted::TaskBeforeRelease], "B joins 2, A stalls, settle"),
    // `B` draws active tasks to process 2. With eight members each gets one task, so their standbys go to
    // other members of process 1, while `A` still runs them.
    (
        "owner_stalls_beside_other_threads",
        &[Planted::StandbyBesideActive],
        "B joins 2, A stalls, C joins 2, D joins 2, E joins 2, F joins 1, G joins 1, H joins 1, \
         A stalls, settle",
    ),
    (
        "commit_of_a_lost_task_is_late",
        &[Planted::CommitOfLostTask],
        "B joins 2, settle, B commits, A commits",
    ),
];

const OPENING: &str = "prepare, A joins 1, settle, A commits";

/// Plays the steps of a scenario.
pub async fn play(client: &Client, steps: &'static str) {
    let cluster = client.cluster("scenario");
    let script = Script { client: client.clone(), cluster, members: BTreeMap::new() };
    follow(client, script, [OPENING, steps]).await;
}

struct Script {
    client: Client,
    cluster: ClusterClient,
    members: BTreeMap<&'static str, Member>,
}

impl Player for Script {
    async fn attempt(&mut self, words: &[&'static str]) -> Attempt {
        match *words {
            ["prepare"] => {
                let source = TOPICS.iter().find(|topic| topic.name == SOURCE);
                return Ok(create(&self.client, source.expect("the source is a topic")).await?);
            }
            [name, "joins", process] => {
                let process = format!("process-{process}");
                let mut member = Member { id: name.to_owned(), process, ..Member::default() };
                member.beat(&self.cluster).await?;
                self.members.insert(name, member);
            }
            // The others send heartbeats until they have heard of the newest assignment.
            [name, "stalls"] => {
                let group = self.cluster.describe_streams_group(GROUP, false).await?.described;
                self.beat(Some(name)).await?;
                require(group.assignment_epoch == group.group_epoch, "the assignment is old")?;
            }
            ["settle"] => {
                self.beat(None).await?;
                let group = self.cluster.describe_streams_group(GROUP, false).await?.described;
                require(group.group_state == "Stable", "the group is not stable")?;
            }
            [name, "commits"] => {
                let member = self.members.get_mut(name).expect("the member has joined");
                member.commit_all(&self.client, &self.cluster).await;
            }
            _ => panic!("{words:?} is no step"),
        }
        Ok(look(&self.client, &self.cluster).await?)
    }
}

impl Script {
    /// Sends a heartbeat of each member but the silent one.
    async fn beat(&mut self, silent: Option<&str>) -> Attempt {
        for (name, member) in &mut self.members {
            if silent != Some(*name) {
                member.beat(&self.cluster).await?;
            }
        }
        Ok(())
    }
}
