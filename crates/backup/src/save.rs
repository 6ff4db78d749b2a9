//! `millrace backup`: adds a snapshot to an archive.
//!
//! The positions of groups are read before the ends of the logs. So a restored group may read
//! records again, but skips none.

mod partition;
mod topics;

use std::cell::Cell;
use std::num::NonZeroUsize;
use std::time::Duration;

use clap::Args;
use millrace_client::ClusterClient;
use millrace_tools::connect::Bootstrap;
use millrace_tools::failure::Failure;
use millrace_tools::output::Output;
use millrace_tools::progress::Progress;
use serde_json::json;

use crate::archive::Archive;
use crate::manifest::Manifest;
use crate::selection::{Part, Selection, or_skip};
use crate::{access, groups, inspect, settings};
use partition::Run;

/// The options that mean nothing when an archive is only read.
const OF_SAVING: [&str; 6] = ["topic", "exclude", "skip", "full", "keep", "transaction_wait_ms"];

/// The arguments of `millrace backup`.
#[derive(Args, Debug)]
pub struct BackupArgs {
    /// A folder, or `s3://BUCKET/PREFIX`
    place: String,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    selection: Selection,
    /// Save all records anew, not only those since the last snapshot
    #[arg(long)]
    full: bool,
    /// Afterwards delete all but this many snapshots
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// How long to wait for the end of transactions that are open at the start
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    transaction_wait_ms: u32,
    /// Save nothing; list the snapshots, or the partitions of one
    #[arg(long, group = "reads", conflicts_with_all = OF_SAVING)]
    list: bool,
    /// Save nothing; check every file of all snapshots, or of one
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
/// If no snapshot was added, old ones could not be deleted, or a checked file is damaged.
pub fn run(args: &BackupArgs) -> Result<(), Failure> {
    millrace_tools::block_on(Box::pin(async {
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
    let began_ms = cluster.machine().clock.wall().get();
    let cluster_id = cluster.refresh(Some(&[]), false).await?.cluster_id.unwrap_or_default();
    let _lock = archive.store.lock()?;
    let snapshots = archive.snapshots().await?;
    let previous = previous(args, archive, &snapshots, &cluster_id).await?;
    let snapshot = snapshots.last().map_or(1, |last| last.saturating_add(1));
    let mut manifest = Manifest { cluster_id, began_ms, ..Manifest::default() };
    let chosen = topics::choose(cluster, &args.selection).await?;
    save_parts(cluster, &args.selection, &mut manifest).await?;
    let run = Run {
        archive,
        snapshot,
        id: cluster.machine().random.u64(),
        files: Cell::new(0),
        bytes: Cell::new(0),
        transaction_wait: Duration::from_millis(args.transaction_wait_ms.into()),
        progress: Progress::bytes("saving", None),
    };
    manifest.topics = topics::save(cluster, &run, &chosen, &previous).await?;
    let new_bytes = run.bytes.get();
    drop(run);
    groups::retain(&mut manifest.groups, &|topic, index| {
        manifest.topics.get(topic).is_some_and(|it| (index as usize) < it.partitions.len())
    });
    archive.commit(snapshot, &manifest).await?;
    manifest.not_saved.iter().for_each(|what| eprintln!("Not saved: {what}."));
    let (topics, groups) = (manifest.topics.len(), manifest.groups.len());
    let (acls, bytes) = (manifest.acls.len(), manifest.bytes());
    args.output.print(
        format!(
            "Saved snapshot {snapshot}: {topics} topic(s), {groups} group(s), {acls} ACL(s), \
             {bytes} bytes, of which {new_bytes} are new."
        ),
        &json!({
            "snapshot": snapshot, "topics": topics, "groups": groups, "acls": acls,
            "bytes": bytes, "new_bytes": new_bytes, "not_saved": manifest.not_saved,
        }),
    );
    if let Some(keep) = args.keep {
        let deleted = archive.prune(keep.get()).await?;
        args.output.line(format!("Deleted {deleted} old snapshot(s)."));
    }
    Ok(())
}

/// The snapshot to build on; an empty one if all is saved anew.
async fn previous(
    args: &BackupArgs,
    archive: &Archive,
    snapshots: &[u32],
    cluster_id: &str,
) -> Result<Manifest, Failure> {
    for snapshot in snapshots.iter().rev() {
        match archive.manifest(*snapshot).await {
            Ok(other) if other.cluster_id != cluster_id => {
                return Err(Failure::new(format!(
                    "{} holds backups of cluster {}, not of {cluster_id}; choose another place",
                    args.place, other.cluster_id
                )));
            }
            Ok(_) if args.full => break,
            Ok(manifest) => return Ok(manifest),
            Err(why) if args.full => eprintln!("Note: {why}."),
            Err(why) => return Err(Failure::new(format!("{why}; --full does not need this file"))),
        }
    }
    Ok(Manifest::default())
}

async fn save_parts(
    cluster: &ClusterClient,
    selection: &Selection,
    manifest: &mut Manifest,
) -> Result<(), Failure> {
    manifest.not_saved = access::credentials(cluster).await;
    if selection.has(Part::Settings) {
        settings::save(cluster, manifest).await.map_err(or_skip("settings"))?;
    }
    if selection.has(Part::Quotas) {
        manifest.quotas = access::quotas(cluster).await.map_err(or_skip("quotas"))?;
    }
    if selection.has(Part::Acls) {
        manifest.acls = access::acls(cluster).await.map_err(or_skip("acls"))?.unwrap_or_default();
    }
    if selection.has(Part::Groups) {
        manifest.groups = groups::save(cluster).await.map_err(or_skip("groups"))?;
    }
    Ok(())
}
