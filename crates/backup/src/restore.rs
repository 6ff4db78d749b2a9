//! `millrace restore`: brings a snapshot back, each record at its offset.
//!
//! Brokers, topics, groups, the sizes of files and the `risks` are checked before the first change. Each later
//! step can be repeated. Policies, quotas and ACLs come last, because they may hold this client back.

mod layout;
mod partition;
mod permissions;
mod positions;
mod rejected;
mod rename;
mod retention;
mod risks;
mod topic;

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::Args;
use millrace_client::ClusterClient;
use millrace_client::admin::pages::has_user_records;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::share_support::DEAD_LETTER_TOPIC;
use millrace_model::mqtt_topics::REJECTED;
use millrace_model::{Timestamp, set_of};
use serde_json::json;

use crate::archive::Archive;
use crate::inventory::Inventory;
use crate::manifest::{Loss, Manifest};
use crate::retry::cannot;
use crate::selection::{Pattern, Selection, StateKind, or_skip};
use crate::store::StoreArguments;
use crate::{access, groups, leader, loss, settings};
use rename::Rename;
use risks::Origin;
use topic::Target;

/// The arguments of `millrace restore`.
#[derive(Args, Debug)]
pub struct RestoreArgs {
    #[command(flatten)]
    place: StoreArguments,
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The snapshot to restore [default: the newest, unless an older one has more data]
    #[arg(long, value_name = "NUMBER")]
    snapshot: Option<u32>,
    /// Restore the newest snapshot, even if an older one has more data
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    selection: Selection,
    /// Restore only the committed offsets of groups whose whole id matches; may be repeated
    #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
    group: Vec<Pattern>,
    /// Restore only the committed offsets of groups, for topics that already exist
    #[arg(long, conflicts_with_all = ["skip", "replication_factor", "config"])]
    groups_only: bool,
    /// Restore a topic and its committed offsets under another name; may be repeated
    #[arg(long, value_name = "OLD=NEW", value_parser = Rename::parse)]
    rename: Vec<Rename>,
    /// The replication factor of the restored topics [default: as in the backup]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting for all restored topics, overriding the value in the backup; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    config: Vec<String>,
    /// Restore even if erased keys come back, schema ids mean other schemas here, or a topic loses
    /// the protection of its ACLs
    #[arg(long)]
    force: bool,
    /// Only check that the restore can begin
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
}

/// Runs the command to its end.
///
/// # Errors
/// If the restore is refused or incomplete. Another run continues an incomplete one.
pub fn run(args: &RestoreArgs) -> Result<(), Failure> {
    millrace_command_support::block_on(Box::pin(restore(args)))
}

async fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let archive = &Archive::open(&args.place)?;
    let snapshots = archive.choose(args.snapshot).await?;
    let snapshot = *snapshots.last().expect("there is at least one");
    let mut manifest = archive.manifest(snapshot).await?;
    if args.snapshot.is_none() && !args.accept_loss {
        refuse_poorer(
            args,
            snapshot,
            loss::standing(archive, &snapshots, snapshot, &manifest).await?,
        )?;
    }
    args.rename.iter().for_each(|rename| rename.warn(&manifest));
    groups::complete_queues(&mut manifest);
    let origin = Origin::of(snapshot, &manifest, args);
    narrow(&mut manifest, args)?;
    let cluster = &args.bootstrap.cluster("restore")?;
    // The checks of settings ask one of the brokers that this finds.
    cluster.refresh(Some(&[]), false).await?;
    let mut renames = rename::with_retained_copies(&manifest, &args.rename);
    renames.extend(Box::pin(rejected::rename(args, cluster, archive, &manifest)).await?);
    rename::apply(&mut manifest, &renames)?;
    let began = Timestamp(manifest.began_ms).to_utc();
    args.output
        .line(format!("Snapshot {snapshot} of cluster {}, from {began}.", manifest.cluster_id));
    if !args.groups_only {
        Box::pin(settings::fit_to_cluster(cluster, &mut manifest))
            .await
            .map_err(or_skip("settings"))?;
    }
    if !args.wants(StateKind::Settings) {
        let dropped = Box::pin(settings::drop_configured_groups(cluster, &mut manifest)).await;
        dropped.map_err(or_skip("groups"))?;
    }
    let complete = Box::pin(prepare(args, cluster, archive, &mut manifest)).await?;
    Box::pin(retention::check(cluster, &manifest)).await?;
    let risks = Box::pin(origin.risks(cluster, archive, &manifest, &renames)).await?;
    risks.accept(args.force)?;
    targets(cluster, archive, &manifest).for_each(|target| target.warn());
    if !args.dry_run {
        Box::pin(write(cluster, archive, &manifest)).await.map_err(|why| {
            let advice = format!("run the command again with --snapshot {snapshot} to continue it");
            Failure::new(format!("{why}\nThe restore is incomplete; {advice}."))
        })?;
    }
    manifest.not_saved.iter().for_each(|what| eprintln!("Not in the backup: {what}."));
    let topics = manifest.topics.len();
    let groups = manifest.groups.len();
    let acls = manifest.acls.len();
    let bytes = manifest.bytes();
    let verb = if args.dry_run { "Would restore" } else { "Restored" };
    args.output.print(
        format!("{verb} {topics} topic(s), {groups} group(s), {acls} ACL(s), {bytes} bytes."),
        &json!({
            "snapshot": snapshot, "topics": topics, "groups": groups, "acls": acls, "bytes": bytes,
            "complete_before": complete, "not_saved": manifest.not_saved, "dry_run": args.dry_run,
            "erased_since": risks.erasures,
        }),
    );
    Ok(())
}

