//! A disk whose callers can be held up before and after every call, for tests of races.
//!
//! A thread can lose its processor between any two steps. [`PacedDisk`] makes that frequent where
//! files are used, and [`Pauses`] draws the places and lengths from a seed. The simulation suspends a
//! job for a pause; a real process lets the thread sleep.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_model::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::{DirectoryEntry, Disk, DiskDirectory, DiskFile, OpenMode, Space};

/// A kind of call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskCall {
    /// Opens or creates a file or directory.
    Open,
    /// Reads a file.
    Read,
    /// Writes a file or changes its length.
    Write,
    /// Syncs a file or a directory.
    Sync,
    /// Renames.
    Rename,
    /// Removes.
    Remove,
    /// Asks for names, times or free space.
    Look,
    /// Reads from the page cache, or asks for the length of an open file. Tasks that serve sockets may do that.
    ReadCached,
}

/// The kinds of calls that may wait for the disk.
const WAITING_CALLS: [DiskCall; 7] = {
    use DiskCall::{Look, Open, Read, Remove, Rename, Sync, Write};
    [Open, Read, Write, Sync, Rename, Remove, Look]
};

/// Is called before and after each call of a disk.
pub type Pace = Arc<dyn Fn(DiskCall) + Send + Sync>;

/// A disk, a file or a directory with a [`Pace`].
pub struct Paced<T: ?Sized> {
    inner: Arc<T>,
    pace: Pace,
}

/// A disk with a [`Pace`].
pub type PacedDisk = Paced<dyn Disk>;

impl<T: ?Sized> Paced<T> {
    /// Calls `pace` around each call of `inner`, and of the files that it opens.
    pub fn new(inner: Arc<T>, pace: Pace) -> Paced<T> {
        Paced { inner, pace }
    }

    fn call<R>(&self, kind: DiskCall, call: impl FnOnce(&T) -> R) -> R {
        (self.pace)(kind);
        let result = call(&self.inner);
        (self.pace)(kind);
        result
    }
}

