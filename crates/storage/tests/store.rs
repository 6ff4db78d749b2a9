//! The store on a real disk: append, roll, read, truncate, close and open again.

use std::path::Path;
use std::sync::Arc;

use crate::support::*;
use millrace_host::disk::sim::SimDisk;
use millrace_model::{BrokerEpoch, Durability, LeaderEpoch, Offset, Timestamp};
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;
use millrace_storage::PreviousBatch::{self, Sent, Unknown};
use millrace_storage::{AppendError, Log, LogSettings, ReadError, Store};

fn small() -> LogSettings {
    LogSettings { segment_bytes: 600, index_interval_bytes: 100, ..LogSettings::default() }
}

/// Finds records by time in a log of 50 batches that begin ten milliseconds apart.
async fn check_times(log: &Log) {
    for (time, offset) in [(0, 0), (1_000, 0), (1_001, 1), (1_255, 78), (1_492, 149)] {
        let found = log.offset_for_timestamp(Timestamp(time)).await.unwrap().unwrap();
        assert_eq!(found.0, Offset(offset), "{time}");
    }
    assert_eq!(log.offset_for_timestamp(Timestamp(1_493)).await.unwrap(), None);
    let max = log.max_timestamp().await.unwrap().unwrap();
    assert_eq!((max.0, max.1), (Offset(149), Timestamp(1_492)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appended_batches_are_read_from_memory_and_from_files() {
    let dir = tempfile::tempdir().unwrap();
    let told = Arc::new(Told::default());
    let host = real_host();
    let mut options = options(dir.path(), host.clone(), told.clone());
    options.tail_budget_bytes = 500;
    let (store, report) = Store::open(options.clone()).await.unwrap();
    assert_eq!(report.logs, 0);
    let id = partition(1, 0);
    let log = store.create(id, &topic("t"), small()).await.unwrap();
    let mut expected = Vec::new();
    for n in 0..50u8 {
        let batch = Batch { seed: n, timestamp: 1_000 + i64::from(n) * 10, ..Batch::default() };
        let appended = append(&log, batch);
        assert_eq!(appended.first, Offset(i64::from(n) * 3));
        expected.extend_from_slice(&batch.stored(i64::from(n) * 3, 0));
    }
    log.make_durable().await.unwrap();
    assert_eq!(log.bounds().durable_end, Offset(150));
    // Batches may leave memory once they are reported durable.
    while store.tail_bytes() > 500 {
        tokio::task::yield_now().await;
    }
    assert_eq!(log.size_bytes(), expected.len() as u64);
    for bite in [0, 100, 300, 5_000] {
        assert_eq!(read_all(&log, &host, Offset(0), Offset(150), bite).await, expected, "{bite}");
    }
    check_times(&log).await;

    log.truncate_to(Offset(100)).await.unwrap();
    assert_eq!(log.bounds().log_end, Offset(99));
    expected.truncate(expected.len() / 50 * 33);
    assert_eq!(read_all(&log, &host, Offset(0), Offset(99), 300).await, expected);
    append(&log, Batch::default());
    expected.extend_from_slice(&Batch::default().stored(99, 0));
    log.note_high_watermark(Offset(60));
    store.close(BrokerEpoch(7)).await.unwrap();
    drop((store, log));

    let (store, report) = reopen(&options).await;
    assert_eq!((report.logs, report.scanned_segments), (1, 0), "{report:?}");
    assert_eq!(report.clean_shutdown, Some(BrokerEpoch(7)));
    let log = store.log(id).unwrap();
    assert_eq!(log.bounds().log_end, Offset(102));
    assert_eq!(log.high_watermark_checkpoint(), Offset(60));
    assert_eq!(log.last_epoch(), LeaderEpoch(0));
    assert_eq!(read_all(&log, &host, Offset(0), Offset(102), 300).await, expected);
    store.delete(id).await.unwrap();
    assert!(!dir.path().join("t-0").exists());
    assert!(told.offline.lock().unwrap().is_empty());
}

/// A leader appended batches of a producer, lost its leadership and the batches, and leads again. A
/// later batch that was on its way must not be appended before them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_must_first_send_its_truncated_batches_again() {
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), real_host(), Arc::new(Told::default()));
    let (store, _) = Store::open(options).await.unwrap();
    let log = store.create(partition(1, 0), &topic("t"), small()).await.unwrap();
    let sent = |first: i32, epoch: i16| Batch { producer: (7, epoch, first), ..Batch::default() };
    let again = |first, epoch, previous: PreviousBatch| {
        append_after(&log, sent(first, epoch).bytes(), LeaderEpoch(2), previous)
    };
    let is_missing = |refused| matches!(refused, Err(AppendError::PreviousBatchMissing));
    append(&log, Batch::default());
    for end in [3, 0] {
        for first in [0, 3, 6] {
            append(&log, sent(first, 0));
        }
        log.truncate_to(Offset(end)).await.unwrap();
        for late in [3, 6, 9] {
            assert!(is_missing(again(late, 0, Sent)), "{late}");
        }
        assert_eq!(again(0, 0, Unknown).unwrap().first, Offset(end));
        assert_eq!(again(3, 0, Sent).unwrap().first, Offset(end + 3));
        log.truncate_to(Offset(end)).await.unwrap();
        assert_eq!(again(0, 1, Unknown).unwrap().first, Offset(end), "a new epoch");
        log.truncate_to(Offset(end)).await.unwrap();
    }
    // A log that still knows the producer must not answer OUT_OF_ORDER_SEQUENCE_NUMBER then.
    for first in [0, 3, 6] {
        append(&log, sent(first, 0));
    }
    log.truncate_to(Offset(3)).await.unwrap();
    assert!(is_missing(again(6, 0, Sent)));
    assert_eq!(again(3, 0, Sent).unwrap().first, Offset(3));
    let gap = again(9, 0, Unknown);
    assert!(matches!(gap, Err(AppendError::OutOfOrderSequence(_))), "{gap:?}");
}

