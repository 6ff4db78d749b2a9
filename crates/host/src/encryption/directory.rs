//! The keys of one directory, sealed under a master key in the files `keys` and `keys.copy`.
//!
//! Keys are only added. A key is used only when both files have it, so either file is enough.

use std::io;
use std::path::Path;
use std::sync::Arc;

use millrace_model::limits::MAX_DIRECTORY_KEYS;
use zeroize::Zeroizing;

use super::MasterKeys;
use crate::keys::{
    DirectoryKeys, KEY_BYTES, Key, NumberedKey, Ring, SEAL_OVERHEAD, UnsealError, checksum,
    without_checksum,
};
use crate::{Disk, disk};

/// The names of the two files, which have the same content.
pub const KEYS_FILES: [&str; 2] = ["keys", "keys.copy"];

/// The first bytes of the files, and the associated data of their content.
const MARK: &[u8] = b"Millrace-keys-1\n";

/// Bytes of a key's number.
const NUMBER_BYTES: usize = 8;

/// Bytes of a key with its number.
const ENTRY_BYTES: usize = NUMBER_BYTES + KEY_BYTES;

/// Largest file that is read.
const MAX_FILE_BYTES: u64 = (MAX_DIRECTORY_KEYS * ENTRY_BYTES + 1024) as u64;

/// Why the keys of a directory cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum KeysFileError {
    /// Neither file exists.
    #[error(
        "its files keys and keys.copy are missing; put one of them back, or replace the directory with an empty one"
    )]
    Missing,
    /// Neither file is intact.
    #[error(
        "its files keys and keys.copy are damaged; put an intact one back, or replace the directory with an empty one"
    )]
    Damaged,
    /// The directory is plain, and another program's file has the name `keys`.
    #[error("it has a file keys that Millrace has not written; move that file elsewhere")]
    Foreign,
    /// The master key with this id is not given.
    #[error(
        "it needs the master key '{0}'; add that key, or if the key is permanently lost, replace \
         the directory with an empty one"
    )]
    UnknownKey(String),
    /// The master key with this id is another one than the one that sealed the files.
    #[error("the master key '{0}' is not the one that it was encrypted with; give the right key")]
    WrongKey(String),
    /// The disk failed.
    #[error("its file keys cannot be read: {0}")]
    Disk(io::Error),
}

impl DirectoryKeys {
    /// Whether a directory has one of the files.
    pub fn exist(disk: &dyn Disk, directory: &Path) -> bool {
        KEYS_FILES.iter().any(|name| disk.exists(&directory.join(name)))
    }

    /// Reads the keys of a directory from its files, and changes nothing.
    ///
    /// # Errors
    /// If neither file can be unsealed, or only the one with fewer keys.
    pub fn read(
        disk: &dyn Disk,
        directory: &Path,
        master: &MasterKeys,
    ) -> Result<DirectoryKeys, KeysFileError> {
        let ring = match KEYS_FILES.map(|name| Ring::read(disk, &directory.join(name), master)) {
            [Ok(first), Ok(copy)] => Ring::united(first, copy, master),
            // The older file would replace the newer one, and the keys that only that one has.
            [Ok(ring), Err(error)] | [Err(error), Ok(ring)]
                if matches!(error, KeysFileError::UnknownKey(_) | KeysFileError::WrongKey(_))
                    && most_keys(disk, directory) > ring.keys.len() =>
            {
                return Err(error);
            }
            [Ok(ring), _] | [_, Ok(ring)] => ring,
            [Err(KeysFileError::Missing), Err(error)] => return Err(error),
            [Err(KeysFileError::Damaged), Err(KeysFileError::Missing)] => {
                return Err(KeysFileError::Damaged);
            }
            [Err(KeysFileError::Damaged), Err(error)] | [Err(error), _] => return Err(error),
        };
        Ok(DirectoryKeys::new(directory, master.random.clone(), ring))
    }

    /// Gives a directory without keys its first one, durably.
    pub fn create(disk: &dyn Disk, directory: &Path, master: &MasterKeys) -> io::Result<Self> {
        let ring = Ring::extended(Vec::new(), master);
        ring.save(disk, directory)?;
        Ok(DirectoryKeys::new(directory, master.random.clone(), ring))
    }

    /// Removes the files of a directory in which nothing is encrypted any more, durably.
    pub fn remove(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        for name in KEYS_FILES {
            for path in [directory.join(format!("{name}.tmp")), directory.join(name)] {
                if disk.exists(&path) {
                    disk.remove_file(&path)?;
                }
            }
        }
        disk.open_directory(directory)?.sync()
    }

    /// The id of the master key that a directory needs, from the first intact file.
    pub fn master_id_in(disk: &dyn Disk, directory: &Path) -> Option<String> {
        KEYS_FILES.iter().find_map(|name| {
            let content = disk::read_file(disk, &directory.join(name), MAX_FILE_BYTES).ok()?;
            MasterKeys::id_of(sealed_part(&content)?).map(str::to_owned)
        })
    }

