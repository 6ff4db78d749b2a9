//! Lets several threads sync the same thing, and has each of them learn of a failure.
//!
//! The kernel reports a failed write to one sync only, unless the others have descriptors of their own
//! from before the failure. The next sync succeeds, although the bytes are not on the disk.

use std::io;
use std::path::Path;
use std::sync::Arc;

use millrace_host::Mutex;

use crate::error::StorageError;

/// Runs syncs one at a time. After one has failed, all later ones fail too.
#[derive(Default)]
pub(crate) struct SyncTurns {
    failure: Mutex<Option<Box<StorageError>>>,
}

impl SyncTurns {
    /// Waits for the sync under way. Then runs `sync` of `path`, or returns the earlier failure.
    pub(crate) fn run(
        &self,
        path: &Path,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> Result<(), StorageError> {
        self.run_steps(|| sync().map_err(|source| failed_sync(path, source)))
    }

    /// Like [`SyncTurns::run`], for a sync of several steps.
    pub(crate) fn run_steps(
        &self,
        sync: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut failure = self.failure.lock();
        if failure.is_none() {
            *failure = sync().err().map(Box::new);
        }
        failure.as_deref().cloned().map_or(Ok(()), Err)
    }

    /// Waits for the sync under way, and fails if any has failed. For a caller that has synced the same bytes in another way.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.run_steps(|| Ok(()))
    }
}

/// Every error of a sync counts as a failure of the disk: the bytes may be lost even if it says only that the disk is full.
pub(crate) fn failed_sync(path: &Path, source: io::Error) -> StorageError {
    StorageError::Io { what: format!("syncing {}", path.display()), source: Arc::new(source) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_kept_even_if_it_says_that_the_disk_is_full() {
        let turns = SyncTurns::default();
        let path = Path::new("folder");
        turns.run(path, || Ok(())).unwrap();
        turns.check().unwrap();
        let failed = turns.run(path, || Err(io::ErrorKind::StorageFull.into()));
        assert!(failed.unwrap_err().is_disk_failure());
        assert!(turns.run(path, || Ok(())).unwrap_err().is_disk_failure());
        assert!(turns.check().is_err());
    }
}
