//! Real threads meet at every call of the disk. One of them is held there while the others act. No
//! reader may get a wrong answer, and the log must be whole afterwards, also after a restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{read_file, replace_file};
use millrace_host::{Clock, Host, Tasks};
use millrace_model::{BrokerEpoch, DirectoryId, Durability, LeaderEpoch, Offset, Timestamp, Uuid};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, batches};
use millrace_storage::{Log, LogDirectory, LogSettings, ReadError, Store, StoreOptions};
use tokio::runtime::Runtime;

use crate::pausing::{Pause, pausing};
use crate::support::*;

/// Batches of the log, with one record each and all of one size.
const END: i64 = 18;
const IN_SEGMENT: i64 = 4;
/// The truncation cuts here.
const CUT: i64 = 6;

const WRITER: &str = "log-writer";
const READER: &str = "reader";

fn settings() -> LogSettings {
    LogSettings {
        segment_bytes: IN_SEGMENT as u64 * stored(0, 0).len() as u64,
        index_interval_bytes: 1,
        retention_ms: -1,
        file_delete_delay_ms: 0,
        ..LogSettings::default()
    }
}

fn compacted() -> LogSettings {
    LogSettings { compact: true, min_cleanable_ppm: 0, ..settings() }
}

/// Even offsets share one key, so compaction may remove them.
fn is_live(offset: i64) -> bool {
    offset % 2 == 1
}

fn stored(offset: i64, epoch: i32) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: Offset(offset),
        leader_epoch: LeaderEpoch(epoch),
        ..BatchOptions::default()
    });
    let key = if is_live(offset) { offset } else { 0 };
    builder.push(Timestamp(NOW.0 + offset), Some(&key.to_be_bytes()), Some(&[epoch as u8]), &[]);
    builder.build().unwrap().freeze()
}

/// What the writer does with the log's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Compaction,
    Deletion,
    /// The log is truncated and gets batches of another epoch at the same offsets.
    Truncation,
    /// The log begins anew behind its end.
    Restart,
    Move,
    /// The topic is deleted and made anew with batches of another epoch.
    Recreation,
}

#[derive(Clone)]
struct Machine {
    sim: SimDisk,
    pause: Arc<Pause>,
    host: Host,
    told: Arc<Told>,
    store: Store,
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < Duration::from_secs(60), "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

impl Machine {
    async fn start(sim: SimDisk, tune: impl FnOnce(&mut StoreOptions)) -> Machine {
        let pause = Arc::<Pause>::default();
        let disk = pausing(sim.mount(), &pause);
        let host = Host { disk, clock: Clock::with_wall_clock(|| NOW), ..real_host() };
        let told = Arc::new(Told::default());
        let mut options = options(Path::new("/a"), host.clone(), told.clone());
        options
            .directories
            .push(LogDirectory { path: "/b".into(), id: DirectoryId(Uuid([8; 16])) });
        options.default_settings = settings();
        options.cleaner.backoff = Duration::from_millis(1);
        tune(&mut options);
        let (store, report) = Store::open(options).await.unwrap();
        assert!(report.failed.is_empty(), "{report:?}");
        Machine { sim, pause, host, told, store }
    }

    async fn with_log(tune: impl FnOnce(&mut StoreOptions)) -> Machine {
        let machine = Machine::start(SimDisk::new(1), tune).await;
        let log = machine.create(1).await;
        fill(&log, 0, END, 0).await;
        until("the batches to leave memory", || machine.store.tail_bytes() == 0).await;
        machine
    }

    async fn create(&self, topic_id: u8) -> Arc<Log> {
        let place = Some(self.store.directories()[0].id);
        self.store.create_in(partition(topic_id, 0), &topic("t"), settings(), place).await.unwrap()
    }

    fn log(&self) -> Arc<Log> {
        self.store.logs().into_iter().find(|log| *log.topic() == topic("t")).unwrap()
    }

