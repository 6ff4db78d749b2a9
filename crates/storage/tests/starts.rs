//! Starts with missing or damaged files that can be made anew. The log is the same afterwards.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{OpenMode, read_file};
use millrace_model::{BrokerEpoch, LeaderEpoch, Offset, Timestamp};
use millrace_storage::{LogSettings, RecoveryReport, Store};

use crate::support::*;

const BATCHES: i64 = 40;
const END: i64 = BATCHES * 3;

fn settings() -> LogSettings {
    LogSettings { segment_bytes: 700, index_interval_bytes: 150, ..LogSettings::default() }
}

fn batch(n: i64) -> Batch {
    Batch {
        seed: n as u8,
        timestamp: 1_000 + 10 * n,
        producer: (7 + n % 2, 0, (n / 2 * 3) as i32),
        ..Batch::default()
    }
}

fn epoch_of(n: i64) -> i32 {
    (n / 15) as i32
}

async fn open(sim: &SimDisk) -> (Store, RecoveryReport) {
    let told = Arc::new(Told::default());
    let mut options = options(Path::new("/data"), sim_host(sim, 1), told);
    options.default_settings = settings();
    options.recovery_checkpoint_interval = Duration::from_secs(1);
    Store::open(options).await.unwrap()
}

/// How a file is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Missing,
    Emptied,
    /// Every byte is changed.
    Garbled,
    /// One bit in the middle is flipped.
    Flipped,
    /// The file ends in the middle of an entry.
    Halved,
}

const HARMS: [Harm; 5] = [Harm::Missing, Harm::Emptied, Harm::Garbled, Harm::Flipped, Harm::Halved];

fn harm(sim: &SimDisk, path: &Path, how: Harm) {
    let disk = sim.mount();
    let mut content = read_file(disk.as_ref(), path, u64::MAX).unwrap();
    let middle = content.len() / 2;
    match how {
        Harm::Missing => return disk.remove_file(path).unwrap(),
        Harm::Emptied => content.clear(),
        Harm::Garbled => content.iter_mut().for_each(|byte| *byte ^= 0xa5),
        Harm::Flipped => content[middle] ^= 0x10,
        Harm::Halved => content.truncate(middle | 1),
    }
    let file = disk.open(path, OpenMode::ReadWrite).unwrap();
    file.set_len(0).unwrap();
    if !content.is_empty() {
        file.write_at(&[Bytes::from(content)], 0).unwrap();
    }
}

