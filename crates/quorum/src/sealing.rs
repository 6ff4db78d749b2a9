//! Seals entries and checkpoints with the keys of the metadata directory, if it has any.
//!
//! Sealed bytes begin with a mark that plain ones never have, so both may mix. Nodes send each other
//! plain ones.

use std::io;
use std::path::Path;

use bytes::Bytes;
use millrace_host::Disk;
use millrace_host::encryption::DirectoryKeys;

use crate::wire::invalid_data;

/// What is sealed.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// The entry within a frame of the log.
    Entry,
    /// The whole file of a checkpoint.
    Checkpoint,
}

impl Kind {
    /// The first bytes of the sealed form, and its associated data.
    pub(crate) fn mark(self) -> &'static [u8] {
        match self {
            // Protobuf has no field 0.
            Kind::Entry => b"\0",
            Kind::Checkpoint => b"\x89seal\n",
        }
    }
}

/// The keys of a metadata directory; cheap to clone.
#[derive(Clone)]
pub(crate) struct Sealing(Option<DirectoryKeys>);

impl Sealing {
    /// Seals nothing.
    pub(crate) const PLAIN: Sealing = Sealing(None);

    /// The sealing of the files at or below `path`.
    pub(crate) fn of(disk: &dyn Disk, path: &Path) -> Sealing {
        Sealing(disk.keys_of(path))
    }

    /// What to store in the place of `plain`.
    pub(crate) fn seal(&self, kind: Kind, plain: Bytes) -> Bytes {
        let Some(keys) = &self.0 else { return plain };
        let mut sealed = kind.mark().to_vec();
        keys.seal_into(kind.mark(), &plain, &mut sealed);
        sealed.into()
    }

    /// The plain form of stored bytes.
    ///
    /// # Errors
    /// `InvalidData` for damage. Another kind without keys, so that no caller takes that for damage.
    pub(crate) fn unseal(&self, kind: Kind, stored: Bytes) -> io::Result<Bytes> {
        let Some(sealed) = stored.strip_prefix(kind.mark()) else { return Ok(stored) };
        let Some(keys) = &self.0 else {
            return Err(io::Error::other(
                "the metadata is encrypted, and no key is given; commands take the node's \
                 properties with --config",
            ));
        };
        Ok(keys.unseal(kind.mark(), sealed).map_err(invalid_data)?.into())
    }
}
