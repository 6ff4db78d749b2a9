//! Logs that sleep and wake: what survives, what it costs, and when the store asks for a wake.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Host;
use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_host::disk::{read_file, replace_file};
use millrace_model::{
    BrokerEpoch, DirectoryId, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId,
    Sequence, Timestamp, Uuid,
};
use millrace_protocol::batch::{BatchBuilder, BatchOptions};
use millrace_storage::{
    AppendError, Log, LogDirectory, LogSettings, Presence, RecoveryReport, SleepRefusal,
    StorageError, Store, StoreOptions,
};

use crate::support::*;

pub const TABLE: &str = "/data/millrace.replicas";
/// Long enough for every periodic task to run.
pub const A_WHILE: Duration = Duration::from_millis(900);

/// A store on a simulated disk, in which logs may sleep.
pub struct Machine {
    pub sim: SimDisk,
    pub host: Host,
    pub told: Arc<Told>,
    pub store: Store,
    pub report: RecoveryReport,
    paths: &'static [&'static str],
}

pub fn settings() -> LogSettings {
    LogSettings { segment_bytes: 700, retention_ms: -1, ..LogSettings::default() }
}

pub fn id(index: i32) -> PartitionId {
    partition(1, index)
}

impl Machine {
    pub async fn new() -> Machine {
        Machine::on(SimDisk::new(1), &["/data"]).await
    }

    pub async fn on(sim: SimDisk, paths: &'static [&'static str]) -> Machine {
        let run = 1 + sim.crashes();
        let host = crate::encrypted::with_keys(host_with_clock(&sim, run).0, &sim);
        let told = Arc::new(Told::default());
        let directory = |(path, number): (&&str, u8)| LogDirectory {
            path: path.into(),
            id: DirectoryId(Uuid([number; 16])),
        };
        let directories = paths.iter().zip(1..).map(directory).collect();
        let mut options = StoreOptions::new(directories, host.clone(), told.clone());
        options.runs.current = run;
        options.default_settings = settings();
        options.initial_task_delay = Duration::ZERO;
        options.retention_check_interval = Duration::from_millis(300);
        options.recovery_checkpoint_interval = Duration::from_millis(400);
        options.high_watermark_checkpoint_interval = Duration::from_millis(400);
        options.scrub_interval = Duration::from_secs(10);
        options.cleaner.backoff = Duration::from_millis(300);
        options.reserve_bytes = Some(0);
        let (store, report) = Store::open(options).await.unwrap();
        Machine { sim, host, told, store, report, paths }
    }

    /// Stops cleanly, lets `meanwhile` change the files, and starts again.
    pub async fn restart(self, meanwhile: impl FnOnce(&Machine)) -> Machine {
        self.store.close(BrokerEpoch(1)).await.unwrap();
        meanwhile(&self);
        self.sim.kill();
        Machine::on(self.sim, self.paths).await
    }

    pub async fn crash(self) -> Machine {
        self.sim.crash();
        Machine::on(self.sim, self.paths).await
    }

    pub async fn wake(&self, index: i32) -> Result<Arc<Log>, StorageError> {
        self.store.create(id(index), &topic("t"), settings()).await
    }

    /// A log with so many more committed batches of three records.
    pub async fn write(&self, index: i32, batches: usize) -> Arc<Log> {
        let log = self.wake(index).await.unwrap();
        (0..batches).for_each(|_| _ = append(&log, Batch { timestamp: NOW.0, ..Batch::default() }));
        commit(&log).await;
        log
    }

    pub async fn write_and_sleep(&self, index: i32, batches: usize) {
        put_to_sleep(&self.store, &self.write(index, batches).await).await.unwrap();
    }

    pub fn presence(&self, index: i32) -> &'static str {
        match self.store.presence(id(index), &topic("t"), None) {
            Presence::Awake(_) => "awake",
            Presence::Dormant(_) => "dormant",
            Presence::Empty => "empty",
            Presence::Unavailable => "unavailable",
        }
    }

    pub fn read(&self, path: &str) -> Vec<u8> {
        read_file(&*self.host.disk, Path::new(path), u64::MAX).unwrap()
    }

    pub fn names(&self, path: &str) -> Vec<String> {
        let entries = self.host.disk.list(Path::new(path)).unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    pub fn take_wanted(&self) -> Vec<PartitionId> {
        let mut wanted = std::mem::take(&mut *self.told.wanted.lock().unwrap());
        wanted.sort();
        wanted.dedup();
        wanted
    }
}

