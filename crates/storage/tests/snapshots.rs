//! A log believes no producer snapshot that describes other records than its own.

use std::sync::Arc;

use millrace_model::{Offset, ProducerId};
use millrace_storage::Log;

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
