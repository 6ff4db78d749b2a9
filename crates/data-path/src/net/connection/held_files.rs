//! Counts the files that the answers to consumers keep open. Many answers may share one file.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use millrace_host::{Budget, Mutex, Reservation};
use millrace_model::limits::COPIED_FOR_AN_EVICTED_BYTE;
use millrace_storage::FileRange;

/// The files that answers hold, on one node.
pub struct HeldFiles {
    budget: Arc<Budget>,
    /// By [`FileRange::file_id`].
    files: Mutex<BTreeMap<usize, Weak<HeldFile>>>,
    /// Bytes of records that stay in memory before further ones are left in their files.
    copied_first: AtomicUsize,
}

/// A counted file. It counts until the last answer drops this.
pub struct HeldFile {
    all: Arc<HeldFiles>,
    /// Keeps the file open, so that no other file gets its id.
    range: FileRange,
    _counted: Reservation,
}

impl HeldFiles {
    /// Room for `limit` files.
    pub fn new(limit: usize) -> Arc<HeldFiles> {
        Arc::new(HeldFiles {
            budget: Budget::new(limit),
            files: Mutex::default(),
            copied_first: AtomicUsize::new(0),
        })
    }

    /// How many files are held.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Whether an answer may leave these `bytes` of records in their file. Half of the room is kept for
    /// answers whose clients stall.
    pub fn admits(&self, bytes: usize) -> bool {
        let count_down = |left: usize| (left > 0).then(|| left.saturating_sub(bytes));
        let is_copied = self.copied_first.try_update(Relaxed, Relaxed, count_down).is_ok();
        !is_copied && self.budget.used() < self.budget.free()
    }

    /// The page cache has lost records, so that these `bytes` must be read again.
    pub fn note_eviction(&self, bytes: usize) {
        self.copied_first.fetch_add(bytes * COPIED_FOR_AN_EVICTED_BYTE, Relaxed);
    }

    /// Counts the file of `range`; `None` if there is no room for a further file.
    pub fn hold(self: &Arc<Self>, range: &FileRange) -> Option<Arc<HeldFile>> {
        let mut files = self.files.lock();
        if let Some(held) = files.get(&range.file_id()).and_then(Weak::upgrade) {
            return Some(held);
        }
        let _counted = self.budget.try_take(1)?;
        let held = Arc::new(HeldFile { all: self.clone(), range: range.clone(), _counted });
        files.insert(range.file_id(), Arc::downgrade(&held));
        Some(held)
    }
}

impl Drop for HeldFile {
    fn drop(&mut self) {
        let mut files = self.all.files.lock();
        let id = self.range.file_id();
        // Another answer may have counted the file anew meanwhile.
        if files.get(&id).is_some_and(|held| held.strong_count() == 0) {
            files.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_an_eviction_a_multiple_of_its_bytes_stays_in_memory() {
        let files = HeldFiles::new(10);
        files.note_eviction(100);
        let copied = (0..100).take_while(|_| !files.admits(100)).count();
        assert_eq!(copied, COPIED_FOR_AN_EVICTED_BYTE);
    }
}
