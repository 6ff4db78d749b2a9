//! Finds the clusters that `millrace dev` runs for this user.
//!
//! `dev` holds a lock on a file in its data folder, and links that folder into a list in the user's
//! home. The kernel releases the lock however `dev` ends, so a link that is left over does not count.

use std::fs::{self, File, TryLockError};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Once;

use super::DEFAULT_PORT;

/// The file in the data folder that `dev` locks. It holds the first port and the number of brokers.
pub const LOCK_FILE: &str = "dev.lock";

/// How many brokers a cluster may have.
pub const NODES: RangeInclusive<i64> = 1..=9;

/// Where the first broker's port may be, so that all ports which follow from it exist.
pub const FIRST_PORTS: RangeInclusive<i64> = 1024..=40_000;

/// A cluster of `millrace dev`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The data folder, as an absolute path.
    pub directory: PathBuf,
    /// The first broker's port for clients.
    pub port: u16,
    /// How many brokers it has.
    pub nodes: u16,
}

/// The addresses of the cluster of [`choose`], as `HOST:PORT,HOST:PORT`.
pub(crate) fn bootstrap_servers() -> Option<String> {
    choose().as_ref().map(Cluster::bootstrap_servers)
}

/// The cluster for a command that was given no address. Of several clusters it is the oldest, so that
/// starting another one redirects no command. Where the user may mean another cluster, such as one at
/// the default port, a line on standard error names the choice.
pub fn choose() -> Option<Cluster> {
    static NOTICE: Once = Once::new();
    let clusters = all();
    let oldest = clusters.first()?;
    if oldest.port != DEFAULT_PORT || clusters.len() > 1 {
        NOTICE.call_once(|| eprintln!("Using the dev cluster at {}.", oldest.address(1)));
    }
    Some(oldest.clone())
}

/// The clusters that run for this user, the oldest first.
pub fn all() -> Vec<Cluster> {
    let links = list_folder().and_then(|folder| fs::read_dir(folder).ok());
    let links = links.into_iter().flatten().flatten();
    let mut clusters = Vec::from_iter(links.filter_map(|link| Cluster::at(&link.path())));
    clusters.sort_by_cached_key(|cluster| {
        let lock = fs::metadata(cluster.directory.join(LOCK_FILE));
        (lock.and_then(|lock| lock.modified()).ok(), cluster.port)
    });
    clusters.dedup();
    clusters
}

impl Cluster {
    /// The cluster that runs with this data folder.
    pub fn at(directory: &Path) -> Option<Cluster> {
        let directory = directory.canonicalize().ok()?;
        let lock = Some(directory.join(LOCK_FILE)).filter(|lock| is_locked(lock))?;
        let text = fs::read_to_string(lock).ok()?;
        let (port, nodes) = text.strip_suffix('\n')?.split_once(' ')?;
        let number = |word: &str, allowed: RangeInclusive<i64>| {
            word.parse().ok().filter(|number: &u16| allowed.contains(&i64::from(*number)))
        };
        Some(Cluster { directory, port: number(port, FIRST_PORTS)?, nodes: number(nodes, NODES)? })
    }

    /// The ids of the brokers.
    pub fn ids(&self) -> RangeInclusive<u16> {
        1..=self.nodes
    }

    /// The port at which broker `id` serves clients.
    pub fn client_port(&self, id: u16) -> u16 {
        self.port + id - 1
    }

    /// Where broker `id` serves clients, as `HOST:PORT`.
    pub fn address(&self, id: u16) -> String {
        format!("localhost:{}", self.client_port(id))
    }

    /// The addresses of all brokers, with commas between them.
    pub fn bootstrap_servers(&self) -> String {
        Vec::from_iter(self.ids().map(|id| self.address(id))).join(",")
    }
}

/// The folder with a link to the data folder of each cluster.
pub fn list_folder() -> Option<PathBuf> {
    user_folder("XDG_STATE_HOME", ".local/state")
}

/// The folder of `millrace dev` in a base directory of the XDG specification.
pub fn user_folder(variable: &str, in_home: &str) -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let base = set(variable).or_else(|| Some(set("HOME")?.join(in_home)))?;
    Some(base.join("millrace-dev"))
}

/// Whether a process holds the exclusive lock on this file.
pub fn is_locked(path: &Path) -> bool {
    File::open(path)
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}