/// Both steps of falling asleep, with nothing between them.
pub async fn put_to_sleep(store: &Store, log: &Arc<Log>) -> Result<(), SleepRefusal> {
    store.prepare_sleep(log).await?;
    store.try_sleep(log)
}

pub async fn commit(log: &Log) {
    log.make_durable().await.unwrap();
    log.note_high_watermark(log.bounds().log_end);
}

/// Runs a task for each index at once.
pub async fn for_all<F>(count: i32, task: impl Fn(i32) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let tasks: Vec<_> = (0..count).map(|index| tokio::spawn(task(index))).collect();
    for task in tasks {
        task.await.unwrap();
    }
}

#[test]
fn a_log_that_was_not_prepared_does_not_sleep() {
    simulate(async {
        let sim = SimDisk::new(1);
        let options = options(Path::new("/data"), sim_host(&sim, 1), Arc::default());
        let (store, _) = Store::open(options).await.unwrap();
        let log = store.create(id(0), &topic("t"), settings()).await.unwrap();
        assert!(store.try_sleep(&log).is_err());
        store.delete(id(0)).await.unwrap();
        store.close(BrokerEpoch(1)).await.unwrap();
    });
}

#[test]
fn offsets_epochs_and_producers_survive_sleep_and_a_power_cut() {
    simulate(async {
        let machine = Machine::new().await;
        assert_eq!(machine.presence(0), "empty");
        let log = machine.wake(0).await.unwrap();
        let batch = |number: i32| Batch { producer: (7, 0, 3 * number), ..Batch::default() };
        for number in 0..4 {
            append_as_leader(&log, batch(number).bytes(), LeaderEpoch(number), NOW).unwrap();
        }
        log.start_epoch(LeaderEpoch(9));
        commit(&log).await;
        log.advance_log_start(Offset(4));
        tokio::time::sleep(A_WHILE).await;
        let size = log.size_bytes();
        put_to_sleep(&machine.store, &log).await.unwrap();
        assert!(matches!(
            log.append_as_follower(Offset(12), batch(4).stored(12, 9)),
            Err(AppendError::Busy)
        ));
        tokio::time::sleep(A_WHILE).await;
        assert_eq!((machine.store.open_files(), machine.store.tail_bytes()), (0, 0));
        assert_eq!(Arc::strong_count(&log), 1);

        let machine = machine.crash().await;
        assert_eq!((machine.report.logs, machine.report.dormant), (0, 1));
        assert!(machine.names("/data/t-0").contains(&format!("{:020}.snapshot", 12)));
        let row = machine.store.dormant(id(0)).unwrap();
        assert_eq!((row.log_start, row.log_end, row.size_bytes), (Offset(4), Offset(12), size));
        assert_eq!((row.first_epoch, row.last_epoch), (LeaderEpoch(1), LeaderEpoch(3)));
        assert_eq!(machine.store.metrics().total.bytes, size);
        machine.wake(0).await.unwrap();
        assert_eq!(
            (machine.store.metrics().total.bytes, machine.store.metrics().dormant),
            (size, 0)
        );

        // No checkpoint has seen the woken log yet.
        let machine = machine.crash().await;
        let log = machine.store.log(id(0)).unwrap();
        assert_eq!(
            (log.bounds().log_start, log.high_watermark_checkpoint()),
            (Offset(4), Offset(12))
        );
        assert_eq!(log.last_epoch(), row.last_epoch);
        assert!(append_as_leader(&log, batch(2).bytes(), LeaderEpoch(9), NOW).unwrap().duplicate);
    });
}

