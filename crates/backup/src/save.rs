//! `millrace backup`: adds a snapshot to an archive.
//!
//! The positions of groups are read before the ends of the logs. So a restored group may read
//! records again, but skips none. `stages` does the same for positions that lie in topics.

mod journal;
mod partition;
mod stages;
mod topics;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use clap::Args;
use millrace_client::ClusterClient;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::report::{question, read_losses};
use serde_json::json;

use crate::archive::{Archive, run_prefix};
use crate::identity::{Identity, Kinship, Overview};
use crate::inventory::Inventory;
use crate::limits::KEEP_LOST_DAYS;
use crate::manifest::{Loss, Manifest};
use crate::selection::{Selection, StateKind, or_skip};
use crate::store::StoreArguments;
use crate::{access, erasures, groups, inspect, loss, settings};
use journal::{Interrupted, Journal};
use partition::Run;
use stages::Stages;
use topics::Previous;

/// The options that mean nothing when an archive is only read.
const OF_SAVING: [&str; 11] = [
    "topic",
    "exclude",
    "skip",
    "full",
    "keep",
    "keep_lost_days",
    "accept_loss",
    "same_cluster",
    "positions_topic",
    "schemas_topic",
    "transaction_wait_ms",
];

/// The arguments of `millrace backup`.
#[derive(Args, Debug)]
pub struct BackupArgs {
    #[command(flatten)]
    place: StoreArguments,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    selection: Selection,
    /// Save all records again, not only those written since the last snapshot
    #[arg(long)]
    full: bool,
    /// After the backup, keep only this many snapshots, plus this many from before each loss of
    /// data
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// How long to keep the snapshots that were taken before a topic was deleted
    #[arg(long, value_name = "DAYS", default_value_t = KEEP_LOST_DAYS)]
    keep_lost_days: u32,
    /// Confirm that data missing from this snapshot was deleted on purpose, so that older snapshots
    /// are not kept for that data
    #[arg(long)]
    accept_loss: bool,
    /// Confirm that the earlier snapshots are of this cluster, if the command cannot tell
    #[arg(long)]
    same_cluster: bool,
    #[command(flatten)]
    stages: Stages,
    /// How long to wait for transactions that are open when the backup starts
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    transaction_wait_ms: u32,
    /// List the snapshots, or the partitions of one snapshot, instead of taking a backup
    #[arg(long, group = "reads", conflicts_with_all = OF_SAVING)]
    list: bool,
    /// Check every file of all snapshots, or of one snapshot, instead of taking a backup
    #[arg(long, group = "reads", conflicts_with_all = OF_SAVING)]
    verify: bool,
    /// The snapshot to list or verify
    #[arg(long, value_name = "NUMBER", requires = "reads")]
    snapshot: Option<u32>,
    #[command(flatten)]
    output: Output,
}

/// Runs the command to its end.
///
/// # Errors
/// If no snapshot was added, it lacks topics that the user may not describe, the cluster reports lost records,
/// old ones could not be deleted, or a checked file is damaged.
pub fn run(args: &BackupArgs) -> Result<(), Failure> {
    millrace_command_support::block_on(Box::pin(async {
        let archive = Archive::open(&args.place)?;
        match args.snapshot {
            wanted if args.verify => inspect::verify(&archive, wanted, args.output).await,
            Some(snapshot) => inspect::describe(&archive, snapshot, args.output).await,
            None if args.list => inspect::list(&archive, args.output).await,
            None => Box::pin(save(args, &archive)).await,
        }
    }))
}

