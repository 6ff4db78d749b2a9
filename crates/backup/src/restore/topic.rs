//! Creates a topic for a restore, and gives it its own settings afterwards.
//!
//! In between the topic is held: neither retention nor compaction touches it. Its `retention.ms`
//! ends with the time of the snapshot, by which a later run knows the topic as its own.

use std::collections::BTreeSet;

use millrace_client::admin::MAX_TOPICS_PER_REQUEST;
use millrace_client::admin::configs::{ConfigKind, TopicChanges};
use millrace_client::admin::shared_configs::SharedConfigs;
use millrace_client::{ClientError, ClusterClient, TopicMetadata, TopicPartition};
use millrace_command_support::failure::Failure;
use millrace_command_support::progress::Progress;
use millrace_model::special_timestamps::LATEST;
use millrace_model::topic_names::{REGISTRY_MARK, SCHEMAS};
use millrace_model::{ErrorCode, Timestamp, TopicId, Uuid, set_of};
use millrace_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use millrace_protocol::temporary;

use super::layout::Layout;
use super::partition::TargetLog;
use super::retention::{self, RESTORE_TIME};
use crate::archive::Archive;
use crate::leader::Leader;
use crate::manifest::{Settings, Topic};
use crate::retry::{cannot, concurrently, retry};
use crate::settings;

/// The `retention.ms` of a held topic is this plus the time of the snapshot.
const HELD_MS: i64 = 9_000_000_000_000_000_000;

/// No snapshot has a later time, so a larger `retention.ms` is an operator's.
const MAX_TIME_MS: i64 = 10_000_000_000_000;

/// The local retention that follows `retention.ms` or `retention.bytes`.
const SAME_AS_TOTAL_RETENTION: &str = "-2";

/// A new value makes the schema registry skip the ids that it may have given since the snapshot (SCHEMA-21).
const REGISTRY_LOSS: &str = "millrace.registry.loss";

/// A topic to be restored.
pub struct Target<'a> {
    pub cluster: &'a ClusterClient,
    pub archive: &'a Archive,
    pub name: &'a str,
    pub saved: &'a Topic,
    /// The time of the snapshot.
    pub began_ms: i64,
}

