//! The share groups that read mirrors, and their settings in both clusters (MIRROR-23).

use std::collections::BTreeSet;

use millrace_client::admin::configs::{ConfigEntry, ConfigKind};
use millrace_client::{GroupListing, TopicPartition};
use millrace_command_support::mirror_notes::Notes;
use millrace_model::{ErrorCode, set_of};

use crate::core::queue_settings::{self, Values};
use crate::error::{Error, Result};
use crate::groups::{self, Groups};
use crate::journal::{Changes, QUEUES};
use crate::mirror::{Mirror, Topic, all};
use crate::side::{Side, for_each};

/// A share group of the source.
pub struct Queue {
    pub id: String,
    /// The mirrors that it reads.
    pub topics: BTreeSet<String>,
    /// The partitions in which it has no start offset at the source. Empty once it has committed here.
    pub unstarted: BTreeSet<TopicPartition>,
    /// Its settings, or why a cluster refuses to show them.
    pub settings: Result<QueueSettings>,
}

/// The settings of a share group.
pub struct QueueSettings {
    /// The values that it should have here.
    pub wanted: Values,
    /// The changes that it still needs here. A setting without a value is deleted.
    pub changes: Vec<(String, Option<String>)>,
}

impl QueueSettings {
    /// Asks whether this cluster would make the changes.
    pub async fn validate(&self, here: &Side, id: &str) -> Result<()> {
        let changes = self.borrowed_changes();
        let validating = here.client.validate_configs(ConfigKind::Group, id, &changes);
        let outcome = here.ask("change the group's settings", validating).await;
        outcome.map_err(|error| name_permission(here, error, "AlterConfigs"))
    }

    fn borrowed_changes(&self) -> Vec<(&str, Option<&str>)> {
        self.changes.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect()
    }
}

/// The share groups that read these topics at the source.
pub async fn read(mirror: &Mirror, topics: &[Topic]) -> Result<Vec<Queue>> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let mut there = groups::list(mirror, &mirror.source).await?;
    there.retain(|_, group| group.is_share());
    if there.is_empty() {
        return Ok(Vec::new());
    }
    let mut groups = Groups::list_here(mirror, topics).await?;
    groups.there = there;
    let listings = Vec::from_iter(groups.there.values());
    let read = for_each(&listings, |listing| read_one(mirror, &groups, listing)).await;
    Ok(all(read)?.into_iter().flatten().collect())
}

async fn read_one(
    mirror: &Mirror,
    groups: &Groups<'_>,
    listing: &GroupListing,
) -> Result<Option<Queue>> {
    let id = &listing.id;
    let standing = groups.confirmed_standing(listing, false).await?;
    if standing.there.is_empty() {
        return Ok(None);
    }
    let noted: Values = mirror.journal.known().await.get(&key(id)).unwrap_or_default();
    let settings = async {
        let wanted = queue_settings::wanted(&describe(&mirror.source, id).await?);
        let ours = describe(&mirror.here, id).await?;
        let changes = queue_settings::changes(&wanted, &ours, &noted, standing.is_moved());
        Ok::<_, Error>(QueueSettings { wanted, changes })
    };
    let settings = match settings.await {
        Err(error) if error.is_temporary => return Err(error),
        settings => settings,
    };
    Ok(Some(Queue {
        id: id.clone(),
        topics: set_of(standing.there.keys().map(|(topic, _)| topic.clone())),
        unstarted: if standing.has_committed { BTreeSet::new() } else { standing.unstarted },
        settings,
    }))
}

/// Gives the groups the source's settings, and records what was copied. A refusal is no error of the round: the group
/// keeps its `changes`, which makes it a risk that `--force` can override.
pub async fn follow(mirror: &Mirror, queues: &mut [Queue]) -> Result<()> {
    let here = &mirror.here;
    let mut copied = Vec::new();
    for Queue { id, settings, .. } in queues.iter_mut() {
        let Ok(settings) = settings else { continue };
        if !settings.changes.is_empty() {
            let changes = settings.borrowed_changes();
            let altering = here.client.alter_configs(ConfigKind::Group, id, &changes);
            match here.ask(&format!("change the settings of group {id}"), altering).await {
                Ok(()) => settings.changes.clear(),
                Err(error) if error.is_temporary => return Err(error),
                Err(_) => continue,
            }
        }
        copied.push((key(id), settings.wanted.clone()));
    }
    let present = set_of(queues.iter().map(|queue| key(&queue.id)));
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        for (key, wanted) in &copied {
            changes.put_if_changed(notes, key, wanted);
        }
        let gone = notes.keys(QUEUES).filter(|key| !present.contains(*key));
        gone.for_each(|key| changes.remove(key));
    };
    mirror.journal.update(&mut decide).await
}

fn key(id: &str) -> String {
    format!("{QUEUES}{id}")
}

async fn describe(side: &Side, id: &str) -> Result<Vec<ConfigEntry>> {
    let describing = side.client.describe_configs(ConfigKind::Group, id);
    let outcome = side.ask("read the group's settings", describing).await;
    outcome.map_err(|error| name_permission(side, error, "DescribeConfigs"))
}

fn name_permission(side: &Side, error: Error, operation: &str) -> Error {
    if error.code == Some(ErrorCode::GroupAuthorizationFailed) {
        return side.lacks(&format!("{operation} on the group"));
    }
    error
}
