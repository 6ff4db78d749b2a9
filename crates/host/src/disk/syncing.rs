//! What a sync needs beyond the system call: threads for many files, and checks of its result.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use rustix::fs::StatVfsMountFlags;
use rustix::io::Errno;

use super::{Disk, DiskFile};
use crate::Mutex;

/// [`side_by_side`] starts a further thread for each so many items. Starting one takes about as long as a quick sync.
const ITEMS_FOR_A_THREAD: usize = 4;

/// Whether the page cache shows what the disk has, or will have after a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cache {
    /// No failed write is known.
    Trusted,
    /// A write may have failed in an earlier run of the node.
    Doubtful,
}

/// Makes a file of an earlier run durable as far as possible, so that reads return only what the disk has.
///
/// The first sync may report a write that failed in that run, although the disk works again. The bytes of that write
/// are lost as in a power cut, and are dropped from the page cache.
///
/// # Errors
/// If a second sync fails too.
pub fn settle(file: &dyn DiskFile, cache: Cache) -> io::Result<()> {
    match file.sync_data() {
        Ok(()) if cache == Cache::Trusted => Ok(()),
        Ok(()) => file.drop_cache(),
        Err(error) => {
            file.sync_data()?;
            crate::log_limited!(warn, "", %error, "a write to the disk failed before this start; recovering as after a power failure. Check the disk");
            file.drop_cache()
        }
    }
}

/// Calls `sync` for each of the `items`, on several threads if they are many.
///
/// # Errors
/// One of the errors of `sync`, after all calls have ended.
pub fn side_by_side<T: Sync, E: Send>(
    disk: &dyn Disk,
    items: &[T],
    sync: impl Fn(&T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let next = AtomicUsize::new(0);
    let failure = Mutex::new(None);
    let work = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = sync(item) {
                failure.lock().get_or_insert(error);
            }
        }
    };
    match items.len().div_ceil(ITEMS_FOR_A_THREAD).min(disk.sync_threads()) {
        0 | 1 => work(),
        threads => thread::scope(|scope| {
            for _ in 1..threads {
                // If the system refuses a thread, the other threads take its items.
                let _ = thread::Builder::new().name("disk-sync".into()).spawn_scoped(scope, work);
            }
            work();
        }),
    }
    failure.lock().take().map_or(Ok(()), Err)
}

/// Fails if the file system of a file that was just synced is read-only. After an error, btrfs turns read-only and
/// may then report success for bytes that it has dropped.
pub(super) fn check_writable(file: &File) -> io::Result<()> {
    check_flags(rustix::fs::fstatvfs(file)?.f_flag)
}

fn check_flags(flags: StatVfsMountFlags) -> io::Result<()> {
    if flags.contains(StatVfsMountFlags::RDONLY) { Err(Errno::ROFS.into()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Barrier;

    use bytes::Bytes;

    use super::*;
    use crate::disk::sim::{DiskFault, DiskOperation, SimDisk};
    use crate::disk::{OpenMode, RealDisk};

    #[test]
    fn a_sync_on_a_read_only_file_system_fails() {
        check_writable(&tempfile::tempfile().unwrap()).unwrap();
        let flags = StatVfsMountFlags::RDONLY | StatVfsMountFlags::NOSUID;
        assert_eq!(check_flags(flags).unwrap_err().kind(), io::ErrorKind::ReadOnlyFilesystem);
    }

    #[test]
    fn many_syncs_run_at_once_and_none_is_left_out_after_an_error() {
        let items = Vec::from_iter(0..2 * ITEMS_FOR_A_THREAD);
        let meeting = Barrier::new(2);
        let done = AtomicUsize::new(0);
        let result = side_by_side(&RealDisk, &items, |item| {
            if *item < 2 {
                meeting.wait();
            }
            done.fetch_add(1, Ordering::Relaxed);
            if *item == 3 { Err(*item) } else { Ok(()) }
        });
        assert_eq!((result, done.into_inner()), (Err(3), items.len()));
    }

    #[test]
    fn settling_outlasts_an_old_write_error_and_not_a_broken_disk() {
        let sim = SimDisk::new(1);
        let file = sim.mount().open(Path::new("/file"), OpenMode::Create).unwrap();
        file.write_at(&[Bytes::from_static(b"kept")], 0).unwrap();
        settle(&*file, Cache::Trusted).unwrap();
        file.write_at(&[Bytes::from_static(b"lost")], 4).unwrap();
        sim.fail_writeback();
        settle(&*file, Cache::Trusted).unwrap();
        assert_eq!(file.read_new(8, 0).unwrap(), b"kept");
        sim.inject(DiskFault::permanent(DiskOperation::Sync, "file"));
        assert!(settle(&*file, Cache::Trusted).is_err());
    }
}