impl Disk for PacedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.call(DiskCall::Open, |disk| disk.open(path, mode))?;
        Ok(Arc::new(Paced::new(file, self.pace.clone())))
    }

    fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn DiskDirectory>> {
        let directory = self.call(DiskCall::Open, |disk| disk.open_directory(path))?;
        Ok(Arc::new(Paced::new(directory, self.pace.clone())))
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        self.call(DiskCall::Open, |disk| disk.create_directories(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.call(DiskCall::Look, |disk| disk.list(path))
    }

    fn exists(&self, path: &Path) -> bool {
        self.call(DiskCall::Look, |disk| disk.exists(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(DiskCall::Rename, |disk| disk.rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(DiskCall::Rename, |disk| disk.link(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.call(DiskCall::Remove, |disk| disk.remove_file(path))
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        self.call(DiskCall::Remove, |disk| disk.remove_directory(path))
    }

    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        self.call(DiskCall::Look, |disk| disk.real_path(path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.call(DiskCall::Look, |disk| disk.space(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.call(DiskCall::Open, |disk| disk.lock(path))
    }
}

impl DiskFile for Paced<dyn DiskFile> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.call(DiskCall::Read, |file| file.read_at(buf, offset))
    }

    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.call(DiskCall::ReadCached, |file| file.read_at_nowait(buf, offset))
    }

    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        self.call(DiskCall::Write, |file| file.write_at(bufs, offset))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.call(DiskCall::Sync, DiskFile::sync_data)
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.call(DiskCall::Look, DiskFile::drop_cache)
    }

    fn drop_cache_range(&self, offset: u64, len: u64) -> io::Result<()> {
        self.call(DiskCall::Look, |file| file.drop_cache_range(offset, len))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.call(DiskCall::Write, |file| file.set_len(len))
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.call(DiskCall::Write, |file| file.reserve(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.call(DiskCall::ReadCached, DiskFile::len)
    }

    fn modified(&self) -> io::Result<Timestamp> {
        self.call(DiskCall::Look, DiskFile::modified)
    }
}

impl DiskDirectory for Paced<dyn DiskDirectory> {
    fn sync(&self) -> io::Result<()> {
        self.call(DiskCall::Sync, DiskDirectory::sync)
    }

    fn suits_direct_writes(&self) -> bool {
        self.inner.suits_direct_writes()
    }
}

/// A seed gives each kind of call one of these: it pauses once in so many times. A race needs one
/// thread to be slow and another one to be quick, so the kinds differ.
const PAUSES_ONCE_IN: [u32; 4] = [12, 50, 200, 800];
/// A caller that does not pause lets other work go first once in so many times.
const YIELDS_ONCE_IN: u32 = 4;
/// A pause lasts up to 2 to the power of this, in milliseconds.
const PAUSE_POWERS: std::ops::RangeInclusive<u32> = 0..=4;
/// A stall lasts 2 to the power of one of these, in milliseconds: 16 ms to 4 s.
const STALL_POWERS: std::ops::RangeInclusive<u32> = 4..=12;
/// A seed has one of these as the longest time between two stalls, in milliseconds.
const STALL_GAPS_MS: [u64; 3] = [200, 800, 3000];
/// A stall lets up to so many calls of its kind pass first.
const MAX_CALLS_BEFORE_STALL: u32 = 12;
/// A stall is drawn anew if its call has not come within this time.
const STALL_EXPIRY: Duration = Duration::from_millis(300);

/// The pauses of one process. Short ones are frequent. Now and then one call stalls for long; each
/// kind of call is equally likely to be hit, however rare it is.
pub struct Pauses {
    rng: StdRng,
    once_in: [u32; WAITING_CALLS.len()],
    stall_gap_ms: u64,
    stall: Option<Stall>,
}

/// The next stall.
struct Stall {
    from: Instant,
    call: DiskCall,
    calls_before: u32,
}

impl Pauses {
    /// The pauses of this seed.
    pub fn new(seed: u64) -> Pauses {
        let mut rng = StdRng::seed_from_u64(seed);
        let once_in =
            WAITING_CALLS.map(|_| PAUSES_ONCE_IN[rng.random_range(0..PAUSES_ONCE_IN.len())]);
        let stall_gap_ms = STALL_GAPS_MS[rng.random_range(0..STALL_GAPS_MS.len())];
        Pauses { rng, once_in, stall_gap_ms, stall: None }
    }

    /// A short pause at this call, if there is one. Zero means that other work goes first.
    pub fn pause(&mut self, call: DiskCall) -> Option<Duration> {
        let once_in = self.once_in.get(call as usize);
        if once_in.is_some_and(|once_in| self.rng.random_ratio(1, *once_in)) {
            let most = 1 << self.rng.random_range(PAUSE_POWERS);
            return Some(Duration::from_millis(self.rng.random_range(1..=most)));
        }
        self.rng.random_ratio(1, YIELDS_ONCE_IN).then_some(Duration::ZERO)
    }

    /// A stall at this call, if one is due.
    pub fn stall(&mut self, call: DiskCall, now: Instant) -> Option<Duration> {
        let Some(stall) = self.stall.as_mut().filter(|stall| now < stall.from + STALL_EXPIRY)
        else {
            self.stall = Some(Stall {
                from: now + Duration::from_millis(self.rng.random_range(0..self.stall_gap_ms)),
                call: WAITING_CALLS[self.rng.random_range(0..WAITING_CALLS.len())],
                calls_before: self.rng.random_range(0..=MAX_CALLS_BEFORE_STALL),
            });
            return None;
        };
        if now < stall.from || call != stall.call {
            return None;
        }
        if stall.calls_before > 0 {
            stall.calls_before -= 1;
            return None;
        }
        self.stall = None;
        // The smaller of two draws: a process that stalls most of the time does too little.
        let power = self.rng.random_range(STALL_POWERS).min(self.rng.random_range(STALL_POWERS));
        Some(Duration::from_millis(self.rng.random_range(1 << (power - 1)..=1 << power)))
    }
}

/// The environment variable with the seed of a real process's pauses. Only a development build reads it.
pub const DELAY_SEED_VARIABLE: &str = "MILLRACE_TEST_DISK_DELAY_SEED";
/// What a process with delayed disk calls logs.
pub const DELAY_NOTICE: &str = "disk calls are delayed for a test";

/// `disk`, with sleeping callers if the environment names a seed.
pub(crate) fn delayed_if_asked(disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
    if !millrace_model::IS_DEVELOPMENT_BUILD {
        return disk;
    }
    let Some(seed) = std::env::var(DELAY_SEED_VARIABLE).ok().and_then(|text| text.parse().ok())
    else {
        return disk;
    };
    tracing::warn!(seed, "{DELAY_NOTICE}; unset {DELAY_SEED_VARIABLE} to turn the delays off");
    let pauses = crate::Mutex::new(Pauses::new(seed));
    let pace = move |call| {
        let pause = {
            let mut pauses = pauses.lock();
            pauses.stall(call, Instant::now()).or_else(|| pauses.pause(call))
        };
        match pause {
            None => {}
            Some(Duration::ZERO) => std::thread::yield_now(),
            Some(pause) => std::thread::sleep(pause),
        }
    };
    Arc::new(PacedDisk::new(disk, Arc::new(pace)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mutex;
    use crate::disk::sim::SimDisk;

    #[test]
    fn the_pace_is_called_before_and_after_each_call() {
        let sim = SimDisk::new(1);
        let path = Path::new("/file");
        let seen = Arc::new(Mutex::new(Vec::new()));
        let noted = seen.clone();
        let plain = sim.mount();
        let pace = move |call| noted.lock().push((call, plain.exists(path)));
        let disk = PacedDisk::new(sim.mount(), Arc::new(pace));
        disk.open(path, OpenMode::Create).unwrap().sync_data().unwrap();
        let open = DiskCall::Open;
        let sync = DiskCall::Sync;
        assert_eq!(*seen.lock(), [(open, false), (open, true), (sync, true), (sync, true)]);
    }

    #[test]
    fn stalls_reach_seconds_and_spare_reads_of_the_page_cache() {
        let mut pauses = Pauses::new(1);
        let start = Instant::now();
        let mut longest = Duration::ZERO;
        for millis in 0..1_000_000 {
            let now = start + Duration::from_millis(millis);
            assert_eq!(pauses.stall(DiskCall::ReadCached, now), None);
            assert!(pauses.pause(DiskCall::ReadCached).is_none_or(|pause| pause.is_zero()));
            for call in WAITING_CALLS {
                longest = longest.max(pauses.stall(call, now).unwrap_or_default());
            }
        }
        assert!(longest > Duration::from_secs(1), "{longest:?}");
    }
}
