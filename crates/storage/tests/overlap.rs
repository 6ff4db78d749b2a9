//! Other threads sync while the writer goes on. Real threads; the syncer or a checkpoint is held before a call of
//! the disk.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_host::Host;
use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_model::{BrokerEpoch, Durability, Offset};
use millrace_storage::{Log, LogSettings, Store};

use crate::pausing::{Pause, pausing};
use crate::support::*;

const SYNCER: &str = "log-syncer";
/// Each removal of segments begins with a sync of this file.
const SNAPSHOT: &str = "00000000000000000002.snapshot";

/// Each batch has one record and a segment of its own.
const BATCH: Batch =
    Batch { count: 1, value_bytes: 100, timestamp: 1_000, producer: (-1, -1, -1), seed: 0 };

struct Machine {
    sim: SimDisk,
    pause: Arc<Pause>,
    told: Arc<Told>,
    store: Store,
    log: Arc<Log>,
    /// A log under page-cache durability. Its progress shows that the writer has ended a round.
    probe: Arc<Log>,
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < Duration::from_secs(60), "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

impl Machine {
    async fn start(sim: SimDisk, overlap_bytes: usize) -> Machine {
        let pause = Arc::<Pause>::default();
        let host = Host { disk: pausing(sim.mount(), &pause), ..real_host() };
        let told = Arc::new(Told::default());
        let mut options = options(Path::new("/data"), host, told.clone());
        options.overlap_bytes = Some(overlap_bytes);
        let (store, report) = Store::open(options).await.unwrap();
        assert!(report.failed.is_empty(), "{report:?}");
        let small = LogSettings { segment_bytes: 200, ..LogSettings::default() };
        let relaxed = LogSettings { durability: Durability::PageCache, ..LogSettings::default() };
        let log = store.create_in(partition(1, 0), &topic("t"), small, None).await.unwrap();
        let probe = store.create_in(partition(2, 0), &topic("p"), relaxed, None).await.unwrap();
        Machine { sim, pause, told, store, log, probe }
    }

    /// One batch is durable. The syncer is held in the commit of the second, after `passing` calls.
    async fn held(passing: u32) -> Machine {
        let machine = Machine::start(SimDisk::new(1), 0).await;
        append(&machine.log, BATCH);
        until("the first batch to be durable", || machine.told_end() == Some(Offset(1))).await;
        machine.pause.hold_after(SYNCER, passing);
        append(&machine.log, BATCH);
        until("the syncer to be held", || machine.pause.is_holding()).await;
        machine
    }

    /// Four batches are durable, and the first two are deleted. Their removal is held after `passing` calls
    /// of this thread or on this file; `None` if it takes no more.
    async fn removing(thread_or_path: &str, passing: u32) -> Option<Machine> {
        let machine = Machine::start(SimDisk::new(1), usize::MAX).await;
        for _ in 0..4 {
            append(&machine.log, BATCH);
        }
        machine.log.make_durable().await.unwrap();
        machine.log.note_high_watermark(Offset(4));
        machine.pause.hold_after(thread_or_path, passing);
        machine.log.advance_log_start(Offset(2));
        until("the removal", || machine.pause.is_holding() || !machine.has_segment(1)).await;
        if machine.pause.is_holding() {
            return Some(machine);
        }
        machine.pause.release();
        None
    }

    fn has_segment(&self, base: i64) -> bool {
        self.sim.mount().exists(Path::new(&format!("/data/t-0/{base:020}.log")))
    }

    /// Appends a batch, and waits until the writer has passed its round on.
    async fn write(&self) {
        append(&self.log, BATCH);
        for _ in 0..2 {
            let end = append(&self.probe, BATCH).last.next();
            until("the writer to go on", || self.probe.bounds().durable_end == end).await;
        }
    }

    fn told_end(&self) -> Option<Offset> {
        self.told.durable.lock().unwrap().get(&self.log.id()).copied()
    }

