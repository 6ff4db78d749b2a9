//! Has written batches go to the disk at an even pace, and keeps replicated ones from filling the page cache.
//!
//! No commit syncs a segment under page-cache durability, or while its batches go through the journal. The kernel or a
//! checkpoint would gather such batches, and then fill the disk's queue. Commits wait behind that queue, and so do
//! syncs of the metadata. So `log-writeback` begins to write each range soon, and keeps little under way. If it falls
//! behind, the kernel writes the rest.
//!
//! Consumers read from leaders, so only one replica of a partition is worth caching. But the page
//! cache keeps what was written last. So the newest replicated bytes stay cached, and older ones
//! are released once they are on disk. If they are read later, for instance after a change of
//! leaders, they come from the disk. Large replicated writes that are synced pass by the page cache,
//! and do not come here.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Weak};

use millrace_host::{DiskFile, Tasks, Worker};
use millrace_model::Offset;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Smallest range of a file that is handed over.
const RANGE_BYTES: u64 = 1 << 20;
/// Most bytes of one call to write.
const STEP_BYTES: u64 = 2 << 20;
/// No further step begins while so many bytes are on their way to the disk. In a flood, 8 MiB
/// gave more than twice the p99.
const UNDER_WAY_BYTES: u64 = 3 << 20;
/// Largest number of files with a smaller range that are remembered; the others are left to the kernel.
const MAX_BEGUN: usize = 16_384;
/// Largest number of ranges that wait for `log-writeback`; the others are left to the kernel.
const MAX_WAITING: usize = 4096;
/// Only whole pages can be released.
const PAGE_BYTES: u64 = 4096;

/// A segment, by the number of its log and its base offset.
type Key = (u64, Offset);

/// What becomes of written bytes.
#[derive(Clone, Copy)]
pub(super) struct Treatment {
    /// No group commit syncs them, so they go to the disk from here.
    pub(super) is_paced: bool,
    /// They were written for a remote leader, so they leave the page cache.
    pub(super) is_released: bool,
}

/// Gathers written bytes into ranges for `log-writeback`.
pub(super) struct Writeback {
    /// Start and end of the range of files with less than [`RANGE_BYTES`].
    begun: BTreeMap<Key, (u64, u64)>,
    worker: Worker<(WrittenRange, Treatment, OwnedSemaphorePermit)>,
    /// The free places in the worker's queue.
    places: Arc<Semaphore>,
}

/// A range of a file. If the file was closed meanwhile, its pages are left to the kernel.
#[derive(Clone)]
struct WrittenRange {
    file: Weak<dyn DiskFile>,
    from: u64,
    len: u64,
}

/// Ranges, oldest first.
#[derive(Default)]
struct Ranges {
    ranges: VecDeque<WrittenRange>,
    bytes: u64,
}

/// The state of `log-writeback`.
struct Pacer {
    under_way: Ranges,
    /// The replicated bytes that are still cached.
    cached: Ranges,
    keep_bytes: u64,
}

impl Writeback {
    /// Keeps the newest `keep_bytes` of replicated batches cached. `failed` learns of writes that the disk has refused.
    pub(super) fn start(
        tasks: &Tasks,
        keep_bytes: u64,
        failed: impl Fn(io::Error) + Send + 'static,
    ) -> Writeback {
        let mut pacer =
            Pacer { under_way: Ranges::default(), cached: Ranges::default(), keep_bytes };
        let worker = tasks.worker("log-writeback", move |ranges| {
            for (range, treatment, _place) in ranges {
                pacer.add(&range, treatment).unwrap_or_else(&failed);
            }
        });
        let places = Arc::new(Semaphore::new(MAX_WAITING));
        Writeback { begun: BTreeMap::new(), worker, places }
    }

    /// Notes that the bytes from `from` to `to` of a file were written.
    pub(super) fn written(
        &mut self,
        key: Key,
        file: &Arc<dyn DiskFile>,
        from: u64,
        to: u64,
        treatment: Treatment,
    ) {
        if !treatment.is_paced && !treatment.is_released {
            return;
        }
        let continued = self.begun.remove(&key).filter(|(_, end)| *end == from);
        let from = continued.map_or(from, |(start, _)| start);
        if to - from < RANGE_BYTES {
            return self.remember(key, from, to);
        }
        let end = to - to % PAGE_BYTES;
        self.remember(key, end, to);
        let range = WrittenRange { file: Arc::downgrade(file), from, len: end - from };
        if let Ok(place) = self.places.clone().try_acquire_owned() {
            self.worker.submit((range, treatment, place));
        }
    }

    fn remember(&mut self, key: Key, from: u64, to: u64) {
        if self.begun.len() >= MAX_BEGUN {
            // Most are of segments that get no more batches.
            self.begun.clear();
        }
        self.begun.insert(key, (from, to));
    }
}

impl Pacer {
    fn add(&mut self, range: &WrittenRange, treatment: Treatment) -> io::Result<()> {
        let end = range.from + range.len;
        let mut from = range.from;
        while from < end {
            let step = WrittenRange { from, len: STEP_BYTES.min(end - from), ..range.clone() };
            from += step.len;
            if treatment.is_paced {
                self.write(step.clone())?;
            }
            if treatment.is_released {
                self.cache(step);
            }
        }
        Ok(())
    }

    fn write(&mut self, step: WrittenRange) -> io::Result<()> {
        while let Some(oldest) = self.under_way.take_beyond(UNDER_WAY_BYTES - 1) {
            if let Some(file) = oldest.file.upgrade() {
                file.wait_for_writeback(oldest.from, oldest.len)?;
            }
        }
        if let Some(file) = step.file.upgrade() {
            file.begin_writeback(step.from, step.len);
            self.under_way.add(step);
        }
        Ok(())
    }

