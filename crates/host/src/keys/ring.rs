//! The keys of one directory in memory. `encryption/directory.rs` reads and writes their files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::{Key, UnsealError};
use crate::{Random, RwLock};

/// The keys of a directory. Cheap to clone; all clones see a rotation.
#[derive(Clone)]
pub struct DirectoryKeys(Arc<Shared>);

struct Shared {
    directory: PathBuf,
    random: Random,
    ring: RwLock<Arc<Ring>>,
}

/// One state of a directory's files of keys.
pub(crate) struct Ring {
    /// The oldest first; never empty. The last one is current.
    pub(crate) keys: Vec<NumberedKey>,
    pub(crate) master_id: String,
    pub(crate) content: Bytes,
}

#[derive(Clone)]
pub(crate) struct NumberedKey {
    /// Random, so that no key of another directory has the same one.
    pub(crate) number: u64,
    pub(crate) key: Key,
    /// Derived from `key`, for [`DirectoryKeys::seal_into`].
    sealing: Key,
}

impl DirectoryKeys {
    pub(crate) fn new(directory: &Path, random: Random, ring: Ring) -> DirectoryKeys {
        let ring = RwLock::new(Arc::new(ring));
        DirectoryKeys(Arc::new(Shared { directory: directory.to_owned(), random, ring }))
    }

    /// The directory.
    pub fn directory(&self) -> &Path {
        &self.0.directory
    }

    /// The id of the master key that the next start needs.
    pub fn master_id(&self) -> String {
        self.ring().master_id.clone()
    }

    /// Encrypts `plain` with the current key, and appends the result to `out`.
    pub fn seal_into(&self, associated: &[u8], plain: &[u8], out: &mut Vec<u8>) {
        let ring = self.ring();
        let current = ring.current();
        out.extend_from_slice(&current.number.to_be_bytes());
        current.sealing.seal_into(&self.0.random, associated, plain, out);
    }

    /// The bytes that [`DirectoryKeys::seal_into`] was given.
    ///
    /// # Errors
    /// [`UnsealError::Damaged`] if `associated` or `sealed` differ, or another directory sealed them.
    pub fn unseal(&self, associated: &[u8], sealed: &[u8]) -> Result<Vec<u8>, UnsealError> {
        let (number, sealed) = sealed.split_first_chunk().ok_or(UnsealError::Damaged)?;
        let ring = self.ring();
        let found = ring.find(u64::from_be_bytes(*number)).ok_or(UnsealError::Damaged)?;
        found.sealing.unseal(associated, sealed)
    }

    /// The current key and its number.
    pub(crate) fn current(&self) -> (u64, Key) {
        let ring = self.ring();
        (ring.current().number, ring.current().key.clone())
    }

    pub(crate) fn find(&self, number: u64) -> Option<Key> {
        self.ring().find(number).map(|found| found.key.clone())
    }

    pub(crate) fn ring(&self) -> Arc<Ring> {
        self.0.ring.read().clone()
    }

    /// Begins to use keys that both files have.
    pub(crate) fn set_ring(&self, ring: Arc<Ring>) {
        *self.0.ring.write() = ring;
    }
}

impl NumberedKey {
    pub(crate) fn new(number: u64, key: Key) -> NumberedKey {
        NumberedKey { number, sealing: key.derived(b"sealing"), key }
    }
}

impl Ring {
    fn current(&self) -> &NumberedKey {
        self.keys.last().expect("a directory has at least one key")
    }

    fn find(&self, number: u64) -> Option<&NumberedKey> {
        self.keys.iter().rev().find(|key| key.number == number)
    }
}
