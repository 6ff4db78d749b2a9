//! Decides what the previous snapshot of each topic is still good for, and saves the rest.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::admin::pages::{TopicChoice, has_user_records};
use millrace_client::admin::partitions::Reassignment;
use millrace_client::admin::{MAX_PARTITIONS_PER_REQUEST, MAX_TOPICS_PER_REQUEST};
use millrace_client::{ClusterClient, TopicMetadata, TopicPartition};
use millrace_command_support::failure::Failure;
use millrace_model::special_timestamps::LATEST;
use millrace_model::{ErrorCode, TopicId};

use super::partition::{self, Cut, Run};
use super::stages::{Stage, Stages};
use crate::inventory::Faults;
use crate::leader::Leader;
use crate::manifest::{DataFile, Manifest, Partition, Topic};
use crate::retry::{cannot, concurrently};
use crate::selection::Selection;
use crate::{erasures, settings};

/// The previous snapshot; an empty one if there is none.
#[derive(Default)]
pub struct Previous {
    pub manifest: Manifest,
    /// The damaged files of the previous snapshot; `None` if none of its files is to be used.
    pub faults: Option<Faults>,
}

impl Previous {
    /// Whether the previous snapshot has records that are missing in the middle of the new copy of
    /// a partition.
    fn has_more_than(&self, saved: &Partition, leader: Leader<'_>, topic: &Topic) -> bool {
        let before = self.manifest.topics.get(leader.topic);
        let before = before.filter(|before| before.id == topic.id && !before.is_compacted());
        let before = before.and_then(|before| before.partitions.get(leader.index as usize));
        before.is_some_and(|before| before.fills_a_gap_of(saved))
    }
}

type Moves = BTreeMap<TopicPartition, Reassignment>;

/// What tells topics apart. Kafka before 2.8 gives all of them the zero id.
type TopicKey = (TopicId, String);

fn key_of(topic: &TopicMetadata) -> TopicKey {
    (topic.id, topic.name.clone())
}

/// A topic to be saved.
struct Source {
    metadata: Arc<TopicMetadata>,
    is_deleted: Cell<bool>,
}

/// Saves the chosen topics, stage by stage. After a stage with topics it lists them anew, because a
/// saved position may count records of a topic or a partition that is newer than the backup's start.
pub async fn save(
    cluster: &ClusterClient,
    run: &Run<'_>,
    selection: &Selection,
    stages: &Stages,
    previous: &Previous,
) -> Result<BTreeMap<String, Topic>, Failure> {
    let mut saved: BTreeMap<String, Topic> = BTreeMap::new();
    let mut waiting: BTreeMap<TopicKey, Topic> = BTreeMap::new();
    // The unsaved topics, if nothing was copied since they were listed.
    let mut listed: Option<Vec<Source>> = None;
    for stage in Stage::ALL {
        let is_wanted = |name: &str, is_internal: bool| {
            has_user_records(name, is_internal)
                && selection.has_topic(name)
                && !saved.contains_key(name)
        };
        let mut sources = match listed.take() {
            Some(sources) => sources,
            None => Box::pin(list(cluster, &is_wanted, &mut waiting)).await?,
        };
        let is_due = |Source { metadata, is_deleted }: &Source| {
            !is_deleted.get() && stage.takes(stages.of(&metadata.name, &waiting[&key_of(metadata)]))
        };
        if !sources.iter().any(is_due) {
            listed = Some(sources);
            continue;
        }
        sources.retain(is_due);
        let topics =
            sources.iter().filter_map(|source| waiting.remove(&key_of(&source.metadata))).collect();
        saved.append(&mut Box::pin(save_stage(cluster, run, &sources, topics, previous)).await?);
        cluster.forget_topics();
    }
    Ok(saved)
}

/// Lists the wanted topics, and adds those to `described` that it lacks.
async fn list(
    cluster: &ClusterClient,
    is_wanted: TopicChoice<'_>,
    described: &mut BTreeMap<TopicKey, Topic>,
) -> Result<Vec<Source>, Failure> {
    let found = cluster.find_topics("", is_wanted).await?.into_iter();
    let sources =
        Vec::from_iter(found.map(|metadata| Source { metadata, is_deleted: Cell::new(false) }));
    let new = sources.iter().filter(|source| !described.contains_key(&key_of(&source.metadata)));
    for some in Vec::from_iter(new).chunks(MAX_TOPICS_PER_REQUEST) {
        let topics = Box::pin(describe(cluster, some)).await?;
        described.extend(some.iter().map(|source| key_of(&source.metadata)).zip(topics));
    }
    Ok(sources)
}