#[test]
fn a_log_that_is_not_idle_stays_awake() {
    simulate(async {
        let machine = Machine::new().await;
        let store = &machine.store;
        let log = machine.write(0, 1).await;
        store.prepare_sleep(&log).await.unwrap();
        append(&log, Batch::default());
        assert!(
            matches!(put_to_sleep(store, &log).await, Err(SleepRefusal::NotIdle)),
            "not written"
        );
        log.make_durable().await.unwrap();
        assert!(!log.may_sleep(), "not committed");
        commit(&log).await;
        assert!(matches!(store.try_sleep(&log), Err(SleepRefusal::NotIdle)), "changed");

        let mut open = BatchBuilder::new(BatchOptions {
            base_offset: Offset(6),
            producer_id: ProducerId(3),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(0),
            transactional: true,
            ..BatchOptions::default()
        });
        open.push(NOW, None, Some(b"v"), &[]);
        log.append_as_follower(Offset(6), open.build().unwrap().freeze()).unwrap();
        commit(&log).await;
        assert!(
            matches!(put_to_sleep(store, &log).await, Err(SleepRefusal::NotIdle)),
            "a transaction"
        );
        log.truncate_to(Offset(6)).await.unwrap();
        put_to_sleep(store, &log).await.unwrap();
    });
}

#[test]
fn many_logs_share_the_syncs_of_sleep_and_wake_and_a_start_opens_none() {
    simulate(async {
        const LOGS: i32 = 200;
        let machine = Arc::new(Machine::new().await);
        let write = |index| {
            let machine = machine.clone();
            async move { _ = machine.write(index, 1).await }
        };
        for_all(LOGS, write).await;
        let before = machine.sim.syncs();
        let sleep = |index| {
            let store = machine.store.clone();
            async move { put_to_sleep(&store, &store.log(id(index)).unwrap()).await.unwrap() }
        };
        for_all(LOGS, sleep).await;
        // Each log syncs two indexes, a snapshot, its manifest and its folder. The log directory's syncs are shared.
        let shared = machine.sim.syncs() - before - 5 * LOGS as u64;
        assert!(shared <= 16, "{shared}");
        tokio::time::sleep(A_WHILE).await;

        machine.sim.inject(DiskFault::permanent(DiskOperation::Open, "/t-"));
        let machine = Arc::new(Arc::into_inner(machine).unwrap().crash().await);
        assert_eq!((machine.report.logs, machine.report.dormant), (0, LOGS as usize));
        machine.sim.heal();
        let page = machine.store.dormant_logs(Some(id(9)), 2);
        assert_eq!(page.iter().map(|log| log.id).collect::<Vec<_>>(), [id(10), id(11)]);
        let before = machine.sim.syncs();
        let wake = |index| {
            let machine = machine.clone();
            async move { machine.wake(index).await.unwrap().make_durable().await.unwrap() }
        };
        for_all(LOGS, wake).await;
        assert_eq!(machine.sim.syncs() - before, 1);
    });
}

#[test]
fn sleeping_again_and_again_lets_no_file_grow() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(1, 1).await;
        for _ in 0..3 {
            machine.write_and_sleep(0, 1).await;
        }
        let is_snapshot = |name: &&String| name.ends_with(".snapshot");
        assert_eq!(machine.names("/data/t-0").iter().filter(is_snapshot).count(), 1);
        for _ in 0..700 {
            machine.write_and_sleep(0, 0).await;
        }
        tokio::time::sleep(A_WHILE).await;
        assert!(machine.read(TABLE).len() < 30_000, "700 rounds write 75,000 bytes");
        machine.write(0, 1).await;
        let machine = machine.crash().await;
        assert_eq!((machine.presence(0), machine.presence(1)), ("awake", "dormant"));
        assert_eq!(machine.wake(0).await.unwrap().bounds().log_end, Offset(12));
    });
}