async fn save(args: &BackupArgs, archive: &Archive) -> Result<(), Failure> {
    let cluster = &args.bootstrap.cluster("backup")?;
    let began_ms = cluster.host().clock.wall().get();
    let Overview { identity, topics: names, hidden_topics } =
        Box::pin(Overview::of(cluster)).await?;
    let _lock = archive.store.lock()?;
    let snapshots = archive.snapshots().await?;
    let (built_on, mut previous) = previous(args, archive, &snapshots, &identity).await?;
    let mut losses = loss::standing(archive, &snapshots, built_on, &previous.manifest).await?;
    args.selection.check(&Vec::from_iter(names.iter().map(String::as_str)), "the cluster")?;
    if !args.full {
        let inventory = Inventory::of(archive).await?;
        previous.faults = Some(inventory.examine(archive, &mut previous.manifest, began_ms).await?);
    }
    let snapshot = snapshots.last().map_or(1, |last| last.saturating_add(1));
    let Identity { cluster_id, lasting_ids, .. } = identity;
    let mut manifest = Manifest { cluster_id, lasting_ids, began_ms, ..Manifest::default() };
    save_parts(cluster, &args.selection, &mut manifest).await?;
    let omission = omission(hidden_topics);
    manifest.not_saved.extend(omission.clone());
    let id = cluster.host().random.u64();
    let run = Run {
        archive,
        snapshot,
        id,
        interrupted: Interrupted::read(archive, snapshot, args.full).await?,
        journal: Journal::new(snapshot, id, began_ms, args.full),
        files: Cell::new(0),
        bytes: Cell::new(0),
        transaction_wait: Duration::from_millis(args.transaction_wait_ms.into()),
        progress: Progress::bytes("saving", None),
        truncated: RefCell::default(),
        rewritten: RefCell::default(),
        erasures: Box::pin(erasures::of_cluster(cluster)).await?,
    };
    let topics = topics::save(cluster, &run, &args.selection, &args.stages, &previous);
    let topics = Box::pin(topics).await;
    if topics.is_err() {
        run.journal.write(archive).await;
    }
    manifest.topics = topics?;
    manifest.other_erasures.clone_from(&run.erasures);
    manifest.other_erasures.retain(|name, _| !manifest.topics.contains_key(name));
    let new_bytes = run.bytes.get();
    let truncated = Box::pin(truncated_topics(cluster, run, &previous.manifest)).await?;
    groups::retain(&mut manifest.groups, &|topic, index| {
        manifest.topics.get(topic).is_some_and(|saved| (index as usize) < saved.partitions.len())
    });
    let mut latest = Loss::between(built_on, &previous.manifest, &manifest, &truncated);
    latest.is_lasting |= latest.is_caused_by(&args.selection);
    losses.push(latest);
    loss::settle(&mut losses, &manifest, &snapshots, args.keep_lost_days);
    if args.accept_loss {
        losses.drain(..).for_each(|loss| eprintln!("Note: the loss of {loss} is accepted."));
    }
    manifest.losses = Some(losses.clone());
    check_files(archive, &mut manifest, &run_prefix(snapshot, id)).await?;
    archive.commit(snapshot, &manifest).await?;
    report(args, snapshot, &manifest, new_bytes, &losses);
    if let Err(why) = journal::clear(archive, snapshot).await {
        eprintln!("Note: {why}.");
    }
    if let Some(omission) = omission.filter(|_| !args.selection.names_topics()) {
        return Err(incomplete(snapshot, &omission));
    }
    Box::pin(check_cluster_losses(cluster, snapshot, &manifest)).await?;
    prune(args, archive, &[snapshots, vec![snapshot]].concat(), &losses).await
}

