//! What is known of a cluster: plain data, without a judgement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_client::admin::configs::ConfigEntry;
use millrace_client::{TopicPartition, TransactionDescription};
use millrace_command_support::mirror_notes::{GroupStatus, Risk, TopicStatus};
use millrace_model::{BrokerId, NodeAddress, Offset, ProducerId, Timestamp};
use millrace_protocol::messages::describe_moves_response::DescribeMovesResponse;
use millrace_protocol::messages::describe_policies_response::DescribedPolicy;
use millrace_protocol::report::{
    BudgetReport, DirectoryReport, FencingReport, HangReport, KeysReport, LossReport, NodeReport,
    OpenErasureReport, RebalanceReport, SetAsideReport, SlownessReport, TierReport,
};

/// The names of the settings that are gathered.
pub mod keys {
    pub const ACKNOWLEDGED_LOSS: &str = "millrace.acknowledged.loss";
    pub use crate::commands::queue::keys::{
        DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, TAKES_DEAD_LETTERS,
    };

    pub const ADVERTISED: &str = "advertised.listeners";
    /// The first of these that has a value names the inter-broker listener.
    pub const INTER_BROKER: [&str; 2] =
        ["inter.broker.listener.name", "security.inter.broker.protocol"];
    pub const DEFAULT_FACTOR: &str = "default.replication.factor";
    pub const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";
    pub const TRANSACTIONS_FACTOR: &str = "transaction.state.log.replication.factor";
    pub const BROKER_BATCH_BYTES: &str = "message.max.bytes";
    pub const TOPIC_BATCH_BYTES: &str = "max.message.bytes";
    pub const AUTO_CREATE: &str = "auto.create.topics.enable";
    pub const AUTHORIZER: &str = "authorizer.class.name";
    pub const MQTT_LISTENER: &str = "millrace.gateway.mqtt.listener";
    pub const MQTT_ROUTES: &str = "millrace.gateway.mqtt.routes";
    pub const GATEWAY_LISTENERS: [&str; 2] = [MQTT_LISTENER, "millrace.gateway.http.listener"];
    pub const CLEANUP_POLICY: &str = "cleanup.policy";
    pub const MIN_INSYNC: &str = "min.insync.replicas";
    pub const VALIDATION: [&str; 2] =
        ["confluent.key.schema.validation", "confluent.value.schema.validation"];
    pub const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
    pub const DURABILITY: &str = "millrace.durability";
    pub const FLUSH_MESSAGES: &str = "flush.messages";
    pub const TIERED: &str = "remote.storage.enable";
    pub const MIRROR_OF: &str = millrace_model::MirrorOf::SETTING;
    pub const THROTTLED_REPLICAS: [&str; 2] =
        ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
    pub const VERIFICATION: &str = "transaction.partition.verification.enable";
    pub const THROTTLED_RATES: [&str; 2] =
        ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
}

/// A cluster at one moment.
#[derive(Default)]
pub struct Facts {
    pub cluster_id: String,
    /// The time by the median of the brokers' clocks.
    pub now: Timestamp,
    /// The value of `--max-delay`.
    pub max_delay_ms: i64,
    /// All registered brokers.
    pub brokers: BTreeMap<BrokerId, Broker>,
    pub quorum: Quorum,
    pub probe: Probe,
    /// While the quorum is lost: for each voter, whether it runs without metadata.
    pub voters_without_metadata: BTreeMap<BrokerId, bool>,
    /// The finalized level of each feature that is on.
    pub features: BTreeMap<String, i16>,
    pub partitions: BTreeMap<TopicPartition, Partition>,
    /// Whether a broker has listed all partitions that the client may describe.
    pub has_partitions: bool,
    /// Whether those partitions are all that the cluster has.
    pub has_all_topics: bool,
    pub topics: BTreeMap<String, Settings>,
    /// The partitions that are being reassigned, with their new replicas; `None` if not known.
    pub moves: Option<BTreeMap<TopicPartition, Vec<BrokerId>>>,
    /// The cluster's jobs and its balancer.
    pub jobs: Option<DescribeMovesResponse>,
    /// What a rebalance would change, if a check needs that and a rebalance can run now.
    pub rebalance: Option<DescribeMovesResponse>,
    /// The topic policies, with their violations.
    pub policies: Vec<DescribedPolicy>,
    /// The schema registry's answer to `/v1/status`, with that to `/v1/conflicts` as `conflicts`; null if there is none.
    pub registry: serde_json::Value,
    pub groups: BTreeMap<String, Group>,
    /// The mirrors whose topic of notes is listed, each with whether the client may read that topic.
    pub listed_mirrors: BTreeMap<String, bool>,
    /// The mirrors whose notes were read, by name.
    pub mirrors: BTreeMap<String, Mirror>,
    /// The topics of those mirrors.
    pub mirror_topics: BTreeMap<String, TopicStatus>,
    /// The producers whose open records are older than `--max-delay`.
    pub transactions: BTreeMap<ProducerId, Transaction>,
    /// What could not be gathered, by reason.
    pub unchecked: BTreeMap<String, BTreeSet<&'static str>>,
}

