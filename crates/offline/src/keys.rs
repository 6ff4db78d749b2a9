//! The keys with which a command reads the files of an encrypted node.

use std::path::PathBuf;
use std::sync::Arc;

use millrace_command_support::failure::Failure;
use millrace_host::disk::RealDisk;
use millrace_host::disk::encrypted::EncryptedDisk;
use millrace_host::encryption::{DirectoryKeys, MasterKeys};
use millrace_host::{Disk, Random};
use millrace_storage::encryption;

/// The keys of a node, if the command was given any.
pub struct NodeKeys {
    /// The master keys, which unseal the objects of tiers.
    pub master: Option<MasterKeys>,
    /// Decrypts the node's files, also copies of them in other places.
    pub disk: Arc<dyn Disk>,
}

impl NodeKeys {
    /// No keys: only plain files can be read.
    pub fn none() -> NodeKeys {
        NodeKeys { master: None, disk: Arc::new(RealDisk) }
    }

    /// Unseals the keys of a node's directories, of which the last one is the metadata directory.
    ///
    /// # Errors
    /// If `master` does not unseal an encrypted directory.
    pub fn read(master: MasterKeys, directories: &[PathBuf]) -> Result<NodeKeys, Failure> {
        let all = read_all(&RealDisk, &master, directories)?.into_iter().flatten();
        let disk = EncryptedDisk::new(Arc::new(RealDisk), all.collect(), Random::from_entropy());
        Ok(NodeKeys { master: Some(master), disk: Arc::new(disk.for_all_paths()) })
    }
}

/// The keys of each directory; `None` for one that is not encrypted.
pub(crate) fn read_all(
    disk: &dyn Disk,
    master: &MasterKeys,
    directories: &[PathBuf],
) -> Result<Vec<Option<DirectoryKeys>>, Failure> {
    let read = |path: &PathBuf| {
        let keys = encryption::read_keys(disk, path, master);
        keys.map_err(|why| Failure::new(encryption::refusal(path, &why)))
    };
    directories.iter().map(read).collect()
}
