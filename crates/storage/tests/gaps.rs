//! Files that are missing or too short are found, and cost no other record. Gaps that compaction or
//! DeleteRecords leave are no damage.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Host;
use millrace_host::disk::OpenMode;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{read_file, replace_file};
use millrace_model::{BrokerEpoch, Offset};
use millrace_storage::{Log, LogSettings, ReadError, Store};

use crate::support::*;

const HOUR_MS: i64 = 3_600_000;
/// Offsets of a segment: three batches of three records.
const SPAN: i64 = 9;
const END: i64 = 4 * SPAN + 3;

fn stored(base: i64) -> Bytes {
    Batch { timestamp: NOW.0, ..Batch::default() }.stored(base, 1)
}

fn settings() -> LogSettings {
    let segment_bytes = 3 * stored(0).len() as u64;
    LogSettings { segment_bytes, index_interval_bytes: 1, retention_ms: -1, ..Default::default() }
}

fn file(base: i64, suffix: &str) -> PathBuf {
    Path::new("/data/t-0").join(format!("{base:020}.{suffix}"))
}

struct Machine {
    sim: SimDisk,
    host: Host,
    store: Store,
    log: Arc<Log>,
}

impl Machine {
    async fn start(sim: &SimDisk) -> Machine {
        let host = sim_host(sim, 1);
        let mut options = options(Path::new("/data"), host.clone(), Arc::default());
        options.default_settings = settings();
        options.scrub_bytes_per_second = 0;
        options.initial_task_delay = Duration::ZERO;
        options.retention_check_interval = Duration::from_secs(1);
        options.cleaner.backoff = Duration::from_secs(1);
        let (store, report) = Store::open(options).await.unwrap();
        assert!(report.failed.is_empty(), "{report:?}");
        let log = store.create(partition(1, 0), &topic("t"), settings()).await.unwrap();
        Machine { sim: sim.clone(), host, store, log }
    }

    async fn with(batches: impl IntoIterator<Item = Bytes>) -> Machine {
        let machine = Machine::start(&SimDisk::new(1)).await;
        machine.append(batches).await;
        machine
    }

    async fn whole() -> Machine {
        Machine::with((0..END).step_by(3).map(stored)).await
    }

    async fn append(&self, batches: impl IntoIterator<Item = Bytes>) {
        for batch in batches {
            self.log.append_as_follower(self.log.bounds().log_end, batch).unwrap();
        }
        self.log.make_durable().await.unwrap();
        self.log.note_high_watermark(self.log.bounds().log_end);
    }

    /// Stops cleanly, or loses power after a checkpoint.
    async fn stop(self, clean: bool) -> SimDisk {
        if clean {
            self.store.close(BrokerEpoch(1)).await.unwrap();
        } else {
            tokio::time::sleep(Duration::from_secs(61)).await;
        }
        self.sim.crash();
        self.sim
    }

    /// The offset at which a read from `from` begins.
    async fn first_at(&self, from: i64) -> Result<i64, ReadError> {
        let plan = self.log.read(Offset(from), 1, Offset(i64::MAX), true)?;
        Ok(next_offset(&plan.load_verified(&self.host.tasks).await?.concat()).0 - 3)
    }

    /// Only the offsets from `from` to `to` cannot be read, and a repair brings them back.
    async fn check_gap(self, from: i64, to: i64) {
        assert_eq!(self.log.damaged_from(), Some(Offset(from)));
        for at in (0..END).step_by(3) {
            match self.first_at(at).await {
                Err(ReadError::Damaged { .. }) => assert!((from..to).contains(&at), "{at}"),
                found => assert_eq!(found.unwrap(), at),
            }
        }
        self.log.truncate_to(Offset(from)).await.unwrap();
        self.append((from..END).step_by(3).map(stored)).await;
        let machine = Machine::start(&self.stop(true).await).await;
        assert_eq!(machine.log.damaged_from(), None);
        for at in (0..END).step_by(3) {
            assert_eq!(machine.first_at(at).await.unwrap(), at);
        }
    }
}

