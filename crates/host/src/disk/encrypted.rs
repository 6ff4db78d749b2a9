//! A disk over another one that encrypts segments and their key indexes with AES-256-CTR. Callers see
//! the positions and lengths of the plain content. `ENCRYPTION.md` beside this crate has the format.
//!
//! Two different texts under one keystream would reveal each other. So an encrypted file only grows:
//!
//! - A write at position 0 begins the file anew, with a new salt.
//! - A file takes appends only from the process that began it, and only until it is cut. After a crash
//!   nothing shows how far it was written.
//! - A position that is written again, as after a full disk, must get the same bytes.
//!
//! Any other write fails. Plain files stay readable, and take no appends.

mod file;
mod header;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{DirectoryEntry, Disk, DiskDirectory, DiskFile, OpenMode, Space};
use crate::Random;
use crate::keys::{DirectoryKeys, Key};
use file::EncryptedFile;
pub use header::{HEADER_BYTES, UnreadableHeader, is_encrypted};

/// Digits of the offset in the name of a segment's file.
const OFFSET_DIGITS: usize = 20;

/// The files of a segment that show users' keys or values.
const ENCRYPTED_SUFFIXES: [&str; 2] = [".log", ".keyindex"];

/// Content of an encrypted file, as it is on the disk. A copy of it shows no more than the file does.
pub struct Ciphertext {
    /// See [`StoredFile::keystream`].
    pub keystream: u64,
    /// As many bytes as the plain content has.
    pub bytes: Bytes,
}

/// A file as it is on the disk.
pub struct StoredFile {
    /// Reads and writes the bytes unchanged.
    pub file: Arc<dyn DiskFile>,
    /// Names the keystream, which changes whenever the file is begun again or copied. 0 for a plain file.
    pub keystream: u64,
    /// The position at which the content begins.
    pub content_start: u64,
}

/// A disk whose directories have keys.
pub struct EncryptedDisk {
    inner: Arc<dyn Disk>,
    shared: Arc<Shared>,
    /// The keys for paths outside of all directories.
    elsewhere: Option<DirectoryKeys>,
}

/// What all files of a disk use.
struct Shared {
    directories: Vec<DirectoryKeys>,
    random: Random,
    /// Marks the files that this process may append to; never 0.
    stamp: u64,
}

impl Shared {
    /// Any directory's key, since an operator may have moved a partition's folder.
    fn find(&self, number: u64) -> Option<Key> {
        self.directories.iter().find_map(|keys| keys.find(number))
    }
}

/// Whether a file of this name is encrypted in a directory with keys.
pub fn is_encrypted_name(name: &str) -> bool {
    let Some((offset, suffix)) = name.split_at_checked(OFFSET_DIGITS) else { return false };
    offset.bytes().all(|digit| digit.is_ascii_digit())
        && ENCRYPTED_SUFFIXES.iter().any(|known| suffix.starts_with(known))
}

impl EncryptedDisk {
    /// Encrypts the files below these directories.
    pub fn new(inner: Arc<dyn Disk>, directories: Vec<DirectoryKeys>, random: Random) -> Self {
        let stamp = random.u64() | 1;
        let shared = Arc::new(Shared { directories, random, stamp });
        EncryptedDisk { inner, shared, elsewhere: None }
    }

    /// Treats all other paths as those of the last directory, for a command that reads copies of files.
    pub fn for_all_paths(self) -> Self {
        EncryptedDisk { elsewhere: self.shared.directories.last().cloned(), ..self }
    }

    fn keys_of_file(&self, path: &Path) -> Option<DirectoryKeys> {
        let is_wanted = is_encrypted_name(path.file_name()?.to_str()?);
        if is_wanted { self.keys_of(path) } else { None }
    }
}

impl Disk for EncryptedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.inner.open(path, mode)?;
        let Some(keys) = self.keys_of_file(path) else { return Ok(file) };
        Ok(Arc::new(EncryptedFile::new(file, keys, self.shared.clone())))
    }

    fn keys_of(&self, path: &Path) -> Option<DirectoryKeys> {
        let all = self.shared.directories.iter();
        let above = all.filter(|keys| path.starts_with(keys.directory()));
        let nearest = above.max_by_key(|keys| keys.directory().as_os_str().len());
        nearest.or(self.elsewhere.as_ref()).cloned()
    }

    fn all_keys(&self) -> Vec<DirectoryKeys> {
        // The keys for other paths are those of the last directory, so the list has them too.
        self.shared.directories.clone()
    }

    fn stat(&self, path: &Path) -> io::Result<(u64, Option<Duration>)> {
        let (len, modified) = self.inner.stat(path)?;
        if self.keys_of_file(path).is_none() {
            return Ok((len, modified));
        }
        Ok((self.open(path, OpenMode::Read)?.len()?, modified))
    }

    fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn DiskDirectory>> {
        self.inner.open_directory(path)
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        self.inner.create_directories(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.inner.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.inner.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_directory(path)
    }

    fn remove_empty_directory(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_empty_directory(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }

    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        self.inner.real_path(path)
    }

    fn sync_threads(&self) -> usize {
        self.inner.sync_threads()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.inner.lock(path)
    }
}
