//! Another program writes a segment. The disk is real, since the times of its files count.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use millrace_host::Host;
use millrace_model::{BrokerEpoch, Offset};
use millrace_storage::{Log, LogSettings, ReadError, StorageError, Store, StoreOptions};

use crate::support::*;

/// Three segments of four batches, with three records each.
const END: Offset = Offset(36);

fn batch(base: i64, seed: u8) -> Bytes {
    Batch { seed, ..Batch::default() }.stored(base, 0)
}

struct Disk {
    folder: tempfile::TempDir,
    host: Host,
    options: StoreOptions,
}

impl Disk {
    async fn with_a_closed_log() -> Disk {
        let folder = tempfile::tempdir().unwrap();
        let host = real_host();
        let options = options(folder.path(), host.clone(), Arc::default());
        let disk = Disk { folder, host, options };
        let (store, log) = disk.open().await;
        for base in (0..END.get()).step_by(3) {
            log.append_as_follower(Offset(base), batch(base, 0)).unwrap();
        }
        log.make_durable().await.unwrap();
        log.note_high_watermark(END);
        store.close(BrokerEpoch(1)).await.unwrap();
        disk
    }

    async fn open(&self) -> (Store, Arc<Log>) {
        let (store, _) = reopen(&self.options).await;
        let segment_bytes = 4 * batch(0, 0).len() as u64;
        let settings = LogSettings { segment_bytes, ..LogSettings::default() };
        let log = store.create(partition(1, 0), &topic("t"), settings).await.unwrap();
        (store, log)
    }

    fn segment(&self, base: i64) -> PathBuf {
        self.folder.path().join(format!("t-0/{base:020}.log"))
    }

    /// The times of all marks.
    fn mark_times(&self) -> Vec<SystemTime> {
        let entries = fs::read_dir(self.folder.path().join("t-0")).unwrap().map(Result::unwrap);
        let marks =
            entries.filter(|entry| entry.file_name().to_str().unwrap().contains("-segment."));
        let mut times = Vec::from_iter(marks.map(|mark| written(&mark.path())));
        times.sort();
        times
    }

    /// Writes the second batch of a segment, until the file has a later time.
    async fn overwrite(&self, base: i64, seed: u8) -> File {
        let before = written(&self.segment(base));
        let file = OpenOptions::new().write(true).open(self.segment(base)).unwrap();
        let other = batch(base + 3, seed);
        loop {
            file.write_all_at(&other, other.len() as u64).unwrap();
            if written(&self.segment(base)) > before + Duration::from_millis(20) {
                return file;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Replaces the log's folder by a copy that `cp` has made with this option.
    fn copy(&self, option: &str) {
        let [folder, copy] = ["t-0", "copy"].map(|name| self.folder.path().join(name));
        assert!(Command::new("cp").arg(option).args([&folder, &copy]).status().unwrap().success());
        fs::remove_dir_all(&folder).unwrap();
        fs::rename(copy, folder).unwrap();
    }

    async fn read(&self, log: &Log, from: i64) -> Result<Vec<u8>, ReadError> {
        let plan = log.read(Offset(from), 1, END, true)?;
        Ok(plan.load_verified(&self.host.tasks).await?.concat())
    }
}

fn written(path: &Path) -> SystemTime {
    fs::metadata(path).unwrap().modified().unwrap()
}

#[tokio::test]
async fn a_batch_of_another_log_in_the_middle_of_a_segment_is_never_served() {
    for base in [0, 12, 24] {
        let disk = Disk::with_a_closed_log().await;
        disk.overwrite(base, 1).await;
        for start in 0..2 {
            let (store, log) = disk.open().await;
            let read = disk.read(&log, base + 3).await;
            assert!(matches!(read, Err(ReadError::Damaged { .. })), "{base}, {start}: {read:?}");
            assert_eq!(log.damaged_from(), Some(Offset(base)));
            store.close(BrokerEpoch(1)).await.unwrap();
        }
    }
}

#[tokio::test]
async fn no_old_time_no_new_owner_and_no_copy_hides_it() {
    for later in ["old time", "chown", "-a", "-r"] {
        let disk = Disk::with_a_closed_log().await;
        let file = disk.overwrite(0, 1).await;
        match later {
            "old time" => file.set_modified(SystemTime::UNIX_EPOCH).unwrap(),
            "chown" => {
                let entries = fs::read_dir(disk.folder.path().join("t-0")).unwrap();
                entries.for_each(|entry| chown(entry.unwrap().path(), None, None).unwrap());
            }
            option => disk.copy(option),
        }
        let (_store, log) = disk.open().await;
        assert!(matches!(disk.read(&log, 3).await, Err(ReadError::Damaged { .. })), "{later}");
    }
}

#[tokio::test]
async fn a_closed_segment_is_watched_while_its_log_is_open() {
    let disk = Disk::with_a_closed_log().await;
    let (_store, log) = disk.open().await;
    assert_eq!(disk.read(&log, 0).await.unwrap(), batch(0, 0));
    disk.overwrite(0, 1).await;
    assert!(matches!(disk.read(&log, 3).await, Err(ReadError::Damaged { .. })));
}

#[tokio::test]
async fn a_truncation_does_not_hide_it() {
    for base in [12, 24] {
        let disk = Disk::with_a_closed_log().await;
        disk.overwrite(base, 1).await;
        let (_store, log) = disk.open().await;
        let refused = log.truncate_to(Offset(base + 9)).await;
        assert!(matches!(refused, Err(StorageError::DamagedBeforeCut)), "{refused:?}");
        assert_eq!((log.damaged_from(), log.bounds().log_end), (Some(Offset(base)), END));
    }
}

#[tokio::test]
async fn a_truncation_at_the_next_segment_does_not_hide_it() {
    let disk = Disk::with_a_closed_log().await;
    disk.overwrite(12, 1).await;
    let (_store, log) = disk.open().await;
    log.truncate_to(Offset(24)).await.unwrap();
    let read = log.read(Offset(15), 1, Offset(24), true).unwrap();
    assert!(matches!(read.load_verified(&disk.host.tasks).await, Err(ReadError::Damaged { .. })));
}

/// A verification would give the marks new times.
#[tokio::test]
async fn a_restart_and_a_copy_that_keeps_times_cost_no_verification() {
    let disk = Disk::with_a_closed_log().await;
    let times = disk.mark_times();
    disk.copy("-a");
    // Only a verification can find this batch.
    let before = written(&disk.segment(12));
    disk.overwrite(12, 1).await.set_modified(before).unwrap();
    let (_store, log) = disk.open().await;
    for base in [0, 12, 24] {
        assert_eq!(disk.read(&log, base).await.unwrap(), batch(base, 0));
    }
    assert_eq!(disk.mark_times(), times);
}

#[tokio::test]
async fn a_segment_that_is_written_with_its_own_batches_is_served_and_verified_once() {
    for base in [0, 24] {
        let disk = Disk::with_a_closed_log().await;
        let times = disk.mark_times();
        disk.overwrite(base, 0).await;
        let (_store, log) = disk.open().await;
        assert_eq!(disk.read(&log, base + 3).await.unwrap(), batch(base + 3, 0));
        assert_eq!(log.damaged_from(), None);
        assert_ne!(disk.mark_times(), times);
    }
}