    /// Adds the newest replicated range, and releases the oldest until only `keep_bytes` are cached.
    fn cache(&mut self, step: WrittenRange) {
        // This begins the write of pages that are still dirty; they can leave the cache later.
        step.release();
        self.cached.add(step);
        while let Some(oldest) = self.cached.take_beyond(self.keep_bytes) {
            oldest.release();
        }
    }
}

impl WrittenRange {
    /// Releasing is a hint, so errors are ignored. The next sync reports a failed write.
    fn release(&self) {
        if let Some(file) = self.file.upgrade() {
            let _ = file.drop_cache_range(self.from, self.len);
        }
    }
}

impl Ranges {
    fn add(&mut self, range: WrittenRange) {
        self.bytes += range.len;
        self.ranges.push_back(range);
    }

    /// Takes the oldest range, if all have more than `bytes`.
    fn take_beyond(&mut self, bytes: u64) -> Option<WrittenRange> {
        let oldest = self.ranges.pop_front_if(|_| self.bytes > bytes)?;
        self.bytes -= oldest.len;
        Some(oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use std::time::Duration;

    use bytes::Bytes;

    const LED: Treatment = Treatment { is_paced: true, is_released: false };
    const FOLLOWED: Treatment = Treatment { is_paced: true, is_released: true };

    #[derive(Default)]
    struct Noting {
        released: Mutex<Vec<(u64, u64)>>,
        /// The bytes that are on their way to the disk, after each call that changes them.
        under_way: Mutex<Vec<u64>>,
        fails: bool,
    }

    impl Noting {
        fn change(&self, change: impl FnOnce(u64) -> u64) {
            let mut under_way = self.under_way.lock().unwrap();
            let bytes = change(under_way.last().copied().unwrap_or(0));
            under_way.push(bytes);
        }
    }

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
            self.released.lock().unwrap().push((offset, len));
            Ok(())
        }
        fn begin_writeback(&self, _: u64, len: u64) {
            self.change(|bytes| bytes + len);
        }
        fn wait_for_writeback(&self, _: u64, len: u64) -> io::Result<()> {
            self.change(|bytes| bytes - len);
            if self.fails { Err(io::Error::other("a bad sector")) } else { Ok(()) }
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            Ok(())
        }
        fn len(&self) -> io::Result<u64> {
            Ok(0)
        }
    }

    fn start(keep_bytes: u64) -> Writeback {
        Writeback::start(&Tasks::simulated(Duration::ZERO), keep_bytes, |error| panic!("{error}"))
    }

    async fn wait_until_released(writeback: &Writeback) {
        drop(writeback.places.acquire_many(MAX_WAITING as u32).await.unwrap());
    }

    #[tokio::test]
    async fn the_writer_releases_nothing_itself_and_queues_a_bounded_number() {
        let noting = Arc::new(Noting::default());
        let file: Arc<dyn DiskFile> = noting.clone();
        let mut writeback = start(u64::MAX);
        for at in 0..2 * MAX_WAITING as u64 {
            writeback.written(
                (1, Offset(0)),
                &file,
                at * RANGE_BYTES,
                (at + 1) * RANGE_BYTES,
                FOLLOWED,
            );
        }
        assert_eq!(noting.released.lock().unwrap().len(), 0);
        wait_until_released(&writeback).await;
        assert_eq!(noting.released.lock().unwrap().len(), MAX_WAITING);
    }

    #[tokio::test]
    async fn all_but_the_newest_ranges_are_released_in_whole_pages() {
        let noting = Arc::new(Noting::default());
        let file: Arc<dyn DiskFile> = noting.clone();
        let mut writeback = start(3 * RANGE_BYTES);
        let step = RANGE_BYTES / 2 + 100;
        for at in 0..20 {
            writeback.written((1, Offset(0)), &file, at * step, (at + 1) * step, FOLLOWED);
        }
        wait_until_released(&writeback).await;
        let calls = noting.released.lock().unwrap().clone();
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
        let mut writeback = start(0);
        writeback.written((1, Offset(0)), &file, 0, 100, FOLLOWED);
        let far = 10 * RANGE_BYTES;
        writeback.written((1, Offset(0)), &file, far, far + RANGE_BYTES, FOLLOWED);
        wait_until_released(&writeback).await;
        assert_eq!(noting.released.lock().unwrap()[0], (far, RANGE_BYTES));
    }

    #[tokio::test]
    async fn little_is_on_its_way_to_the_disk_and_a_leader_keeps_its_pages() {
        let noting = Arc::new(Noting::default());
        let file: Arc<dyn DiskFile> = noting.clone();
        let mut writeback = start(0);
        writeback.written((1, Offset(0)), &file, 0, 16 * STEP_BYTES, LED);
        wait_until_released(&writeback).await;
        let under_way = noting.under_way.lock().unwrap();
        assert!(under_way.len() > 16);
        assert!(under_way.iter().all(|bytes| *bytes < UNDER_WAY_BYTES + STEP_BYTES));
        assert_eq!(noting.released.lock().unwrap().len(), 0);
    }

    #[tokio::test]
    async fn a_failed_write_is_reported() {
        let file: Arc<dyn DiskFile> = Arc::new(Noting { fails: true, ..Noting::default() });
        let (failed, mut failures) = tokio::sync::mpsc::unbounded_channel();
        let report = move |error| failed.send(error).unwrap();
        let mut writeback = Writeback::start(&Tasks::simulated(Duration::ZERO), 0, report);
        writeback.written((1, Offset(0)), &file, 0, 16 * STEP_BYTES, LED);
        assert_eq!(failures.recv().await.unwrap().to_string(), "a bad sector");
    }
}
