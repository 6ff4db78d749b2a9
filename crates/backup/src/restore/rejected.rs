//! The topic of rejected MQTT messages. Any device can create it in a new cluster before the restore begins.

use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_model::mqtt_topics::REJECTED;

use super::rename::Rename;
use super::{RestoreArgs, targets};
use crate::archive::Archive;
use crate::manifest::Manifest;

/// Another name for the saved rejected messages, if the cluster has rejected messages of its own. The name depends
/// only on the snapshot, so a later run continues that topic. `millrace erase` finds it by its beginning.
pub async fn rename(
    args: &RestoreArgs,
    cluster: &ClusterClient,
    archive: &Archive,
    manifest: &Manifest,
) -> Result<Option<Rename>, Failure> {
    let Some(target) = targets(cluster, archive, manifest).find(|target| target.name == REJECTED)
    else {
        return Ok(None);
    };
    if args.groups_only
        || args.rename.iter().any(|rename| rename.old == REJECTED)
        || !cluster.list_topics().await?.iter().any(|(name, _)| name == REJECTED)
        || Box::pin(target.is_from_snapshot()).await?
    {
        return Ok(None);
    }
    let new = format!("{REJECTED}-{}", manifest.began_ms);
    eprintln!("Note: {REJECTED} already exists, so the saved rejected messages go to {new}.");
    Ok(Some(Rename { old: REJECTED.to_owned(), new }))
}
