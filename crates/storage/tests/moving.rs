//! Logs move between directories while they are used, also with interruptions.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millrace_host::Host;
use millrace_host::disk::paced::{DiskCall, PacedDisk};
use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_model::{BrokerEpoch, DirectoryId, LeaderEpoch, Offset, Timestamp, Uuid};
use millrace_storage::{
    AppendError, Log, LogDirectory, LogSettings, MoveRefusal, Store, StoreOptions,
};

use crate::support::*;

const A: &str = "/a";
const B: &str = "/b";

fn two(sim: &SimDisk) -> (StoreOptions, Host, Arc<Told>) {
    let host = sim_host(sim, 1);
    let told = Arc::new(Told::default());
    let mut options = options(Path::new(A), host.clone(), told.clone());
    options.directories.push(LogDirectory { path: B.into(), id: DirectoryId(Uuid([8; 16])) });
    (options, host, told)
}

fn settings() -> LogSettings {
    LogSettings { segment_bytes: 3_000, index_interval_bytes: 100, ..LogSettings::default() }
}

async fn made(store: &Store) -> Arc<Log> {
    let id = partition(1, 0);
    store.create(id, &topic("t"), settings()).await.unwrap()
}

fn batch(n: i64) -> Batch {
    Batch { seed: n as u8, ..Batch::default() }
}

/// The expected content of a log with so many batches.
fn stored(count: i64) -> Vec<u8> {
    let all = (0..count).map(|n| batch(n).stored(n * 3, 0));
    all.collect::<Vec<_>>().concat()
}

async fn check(log: &Log, host: &Host, count: i64) {
    assert_eq!(log.bounds().log_end, Offset(count * 3));
    let read = read_all(log, host, log.bounds().log_start, Offset(count * 3), 500).await;
    let all = stored(count);
    assert!(all.ends_with(&read), "{count}");
}

