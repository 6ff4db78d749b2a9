//! The hold that one `millrace dev` has on its data folder, and its entry in the user's list.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use millrace_command_support::failure::Failure;

use super::folder::{self, BrokerFolder, at};
use super::running::{self, Cluster, LOCK_FILE};

/// The file in the data folder with the cluster's id and the number of its brokers.
pub const CLUSTER_ID_FILE: &str = "cluster-id";

/// A data folder that is this process's own until the value is dropped.
pub struct Claim {
    /// The data folder, as an absolute path.
    pub directory: PathBuf,
    lock: File,
    link: Option<PathBuf>,
}

impl Claim {
    /// Creates the folder if it is missing, and locks it. Refuses a folder in which `dev` would
    /// replace the user's own files.
    pub fn take(directory: &Path) -> Result<Claim, Failure> {
        let created = fs::create_dir_all(directory).and_then(|()| directory.canonicalize());
        let directory = created.map_err(|error| at(directory, &error))?;
        check_name(&directory)?;
        if let Some(path) = foreign_path(&directory) {
            return Err(Failure::new(format!(
                "{} was not created by millrace dev, which would replace it; name another folder \
                 with --data",
                path.display()
            )));
        }
        let lock = folder::lock(&directory.join(LOCK_FILE))?.ok_or_else(|| {
            Failure::new(format!(
                "millrace dev runs already with the data in {}; stop it with `millrace dev stop`, \
                 or start a second cluster with another --data and --port",
                directory.display()
            ))
        })?;
        lock.set_len(0)?;
        Ok(Claim { directory, lock, link: None })
    }

    /// Removes the cluster that the folder holds, and no other file.
    pub fn remove_data(&self) -> Result<(), Failure> {
        let Some((_, nodes)) = stored_cluster(&self.directory) else { return Ok(()) };
        let id_file = self.directory.join(CLUSTER_ID_FILE);
        let brokers = (1..=nodes).map(|id| BrokerFolder::new(&self.directory, id));
        for broker in brokers.filter(|broker| broker.path.exists()) {
            fs::remove_dir_all(&broker.path).map_err(|error| at(&broker.path, &error))?;
        }
        fs::remove_file(&id_file).map_err(|error| at(&id_file, &error))
    }

    /// Lets other commands find the cluster. Without a home directory they need its address.
    pub fn publish(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let written = writeln!(self.lock, "{} {}", cluster.port, cluster.nodes);
        written.map_err(|error| at(&self.directory.join(LOCK_FILE), &error))?;
        let Some(list) = running::list_folder() else { return Ok(()) };
        match self.link_into(&list, cluster.port) {
            Ok(link) => self.link = Some(link),
            Err(error) => eprintln!(
                "WARN: {}; other commands will not find this cluster by themselves",
                at(&list, &error)
            ),
        }
        Ok(())
    }

    fn link_into(&self, list: &Path, port: u16) -> io::Result<PathBuf> {
        let link = list.join(port.to_string());
        fs::create_dir_all(list)?;
        // The port is free, so a link of this name is left from a process that was killed.
        let _ = fs::remove_file(&link);
        std::os::unix::fs::symlink(&self.directory, &link)?;
        Ok(link)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            // A link that stays does not count without the lock.
            let _ = fs::remove_file(link);
        }
    }
}

/// The id and the number of brokers of the cluster that `dev` has made in this folder.
pub fn stored_cluster(directory: &Path) -> Option<(String, u16)> {
    let text = fs::read_to_string(directory.join(CLUSTER_ID_FILE)).ok()?;
    let (id, nodes) = text.trim().split_once(' ')?;
    Some((id.to_owned(), nodes.parse().ok()?))
}

/// A file or folder that has one of the names that `dev` uses, and belongs to no cluster of `dev`.
fn foreign_path(directory: &Path) -> Option<PathBuf> {
    if stored_cluster(directory).is_some() {
        return None;
    }
    let brokers = BrokerFolder::all_possible(directory).map(|broker| broker.path);
    brokers.chain([directory.join(CLUSTER_ID_FILE)]).find(|path| path.exists())
}

/// In `log.dirs` a comma begins another directory, and a backslash begins an escape.
fn check_name(directory: &Path) -> Result<(), Failure> {
    if directory.to_string_lossy().contains([',', '\\']) {
        return Err(Failure::new(format!(
            "{} has a comma or a backslash, so it cannot be in log.dirs; name another folder with \
             --data",
            directory.display()
        )));
    }
    Ok(())
}