/// Kafka forgets all but the last five batches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifteen_batches_and_the_last_of_earlier_leaders_are_remembered() {
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), real_host(), Arc::new(Told::default()));
    let (store, _) = Store::open(options).await.unwrap();
    let log = store.create(partition(1, 0), &topic("t"), small()).await.unwrap();
    let send = |first: i32, count: i32, epoch: i32| {
        let batch = Batch { producer: (7, 0, first), count, ..Batch::default() };
        append_after(&log, batch.bytes(), LeaderEpoch(epoch), Unknown)
    };
    // The first leader appends ten batches, and the second thirty.
    for first in (0..120).step_by(3) {
        assert!(!send(first, 3, i32::from(first >= 30)).unwrap().duplicate);
    }
    for first in [15, 27, 75, 102, 105, 117] {
        let known = send(first, 3, 1).unwrap();
        assert!(known.duplicate);
        assert_eq!((known.first.0, known.last.0), (first.into(), i64::from(first) + 2));
    }
    for (first, count) in [(0, 3), (12, 3), (30, 3), (72, 3), (105, 2), (102, 6), (121, 3)] {
        let refused = send(first, count, 1);
        assert!(matches!(refused, Err(AppendError::OutOfOrderSequence(_))), "{refused:?}");
    }
}