#[test]
fn retention_asks_for_a_wake_when_it_is_due_also_by_new_settings() {
    simulate(async {
        let machine = Machine::new().await;
        let keeping = |retention_ms| LogSettings { retention_ms, ..settings() };
        let log = machine.write(0, 2).await;
        log.reconfigure(keeping(5_000));
        put_to_sleep(&machine.store, &log).await.unwrap();
        machine.write_and_sleep(1, 2).await;
        machine.write_and_sleep(2, 12).await;
        let machine = machine.restart(|_| {}).await;
        machine.store.reconfigure_dormant(id(1), &keeping(3_600_000));
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!(machine.take_wanted(), []);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(machine.take_wanted(), [id(0)]);
        let log = machine.store.create(id(0), &topic("t"), keeping(5_000)).await.unwrap();
        assert_eq!(log.bounds().log_start, Offset(6));
        tokio::time::sleep(A_WHILE).await;
        put_to_sleep(&machine.store, &log).await.unwrap();
        assert_eq!(machine.store.dormant(id(0)).unwrap().last_epoch, LeaderEpoch::NONE);
        assert!(!machine.names("/data/t-0").iter().any(|name| name.ends_with(".log.deleted")));

        machine.take_wanted();
        machine.store.reconfigure_dormant(id(1), &keeping(1_000));
        machine.store.reconfigure_dormant(id(2), &LogSettings { retention_bytes: 1, ..settings() });
        tokio::time::sleep(A_WHILE).await;
        assert_eq!(machine.take_wanted(), [id(1), id(2)]);
        assert_eq!(machine.wake(0).await.unwrap().bounds().log_end, Offset(6));
    });
}

#[test]
fn compaction_asks_for_a_wake_and_keeps_its_offset() {
    simulate(async {
        let machine = Machine::new().await;
        let compacting = LogSettings { compact: true, min_compaction_lag_ms: 5_000, ..settings() };
        let name = topic("t");
        let wake = || machine.store.create(id(0), &name, compacting.clone());
        let log = wake().await.unwrap();
        for _ in 0..30 {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.push(NOW, Some(b"key"), Some(b"value"), &[]);
            append_as_leader(&log, batch.build().unwrap(), LeaderEpoch(0), Timestamp(NOW.0))
                .unwrap();
        }
        commit(&log).await;
        let size = log.size_bytes();
        put_to_sleep(&machine.store, &log).await.unwrap();
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!(machine.take_wanted(), []);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(machine.take_wanted(), [id(0)]);
        let log = wake().await.unwrap();
        while put_to_sleep(&machine.store, &log).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(machine.store.dormant(id(0)).unwrap().size_bytes < size / 2);
        tokio::time::sleep(A_WHILE).await;
        // With its cleaner offset lost, the log would be dirty and refuse.
        put_to_sleep(&machine.store, &wake().await.unwrap()).await.unwrap();
    });
}

#[test]
fn files_from_before_a_compaction_that_return_to_a_dormant_log_are_compacted_again() {
    check_old_files_are_compacted(false);
}

#[test]
fn files_from_before_a_compaction_that_a_start_finds_are_compacted_again() {
    check_old_files_are_compacted(true);
}

fn check_old_files_are_compacted(is_stopped: bool) {
    simulate(async {
        let mut machine = Machine::new().await;
        let log = machine.wake(0).await.unwrap();
        for _ in 0..30 {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.push(NOW, Some(b"key"), Some(b"value"), &[]);
            append_as_leader(&log, batch.build().unwrap(), LeaderEpoch(0), NOW).unwrap();
        }
        commit(&log).await;
        let size = log.size_bytes();
        put_to_sleep(&machine.store, &log).await.unwrap();
        let paths = |machine: &Machine| {
            machine.names("/data/t-0").into_iter().map(|name| format!("/data/t-0/{name}"))
        };
        let old = Vec::from_iter(paths(&machine).map(|path| (machine.read(&path), path)));
        let put_back = |machine: &Machine| {
            let disk = &*machine.host.disk;
            paths(machine).for_each(|path| disk.remove_file(Path::new(&path)).unwrap());
            for (content, path) in old {
                replace_file(disk, Path::new(&path), content.into()).unwrap();
            }
        };
        let compact = async |machine: &Machine| {
            let log = machine.wake(0).await.unwrap();
            log.reconfigure(LogSettings { compact: true, ..settings() });
            commit(&log).await;
            tokio::time::sleep(5 * A_WHILE).await;
            assert!(log.size_bytes() < size / 2, "{} of {size} bytes", log.size_bytes());
            log
        };
        let log = compact(&machine).await;
        if is_stopped {
            machine = machine.restart(put_back).await;
        } else {
            put_to_sleep(&machine.store, &log).await.unwrap();
            put_back(&machine);
        }
        compact(&machine).await;
    });
}

