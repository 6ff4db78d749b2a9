//! Old segments are deleted, by time and by size, and none too early.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{read_file, replace_file};
use millrace_host::{Clock, Host};
use millrace_model::{BrokerEpoch, LeaderEpoch, Offset, Timestamp};
use millrace_storage::{DirectoryHealth, Log, LogSettings, ReadError, Store};

use crate::support::*;

const HOUR_MS: i64 = 3_600_000;

struct Machine {
    sim: SimDisk,
    store: Store,
    host: Host,
    jumped: Arc<AtomicI64>,
    log: Arc<Log>,
}

impl Machine {
    async fn start(settings: LogSettings) -> Machine {
        let sim = SimDisk::new(1);
        let (host, jumped) = host_with_clock(&sim, 1);
        Machine::on(sim, host, jumped, settings).await
    }

    async fn on(
        sim: SimDisk,
        host: Host,
        jumped: Arc<AtomicI64>,
        settings: LogSettings,
    ) -> Machine {
        let mut options = options(Path::new("/data"), host.clone(), Arc::new(Told::default()));
        options.retention_check_interval = Duration::from_secs(10);
        options.initial_task_delay = Duration::ZERO;
        options.default_settings = settings.clone();
        let (store, report) = Store::open(options).await.unwrap();
        assert!(report.failed.is_empty(), "{report:?}");
        let name = topic("t");
        let log = store.create(partition(1, 0), &name, settings).await.unwrap();
        Machine { sim, store, host, jumped, log }
    }

    /// Two segments with one batch of three records each, at these times.
    async fn fill(&self, times: &[i64]) {
        for time in times {
            let batch = Batch { timestamp: *time, value_bytes: 60, ..Batch::default() };
            append(&self.log, batch);
        }
        self.log.make_durable().await.unwrap();
        self.log.note_high_watermark(self.log.bounds().log_end);
    }

    fn start_of_log(&self) -> i64 {
        self.log.bounds().log_start.0
    }

    fn files(&self, suffix: &str) -> Vec<String> {
        let entries = self.sim.mount().list(Path::new("/data/t-0")).unwrap();
        let names = entries.into_iter().map(|entry| entry.name);
        names.filter(|name| name.ends_with(suffix)).collect()
    }
}

/// Each batch fills a segment.
fn settings() -> LogSettings {
    LogSettings {
        segment_bytes: 300,
        retention_ms: HOUR_MS,
        timestamp_after_max_ms: i64::MAX,
        ..LogSettings::default()
    }
}

async fn pass(span: Duration) {
    tokio::time::sleep(span).await;
}

const A_CHECK: Duration = Duration::from_secs(11);

#[tokio::test(start_paused = true)]
async fn old_segments_are_deleted_by_record_time_and_their_files_later() {
    let machine = Machine::start(settings()).await;
    // The second segment is the newest, so those behind it stay until it is deleted.
    let times = [0, 20 * 60_000, 0, 0].map(|late| NOW.0 + late);
    machine.fill(&times).await;
    pass(Duration::from_secs(3_595)).await;
    assert_eq!(machine.start_of_log(), 0);
    pass(A_CHECK + A_CHECK).await;
    assert_eq!(machine.start_of_log(), 3);
    assert_eq!(machine.files("0000.log.deleted").len(), 1);
    pass(Duration::from_secs(70)).await;
    assert_eq!(machine.files(".deleted"), Vec::<String>::new());
    pass(Duration::from_secs(20 * 60)).await;
    // All segments are too old, also the active one. An empty one replaces it.
    assert_eq!(machine.start_of_log(), 12);
    assert_eq!(machine.log.bounds().log_end, Offset(12));
    assert_eq!(machine.log.durable_log_start(), Offset(12));
    machine.fill(&[NOW.0 + HOUR_MS * 2]).await;
    assert_eq!(machine.files(".log"), ["00000000000000000012.log"]);
    let read = read_all(&machine.log, &machine.host, Offset(12), Offset(15), 100).await;
    assert_eq!(next_offset(&read), Offset(15));

    let after = machine.sim.synced_copy();
    let (host, jumped) = host_with_clock(&after, 1);
    let machine = Machine::on(after, host, jumped, settings()).await;
    let bounds = machine.log.bounds();
    assert_eq!((bounds.log_start, bounds.log_end), (Offset(12), Offset(15)));
}