async fn moved(store: &Store) {
    while !store.futures().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_moves_while_it_is_appended_to_and_read() {
    let sim = SimDisk::new(1);
    let (options, host, told) = two(&sim);
    let ids: Vec<_> = options.directories.iter().map(|directory| directory.id).collect();
    let (store, _) = Store::open(options.clone()).await.unwrap();
    let log = made(&store).await;
    let mut count = 0;
    for _ in 0..200 {
        append(&log, batch(count));
        count += 1;
    }
    log.make_durable().await.unwrap();
    for (path, id) in [(B, ids[1]), (A, ids[0]), (B, ids[1])] {
        store.move_log(log.id(), Path::new(path)).unwrap();
        assert_eq!(store.futures().len(), 1);
        while !store.futures().is_empty() {
            let bytes = batch(count).bytes();
            match append_as_leader(&log, bytes, LeaderEpoch(0), Timestamp(2_000)) {
                Ok(_) => count += 1,
                Err(AppendError::Busy) => {}
                Err(error) => panic!("{error}"),
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
            check(&log, &host, count).await;
        }
        assert_eq!(log.directory_id(), id);
        check(&log, &host, count).await;
        append(&log, batch(count));
        count += 1;
        log.make_durable().await.unwrap();
    }
    assert_eq!(told.durable.lock().unwrap()[&log.id()], Offset(count * 3));
    log.advance_log_start(Offset(30));
    tokio::time::sleep(Duration::from_secs(1)).await;
    // The disks have one log, in one directory and complete.
    let store_after = |options: StoreOptions, sim: SimDisk| async move {
        let options = StoreOptions { host: sim_host(&sim, 1), ..options };
        let (store, report) = Store::open(options).await.unwrap();
        assert!(report.failed.is_empty() && report.logs == 1, "{report:?}");
        let log = store.log(partition(1, 0)).unwrap();
        assert_eq!(log.directory_id(), ids[1]);
        assert_eq!(log.bounds().log_start, Offset(30));
        check(&log, &host, count).await;
    };
    store_after(options.clone(), sim.synced_copy()).await;
    store.close(BrokerEpoch(1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_moved_log_keeps_its_start_and_epochs_without_the_replica_table() {
    let sim = SimDisk::new(1);
    let (options, _, _) = two(&sim);
    let (store, _) = Store::open(options).await.unwrap();
    let log = made(&store).await;
    for count in 0..200 {
        append(&log, batch(count));
    }
    log.make_durable().await.unwrap();
    log.note_high_watermark(Offset(600));
    log.advance_log_start(Offset(300));
    tokio::time::sleep(Duration::from_secs(1)).await;
    store.move_log(log.id(), Path::new(B)).unwrap();
    moved(&store).await;
    store.close(BrokerEpoch(1)).await.unwrap();
    sim.kill();
    // Then only the manifest says that the first segments were deleted on purpose.
    for directory in [A, B] {
        sim.mount().remove_file(&Path::new(directory).join("millrace.replicas")).unwrap();
    }
    let (options, host, _) = two(&sim);
    let (store, _) = Store::open(options).await.unwrap();
    let log = store.log(partition(1, 0)).unwrap();
    assert_eq!((log.bounds().log_start, log.epoch_at(Offset(300))), (Offset(300), LeaderEpoch(0)));
    assert!(!log.is_unproven() && log.missing_records_end().is_none());
    check(&log, &host, 200).await;
}

#[tokio::test(start_paused = true)]
async fn a_move_leaves_no_index_for_a_segment_without_a_file() {
    let sim = SimDisk::new(1);
    let (options, host, _) = two(&sim);
    let (store, _) = Store::open(options).await.unwrap();
    let log = made(&store).await;
    append(&log, batch(0));
    log.make_durable().await.unwrap();
    // The new segment gets its file with its first batch.
    assert!(log.close_active_segment());
    tokio::time::sleep(Duration::from_secs(1)).await;
    store.move_log(log.id(), Path::new(B)).unwrap();
    moved(&store).await;
    let entries = sim.mount().list(&Path::new(B).join("t-0")).unwrap();
    let names = Vec::from_iter(entries.into_iter().map(|entry| entry.name));
    let has = |suffix| names.contains(&format!("{:020}.{suffix}", 3));
    assert_eq!(["log", "index", "timeindex"].map(has), [false; 3]);

    append(&log, batch(1));
    log.make_durable().await.unwrap();
    check(&log, &host, 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_at_any_step_of_a_move_loses_nothing() {
    let mut places = [0, 0];
    let mut in_both = 0;
    for changes in 1..400 {
        let sim = SimDisk::new(changes);
        let (options, _, _) = two(&sim);
        let (store, _) = Store::open(options.clone()).await.unwrap();
        let log = made(&store).await;
        for n in 0..150 {
            append(&log, batch(n));
        }
        log.make_durable().await.unwrap();
        sim.crash_after(changes);
        store.move_log(log.id(), Path::new(B)).unwrap();
        tokio::time::timeout(Duration::from_secs(20), moved(&store)).await.unwrap();
        sim.crash();
        drop((log, store));
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (options, host, _) = two(&sim);
        let (store, report) = Store::open(options).await.unwrap();
        assert!(report.failed.is_empty(), "{changes}: {report:?}");
        let log = store.log(partition(1, 0)).unwrap();
        check(&log, &host, 150).await;
        let aside = |path| {
            let entries = sim.mount().list(Path::new(path)).unwrap();
            entries.iter().any(|entry| entry.name.ends_with("-stray"))
        };
        in_both += usize::from(aside(A) || aside(B));
        places[usize::from(log.directory_id() == DirectoryId(Uuid([8; 16])))] += 1;
        append(&log, batch(150));
        log.make_durable().await.unwrap();
        check(&log, &host, 151).await;
    }
    assert!(places[0] > 10 && places[1] > 10, "{places:?}");
    assert!(in_both > 0, "between the two renames");
}

#[tokio::test(start_paused = true)]
async fn a_move_that_fails_leaves_the_log_where_it_was() {
    for operation in [DiskOperation::Write, DiskOperation::Sync, DiskOperation::Open] {
        let sim = SimDisk::new(1);
        let (options, host, _) = two(&sim);
        let (store, _) = Store::open(options).await.unwrap();
        let log = made(&store).await;
        for n in 0..150 {
            append(&log, batch(n));
        }
        log.make_durable().await.unwrap();
        sim.inject(DiskFault { after: 2, ..DiskFault::permanent(operation, "-future") });
        store.move_log(log.id(), Path::new(B)).unwrap();
        moved(&store).await;
        append(&log, batch(150));
        log.make_durable().await.unwrap();
        check(&log, &host, 151).await;
        let left = sim.mount().list(Path::new(B)).unwrap();
        assert!(left.iter().all(|entry| !entry.name.starts_with("t-0")), "{left:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn moves_are_refused_cancelled_and_throttled() {
    let sim = SimDisk::new(1);
    let (options, host, _) = two(&sim);
    let (store, _) = Store::open(options).await.unwrap();
    let log = made(&store).await;
    for n in 0..300 {
        append(&log, batch(n));
    }
    log.make_durable().await.unwrap();
    let begin = |path: &str| store.move_log(log.id(), Path::new(path));
    assert_eq!(begin("/c"), Err(MoveRefusal::NoDirectory));
    let missing = store.move_log(partition(1, 7), Path::new(B));
    assert_eq!(missing, Err(MoveRefusal::NoLog));
    assert_eq!(begin(A), Ok(()));
    assert_eq!(store.futures(), []);
    // The move takes as long as its rate demands and shows its progress.
    let size = log.size_bytes();
    store.set_move_rate(Some(size / 10));
    assert_eq!(begin(B), Ok(()));
    tokio::time::sleep(Duration::from_secs(5)).await;
    let future = store.futures().remove(0);
    assert!(future.size_bytes > 0 && future.missing_bytes > 0, "{future:?}");
    assert_eq!(future.size_bytes + future.missing_bytes, size);
    // A move back to the current directory cancels the move.
    assert_eq!(begin(A), Ok(()));
    assert_eq!(store.futures(), []);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(log.directory_id(), DirectoryId(Uuid([9; 16])));
    check(&log, &host, 300).await;
    let left = sim.mount().list(Path::new(B)).unwrap();
    assert!(left.iter().all(|entry| !entry.name.starts_with("t-0")), "{left:?}");
    // A log that is deleted during its move is gone from both directories.
    assert_eq!(begin(B), Ok(()));
    tokio::time::sleep(Duration::from_secs(5)).await;
    store.delete(log.id()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(90)).await;
    for path in [A, B] {
        let left = sim.mount().list(Path::new(path)).unwrap();
        assert!(left.iter().all(|entry| !entry.name.starts_with("t-0")), "{left:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn moves_take_turns_and_share_one_rate() {
    let copied = |store: &Store| -> Vec<u64> {
        let futures = store.futures();
        futures.iter().map(|future| future.size_bytes).collect()
    };
    for (at_a_time, begun) in [(1, 1), (2, 2)] {
        let sim = SimDisk::new(1);
        let (mut options, _, _) = two(&sim);
        options.max_concurrent_moves = Some(at_a_time);
        let (store, _) = Store::open(options).await.unwrap();
        let mut size = 0;
        for index in 0..3 {
            let id = partition(1, index);
            let log = store.create(id, &topic("t"), settings()).await.unwrap();
            for n in 0..300 {
                append(&log, batch(n));
            }
            log.make_durable().await.unwrap();
            let away = if log.directory_id() == DirectoryId(Uuid([8; 16])) { A } else { B };
            size = log.size_bytes();
            // All three together take half a minute.
            store.set_move_rate(Some(size / 10));
            store.move_log(id, Path::new(away)).unwrap();
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        let now = copied(&store);
        assert_eq!(now.iter().filter(|bytes| **bytes > 0).count(), begun);
        let all: u64 = now.iter().sum();
        assert!((size / 4..size).contains(&all), "{now:?} of {size}");
        // Another rate applies at once.
        store.set_move_rate(None);
        tokio::time::timeout(Duration::from_secs(5), moved(&store)).await.unwrap();
    }
}

#[tokio::test]
async fn the_writer_makes_one_sync_for_a_move_however_many_segments_the_log_has() {
    let sim = SimDisk::new(1);
    let calls = Arc::new(Mutex::new(Vec::new()));
    let noted = calls.clone();
    let note = move |call| {
        if std::thread::current().name() == Some("log-writer") {
            noted.lock().unwrap().push(call);
        }
    };
    let host = Host { disk: Arc::new(PacedDisk::new(sim.mount(), Arc::new(note))), ..real_host() };
    let (store, _) = Store::open(StoreOptions { host: host.clone(), ..two(&sim).0 }).await.unwrap();
    let settings = LogSettings { segment_bytes: 200, retention_ms: -1, ..settings() };
    let log = store.create(partition(1, 0), &topic("t"), settings).await.unwrap();
    (0..100).for_each(|place| _ = append(&log, batch(place)));
    log.make_durable().await.unwrap();
    calls.lock().unwrap().clear();
    store.move_log(log.id(), Path::new(B)).unwrap();
    moved(&store).await;
    assert!(host.disk.exists(Path::new("/b/t-0")));
    check(&log, &host, 100).await;
    // The pace is called before and after each call.
    let calls = calls.lock().unwrap();
    assert_eq!(calls.iter().filter(|call| **call == DiskCall::Sync).count(), 2);
    assert!(calls.len() < 100, "{calls:?}");
}