impl RestoreArgs {
    fn wants(&self, part: StateKind) -> bool {
        let is_whole_cluster = !self.selection.names_topics() && !self.groups_only;
        self.selection.has(part) && (part == StateKind::Groups || is_whole_cluster)
    }
}

/// Fails if the newest snapshot lacks something that the options ask for and an older one has.
fn refuse_poorer(args: &RestoreArgs, newest: u32, mut losses: Vec<Loss>) -> Result<(), Failure> {
    losses.retain_mut(|loss| {
        loss.topics.retain(|name, _| args.selection.has_topic(name));
        loss.parts.retain(|part| args.wants(*part));
        !loss.is_empty()
    });
    if losses.is_empty() {
        return Ok(());
    }
    let lost = Vec::from_iter(losses.iter().map(ToString::to_string)).join(", and ");
    Err(Failure::new(format!(
        "the newest snapshot, {newest}, lacks {lost}; choose one with --snapshot NUMBER"
    )))
}

/// Changes a manifest to what the options ask for.
fn narrow(manifest: &mut Manifest, args: &RestoreArgs) -> Result<(), Failure> {
    let selection = &args.selection;
    selection.check(&Vec::from_iter(manifest.topics.keys().map(String::as_str)), "the snapshot")?;
    manifest.topics.retain(|name, _| selection.has_topic(name));
    for (name, topic) in &mut manifest.topics {
        settings::drop_retired(name, topic);
        topic.replication_factor = args.replication_factor.unwrap_or(topic.replication_factor);
        for setting in &args.config {
            let malformed = || Failure::new(format!("--config {setting} is not NAME=VALUE"));
            let (name, value) = setting.split_once('=').ok_or_else(malformed)?;
            if topic.inherited.contains_key(name) {
                Arc::make_mut(&mut topic.inherited).remove(name);
            }
            topic.settings.insert(name.to_owned(), value.to_owned());
        }
    }
    if let Some(unused) =
        args.group.iter().find(|pattern| !manifest.groups.keys().any(|id| pattern.matches(id)))
    {
        return Err(Failure::new(format!("--group {unused} matches no group of the snapshot")));
    }
    let is_chosen =
        |id: &str| args.group.is_empty() || args.group.iter().any(|pattern| pattern.matches(id));
    manifest.groups.retain(|id, _| args.wants(StateKind::Groups) && is_chosen(id));
    groups::retain(&mut manifest.groups, &|topic, _| manifest.topics.contains_key(topic));
    if !selection.has(StateKind::Settings) {
        for id in positions::queues_with_dead_letters(manifest) {
            eprintln!(
                "Note: --skip settings leaves out the settings of queue {id}. It drops its dead \
                 letters unless the cluster has its {DEAD_LETTER_TOPIC}."
            );
        }
        manifest.settings.clear();
    } else if !args.wants(StateKind::Settings) {
        settings::keep_those_of_queues(manifest);
    }
    manifest.policies.retain(|_, _| args.wants(StateKind::Policies));
    manifest.quotas.retain(|_| args.wants(StateKind::Quotas));
    manifest.acls.retain(|_| args.wants(StateKind::Acls));
    manifest.not_saved.retain(|_| !selection.names_topics() && !args.groups_only);
    Ok(())
}

fn targets<'a>(
    cluster: &'a ClusterClient,
    archive: &'a Archive,
    manifest: &'a Manifest,
) -> impl Iterator<Item = Target<'a>> {
    let began_ms = manifest.began_ms;
    manifest.topics.iter().map(move |(name, saved)| Target {
        cluster,
        archive,
        name,
        saved,
        began_ms,
    })
}

