//! Administrators who move leaders, replicas and directories, and delete records, while orders are open.

use millrace_client::admin::partitions::ElectionType;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::BrokerId;
use millrace_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::{Clients, PLACES, TIMEOUT, TRIMMED};
use crate::cluster::CHURN_DIRECTORIES;
use crate::trace::event;

/// What one administrator does again and again.
#[derive(Clone, Copy, Debug)]
pub enum Duty {
    /// Makes another replica the leader.
    Elect,
    /// Gives a partition other replicas.
    Reassign,
    /// Moves a replica to the other log directory of its broker.
    Move,
    /// DeleteRecords, often into the middle of a segment.
    Trim,
}

/// All duties, each with the name under which its successes are counted.
pub const DUTIES: [(Duty, &str); 4] = [
    (Duty::Elect, "elections"),
    (Duty::Reassign, "reassignments"),
    (Duty::Move, "moves between directories"),
    (Duty::Trim, "deletions of records"),
];

/// Does one of [`DUTIES`] until the load ends. Faults explain the errors.
pub async fn run(clients: Clients, at: usize) {
    let (duty, counted_as) = DUTIES[at];
    let cluster = clients.cluster();
    let mut rng = clients.rng();
    loop {
        clients.pause(&mut rng, clients.plan.duty_pauses_ms[at]).await;
        if !clients.goes_on() {
            return;
        }
        let done = match duty {
            Duty::Trim => trim(&clients, &cluster, &mut rng).await,
            _ => relocate(duty, &cluster, &mut rng).await,
        };
        match done {
            Ok(()) => clients.ledger.lock().count(counted_as),
            Err(error) => event!("{duty:?} failed: {error}"),
        }
    }
}

async fn relocate(
    duty: Duty,
    cluster: &ClusterClient,
    rng: &mut StdRng,
) -> Result<(), ClientError> {
    let (topic, index) = *PLACES.choose(rng).expect("there are partitions");
    let name = (topic.to_owned(), index);
    let metadata = cluster.fetch_topic(topic, false).await?;
    let mut replicas = metadata.partition(index).expect("the partition exists").replicas.clone();
    if matches!(duty, Duty::Reassign) {
        replicas = Vec::from_iter((1..=3).map(BrokerId));
        replicas.shuffle(rng);
        replicas.truncate(rng.random_range(2..4));
    }
    replicas.shuffle(rng);
    if matches!(duty, Duty::Move) {
        let path = *CHURN_DIRECTORIES.choose(rng).expect("there are directories");
        event!("moving {topic}-{index} on broker {} to {path}", replicas[0]);
        let results = cluster.move_to_log_dir(replicas[0], path, vec![name]).await?;
        return results.into_values().collect();
    }
    event!("assigning {topic}-{index} to {replicas:?}");
    let mut results = cluster.alter_reassignments(&[(&name, Some(&replicas[..]))], true).await?;
    if matches!(duty, Duty::Elect) {
        results = cluster.elect_leaders(ElectionType::Preferred, Some(vec![name])).await?;
    }
    results.into_values().collect()
}

async fn trim(
    clients: &Clients,
    cluster: &ClusterClient,
    rng: &mut StdRng,
) -> Result<(), ClientError> {
    cluster.fetch_topic(TRIMMED, false).await?;
    let (_, connection) = cluster.partition_leader(TRIMMED, 0).await?;
    let offset = {
        let mut ledger = clients.ledger.lock();
        let end = ledger.end((TRIMMED, 0));
        let before = ledger.trimmed.entry((TRIMMED, 0)).or_default();
        *before += rng.random_range(0..=(end - *before).max(0) / 3);
        *before
    };
    event!("deleting the records of {TRIMMED} before {offset}");
    let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
    let topic = DeleteRecordsTopic { name: TRIMMED.to_owned(), partitions, ..Default::default() };
    let timeout_ms = TIMEOUT.as_millis() as i32;
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms, ..Default::default() };
    let answer = connection.call(&request, TIMEOUT).await?;
    ClientError::check(answer.topics[0].partitions[0].error_code, None)
}
