//! A segment has its own first batch, and behind it valid batches of another log with the same offsets, epochs and sizes.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::OpenMode;

use millrace_model::Offset;
use millrace_storage::LogSettings;

use crate::contradictions::{Stop, restart, write};
use crate::dormant::{Machine, settings};
use crate::support::*;

const ONE_SCRUB: Duration = Duration::from_secs(30);

/// What another log has in the place of a batch.
fn other(batch: i64) -> Bytes {
    Batch { timestamp: NOW.0 - 1, ..Batch::default() }.stored(3 * batch, 1)
}

fn replace(machine: &Machine, batches: Range<i64>) {
    let path = Path::new("/data/t-0/00000000000000000000.log");
    let file = machine.host.disk.open(path, OpenMode::ReadWrite).unwrap();
    let position = batches.start as u64 * other(0).len() as u64;
    file.write_at(&Vec::from_iter(batches.map(other)), position).unwrap();
    file.sync_data().unwrap();
}

async fn damaged_from(machine: &Machine) -> Option<Offset> {
    let log = machine.wake(0).await.unwrap();
    log.reconfigure(LogSettings { is_replicated: true, ..settings() });
    log.damaged_from()
}

#[test]
fn another_end_of_the_active_segment_is_found_before_a_read() {
    for stop in [Stop::Clean, Stop::Asleep] {
        simulate(async {
            let machine = Machine::new().await;
            write(&machine, &[1; 3]).await;
            let machine = restart(machine, stop, |machine| replace(machine, 1..3)).await;
            assert_eq!(damaged_from(&machine).await, Some(Offset::ZERO), "{stop:?}");
            let machine = machine.restart(|_| {}).await;
            assert_eq!(damaged_from(&machine).await, Some(Offset::ZERO), "{stop:?}");

            machine.wake(0).await.unwrap().truncate_to(Offset::ZERO).await.unwrap();
            write(&machine, &[1; 3]).await;
            assert_eq!(damaged_from(&machine.crash().await).await, None, "{stop:?}");
        });
    }
}

#[test]
fn recovery_finds_another_batch_from_before_the_last_start() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1; 3]).await;
        let machine = machine.restart(|_| {}).await;
        write(&machine, &[1]).await;
        let machine = restart(machine, Stop::LateKill, |machine| replace(machine, 1..2)).await;
        assert_eq!(damaged_from(&machine).await, Some(Offset::ZERO));
    });
}

#[test]
fn the_scrub_finds_another_batch_in_a_segment_that_has_outlasted_a_start() {
    for (replaced, damage) in [(1..1, None), (1..2, Some(Offset::ZERO))] {
        simulate(async {
            let machine = Machine::new().await;
            write(&machine, &[1; 3]).await;
            let machine = machine.restart(|_| {}).await;
            write(&machine, &[1; 4]).await;
            let machine = machine.restart(|machine| replace(machine, replaced)).await;
            tokio::time::sleep(ONE_SCRUB).await;
            assert_eq!(damaged_from(&machine).await, damage);
        });
    }
}

#[test]
fn a_segment_keeps_its_digest_through_a_start_with_one_batch_and_through_a_truncation() {
    // The batches before the start, and the offset of the truncation.
    for (batches, to) in [(1, 3), (4, 6), (6, 6), (6, 12)] {
        for (replaced, damage) in [(1..1, None), (1..2, Some(Offset::ZERO))] {
            simulate(async {
                let machine = Machine::new().await;
                write(&machine, &vec![1; batches]).await;
                let machine = machine.restart(|_| {}).await;
                machine.wake(0).await.unwrap().truncate_to(Offset(to)).await.unwrap();
                let machine = machine.restart(|_| {}).await;
                write(&machine, &[1; 6]).await;
                let machine = machine.restart(|machine| replace(machine, replaced)).await;
                tokio::time::sleep(ONE_SCRUB).await;
                assert_eq!(damaged_from(&machine).await, damage, "{batches}");
            });
        }
    }
}

#[test]
fn recovery_finds_other_batches_from_the_first_write_after_a_start_on() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1; 2]).await;
        let machine = machine.restart(|_| {}).await;
        write(&machine, &[1]).await;
        write(&machine, &[1]).await;
        let machine = restart(machine, Stop::LateKill, |machine| replace(machine, 2..4)).await;
        assert!(machine.wake(0).await.unwrap().is_unproven());
    });
}
