//! Creation of topics (Kafka class `ReplicationControlManager`).

use std::collections::BTreeMap;

use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, PartitionId, TopicId, TopicName, Uuid};

use super::configs::{ConfigRules, NewTopicRules};
use super::internal_topics;
use super::place::{Random, place};
use super::policies::PolicyChecks;
use super::size_limits::check_new_partitions;
use super::{Decision, Draft, Refusal, refuse};
use crate::config::Resource;
use crate::image::Image;
use crate::partition::{Partition, SharedState};
use crate::record::{Record, UnknownFields};

/// How many partitions one request may create.
pub(super) const MAX_PARTITIONS_AT_ONCE: usize = 10_000;

/// From this many topics in one request on, their ids begin with the same [`SHARED_ID_BITS`]. The image is
/// sorted by id, so the request then changes a few of its chunks, and not one for each topic.
const TOPICS_WITH_NEIGHBOURING_IDS: usize = 100;
const SHARED_ID_BITS: u32 = 12;

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic's name, unchecked.
    pub name: String,
    /// How many partitions; -1 for the default, and if `assignments` is given.
    pub partitions: i32,
    /// How many replicas each partition has; -1 for the default, and if `assignments` is given.
    pub replication_factor: i16,
    /// The replicas of each partition by its number, for a manual assignment.
    pub assignments: Vec<(i32, Vec<BrokerId>)>,
    /// The topic's settings; a value of `None` is refused.
    pub configs: Vec<(String, Option<String>)>,
}

/// What -1 stands for: `num.partitions` and `default.replication.factor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicDefaults {
    /// How many partitions.
    pub partitions: i32,
    /// How many replicas each partition has.
    pub replication_factor: i16,
}

/// A topic that was created, or would be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
    /// How many partitions the topic has.
    pub partitions: i32,
    /// How many replicas each partition has.
    pub replication_factor: i16,
}

/// What a new topic must pass.
pub(super) struct Checks<'a> {
    pub settings: &'a dyn ConfigRules,
    pub policies: Option<&'a PolicyChecks<'a>>,
}

/// Creates topics; each has its own answer, in order. With `validate_only` nothing is created.
///
/// Codes: INVALID_TOPIC_EXCEPTION, TOPIC_ALREADY_EXISTS, INVALID_CONFIG, INVALID_REQUEST,
/// INVALID_REPLICA_ASSIGNMENT, INVALID_REPLICATION_FACTOR, INVALID_PARTITIONS, and POLICY_VIOLATION
/// for all when the request wants too many partitions, or for a topic that exceeds a limit of the cluster
/// or breaks a topic policy.
pub fn create_topics(
    image: &Image,
    rules: &dyn ConfigRules,
    topics: &[NewTopic],
    defaults: TopicDefaults,
    validate_only: bool,
    random: &mut dyn FnMut() -> u64,
) -> Decision<Vec<Result<CreatedTopic, Refusal>>> {
    let counts = topics.iter().map(|topic| partition_count(topic, defaults));
    if counts.fold(0, usize::saturating_add) > MAX_PARTITIONS_AT_ONCE {
        return Decision::unchanged(vec![Err(too_many_partitions()); topics.len()]);
    }
    let mut draft = Draft::of(image);
    let policies = PolicyChecks::new(rules, image);
    let checks = Checks { settings: &NewTopicRules::new(rules), policies: Some(&policies) };
    let is_large = topics.len() >= TOPICS_WITH_NEIGHBOURING_IDS;
    let neighbour = is_large.then(|| Uuid::from_random(|| random_bits(random)));
    let results = topics.iter().map(|topic| {
        let created = draft.create_topic(&checks, topic, defaults, neighbour, None, random)?;
        draft.follow_tier_settings(&Resource::topic(&created.name));
        Ok(created)
    });
    let results = results.collect();
    draft.finish(results).dry_run_if(validate_only)
}

pub(super) fn too_many_partitions() -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, "Excessively large number of partitions per request.")
}

fn partition_count(topic: &NewTopic, defaults: TopicDefaults) -> usize {
    match topic.partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        -1 => usize::try_from(defaults.partitions).unwrap_or(0),
        partitions => usize::try_from(partitions).unwrap_or(0),
    }
}

