//! Harm that only the operator can accept, with `--force`: erased keys that come back, records that are decoded with
//! another schema, and topics that lose the protection of their ACLs.

use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_command_support::schema_check::{self, Conflict, Registry, SchemaCheck};
use millrace_model::topic_names::SCHEMAS;

use super::rename::{self, Rename};
use super::{RestoreArgs, permissions};
use crate::archive::Archive;
use crate::erasures::{self, Erasures};
use crate::identity::{Identity, Kinship, Overview};
use crate::limits::MAX_NAMED_RISKS;
use crate::manifest::{Acl, Manifest, Topic};
use crate::retry::concurrently;
use crate::selection::StateKind;

/// The parts of a snapshot that the checks need, even if the options leave them out.
pub struct Origin {
    snapshot: u32,
    identity: Identity,
    /// The topic with the schemas of the saved records.
    registry: Option<Topic>,
    /// Whether that topic becomes the cluster's `_schemas`.
    restores_registry: bool,
    acls: Vec<Acl>,
}

/// Each risk is a sentence without its full stop.
#[derive(Default)]
pub struct Risks {
    /// The risks that erased keys come back.
    pub erasures: Vec<String>,
    others: Vec<String>,
}

/// A topic that the restore writes records to.
pub struct TopicCopy<'a> {
    /// Its name in the snapshot.
    pub old_name: &'a str,
    /// Its name in the cluster.
    pub name: &'a str,
    saved: &'a Topic,
}

impl Origin {
    /// Reads the whole manifest of the snapshot with this number.
    pub fn of(snapshot: u32, manifest: &Manifest, args: &RestoreArgs) -> Origin {
        let name = rename::old_name(&args.rename, SCHEMAS);
        let registry = manifest.topics.get(name).cloned();
        let is_chosen =
            args.selection.has_topic(name) && rename::new_name(&args.rename, name) == SCHEMAS;
        let checks_acls = args.selection.has(StateKind::Acls);
        Origin {
            snapshot,
            identity: Identity::of_snapshot(manifest),
            restores_registry: registry.is_some() && is_chosen,
            registry,
            acls: if checks_acls { manifest.acls.clone() } else { Vec::new() },
        }
    }

    /// The risks of restoring `manifest`, which has only what is still to be written.
    pub async fn risks(
        &self,
        cluster: &ClusterClient,
        archive: &Archive,
        manifest: &Manifest,
        renames: &[Rename],
    ) -> Result<Risks, Failure> {
        let topics = manifest.topics.iter().filter(|(_, saved)| saved.files().next().is_some());
        let copies = Vec::from_iter(topics.map(|(name, saved)| TopicCopy {
            old_name: rename::old_name(renames, name),
            name,
            saved,
        }));
        if copies.is_empty() {
            return Ok(Risks::default());
        }
        let kinship = self.identity.kinship(&Box::pin(Overview::of(cluster)).await?.identity);
        let erasures = self.erasures(cluster, archive, manifest.began_ms, kinship, &copies);
        let erasures = Box::pin(erasures).await?;
        let mut others = match Box::pin(self.conflicts(cluster, archive, kinship, &copies)).await {
            Ok(conflicts) => Vec::from_iter(conflicts.iter().map(schema_risk)),
            Err(why) => vec![format!("the schema ids of the records cannot be checked: {why}")],
        };
        others.extend(Box::pin(permissions::risks(cluster, &self.acls, manifest, &copies)).await?);
        Ok(Risks { erasures, others })
    }