/// Fails while brokers report losses in the saved or the internal topics. They tell only a user who may describe
/// the cluster.
async fn check_cluster_losses(
    cluster: &ClusterClient,
    snapshot: u32,
    manifest: &Manifest,
) -> Result<(), Failure> {
    let request =
        DescribeClusterRequest { unknown_tagged_fields: question(), ..Default::default() };
    let mut losses = Vec::new();
    for broker in cluster.nodes().iter().map(|node| node.id) {
        match cluster.call_node(broker, &request).await {
            Ok(response) => losses.extend(read_losses(&response.unknown_tagged_fields)),
            Err(error) if error.is_temporary() => {
                eprintln!("Note: cannot ask broker {broker} about lost records: {error}.");
            }
            // Kafka before 2.8 lacks the request.
            Err(_) => {}
        }
    }
    losses.retain(|loss| manifest.topics.contains_key(&loss.topic) || loss.topic.starts_with("__"));
    let Some(first) = losses.first() else { return Ok(()) };
    let more = if losses.len() > 1 { " and others" } else { "" };
    Err(Failure::new(format!(
        "snapshot {snapshot} is saved, but the cluster has lost committed records ({first}{more}), \
         so no old snapshot was deleted. `millrace doctor` lists the losses, and prints the command \
         that acknowledges them"
    )))
}

/// Applies `--keep` to the `snapshots`, of which this run has added the last.
async fn prune(
    args: &BackupArgs,
    archive: &Archive,
    snapshots: &[u32],
    losses: &[Loss],
) -> Result<(), Failure> {
    if let Some((keep, newest)) = args.keep.zip(snapshots.last()) {
        let deleted = archive.prune(*newest, &loss::kept(snapshots, keep.get(), losses)).await?;
        args.output.line(format!("Deleted {deleted} old snapshot(s)."));
    }
    Ok(())
}

/// The topics that a backup cannot see, in words.
fn omission(hidden_topics: Option<u64>) -> Option<String> {
    match hidden_topics {
        Some(0) => None,
        Some(count) => Some(format!("{count} topic(s) that the backup's user may not describe")),
        None => Some(
            "any topics that the backup's user may not describe (counting them needs Describe on \
             the cluster)"
                .to_owned(),
        ),
    }
}

fn incomplete(snapshot: u32, omission: &str) -> Failure {
    Failure::new(format!(
        "snapshot {snapshot} is saved, but lacks {omission}, so no old snapshot was deleted. Give \
         this user Read and DescribeConfigs on all topics, or select topics with --topic; --topic \
         '.*' selects all that the user may describe"
    ))
}

/// The topics with a log that has lost records of the `previous` snapshot. An erasure is no loss, also if it was
/// ordered during the `run`.
async fn truncated_topics(
    cluster: &ClusterClient,
    run: Run<'_>,
    previous: &Manifest,
) -> Result<BTreeSet<String>, Failure> {
    let mut truncated = run.truncated.take();
    let rewritten = run.rewritten.take();
    drop(run);
    if !rewritten.is_empty() {
        let latest = erasures::of_cluster(cluster).await?;
        truncated.extend(rewritten.into_iter().filter(|name| {
            let noted = previous.topics.get(name).and_then(|topic| topic.erasure.as_ref());
            !erasures::is_outdated(noted, latest.get(name))
        }));
    }
    Ok(truncated)
}

/// The newest snapshot that can be read, and its number; 0 if there is none.
async fn previous(
    args: &BackupArgs,
    archive: &Archive,
    snapshots: &[u32],
    identity: &Identity,
) -> Result<(u32, Previous), Failure> {
    for snapshot in snapshots.iter().rev() {
        match archive.manifest_or_damage(*snapshot).await? {
            Ok(manifest) => {
                check_cluster(args, &Identity::of_snapshot(&manifest), identity)?;
                return Ok((*snapshot, Previous { manifest, faults: None }));
            }
            Err(why) if args.full => eprintln!("Note: {why}."),
            Err(why) => return Err(Failure::new(format!("{why}; --full does not need this file"))),
        }
    }
    Ok((0, Previous::default()))
}