impl Draft {
    /// Adds no record unless it succeeds. The topic has no tier yet.
    pub(super) fn create_topic(
        &mut self,
        checks: &Checks<'_>,
        topic: &NewTopic,
        defaults: TopicDefaults,
        neighbour: Option<Uuid>,
        first_epoch: Option<LeaderEpoch>,
        random: Random<'_>,
    ) -> Result<CreatedTopic, Refusal> {
        let name = self.check_name(&topic.name)?;
        check_no_null_configs(topic)?;
        let id = self.fresh_topic_id(neighbour, random);
        // Kafka reports an invalid setting before an invalid assignment.
        let settings = internal_topics::initial_settings(&topic.name, &topic.configs);
        let settings = self.settings_changed(checks.settings, &Resource::topic(&name), settings)?;
        let assignments = self.assignments(topic, defaults, random)?;
        super::registry::check_new_topic(topic, assignments.len())?;
        // Groups and transactions must work in a full cluster too.
        if !internal_topics::is_internal(&topic.name) {
            check_new_partitions(&self.image, &assignments)?;
        }
        let factor = assignments.first().map_or(0, Vec::len);
        if let Some(policies) = checks.policies {
            let partitions = assignments.len();
            policies.check_new_topic(&self.image, &topic.name, partitions, factor, &settings)?;
        }
        self.push(Record::Topic { id, name: name.clone(), unknown: UnknownFields::default() });
        self.extend(settings);
        self.add_partitions_in(id, 0, &assignments, first_epoch);
        let replication_factor = i16::try_from(factor).unwrap_or(i16::MAX);
        Ok(CreatedTopic { id, name, partitions: assignments.len() as i32, replication_factor })
    }

    fn check_name(&self, name: &str) -> Result<TopicName, Refusal> {
        let invalid = |why| refuse(ErrorCode::InvalidTopicException, why);
        let name = TopicName::new(name).or_else(|why| invalid(why.to_string()))?;
        if self.image.topic_named(name.as_str()).is_some() {
            let why = format!("Topic '{name}' already exists.");
            return refuse(ErrorCode::TopicAlreadyExists, why);
        }
        match self.image.colliding_topic(&name) {
            Some(other) => invalid(format!("Topic '{name}' collides with existing topic: {other}")),
            None => internal_topics::check_new_name(&name).map(|()| name),
        }
    }

    fn assignments(
        &self,
        topic: &NewTopic,
        defaults: TopicDefaults,
        random: Random<'_>,
    ) -> Result<Vec<Vec<BrokerId>>, Refusal> {
        if !topic.assignments.is_empty() {
            return self.manual_assignments(topic);
        }
        if topic.replication_factor < -1 || topic.replication_factor == 0 {
            let why = "Replication factor must be larger than 0, or -1 to use the default value.";
            return refuse(ErrorCode::InvalidReplicationFactor, why);
        }
        if topic.partitions < -1 || topic.partitions == 0 {
            let why = "Number of partitions was set to an invalid non-positive value.";
            return refuse(ErrorCode::InvalidPartitions, why);
        }
        let factor = match topic.replication_factor {
            -1 => defaults.replication_factor,
            asked => asked,
        };
        place(&self.image, None, partition_count(topic, defaults), factor, random).map_err(|e| {
            let why = e.message.unwrap_or_default();
            let why = format!("Unable to replicate the partition {factor} time(s): {why}");
            Refusal::new(e.code, why)
        })
    }

    fn manual_assignments(&self, topic: &NewTopic) -> Result<Vec<Vec<BrokerId>>, Refusal> {
        if topic.replication_factor != -1 || topic.partitions != -1 {
            let what =
                if topic.replication_factor != -1 { "replication factor" } else { "numPartitions" };
            let why = format!(
                "A manual partition assignment was specified, but {what} was not set to -1."
            );
            return refuse(ErrorCode::InvalidRequest, why);
        }
        let mut assignments: BTreeMap<i32, Vec<BrokerId>> = BTreeMap::new();
        for (index, replicas) in &topic.assignments {
            if assignments.contains_key(index) {
                let why =
                    format!("Found multiple manual partition assignments for partition {index}");
                return refuse(ErrorCode::InvalidReplicaAssignment, why);
            }
            self.check_assignment(replicas, assignments.values().next().map(Vec::len))?;
            self.check_active(*index, replicas)?;
            assignments.insert(*index, replicas.clone());
        }
        if !assignments.keys().copied().eq(0..assignments.len() as i32) {
            let why = "partitions should be a consecutive 0-based integer sequence";
            return refuse(ErrorCode::InvalidReplicaAssignment, why);
        }
        Ok(assignments.into_values().collect())
    }

