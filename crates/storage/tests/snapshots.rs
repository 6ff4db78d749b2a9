//! A log believes no producer snapshot that describes other records than its own.

use std::sync::Arc;

use millrace_model::{Offset, ProducerId};
use millrace_storage::{Log, LogSettings};

use crate::dormant::{Machine, commit};
use crate::seal::{Saved, put_back, save};
use crate::support::*;

/// Enough for two segments.
const BATCHES: i64 = 6;

/// Fills an empty log with the batches of one producer.
async fn write(log: &Arc<Log>, producer: i64, epoch: i32) {
    for base in (0..BATCHES).map(|batch| 3 * batch) {
        let producer = (producer, 0, base as i32);
        let batch = Batch { timestamp: NOW.0, producer, ..Batch::default() };
        log.append_as_follower(Offset(base), batch.stored(base, epoch)).unwrap();
    }
    commit(log).await;
}

async fn check_only_producer(machine: Machine, wrong: &Saved, producer: i64) {
    let machine = machine.restart(|machine| put_back(machine, wrong, ".snapshot")).await;
    let log = machine.wake(0).await.unwrap();
    let known = Vec::from_iter(log.producers().iter().map(|known| known.id));
    assert_eq!(known, [ProducerId(producer)]);
}

#[test]
fn the_snapshots_of_another_partition_are_not_believed() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine.wake(0).await.unwrap(), 7, 1).await;
        write(&machine.wake(1).await.unwrap(), 8, 1).await;
        let machine = machine.restart(|_| {}).await;
        let moved = |(path, content): (String, _)| (path.replace("t-1", "t-0"), content);
        let foreign = save(&machine, "/data/t-1").into_iter().map(moved).collect();
        check_only_producer(machine, &foreign, 7).await;
    });
}

#[test]
fn the_snapshots_of_truncated_records_are_not_believed() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine.wake(0).await.unwrap(), 7, 1).await;
        let machine = machine.restart(|_| {}).await;
        let old = save(&machine, "/data/t-0");
        let log = machine.wake(0).await.unwrap();
        log.truncate_to(Offset::ZERO).await.unwrap();
        write(&log, 8, 2).await;
        check_only_producer(machine, &old, 8).await;
    });
}

#[test]
fn a_snapshot_under_the_name_of_another_offset_is_not_believed() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine.wake(0).await.unwrap(), 7, 1).await;
        let machine = machine
            .restart(|machine| {
                let mut snapshots = save(machine, "/data/t-0");
                snapshots.retain(|(path, _)| path.ends_with(".snapshot"));
                let [(_, older), (newer, _)] = &snapshots[..] else { panic!("{snapshots:?}") };
                put_back(machine, &vec![(newer.clone(), older.clone())], "");
            })
            .await;
        let producers = machine.wake(0).await.unwrap().producers();
        assert_eq!(i64::from(producers[0].last_sequence.get()), 3 * BATCHES - 1);
    });
}

/// Two producers take turns for 200 batches of 3 KB in one segment. The last `uncommitted` ones are not committed.
async fn long_segment(machine: &Machine, uncommitted: i64) -> Arc<Log> {
    let log = machine.wake(0).await.unwrap();
    log.reconfigure(LogSettings { segment_bytes: 1 << 20, ..LogSettings::default() });
    for number in 0..200 {
        let producer = (7 + number % 2, 0, 3 * (number / 2) as i32);
        let batch = Batch { timestamp: NOW.0, value_bytes: 1_000, producer, ..Batch::default() };
        log.append_as_follower(Offset(3 * number), batch.stored(3 * number, 1)).unwrap();
        log.make_durable().await.unwrap();
        log.note_high_watermark(Offset(3 * number.min(200 - uncommitted)));
    }
    log
}

/// Keeps an even number of batches, and checks the sequences of both producers.
async fn check_truncation(log: &Arc<Log>, kept: i64) {
    log.truncate_to(Offset(3 * kept)).await.unwrap();
    let last = log.producers().into_iter().map(|one| i64::from(one.last_sequence.get()));
    assert_eq!(Vec::from_iter(last), [3 * kept / 2 - 1; 2], "{kept} batches stay");
}

#[test]
fn a_truncation_of_any_depth_restores_the_producers() {
    simulate(async {
        let machine = Machine::new().await;
        let log = long_segment(&machine, 2).await;
        for kept in [198, 196, 170, 140, 100, 2] {
            check_truncation(&log, kept).await;
        }
    });
}

/// The damaged header proves it: a truncation that read the header would miss all later batches.
#[test]
fn a_truncation_of_uncommitted_batches_does_not_read_the_whole_segment() {
    for uncommitted in [4, 100] {
        simulate(async {
            let machine = Machine::new().await;
            let log = long_segment(&machine, uncommitted).await;
            let size = Batch { value_bytes: 1_000, ..Batch::default() }.bytes().len() as u64;
            let segment = std::path::Path::new("/data/t-0/00000000000000000000.log");
            machine.sim.flip_bit(segment, 5 * size + 8).unwrap();
            check_truncation(&log, 198).await;
            check_truncation(&log, 200 - uncommitted).await;
        });
    }
}
