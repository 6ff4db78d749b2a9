//! The files of dormant logs are damaged, or are changed by an operator or by another program.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::replace_file;
use millrace_host::disk::sim::SimDisk;
use millrace_model::Offset;
use millrace_storage::{OpenFailure, StorageError};

use crate::dormant::{A_WHILE, Machine, TABLE, id, put_to_sleep, settings};
use crate::support::*;

fn write(machine: &Machine, path: &str, content: impl Into<Bytes>) {
    replace_file(&*machine.host.disk, Path::new(path), content.into()).unwrap();
}

fn remove_folder(machine: &Machine, path: &str) {
    machine.host.disk.remove_directory(Path::new(path)).unwrap();
}

/// Appends a batch to the only segment of `t-0`, which has one, behind the store's back.
fn extend_by_hand(machine: &Machine) {
    let path = format!("/data/t-0/{:020}.log", 0);
    write(machine, &path, [machine.read(&path), Batch::default().stored(3, 0).to_vec()].concat());
}

async fn expect_unusable(machine: &Machine, index: i32, failure: OpenFailure) {
    assert!(matches!(machine.wake(index).await, Err(StorageError::Occupied { .. })));
    assert_eq!(machine.presence(index), "unavailable");
    assert_eq!(machine.store.unusable(&topic("t"), index), Some(failure));
    assert!(machine.store.failed_partitions().contains(&(topic("t"), index)));
}

/// The log opens, but does not pass for the one that ended at `end`.
async fn expect_not_whole(machine: &Machine, index: i32, end: Offset) {
    let log = machine.wake(index).await.unwrap();
    assert_eq!((log.bounds().log_end, log.missing_records_end()), (Offset(3), Some(end)));
    assert!(log.is_unproven() && !log.may_sleep());
}

#[test]
fn a_wrong_offset_of_the_last_batch_is_damage() {
    simulate(async {
        let machine = Machine::new().await;
        for (index, base) in [(0, 2_i64), (1, 4), (2, 6)] {
            machine.write_and_sleep(index, 2).await;
            let path = format!("/data/t-{index}/{:020}.log", 0);
            let mut content = machine.read(&path);
            let last = content.len() / 2;
            content[last..last + 8].copy_from_slice(&base.to_be_bytes());
            write(&machine, &path, content);
            expect_not_whole(&machine, index, Offset(6)).await;
        }
    });
}

#[test]
fn a_damaged_table_makes_the_start_open_all_folders() {
    simulate(async {
        let machine = Machine::new().await;
        for index in 0..2 {
            machine.write_and_sleep(index, 7).await;
            tokio::time::sleep(A_WHILE).await;
        }
        let flip = |machine: &Machine| machine.sim.flip_bit(Path::new(TABLE), 60).unwrap();
        let machine = machine.restart(flip).await;
        assert_eq!((machine.report.logs, machine.report.dormant), (2, 0));
        assert!(machine.store.logs().iter().all(|log| log.bounds().log_end == Offset(21)));
        machine.write_and_sleep(0, 1).await;
        assert_eq!(machine.restart(|_| {}).await.presence(0), "dormant");
    });
}

#[test]
fn without_its_row_a_log_keeps_its_start() {
    simulate(async {
        let machine = Machine::new().await;
        let log = machine.write(0, 2).await;
        log.advance_log_start(Offset(2));
        tokio::time::sleep(A_WHILE).await;
        put_to_sleep(&machine.store, &log).await.unwrap();
        tokio::time::sleep(A_WHILE).await;
        machine.write_and_sleep(1, 1).await;
        let flip = |machine: &Machine| machine.sim.flip_bit(Path::new(TABLE), 60).unwrap();
        let bounds = machine.restart(flip).await.store.log(id(0)).unwrap().bounds();
        assert_eq!((bounds.log_start, bounds.log_end), (Offset(2), Offset(6)));
    });
}

#[test]
fn a_row_with_records_and_no_folder_is_damaged_until_it_is_given_up() {
    simulate(async {
        let machine = Machine::new().await;
        for (index, batches) in [(0, 1), (1, 1), (2, 0)] {
            machine.write_and_sleep(index, batches).await;
        }
        remove_folder(&machine, "/data/t-1");
        expect_unusable(&machine, 1, OpenFailure::Missing).await;
        let remove = |machine: &Machine| {
            remove_folder(machine, "/data/t-0");
            remove_folder(machine, "/data/t-2");
        };
        let machine = machine.restart(remove).await.restart(|_| {}).await;
        let found = [0, 1, 2].map(|index| machine.presence(index));
        assert_eq!(found, ["unavailable", "unavailable", "empty"]);
        expect_unusable(&machine, 0, OpenFailure::Missing).await;
        machine.store.rename_failed_to_stray(&topic("t"), 0, None).await.unwrap();
        assert_eq!(machine.wake(0).await.unwrap().bounds().log_end, Offset(0));
        // A new topic of the same name is not damaged.
        machine.store.create(partition(2, 1), &topic("t"), settings()).await.unwrap();
        assert_eq!(machine.crash().await.store.failed_partitions(), []);
    });
}

