//! `millrace storage encrypt` and `decrypt`: rewrite the files of a stopped node.
//!
//! Each file is copied beside itself, synced and renamed. The directories have their keys from before
//! the first encrypted file until after the last one. So after a crash at any step the node starts with
//! its master keys, and the command goes on where it stopped.

#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_command_support::failure::Failure;
use millrace_host::disk::OpenMode;
use millrace_host::disk::encrypted::{EncryptedDisk, is_encrypted_name};
use millrace_host::encryption::{DirectoryKeys, MasterKeys};
use millrace_host::{Disk, Random};
use millrace_quorum::METADATA_FOLDER;
use millrace_storage::{MetaProperties, StorageError, encryption, inspect, replay_journal};

use crate::keys;

/// Bytes that are copied at a time.
const PIECE_BYTES: usize = 1 << 20;

/// The suffix of a file while it is written. A start removes such files.
const UNFINISHED: &str = ".tmp";

/// The form that the files get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Encrypted with the keys of their directory.
    Encrypted,
    /// Plain, as Kafka's.
    Plain,
}

/// The directories of a stopped node, and its keys.
pub struct StoppedNode {
    /// The disk as it is, without decryption.
    pub disk: Arc<dyn Disk>,
    /// The source of keys and salts.
    pub random: Random,
    /// The master keys.
    pub master: MasterKeys,
    /// The log directories and the metadata directory.
    pub directories: Vec<PathBuf>,
}

impl StoppedNode {
    /// Gives all files this form. Calls `report` with the number of files that are rewritten so far,
    /// and returns the last number.
    ///
    /// # Errors
    /// Before any change: if a directory is in use or not formatted, or a key is wrong. Later: if the
    /// disk fails, or a file is too damaged to be read.
    pub fn convert(&self, form: Form, report: &dyn Fn(u64)) -> Result<u64, Failure> {
        let disk = &*self.disk;
        let _locks: Vec<_> =
            self.directories.iter().map(|path| self.lock(path)).collect::<Result<_, _>>()?;
        let found = keys::read_all(disk, &self.master, &self.directories)?;
        let mut all = Vec::new();
        for (path, found) in self.directories.iter().zip(found) {
            all.extend(match form {
                Form::Encrypted => Some(self.switch_on(path, found)?),
                Form::Plain => found,
            });
        }
        let encrypted = EncryptedDisk::new(self.disk.clone(), all.clone(), self.random.clone());
        // An operator may have moved an encrypted folder into a directory that has no keys yet.
        let encrypted: Arc<dyn Disk> = Arc::new(encrypted.for_all_paths());
        for path in &self.directories {
            let replayed = replay_journal(&encrypted, path, &self.directories);
            replayed.map_err(|error| failed(path, error))?;
        }
        let mut rewriter = Rewriter { plain: disk, encrypted: &encrypted, form, count: 0, report };
        self.directories.iter().try_for_each(|path| rewriter.directory(path))?;
        if form == Form::Plain {
            for path in all.iter().map(DirectoryKeys::directory) {
                encryption::switch_off(disk, path).map_err(|error| failed(path, error))?;
            }
        }
        Ok(rewriter.count)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn Send + Sync>, Failure> {
        if MetaProperties::read(&*self.disk, path).map_err(|error| failed(path, error))?.is_none() {
            return Err(Failure::new(format!(
                "The directory {} is not formatted.",
                path.display()
            )));
        }
        encryption::lock(&*self.disk, path).map_err(|error| match error {
            StorageError::Locked(_) => in_use(path),
            error => failed(path, error),
        })
    }

    fn switch_on(
        &self,
        path: &Path,
        found: Option<DirectoryKeys>,
    ) -> Result<DirectoryKeys, Failure> {
        let keys = encryption::switch_on(&self.disk, path, &self.directories, &self.master, found);
        let keys = keys.map_err(|error| failed(path, error))?;
        keys.follow(&*self.disk, &self.master).map_err(|error| failed(path, error))?;
        Ok(keys)
    }
}

/// The refusal of a directory whose node runs.
pub fn in_use(path: &Path) -> Failure {
    let path = path.display();
    Failure::new(format!("The directory {path} is used by another process; stop the node first."))
}

fn failed(path: &Path, why: impl Display) -> Failure {
    Failure::new(format!(
        "Cannot rewrite {}: {why}; correct that and run the command again, or start the node with \
         its keys.",
        path.display()
    ))
}

struct Rewriter<'a> {
    plain: &'a dyn Disk,
    /// Reads files of both forms.
    encrypted: &'a Arc<dyn Disk>,
    form: Form,
    count: u64,
    report: &'a dyn Fn(u64),
}

