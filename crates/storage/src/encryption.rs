//! Switches the encryption of a directory on and off. The disk of `host` encrypts the segments.
//!
//! The files `keys` exist before `meta.properties` gets version 2, and that version before anything is
//! encrypted. Switching off goes the other way. So a release without encryption, which refuses version 2,
//! never cuts an encrypted log as damaged. All functions wait for the disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::Disk;
use millrace_host::encryption::{DirectoryKeys, KEYS_FILES, KeysFileError, MasterKeys};

use crate::error::{IoContext, StorageError};
use crate::journal::replay_journal;
use crate::meta::MetaProperties;
use crate::names::{LOCK, META_PROPERTIES};

/// Locks a directory as an open store does, until the guard is dropped.
///
/// # Errors
/// [`StorageError::Locked`] if another process has it.
pub fn lock(disk: &dyn Disk, directory: &Path) -> Result<Box<dyn Send + Sync>, StorageError> {
    let path = directory.join(LOCK);
    disk.lock(&path).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => StorageError::Locked(directory.to_owned()),
        _ => StorageError::io("locking", &path, error),
    })
}

/// Whether a directory has keys. An operator's own file of the name `keys` does not count.
pub fn has_keys(disk: &dyn Disk, directory: &Path) -> bool {
    let [first, copy] = KEYS_FILES.map(|name| disk.exists(&directory.join(name)));
    copy || (first && DirectoryKeys::master_id_in(disk, directory).is_some())
}

/// The keys of a directory; `None` if it is not encrypted. Changes nothing.
///
/// # Errors
/// If the directory is encrypted, and its keys cannot be unsealed.
pub fn read_keys(
    disk: &dyn Disk,
    directory: &Path,
    master: &MasterKeys,
) -> Result<Option<DirectoryKeys>, KeysFileError> {
    // The start reports an unreadable identity by itself.
    let is_marked = || identity(disk, directory).is_ok_and(|identity| identity.is_encrypted);
    match DirectoryKeys::read(disk, directory, master) {
        Err(KeysFileError::Missing) if !is_marked() => Ok(None),
        Err(KeysFileError::Damaged) if !is_marked() && !has_keys(disk, directory) => {
            Err(KeysFileError::Foreign)
        }
        keys => keys.map(Some),
    }
}

/// The sentence for a directory whose keys cannot be unsealed.
pub fn refusal(directory: &Path, why: &KeysFileError) -> String {
    let path = directory.display();
    match why {
        KeysFileError::Foreign => format!("The directory {path} cannot be encrypted, since {why}."),
        _ => format!("The directory {path} is encrypted, and {why}."),
    }
}

/// The sentence for an encrypted directory of a node without master keys.
pub fn refusal_without_keys(directory: &Path) -> String {
    format!(
        "The directory {} is encrypted; set millrace.encryption.key.file or \
         millrace.encryption.key.command.",
        directory.display()
    )
}

/// Makes a formatted directory an encrypted one, unless it is. `found` is from [`read_keys`]. The caller has the
/// directory's lock. `others` are the node's directories, as for [`replay_journal`].
pub fn switch_on(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    others: &[PathBuf],
    master: &MasterKeys,
    found: Option<DirectoryKeys>,
) -> Result<DirectoryKeys, StorageError> {
    if found.is_none() {
        // The journal has plain records, which must be gone before the directory has keys.
        replay_journal(disk, directory, others)?;
    }
    let disk = &**disk;
    let identity = identity(disk, directory)?;
    let keys = match found {
        Some(keys) if identity.is_encrypted => return Ok(keys),
        // A crash may have left only one of the files.
        Some(keys) => keys.follow(disk, master).map(|()| keys),
        None => DirectoryKeys::create(disk, directory, master),
    };
    let keys = keys.doing("writing the keys of", directory)?;
    MetaProperties { is_encrypted: true, ..identity }.write(disk, directory)?;
    Ok(keys)
}

/// Makes a directory a plain one. None of its files may be encrypted any more.
pub fn switch_off(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    MetaProperties { is_encrypted: false, ..identity(disk, directory)? }.write(disk, directory)?;
    DirectoryKeys::remove(disk, directory).doing("removing the keys of", directory)
}

fn identity(disk: &dyn Disk, directory: &Path) -> Result<MetaProperties, StorageError> {
    let path = directory.join(META_PROPERTIES);
    let missing = || StorageError::io("reading", &path, io::ErrorKind::NotFound.into());
    MetaProperties::read(disk, directory)?.ok_or_else(missing)
}
