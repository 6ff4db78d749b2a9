//! Decides which positions of groups a restore commits.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_command_support::share_support::{
    self, DEAD_LETTER_LEVEL, DEAD_LETTER_TOPIC, GROUP_LEVEL,
};
use millrace_model::set_of;
use millrace_model::special_timestamps::LATEST;

use crate::groups::{self, Groups};
use crate::manifest::Manifest;
use crate::retry::{cannot, concurrently, retry};
use crate::settings;

/// The states of a group without members.
const IDLE_STATES: [&str; 2] = ["Empty", "Dead"];

/// For `--groups-only`: drops the positions in topics that do not exist, and refuses a position
/// behind the end of its log.
pub async fn fit_to_logs(
    cluster: &ClusterClient,
    manifest: &mut Manifest,
    existing: &BTreeSet<String>,
) -> Result<(), Failure> {
    let mut needed = BTreeMap::new();
    for position in manifest.groups.values().flatten() {
        let partitions = manifest.topics.get(&position.topic).map(|topic| &topic.partitions);
        let saved = partitions.and_then(|all| all.get(position.partition as usize));
        // A client may have committed an offset that the log never had.
        let offset = position.offset.min(saved.map_or(0, |saved| saved.end));
        let largest = needed.entry((&position.topic, position.partition)).or_insert(offset);
        *largest = offset.max(*largest);
    }
    let mut absent = set_of(needed.keys().map(|(topic, _)| *topic));
    absent.retain(|topic| !existing.contains(*topic));
    for topic in &absent {
        eprintln!("Note: topic {topic} does not exist, so its committed offsets are not restored.");
    }
    needed.retain(|(topic, _), _| !absent.contains(topic));
    if needed.is_empty() {
        return Err(Failure::new(
            "the snapshot has no committed offset for the selected topics of this cluster; restore \
             the topics first, or choose other ones",
        ));
    }
    let checks = needed.into_iter().map(async |((topic, index), offset)| {
        let end = cluster.list_offset(topic, index, LATEST).await;
        match end.map_err(cannot(format!("find the end of {topic}-{index}")))?.get() {
            end if end >= offset => Ok(()),
            end => Err(Failure::new(format!(
                "{topic}-{index} ends at offset {end}, before the saved committed offset \
                 {offset}; restore the topic first, or leave it out with --exclude"
            ))),
        }
    });
    concurrently(checks).await?;
    groups::retain(&mut manifest.groups, &|topic, _| existing.contains(topic));
    Ok(())
}

/// In the topics that need no restore, keeps only the positions that the cluster lacks. A group may
/// have gone on since an earlier restore.
pub async fn drop_present(
    cluster: &ClusterClient,
    saved: &mut Groups,
    complete: &BTreeSet<String>,
) -> Result<(), Failure> {
    let concerned = saved
        .iter_mut()
        .filter(|(_, all)| all.iter().any(|position| complete.contains(&position.topic)));
    let looks = concerned.map(async |(id, positions)| {
        let present = groups::positions(cluster, id, groups::is_shared(positions)).await?;
        let present = present
            .iter()
            .filter(|position| position.offset >= 0 && complete.contains(&position.topic));
        let present = set_of(present.map(|position| (&position.topic, position.partition)));
        positions.retain(|position| !present.contains(&(&position.topic, position.partition)));
        Ok(())
    });
    concurrently(looks).await?;
    saved.retain(|_, positions| !positions.is_empty());
    Ok(())
}

/// The share groups of a manifest that have a dead-letter topic.
pub fn queues_with_dead_letters(manifest: &Manifest) -> impl Iterator<Item = &String> {
    let queues = manifest.groups.iter().filter(|(_, positions)| groups::is_shared(positions));
    let ids = queues.map(|(id, _)| id);
    ids.filter(move |id| settings::of_group(manifest, id, DEAD_LETTER_TOPIC).is_some())
}

/// Refuses share groups that the cluster cannot have, or whose dead letters it would drop.
pub async fn check_queues(cluster: &ClusterClient, manifest: &Manifest) -> Result<(), Failure> {
    if !manifest.groups.values().any(|positions| groups::is_shared(positions)) {
        return Ok(());
    }
    let has_dead_letters = queues_with_dead_letters(manifest).next().is_some();
    let needed = if has_dead_letters { DEAD_LETTER_LEVEL } else { GROUP_LEVEL };
    Box::pin(share_support::check(cluster, needed)).await
}

/// Refuses a group whose coordinator would not take its positions: one with members, or one that is
/// a share group only in the snapshot or only in the cluster.
pub async fn check_groups(cluster: &ClusterClient, saved: &Groups) -> Result<(), Failure> {
    if saved.is_empty() {
        return Ok(());
    }
    let listed = retry(cluster, || cluster.list_groups(&[], &[])).await;
    for group in listed.map_err(cannot("list the groups"))? {
        let Some(positions) = saved.get(&group.id) else { continue };
        let problem = if !IDLE_STATES.contains(&group.state.as_str()) {
            "has members; stop its members first"
        } else if group.is_share() != groups::is_shared(positions) {
            "has a different type than in the snapshot; delete it first"
        } else {
            continue;
        };
        let id = &group.id;
        return Err(Failure::new(format!(
            "group {id} {problem}, or choose other groups with --group"
        )));
    }
    Ok(())
}
