//! A cache of open files. Files are opened when they are used; the least recently used are closed.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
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
    open: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    files: BTreeMap<FileKey, (Arc<dyn DiskFile>, u64)>,
    by_age: BTreeMap<u64, FileKey>,
    now: u64,
}

impl Cache {
    fn touch(&mut self, key: FileKey) -> Option<Arc<dyn DiskFile>> {
        self.now += 1;
        let (file, used) = self.files.get_mut(&key)?;
        self.by_age.remove(used);
        *used = self.now;
        self.by_age.insert(self.now, key);
        Some(file.clone())
    }
}

impl OpenFiles {
    pub(crate) fn new(limit: usize) -> OpenFiles {
        OpenFiles { limit: limit.max(1), open: Mutex::default() }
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

    /// Closes the files of the segments of a log with these bases.
    pub(crate) fn close(&self, log: u64, bases: RangeInclusive<Offset>) {
        let Cache { files, by_age, .. } = &mut *self.open.lock();
        let first = FileKey { log, base: *bases.start(), kind: FileKind::Log };
        let last = FileKey { log, base: *bases.end(), kind: FileKind::Snapshot };
        for (_, (_, used)) in files.extract_if(first..=last, |_, _| true) {
            by_age.remove(&used);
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
        handles.close(1, Offset(0)..=Offset(3));
        assert_eq!(handles.len(), 0);
    }
}
