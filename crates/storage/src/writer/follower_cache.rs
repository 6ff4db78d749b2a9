//! Keeps replicated batches from filling the page cache.
//!
//! Consumers read from leaders, so only one replica of a partition is worth caching. But the page
//! cache keeps what was written last. So the newest replicated bytes stay cached, and older ones
//! are released once they are on disk. If they are read later, for instance after a change of
//! leaders, they come from the disk.
//!
//! Releasing unwritten pages starts their write, and waits while the disk's queue is full. So
//! `log-trimmer` does it, and the writer goes on.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use millrace_host::{DiskFile, Tasks, Worker};
use millrace_model::Offset;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Smallest range of a file that is released with one call.
const RANGE_BYTES: u64 = 1 << 20;
/// Largest number of files with a smaller range that are remembered; the pages of others stay
/// cached.
const MAX_BEGUN: usize = 16_384;
/// Largest number of ranges that wait for `log-trimmer`; the pages of others stay cached.
const MAX_WAITING: usize = 4096;
/// Only whole pages can be released.
const PAGE_BYTES: u64 = 4096;

/// A segment, by the number of its log and its base offset.
type Key = (u64, Offset);

/// Gathers replicated bytes into ranges, and has them released.
pub(super) struct FollowerCacheTrimmer {
    /// Start and end of the range of files with less than [`RANGE_BYTES`].
    begun: BTreeMap<Key, (u64, u64)>,
    trimmer: Worker<(CachedRange, OwnedSemaphorePermit)>,
    /// The free places in the trimmer's queue.
    places: Arc<Semaphore>,
}

/// The replicated bytes that are still cached.
struct CachedRanges {
    keep_bytes: u64,
    /// Ranges to release, oldest first.
    ranges: VecDeque<CachedRange>,
    bytes: u64,
}

/// A range of a file. If the file was closed meanwhile, its pages stay cached.
struct CachedRange {
    file: Weak<dyn DiskFile>,
    from: u64,
    len: u64,
}

impl CachedRange {
    /// Releasing is a hint, so errors are ignored. The next sync reports a failed write.
    fn release(&self) {
        if let Some(file) = self.file.upgrade() {
            let _ = file.drop_cache_range(self.from, self.len);
        }
    }
}

impl FollowerCacheTrimmer {
    /// Keeps the newest `keep_bytes` cached.
    pub(super) fn start(tasks: &Tasks, keep_bytes: u64) -> FollowerCacheTrimmer {
        let mut cached = CachedRanges { keep_bytes, ranges: VecDeque::new(), bytes: 0 };
        let trimmer = tasks.worker("log-trimmer", move |ranges| {
            ranges.into_iter().for_each(|(range, _place)| cached.add(range));
        });
        let places = Arc::new(Semaphore::new(MAX_WAITING));
        FollowerCacheTrimmer { begun: BTreeMap::new(), trimmer, places }
    }

    /// Notes that the bytes from `from` to `to` of a file were written for a remote leader.
    pub(super) fn written(&mut self, key: Key, file: &Arc<dyn DiskFile>, from: u64, to: u64) {
        let continued = self.begun.remove(&key).filter(|(_, end)| *end == from);
        let from = continued.map_or(from, |(start, _)| start);
        if to - from < RANGE_BYTES {
            if self.begun.len() < MAX_BEGUN {
                self.begun.insert(key, (from, to));
            }
            return;
        }
        let end = to - to % PAGE_BYTES;
        self.begun.insert(key, (end, to));
        let range = CachedRange { file: Arc::downgrade(file), from, len: end - from };
        if let Ok(place) = self.places.clone().try_acquire_owned() {
            self.trimmer.submit((range, place));
        }
    }
}

impl CachedRanges {
    /// Adds the newest range, and releases the oldest until only `keep_bytes` are cached.
    fn add(&mut self, range: CachedRange) {
        // This starts the write of unsynced pages; they can leave the cache later.
        range.release();
        self.bytes += range.len;
        self.ranges.push_back(range);
        while self.bytes > self.keep_bytes
            && let Some(oldest) = self.ranges.pop_front()
        {
            self.bytes -= oldest.len;
            oldest.release();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;
    use std::sync::Mutex;
    use std::time::Duration;

    use bytes::Bytes;

    #[derive(Default)]
    struct Noting(Mutex<Vec<(u64, u64)>>);

    impl DiskFile for Noting {
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }
        fn read_at_nowait(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }
        fn write_at(&self, _: &[Bytes], _: u64) -> io::Result<()> {
            Ok(())
        }
        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }
        fn drop_cache_range(&self, offset: u64, len: u64) -> io::Result<()> {
            self.0.lock().unwrap().push((offset, len));
            Ok(())
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            Ok(())
        }
        fn len(&self) -> io::Result<u64> {
            Ok(0)
        }
    }

    fn start(keep_bytes: u64) -> FollowerCacheTrimmer {
        FollowerCacheTrimmer::start(&Tasks::simulated(Duration::ZERO), keep_bytes)
    }

    async fn wait_until_released(trimmer: &FollowerCacheTrimmer) {
        drop(trimmer.places.acquire_many(MAX_WAITING as u32).await.unwrap());
    }

    #[tokio::test]
    async fn the_writer_releases_nothing_itself_and_queues_a_bounded_number() {
        let noting = Arc::new(Noting::default());
        let file: Arc<dyn DiskFile> = noting.clone();
        let mut trimmer = start(u64::MAX);
        for at in 0..2 * MAX_WAITING as u64 {
            trimmer.written((1, Offset(0)), &file, at * RANGE_BYTES, (at + 1) * RANGE_BYTES);
        }
        assert_eq!(noting.0.lock().unwrap().len(), 0);
        wait_until_released(&trimmer).await;
        assert_eq!(noting.0.lock().unwrap().len(), MAX_WAITING);
    }

    #[tokio::test]
    async fn all_but_the_newest_ranges_are_released_in_whole_pages() {
        let noting = Arc::new(Noting::default());
        let file: Arc<dyn DiskFile> = noting.clone();
        let mut trimmer = start(3 * RANGE_BYTES);
        let step = RANGE_BYTES / 2 + 100;
        for at in 0..20 {
            trimmer.written((1, Offset(0)), &file, at * step, (at + 1) * step);
        }
        wait_until_released(&trimmer).await;
        let calls = noting.0.lock().unwrap().clone();
        let mut begun = Vec::new();
        let mut left = Vec::new();
        for call in calls {
            if begun.contains(&call) { left.push(call) } else { begun.push(call) }
        }
        let mut next = 0;
        for (offset, len) in &left {
            assert_eq!(*offset, next, "nothing is left out");
            assert_eq!(len % PAGE_BYTES, 0);
            next += len;
        }
        let newest = begun.iter().map(|(offset, len)| offset + len).max();
        assert!(newest.unwrap() - next <= 3 * RANGE_BYTES);
        assert!(next > 5 * RANGE_BYTES);
    }

    #[tokio::test]
    async fn a_gap_begins_a_new_range() {
        let noting = Arc::new(Noting::default());
        let file: Arc<dyn DiskFile> = noting.clone();
        let mut trimmer = start(0);
        trimmer.written((1, Offset(0)), &file, 0, 100);
        let far = 10 * RANGE_BYTES;
        trimmer.written((1, Offset(0)), &file, far, far + RANGE_BYTES);
        wait_until_released(&trimmer).await;
        assert_eq!(noting.0.lock().unwrap()[0], (far, RANGE_BYTES));
    }
}