    /// Where the log ends after a power cut that loses all that is not synced.
    async fn end_after_power_cut(&self) -> Offset {
        Machine::start(self.sim.synced_copy(), 0).await.log.bounds().log_end
    }
}

#[tokio::test]
async fn batches_and_names_that_are_written_during_a_sync_wait_for_the_next() {
    for passing in 0..4 {
        let machine = Machine::held(passing).await;
        machine.write().await;
        machine.write().await;
        assert_eq!(machine.log.bounds().durable_end, Offset(1));
        machine.pause.release();
        until("all batches to be durable", || machine.told_end() == Some(Offset(4))).await;
        assert_eq!(machine.end_after_power_cut().await, Offset(4));
    }
}

#[tokio::test]
async fn a_commit_reports_only_what_was_written_before_it() {
    let machine = Machine::held(0).await;
    machine.write().await;
    machine.pause.hold_after("00000000000000000002.log", 0);
    until("the next commit to be held", || machine.pause.is_holding()).await;
    assert_eq!(machine.log.bounds().durable_end, Offset(2));
    assert_eq!(machine.told_end(), Some(Offset(2)));
    assert_eq!(machine.end_after_power_cut().await, Offset(2));
    machine.pause.release();
}

#[tokio::test]
async fn after_a_failed_sync_no_later_round_is_reported() {
    let machine = Machine::held(0).await;
    machine.write().await;
    machine.sim.inject(DiskFault { times: 1, ..DiskFault::permanent(DiskOperation::Sync, "t-0/") });
    machine.pause.release();
    assert!(machine.log.make_durable().await.is_err());
    assert!(machine.store.close(BrokerEpoch(1)).await.is_err());
    assert_eq!(machine.log.bounds().durable_end, Offset(1));
    assert_eq!(machine.told_end(), Some(Offset(1)));
}

#[tokio::test]
async fn a_truncation_and_a_deletion_wait_for_the_sync_under_way() {
    for deletes in [false, true] {
        let machine = Machine::held(0).await;
        machine.write().await;
        let mut change = std::pin::pin!(async {
            if deletes {
                machine.store.delete(machine.log.id()).await.unwrap();
            } else {
                machine.log.truncate_to(Offset(1)).await.unwrap();
            }
        });
        let early = tokio::time::timeout(Duration::from_millis(50), &mut change).await;
        assert!(early.is_err(), "the files changed during their sync");
        machine.pause.release();
        change.await;
        assert!(deletes || machine.log.bounds().durable_end == Offset(1));
        machine.store.close(BrokerEpoch(1)).await.unwrap();
        assert!(machine.told.offline.lock().unwrap().is_empty());
    }
}

#[tokio::test]
async fn a_lone_batch_needs_no_second_thread() {
    let machine = Machine::start(SimDisk::new(1), 1).await;
    machine.pause.hold_after(SYNCER, 0);
    for end in 1..=5 {
        append(&machine.log, BATCH);
        until("the batch to be durable", || machine.told_end() == Some(Offset(end))).await;
    }
    assert!(!machine.pause.is_holding());
}

#[tokio::test]
async fn a_sync_that_hangs_holds_up_appends_in_the_end() {
    let machine = Machine::held(0).await;
    machine.log.reconfigure(LogSettings::default());
    let large = Batch { value_bytes: 1_000_000, ..BATCH };
    let mut appended = 0;
    let room = || machine.log.wait_for_queue_capacity();
    while tokio::time::timeout(Duration::from_millis(200), room()).await.is_ok() {
        append(&machine.log, large);
        appended += 1;
        assert!(appended < 110, "the writer runs ahead of the syncs without a limit");
    }
    machine.pause.release();
    until("all batches to be durable", || machine.told_end() == Some(Offset(2 + appended))).await;
}

#[tokio::test]
async fn appends_do_not_wait_for_the_syncs_of_a_removal() {
    let machine = Machine::removing(SNAPSHOT, 0).await.unwrap();
    machine.write().await;
    assert_eq!(machine.told_end(), Some(Offset(5)));
    assert!(machine.has_segment(0));
    machine.pause.release();
    until("the removal", || !machine.has_segment(1)).await;
}

#[tokio::test]
async fn a_power_cut_at_any_step_of_a_removal_leaves_a_whole_log() {
    let mut passing = 0;
    while let Some(machine) = Machine::removing("/data/", passing).await {
        let again = Machine::start(machine.sim.synced_copy(), 0).await;
        let bounds = again.log.bounds();
        assert!(
            bounds.log_start <= Offset(2) && bounds.log_end == Offset(4),
            "{passing}: {bounds:?}"
        );
        assert_eq!(again.log.damaged_from(), None, "{passing}");
        assert!(!again.log.is_unproven(), "{passing}");
        machine.pause.release();
        passing += 1;
    }
    assert!(passing > 5, "the removal made only {passing} calls");
}

#[tokio::test]
async fn a_log_start_that_moves_during_a_removal_gets_a_further_one() {
    let machine = Machine::removing(SNAPSHOT, 0).await.unwrap();
    machine.log.advance_log_start(Offset(3));
    machine.write().await;
    machine.pause.release();
    until("the further removal", || !machine.has_segment(2)).await;
    assert!(machine.has_segment(3));
}

#[tokio::test]
async fn a_truncation_a_deletion_and_a_stop_may_overtake_a_removal() {
    for change in ["truncation", "deletion", "stop"] {
        let machine = Machine::removing(SNAPSHOT, 0).await.unwrap();
        let mut changing = std::pin::pin!(async {
            match change {
                "truncation" => machine.log.truncate_to(Offset(3)).await.unwrap(),
                "deletion" => machine.store.delete(machine.log.id()).await.unwrap(),
                _ => machine.store.close(BrokerEpoch(1)).await.unwrap(),
            }
        });
        let early = tokio::time::timeout(Duration::from_millis(50), &mut changing).await;
        machine.pause.release();
        if early.is_err() {
            changing.await;
        }
        if change == "stop" {
            let again = Machine::start(machine.sim.synced_copy(), 0).await;
            assert_eq!((again.log.bounds().log_start, again.log.is_unproven()), (Offset(2), false));
        } else {
            until("the removal", || !machine.has_segment(1)).await;
        }
        assert!(machine.told.offline.lock().unwrap().is_empty(), "{change}");
    }
}

#[tokio::test]
async fn a_failed_sync_before_a_removal_keeps_the_segments_and_takes_the_directory_offline() {
    let machine = Machine::removing(SNAPSHOT, 0).await.unwrap();
    machine.sim.inject(DiskFault { times: 1, ..DiskFault::permanent(DiskOperation::Sync, "t-0/") });
    machine.pause.release();
    until("the directory to be offline", || !machine.told.offline.lock().unwrap().is_empty()).await;
    assert!(machine.store.close(BrokerEpoch(1)).await.is_err());
    assert!(machine.has_segment(0));
}

#[tokio::test]
async fn a_group_commit_learns_of_a_folder_sync_that_has_failed_on_another_thread() {
    const EIO: i32 = 5;
    const ENOSPC: i32 = 28;
    // A round with many files syncs the whole file system.
    for (errno, batches) in [(EIO, 1), (EIO, 8), (ENOSPC, 1)] {
        let machine = Machine::removing(SNAPSHOT, 0).await.unwrap();
        // The sync of the snapshot comes first.
        let fault = DiskFault::permanent(DiskOperation::Sync, "t-0");
        machine.sim.inject(DiskFault { after: 1, times: 1, errno, ..fault });
        machine.pause.hold_failed_folder_sync();
        until("the sync to fail", || machine.pause.is_holding_folder_sync()).await;
        for _ in 0..batches {
            append(&machine.log, BATCH);
        }
        let mut durable = std::pin::pin!(machine.log.make_durable());
        let early = tokio::time::timeout(Duration::from_millis(200), &mut durable).await;
        machine.pause.release();
        assert!(early.is_err(), "the commit of {batches} batches has overtaken error {errno}");
        assert!(durable.await.is_err(), "{batches} batches, error {errno}");
        assert_eq!(machine.log.bounds().durable_end, Offset(4));
    }
}
