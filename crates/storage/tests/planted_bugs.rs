//! Situations that show two planted bugs at once. The simulation needs hundreds of seeds to reach them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Host;
use millrace_host::disk::sim::SimDisk;
use millrace_model::{LeaderEpoch, Offset, Planted};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, batches};
use millrace_storage::{Log, LogSettings, Store};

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

async fn start(sim: &SimDisk) -> (Host, Store, Arc<Log>) {
    let (host, _) = host_with_clock(sim, 5);
    let mut options = options(Path::new("/data"), host.clone(), Arc::new(Told::default()));
    options.cleaner.backoff = Duration::from_millis(50);
    // Reads then go to the files.
    options.tail_budget_bytes = 0;
    let (store, _) = Store::open(options).await.unwrap();
    let log = store.create(partition(1, 0), &topic("t"), settings()).await.unwrap();
    (host, store, log)
}

/// Appends a batch, and waits until the writer calls it durable.
async fn append(log: &Log, offset: i64) {
    log.append_as_follower(Offset(offset), stored(offset)).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(log.bounds().durable_end, Offset(offset + 1));
    log.note_high_watermark(Offset(offset + 1));
}

/// The offsets of the two batches that a read at `from` returns.
async fn read_two(host: &Host, log: &Log, from: i64) -> Vec<i64> {
    let plan = log.read(Offset(from), 2 * stored(0).len(), Offset(i64::MAX), true).unwrap();
    let bytes = plan.load_verified(&host.tasks).await.unwrap().concat();
    batches(&bytes).map(|batch| batch.unwrap().header().unwrap().base_offset.0).collect()
}

#[test]
fn a_power_cut_after_a_roll_shows_a_name_that_was_not_synced() {
    for bug in [None, Some(Planted::NamesNotSynced)] {
        let check = async {
            let sim = SimDisk::new(1);
            let (_host, _store, log) = start(&sim).await;
            for offset in 0..=BATCHES_IN_SEGMENT {
                append(&log, offset).await;
            }
            let is_kept = kept_end(&sim, 0) == Some(BATCHES_IN_SEGMENT + 1);
            assert_eq!(is_kept, bug.is_none(), "what is durable survives a power cut");
        };
        Planted::during(bug, || simulate(check));
    }
}

#[test]
fn a_read_after_a_compaction_shows_a_position_of_the_old_file() {
    for bug in [None, Some(Planted::OldPositionInNewFile)] {
        let check = async {
            let (host, _store, log) = start(&SimDisk::new(1)).await;
            for offset in 0..=BATCHES_IN_SEGMENT {
                append(&log, offset).await;
            }
            assert_eq!(read_two(&host, &log, 1).await, [1, 2]);
            log.reconfigure(LogSettings { compact: true, ..settings() });
            tokio::time::sleep(Duration::from_secs(10)).await;
            let next = read_two(&host, &log, 3).await;
            assert_eq!(next[0] == 3, bug.is_none(), "a read skips no live record: {next:?}");
        };
        Planted::during(bug, || simulate(check));
    }
}