#[test]
fn a_dormant_log_is_deleted_or_set_aside_without_opening_it() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 1).await;
        machine.write_and_sleep(1, 1).await;
        machine.sim.inject(DiskFault::permanent(DiskOperation::Open, "/t-"));
        machine.store.delete(id(0)).await.unwrap();
        machine.store.rename_to_stray(id(1)).await.unwrap();
        assert_eq!(machine.store.metrics().total.bytes, 0);
        let machine = machine.restart(|_| {}).await;
        assert_eq!((machine.presence(0), machine.presence(1)), ("empty", "empty"));
        let mut folders = machine.names("/data");
        folders.retain(|name| name.starts_with("t-"));
        assert!(folders.len() == 1 && folders[0].ends_with("-stray"), "{folders:?}");
    });
}

#[test]
fn a_deletion_that_races_with_a_wake_leaves_nothing() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 1).await;
        let (woken, deleted) = tokio::join!(biased; machine.wake(0), machine.store.delete(id(0)));
        deleted.unwrap();
        assert!(matches!(woken.unwrap().make_durable().await, Err(StorageError::Deleted)));
        assert_eq!(machine.restart(|_| {}).await.presence(0), "empty");
    });
}

#[test]
fn a_full_disk_wakes_logs_for_readers_and_refuses_appends() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 1).await;
        tokio::time::sleep(A_WHILE).await;
        let no_space = DiskFault::permanent(DiskOperation::Write, TABLE);
        machine.sim.inject(DiskFault { errno: 28, ..no_space });
        let log = machine.wake(0).await.unwrap();
        assert!(!read_all(&log, &machine.host, Offset(0), Offset(3), 999).await.is_empty());
        let next = || log.append_as_follower(Offset(3), Batch::default().stored(3, 0));
        assert!(matches!(next(), Err(AppendError::NoSpace)));
        assert!(matches!(log.truncate_to(Offset(0)).await, Err(StorageError::NoSpace)));
        machine.sim.heal();
        tokio::time::sleep(A_WHILE).await;
        next().unwrap();
        commit(&log).await;
        let machine = machine.crash().await;
        assert_eq!(machine.store.log(id(0)).unwrap().bounds().log_end, Offset(6));
    });
}

#[test]
fn the_dormant_logs_of_a_failed_directory_are_never_empty() {
    simulate(async {
        let machine = Machine::on(SimDisk::new(1), &["/data", "/more"]).await;
        for index in 0..4 {
            machine.write_and_sleep(index, 1).await;
        }
        let directory = |index| machine.store.dormant(id(index)).unwrap().directory;
        assert!(directory(0) == directory(2) && directory(0) != directory(1), "rows count as load");
        tokio::time::sleep(A_WHILE).await;
        machine.sim.inject(DiskFault::permanent(DiskOperation::Sync, TABLE));
        assert!(machine.wake(0).await.is_err());
        assert_eq!(machine.told.offline.lock().unwrap().len(), 1);
        assert_eq!(
            [0, 1, 2].map(|index| machine.presence(index)),
            ["unavailable", "dormant", "unavailable"]
        );
        assert!(matches!(machine.wake(2).await, Err(StorageError::Offline(_))));
        let unknown = machine.store.presence(id(9), &topic("t"), Some(directory(0)));
        assert!(matches!(unknown, Presence::Unavailable));
    });
}

#[test]
fn a_woken_log_moves_and_sleeps_in_its_new_directory() {
    simulate(async {
        let machine = Machine::on(SimDisk::new(1), &["/data", "/more"]).await;
        machine.write_and_sleep(0, 12).await;
        let log = machine.wake(0).await.unwrap();
        machine.store.move_log(id(0), Path::new("/more")).unwrap();
        assert!(matches!(put_to_sleep(&machine.store, &log).await, Err(SleepRefusal::NotIdle)));
        tokio::time::sleep(A_WHILE).await;
        put_to_sleep(&machine.store, &log).await.unwrap();
        let machine = machine.restart(|_| {}).await;
        let row = machine.store.dormant(id(0)).unwrap();
        assert_eq!((row.directory, row.log_end), (DirectoryId(Uuid([2; 16])), Offset(36)));
        assert_eq!(machine.store.failed_partitions(), []);
    });
}
