//! Keys in memory, and what they seal. An encrypted disk uses them, so nothing here uses a disk:
//! [`crate::encryption`] reads and writes them.

mod key;
mod ring;

use aws_lc_rs::digest;

pub(crate) use key::KEY_BYTES;
pub use key::{Key, SEAL_OVERHEAD};
pub use ring::DirectoryKeys;
pub(crate) use ring::{NumberedKey, Ring};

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