#[tokio::test(start_paused = true)]
async fn segments_beyond_the_size_limit_are_deleted_unless_uncommitted() {
    let machine = Machine::start(LogSettings { retention_bytes: 600, ..settings() }).await;
    machine.fill(&[NOW.0; 6]).await;
    let size = machine.log.size_bytes() / 6;
    machine.log.note_high_watermark(Offset(4));
    pass(A_CHECK).await;
    // The log start never moves back.
    machine.log.note_high_watermark(Offset(18));
    assert_eq!(machine.start_of_log(), 3);
    pass(A_CHECK).await;
    let left = machine.log.size_bytes() / size;
    assert!((600 / size..=600 / size + 1).contains(&left), "{left}");
    assert_eq!(machine.start_of_log(), 18 - 3 * left as i64);
    drop(machine.store);
}

/// The log start after a clean stop of a log with three segments, a change of one of them, and a check.
async fn start_after_change(settings: LogSettings, base: i64, change: fn(&mut Vec<u8>)) -> i64 {
    let machine = Machine::start(settings.clone()).await;
    machine.fill(&[NOW.0; 3]).await;
    restart_with_change(machine, settings, base, change).await
}

async fn restart_with_change(
    machine: Machine,
    settings: LogSettings,
    base: i64,
    change: fn(&mut Vec<u8>),
) -> i64 {
    let Machine { sim, store, host, jumped, log } = machine;
    store.close(BrokerEpoch(1)).await.unwrap();
    drop((store, log));
    let disk = sim.mount();
    let path = Path::new("/data/t-0").join(format!("{base:020}.log"));
    let mut bytes = read_file(disk.as_ref(), &path, u64::MAX).unwrap().to_vec();
    change(&mut bytes);
    replace_file(disk.as_ref(), &path, bytes.into()).unwrap();
    let machine = Machine::on(sim, host, jumped, settings).await;
    pass(A_CHECK).await;
    machine.start_of_log()
}

#[tokio::test(start_paused = true)]
async fn a_flipped_bit_in_a_timestamp_makes_no_segment_old() {
    const MAX_TIMESTAMP_AT: usize = 35;
    let clear_highest_bit = |bytes: &mut Vec<u8>| bytes[MAX_TIMESTAMP_AT + 2] = 0;
    assert_eq!(start_after_change(settings(), 0, clear_highest_bit).await, 0);
}