/// What `--probe` has seen; empty without it.
#[derive(Default)]
pub struct Probe {
    /// The brokers that took a record and served it.
    pub passed: Vec<BrokerId>,
    /// What failed, and why.
    pub failures: Vec<String>,
    /// The topic and the reason, if it could not be deleted.
    pub leftover: Option<(String, String)>,
}

/// A registered broker.
#[derive(Default)]
pub struct Broker {
    /// Where clients of this command's listener are sent.
    pub address: Option<NodeAddress>,
    /// Whether another broker answers at that address.
    pub is_misdirected: bool,
    /// Its other listeners whose settings give a host and a port, by name.
    pub listeners: BTreeMap<String, Listener>,
    pub rack: Option<String>,
    pub is_fenced: bool,
    /// Why this command got no answer from the broker.
    pub silence: Option<String>,
    pub report: Option<NodeReport>,
    /// The brokers that it has seen fenced lately. An older version reports none.
    pub fencings: Vec<FencingReport>,
    /// Its work with the store of objects, if it has one.
    pub tier: Option<TierReport>,
    /// Its master keys, if it encrypts.
    pub keys: Option<KeysReport>,
    /// The folders with records that it has set aside.
    pub set_aside: SetAsideReport,
    /// Its losses of committed records that no operator has acknowledged, oldest first.
    pub losses: Vec<LossReport>,
    /// The open erasures that it knows.
    pub erasures: Vec<OpenErasureReport>,
    /// The evidence, if the controller has found it slow by comparison.
    pub slowness: Option<SlownessReport>,
    /// The followers that it keeps out of its ISRs after a hang.
    pub hangs: Vec<HangReport>,
    /// Its budgets of memory and open files.
    pub budgets: Vec<BudgetReport>,
    pub clock: Option<Clock>,
    pub directories: BTreeMap<String, Directory>,
    /// The highest level of each feature that the broker supports.
    pub features: BTreeMap<String, i16>,
    pub settings: Settings,
}

/// A listener that this command does not ask by.
pub struct Listener {
    pub address: NodeAddress,
    /// Whether the brokers replicate by it.
    pub is_inter_broker: bool,
    /// Whether its port took a connection from this command; `None` if that was not tried.
    pub connection: Option<Result<(), String>>,
}

/// A clock, compared with that of this command.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Clock {
    pub ahead_ms: i64,
    /// The possible error of `ahead_ms`: half the round trip.
    pub uncertainty_ms: i64,
}

/// A log directory.
#[derive(Default)]
pub struct Directory {
    pub state: DirectoryReport,
    /// The size of the file system; 0 or less if not known.
    pub total_bytes: i64,
    pub free_bytes: i64,
    pub replica_bytes: BTreeMap<TopicPartition, i64>,
    /// Whether the directory takes no new replicas, as during a drain.
    pub is_cordoned: bool,
}

/// The metadata quorum.
#[derive(Default)]
pub enum Quorum {
    #[default]
    Unknown,
    /// No active controller answers.
    Lost,
    /// For each voter, the milliseconds since it had all metadata; `None` if the active controller
    /// has never seen that.
    Voters(BTreeMap<BrokerId, Option<i64>>),
}

/// The leader and the replicas of a partition.
#[derive(Default)]
pub struct Partition {
    pub leader: Option<BrokerId>,
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    /// Replicas outside the ISR that may lead (KIP-966).
    pub eligible: Vec<BrokerId>,
    /// Replicas on a fenced broker or in a failed directory.
    pub offline: Vec<BrokerId>,
}

/// Some settings of a topic or broker; none if they could not be read. Topics with equal settings
/// share them.
#[derive(Default)]
pub struct Settings(pub Arc<Vec<ConfigEntry>>);

