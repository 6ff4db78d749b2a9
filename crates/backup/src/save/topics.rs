//! Decides what the previous snapshot of each topic is still good for, and saves the rest.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_client::{ClusterClient, TopicMetadata};
use millrace_model::ErrorCode;
use millrace_tools::failure::Failure;

use super::partition::{self, Cut, Run};
use crate::leader::Leader;
use crate::manifest::{Manifest, Partition, Topic};
use crate::retry::{cannot, concurrently};
use crate::selection::Selection;
use crate::settings;

/// A topic to be saved.
pub struct Source {
    metadata: Arc<TopicMetadata>,
    is_deleted: Cell<bool>,
}

/// The chosen topics. Internal topics are never among them.
pub async fn choose(
    cluster: &ClusterClient,
    selection: &Selection,
) -> Result<Vec<Source>, Failure> {
    let all = cluster.list_topics().await?;
    let names = Vec::from_iter(all.iter().filter(|(_, internal)| !internal).map(|(it, _)| &**it));
    selection.check(&names, "the cluster")?;
    let mut chosen = Vec::new();
    for name in names.into_iter().filter(|name| selection.has_topic(name)) {
        let metadata = cluster.topic(name).await.map_err(cannot(format!("find topic {name}")))?;
        chosen.push(Source { metadata, is_deleted: Cell::new(false) });
    }
    Ok(chosen)
}

/// Saves topics up to the ends that their logs have now.
pub async fn save(
    cluster: &ClusterClient,
    run: &Run<'_>,
    sources: &[Source],
    previous: &Manifest,
) -> Result<BTreeMap<String, Topic>, Failure> {
    let present = run.archive.data_keys().await?;
    let described = sources.iter().map(|it| it.unless_deleted(cluster, it.describe(cluster)));
    let mut topics = concurrently(described).await?;
    let mut leaders = Vec::new();
    for (place, Source { metadata, .. }) in sources.iter().enumerate() {
        let (topic, id) = (&*metadata.name, metadata.id);
        let indexes = metadata.partitions.iter().map(|partition| partition.index);
        leaders.extend(indexes.map(|index| (place, Leader { cluster, topic, id, index })));
    }
    let ends = leaders.iter().map(|&(place, leader)| {
        let end = async move { leader.end().await.map_err(cannot(format!("save {leader}"))) };
        sources[place].unless_deleted(cluster, end)
    });
    let ends = concurrently(ends).await?;
    let deadline = cluster.machine().clock.now() + run.transaction_wait;
    let copies = leaders.iter().zip(ends).map(|(&(place, leader), end)| {
        let (topic, present) = (&topics[place], &present);
        sources[place].unless_deleted(cluster, async move {
            let base = base(leader, topic, previous, present);
            let base = base.inspect_err(|why| run.note_anew(leader, why)).unwrap_or_default();
            let copy = partition::save(run, leader, topic, base, Cut { end, deadline });
            Box::pin(copy).await.map_err(cannot(format!("save {leader}")))
        })
    });
    let copies = concurrently(copies).await?;
    for ((place, _), partition) in leaders.iter().zip(copies) {
        topics[*place].partitions.push(partition);
    }
    let kept = sources.iter().zip(topics).filter(|(source, _)| !source.is_deleted.get());
    Ok(kept.map(|(source, topic)| (source.metadata.name.clone(), topic)).collect())
}

/// What the previous snapshot has of a partition. The error says why that cannot be continued.
fn base(
    leader: Leader<'_>,
    topic: &Topic,
    previous: &Manifest,
    present: &BTreeSet<String>,
) -> Result<Option<Partition>, String> {
    let Some(before) = previous.topics.get(leader.topic) else { return Ok(None) };
    let Some(saved) = before.partitions.get(leader.index as usize) else { return Ok(None) };
    if before.id != topic.id {
        return Err("its topic was deleted and made anew".to_owned());
    }
    if let Some(file) = saved.files.iter().find(|file| !present.contains(&file.key)) {
        return Err(format!("{} is missing", file.key));
    }
    // If compaction removed a tombstone that no snapshot has, a restore would revive its key.
    let age_ms = leader.cluster.machine().clock.wall().get().saturating_sub(previous.began_ms);
    let may_lack_tombstones = |topic: &Topic| {
        topic.is_compacted() && age_ms >= topic.value("delete.retention.ms").parse().unwrap_or(0)
    };
    if may_lack_tombstones(topic) || may_lack_tombstones(before) {
        return Err("the last snapshot is older than its delete.retention.ms".to_owned());
    }
    Ok(Some(saved.clone()))
}

impl Source {
    async fn describe(&self, cluster: &ClusterClient) -> Result<Topic, Failure> {
        // A partition has more replicas while it moves.
        let replicas = self.metadata.partitions.iter().map(|it| it.replicas.len()).min();
        Ok(Topic {
            id: self.metadata.id.to_string(),
            replication_factor: replicas.and_then(|count| count.try_into().ok()).unwrap_or(1),
            ..settings::of_topic(cluster, &self.metadata.name).await?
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
        let (name, outcome) = (&self.metadata.name, work.await);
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