/// Records that other replicas deleted meanwhile were committed, so their producer continues.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_of_the_log_behind_its_end_truncates_no_producer() {
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), real_host(), Arc::new(Told::default()));
    let (store, _) = Store::open(options).await.unwrap();
    let id = partition(1, 0);
    let name = topic("t");
    let log = store.create(id, &name, small()).await.unwrap();
    let sent = |first| Batch { producer: (7, 0, first), ..Batch::default() };
    append(&log, sent(0));
    log.restart_at(Offset(30)).await.unwrap();
    assert_eq!(append(&log, sent(27)).first, Offset(30));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_was_not_closed_is_recovered() {
    let dir = tempfile::tempdir().unwrap();
    let told = Arc::new(Told::default());
    let host = real_host();
    let options = options(dir.path(), host.clone(), told.clone());
    let (store, _) = Store::open(options.clone()).await.unwrap();
    let log = store.create(partition(1, 0), &topic("t"), small()).await.unwrap();
    let mut expected = Vec::new();
    for n in 0..20u8 {
        let batch = Batch { seed: n, producer: (7, 0, i32::from(n) * 3), ..Batch::default() };
        append(&log, batch);
        expected.extend_from_slice(&batch.stored(i64::from(n) * 3, 0));
    }
    log.make_durable().await.unwrap();
    let mut relaxed = small();
    relaxed.durability = Durability::PageCache;
    log.reconfigure(relaxed);
    drop((store, log));

    let (store, report) = reopen(&options).await;
    assert!(report.scanned_segments > 1, "{report:?}");
    assert_eq!(report.clean_shutdown, None);
    let log = store.log(partition(1, 0)).unwrap();
    assert_eq!(read_all(&log, &host, Offset(0), Offset(60), 1).await, expected);
    let producers = log.producers();
    assert_eq!((producers.len(), producers[0].last_sequence.0), (1, 59));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_in_compressed_batches_are_found_by_timestamp() {
    let dir = tempfile::tempdir().unwrap();
    let told = Arc::new(Told::default());
    let host = real_host();
    let (store, _) = Store::open(options(dir.path(), host, told)).await.unwrap();
    let id = partition(1, 0);
    let log = store.create(id, &topic("t"), small()).await.unwrap();
    for codec in [Compression::Gzip, Compression::Zstd] {
        let mut batch = BatchBuilder::compressed(codec);
        let start = 1_000 * log.bounds().log_end.get();
        for time in [10, 40, 20, 30] {
            batch.push(Timestamp(start + time), None, Some(b"v"), &[]);
        }
        let built = batch.build().unwrap();
        append_as_leader(&log, built, LeaderEpoch(0), Timestamp(1)).unwrap();
    }
    for (time, offset) in [(0, 0), (11, 1), (40, 1), (41, 4), (4_021, 5)] {
        let found = log.offset_for_timestamp(Timestamp(time)).await.unwrap();
        assert_eq!(found.unwrap().0, Offset(offset), "{time}");
    }
    let max = log.max_timestamp().await.unwrap().unwrap();
    assert_eq!((max.0, max.1), (Offset(5), Timestamp(4_040)));
}

#[tokio::test(start_paused = true)]
async fn a_batch_beyond_the_readers_memory_is_not_read() {
    let sim = SimDisk::new(1);
    let host = sim_host(&sim, 1);
    let options = options(Path::new("/a"), host.clone(), Arc::new(Told::default()));
    let (store, _) = Store::open(options.clone()).await.unwrap();
    let log = store.create(partition(1, 0), &topic("t"), LogSettings::default()).await.unwrap();
    append(&log, Batch::default());
    append(&log, Batch::default());
    store.close(BrokerEpoch(1)).await.unwrap();
    drop((log, store));

    let (store, _) = Store::open(options).await.unwrap();
    let log = store.log(partition(1, 0)).unwrap();
    let size = Batch::default().bytes().len();
    // The first batch needs a search. The second one follows an earlier read.
    for from in [Offset(0), Offset(3)] {
        let load = |room| {
            let plan = log.read(from, 1, Offset(6), true).unwrap();
            plan.within(room).load_verified(&host.tasks)
        };
        let refused = load(size - 1).await;
        assert!(
            matches!(refused, Err(ReadError::NoRoom { bytes }) if bytes == size),
            "{refused:?}"
        );
        assert_eq!(load(size).await.unwrap().concat().len(), size);
    }
}
