//! How long the newest batches stay in memory, and how many syncs the first batches of many new
//! logs need.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_host::disk::sim::SimDisk;
use millrace_model::{Durability, Offset};
use millrace_storage::{Log, LogSettings, OpenFailure, StorageError, Store};

use crate::support::*;

/// A store on a simulated machine.
async fn store(sim: &SimDisk) -> Store {
    let told = Arc::new(Told::default());
    let options = options(Path::new("/data"), sim_host(sim, 1), told);
    Store::open(options).await.unwrap().0
}

async fn log(store: &Store, index: i32, durability: Durability) -> Arc<Log> {
    let settings = LogSettings { durability, ..LogSettings::default() };
    let name = topic("t");
    store.create(partition(1, index), &name, settings).await.unwrap()
}

async fn written(log: &Log) {
    while log.bounds().durable_end < log.bounds().log_end {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn replicated_batches_leave_memory_when_they_are_written() {
    let sim = SimDisk::new(1);
    let store = store(&sim).await;
    let log = log(&store, 0, Durability::PageCache).await;
    let batch = Batch::default().stored(0, 0);
    log.append_as_follower(Offset(0), batch.clone()).unwrap();
    assert_eq!(store.tail_bytes(), batch.len());
    written(&log).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(store.tail_bytes(), 0);
    let host = sim_host(&sim, 1);
    assert_eq!(read_all(&log, &host, Offset(0), Offset(3), 1000).await, batch);
}

#[tokio::test(start_paused = true)]
async fn batches_of_clients_stay_in_memory_for_two_seconds() {
    let sim = SimDisk::new(1);
    let store = store(&sim).await;
    let log = log(&store, 0, Durability::PageCache).await;
    append(&log, Batch::default());
    written(&log).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(store.tail_bytes() > 0);
    assert!(!log.read(Offset(0), 1000, Offset(3), true).unwrap().needs_disk());
    // Without further appends, only time evicts the batches.
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(store.tail_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_read_from_inside_a_batch_in_memory_goes_on_behind_it() {
    let sim = SimDisk::new(1);
    let store = store(&sim).await;
    let log = log(&store, 0, Durability::PageCache).await;
    append(&log, Batch::default());
    append(&log, Batch::default());
    let read = |from| log.read(Offset(from), 1 << 20, Offset(6), true).unwrap().len();
    assert_eq!([read(0), read(1)], [store.tail_bytes(); 2]);
}

#[tokio::test(start_paused = true)]
async fn committed_batches_keep_a_part_of_the_memory_and_others_all_of_it() {
    let sim = SimDisk::new(1);
    let store = store(&sim).await;
    let log = log(&store, 0, Durability::PageCache).await;
    let large = Batch { count: 1, value_bytes: 1_000_000, ..Batch::default() };
    for _ in 0..20 {
        // The batches of one round of the writer leave the memory together.
        append(&log, large);
        written(&log).await;
    }
    assert!(store.tail_bytes() > 20_000_000);
    log.note_high_watermark(Offset(20));
    append(&log, Batch::default());
    written(&log).await;
    assert!((15_000_000..=16 << 20).contains(&store.tail_bytes()), "{}", store.tail_bytes());
}

/// Number of syncs for the first batches of fifty new logs, one after the other.
async fn syncs_of_first_batches(durability: Durability) -> u64 {
    let sim = SimDisk::new(1);
    let store = store(&sim).await;
    let mut logs = Vec::new();
    for index in 0..50 {
        logs.push(log(&store, index, durability).await);
    }
    let before = sim.syncs();
    for log in &logs {
        append(log, Batch::default());
        written(log).await;
    }
    sim.syncs() - before
}

#[tokio::test(start_paused = true)]
async fn the_first_batch_of_a_log_syncs_each_file_once() {
    // The manifest, the folder and the log directory, and then the segment.
    assert_eq!(syncs_of_first_batches(Durability::Fsync).await, 4 * 50);
}

#[tokio::test(start_paused = true)]
async fn page_cache_durability_needs_no_sync() {
    assert_eq!(syncs_of_first_batches(Durability::PageCache).await, 0);
}

/// The kind of failure of a log with this manifest after a power cut; `None` if it opens, unproven.
async fn flaw(manifest: Option<&str>, committed: bool) -> Option<OpenFailure> {
    let sim = SimDisk::new(1);
    let first = store(&sim).await;
    let log_before = log(&first, 0, Durability::PageCache).await;
    append(&log_before, Batch::default());
    written(&log_before).await;
    log_before.note_high_watermark(Offset(if committed { 3 } else { 0 }));
    tokio::time::sleep(Duration::from_secs(10)).await;
    let disk = sim.mount();
    let path = Path::new("/data/t-0");
    drop((first, log_before));
    tokio::time::sleep(Duration::from_secs(5)).await;
    let file = path.join("manifest");
    disk.remove_file(&file).unwrap();
    if let Some(content) = manifest {
        let file = disk.open(&file, OpenMode::Create).unwrap();
        let content = Bytes::copy_from_slice(content.as_bytes());
        file.write_at(&[content], 0).unwrap();
    }
    let second = store(&sim).await;
    let name = topic("t");
    let flaw = second.unusable(&topic("t"), 0);
    assert!(disk.exists(path), "nothing is done without being asked for");
    let id = partition(1, 0);
    if flaw.is_none() {
        let found = second.log(id).unwrap();
        assert!(found.is_unproven() && found.bounds().log_end == Offset(3));
        return None;
    }
    // No log of this name can be made until the directory is renamed.
    let occupied = second
        .create(id, &name, LogSettings { is_replicated: true, ..LogSettings::default() })
        .await;
    assert!(matches!(occupied, Err(StorageError::Occupied { .. })));
    second.rename_failed_to_stray(&name, 0, None).await.unwrap();
    assert_eq!(second.unusable(&name, 0), None);
    let entries = disk.list(Path::new("/data")).unwrap();
    let stray = entries.iter().filter(|entry| entry.name.ends_with("-stray"));
    assert_eq!(stray.count(), 1);
    let log_after = log(&second, 0, Durability::PageCache).await;
    assert_eq!(log_after.bounds().log_end, Offset(0));
    flaw
}

#[tokio::test(start_paused = true)]
async fn a_log_without_a_manifest_shows_whether_records_were_committed() {
    assert_eq!(flaw(None, false).await, Some(OpenFailure::NeverSynced));
    assert_eq!(flaw(Some(""), false).await, Some(OpenFailure::NeverSynced));
    // The row of a committed record tells the partition.
    assert_eq!(flaw(Some("\0\0\0\0"), true).await, None);
    // A power cut does not leave such a file.
    assert_eq!(flaw(Some("other bytes"), false).await, Some(OpenFailure::Damaged));
}
