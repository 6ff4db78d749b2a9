//! Administrators who delete records, move leaders, replicas and directories, and make a topic anew.
//! Each has one duty, so the duties overlap in time.

use millrace_client::admin::partitions::ElectionType;
use millrace_client::{ClientError, ClusterClient, NewTopic, PartitionMetadata};
use millrace_model::{BrokerId, ErrorCode};
use millrace_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};

use super::ledger::Deletion;
use super::offsets::GROUP_OFFSETS;
use super::{BACKOFF, Churn, Topic, route};

/// What one administrator does again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// DeleteRecords, to any offset.
    Trim,
    /// Makes another replica the leader.
    Elect,
    /// Gives a partition other replicas.
    Reassign,
    /// Moves a replica to the other log directory of its broker, and often elects it meanwhile.
    Move,
    /// Deletes a topic and creates it again.
    Remake,
}

/// All duties.
pub const DUTIES: [Duty; 5] = [Duty::Trim, Duty::Elect, Duty::Reassign, Duty::Move, Duty::Remake];

impl Duty {
    /// A seed chooses one of these as the longest pause, in milliseconds.
    pub fn pauses_ms(self) -> &'static [u64] {
        match self {
            Duty::Trim => &[40, 150, 1_000],
            Duty::Elect | Duty::Move => &[150, 600, 3_000],
            Duty::Reassign | Duty::Remake => &[500, 1_500, 4_000],
        }
    }

    /// The name under which the duty's successes are counted.
    fn counted_as(self) -> &'static str {
        match self {
            Duty::Trim => "deletions of records",
            Duty::Elect => "elections",
            Duty::Reassign => "reassignments",
            Duty::Move => "moves between directories",
            Duty::Remake => "topics made anew",
        }
    }
}

struct Administrator {
    churn: Churn,
    cluster: ClusterClient,
    rng: StdRng,
}

/// A partition by topic and index, and where it is.
type Target = ((String, i32), PartitionMetadata);

/// Does the duty until the load ends. Faults explain the errors; what an error may hide, such as a
/// replica that never gets in sync, shows in the end.
pub(super) async fn run(churn: Churn, duty: Duty) {
    let cluster = churn.cluster("churn-admin");
    let rng = churn.rng();
    let mut admin = Administrator { churn: churn.clone(), cluster, rng };
    let mut left_ms = 0;
    while churn.goes_on() {
        // Short sleeps, so that the end of the load is noticed soon.
        if left_ms > 0 {
            let step = left_ms.min(50);
            churn.pause(&mut admin.rng, step..step + 1).await;
            left_ms -= step;
            continue;
        }
        left_ms = admin.rng.random_range(1..churn.plan.duty_pauses_ms[duty as usize]);
        let done = match duty {
            Duty::Trim => admin.trim().await,
            Duty::Elect => admin.elect_any().await,
            Duty::Reassign => admin.reassign().await,
            Duty::Move => admin.move_directory().await,
            Duty::Remake => admin.remake().await,
        };
        match done {
            Ok(()) => churn.ledger.lock().count(duty.counted_as()),
            Err(error) => {
                (churn.note)(format_args!("{duty:?} failed: {error}"));
                admin.cluster.refresh_after_error(super::Plan::PLAIN).await;
            }
        }
    }
}

/// Creates a topic unless it exists. Never gives up.
pub(super) async fn create(churn: &Churn, cluster: &ClusterClient, topic: &Topic) {
    while let Err(error) = try_create(cluster, topic).await {
        (churn.note)(format_args!("creating {} failed: {error}", topic.name));
        cluster.refresh_after_error(topic.name).await;
    }
}

async fn try_create(cluster: &ClusterClient, topic: &Topic) -> Result<(), ClientError> {
    let new = NewTopic {
        name: topic.name.to_owned(),
        partitions: Some(1),
        replication_factor: Some(if topic.is_single { 1 } else { 3 }),
        configs: topic.settings(),
        ..NewTopic::default()
    };
    match cluster.create_topic(&new).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(()),
        created => created,
    }
}

impl Administrator {
    fn topic(&mut self, fits: impl Fn(&Topic) -> bool) -> Topic {
        let topics = self.churn.plan.topics.iter().filter(|topic| fits(topic));
        topics.choose(&mut self.rng).expect("each plan has such a topic").clone()
    }

    /// A partition of such a topic, or of the internal topic of groups.
    async fn target(&mut self, fits: impl Fn(&Topic) -> bool) -> Result<Target, ClientError> {
        let name = if self.rng.random_ratio(1, 4) { GROUP_OFFSETS } else { self.topic(fits).name };
        let partitions = self.cluster.fetch_topic(name, false).await?.partitions;
        let partition = partitions.choose(&mut self.rng).expect("a topic has a partition");
        Ok(((name.to_owned(), partition.index), partition.clone()))
    }

