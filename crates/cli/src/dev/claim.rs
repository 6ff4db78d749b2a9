//! The hold that one `millrace dev` has on its data folder, and its entry in the user's list.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use millrace_tools::failure::Failure;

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
    /// Creates the folder if it is missing, and locks it.
    pub fn take(directory: &Path) -> Result<Claim, Failure> {
        let created = fs::create_dir_all(directory).and_then(|()| directory.canonicalize());
        let directory = created.map_err(|error| at(directory, &error))?;
        let lock = folder::lock(&directory.join(LOCK_FILE))?.ok_or_else(|| {
            Failure::new(format!(
                "millrace dev runs already with the data in {}; end it with Ctrl-C, or start a \
                 second cluster with another --data and --port",
                directory.display()
            ))
        })?;
        lock.set_len(0)?;
        Ok(Claim { directory, lock, link: None })
    }

    /// Removes the cluster that the folder holds, and no other file.
    pub fn remove_data(&self) -> Result<(), Failure> {
        let id_file = self.directory.join(CLUSTER_ID_FILE);
        if !id_file.exists() {
            return Ok(());
        }
        let brokers = BrokerFolder::all_possible(&self.directory);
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