    /// The erasures since the snapshot that the cluster or a newer snapshot knows.
    async fn erasures(
        &self,
        cluster: &ClusterClient,
        archive: &Archive,
        began_ms: i64,
        kinship: Kinship,
        copies: &[TopicCopy<'_>],
    ) -> Result<Vec<String>, Failure> {
        // Only the saved cluster has the ids that the snapshot notes. For other clusters and names, the time decides.
        let recent = erasures::since(cluster, began_ms).await?;
        let of_cluster = match kinship {
            Kinship::Different => recent.clone(),
            Kinship::Same | Kinship::Unknown => erasures::of_cluster(cluster).await?,
        };
        let mut later = Erasures::new();
        let mut note = |latest: &Erasures| {
            for copy in copies {
                let mark = latest.get(copy.old_name);
                if erasures::is_outdated(copy.saved.erasure.as_ref(), mark) {
                    later.extend(mark.map(|mark| (copy.name.to_owned(), mark.clone())));
                }
            }
        };
        // The snapshot itself counts too, because an erasure may have been in progress.
        for number in archive.snapshots().await?.into_iter().filter(|n| *n >= self.snapshot) {
            if let Ok(newer) = archive.manifest_or_damage(number).await? {
                note(&newer.into_erasures());
            }
        }
        note(&of_cluster);
        let risks = copies.iter().filter_map(|TopicCopy { old_name, name, .. }| {
            let of_new_name = recent.get(*name).filter(|_| name != old_name);
            let (erased, mark) = match later.get(*name) {
                Some(mark) => (old_name, mark),
                None => (name, of_new_name?),
            };
            Some(format!(
                "keys were erased from {erased} after this snapshot began, last by {}, and the \
                 restore brings their records back. Restore a newer snapshot, or erase those keys \
                 from {name} after the restore",
                erasures::name_of(mark)
            ))
        });
        Ok(risks.collect())
    }

    /// For each topic, the first schema id that the cluster's registry would resolve wrongly (SCHEMA-23).
    async fn conflicts(
        &self,
        cluster: &ClusterClient,
        archive: &Archive,
        kinship: Kinship,
        copies: &[TopicCopy<'_>],
    ) -> Result<Vec<Conflict>, Failure> {
        // With its own registry, only a new name can change which schema a consumer finds.
        let is_doubtful =
            |copy: &&TopicCopy<'_>| !self.restores_registry || copy.name != copy.old_name;
        let doubtful = Vec::from_iter(copies.iter().filter(is_doubtful));
        let is_home = kinship == Kinship::Same;
        if doubtful.is_empty() || (is_home && self.registry.is_none()) {
            return Ok(Vec::new());
        }
        let mut source = Registry::default();
        for file in self.registry.iter().flat_map(Topic::files) {
            schema_check::add_batches(&mut source, &archive.batches(file).await?);
        }
        let target = if self.restores_registry {
            Some(source.clone())
        } else {
            let read = Box::pin(schema_check::read_registry(cluster)).await?;
            read.or_else(|| is_home.then(|| source.clone()))
        };
        let check = SchemaCheck::new(source, target);
        if !check.needs_records() {
            return Ok(Vec::new());
        }
        let searches = doubtful.into_iter().map(async |copy| {
            let mut topic = check.topic(copy.old_name, copy.name);
            for file in copy.saved.files() {
                if let Some(conflict) = topic.find_in_batches(&archive.batches(file).await?) {
                    return Ok(Some(conflict));
                }
            }
            Ok(None)
        });
        Ok(concurrently(searches).await?.into_iter().flatten().collect())
    }
}

fn schema_risk(conflict: &Conflict) -> String {
    format!(
        "{conflict}, so consumers may decode them wrongly. Import the schemas with their ids \
         first, or restore {SCHEMAS} too if this cluster has no registry yet"
    )
}

impl Risks {
    /// Fails if there is a risk, unless the operator has accepted all of them.
    pub fn accept(&self, is_forced: bool) -> Result<(), Failure> {
        let all = Vec::from_iter(self.erasures.iter().chain(&self.others));
        if is_forced || all.is_empty() {
            all.iter().for_each(|risk| eprintln!("WARN: {risk}."));
            return Ok(());
        }
        let mut message = "nothing was restored, because:\n".to_owned();
        for risks in [&self.erasures, &self.others] {
            message.extend(risks.iter().take(MAX_NAMED_RISKS).map(|risk| format!("- {risk}.\n")));
            if let more @ 1.. = risks.len().saturating_sub(MAX_NAMED_RISKS) {
                message += &format!("- {more} more, which --dry-run --force lists.\n");
            }
        }
        Err(Failure::new(message + "To restore anyway, add --force."))
    }
}