    async fn trim(&mut self) -> Result<(), ClientError> {
        let topic = self.topic(|topic| topic.is_trimmed);
        self.cluster.fetch_topic(topic.name, false).await?;
        let id = route(&self.cluster, &topic).await?.id;
        let (partition, connection) = self.cluster.partition_leader(topic.name, 0).await?;
        let before = {
            let mut ledger = self.churn.ledger.lock();
            let log = ledger.log(id, &topic);
            // Mostly a small step, so that many segments stay.
            let from = log.start.max(log.delete_asked);
            let room = (log.end() - from).max(0) >> self.rng.random_range(0..6);
            log.delete_asked = from + self.rng.random_range(0..=room);
            log.delete_asked
        };
        (self.churn.note)(format_args!("deleting the records of {} before {before}", topic.name));
        let partitions = vec![DeleteRecordsPartition { offset: before, ..Default::default() }];
        let name = topic.name.to_owned();
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic { name, partitions, ..Default::default() }],
            timeout_ms: self.churn.timeout.as_millis() as i32,
            ..Default::default()
        };
        let answer = connection.call(&request, self.churn.timeout).await?;
        ClientError::check(answer.topics[0].partitions[0].error_code, None)?;
        let broker = partition.leader.expect("the leader has answered").get();
        let deletion = Deletion { before, broker, leader_epoch: partition.leader_epoch };
        self.churn.ledger.lock().log(id, &topic).delete_acked = Some(deletion);
        Ok(())
    }

    async fn elect_any(&mut self) -> Result<(), ClientError> {
        let target = self.target(|_| true).await?;
        let broker = *target.1.replicas.choose(&mut self.rng).expect("there are replicas");
        self.elect(target, broker).await
    }

    async fn elect(&self, (name, partition): Target, broker: BrokerId) -> Result<(), ClientError> {
        let mut replicas = partition.replicas;
        replicas.sort_by_key(|replica| *replica != broker);
        self.assign(&name, &replicas).await?;
        let results = self.cluster.elect_leaders(ElectionType::Preferred, Some(vec![name])).await?;
        results.into_values().collect()
    }

    async fn reassign(&mut self) -> Result<(), ClientError> {
        let (name, _) = self.target(|topic| topic.changes_brokers).await?;
        let is_single =
            self.churn.plan.topics.iter().any(|topic| topic.name == name.0 && topic.is_single);
        let mut brokers = Vec::from_iter(self.churn.directories.keys().copied().map(BrokerId));
        brokers.shuffle(&mut self.rng);
        brokers.truncate(if is_single { 1 } else { self.rng.random_range(2..4) });
        self.assign(&name, &brokers).await
    }

    async fn assign(&self, name: &(String, i32), replicas: &[BrokerId]) -> Result<(), ClientError> {
        (self.churn.note)(format_args!("assigning {}-{} to {replicas:?}", name.0, name.1));
        let results = self.cluster.alter_reassignments(&[(name, Some(replicas))], true).await?;
        results.into_values().collect()
    }

    async fn move_directory(&mut self) -> Result<(), ClientError> {
        let target = self.target(|_| true).await?;
        let broker = *target.1.replicas.choose(&mut self.rng).expect("there are replicas");
        let path = self.churn.directories[&broker.get()].choose(&mut self.rng);
        let path = path.expect("a broker has directories").display().to_string();
        let (topic, index) = &target.0;
        (self.churn.note)(format_args!("moving {topic}-{index} on broker {broker} to {path}"));
        let results = self.cluster.move_to_log_dir(broker, &path, vec![target.0.clone()]).await?;
        results.into_values().collect::<Result<(), _>>()?;
        if self.rng.random() {
            self.churn.pause(&mut self.rng, 0..80).await;
            // The move has begun, whatever becomes of the election.
            let _ = self.elect(target, broker).await;
        }
        Ok(())
    }

    async fn remake(&mut self) -> Result<(), ClientError> {
        let topic = self.topic(|topic| topic.is_remade);
        (self.churn.note)(format_args!("making {} anew", topic.name));
        let deleted = self.cluster.delete_topic(topic.name).await;
        // While a broker is fenced, there are too few for three replicas.
        while try_create(&self.cluster, &topic).await.is_err() && self.churn.goes_on() {
            tokio::time::sleep(BACKOFF).await;
        }
        deleted
    }
}