#[tokio::test(start_paused = true)]
async fn bytes_behind_the_last_batch_of_a_segment_do_not_count_for_the_size_limit() {
    let limited = LogSettings { retention_bytes: 2_000, ..settings() };
    assert_eq!(start_after_change(limited, 3, |bytes| bytes.resize(5_000, 0)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn batches_that_a_segment_holds_twice_do_not_count_for_the_size_limit() {
    for base in [3, 6] {
        let limited = LogSettings { retention_bytes: 2_000, ..settings() };
        let repeat = |bytes: &mut Vec<u8>| *bytes = bytes.repeat(20);
        assert_eq!(start_after_change(limited, base, repeat).await, 0, "segment {base}");
    }
}

/// The batches have one size, so the last entry of the index still names the start of one.
#[tokio::test(start_paused = true)]
async fn batches_that_are_repeated_before_the_last_index_entry_do_not_count_either() {
    let size = Batch { value_bytes: 60, ..Batch::default() }.bytes().len();
    let limited = LogSettings {
        segment_bytes: 10 * size as u64,
        index_interval_bytes: 1,
        retention_bytes: 16 * size as i64,
        ..settings()
    };
    let machine = Machine::start(limited.clone()).await;
    machine.fill(&[NOW.0; 24]).await;
    let repeat = |bytes: &mut Vec<u8>| *bytes = [&bytes[..3 * bytes.len() / 10], bytes].concat();
    assert_eq!(restart_with_change(machine, limited, 30, repeat).await, 0);
}

#[tokio::test(start_paused = true)]
async fn without_cleanup_policy_delete_all_segments_stay() {
    let machine =
        Machine::start(LogSettings { retention_bytes: 0, delete: false, ..settings() }).await;
    machine.fill(&[NOW.0; 4]).await;
    pass(Duration::from_secs(2 * 3_600)).await;
    assert_eq!(machine.start_of_log(), 0);
    // Another policy applies at the next check.
    machine.log.reconfigure(settings());
    pass(A_CHECK).await;
    assert_eq!(machine.start_of_log(), 12);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_jumps_an_hour_deletes_nothing() {
    let machine = Machine::start(settings()).await;
    machine.fill(&[NOW.0; 4]).await;
    pass(A_CHECK).await;
    machine.jumped.store(2 * HOUR_MS, Ordering::Relaxed);
    pass(Duration::from_secs(3_500)).await;
    assert_eq!(machine.start_of_log(), 0);
    machine.jumped.store(0, Ordering::Relaxed);
    pass(Duration::from_secs(60)).await;
    assert_eq!(machine.start_of_log(), 0);
    pass(Duration::from_secs(60)).await;
    assert_eq!(machine.start_of_log(), 12);
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_removes_deleted_files_at_once() {
    let machine = Machine::start(settings()).await;
    machine.fill(&[NOW.0; 4]).await;
    machine.sim.set_capacity(machine.sim.used() + 100);
    append(&machine.log, Batch::default());
    pass(Duration::from_secs(1)).await;
    assert!(machine.store.directories()[0].health == DirectoryHealth::LowSpace);
    machine.log.advance_log_start(Offset(9));
    pass(Duration::from_secs(2)).await;
    assert!(machine.store.directories()[0].health == DirectoryHealth::Healthy);
    assert_eq!(machine.log.bounds().durable_end, Offset(15));
}

/// The clients' timestamps are far in the past: they do not decide when a producer expires.
#[tokio::test(start_paused = true)]
async fn a_silent_producer_expires_by_the_clock_of_the_broker() {
    let sim = SimDisk::new(1);
    let (host, _) = host_with_clock(&sim, 1);
    let clock = host.clock.clone();
    let mut options = options(Path::new("/data"), host, Arc::new(Told::default()));
    options.producer_expiration = Duration::from_secs(600);
    options.recovery_checkpoint_interval = Duration::from_secs(10);
    let (store, _) = Store::open(options.clone()).await.unwrap();
    let name = topic("t");
    let log = store.create(partition(1, 0), &name, settings());
    let log = log.await.unwrap();
    let append = |producer: i64| {
        let batch = Batch { producer: (producer, 0, 0), timestamp: 1, ..Batch::default() };
        append_as_leader(&log, batch.bytes(), LeaderEpoch(0), clock.wall()).unwrap()
    };
    let known = |log: &Log| -> Vec<i64> {
        let producers = log.producers().into_iter();
        producers.map(|producer| producer.id.0).collect()
    };
    append(7);
    pass(Duration::from_secs(300)).await;
    append(8);
    assert!(append(7).duplicate);
    pass(Duration::from_secs(290)).await;
    assert_eq!(known(&log), [7, 8]);
    pass(Duration::from_secs(25)).await;
    assert_eq!(known(&log), [8]);
    // A producer that is not known may begin with any number; its batch is no duplicate.
    assert!(!append(7).duplicate && known(&log) == [7, 8]);
    // A shorter time holds from the next checkpoint on.
    store.set_producer_expiration(Duration::from_secs(60));
    pass(Duration::from_secs(25)).await;
    assert_eq!(known(&log), [7]);
    log.make_durable().await.unwrap();
    // A start does not know when the batches were appended that it reads again. It forgets no
    // producer before its time would be over.
    sim.crash();
    drop((log, store));
    options.host = host_with_clock(&sim, 1).0;
    options.producer_expiration = Duration::from_secs(60);
    let (store, _) = Store::open(options).await.unwrap();
    let log = store.log(partition(1, 0)).unwrap();
    pass(Duration::from_secs(45)).await;
    assert_eq!(known(&log), [7, 8]);
    pass(Duration::from_secs(30)).await;
    assert_eq!(known(&log), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_sent_again_is_a_duplicate_although_its_timestamps_are_old() {
    const DAY_MS: i64 = 86_400_000;
    let sim = SimDisk::new(1);
    let open = async || {
        let (host, ahead) = host_with_clock(&sim, 1);
        ahead.store(30 * DAY_MS, Ordering::Relaxed);
        let clock = host.clock.clone();
        let options = options(Path::new("/data"), host, Arc::new(Told::default()));
        (Store::open(options).await.unwrap().0, clock)
    };
    let batch = |sequence| Batch { producer: (7, 0, sequence), timestamp: 1, ..Batch::default() };
    let (mut store, mut clock) = open().await;
    let id = partition(1, 0);
    let mut log = store.create(id, &topic("t"), settings()).await.unwrap();
    let send = |log: &Log, clock: &Clock, sequence| {
        let bytes = batch(sequence).bytes();
        append_as_leader(log, bytes, LeaderEpoch(0), clock.wall()).unwrap()
    };
    // Enough for snapshots of closed segments.
    for n in 0..8 {
        assert!(!send(&log, &clock, 3 * n).duplicate);
    }
    log.make_durable().await.unwrap();
    for stop in ["none", "clean", "crash"] {
        match stop {
            "clean" => store.close(BrokerEpoch(1)).await.unwrap(),
            "crash" => sim.crash(),
            _ => {}
        }
        if stop != "none" {
            drop((log, store));
            sim.kill();
            (store, clock) = open().await;
            log = store.log(id).unwrap();
        }
        // Checkpoints are written every minute.
        pass(Duration::from_secs(200)).await;
        for n in 3..8 {
            let again = send(&log, &clock, 3 * n);
            assert!(again.duplicate, "stop: {stop}, batch {n}");
            assert_eq!(again.first, Offset(3 * i64::from(n)));
        }
        assert_eq!(log.bounds().log_end, Offset(24), "stop: {stop}");
    }
}

/// Readers stop at this offset. No record behind it is deleted.
const LAST: i64 = 900;

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn reads_during_deletion_return_batches_or_out_of_range() {
    let folder = tempfile::tempdir().unwrap();
    let host = real_host();
    let told = Arc::new(Told::default());
    let options = options(folder.path(), host.clone(), told.clone());
    let (store, _) = Store::open(options).await.unwrap();
    let settings = LogSettings { file_delete_delay_ms: 0, index_interval_bytes: 1, ..settings() };
    let name = topic("t");
    let log = store.create(partition(1, 0), &name, settings);
    let log = log.await.unwrap();
    for n in 0..LAST / 3 {
        let batch = Batch { timestamp: NOW.0 + n * 10, seed: n as u8, ..Batch::default() };
        append(&log, batch);
    }
    log.make_durable().await.unwrap();
    log.note_high_watermark(Offset(LAST));
    let reader = |step: i64| {
        let log = log.clone();
        let host = host.clone();
        tokio::spawn(async move {
            let mut got = 0;
            let mut gone = 0;
            let mut n = 0;
            while log.bounds().log_start < Offset(LAST - 3) {
                n = (n + step) % (LAST / 3);
                let start = log.bounds().log_start;
                let read = match log.read(Offset(n * 3), 1, Offset(LAST), true) {
                    Ok(plan) => plan.load(&host.tasks).await,
                    Err(error) => Err(error),
                };
                match read {
                    Ok(loaded) => {
                        assert_eq!(next_offset(&loaded.concat()), Offset(n * 3 + 3));
                        got += 1;
                    }
                    Err(ReadError::OutOfRange { from, .. }) => {
                        assert!(from < log.bounds().log_start, "{from}");
                        gone += 1;
                    }
                    Err(error) => panic!("{error}"),
                }
                let time = Timestamp(NOW.0 + n * 10);
                let (at, _, _) = log.offset_for_timestamp(time).await.unwrap().unwrap();
                assert!(at >= start && at >= Offset(n * 3), "{at} {start}");
            }
            (got, gone)
        })
    };
    let readers = [reader(1), reader(7), reader(101)];
    for start in 1..=LAST / 3 - 1 {
        log.advance_log_start(Offset(start * 3));
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    for reader in readers {
        let (got, gone) = reader.await.unwrap();
        assert!(got > 0 && gone > 0, "{got} {gone}");
    }
    assert_eq!(*told.offline.lock().unwrap(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn an_epoch_whose_records_were_deleted_ends_where_the_first_newer_one_begins() {
    let machine = Machine::start(LogSettings { retention_ms: -1, ..settings() }).await;
    for epoch in [2, 2, 5, 6] {
        let bytes = Batch { value_bytes: 60, ..Batch::default() }.bytes();
        append_as_leader(&machine.log, bytes, LeaderEpoch(epoch), NOW).unwrap();
    }
    machine.log.make_durable().await.unwrap();
    machine.log.note_high_watermark(Offset(12));
    let check = |log: &Log, expected: [(i32, i32, i64); 5]| {
        for (asked, epoch, end) in expected {
            let found = log.epoch_end_for_clients(LeaderEpoch(asked));
            assert_eq!(found, Some((LeaderEpoch(epoch), Offset(end))), "epoch {asked}");
        }
    };
    check(&machine.log, [(1, 1, 0), (2, 2, 6), (4, 2, 6), (5, 5, 9), (7, 6, 12)]);
    machine.log.advance_log_start(Offset(7));
    let after_deletion = [(1, 1, 7), (2, 2, 7), (4, 4, 7), (5, 5, 9), (7, 6, 12)];
    check(&machine.log, after_deletion);
    // Replicas still restart a log whose epochs the leader does not have.
    assert_eq!(machine.log.end_offset_for(LeaderEpoch(2)), (LeaderEpoch::NONE, Offset(7)));
    while machine.log.durable_log_start() < Offset(7) {
        pass(Duration::from_millis(10)).await;
    }
    check(&machine.log, after_deletion);
    machine.log.advance_log_start(Offset(12));
    check(&machine.log, [(1, 1, 12), (2, 2, 12), (5, 5, 12), (6, 6, 12), (7, 6, 12)]);

    machine.log.restart_at(Offset(20)).await.unwrap();
    assert_eq!(machine.log.epoch_end_for_clients(LeaderEpoch(2)), None);
    machine.log.start_epoch(LeaderEpoch(8));
    check(&machine.log, [(0, 0, 20), (2, 2, 20), (7, 7, 20), (8, 8, 20), (9, 8, 20)]);
    assert_eq!(machine.log.epoch_end_for_clients(LeaderEpoch::NONE), None);
}

#[tokio::test(start_paused = true)]
async fn segments_without_timestamps_do_not_expire_at_a_restart() {
    let settings = LogSettings { retention_ms: 60_000, ..settings() };
    let machine = Machine::start(settings.clone()).await;
    for _ in 0..3 {
        let timestamp = Timestamp::NONE.0;
        append(&machine.log, Batch { count: 1, timestamp, value_bytes: 60, ..Batch::default() });
    }
    machine.fill(&[NOW.0]).await;
    machine.store.close(BrokerEpoch(1)).await.unwrap();

    let machine = Machine::on(machine.sim, machine.host, machine.jumped, settings).await;
    pass(A_CHECK).await;
    assert_eq!(machine.start_of_log(), 0);
    pass(Duration::from_secs(60) + A_CHECK).await;
    assert_eq!(machine.start_of_log(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_high_watermark_checkpoint_is_retried_after_a_full_disk() {
    let machine = Machine::start(settings()).await;
    machine.fill(&[NOW.0]).await;
    machine.sim.set_capacity(machine.sim.used());
    pass(A_CHECK).await;
    machine.sim.set_capacity(u64::MAX);
    pass(A_CHECK).await;

    let after = machine.sim.synced_copy();
    let (host, jumped) = host_with_clock(&after, 1);
    let machine = Machine::on(after, host, jumped, settings()).await;
    assert_eq!(machine.log.high_watermark_checkpoint(), Offset(3));
}
