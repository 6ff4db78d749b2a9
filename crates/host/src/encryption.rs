//! The keys of encryption at rest. `ENCRYPTION.md` beside this crate has the formats.
//!
//! The operator gives the [`MasterKeys`], from a [`KeySource`]. They seal only other keys: the
//! [`DirectoryKeys`] of each log directory, and the [`Key`] of each segment in a tier. So a rotation
//! rewrites no record. [`crate::disk::encrypted`] encrypts files with the keys of their directory.
//!
//! No error, log line or `Debug` output shows a key, or a line that was meant to hold one.

mod directory;
mod master;
mod source;
#[cfg(test)]
mod tests;

pub use crate::keys::{DirectoryKeys, Key, SEAL_OVERHEAD, UnsealError};
pub use directory::{KEYS_FILES, KeysFileError};
pub use master::MasterKeys;
pub use source::KeySource;

/// Why the master keys cannot be used, as a sentence for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub String);
