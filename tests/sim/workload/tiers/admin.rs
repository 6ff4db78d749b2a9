//! Administrators of the tiered topics. Each has one duty, so the duties overlap in time.

use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, NewTopic};
use millrace_model::ErrorCode;
use millrace_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::plan::{AGED, SWITCHED, UNCLEAN};
use super::{TIMEOUT, TierClient, Topic, producers};
use crate::trace::event;
use crate::workload::transactions::elect;

/// What one administrator does again and again.
#[derive(Clone, Copy, Debug)]
pub enum Duty {
    /// DeleteRecords, to any offset.
    Trim,
    /// Makes another replica the leader.
    Elect,
    /// Gives a partition other replicas.
    Reassign,
    /// Disables a tier or its uploads, enables them, or makes the topic anew.
    Switch,
    /// Sends the first batch again.
    Repeat,
}

/// All duties.
pub const DUTIES: [Duty; 5] = [Duty::Trim, Duty::Elect, Duty::Reassign, Duty::Switch, Duty::Repeat];

impl Duty {
    /// A seed chooses one of these as the longest pause, in milliseconds.
    pub fn pauses_ms(self) -> &'static [u64] {
        match self {
            Duty::Trim => &[500, 2_000, 20_000],
            Duty::Elect => &[300, 1_000, 3_000],
            Duty::Reassign | Duty::Switch | Duty::Repeat => &[800, 2_000],
        }
    }
}

/// Does the duty until the load ends. Faults explain the errors.
pub async fn run(client: TierClient, duty: Duty) {
    let mut rng = client.rng();
    loop {
        client.pause(&mut rng, 1..client.tiers.plan.duty_pauses_ms[duty as usize]).await;
        if !client.goes_on() {
            return;
        }
        let topic = client.tiers.plan.topics.choose(&mut rng).expect("there are topics");
        let done = match duty {
            Duty::Trim => trim(&client, &mut rng).await,
            Duty::Elect => assign(&client, topic, false, &mut rng).await,
            Duty::Reassign => assign(&client, topic, true, &mut rng).await,
            Duty::Switch => switch(&client, &mut rng).await,
            Duty::Repeat => producers::send_first_batch(&client).await,
        };
        if let Err(error) = done {
            event!("{duty:?} failed: {error}");
            if error.code() == Some(ErrorCode::InvalidConfig) {
                client.tiers.ledger().findings.push(format!("settings were refused: {error}"));
            }
            client.cluster.refresh_after_error(super::KEPT).await;
        }
    }
}

/// Creates a topic unless it exists. Never gives up.
pub async fn create(client: &TierClient, topic: &Topic) {
    while let Err(error) = try_create(client, topic).await {
        client.retry(topic, format!("its creation: {error}")).await;
    }
}

/// Makes sure that a topic exists, and that its uploads are not disabled. Never gives up.
pub async fn settle(client: &TierClient, topic: &Topic) {
    if topic.name != SWITCHED {
        return;
    }
    create(client, topic).await;
    while let Err(error) = alter(client, &[("remote.log.copy.disable", Some("false"))]).await {
        client.retry(topic, format!("its settings: {error}")).await;
    }
}

async fn try_create(client: &TierClient, topic: &Topic) -> Result<(), ClientError> {
    let new = NewTopic {
        name: topic.name.to_owned(),
        partitions: Some(1),
        replication_factor: Some(if topic.name == UNCLEAN { 2 } else { 3 }),
        configs: topic.settings(),
        ..NewTopic::default()
    };
    match client.cluster.create_topic(&new).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(()),
        created => created,
    }
}

async fn trim(client: &TierClient, rng: &mut StdRng) -> Result<(), ClientError> {
    let topic = client.tiers.plan.topic(AGED).expect("each plan has it");
    let id = client.cluster.fetch_topic(AGED, false).await?.id;
    let (_, connection) = client.cluster.partition_leader(AGED, 0).await?;
    let offset = {
        let mut ledger = client.tiers.ledger();
        let log = ledger.log(id, topic);
        // Mostly a small step, so that segments stay.
        let room = (log.known_end() - log.start).max(0) >> rng.random_range(0..4);
        let offset = log.start + if rng.random() { room } else { rng.random_range(0..=room) };
        log.delete_asked = log.delete_asked.max(offset);
        offset
    };
    event!("deleting the records of {AGED} before {offset}");
    let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: AGED.to_owned(),
            partitions,
            ..Default::default()
        }],
        timeout_ms: TIMEOUT.as_millis() as i32,
        ..Default::default()
    };
    let answer = connection.call(&request, TIMEOUT).await?;
    ClientError::check(answer.topics[0].partitions[0].error_code, None)?;
    let mut ledger = client.tiers.ledger();
    ledger.count("deletions of records");
    if ledger.log(id, topic).start < offset {
        ledger.findings.push(format!("DeleteRecords did not move the pointer: to {offset}"));
    }
    Ok(())
}

/// Gives the partition its replicas in another order, or other replicas, and elects the first one.
async fn assign(
    client: &TierClient,
    topic: &Topic,
    changes_brokers: bool,
    rng: &mut StdRng,
) -> Result<(), ClientError> {
    let mut replicas = vec![1, 2, 3];
    replicas.shuffle(rng);
    if changes_brokers {
        replicas.truncate(if topic.name == UNCLEAN { 2 } else { rng.random_range(2..4) });
    } else {
        let known = client.cluster.fetch_topic(topic.name, false).await?.partitions;
        replicas.retain(|id| known[0].replicas.iter().any(|replica| replica.get() == *id));
    }
    event!("assigning {} to {replicas:?}", topic.name);
    elect(&client.cluster, (topic.name, 0), replicas).await
}

async fn switch(client: &TierClient, rng: &mut StdRng) -> Result<(), ClientError> {
    let Some(topic) = client.tiers.plan.topic(SWITCHED) else { return Ok(()) };
    let (local_limit, limit) = topic.local_limit;
    let is_tiered = client.tiers.ledger().pointers(&client.tiers.plan).len() == 3;
    let (what, changes) = match rng.random_range(0..8) {
        0 => {
            event!("making {SWITCHED} anew");
            client.cluster.delete_topic(SWITCHED).await?;
            client.tiers.ledger().count("topics deleted");
            return try_create(client, topic).await;
        }
        1..3 if is_tiered => (
            "uploads disabled",
            vec![("remote.log.copy.disable", Some("true")), (local_limit, None)],
        ),
        3..6 if is_tiered => (
            "tiers disabled",
            vec![
                ("remote.storage.enable", Some("false")),
                ("remote.log.delete.on.disable", Some("true")),
            ],
        ),
        _ => (
            "tiers enabled",
            vec![
                ("remote.storage.enable", Some("true")),
                ("remote.log.copy.disable", Some("false")),
                (local_limit, Some(limit)),
            ],
        ),
    };
    try_create(client, topic).await?;
    alter(client, &changes).await?;
    client.tiers.ledger().count(what);
    Ok(())
}

async fn alter(client: &TierClient, changes: &[(&str, Option<&str>)]) -> Result<(), ClientError> {
    event!("changing {SWITCHED}: {changes:?}");
    client.cluster.alter_configs(ConfigKind::Topic, SWITCHED, changes).await
}
