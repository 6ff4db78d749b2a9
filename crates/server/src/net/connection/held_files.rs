//! Counts the files that the answers of stalled consumers keep open. Many answers may share one file.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use millrace_host::{Budget, Mutex, Reservation};
use millrace_storage::FileRange;

/// The files that answers hold, on one node.
pub struct HeldFiles {
    budget: Arc<Budget>,
    /// By [`FileRange::file_id`].
    files: Mutex<BTreeMap<usize, Weak<HeldFile>>>,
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
        Arc::new(HeldFiles { budget: Budget::new(limit), files: Mutex::default() })
    }

    /// How many files are held.
    pub fn budget(&self) -> &Budget {
        &self.budget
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