/// Checks what can be checked without a change, and drops from the manifest what needs no restore.
/// Returns the topics that are complete already.
async fn prepare(
    args: &RestoreArgs,
    cluster: &ClusterClient,
    archive: &Archive,
    manifest: &mut Manifest,
) -> Result<BTreeSet<String>, Failure> {
    let listed = cluster.list_topics().await?.into_iter();
    let listed = listed.filter(|(name, is_internal)| has_user_records(name, *is_internal));
    let existing = set_of(listed.map(|(name, _)| name));
    if args.groups_only {
        positions::fit_to_logs(cluster, manifest, &existing).await?;
        positions::check_queues(cluster, manifest).await?;
        positions::check_groups(cluster, &manifest.groups).await?;
        manifest.topics.clear();
        return Ok(BTreeSet::new());
    }
    leader::check_brokers(cluster).await.map_err(cannot("restore"))?;
    check_files(archive, manifest, args.dry_run).await?;
    let complete = Box::pin(check_cluster(cluster, archive, manifest, &existing)).await?;
    manifest.topics.retain(|name, _| !complete.contains(name));
    positions::check_queues(cluster, manifest).await.map_err(or_skip("groups"))?;
    let lacking = positions::drop_present(cluster, &mut manifest.groups, &complete).await;
    lacking.map_err(or_skip("groups"))?;
    positions::check_groups(cluster, &manifest.groups).await.map_err(or_skip("groups"))?;
    Ok(complete)
}

/// Refuses a damaged file. A real restore checks the content of each file when it reads it.
async fn check_files(
    archive: &Archive,
    manifest: &mut Manifest,
    is_dry_run: bool,
) -> Result<(), Failure> {
    let inventory = Inventory::of(archive).await?;
    let faults = if is_dry_run {
        inventory.examine(archive, manifest, manifest.began_ms).await?
    } else {
        inventory.faults(manifest)
    };
    for (topic, index, saved) in manifest.partitions() {
        if let Some((key, why)) =
            saved.files.iter().find_map(|file| faults.get_key_value(&file.key))
        {
            let why = format!("of {topic}-{index} {why}; use --exclude or --snapshot");
            return Err(archive.fault(key, &why));
        }
    }
    Ok(())
}

/// Checks that the cluster can take the snapshot. Returns the topics that need no restore.
async fn check_cluster(
    cluster: &ClusterClient,
    archive: &Archive,
    manifest: &Manifest,
    existing: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    if !manifest.acls.is_empty() && access::acls(cluster).await?.is_none() {
        return Err(Failure::new(
            "the backup has ACLs, but the cluster has no authorizer; set authorizer.class.name, \
             or use --skip acls",
        ));
    }
    let is_foreign = |name: &&String| *name != REJECTED && !manifest.topics.contains_key(*name);
    if let Some(other) = existing.iter().find(is_foreign)
        && let Some(setting) = settings::differing(cluster, manifest).await?.first()
    {
        return Err(Failure::new(format!(
            "the backup would change the cluster's {setting}, also for the existing topic {other}; \
             use --skip settings, or choose topics with --topic"
        )));
    }
    let (present, absent): (Vec<_>, Vec<_>) =
        targets(cluster, archive, manifest).partition(|target| existing.contains(target.name));
    Box::pin(topic::check_all_absent(cluster, &absent)).await?;
    Box::pin(topic::check_all_existing(cluster, &present)).await
}

async fn write(
    cluster: &ClusterClient,
    archive: &Archive,
    manifest: &Manifest,
) -> Result<(), Failure> {
    settings::restore(cluster, manifest).await.map_err(or_skip("settings"))?;
    let targets = Vec::from_iter(targets(cluster, archive, manifest));
    let ids = Box::pin(topic::create_all(cluster, &targets)).await?;
    let progress = Progress::bytes("restoring", Some(manifest.bytes()));
    Box::pin(topic::fill_all(cluster, &targets, &ids, &progress)).await?;
    drop(progress);
    groups::restore(cluster, &manifest.groups).await.map_err(or_skip("groups"))?;
    Box::pin(topic::release_all(cluster, &targets)).await?;
    crate::policies::restore(cluster, manifest).await.map_err(or_skip("policies"))?;
    access::restore_quotas(cluster, &manifest.quotas).await.map_err(or_skip("quotas"))?;
    access::restore_acls(cluster, &manifest.acls).await.map_err(or_skip("acls"))
}