/// The state and the lag of a group.
#[derive(Default)]
pub struct Group {
    /// Kafka's name of the group's state.
    pub state: String,
    /// Kafka's name of the group's type.
    pub kind: String,
    /// The `errors.deadletterqueue.topic.name` of a share group.
    pub dead_letter_topic: Option<String>,
    pub rebalances: Option<RebalanceReport>,
    /// The partitions that the group has not read to their end.
    pub lags: BTreeMap<TopicPartition, Lag>,
}

/// What the notes of a mirror say of the mirror as a whole.
#[derive(Default)]
pub struct Mirror {
    /// Whether it has a topic that is not promoted.
    pub has_topics: bool,
    /// Whether one of its processes runs.
    pub has_process: bool,
    /// The errors of its last round.
    pub problems: Vec<String>,
    /// The ways in which its topics are less safe than their source.
    pub risks: Vec<Risk>,
    /// The groups whose offsets it copies or has copied, by id.
    pub groups: BTreeMap<String, GroupStatus>,
}

/// How many offsets of a partition a group has not read.
#[derive(Default)]
pub struct Lag {
    /// Unread offsets below the log start offset.
    pub deleted: i64,
    /// Unread offsets in the log, up to the last stable offset.
    pub unread: i64,
    /// Unread offsets in the log that are older than `--max-delay`.
    pub overdue: i64,
}

/// A transaction whose records were open both before and after its coordinator was asked.
#[derive(Default)]
pub struct Transaction {
    pub first_offsets: BTreeMap<TopicPartition, Offset>,
    /// The coordinator's description; `None` if no coordinator shows the producer.
    pub described: Option<TransactionDescription>,
}

impl Facts {
    /// The median of the brokers' clocks. The clock of this command breaks a tie.
    pub fn median_clock(&self) -> Clock {
        let mut clocks = Vec::from_iter(self.brokers.values().filter_map(|broker| broker.clock));
        if clocks.len().is_multiple_of(2) {
            clocks.push(Clock::default());
        }
        clocks.sort_unstable();
        clocks[clocks.len() / 2]
    }

    /// The brokers that serve and take new replicas.
    pub fn open_brokers(&self) -> Vec<BrokerId> {
        let open =
            self.brokers.iter().filter(|(_, broker)| broker.serves() && !broker.is_cordoned());
        open.map(|(id, _)| *id).collect()
    }

    /// The replicas that a reassignment adds to a partition; `None` if it does not move.
    pub fn adding(&self, partition: &TopicPartition) -> Option<&Vec<BrokerId>> {
        self.moves.as_ref()?.get(partition)
    }

    /// The `min.insync.replicas` of a topic.
    pub fn min_insync(&self, topic: &str) -> Option<usize> {
        self.topics.get(topic)?.get(keys::MIN_INSYNC)?.parse().ok()
    }
}

impl Broker {
    /// Whether the broker answers, and the controller counts it as alive.
    pub fn serves(&self) -> bool {
        !self.is_fenced && self.silence.is_none()
    }

    /// Whether the broker reports that it has no contact with a controller.
    pub fn lacks_controller(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.lacks_controller)
    }

    /// Whether the broker takes no new replica.
    pub fn is_cordoned(&self) -> bool {
        !self.directories.is_empty()
            && self.directories.values().all(|directory| directory.is_cordoned)
    }
}

impl Settings {
    /// The value of a setting, unless it is empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        let entry = self.0.iter().find(|entry| entry.name == key)?;
        entry.value.as_deref().map(str::trim).filter(|value| !value.is_empty())
    }

    /// The value in a broker's properties file, even if a dynamic setting overrides it.
    pub fn in_file(&self, key: &str) -> Option<&str> {
        const STATIC_BROKER: i8 = 4;
        let entry = self.0.iter().find(|entry| entry.name == key)?;
        entry.synonyms.iter().find(|synonym| synonym.source == STATIC_BROKER)?.value.as_deref()
    }

    /// Whether a setting has this value.
    pub fn is(&self, key: &str, value: &str) -> bool {
        self.get(key).is_some_and(|found| found.eq_ignore_ascii_case(value))
    }

    /// Whether a setting is made for one topic or broker, so that it wins over the cluster's default.
    pub fn is_own(&self, key: &str) -> bool {
        const DYNAMIC_TOPIC_OR_BROKER: [i8; 2] = [1, 2];
        let mut own =
            self.0.iter().filter(|entry| DYNAMIC_TOPIC_OR_BROKER.contains(&entry.config_source));
        own.any(|entry| entry.name == key)
    }
}