/// Refuses to add a snapshot of the `present` cluster to those of another one.
fn check_cluster(args: &BackupArgs, saved: &Identity, present: &Identity) -> Result<(), Failure> {
    let url = &args.place.url;
    let saved_id = &saved.cluster_id;
    let id = &present.cluster_id;
    Err(Failure::new(match saved.kinship(present) {
        Kinship::Same => return Ok(()),
        Kinship::Unknown if args.same_cluster => return Ok(()),
        Kinship::Unknown => format!(
            "{url} may hold backups of another cluster with the id {id}, because this cluster has \
             no topic of the newest snapshot; choose another location, or add --same-cluster once \
             if all those topics were deleted from this cluster"
        ),
        Kinship::Different if saved_id == id => format!(
            "{url} holds backups of another cluster that also has the id {id}, or of this one \
             before it lost all its data; keep them for `millrace restore`, and choose another \
             location"
        ),
        Kinship::Different => format!(
            "{url} holds backups of cluster {saved_id}, not of {id}; choose another location"
        ),
    }))
}

/// Refuses a snapshot whose files are not all listed with their sizes, and stamps those that begin
/// with `own`.
async fn check_files(archive: &Archive, manifest: &mut Manifest, own: &str) -> Result<(), Failure> {
    let inventory = Inventory::of(archive).await?;
    if let Some((key, why)) = inventory.faults(manifest).pop_first() {
        let advice = "check the backup location, and that no other backup is running";
        return Err(archive.fault(&key, &format!("{why} at the end of the backup; {advice}")));
    }
    let now_ms = manifest.began_ms;
    let new = manifest.files_mut().filter(|file| file.key.starts_with(own));
    new.for_each(|file| inventory.note_intact(file, now_ms));
    Ok(())
}

fn report(args: &BackupArgs, snapshot: u32, manifest: &Manifest, new_bytes: u64, losses: &[Loss]) {
    manifest.not_saved.iter().for_each(|what| eprintln!("Not saved: {what}."));
    for loss in losses {
        let until = if loss.is_lasting {
            "until a backup with --accept-loss".to_owned()
        } else {
            format!("for {} day(s) after the loss", args.keep_lost_days)
        };
        eprintln!(
            "WARN: snapshot {snapshot} lacks {loss}; --keep does not delete that older snapshot \
             {until}."
        );
    }
    if !losses.is_empty() && manifest.topics.values().any(|topic| topic.erasure.is_some()) {
        eprintln!(
            "WARN: a snapshot that is kept because of a loss still contains records that were \
             erased later; a backup with --accept-loss allows its deletion."
        );
    }
    let topics = manifest.topics.len();
    let groups = manifest.groups.len();
    let acls = manifest.acls.len();
    let bytes = manifest.bytes();
    args.output.print(
        format!(
            "Saved snapshot {snapshot}: {topics} topic(s), {groups} group(s), {acls} ACL(s), \
             {bytes} bytes, of which {new_bytes} are new."
        ),
        &json!({
            "snapshot": snapshot, "topics": topics, "groups": groups, "acls": acls,
            "bytes": bytes, "new_bytes": new_bytes, "not_saved": manifest.not_saved,
            "lacks": Vec::from_iter(losses.iter().map(Loss::to_string)),
        }),
    );
}

async fn save_parts(
    cluster: &ClusterClient,
    selection: &Selection,
    manifest: &mut Manifest,
) -> Result<(), Failure> {
    manifest.not_saved = access::credentials(cluster).await;
    if selection.has(StateKind::Settings) {
        settings::save(cluster, manifest).await.map_err(or_skip("settings"))?;
    }
    if selection.has(StateKind::Quotas) {
        manifest.quotas = access::quotas(cluster).await.map_err(or_skip("quotas"))?;
    }
    if selection.has(StateKind::Acls) {
        manifest.acls = access::acls(cluster).await.map_err(or_skip("acls"))?.unwrap_or_default();
    }
    if selection.has(StateKind::Policies) {
        crate::policies::save(cluster, manifest).await.map_err(or_skip("policies"))?;
    }
    if selection.has(StateKind::Groups) {
        let saved = groups::save(cluster, &mut manifest.not_saved).await;
        manifest.groups = saved.map_err(or_skip("groups"))?;
    }
    Ok(())
}
