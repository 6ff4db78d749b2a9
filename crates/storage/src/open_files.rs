//! A cache of open files. Files are opened when they are used; the least recently used are closed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_host::{Disk, DiskFile, Mutex};
use millrace_model::Offset;

use crate::names::FileKind;

/// One file of one log of this run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileKey {
    /// The log's number in this run, which is never used again.
    pub(crate) log: u64,
    pub(crate) base: Offset,
    pub(crate) kind: FileKind,
}

/// The open files of a store.
pub(crate) struct OpenFiles {
    limit: usize,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    files: BTreeMap<FileKey, (Arc<dyn DiskFile>, u64)>,
    by_age: BTreeMap<u64, FileKey>,
    now: u64,
}

impl Open {
    fn touch(&mut self, key: FileKey) -> Option<Arc<dyn DiskFile>> {
        self.now += 1;
        let (file, used) = self.files.get_mut(&key)?;
        self.by_age.remove(used);
        *used = self.now;
        self.by_age.insert(self.now, key);
        Some(file.clone())
    }

    fn remove(&mut self, key: FileKey) {
        if let Some((_, used)) = self.files.remove(&key) {
            self.by_age.remove(&used);
        }
    }
}

impl OpenFiles {
    pub(crate) fn new(limit: usize) -> OpenFiles {
        let limit = limit.max(1);
        OpenFiles { limit, open: Mutex::default() }
    }

    /// The largest number of open files.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// The file, if it is open.
    pub(crate) fn get(&self, key: FileKey) -> Option<Arc<dyn DiskFile>> {
        self.open.lock().touch(key)
    }

    /// The file; opens it if necessary, which may wait for the disk.
    pub(crate) fn open(
        &self,
        disk: &dyn Disk,
        key: FileKey,
        path: &Path,
        mode: OpenMode,
    ) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.get(key) {
            return Ok(file);
        }
        let file = disk.open(path, mode)?;
        let mut open = self.open.lock();
        if let Some(other) = open.touch(key) {
            return Ok(other);
        }
        let now = open.now;
        open.files.insert(key, (file.clone(), now));
        open.by_age.insert(now, key);
        while open.files.len() > self.limit
            && let Some((_, oldest)) = open.by_age.pop_first()
        {
            open.files.remove(&oldest);
        }
        Ok(file)
    }

    /// Closes a segment's files.
    pub(crate) fn forget_segment(&self, log: u64, base: Offset) {
        let mut open = self.open.lock();
        for kind in FileKind::ALL {
            open.remove(FileKey { log, base, kind });
        }
    }

    /// Closes all files of a log.
    pub(crate) fn forget_log(&self, log: u64) {
        let mut open = self.open.lock();
        let first = FileKey { log, base: Offset(i64::MIN), kind: FileKind::Log };
        let last = FileKey { log, base: Offset(i64::MAX), kind: FileKind::Snapshot };
        let keys: Vec<FileKey> = open.files.range(first..=last).map(|(key, _)| *key).collect();
        for key in keys {
            open.remove(key);
        }
    }

    /// How many files are open.
    pub(crate) fn len(&self) -> usize {
        self.open.lock().files.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_host::disk::RealDisk;

    #[test]
    fn the_least_recently_used_file_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let handles = OpenFiles::new(2);
        let key = |base| FileKey { log: 1, base: Offset(base), kind: FileKind::Log };
        let open = |base: i64| {
            let path = dir.path().join(base.to_string());
            handles.open(&RealDisk, key(base), &path, OpenMode::Create).unwrap();
        };
        open(1);
        open(2);
        assert!(handles.get(key(1)).is_some());
        open(3);
        assert!(handles.get(key(2)).is_none());
        assert!(handles.get(key(1)).is_some());
        handles.forget_log(1);
        assert_eq!(handles.len(), 0);
    }
}