impl Rewriter<'_> {
    fn directory(&mut self, directory: &Path) -> Result<(), Failure> {
        let entries = self.plain.list(directory).map_err(|error| failed(directory, error))?;
        // The folder `lost+found` of a file system may be closed to the node's user.
        for entry in entries.iter().filter(|entry| entry.is_directory && entry.name != "lost+found")
        {
            let folder = directory.join(&entry.name);
            if entry.name == METADATA_FOLDER {
                let sealed = self.form == Form::Encrypted;
                let count = millrace_quorum::convert(&**self.encrypted, &folder, sealed);
                self.count += count.map_err(|error| failed(&folder, error))?;
            } else {
                self.partition(&folder)?;
            }
        }
        Ok(())
    }

    fn partition(&mut self, folder: &Path) -> Result<(), Failure> {
        let entries = self.plain.list(folder).map_err(|error| failed(folder, error))?;
        let names = entries.iter().map(|entry| entry.name.as_str());
        let (unfinished, whole): (Vec<_>, Vec<_>) = names
            .filter(|name| is_encrypted_name(name))
            .partition(|name| name.ends_with(UNFINISHED));
        for path in unfinished.iter().map(|name| folder.join(name)) {
            self.plain.remove_file(&path).map_err(|error| failed(&path, error))?;
        }
        for path in whole.iter().map(|name| folder.join(name)) {
            self.file(&path).map_err(|error| failed(&path, error))?;
        }
        let sealed = self.form == Form::Encrypted;
        let is_rewritten = inspect::reseal_manifest(self.encrypted.clone(), folder, sealed);
        self.count += u64::from(is_rewritten.map_err(|error| failed(folder, error))?);
        // Also without a change: a command that was killed may have left names that are not synced.
        let synced = self.plain.open_directory(folder).and_then(|opened| opened.sync());
        synced.map_err(|error| failed(folder, error))
    }

    fn file(&mut self, path: &Path) -> io::Result<()> {
        let stored = self.plain.stat(path)?.0;
        // Only a disk with keys knows every header that is half damaged.
        let is_encrypted = self.encrypted.stat(path)?.0 != stored;
        if stored == 0 || is_encrypted == (self.form == Form::Encrypted) {
            return Ok(());
        }
        let new = PathBuf::from(format!("{}{UNFINISHED}", path.display()));
        if let Err(error) = self.copy(path, &new) {
            // A full disk gets its space back. The next run removes what remains.
            let _ = self.plain.remove_file(&new);
            return Err(error);
        }
        self.plain.rename(&new, path)?;
        self.count += 1;
        (self.report)(self.count);
        Ok(())
    }

    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        let source = self.encrypted.open(from, OpenMode::Read)?;
        let disk = if self.form == Form::Encrypted { &**self.encrypted } else { self.plain };
        let target = disk.open(to, OpenMode::CreateNew)?;
        let length = source.len()?;
        for position in (0..length).step_by(PIECE_BYTES) {
            let mut piece = vec![0; (length - position).min(PIECE_BYTES as u64) as usize];
            if source.read_at(&mut piece, position)? < piece.len() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            target.write_at(&[piece.into()], position)?;
        }
        target.sync_data()
    }
}
