//! Situations that show three planted bugs quickly. The simulation needs hundreds of seeds to reach them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Host;
use millrace_host::disk::sim::SimDisk;
use millrace_model::{LeaderEpoch, Offset, Planted};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, batches};
use millrace_storage::{Log, LogSettings, ReadError, ReadPlan, Store};

use crate::crash::kept_end;
use crate::support::*;

const BATCHES_IN_SEGMENT: i64 = 12;

/// A batch of one record. All have one size. Even offsets share one key, so compaction may remove them.
fn stored(offset: i64) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
        ..BatchOptions::default()
    });
    let key = if offset % 2 == 1 { offset } else { 0 };
    builder.push(NOW, Some(&key.to_be_bytes()), Some(b"value"), &[]);
    builder.build().unwrap().freeze()
}

fn settings() -> LogSettings {
    let segment_bytes = BATCHES_IN_SEGMENT as u64 * stored(0).len() as u64;
    LogSettings { segment_bytes, retention_ms: -1, min_cleanable_ppm: 0, ..LogSettings::default() }
}

/// A log with a full segment, and one batch in the next.
async fn start(sim: &SimDisk) -> (Host, Store, Arc<Log>) {
    let (host, _) = host_with_clock(sim, 5);
    let mut options = options(Path::new("/data"), host.clone(), Arc::new(Told::default()));
    options.cleaner.backoff = Duration::from_millis(50);
    // Reads then go to the files.
    options.tail_budget_bytes = 0;
    let (store, _) = Store::open(options).await.unwrap();
    let log = store.create(partition(1, 0), &topic("t"), settings()).await.unwrap();
    for offset in 0..=BATCHES_IN_SEGMENT {
        append(&log, offset).await;
    }
    (host, store, log)
}

/// Appends a batch, and waits until the writer calls it durable.
async fn append(log: &Log, offset: i64) {
    log.append_as_follower(Offset(offset), stored(offset)).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(log.bounds().durable_end, Offset(offset + 1));
    log.note_high_watermark(Offset(offset + 1));
}

fn plan_two_batches(log: &Log, from: i64) -> ReadPlan {
    log.read(Offset(from), 2 * stored(0).len(), Offset(i64::MAX), true).unwrap()
}

/// The offset of the first batch that a read returns.
async fn first_offset(plan: ReadPlan, host: &Host) -> Result<i64, ReadError> {
    let bytes = plan.load_verified(&host.tasks).await?.concat();
    Ok(batches(&bytes).next().unwrap().unwrap().header().unwrap().base_offset.0)
}

/// Checks that an invariant holds on all of some disks, and not on all with the bug. The seed of a disk decides
/// which reads find their bytes in the page cache.
fn check_found(bug: Planted, invariant: &str, holds: impl AsyncFn(SimDisk) -> bool) {
    let always_holds = || {
        let mut held = true;
        for seed in 0..20 {
            simulate(async { held &= holds(SimDisk::new(seed)).await });
        }
        held
    };
    assert!(always_holds(), "{invariant}");
    assert!(!Planted::during(Some(bug), always_holds), "{bug:?} was not found");
}

#[test]
fn a_power_cut_after_a_roll_shows_a_name_that_was_not_synced() {
    check_found(Planted::NamesNotSynced, "what is durable survives a power cut", async |sim| {
        let _running = start(&sim).await;
        kept_end(&sim, 0) == Some(BATCHES_IN_SEGMENT + 1)
    });
}

#[test]
fn a_read_after_a_compaction_shows_a_position_of_the_old_file() {
    check_found(Planted::OldPositionInNewFile, "a read skips no live record", async |sim| {
        let (host, _store, log) = start(&sim).await;
        assert_eq!(first_offset(plan_two_batches(&log, 1), &host).await.unwrap(), 1);
        log.reconfigure(LogSettings { compact: true, ..settings() });
        tokio::time::sleep(Duration::from_secs(10)).await;
        // Only a read from the page cache trusts its position, and the disk allows few of those.
        let mut firsts = Vec::new();
        for _ in 0..50 {
            firsts.push(first_offset(plan_two_batches(&log, 3), &host).await.unwrap());
        }
        firsts.iter().all(|first| *first == 3)
    });
}

#[test]
fn a_read_that_a_deletion_overtakes_shows_a_skip_of_records() {
    check_found(Planted::ReadSkipsDeleted, "a read gets its records or fails", async |sim| {
        let (host, _store, log) = start(&sim).await;
        for offset in BATCHES_IN_SEGMENT + 1..=2 * BATCHES_IN_SEGMENT {
            append(&log, offset).await;
        }
        let plan = plan_two_batches(&log, 1);
        log.advance_log_start(Offset(BATCHES_IN_SEGMENT));
        tokio::time::sleep(Duration::from_secs(10)).await;
        let read = first_offset(plan, &host).await;
        matches!(read, Ok(1) | Err(ReadError::Changed | ReadError::OutOfRange { .. }))
    });
}
