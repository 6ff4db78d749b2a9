//! Saves and restores the committed offsets of groups with their metadata, and the start offsets of
//! share groups. A restored share group gets the finished records behind those again.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::Failure;
use millrace_command_support::share_support;
use millrace_model::{ErrorCode, Offset, set_of};
use millrace_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup,
};
use millrace_protocol::report::Omissions;

use crate::manifest::{Manifest, Position};
use crate::retry::{cannot, concurrently, retry};

/// The newest version of OffsetCommit and OffsetFetch that names topics.
const VERSION: i16 = 9;

/// Positions by group.
pub type Groups = BTreeMap<String, Vec<Position>>;

/// The positions of all groups. Share groups are named in `not_saved` while they are switched off,
/// since brokers do not tell their start offsets then.
pub async fn save(cluster: &ClusterClient, not_saved: &mut Vec<String>) -> Result<Groups, Failure> {
    let mut listed =
        retry(cluster, || cluster.list_every_group()).await.map_err(cannot("list the groups"))?;
    let queues = listed.iter().filter(|group| group.is_share()).count();
    if queues > 0 {
        let level = retry(cluster, || share_support::level(cluster)).await;
        if level.map_err(cannot("read the feature levels"))? < share_support::GROUP_LEVEL {
            listed.retain(|group| !group.is_share());
            not_saved.push(format!("{queues} share group(s), since share.version is 0"));
        }
    }
    let reads = listed.iter().map(|group| positions(cluster, &group.id, group.is_share()));
    let read = concurrently(reads).await?;
    Ok(listed.into_iter().map(|group| group.id).zip(read).collect())
}

/// The positions of one group, which is a share group or not.
pub async fn positions(
    cluster: &ClusterClient,
    id: &str,
    is_shared: bool,
) -> Result<Vec<Position>, Failure> {
    let read = if is_shared { fetch_shared(cluster, id).await } else { fetch(cluster, id).await };
    read.map_err(cannot(format!("read the committed offsets of group {id}")))
}

/// Whether these are the positions of a share group.
pub fn is_shared(positions: &[Position]) -> bool {
    positions.iter().any(|position| position.is_shared)
}

/// Drops the positions in other partitions, and the groups that have none then.
pub fn retain(groups: &mut Groups, has_partition: &dyn Fn(&str, i32) -> bool) {
    groups.retain(|_, positions| {
        positions.retain(|position| has_partition(&position.topic, position.partition));
        !positions.is_empty()
    });
}

/// Gives each share group the log start in those partitions of its topics for which it has no position. They were
/// added while no worker ran, so all their jobs are due. A new cluster would begin there as the settings say.
pub fn complete_queues(manifest: &mut Manifest) {
    for positions in manifest.groups.values_mut().filter(|positions| is_shared(positions)) {
        let known = set_of(positions.iter().map(|one| (one.topic.clone(), one.partition)));
        for topic in set_of(known.iter().map(|(topic, _)| topic)) {
            let partitions =
                manifest.topics.get(topic).into_iter().flat_map(|saved| &saved.partitions);
            for (saved, partition) in partitions.zip(0..) {
                if !known.contains(&(topic.clone(), partition)) {
                    let topic = topic.clone();
                    let offset = saved.start;
                    positions.push(Position {
                        topic,
                        partition,
                        offset,
                        metadata: None,
                        is_shared: true,
                    });
                }
            }
        }
    }
}

/// Commits all positions.
pub async fn restore(cluster: &ClusterClient, groups: &Groups) -> Result<(), Failure> {
    let commits = groups.iter().map(async |(id, positions)| {
        let failed = cannot(format!("restore the committed offsets of group {id}"));
        let committed = if is_shared(positions) {
            let starts = positions.iter().map(|position| {
                ((position.topic.clone(), position.partition), Offset(position.offset))
            });
            cluster.alter_share_offsets(id, &starts.collect()).await
        } else {
            commit(cluster, id, positions).await
        };
        committed.map_err(|error| match error.code() {
            Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) => {
                failed("stop its members first".to_owned())
            }
            _ => failed(error.to_string()),
        })
    });
    concurrently(commits).await.map(drop)
}

async fn fetch_shared(cluster: &ClusterClient, id: &str) -> Result<Vec<Position>, ClientError> {
    let progress = cluster.share_progress(id).await?.into_iter();
    let positions = progress.map(|((topic, partition), progress)| Position {
        topic,
        partition,
        offset: progress.start.get(),
        metadata: None,
        is_shared: true,
    });
    Ok(positions.collect())
}

async fn fetch(cluster: &ClusterClient, id: &str) -> Result<Vec<Position>, ClientError> {
    let group =
        OffsetFetchRequestGroup { group_id: id.to_owned(), topics: None, ..Default::default() };
    let request = OffsetFetchRequest {
        groups: vec![group],
        unknown_tagged_fields: Omissions::question(),
        ..Default::default()
    };
    let asked = cluster.call_coordinator(id, &request, VERSION, |answer| {
        answer.groups.first().map_or(0, |group| group.error_code)
    });
    let (_, answer) = asked.await?;
    ClientError::check_list(&answer.unknown_tagged_fields, "committed offsets")?;
    let mut positions = Vec::new();
    for topic in answer.groups.into_iter().flat_map(|group| group.topics) {
        for found in topic.partitions {
            ClientError::check(found.error_code, None)?;
            positions.push(Position {
                topic: topic.name.clone(),
                partition: found.partition_index,
                offset: found.committed_offset,
                metadata: found.metadata,
                is_shared: false,
            });
        }
    }
    Ok(positions)
}

async fn commit(
    cluster: &ClusterClient,
    id: &str,
    positions: &[Position],
) -> Result<(), ClientError> {
    let partition = |position: &Position| OffsetCommitRequestPartition {
        partition_index: position.partition,
        committed_offset: position.offset,
        committed_leader_epoch: -1,
        committed_metadata: position.metadata.clone(),
        ..Default::default()
    };
    // A request becomes one batch, which all topics together could make too large.
    for of_topic in positions.chunk_by(|one, next| one.topic == next.topic) {
        let request = OffsetCommitRequest {
            group_id: id.to_owned(),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic {
                name: of_topic[0].topic.clone(),
                partitions: of_topic.iter().map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let asked = cluster.call_coordinator(id, &request, VERSION, |answer| {
            let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|partition| partition.error_code).find(|code| *code != 0).unwrap_or(0)
        });
        asked.await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Partition, Topic};

    #[test]
    fn a_queue_begins_at_the_log_start_in_a_partition_that_it_has_not_seen() {
        let partitions = vec![Partition { start: 4, end: 9, ..Partition::default() }; 2];
        let topic = Topic { partitions, ..Topic::default() };
        let position = |is_shared| {
            vec![Position { topic: "t".into(), partition: 0, offset: 7, metadata: None, is_shared }]
        };
        let mut manifest = Manifest {
            topics: [("t".into(), topic.clone()), ("other".into(), topic)].into(),
            groups: [("queue".into(), position(true)), ("readers".into(), position(false))].into(),
            ..Manifest::default()
        };
        complete_queues(&mut manifest);
        let offsets = |id: &str| Vec::from_iter(manifest.groups[id].iter().map(|one| one.offset));
        assert_eq!((offsets("queue"), offsets("readers")), (vec![7, 4], vec![7]));
    }
}
