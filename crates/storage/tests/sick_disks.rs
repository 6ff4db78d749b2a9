//! The disk fails in the background, for example in a write that only a later sync can report.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millrace_host::Host;
use millrace_host::disk::paced::{DiskCall, PacedDisk};
use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_model::{BrokerEpoch, Offset};
use millrace_storage::{Log, LogSettings, Store};

use crate::support::*;

const LOGS: i32 = 6;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

struct Machine {
    sim: SimDisk,
    host: Host,
    store: Store,
    logs: Vec<Arc<Log>>,
    told: Arc<Told>,
}

impl Machine {
    async fn start(sim: &SimDisk, max_open_files: usize) -> Machine {
        let host = sim_host(sim, sim.crashes() + 1);
        let told = Arc::new(Told::default());
        let mut options = options(Path::new("/data"), host.clone(), told.clone());
        options.max_open_files = max_open_files;
        options.journal_bytes = 64 << 10;
        options.recovery_checkpoint_interval = CHECKPOINT_INTERVAL;
        let (store, _) = Store::open(options).await.unwrap();
        let mut logs = Vec::new();
        for index in 0..LOGS {
            let name = topic("t");
            logs.push(
                store.create(partition(1, index), &name, LogSettings::default()).await.unwrap(),
            );
        }
        Machine { sim: sim.clone(), host, store, logs, told }
    }

    /// A machine whose logs have three durable batches each, of which the last two are in the journal.
    async fn with_journaled_batches(max_open_files: usize) -> Machine {
        let machine = Machine::start(&SimDisk::new(1), max_open_files).await;
        for _ in 0..3 {
            machine.write().await;
        }
        machine
    }

    async fn write(&self) {
        self.logs.iter().for_each(|log| _ = append(log, Batch::default()));
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!(self.logs.iter().all(|log| log.bounds().durable_end == log.bounds().log_end));
    }

    async fn is_offline_after_a_checkpoint(&self) -> bool {
        tokio::time::sleep(2 * CHECKPOINT_INTERVAL).await;
        !self.told.offline.lock().unwrap().is_empty()
    }

    /// Checks that one restart without a reboot brings all batches back, durably, and that the directory then works.
    async fn check_first_restart(self) {
        self.sim.kill();
        let next = Machine::start(&self.sim, 100).await;
        Machine::start(&self.sim.synced_copy(), 100).await.check_batches(3).await;
        next.write().await;
        assert!(!next.is_offline_after_a_checkpoint().await);
        next.store.close(BrokerEpoch(1)).await.unwrap();
        Machine::start(&self.sim.synced_copy(), 100).await.check_batches(4).await;
    }

    async fn check_batches(&self, count: i64) {
        let stored = Vec::from_iter((0..count).map(|place| Batch::default().stored(3 * place, 0)));
        for log in &self.logs {
            assert_eq!(log.bounds().log_end, Offset(3 * count));
            let read = read_all(log, &self.host, Offset::ZERO, Offset(3 * count), 1_000).await;
            assert!(read == stored.concat());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_failed_write_the_first_restart_works() {
    let machine = Machine::with_journaled_batches(100).await;
    machine.sim.fail_writeback();
    assert!(machine.is_offline_after_a_checkpoint().await);
    machine.check_first_restart().await;
}

#[tokio::test(start_paused = true)]
async fn a_start_outlasts_a_failed_write_that_the_killed_process_never_saw() {
    let machine = Machine::with_journaled_batches(100).await;
    machine.sim.fail_writeback();
    machine.check_first_restart().await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_is_found_although_the_kernel_has_forgotten_the_closed_file() {
    let machine = Machine::with_journaled_batches(1).await;
    // Every written segment leaves the cache of open files.
    let other = machine.store.create(partition(2, 0), &topic("u"), LogSettings::default()).await;
    let other = other.unwrap();
    append(&other, Batch::default());
    other.make_durable().await.unwrap();
    machine.sim.fail_writeback();
    machine.sim.evict_closed_files();
    assert!(machine.is_offline_after_a_checkpoint().await);
    assert!(machine.told.offline.lock().unwrap()[0].contains("the disk has lost a write"));
    machine.check_first_restart().await;
}

#[tokio::test(start_paused = true)]
async fn closed_files_on_a_healthy_disk_are_synced_like_open_ones() {
    let machine = Machine::with_journaled_batches(1).await;
    machine.sim.evict_closed_files();
    assert!(!machine.is_offline_after_a_checkpoint().await);
    Machine::start(&machine.sim.synced_copy(), 1).await.check_batches(3).await;
}

#[tokio::test]
async fn no_task_waits_for_a_disk_that_has_failed_in_a_compaction() {
    let sim = SimDisk::new(1);
    let thread_of_tasks = std::thread::current().id();
    let calls_of_tasks = Arc::new(Mutex::new(Vec::new()));
    let noted = calls_of_tasks.clone();
    let note = move |call| {
        if std::thread::current().id() == thread_of_tasks && call != DiskCall::ReadCached {
            noted.lock().unwrap().push(call);
        }
    };
    let host = Host { disk: Arc::new(PacedDisk::new(sim.mount(), Arc::new(note))), ..real_host() };
    let told = Arc::new(Told::default());
    let mut options = options(Path::new("/data"), host, told.clone());
    options.cleaner.backoff = Duration::from_millis(10);
    let (store, _) = Store::open(options).await.unwrap();
    let settings = LogSettings { segment_bytes: 200, retention_ms: -1, ..LogSettings::default() };
    let log = store.create(partition(1, 0), &topic("t"), settings.clone()).await.unwrap();
    (0..20).for_each(|_| _ = append(&log, Batch::default()));
    log.make_durable().await.unwrap();
    log.note_high_watermark(log.bounds().log_end);
    sim.inject(DiskFault::permanent(DiskOperation::Sync, ".cleaned"));
    log.reconfigure(LogSettings { compact: true, delete: false, ..settings });
    let failed = async {
        while told.offline.lock().unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), failed).await.unwrap();
    assert_eq!(*calls_of_tasks.lock().unwrap(), []);
}
