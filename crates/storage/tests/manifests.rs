//! A manifest stays small, however often its log changes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::sim::SimDisk;
use millrace_model::{BrokerEpoch, Durability, Offset};
use millrace_storage::{Log, LogSettings, Store};

use crate::support::*;

/// Twice the state of a small log, and the largest slack.
const SMALL_BYTES: u64 = 12 << 10;

async fn start(sim: &SimDisk, logs: i32, settings: &LogSettings) -> (Store, Vec<Arc<Log>>) {
    let mut options = options(Path::new("/data"), sim_host(sim, 1), Arc::new(Told::default()));
    // No checkpoint comes to help.
    options.recovery_checkpoint_interval = Duration::from_secs(1 << 20);
    options.default_settings = settings.clone();
    let (store, _) = Store::open(options).await.unwrap();
    let mut made = Vec::new();
    for index in 0..logs {
        made.push(store.create(partition(1, index), &topic("t"), settings.clone()).await.unwrap());
    }
    (store, made)
}

fn manifest_bytes(sim: &SimDisk, index: usize) -> u64 {
    sim.mount().stat(Path::new(&format!("/data/t-{index}/manifest"))).unwrap().0
}

async fn purge(logs: &[Arc<Log>]) {
    for log in logs {
        log.note_high_watermark(log.bounds().log_end);
        log.advance_log_start(log.bounds().log_end);
    }
    while logs.iter().any(|log| log.durable_log_start() < log.bounds().log_end) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Writes a batch to each log and purges it, so many times. Returns how many logs got a rewrite together at most.
async fn check_purges(logs: i32, rounds: i64, settings: LogSettings) -> usize {
    let sim = SimDisk::new(1);
    let (_store, logs) = start(&sim, logs, &settings).await;
    let mut sizes = vec![0; logs.len()];
    let mut most_rewrites = 0;
    for round in 0..rounds {
        logs.iter().for_each(|log| _ = append(log, Batch::default()));
        tokio::time::sleep(Duration::from_millis(10)).await;
        purge(&logs).await;
        let now = Vec::from_iter((0..logs.len()).map(|index| manifest_bytes(&sim, index)));
        assert!(now.iter().all(|bytes| *bytes < SMALL_BYTES), "round {round}: {now:?}");
        let rewrites = now.iter().zip(&sizes).filter(|(now, before)| now < before).count();
        most_rewrites = most_rewrites.max(rewrites);
        sizes = now;
    }
    let (_store, restarted) = start(&sim.synced_copy(), logs.len() as i32, &settings).await;
    for log in restarted {
        assert_eq!((log.bounds().log_start, log.is_unproven()), (Offset(3 * rounds), false));
    }
    most_rewrites
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_purged_after_each_write_keeps_a_small_manifest() {
    check_purges(2, 400, LogSettings::default()).await;
    let relaxed = LogSettings { durability: Durability::PageCache, ..LogSettings::default() };
    check_purges(1, 400, relaxed).await;
    check_purges(1, 200, LogSettings { segment_bytes: 200, ..LogSettings::default() }).await;
}

#[tokio::test(start_paused = true)]
async fn many_purged_logs_keep_small_manifests_and_are_not_rewritten_together() {
    let most_rewrites = check_purges(80, 130, LogSettings::default()).await;
    assert!((1..20).contains(&most_rewrites), "{most_rewrites}");
}

#[tokio::test(start_paused = true)]
async fn a_manifest_shrinks_with_its_log() {
    let sim = SimDisk::new(1);
    let settings = LogSettings { segment_bytes: 200, ..LogSettings::default() };
    let (store, logs) = start(&sim, 1, &settings).await;
    (0..400).for_each(|_| _ = append(&logs[0], Batch::default()));
    store.close(BrokerEpoch(1)).await.unwrap();
    assert!(manifest_bytes(&sim, 0) > SMALL_BYTES);
    sim.kill();
    let (_store, logs) = start(&sim, 1, &settings).await;
    purge(&logs).await;
    assert!(manifest_bytes(&sim, 0) < SMALL_BYTES);
    // The writer removes the segments in several jobs.
    let disk = sim.mount();
    let names = || disk.list(Path::new("/data/t-0")).unwrap().into_iter().map(|entry| entry.name);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(names().filter(|name| name.ends_with(".log")).count(), 1);
}
