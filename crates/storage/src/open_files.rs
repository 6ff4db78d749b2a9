//! A cache of open files. Files are opened when they are used; the least recently used are closed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_host::{DiskFile, Mutex};

use crate::names::FileKind;

/// Identifies the files of a segment. A number is never used again in a run, although names are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentNumber(u64);

/// One file of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileKey {
    pub(crate) segment: SegmentNumber,
    pub(crate) kind: FileKind,
}

/// The open files of a store.
pub(crate) struct OpenFiles {
    limit: usize,
    open: Mutex<Cache>,
    next_number: AtomicU64,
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
        OpenFiles { limit: limit.max(1), open: Mutex::default(), next_number: AtomicU64::new(0) }
    }

    /// A number that no other segment has.
    pub(crate) fn next_number(&self) -> SegmentNumber {
        SegmentNumber(self.next_number.fetch_add(1, Ordering::Relaxed))
    }

    /// The file, if it is open.
    pub(crate) fn get(&self, key: FileKey) -> Option<Arc<dyn DiskFile>> {
        self.open.lock().touch(key)
    }

    /// Keeps a file open. Returns the handle to use, which another thread may have opened first.
    pub(crate) fn insert(&self, key: FileKey, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        let mut open = self.open.lock();
        if let Some(other) = open.touch(key) {
            return other;
        }
        let now = open.now;
        open.files.insert(key, (file.clone(), now));
        open.by_age.insert(now, key);
        while open.files.len() > self.limit
            && let Some((_, oldest)) = open.by_age.pop_first()
        {
            open.files.remove(&oldest);
        }
        file
    }

    /// Closes the files of a segment.
    pub(crate) fn close(&self, segment: SegmentNumber) {
        let Cache { files, by_age, .. } = &mut *self.open.lock();
        for kind in FileKind::ALL {
            if let Some((_, used)) = files.remove(&FileKey { segment, kind }) {
                by_age.remove(&used);
            }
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
    use millrace_host::disk::{Disk, OpenMode, RealDisk};

    #[test]
    fn the_least_recently_used_file_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let handles = OpenFiles::new(2);
        let key = |number| FileKey { segment: SegmentNumber(number), kind: FileKind::Log };
        let open = |number: u64| {
            let path = dir.path().join(number.to_string());
            handles.insert(key(number), RealDisk.open(&path, OpenMode::Create).unwrap());
        };
        open(1);
        open(2);
        assert!(handles.get(key(1)).is_some());
        open(3);
        assert!(handles.get(key(2)).is_none());
        assert!(handles.get(key(1)).is_some());
        handles.close(SegmentNumber(1));
        handles.close(SegmentNumber(3));
        assert_eq!(handles.len(), 0);
    }
}
