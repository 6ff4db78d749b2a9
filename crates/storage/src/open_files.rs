//! A cache of open files. Files are opened when they are used; the least recently used are closed.
//!
//! The cache has several parts, each with its own lock and its share of the limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_host::{DiskFile, Mutex};

use crate::names::FileKind;

/// Most parts of the cache: enough that the threads of a large machine seldom meet.
const MAX_PARTS: usize = 16;

/// Least files of a part. In a smaller one, chance would close files that are still in use.
const MIN_PART_FILES: usize = 256;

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
    /// The limit of each part.
    limit: usize,
    parts: Vec<Mutex<Cache>>,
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
        let count = (limit / MIN_PART_FILES).clamp(1, MAX_PARTS);
        let parts = (0..count).map(|_| Mutex::default()).collect();
        OpenFiles { limit: (limit / count).max(1), parts, next_number: AtomicU64::new(0) }
    }

    fn part(&self, segment: SegmentNumber) -> &Mutex<Cache> {
        // The numbers of active segments can have a stride, so they are mixed first.
        let mixed = segment.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48;
        &self.parts[(mixed as usize * self.parts.len()) >> 16]
    }

    /// A number that no other segment has.
    pub(crate) fn next_number(&self) -> SegmentNumber {
        SegmentNumber(self.next_number.fetch_add(1, Ordering::Relaxed))
    }

    /// The file, if it is open.
    pub(crate) fn get(&self, key: FileKey) -> Option<Arc<dyn DiskFile>> {
        self.part(key.segment).lock().touch(key)
    }

    /// Keeps a file open. Returns the handle to use, which another thread may have opened first.
    pub(crate) fn insert(&self, key: FileKey, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        let mut open = self.part(key.segment).lock();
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
        let Cache { files, by_age, .. } = &mut *self.part(segment).lock();
        for kind in FileKind::ALL {
            if let Some((_, used)) = files.remove(&FileKey { segment, kind }) {
                by_age.remove(&used);
            }
        }
    }

    /// How many files are open.
    pub(crate) fn len(&self) -> usize {
        self.parts.iter().map(|part| part.lock().files.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_host::disk::{Disk, OpenMode, RealDisk};

    #[test]
    fn the_parts_share_the_limit_evenly() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("file"), OpenMode::Create).unwrap();
        let handles = OpenFiles::new(4096);
        let open = |number: u64| {
            let key = FileKey { segment: SegmentNumber(16 * number), kind: FileKind::Log };
            handles.insert(key, file.clone());
        };
        (0..3_900).for_each(open);
        assert_eq!(handles.len(), 3_900);
        (3_900..9_000).for_each(open);
        assert_eq!(handles.len(), 4096);
    }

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
