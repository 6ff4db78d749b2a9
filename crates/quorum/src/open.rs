//! Opens this node's metadata at a start. Damaged files are set aside if other voters have the metadata.

use std::io;
use std::path::Path;

use millrace_host::Disk;

use crate::log::{LogStore, Owner};
use crate::options::{METADATA_FOLDER, ONLY_VOTER_FILE, QuorumOptions};
use crate::repair::{self, Repair};
use crate::state_machine::{Machine, Published};
use crate::types::{RaftId, StoredMembership};
use crate::wire::invalid_data;

/// The metadata on disk.
pub(crate) struct Opened {
    pub(crate) log: LogStore,
    pub(crate) machine: Machine,
    pub(crate) published: Published,
    /// The repair that this start begins or continues.
    pub(crate) repair: Option<Repair>,
}

/// Only errors of the kind `InvalidData` are damage. The metadata of another node or of a newer release is
/// never set aside.
pub(crate) async fn open(options: &QuorumOptions, me: RaftId) -> io::Result<Opened> {
    let folder = options.metadata_dir.join(METADATA_FOLDER);
    let damage = match open_files(options, me, &folder).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => error,
        opened => return opened,
    };
    let host = &options.host;
    let disk = host.disk.clone();
    let path = folder.clone();
    let salvaging = host.control.blocking(move || repair::salvage_membership(&*disk, &path));
    let membership = salvaging.await?;
    if !has_other_voters(options, me, &membership) {
        return Err(invalid_data(format!(
            "{damage}; this node is the only voter, so no other node can repair its metadata: \
             restore {} from a backup if you have one, and run `millrace quorum recover`",
            folder.display()
        )));
    }
    tracing::error!("the metadata of this node is damaged; check the disk: {damage}");
    let repair = Repair::setting_aside(membership, host.clock.wall());
    let disk = host.disk.clone();
    let path = folder.clone();
    host.control.blocking(move || repair.save(&*disk, &path)).await?;
    open_files(options, me, &folder).await
}

/// The configuration decides only where no membership can be read, since the voters may have changed.
fn has_other_voters(options: &QuorumOptions, me: RaftId, membership: &StoredMembership) -> bool {
    if membership.log_id().is_some() {
        return membership.voter_ids().any(|voter| voter.node != me.node);
    }
    options.voters.is_empty() || options.voters.iter().any(|voter| voter.id != me.node)
}

fn remove_only_voter_file(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
    let path = folder.join(ONLY_VOTER_FILE);
    if !disk.exists(&path) {
        return Ok(());
    }
    disk.remove_file(&path)?;
    disk.open_directory(folder)?.sync()
}

async fn open_files(options: &QuorumOptions, me: RaftId, folder: &Path) -> io::Result<Opened> {
    let host = &options.host;
    let disk = host.disk.clone();
    let path = folder.to_owned();
    let resuming = host.control.blocking(move || {
        Repair::load(&*disk, &path)?.map(|repair| repair.move_files(&*disk, &path)).transpose()
    });
    let repair = resuming.await?;
    let owner = Owner { cluster_id: options.channels.identity().cluster_id.to_string(), id: me };
    let mut log = LogStore::open(host, folder, owner).await?;
    let published = Published::new();
    let machine = Machine::open(host, folder.to_owned(), log.purged(), published.clone()).await?;
    let checkpoint_end = published.applied.borrow().last;
    // A vote is saved before the entries of its term.
    let written_in = log.last().max(checkpoint_end).map_or(0, |last| last.leader_id.term);
    if log.vote().map_or(0, |vote| vote.leader_id().term) < written_in {
        let what = format!("quorum-state in {} is missing or older than the log", folder.display());
        return Err(invalid_data(what));
    }
    if log.last().max(checkpoint_end).is_none() {
        let disk = host.disk.clone();
        let path = folder.to_owned();
        host.control.blocking(move || remove_only_voter_file(&*disk, &path)).await?;
    }
    log.skip_to_checkpoint(checkpoint_end).await?;
    machine.keep_spare(log.purged()).await;
    Ok(Opened { log, machine, published, repair })
}