    /// The high watermark that a power cut now would leave to the log of this topic.
    async fn stored_high_watermark(&self, topic_id: u8) -> Option<Offset> {
        let after_power_cut = Machine::start(self.sim.synced_copy(), |_| {}).await;
        let log = after_power_cut.store.log(partition(topic_id, 0));
        log.map(|log| log.high_watermark_checkpoint())
    }

    async fn until_stored(&self, topic_id: u8, high_watermark: i64) {
        let began = Instant::now();
        while self.stored_high_watermark(topic_id).await != Some(Offset(high_watermark)) {
            assert!(began.elapsed() < Duration::from_secs(60), "waited in vain for a checkpoint");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Returns when the change is complete.
    async fn change(self, change: Change) {
        let log = self.log();
        match change {
            Change::Compaction => {
                log.reconfigure(compacted());
                until("compaction", || log.compacted_end() == Offset(16)).await;
            }
            Change::Deletion => {
                log.advance_log_start(Offset(2 * IN_SEGMENT + 1));
                let last = Path::new("/a/t-0/00000000000000000004.snapshot");
                until("the removal of segments", || !self.sim.mount().exists(last)).await;
            }
            Change::Truncation => {
                log.truncate_to(Offset(CUT)).await.unwrap();
                fill(&log, CUT, END, 1).await;
            }
            Change::Restart => log.restart_at(Offset(2 * END)).await.unwrap(),
            Change::Move => {
                self.store.move_log(log.id(), Path::new("/b")).unwrap();
                until("the move", || self.store.futures().is_empty()).await;
                assert_eq!(log.directory_id(), self.store.directories()[1].id);
            }
            Change::Recreation => {
                self.store.delete(log.id()).await.unwrap();
                fill(&*self.create(2).await, 0, END, 1).await;
            }
        }
    }

    /// Checks the log, closes the store, and checks the log that a start finds.
    async fn finish(self, context: &str) -> Arc<Log> {
        let before = self.log().bounds();
        check_whole(&self.log(), &self.host.tasks, context).await;
        self.store.close(BrokerEpoch(1)).await.unwrap();
        assert_eq!(*self.told.offline.lock().unwrap(), [""; 0], "{context}");
        assert_eq!(*self.told.damaged.lock().unwrap(), [], "{context}");
        self.sim.kill();
        let again = Machine::start(self.sim.clone(), |_| {}).await;
        assert_eq!(again.log().bounds(), before, "{context}");
        check_whole(&again.log(), &again.host.tasks, context).await;
        again.log()
    }
}

/// Appends as a follower, so that the batches leave memory when they are written.
async fn fill(log: &Log, from: i64, to: i64, epoch: i32) {
    for offset in from..to {
        log.append_as_follower(Offset(offset), stored(offset, epoch)).unwrap();
    }
    log.make_durable().await.unwrap();
    log.note_high_watermark(Offset(to));
}

/// Reads two batches, and checks that no live record is left out. Returns their epochs by offset.
async fn read(log: &Log, tasks: &Tasks, from: i64) -> Result<BTreeMap<i64, i32>, ReadError> {
    let plan = log.read(Offset(from), 2 * stored(0, 0).len(), Offset(i64::MAX), true)?;
    let bytes = plan.load_verified(tasks).await?.concat();
    let mut found = BTreeMap::new();
    let mut next = from;
    for batch in batches(&bytes) {
        let header = batch.unwrap().header().unwrap();
        let offset = header.base_offset.0;
        assert!(!(next..offset).any(is_live), "the read at {from} skips from {next} to {offset}");
        assert!(header.record_count == 1 || !is_live(offset), "offset {offset} is emptied");
        found.insert(offset, header.leader_epoch.0);
        next = offset + 1;
    }
    Ok(found)
}

/// Checks the result of a read that met a change.
fn check_read(read: Result<BTreeMap<i64, i32>, ReadError>, change: Change, context: &str) {
    match (read, change) {
        (Ok(found), Change::Recreation) => {
            assert!(found.values().all(|epoch| *epoch == 0), "read the new topic: {context}");
        }
        (Ok(_) | Err(ReadError::Changed | ReadError::OutOfRange { .. }), _) => {}
        (Err(ReadError::Deleted), Change::Recreation) => {}
        (Err(error), _) => panic!("{error}: {context}"),
    }
}

async fn check_whole(log: &Log, tasks: &Tasks, context: &str) {
    let bounds = log.bounds();
    for from in bounds.log_start.0..bounds.log_end.0 {
        let found = loop {
            match read(log, tasks, from).await {
                // The cleaner may still be at work.
                Err(ReadError::Changed) => {}
                found => break found.unwrap_or_else(|error| panic!("{error}: {context}")),
            }
        };
        assert!(!found.is_empty(), "nothing at {from}: {context}");
    }
    assert_eq!(log.damaged_from(), None, "{context}");
}

/// Holds the writer before each call of a change in turn, and runs `meanwhile` there. Calls `check`
/// with the log that a start finds afterwards.
async fn at_each_call_of_the_writer(
    change: Change,
    meanwhile: impl AsyncFn(&Machine, &Log, &str),
    check: impl Fn(&Log, &str),
) {
    for call in 0.. {
        let context = format!("{change:?}, call {call}");
        let machine = Machine::with_log(|_| {}).await;
        let log = machine.log();
        // Readers remember their positions, and the files are open.
        check_whole(&log, &machine.host.tasks, &context).await;
        machine.pause.hold_after(WRITER, call);
        let changing = tokio::spawn(machine.clone().change(change));
        until("the change", || machine.pause.is_holding() || changing.is_finished()).await;
        if !machine.pause.is_holding() {
            machine.pause.release();
            assert!(call > 3 || change == Change::Recreation, "{context}");
            return changing.await.unwrap();
        }
        meanwhile(&machine, &log, &context).await;
        machine.pause.release();
        changing.await.unwrap();
        check(&*machine.finish(&context).await, &context);
    }
}

#[tokio::test]
async fn readers_go_on_at_every_step_of_a_compaction_or_a_move() {
    for change in [Change::Compaction, Change::Move] {
        let meanwhile = async |machine: &Machine, log: &Log, context: &str| {
            for from in (0..END).rev().chain(0..END) {
                let found = read(log, &machine.host.tasks, from).await;
                assert!(
                    found.as_ref().is_ok_and(|batches| !batches.is_empty()),
                    "{found:?}: {context}"
                );
            }
            let found = log.offset_for_timestamp(Timestamp(NOW.0 + 5)).await.unwrap();
            assert_eq!(found.unwrap().0, Offset(5), "{context}");
        };
        at_each_call_of_the_writer(change, meanwhile, |_, _| {}).await;
    }
}

#[tokio::test]
async fn readers_during_a_truncation_or_a_deletion_do_no_harm() {
    for change in [Change::Truncation, Change::Deletion, Change::Recreation] {
        let meanwhile = async |machine: &Machine, log: &Log, context: &str| {
            for from in 0..END {
                check_read(read(log, &machine.host.tasks, from).await, change, context);
            }
        };
        at_each_call_of_the_writer(change, meanwhile, |_, _| {}).await;
    }
}

#[tokio::test]
async fn what_a_log_calls_durable_during_a_truncation_or_a_restart_survives_a_crash() {
    for change in [Change::Truncation, Change::Restart] {
        let meanwhile = async |machine: &Machine, log: &Log, context: &str| {
            let durable_end = log.bounds().durable_end;
            let host = Host { disk: machine.sim.synced_copy().mount(), ..real_host() };
            let (after_crash, _) = reopen(&options(Path::new("/a"), host, Arc::default())).await;
            let end = after_crash.log(log.id()).unwrap().bounds().log_end;
            assert!(end >= durable_end, "durable up to {durable_end}, ends at {end}: {context}");
            assert!(change != Change::Restart || end >= Offset(END), "ends at {end}: {context}");
        };
        at_each_call_of_the_writer(change, meanwhile, |_, _| {}).await;
    }
}

#[tokio::test]
async fn the_log_start_moves_at_every_step_of_a_compaction_or_a_move() {
    const START: Offset = Offset(IN_SEGMENT + 1);
    for change in [Change::Compaction, Change::Move] {
        let meanwhile = async |_: &Machine, log: &Log, _: &str| log.advance_log_start(START);
        let check =
            |log: &Log, context: &str| assert_eq!(log.bounds().log_start, START, "{context}");
        at_each_call_of_the_writer(change, meanwhile, check).await;
    }
}

#[tokio::test]
async fn an_epoch_that_begins_at_any_step_of_a_move_is_written() {
    let meanwhile = async |machine: &Machine, log: &Log, _: &str| {
        log.start_epoch(LeaderEpoch(7));
        machine.pause.release();
        until("the move", || machine.store.futures().is_empty()).await;
        fill(log, END, END + 1, 7).await;
    };
    let check = |log: &Log, context: &str| {
        assert_eq!(log.epoch_at(Offset(END)), LeaderEpoch(7), "{context}");
    };
    at_each_call_of_the_writer(Change::Move, meanwhile, check).await;
}

#[test]
fn a_reader_that_is_held_at_any_call_gets_its_records_or_plans_again() {
    let readers = tokio::runtime::Builder::new_multi_thread().thread_name(READER).build().unwrap();
    let changes = [
        Change::Compaction,
        Change::Deletion,
        Change::Truncation,
        Change::Move,
        Change::Recreation,
    ];
    for change in changes {
        for call in 0.. {
            let tasks = Tasks::on(readers.handle().clone());
            if !Runtime::new().unwrap().block_on(read_across(change, call, tasks)) {
                assert!(call > 3);
                break;
            }
        }
    }
}

/// Holds a reader before one of its calls during a whole change. False if it makes fewer calls.
async fn read_across(change: Change, call: u32, tasks: Tasks) -> bool {
    let context = format!("{change:?}, call {call}");
    // With one open file, the reader must open what it reads.
    let machine = Machine::with_log(|options| options.max_open_files = 1).await;
    let log = machine.log();
    machine.pause.hold_after(READER, call);
    let reading = tokio::spawn(async move { read(&log, &tasks, CUT + 1).await });
    until("the reader", || machine.pause.is_holding() || reading.is_finished()).await;
    let was_held = machine.pause.is_holding();
    let mut changing = tokio::spawn(machine.clone().change(change));
    // A change of the folder's name waits for a reader that is opening a file in it.
    let changed = tokio::time::timeout(Duration::from_millis(300), &mut changing).await;
    machine.pause.release();
    match changed {
        Ok(changed) => changed.unwrap(),
        Err(_) => changing.await.unwrap(),
    }
    check_read(reading.await.unwrap(), change, &context);
    machine.finish(&context).await;
    was_held
}

#[tokio::test]
async fn compaction_leaves_segments_alone_that_the_writer_has_not_finished() {
    for call in 0..12 {
        let machine = Machine::start(SimDisk::new(1), |_| {}).await;
        let log = machine.create(1).await;
        log.reconfigure(compacted());
        fill(&log, 0, 2, 0).await;
        machine.pause.hold_after(WRITER, call);
        for offset in 2..END {
            log.append_as_follower(Offset(offset), stored(offset, 0)).unwrap();
        }
        // A follower takes the leader's high watermark as far as it has batches in memory.
        log.note_high_watermark(Offset(END));
        until("the writer", || machine.pause.is_holding()).await;
        let began = tokio::time::Instant::now();
        let has_looked = || {
            machine.store.metrics().cleaner.searched_at > Some(began + Duration::from_millis(5))
                || machine.sim.mount().exists(Path::new("/a/t-0/00000000000000000000.log.cleaned"))
        };
        until("the cleaner", has_looked).await;
        machine.pause.release();
        machine.clone().change(Change::Compaction).await;
        machine.finish(&format!("call {call}")).await;
    }
}

#[tokio::test]
async fn a_checkpoint_that_is_held_during_a_change_writes_nothing_stale() {
    let often = |options: &mut StoreOptions| {
        options.recovery_checkpoint_interval = Duration::from_millis(5);
        options.high_watermark_checkpoint_interval = Duration::from_millis(5);
    };
    for recreates in [true, false] {
        let machine = Machine::with_log(often).await;
        machine.until_stored(1, END).await;
        let place = Some(machine.store.directories()[0].id);
        let name = topic("other");
        let other =
            machine.store.create_in(partition(3, 0), &name, settings(), place).await.unwrap();
        // The writer opens the index and sets its length. The checkpoint opens it next.
        machine.pause.hold_after("other-0/00000000000000000000.index", 4);
        fill(&other, 0, IN_SEGMENT + 1, 0).await;
        until("the checkpoint", || machine.pause.is_holding()).await;
        if recreates {
            machine.store.delete(partition(1, 0)).await.unwrap();
            fill(&*machine.create(2).await, 0, 2, 0).await;
        } else {
            machine.log().truncate_to(Offset(2)).await.unwrap();
        }
        machine.pause.release();
        machine.until_stored(3, IN_SEGMENT + 1).await;
        machine.sim.crash();
        let again = Machine::start(machine.sim.clone(), |_| {}).await;
        assert_eq!(again.log().bounds().log_end, Offset(2));
        assert_eq!(again.log().missing_records_end(), None);
        assert!(!again.log().is_unproven());
    }
}

#[tokio::test]
async fn a_new_log_that_changes_to_fsync_during_a_round_syncs_its_topic_id() {
    let machine = Machine::start(SimDisk::new(1), |_| {}).await;
    let place = Some(machine.store.directories()[0].id);
    let mut logs = Vec::new();
    for (id, name) in [(1, "opening"), (2, "earlier"), (3, "t")] {
        let settings = LogSettings { durability: Durability::PageCache, ..settings() };
        let log = machine.store.create_in(partition(id, 0), &topic(name), settings, place).await;
        logs.push(log.unwrap());
    }
    let append = |log: &Log| log.append_as_follower(Offset(0), stored(0, 0)).unwrap();
    // While the writer is held in one round, two logs queue their batches for the next.
    machine.pause.hold_after("opening-0", 0);
    append(&logs[0]);
    until("the first round", || machine.pause.is_holding()).await;
    append(&logs[1]);
    append(&logs[2]);
    machine.pause.hold_after("earlier-0", 0);
    until("the second round", || machine.pause.is_holding()).await;

    logs[2].reconfigure(settings());
    let release = async { machine.pause.release() };
    let (durable, ()) = tokio::join!(biased; logs[2].make_durable(), release);
    durable.unwrap();

    let host = Host { disk: machine.sim.synced_copy().mount(), ..real_host() };
    let (after_power_cut, report) = reopen(&options(Path::new("/a"), host, Arc::default())).await;
    let end = after_power_cut.log(partition(3, 0)).map(|log| log.bounds().log_end);
    assert_eq!(end, Some(Offset(1)), "{report:?}");
}

#[tokio::test]
async fn records_that_come_back_with_a_lost_log_start_have_their_epochs() {
    let machine = Machine::with_log(|_| {}).await;
    let disk = machine.sim.mount();
    let manifest = Path::new("/a/t-0/manifest");
    let older = read_file(&*disk, manifest, u64::MAX).unwrap();
    let log = machine.log();
    log.advance_log_start(Offset(2));
    until("the log start", || log.durable_log_start() == Offset(2)).await;
    machine.store.close(BrokerEpoch(1)).await.unwrap();
    replace_file(&*disk, manifest, older.into()).unwrap();
    disk.remove_file(Path::new("/a/millrace.replicas")).unwrap();
    machine.sim.kill();

    let log = Machine::start(machine.sim.clone(), |_| {}).await.log();
    assert_eq!(log.epoch_at(log.bounds().log_start), LeaderEpoch(0));
}