fn shorten(sim: &SimDisk, path: &Path, len: u64) {
    sim.mount().open(path, OpenMode::ReadWrite).unwrap().set_len(len).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_start_finds_a_missing_segment() {
    for (base, clean) in [(SPAN, true), (SPAN, false), (3 * SPAN, true), (0, true), (0, false)] {
        let sim = Machine::whole().await.stop(clean).await;
        sim.mount().remove_file(&file(base, "log")).unwrap();
        // The gap stays known across a further crash.
        let sim = Machine::start(&sim).await.stop(false).await;
        Machine::start(&sim).await.check_gap(base, base + SPAN).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_finds_a_segment_that_lost_whole_batches() {
    for kept in 0..3 {
        let sim = Machine::whole().await.stop(true).await;
        shorten(&sim, &file(SPAN, "log"), kept as u64 * stored(0).len() as u64);
        Machine::start(&sim).await.check_gap(SPAN + 3 * kept, 2 * SPAN).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_finds_a_segment_that_is_cut_within_a_batch() {
    let sim = Machine::whole().await.stop(true).await;
    shorten(&sim, &file(SPAN, "log"), stored(0).len() as u64 + 70);
    Machine::start(&sim).await.check_gap(SPAN + 3, 2 * SPAN).await;
}

#[tokio::test(start_paused = true)]
async fn a_first_segment_can_be_put_back() {
    for log_start in [0, 4] {
        let machine = Machine::whole().await;
        machine.log.advance_log_start(Offset(log_start));
        let sim = machine.stop(true).await;
        sim.mount().rename(&file(0, "log"), Path::new("/saved")).unwrap();
        sim.mount().open_directory(Path::new("/")).unwrap().sync().unwrap();
        let machine = Machine::start(&sim).await;
        assert_eq!(machine.log.damaged_from(), Some(Offset(log_start)));
        let sim = machine.stop(true).await;
        sim.mount().rename(Path::new("/saved"), &file(0, "log")).unwrap();
        let machine = Machine::start(&sim).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(machine.log.damaged_from(), None);
        assert_eq!(machine.first_at(4).await.unwrap(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn retention_keeps_a_gap_until_the_segment_behind_it_is_old() {
    let batch = |base: i64| {
        let timestamp = if base < SPAN { 1 } else { NOW.0 };
        Batch { timestamp, ..Batch::default() }.stored(base, 1)
    };
    let machine = Machine::start(&SimDisk::new(1)).await;
    machine.log.reconfigure(LogSettings { segment_ms: i64::MAX, ..settings() });
    machine.append((0..END).step_by(3).map(batch)).await;
    let sim = machine.stop(true).await;
    sim.mount().remove_file(&file(SPAN, "log")).unwrap();
    let machine = Machine::start(&sim).await;
    machine.log.reconfigure(LogSettings { retention_ms: 1_000, ..settings() });
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(machine.log.damaged_from(), Some(Offset(SPAN)));
}

#[tokio::test(start_paused = true)]
async fn a_read_finds_a_segment_that_went_missing_since_the_start() {
    let machine = Machine::start(&Machine::whole().await.stop(true).await).await;
    machine.sim.mount().remove_file(&file(SPAN, "log")).unwrap();
    assert!(matches!(machine.first_at(SPAN).await, Err(ReadError::Damaged { .. })));
    machine.check_gap(SPAN, 2 * SPAN).await;
}

#[tokio::test(start_paused = true)]
async fn an_operator_can_accept_a_gap() {
    for base in [0, SPAN] {
        let sim = Machine::whole().await.stop(true).await;
        sim.mount().remove_file(&file(base, "log")).unwrap();
        sim.mount().open(&file(base, "gap"), OpenMode::Create).unwrap();
        let machine = Machine::start(&sim).await;
        assert_eq!(machine.log.damaged_from(), None);
        assert_eq!(machine.first_at(base + 3).await.unwrap(), base + SPAN);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_that_costs_the_end_of_a_segment_ends_a_compacted_log_there() {
    let machine = Machine::with([0, 6, 9, 12].map(stored)).await;
    machine.append([15, 18, 21].map(stored)).await;
    machine.sim.kill();
    shorten(&machine.sim, &file(12, "log"), stored(0).len() as u64);
    let machine = Machine::start(&machine.sim).await;
    assert_eq!(machine.log.bounds().log_end, Offset(15));
}

#[tokio::test(start_paused = true)]
async fn gaps_of_a_compacting_leader_are_no_damage_after_a_start() {
    const FAR: i64 = 1 << 33;
    let bases = [30, 60, 90, 300, FAR, FAR + 3, 2 * FAR];
    for clean in [true, false] {
        let machine =
            Machine::start(&Machine::with(bases.map(stored)).await.stop(clean).await).await;
        assert_eq!(machine.log.damaged_from(), None);
        let mut from = 0;
        for base in bases {
            assert_eq!(machine.first_at(from).await.unwrap(), base);
            from = base + 3;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncation_within_a_gap_ends_the_log_at_its_last_batch() {
    let machine = Machine::with([0, 3, 30, 33].map(stored)).await;
    machine.log.truncate_to(Offset(20)).await.unwrap();
    assert_eq!(machine.log.bounds().log_end, Offset(6));
    let machine = Machine::start(&machine.stop(false).await).await;
    assert_eq!(machine.log.bounds().log_end, Offset(6));
}

#[tokio::test(start_paused = true)]
async fn a_log_can_begin_within_a_batch_whenever_the_power_fails() {
    for changes in 0.. {
        let machine = Machine::start(&SimDisk::new(changes)).await;
        machine.log.restart_at(Offset(10)).await.unwrap();
        assert!(machine.log.begins_within(&stored(9)) && !machine.log.begins_within(&stored(10)));
        machine.sim.crash_after(changes);
        let is_done = machine.log.restart_within(Offset(10), stored(9)).await.is_ok()
            && machine.sim.crashes() == 0;
        machine.sim.crash();
        let machine = Machine::start(&machine.sim).await;
        let bounds = machine.log.bounds();
        assert_eq!(bounds.log_start, Offset(10), "after {changes} changes");
        assert!(bounds.log_end == Offset(12) || (!is_done && bounds.log_end == Offset(10)));
        if is_done {
            return assert_eq!(machine.first_at(10).await.unwrap(), 9);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_time_index_that_lost_its_end_makes_retention_delete_nothing() {
    // In each segment the batch in the middle is the fresh one.
    let batch = |n: i64| {
        let age = if n % 3 == 1 { 0 } else { 2 * HOUR_MS };
        Batch { timestamp: NOW.0 + 9 * HOUR_MS - age, ..Batch::default() }.stored(3 * n, 1)
    };
    // The segment is closed, or the active one.
    for batches in [4, 3] {
        let long = LogSettings { segment_ms: i64::MAX, ..settings() };
        let sim = Machine::with((0..batches).map(batch)).await.stop(true).await;
        let mut entry = (NOW.0 + 7 * HOUR_MS + 2).to_be_bytes().to_vec();
        entry.extend(2u32.to_be_bytes());
        shorten(&sim, &file(0, "timeindex"), 0);
        let index = sim.mount().open(&file(0, "timeindex"), OpenMode::ReadWrite).unwrap();
        index.write_at(&[entry.into()], 0).unwrap();
        let (host, ahead) = host_with_clock(&sim, 1);
        ahead.store(9 * HOUR_MS, std::sync::atomic::Ordering::Relaxed);
        let mut options = options(Path::new("/data"), host, Arc::default());
        options.default_settings = LogSettings { retention_ms: HOUR_MS, ..long };
        let (store, _) = Store::open(options).await.unwrap();
        let log = store.log(partition(1, 0)).unwrap();
        tokio::time::sleep(Duration::from_secs(1_800)).await;
        assert_eq!(log.bounds().log_start, Offset(0), "{batches} batches");
        tokio::time::sleep(Duration::from_secs(2_400)).await;
        assert_eq!(log.bounds().log_start, Offset(3 * batches), "{batches} batches");
    }
}

#[tokio::test(start_paused = true)]
async fn retention_waits_for_the_repair_of_records_whose_age_is_not_known() {
    // Only the second batch is young, and its segment loses it.
    let batch = |base: i64| {
        let age = if base == 3 { 0 } else { 200_000 };
        Batch { timestamp: NOW.0 - age, ..Batch::default() }.stored(base, 1)
    };
    for is_replicated in [true, false] {
        let machine = Machine::start(&SimDisk::new(1)).await;
        machine.log.reconfigure(LogSettings { segment_ms: i64::MAX, ..settings() });
        machine.append((0..END).step_by(3).map(batch)).await;
        let sim = machine.stop(true).await;
        shorten(&sim, &file(0, "log"), batch(0).len() as u64);
        let machine = Machine::start(&sim).await;
        assert_eq!(machine.log.damaged_from(), Some(Offset(3)));
        machine.log.reconfigure(LogSettings { retention_ms: 100_000, is_replicated, ..settings() });
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(machine.log.bounds().log_start, Offset(if is_replicated { 0 } else { END }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_segment_whose_age_cannot_be_read_is_damage() {
    for is_searched in [true, false] {
        let machine = Machine::start(&Machine::whole().await.stop(true).await).await;
        // An older copy takes its place in the run.
        shorten(&machine.sim, &file(0, "log"), stored(0).len() as u64);
        let retention_ms = if is_searched { -1 } else { HOUR_MS };
        machine.log.reconfigure(LogSettings { retention_ms, is_replicated: true, ..settings() });
        if is_searched {
            assert!(
                machine.log.offset_for_timestamp(NOW.after(Duration::from_secs(1))).await.is_err()
            );
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(machine.log.damaged_from(), Some(Offset(3)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_index_of_another_segment_makes_retention_delete_nothing() {
    // Both logs have old records in rising order. In one of them the second batch is young.
    let write = async |young: i64| {
        let batch = |base: i64| {
            let timestamp = if base == young { NOW.0 } else { 1_000 + base * 10 };
            Batch { timestamp, ..Batch::default() }.stored(base, 1)
        };
        let machine = Machine::start(&SimDisk::new(1)).await;
        machine.log.reconfigure(LogSettings { segment_ms: i64::MAX, ..settings() });
        machine.append((0..END).step_by(3).map(batch)).await;
        machine.stop(true).await
    };
    let index = file(0, "timeindex");
    let foreign = read_file(&*write(-1).await.mount(), &index, u64::MAX).unwrap();
    let sim = write(3).await;
    replace_file(&*sim.mount(), &index, foreign.into()).unwrap();
    let machine = Machine::start(&sim).await;
    machine.log.reconfigure(LogSettings {
        retention_ms: 100_000,
        is_replicated: true,
        ..settings()
    });
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(machine.log.bounds().log_start, Offset::ZERO);
}