#[test]
fn an_awake_log_whose_folder_is_gone_or_emptied_is_damaged_until_it_is_given_up() {
    simulate(async {
        let machine = Machine::new().await;
        for (index, batches) in [(0, 1), (1, 1), (2, 0), (3, 1)] {
            machine.write(index, batches).await;
        }
        machine.store.delete(id(3)).await.unwrap();
        let remove = |machine: &Machine| {
            for path in ["/data/t-0", "/data/t-1", "/data/t-2"] {
                remove_folder(machine, path);
            }
            machine.host.disk.create_directories(Path::new("/data/t-1")).unwrap();
        };
        let machine = machine.restart(remove).await.crash().await.restart(|_| {}).await;
        // The log without records and the deleted one have lost nothing.
        assert_eq!(machine.store.failed_partitions(), [(topic("t"), 0)]);
        assert_eq!(machine.wake(1).await.unwrap().missing_records_end(), Some(Offset(3)));
        expect_unusable(&machine, 0, OpenFailure::Missing).await;
        machine.store.rename_failed_to_stray(&topic("t"), 0, None).await.unwrap();
        assert_eq!(machine.wake(0).await.unwrap().bounds().log_end, Offset(0));
        assert_eq!(machine.restart(|_| {}).await.store.failed_partitions(), []);
    });
}

#[test]
fn a_folder_that_is_lost_in_a_crash_is_damage_until_it_is_put_back() {
    simulate(async {
        let machine = Machine::new().await;
        for index in 0..3 {
            machine.write(index, 1).await;
        }
        tokio::time::sleep(A_WHILE).await;
        put_to_sleep(&machine.store, &machine.wake(2).await.unwrap()).await.unwrap();
        // The table names both logs when they are deleted.
        machine.store.delete(id(1)).await.unwrap();
        machine.store.delete(id(2)).await.unwrap();
        let rename = |machine: &Machine, from: &str, to: &str| {
            machine.host.disk.rename(Path::new(from), Path::new(to)).unwrap();
            machine.host.disk.open_directory(Path::new("/data")).unwrap().sync().unwrap();
        };
        rename(&machine, "/data/t-0", "/data/aside");
        let machine = machine.crash().await;
        tokio::time::sleep(A_WHILE).await;
        let machine = machine.crash().await;
        assert_eq!(machine.store.failed_partitions(), [(topic("t"), 0)]);
        expect_unusable(&machine, 0, OpenFailure::Missing).await;
        let machine = machine.restart(|machine| rename(machine, "/data/aside", "/data/t-0")).await;
        assert_eq!(machine.wake(0).await.unwrap().bounds().log_end, Offset(3));
    });
}

#[test]
fn a_row_alone_shows_a_lost_folder_in_each_directory_that_names_it() {
    simulate(async {
        let machine = Machine::on(SimDisk::new(1), &["/data", "/more"]).await;
        machine.write(0, 1).await;
        let lose = |machine: &Machine| {
            write(machine, "/more/millrace.replicas", machine.read(TABLE));
            remove_folder(machine, "/data/t-0");
        };
        let machine = machine.restart(lose).await;
        expect_unusable(&machine, 0, OpenFailure::Missing).await;
        machine.store.rename_failed_to_stray(&topic("t"), 0, None).await.unwrap();
        // A new topic of the name has no folder yet, and has lost nothing.
        let machine = machine.crash().await;
        assert_eq!(machine.wake(0).await.unwrap().bounds().log_end, Offset(0));
    });
}

#[test]
fn a_wake_finds_a_shorter_log_and_the_folder_of_another_topic() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 2).await;
        machine.write_and_sleep(1, 2).await;
        let other = machine.store.create(partition(2, 0), &topic("u"), settings()).await.unwrap();
        other.make_durable().await.unwrap();
        let change = |machine: &Machine| {
            write(machine, &format!("/data/t-0/{:020}.log", 0), Batch::default().stored(0, 0));
            write(machine, "/data/t-1/manifest", machine.read("/data/u-0/manifest"));
        };
        let machine = machine.restart(change).await;
        expect_not_whole(&machine, 0, Offset(6)).await;
        expect_unusable(&machine, 1, OpenFailure::Damaged).await;
        tokio::time::sleep(A_WHILE).await;
        expect_not_whole(&machine.crash().await, 0, Offset(6)).await;
    });
}