/// A disk with a log of several segments and epochs, after a clean shutdown or a crash.
async fn disk(clean: bool) -> SimDisk {
    let sim = SimDisk::new(1);
    let (store, _) = open(&sim).await;
    let id = partition(1, 0);
    let log = store.create(id, &topic("t"), settings()).await.unwrap();
    for n in 0..BATCHES {
        let epoch = LeaderEpoch(epoch_of(n));
        append_as_leader(&log, batch(n).bytes(), epoch, Timestamp(2_000)).unwrap();
        if n == BATCHES - 5 {
            log.note_high_watermark(Offset(60));
            log.make_durable().await.unwrap();
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    }
    log.make_durable().await.unwrap();
    if clean {
        store.close(BrokerEpoch(1)).await.unwrap();
    }
    sim.kill();
    drop((store, log));
    tokio::time::sleep(Duration::from_secs(5)).await;
    sim
}

/// All files with this suffix, in the log directory and the partition's.
fn files(sim: &SimDisk, suffix: &str) -> Vec<PathBuf> {
    let disk = sim.mount();
    let mut found = Vec::new();
    for folder in ["/data", "/data/t-0"].map(Path::new) {
        let entries = disk.list(folder).unwrap();
        let wanted = entries.iter().filter(|entry| entry.name.ends_with(suffix));
        found.extend(wanted.map(|entry| folder.join(&entry.name)));
    }
    found
}

/// Checks that the log has not changed.
async fn check(sim: &SimDisk, context: &str) {
    let (store, report) = open(sim).await;
    assert!(report.failed.is_empty() && report.offline.is_empty(), "{context}: {report:?}");
    let log = store.log(partition(1, 0)).unwrap();
    assert_eq!(log.bounds().log_end, Offset(END), "{context}");
    assert!(!log.is_unproven() && log.missing_records_end().is_none(), "{context}");
    let host = sim_host(sim, 1);
    let expected: Vec<u8> =
        (0..BATCHES).flat_map(|n| batch(n).stored(3 * n, epoch_of(n)).to_vec()).collect();
    // Reads begin anywhere, not only where an earlier read ended.
    for n in (0..BATCHES).rev() {
        let plan = log.read(Offset(3 * n + 1), 1, Offset(END), true).unwrap();
        let read = plan.load(&host.tasks).await.unwrap();
        let wanted = batch(n).stored(3 * n, epoch_of(n));
        assert_eq!(read, [wanted], "{context}: batch {n}");
        let time = Timestamp(1_000 + 10 * n + 1);
        let found = log.offset_for_timestamp(time).await.unwrap();
        assert_eq!(found.unwrap().0, Offset(3 * n + 1), "{context}: {time}");
        assert_eq!(log.epoch_at(Offset(3 * n)), LeaderEpoch(epoch_of(n)), "{context}: {n}");
    }
    assert!(read_all(&log, &host, Offset(0), Offset(END), 1).await == expected, "{context}");
    let newest = log.max_timestamp().await.unwrap().unwrap();
    assert_eq!(newest.0, Offset(END - 1), "{context}");
    let mut producers: Vec<_> =
        log.producers().iter().map(|p| (p.id.0, p.last_sequence.0)).collect();
    producers.sort_unstable();
    assert_eq!(producers, [(7, 59), (8, 59)], "{context}");
    // The log can be truncated, appended to and closed.
    log.truncate_to(Offset(END - 30)).await.unwrap();
    assert_eq!(log.bounds().log_end, Offset(END - 30), "{context}");
    for n in BATCHES - 10..BATCHES {
        log.append_as_follower(Offset(3 * n), batch(n).stored(3 * n, epoch_of(n))).unwrap();
    }
    log.make_durable().await.unwrap();
    assert!(read_all(&log, &host, Offset(0), Offset(END), 1).await == expected, "{context}");
    store.close(BrokerEpoch(2)).await.unwrap();
}

fn check_harm(suffix: &'static str) {
    for clean in [true, false] {
        for how in HARMS {
            simulate(async move {
                let sim = disk(clean).await;
                let files = files(&sim, suffix);
                assert!(!files.is_empty(), "{suffix}");
                for file in files {
                    harm(&sim, &file, how);
                }
                check(&sim, &format!("{suffix}, {how:?}, clean: {clean}")).await;
            });
        }
    }
}

#[test]
fn damaged_offset_indexes_are_made_anew_or_ignored() {
    check_harm(".index");
}

#[test]
fn one_missing_index_costs_no_later_leader_epoch() {
    for clean in [true, false] {
        simulate(async move {
            let sim = disk(clean).await;
            harm(&sim, &files(&sim, ".index")[0], Harm::Missing);
            check(&sim, &format!("clean: {clean}")).await;
        });
    }
}

#[test]
fn damaged_time_indexes_are_made_anew_or_ignored() {
    check_harm(".timeindex");
}

#[test]
fn damaged_producer_snapshots_are_made_anew() {
    check_harm(".snapshot");
}

#[test]
fn a_damaged_table_is_made_anew() {
    check_harm("millrace.replicas");
}

#[test]
fn only_segments_that_the_manifest_has_not_closed_are_scanned() {
    for (clean, expected) in [(false, 1..=3), (true, 0..=0)] {
        simulate(async move {
            let (_, report) = open(&disk(clean).await).await;
            assert!(expected.contains(&report.scanned_segments), "{report:?}");
        });
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_was_killed_before_its_first_segment_syncs_its_directory() {
    let sim = SimDisk::new(1);
    let (first, _) = open(&sim).await;
    first.create(partition(1, 0), &topic("t"), settings()).await.unwrap();
    sim.mount().remove_file(Path::new("/data/t-0/00000000000000000000.log")).unwrap();
    sim.kill();
    drop(first);

    let (second, _) = open(&sim).await;
    let recovered = second.log(partition(1, 0)).unwrap();
    append(&recovered, Batch::default());
    recovered.make_durable().await.unwrap();

    let (third, report) = open(&sim.synced_copy()).await;
    let end = third.log(partition(1, 0)).map(|log| log.bounds().log_end);
    assert_eq!(end, Some(Offset(3)), "{report:?}");
}