/// The topics of `sources` without their partitions. Only a topic that fails gets requests of its own.
async fn describe(cluster: &ClusterClient, sources: &[&Source]) -> Result<Vec<Topic>, Failure> {
    let names = Vec::from_iter(sources.iter().map(|source| source.metadata.name.as_str()));
    let mut found = settings::of_topics(cluster, &names).await;
    let moves = Box::pin(moves_of(cluster, sources)).await;
    let described = sources.iter().map(|source| {
        let known = found.remove(&source.metadata.name);
        source.unless_deleted(cluster, source.describe(cluster, known, &moves))
    });
    concurrently(described).await
}

/// The reassignments in progress, if one of `sources` may have one: a move ends when its new replicas are in sync.
/// A backup needs no right on the cluster, so it goes on if the list is refused.
async fn moves_of(cluster: &ClusterClient, sources: &[&Source]) -> Moves {
    let mut partitions = sources.iter().flat_map(|source| &source.metadata.partitions);
    if partitions.all(|partition| partition.isr.len() == partition.replicas.len()) {
        return Moves::new();
    }
    cluster.list_reassignments().await.unwrap_or_default()
}

/// The high watermarks of partitions, each given with the place of its topic in `sources`. Only a
/// partition that fails gets requests of its own.
async fn ends_of(
    cluster: &ClusterClient,
    sources: &[Source],
    leaders: &[(usize, Leader<'_>)],
) -> Result<Vec<i64>, Failure> {
    let names = leaders.iter().map(|(_, leader)| (leader.topic.to_owned(), leader.index));
    let names = Vec::from_iter(names);
    let found = Box::pin(cluster.list_offsets(&names, LATEST, false)).await;
    let ends = leaders.iter().zip(&names).map(|(&(place, leader), name)| {
        let known = found.get(name);
        sources[place].unless_deleted(cluster, async move {
            match known {
                Some((end, _)) => Ok(end.get()),
                None => leader.end().await.map_err(cannot(format!("save {leader}"))),
            }
        })
    });
    concurrently(ends).await
}

/// Saves topics up to the ends that their logs have now. `topics` describe the `sources`.
async fn save_stage(
    cluster: &ClusterClient,
    run: &Run<'_>,
    sources: &[Source],
    mut topics: Vec<Topic>,
    previous: &Previous,
) -> Result<BTreeMap<String, Topic>, Failure> {
    let mut leaders = Vec::new();
    for (place, Source { metadata, .. }) in sources.iter().enumerate() {
        let topic = &*metadata.name;
        let id = metadata.id;
        topics[place].erasure = run.erasures.get(topic).cloned();
        let indexes = metadata.partitions.iter().map(|partition| partition.index);
        leaders.extend(indexes.map(|index| (place, Leader { cluster, topic, id, index })));
    }
    let mut ends = Vec::new();
    for some in leaders.chunks(MAX_PARTITIONS_PER_REQUEST) {
        ends.extend(Box::pin(ends_of(cluster, sources, some)).await?);
    }
    let deadline = cluster.host().clock.now() + run.transaction_wait;
    let copies = leaders.iter().zip(ends).map(|(&(place, leader), end)| {
        let topic = &topics[place];
        sources[place].unless_deleted(cluster, async move {
            let failed = || cannot(format!("save {leader}"));
            let base = Box::pin(base(run, leader, topic, previous)).await.map_err(failed())?;
            let copy = partition::save(run, leader, topic, base, Cut { end, deadline });
            let saved = Box::pin(copy).await.map_err(failed())?;
            if previous.has_more_than(&saved, leader, topic) {
                run.truncated.borrow_mut().insert(leader.topic.to_owned());
            }
            Ok(saved)
        })
    });
    let copies = concurrently(copies).await?;
    for ((place, _), partition) in leaders.iter().zip(copies) {
        topics[*place].partitions.push(partition);
    }
    let kept = sources.iter().zip(topics).filter(|(source, _)| !source.is_deleted.get());
    Ok(kept.map(|(source, topic)| (source.metadata.name.clone(), topic)).collect())
}

/// What an interrupted run has copied of a partition, if the log still has that.
async fn resumed(
    run: &Run<'_>,
    leader: Leader<'_>,
    topic: &Topic,
    previous: &Previous,
) -> Result<Option<Partition>, Failure> {
    if !run.interrupted.has(topic, leader.index) {
        return Ok(None);
    }
    let now_ms = leader.cluster.host().clock.wall().get();
    let is_damaged = |file: &DataFile| {
        previous.faults.as_ref().is_some_and(|faults| faults.contains_key(&file.key))
    };
    let why = match run.interrupted.of(topic, leader.index, previous.manifest.began_ms, now_ms) {
        _ if run.interrupted.is_outdated(topic, leader.index) => "keys were erased in the meantime",
        None => "it is older than its delete.retention.ms",
        Some(saved) if saved.files.iter().any(is_damaged) => "it builds on a damaged file",
        Some(saved) if partition::has_changed(leader, topic, saved).await? => "the log has changed",
        Some(saved) => return Ok(Some(saved.clone())),
    };
    run.progress
        .suspend(|| eprintln!("Note: the interrupted copy of {leader} is dropped, because {why}."));
    Ok(None)
}

/// What an interrupted run or the previous snapshot has of a partition, if the copy may continue that.
async fn base(
    run: &Run<'_>,
    leader: Leader<'_>,
    topic: &Topic,
    previous: &Previous,
) -> Result<Option<Partition>, Failure> {
    let resumed = Box::pin(resumed(run, leader, topic, previous)).await?;
    let Some(before) = previous.manifest.topics.get(leader.topic) else { return Ok(resumed) };
    let Some(saved) = before.partitions.get(leader.index as usize) else { return Ok(resumed) };
    // An interrupted copy from the start may be behind the previous snapshot.
    let is_ahead = resumed.as_ref().is_some_and(|resumed| resumed.end > saved.end);
    if let Some(faults) = previous.faults.as_ref().filter(|_| !is_ahead) {
        let now_ms = leader.cluster.host().clock.wall().get();
        let age_ms = now_ms.saturating_sub(previous.manifest.began_ms);
        match obstacle(topic, before, saved, faults, age_ms) {
            None => return Ok(Some(saved.clone())),
            Some(_) if resumed.is_some() => {}
            Some(why) => run.note_anew(leader, &why),
        }
    }
    // A copy from the start would not notice that the previous snapshot has more.
    if before.id == topic.id
        && let Some(difference) = partition::difference(leader, topic, saved).await?
    {
        run.note_difference(leader, difference);
    }
    Ok(resumed)
}

/// Why `saved`, a partition of `before` in a snapshot that is `age_ms` old, cannot be continued.
fn obstacle(
    topic: &Topic,
    before: &Topic,
    saved: &Partition,
    faults: &Faults,
    age_ms: i64,
) -> Option<String> {
    if before.id != topic.id {
        return Some("its topic was deleted and created again".to_owned());
    }
    if erasures::is_outdated(before.erasure.as_ref(), topic.erasure.as_ref()) {
        return Some("keys were erased from its topic".to_owned());
    }
    if let Some((key, why)) = saved.files.iter().find_map(|file| faults.get_key_value(&file.key)) {
        return Some(format!("{key} {why}"));
    }
    // If compaction removed a tombstone that no snapshot has, a restore would revive its key.
    let may_lack_tombstones = |topic: &Topic| {
        topic.is_compacted() && age_ms >= topic.value("delete.retention.ms").parse().unwrap_or(0)
    };
    (may_lack_tombstones(topic) || may_lack_tombstones(before))
        .then(|| "the last snapshot is older than its delete.retention.ms".to_owned())
}

impl Source {
    /// The topic without its partitions. It reads the settings unless they are `known`.
    async fn describe(
        &self,
        cluster: &ClusterClient,
        known: Option<Topic>,
        moves: &Moves,
    ) -> Result<Topic, Failure> {
        let with_settings = match known {
            Some(topic) => topic,
            None => Box::pin(settings::of_topic(cluster, &self.metadata.name)).await?,
        };
        // A partition that moves lists its old and its new replicas. It counts with those that it will keep.
        let counts = self.metadata.partitions.iter().map(|partition| {
            let moving = moves.get(&(self.metadata.name.clone(), partition.index));
            moving.map_or(partition.replicas.len(), |one| one.replicas.len() - one.removing.len())
        });
        let replicas = counts.min();
        Ok(Topic {
            id: self.metadata.id.to_string(),
            replication_factor: replicas.and_then(|count| count.try_into().ok()).unwrap_or(1),
            partitions: Vec::with_capacity(self.metadata.partitions.len()),
            ..with_settings
        })
    }

    /// Does work on this topic. If the topic is deleted meanwhile, the backup goes on without it.
    async fn unless_deleted<T: Default>(
        &self,
        cluster: &ClusterClient,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        if self.is_deleted.get() {
            return Ok(T::default());
        }
        let name = &self.metadata.name;
        let outcome = work.await;
        let Err(failure) = outcome else { return outcome };
        match cluster.fetch_topic(name, false).await {
            Ok(now) if now.id != self.metadata.id => {}
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            _ => return Err(failure),
        }
        if !self.is_deleted.replace(true) {
            eprintln!("Note: topic {name} was deleted during the backup, and is left out.");
        }
        Ok(T::default())
    }
}