#[test]
fn after_a_start_only_the_logs_with_short_files_are_woken() {
    simulate(async {
        let machine = Machine::new().await;
        for index in 0..3 {
            machine.write_and_sleep(index, 2).await;
        }
        let change = |machine: &Machine| {
            write(machine, &format!("/data/t-1/{:020}.log", 0), Batch::default().stored(0, 0));
        };
        let machine = machine.restart(change).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        let presences = [0, 1, 2].map(|index| machine.presence(index));
        assert_eq!(presences, ["dormant", "unavailable", "dormant"]);
        assert_eq!(machine.take_wanted(), [id(1)]);
    });
}

#[test]
fn a_log_is_woken_if_the_table_has_lost_its_newest_row() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 1).await;
        tokio::time::sleep(A_WHILE).await;
        let earlier = machine.read(TABLE);
        machine.write_and_sleep(0, 1).await;
        let machine = machine.restart(|machine| write(machine, TABLE, earlier)).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert_eq!(machine.take_wanted(), [id(0)]);
        assert_eq!(machine.wake(0).await.unwrap().bounds().log_end, Offset(6));
    });
}

#[test]
fn longer_files_win_over_the_row() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 1).await;
        let machine = machine.restart(extend_by_hand).await;
        let log = machine.wake(0).await.unwrap();
        assert_eq!((log.bounds().log_end, log.high_watermark_checkpoint()), (Offset(6), Offset(3)));
    });
}

#[test]
fn a_start_without_the_table_opens_a_dormant_log_that_has_grown() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 1).await;
        let change = |machine: &Machine| {
            extend_by_hand(machine);
            machine.host.disk.remove_file(Path::new(TABLE)).unwrap();
        };
        let machine = machine.restart(change).await;
        assert_eq!(machine.store.log(id(0)).unwrap().bounds().log_end, Offset(6));
        assert_eq!(machine.store.dormant_count(), 0);
    });
}

#[test]
fn a_folder_that_is_moved_or_copied_by_hand_is_one_log() {
    simulate(async {
        let machine = Machine::on(SimDisk::new(1), &["/data", "/more"]).await;
        let log = machine.write(0, 2).await;
        log.advance_log_start(Offset(2));
        tokio::time::sleep(A_WHILE).await;
        put_to_sleep(&machine.store, &log).await.unwrap();
        machine.write_and_sleep(1, 2).await;
        let by_hand = |machine: &Machine| {
            let disk = &machine.host.disk;
            disk.rename(Path::new("/data/t-0"), Path::new("/more/t-0")).unwrap();
            disk.create_directories(Path::new("/data/t-1")).unwrap();
            for name in machine.names("/more/t-1") {
                write(
                    machine,
                    &format!("/data/t-1/{name}"),
                    machine.read(&format!("/more/t-1/{name}")),
                );
            }
        };
        let machine = machine.restart(by_hand).await;
        assert_eq!((machine.report.logs, machine.report.dormant), (2, 0));
        let log = machine.store.log(id(0)).unwrap();
        assert_eq!(
            (log.bounds().log_start, log.high_watermark_checkpoint()),
            (Offset(2), Offset(6))
        );
        let machine = machine.restart(|_| {}).await;
        assert_eq!((machine.report.logs, machine.store.failed_partitions()), (2, vec![]));
    });
}

#[test]
fn the_scrub_reads_dormant_logs_and_has_only_damaged_ones_woken() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 12).await;
        machine.write_and_sleep(1, 12).await;
        machine.sim.flip_bit(Path::new(&format!("/data/t-1/{:020}.log", 0)), 100).unwrap();
        tokio::time::sleep(Duration::from_secs(12)).await;
        assert!(machine.store.scrubbed().bytes > 2_000);
        assert_eq!(machine.take_wanted(), [id(1)]);
        assert_eq!((machine.presence(0), machine.presence(1)), ("dormant", "unavailable"));
        let log = machine.wake(1).await.unwrap();
        assert_eq!(log.damaged_from(), Some(Offset(0)));
        assert!(!log.may_sleep());
    });
}

#[test]
fn the_scrub_reads_the_only_segment_of_a_dormant_log() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write_and_sleep(0, 2).await;
        machine.write_and_sleep(1, 2).await;
        machine.sim.flip_bit(Path::new(&format!("/data/t-1/{:020}.log", 0)), 70).unwrap();
        tokio::time::sleep(Duration::from_secs(12)).await;
        assert_eq!(machine.take_wanted(), [id(1)]);
        assert_eq!(machine.wake(1).await.unwrap().damaged_from(), Some(Offset(0)));
    });
}