    /// If another master key has become the current one, adds a key and seals all under that master
    /// key. Also replaces a file that is damaged, missing or old. One caller at a time; it waits for
    /// the disk.
    ///
    /// # Errors
    /// If the disk fails. The keys in use stay as they were.
    pub fn follow(&self, disk: &dyn Disk, master: &MasterKeys) -> io::Result<()> {
        let mut ring = self.ring();
        if ring.master_id != master.current_id() {
            ring = Arc::new(Ring::extended(ring.keys.clone(), master));
        }
        ring.save(disk, self.directory())?;
        self.set_ring(ring);
        Ok(())
    }
}

impl NumberedKey {
    fn decode(entry: &[u8]) -> Option<NumberedKey> {
        let (number, key) = entry.split_first_chunk::<NUMBER_BYTES>()?;
        Some(NumberedKey::new(u64::from_be_bytes(*number), Key::from_bytes(key)?))
    }
}

impl Ring {
    /// These keys and, below the limit, a new one, sealed under the current master key.
    fn extended(mut keys: Vec<NumberedKey>, master: &MasterKeys) -> Ring {
        if keys.len() < MAX_DIRECTORY_KEYS {
            keys.push(NumberedKey::new(master.random.u64(), Key::random(&master.random)));
        }
        Ring::sealed(keys, master)
    }

    /// The keys of both files. One may be that of another directory, and must not replace the other.
    fn united(first: Ring, copy: Ring, master: &MasterKeys) -> Ring {
        let (larger, smaller) =
            if copy.keys.len() > first.keys.len() { (copy, first) } else { (first, copy) };
        let is_lacking = |key: &NumberedKey| larger.keys.iter().all(|own| own.number != key.number);
        let mut keys = Vec::from_iter(smaller.keys.into_iter().filter(is_lacking));
        if keys.is_empty() || keys.len() + larger.keys.len() > MAX_DIRECTORY_KEYS {
            return larger;
        }
        keys.extend(larger.keys);
        // A rotation that is due still adds its key.
        Ring { master_id: larger.master_id, ..Ring::sealed(keys, master) }
    }

    /// These keys, sealed under the current master key.
    fn sealed(keys: Vec<NumberedKey>, master: &MasterKeys) -> Ring {
        let mut plain = Zeroizing::new(Vec::with_capacity(keys.len() * ENTRY_BYTES));
        for NumberedKey { number, key, .. } in &keys {
            plain.extend_from_slice(&number.to_be_bytes());
            plain.extend_from_slice(key.bytes());
        }
        let sealed = master.seal(MARK, &plain);
        let master_id = MasterKeys::id_of(&sealed).expect("sealed bytes name their key").to_owned();
        let mut content = [MARK, &sealed[..]].concat();
        content.extend_from_slice(&checksum(&content));
        Ring { keys, master_id, content: content.into() }
    }

    fn read(disk: &dyn Disk, path: &Path, master: &MasterKeys) -> Result<Ring, KeysFileError> {
        let content = disk::read_file(disk, path, MAX_FILE_BYTES);
        let content = content.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => KeysFileError::Missing,
            io::ErrorKind::InvalidData => KeysFileError::Damaged,
            _ => KeysFileError::Disk(error),
        })?;
        let sealed = sealed_part(&content).ok_or(KeysFileError::Damaged)?;
        let master_id = MasterKeys::id_of(sealed).ok_or(KeysFileError::Damaged)?.to_owned();
        let plain = master.unseal(MARK, sealed).map_err(|error| match error {
            UnsealError::UnknownKey(id) => KeysFileError::UnknownKey(id),
            UnsealError::Damaged => KeysFileError::WrongKey(master_id.clone()),
        })?;
        let plain = Zeroizing::new(plain);
        let keys: Option<Vec<_>> = plain.chunks(ENTRY_BYTES).map(NumberedKey::decode).collect();
        let keys = keys.filter(|keys| !keys.is_empty()).ok_or(KeysFileError::Damaged)?;
        Ok(Ring { keys, master_id, content: content.into() })
    }

    /// Replaces each file that has another content.
    fn save(&self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        for path in KEYS_FILES.map(|name| directory.join(name)) {
            let found = disk::read_file(disk, &path, MAX_FILE_BYTES);
            if !found.is_ok_and(|found| self.content == found) {
                disk::replace_file(disk, &path, self.content.clone())?;
            }
        }
        // A process that was killed may have renamed a file, and not synced its name.
        disk.open_directory(directory)?.sync()
    }
}

/// The largest number of keys in an intact file of a directory. Needs no master key.
fn most_keys(disk: &dyn Disk, directory: &Path) -> usize {
    let count = |name: &str| {
        let content = disk::read_file(disk, &directory.join(name), MAX_FILE_BYTES).ok()?;
        let sealed = sealed_part(&content)?;
        let overhead = 1 + MasterKeys::id_of(sealed)?.len() + SEAL_OVERHEAD;
        Some(sealed.len().saturating_sub(overhead) / ENTRY_BYTES)
    };
    KEYS_FILES.into_iter().filter_map(count).max().unwrap_or(0)
}

/// What a master key has sealed in an intact file.
fn sealed_part(content: &[u8]) -> Option<&[u8]> {
    without_checksum(content)?.strip_prefix(MARK)
}