/// Checks that the controller would create the topics. Only a topic that fails gets a request of its own.
pub async fn check_all_absent(
    cluster: &ClusterClient,
    targets: &[Target<'_>],
) -> Result<(), Failure> {
    for some in targets.chunks(MAX_TOPICS_PER_REQUEST) {
        let topics = some.iter().map(|target| target.creatable(&target.saved.settings)).collect();
        let request = CreateTopicsRequest { topics, validate_only: true, ..Default::default() };
        let results = Box::pin(cluster.call(&request)).await.unwrap_or_default().topics;
        let valid = results.iter().filter(|result| result.error_code == 0);
        let valid = set_of(valid.map(|result| result.name.as_str()));
        let doubtful = some.iter().filter(|target| !valid.contains(target.name));
        concurrently(doubtful.map(Target::check_absent)).await?;
    }
    Ok(())
}

/// Creates the held topics that an earlier run has not, and returns the ids of all. Only a topic that
/// fails gets requests of its own.
pub async fn create_all(
    cluster: &ClusterClient,
    targets: &[Target<'_>],
) -> Result<Vec<TopicId>, Failure> {
    let mut ids = Vec::new();
    for some in targets.chunks(MAX_TOPICS_PER_REQUEST) {
        let topics = some.iter().map(|target| target.creatable(&target.held_settings()));
        let request = request_to_hold(topics.collect());
        // `create` finds and words any failure.
        let _ = Box::pin(cluster.call(&request)).await;
        let known = Box::pin(examine_all(cluster, some)).await;
        let created = some.iter().zip(known).map(|(target, known)| async move {
            match known {
                Some((id, true)) => Ok(id),
                _ => Box::pin(target.create()).await,
            }
        });
        ids.extend(concurrently(created).await?);
    }
    Ok(ids)
}

/// The settings of held topics are temporary, so topic policies need not refuse them.
fn request_to_hold(topics: Vec<CreatableTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest { topics, unknown_tagged_fields: temporary::mark(), ..Default::default() }
}

/// Refuses existing topics unless they come from this snapshot, and returns the complete ones. Only a
/// topic that fails or has records gets requests of its own.
pub async fn check_all_existing(
    cluster: &ClusterClient,
    targets: &[Target<'_>],
) -> Result<BTreeSet<String>, Failure> {
    let mut complete = BTreeSet::new();
    for some in targets.chunks(MAX_TOPICS_PER_REQUEST) {
        let known = Box::pin(examine_all(cluster, some)).await;
        let empty = Box::pin(empty_logs(cluster, some)).await;
        let checks = some.iter().zip(known);
        let checks = checks.map(|(target, known)| target.check_existing(known, &empty));
        let verdicts = some.iter().zip(concurrently(checks).await?);
        let done = verdicts.filter(|(_, is_complete)| *is_complete);
        complete.extend(done.map(|(target, _)| target.name.to_owned()));
    }
    Ok(complete)
}

/// Fills the logs of the topics with these ids.
pub async fn fill_all(
    cluster: &ClusterClient,
    targets: &[Target<'_>],
    ids: &[TopicId],
    progress: &Progress,
) -> Result<(), Failure> {
    let mut unfilled = Vec::new();
    let ids = ids.chunks(MAX_TOPICS_PER_REQUEST);
    for (some, ids) in targets.chunks(MAX_TOPICS_PER_REQUEST).zip(ids) {
        let empty = Box::pin(empty_logs(cluster, some)).await;
        let logs = some.iter().zip(ids).flat_map(|(target, id)| target.partitions(*id));
        unfilled.extend(logs.filter(|log| !is_among(log, &empty)));
    }
    concurrently(unfilled.into_iter().map(|log| log.fill(progress))).await.map(drop)
}

/// Like [`Target::examine`] for several topics, in two requests without retries. A topic that fails
/// gets `None`.
async fn examine_all(
    cluster: &ClusterClient,
    targets: &[Target<'_>],
) -> Vec<Option<(TopicId, bool)>> {
    let names = Vec::from_iter(targets.iter().map(|target| target.name));
    let is_fresh = Box::pin(cluster.refresh(Some(&names), false)).await.is_ok();
    let present = settings::of_topics(cluster, &names).await;
    let examined = targets.iter().map(|target| {
        let found = cluster.cached_topic(target.name).filter(|_| is_fresh)?;
        target.judge(&found, present.get(target.name)?).ok()
    });
    examined.collect()
}

/// The partitions that never had a record in the snapshot, and whose leaders say the same. They need no
/// request of their own.
async fn empty_logs(cluster: &ClusterClient, targets: &[Target<'_>]) -> BTreeSet<TopicPartition> {
    let logs = targets.iter().flat_map(|target| target.partitions(TopicId(Uuid::ZERO)));
    let empty = logs.filter(|log| log.layout.end() == 0);
    let names = Vec::from_iter(empty.map(|log| (log.leader.topic.to_owned(), log.leader.index)));
    let ends = Box::pin(cluster.list_offsets(&names, LATEST, false)).await.into_iter();
    set_of(ends.filter(|(_, (end, _))| end.get() == 0).map(|(name, _)| name))
}

fn is_among(log: &TargetLog<'_>, partitions: &BTreeSet<TopicPartition>) -> bool {
    partitions.contains(&(log.leader.topic.to_owned(), log.leader.index))
}

/// Ends the holds, and gives each topic with records its restore time in the same change. Only a topic that fails
/// gets requests of its own.
pub async fn release_all(cluster: &ClusterClient, targets: &[Target<'_>]) -> Result<(), Failure> {
    let restore_time = Box::pin(retention::restore_time(cluster)).await?;
    for some in targets.chunks(MAX_TOPICS_PER_REQUEST) {
        let names = Vec::from_iter(some.iter().map(|target| target.name));
        let mut described = Box::pin(cluster.try_describe_topic_configs(&names)).await;
        let topics = some.iter().map(|target| target.release(described.remove(target.name)));
        let mut topics = concurrently(topics).await?;
        for (target, (_, changes)) in some.iter().zip(&mut topics) {
            if restore_time.is_some() && target.saved.files().next().is_some() {
                changes.push((RESTORE_TIME, restore_time.as_deref()));
            }
        }
        let released = Box::pin(cluster.try_alter_topic_configs(&topics)).await;
        for (name, changes) in topics.iter().filter(|(name, _)| !released.contains(*name)) {
            Box::pin(settings::alter(cluster, ConfigKind::Topic, name, changes)).await?;
        }
    }
    Ok(())
}

impl Target<'_> {
    /// Checks that the controller would create the topic.
    async fn check_absent(&self) -> Result<(), Failure> {
        let topics = vec![self.creatable(&self.saved.settings)];
        let request = CreateTopicsRequest { topics, validate_only: true, ..Default::default() };
        retry(self.cluster, || self.ask(&request)).await.map_err(|error| self.not_created(&error))
    }

    /// Refuses an existing topic unless it comes from this snapshot. True if it is complete. It examines
    /// the topic unless that result is `known`, and passes over the `empty` logs.
    async fn check_existing(
        &self,
        known: Option<(TopicId, bool)>,
        empty: &BTreeSet<TopicPartition>,
    ) -> Result<bool, Failure> {
        let (id, is_held) = match known {
            Some(examined) => examined,
            None => Box::pin(self.examine()).await?,
        };
        for log in self.partitions(id).filter(|log| !is_among(log, empty)) {
            match Box::pin(log.position()).await? {
                Some(end) if is_held || end == log.layout.end() => {}
                _ => return Err(self.exists()),
            }
        }
        if !is_held {
            eprintln!(
                "Note: topic {} already has the same end offsets as the backup, so it is left \
                 unchanged.",
                self.name
            );
        }
        Ok(!is_held)
    }

    /// Whether a restore of this snapshot has begun the existing topic, or the topic has the snapshot's records.
    pub async fn is_from_snapshot(&self) -> Result<bool, Failure> {
        let (id, is_held) = Box::pin(self.examine()).await?;
        if is_held {
            return Ok(true);
        }
        for log in self.partitions(id) {
            if Box::pin(log.position()).await? != Some(log.layout.end()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Tells the operator how the topic will differ from the snapshot.
    pub fn warn(&self) {
        let name = self.name;
        let partitions = &self.saved.partitions;
        let open =
            partitions.iter().filter(|partition| !partition.open_transactions.is_empty()).count();
        if open > 0 {
            eprintln!("Note: open transactions in {open} partition(s) of {name} are aborted.");
        }
    }

    /// Creates the held topic, unless it exists already.
    async fn create(&self) -> Result<TopicId, Failure> {
        let request = request_to_hold(vec![self.creatable(&self.held_settings())]);
        match retry(self.cluster, || self.ask(&request)).await {
            Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => {
                return Err(Failure::new(format!(
                    "cannot create topic {}: {error} A restore suspends retention and compaction \
                     until the topic is complete; under a policy, that needs Alter on the cluster",
                    self.name
                )));
            }
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
            created => created.map_err(|error| self.not_created(&error))?,
        }
        let (id, is_held) = self.examine().await?;
        if is_held { Ok(id) } else { Err(self.exists()) }
    }

    /// The partitions of the topic with this id.
    fn partitions(&self, id: TopicId) -> impl Iterator<Item = TargetLog<'_>> {
        self.saved.partitions.iter().zip(0..).map(move |(saved, index)| TargetLog {
            archive: self.archive,
            leader: Leader { cluster: self.cluster, topic: self.name, id, index },
            layout: Layout { saved, time: Timestamp(self.began_ms) },
        })
    }

    /// The changes that end the hold. Where this cluster's defaults would delete other records than those of the
    /// saved cluster, the topic gets the old value as its own. It reads the settings unless they are `known`.
    async fn release(&self, known: Option<SharedConfigs>) -> Result<TopicChanges<'_>, Failure> {
        let name = self.name;
        let hold = self.hold();
        let entries = match known {
            Some(entries) => entries,
            None => {
                Box::pin(settings::describe(self.cluster, ConfigKind::Topic, name)).await?.into()
            }
        };
        let mut changes = Vec::new();
        for entry in entries.iter().filter(|entry| entry.name != REGISTRY_LOSS) {
            let key = entry.name.as_str();
            if let Some((key, value)) = self.saved.settings.get_key_value(key) {
                changes.push((key.as_str(), Some(value.as_str())));
            } else if let Some((key, (value, origin))) = self.saved.inherited.get_key_value(key)
                && *origin != settings::origin(entry)
            {
                eprintln!("Note: {name} gets {key}={value}, the default of the saved cluster.");
                changes.push((key.as_str(), Some(value.as_str())));
            } else if let Some((held, _)) = hold.iter().find(|(held, _)| *held == key) {
                changes.push((*held, None));
            }
        }
        Ok((name, changes))
    }

    fn held_settings(&self) -> Settings {
        let mut settings = self.saved.settings.clone();
        settings.extend(self.hold().map(|(name, value)| (name.to_owned(), value)));
        // The schema registry begins when its topic is complete (SCHEMA-13).
        if let Some(mark) = settings.get_mut(REGISTRY_MARK) {
            *mark = false.to_string();
            settings.insert(REGISTRY_LOSS.to_owned(), (-self.began_ms).to_string());
        }
        // Brokers refuse these local retentions beside the retention of the hold.
        let is_read_only = self.saved.value("remote.log.copy.disable").eq_ignore_ascii_case("true");
        for name in ["local.retention.bytes", "local.retention.ms"] {
            if let Some(value) = settings.get_mut(name)
                && (is_read_only || value.trim() == "-1")
            {
                *value = SAME_AS_TOTAL_RETENTION.to_owned();
            }
        }
        settings
    }

    fn creatable(&self, settings: &Settings) -> CreatableTopic {
        let configs = settings
            .iter()
            .map(|(name, value)| CreatableTopicConfig::new(name.clone(), Some(value.clone())));
        CreatableTopic {
            name: self.name.to_owned(),
            num_partitions: self.saved.partitions.len().try_into().unwrap_or(i32::MAX),
            replication_factor: self.saved.replication_factor,
            configs: configs.collect(),
            ..Default::default()
        }
    }

    fn hold(&self) -> [(&'static str, String); 3] {
        [
            ("cleanup.policy", "delete".to_owned()),
            ("retention.bytes", "-1".to_owned()),
            ("retention.ms", HELD_MS.saturating_add(self.began_ms).to_string()),
        ]
    }

    /// The id of the existing topic, and whether it is held for this snapshot.
    async fn examine(&self) -> Result<(TopicId, bool), Failure> {
        let name = self.name;
        let found = retry(self.cluster, || self.cluster.fetch_topic(name, false)).await;
        let found = found.map_err(cannot(format!("find topic {name}")))?;
        self.judge(&found, &settings::of_topic(self.cluster, name).await?)
    }

    /// Like [`Target::examine`], for a topic whose metadata and `present` settings are known.
    fn judge(&self, found: &TopicMetadata, present: &Topic) -> Result<(TopicId, bool), Failure> {
        let name = self.name;
        let time = present.value("retention.ms").parse().unwrap_or(0_i64).saturating_sub(HELD_MS);
        if time != self.began_ms && (1..MAX_TIME_MS).contains(&time) {
            return Err(Failure::new(format!(
                "topic {name} is being restored from the snapshot of {}; select that snapshot with \
                 --snapshot, or delete the topic",
                Timestamp(time).to_utc()
            )));
        }
        if found.partitions.len() != self.saved.partitions.len() {
            return Err(self.exists());
        }
        Ok((found.id, time == self.began_ms))
    }

    async fn ask(&self, request: &CreateTopicsRequest) -> Result<(), ClientError> {
        let mut results = self.cluster.call(request).await?.topics.into_iter();
        results.try_for_each(|result| ClientError::check(result.error_code, result.error_message))
    }

    fn not_created(&self, error: &ClientError) -> Failure {
        let has_tier = self.saved.value("remote.storage.enable").eq_ignore_ascii_case("true");
        let advice = match error.code() {
            Some(ErrorCode::InvalidConfig | ErrorCode::UnsupportedVersion) if has_tier => {
                " (on a cluster without an object store, add --config \
                 remote.storage.enable=false)"
            }
            Some(ErrorCode::InvalidReplicationFactor) => " (see --replication-factor)",
            Some(ErrorCode::InvalidConfig) => " (see --config)",
            Some(ErrorCode::PolicyViolation) => " (see --config and --replication-factor)",
            _ => "",
        };
        Failure::new(format!("cannot create topic {}: {error}{advice}", self.name))
    }

    fn exists(&self) -> Failure {
        if self.name == SCHEMAS {
            return Failure::new(
                "topic _schemas exists and differs from the backup. If it is the registry that was \
                 saved, leave it out with --exclude. If it is a new one, stop its clients, run \
                 `millrace schemas adopt --undo`, delete _schemas, and restore again",
            );
        }
        Failure::new(format!(
            "topic {} exists and differs from the backup; stop its clients and delete it, leave \
             it out with --exclude, or choose another name with --rename",
            self.name
        ))
    }
}