    /// Checks that at least one of the replicas is on an active broker.
    pub(super) fn check_active(&self, index: i32, replicas: &[BrokerId]) -> Result<(), Refusal> {
        super::place::check_uncordoned(&self.image, replicas)?;
        if replicas.iter().any(|replica| self.image.is_active(*replica)) {
            return Ok(());
        }
        let why = format!(
            "All brokers specified in the manual partition assignment for partition {index} are \
             fenced or in controlled shutdown."
        );
        refuse(ErrorCode::InvalidReplicaAssignment, why)
    }

    /// Checks a manual assignment (Kafka method `validateManualPartitionAssignment`).
    pub(super) fn check_assignment(
        &self,
        replicas: &[BrokerId],
        factor: Option<usize>,
    ) -> Result<(), Refusal> {
        let refuse = |why| {
            let why = format!("The manual partition assignment includes {why}");
            Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, why))
        };
        if replicas.is_empty() {
            return refuse("an empty replica list.".to_owned());
        }
        let mut sorted = replicas.to_vec();
        sorted.sort();
        for (place, broker) in sorted.iter().enumerate() {
            if self.image.broker(*broker).is_none() {
                return refuse(format!("broker {broker}, but no such broker is registered."));
            }
            if place > 0 && sorted[place - 1] == *broker {
                return refuse(format!("the broker {broker} more than once."));
            }
        }
        match factor {
            Some(factor) if factor != replicas.len() => refuse(format!(
                "a partition with {} replica(s), but this is not consistent with previous \
                 partitions, which have {factor} replica(s).",
                replicas.len()
            )),
            _ => Ok(()),
        }
    }

    /// Adds partitions to a topic, numbered from `first`. The logs are empty, so every replica on an
    /// active broker starts in the ISR, unless it is slow (REPL-38).
    pub(super) fn add_partitions(&mut self, topic: TopicId, first: i32, placed: &[Vec<BrokerId>]) {
        // Before an adoption, the store may have had these partitions. No name of an object may repeat (TIER-19).
        let sibling = self.image.partition(PartitionId { topic, index: 0 });
        let sibling = sibling.filter(|_| self.image.tier_id(topic).is_some());
        self.add_partitions_in(topic, first, placed, sibling.map(|sibling| sibling.leader_epoch));
    }

    fn add_partitions_in(
        &mut self,
        topic: TopicId,
        first: i32,
        placed: &[Vec<BrokerId>],
        first_epoch: Option<LeaderEpoch>,
    ) {
        let name = &self.image.topic(topic).expect("it was created before").name;
        let durability = self.image.configured_durability(name);
        for (index, replicas) in (first..).zip(placed) {
            let isr: Vec<_> =
                replicas.iter().copied().filter(|b| self.image.is_active(*b)).collect();
            let state = SharedState {
                directories: replicas.iter().map(|b| self.broker(*b).default_directory()).collect(),
                replicas: replicas.clone(),
                leader: isr.first().copied(),
                isr,
                durability,
                ..SharedState::default()
            };
            let mut partition = Partition::from(state);
            partition.leader_epoch = first_epoch.unwrap_or(partition.leader_epoch);
            let id = PartitionId { topic, index };
            self.push(Record::Partition { id, partition });
            // The rules of every election choose a healthy leader, and keep slow replicas out of the ISR.
            if replicas.iter().any(|one| self.broker(*one).degraded != Default::default()) {
                self.change_each(vec![id], |_| ());
            }
        }
    }

    /// An unused id, which begins like `neighbour` if there is one.
    fn fresh_topic_id(&self, neighbour: Option<Uuid>, random: Random<'_>) -> TopicId {
        let own_bits = neighbour.map_or(u128::MAX, |_| u128::MAX >> SHARED_ID_BITS);
        let shared = neighbour.map_or(0, |id| u128::from_be_bytes(id.0)) & !own_bits;
        loop {
            let uuid = Uuid::from_random(|| shared | (random_bits(random) & own_bits));
            if self.image.topic(TopicId(uuid)).is_none() {
                return TopicId(uuid);
            }
        }
    }
}

fn random_bits(random: Random<'_>) -> u128 {
    u128::from(random()) << 64 | u128::from(random())
}

fn check_no_null_configs(topic: &NewTopic) -> Result<(), Refusal> {
    let nulls = topic.configs.iter().filter(|(_, value)| value.is_none());
    let nulls: Vec<&str> = nulls.map(|(name, _)| name.as_str()).collect();
    if nulls.is_empty() {
        return Ok(());
    }
    let why = format!("Null value not supported for topic configs: {}", nulls.join(","));
    refuse(ErrorCode::InvalidConfig, why)
}
