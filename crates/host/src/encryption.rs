//! The keys of encryption at rest. `ENCRYPTION.md` beside this crate has the formats.
//!
//! The operator gives the [`MasterKeys`], from a [`KeySource`]. They seal only other keys: the
//! [`DirectoryKeys`] of each log directory, and the [`Key`] of each segment in a tier. So a rotation
//! rewrites no record. [`crate::disk::encrypted`] encrypts files with the keys of their directory.
//!
//! No error, log line or `Debug` output shows a key, or a line that was meant to hold one.

mod directory;
mod key;
mod master;
mod source;
#[cfg(test)]
mod tests;

use aws_lc_rs::digest;

pub use directory::{DirectoryKeys, KEYS_FILES, KeysFileError};
pub use key::{Key, SEAL_OVERHEAD};
pub use master::MasterKeys;
pub use source::KeySource;

/// Why the master keys cannot be used, as a sentence for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub String);

/// Why sealed bytes cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// The key that sealed the bytes is not among the given keys.
    #[error("it is sealed with the key '{0}', which this node does not have")]
    UnknownKey(String),
    /// The bytes or the associated data have changed, or another key has the same id.
    #[error("it is damaged, or was sealed with another key")]
    Damaged,
}

/// Bytes of a [`checksum`].
pub(crate) const CHECKSUM_BYTES: usize = 8;

/// The beginning of the SHA-256 of `bytes`. It tells damage from a wrong key.
pub(crate) fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let hash = digest::digest(&digest::SHA256, bytes);
    *hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// The bytes before a [`checksum`] at the end of `bytes`, if it matches them.
pub(crate) fn without_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (content, found) = bytes.split_last_chunk()?;
    (checksum(content) == *found).then_some(content)
}
