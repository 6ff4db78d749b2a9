//! Logs that have lost their end or their folder are given up, or an operator accepts the loss.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{OpenMode, replace_file};
use millrace_model::{DirectoryId, LeaderEpoch, Offset, Timestamp, Uuid};
use millrace_storage::{LogSettings, OpenFailure, Store};

use crate::dormant::{A_WHILE, Machine, for_all, id};
use crate::support::*;

/// What a log of two batches has lost.
#[derive(Clone, Copy, Debug)]
enum Loss {
    Folder,
    LastBatch,
    LastByte,
}

impl Loss {
    fn inflict(self, machine: &Machine, index: i32) {
        let folder = format!("/data/t-{index}");
        let last = machine.names(&folder).into_iter().filter(|name| name.ends_with(".log")).max();
        let segment = format!("{folder}/{}", last.unwrap());
        let disk = &machine.host.disk;
        let shorten = |kept: fn(u64) -> u64| {
            let file = disk.open(Path::new(&segment), OpenMode::ReadWrite).unwrap();
            file.set_len(kept(file.len().unwrap())).unwrap();
            file.sync_data().unwrap();
        };
        match self {
            Loss::Folder => disk.remove_directory(Path::new(&folder)).unwrap(),
            Loss::LastBatch => shorten(|size| size / 2),
            Loss::LastByte => shorten(|size| size - 1),
        }
        disk.open_directory(Path::new("/data")).unwrap().sync().unwrap();
    }

    fn end_afterwards(self) -> Offset {
        match self {
            Loss::Folder => Offset(0),
            Loss::LastBatch | Loss::LastByte => Offset(3),
        }
    }
}

fn accept_loss(machine: &Machine, index: i32) {
    let folder = Path::new("/data").join(format!("t-{index}"));
    machine.host.disk.create_directories(&folder).unwrap();
    replace_file(&*machine.host.disk, &folder.join("accept-loss"), Bytes::new()).unwrap();
}

/// Whether the log lacks its folder, or records at its end.
async fn is_damaged(machine: &Machine, index: i32) -> bool {
    match machine.wake(index).await {
        Ok(log) => log.missing_records_end().is_some(),
        Err(_) => machine.store.unusable(&topic("t"), index) == Some(OpenFailure::Missing),
    }
}

fn lost(machine: &Machine) -> Vec<Range<Offset>> {
    machine.store.losses(None).into_iter().map(|loss| loss.offsets).collect()
}

/// Does what replication does for the only replica of partition 0. Returns the end of the log.
async fn go_on(machine: &Machine) -> Offset {
    if machine.wake(0).await.is_err() {
        assert!(machine.store.replace_missing_folder(id(0)).await.unwrap());
    }
    let log = machine.wake(0).await.unwrap();
    if log.has_records_to_skip() {
        log.skip_lost_records(LeaderEpoch(9)).await.unwrap();
    }
    log.accept_unproven();
    log.bounds().log_end
}

#[test]
fn the_only_replica_continues_above_its_loss_wherever_the_power_fails() {
    for loss in [Loss::Folder, Loss::LastBatch] {
        for (micros, is_dormant) in (0..40).map(|step| (step * step * 20, step % 2 == 0)) {
            simulate(async move {
                let case = format!("{loss:?} after {micros} microseconds");
                let machine = Machine::new().await;
                machine.write(0, 2).await;
                if is_dormant {
                    machine.write_and_sleep(0, 0).await;
                }
                let machine = machine.restart(|machine| loss.inflict(machine, 0)).await;
                let _ = tokio::time::timeout(Duration::from_micros(micros), go_on(&machine)).await;
                let machine = machine.crash().await;
                assert!(go_on(&machine).await > Offset(6), "{case}");
                assert_eq!(lost(&machine)[0], loss.end_afterwards()..Offset(6), "{case}");
            });
        }
    }
}

#[test]
fn a_clean_stop_does_not_hide_the_crash_before_a_loss() {
    for has_crashed in [false, true] {
        simulate(async move {
            let mut machine = Machine::new().await;
            machine.write(0, 2).await;
            tokio::time::sleep(A_WHILE).await;
            if has_crashed {
                Loss::Folder.inflict(&machine, 0);
                machine = machine.crash().await.restart(|_| {}).await;
            } else {
                machine = machine.restart(|machine| Loss::Folder.inflict(machine, 0)).await;
            }
            let margin = if has_crashed { 1_000_000_000 } else { 0 };
            assert_eq!(go_on(&machine).await, Offset(7 + margin));

            // Only the exact time acknowledges a loss.
            let found = machine.store.losses(None)[0].found;
            machine.store.remove_acknowledged_losses(Timestamp(found.get() + 1)).await;
            let machine = machine.crash().await;
            assert_eq!(lost(&machine), [Offset(0)..Offset(6)]);
            machine.store.remove_acknowledged_losses(found).await;
            assert_eq!(lost(&machine.crash().await), []);
        });
    }
}

async fn check_acceptance(loss: Loss, is_dormant: bool) {
    let case = format!("{loss:?}, dormant: {is_dormant}");
    let machine = Machine::new().await;
    for index in 0..2 {
        if is_dormant {
            machine.write_and_sleep(index, 2).await;
        } else {
            machine.write(index, 2).await;
        }
    }
    let machine =
        machine.restart(|machine| (0..2).for_each(|index| loss.inflict(machine, index))).await;
    assert!(is_damaged(&machine, 0).await && is_damaged(&machine, 1).await, "{case}");

    // The acceptance outlasts a power cut, and leaves the other log damaged.
    let machine = machine.restart(|machine| accept_loss(machine, 0)).await.crash().await;
    let log = machine.wake(0).await.unwrap();
    assert_eq!(log.bounds().log_end, loss.end_afterwards(), "{case}");
    assert!(log.is_loss_accepted(), "{case}");
    log.skip_lost_records(log.last_epoch().max(LeaderEpoch(0))).await.unwrap();
    assert!(log.bounds().log_end > Offset(6), "{case}");
    assert_eq!(lost(&machine), [loss.end_afterwards()..Offset(6)], "{case}");
    assert_eq!(log.missing_records_end(), None, "{case}");
    assert!(is_damaged(&machine, 1).await, "{case}");

    // A later loss needs an acceptance of its own.
    machine.write(0, 1).await;
    let machine = machine.restart(|machine| Loss::LastByte.inflict(machine, 0)).await;
    assert!(is_damaged(&machine, 0).await, "{case}");
}

#[test]
fn an_accepted_loss_holds_for_one_log_and_one_time() {
    for loss in [Loss::Folder, Loss::LastBatch, Loss::LastByte] {
        for is_dormant in [false, true] {
            simulate(check_acceptance(loss, is_dormant));
        }
    }
}

#[test]
fn an_acceptance_in_a_whole_log_costs_no_record_and_is_used_up() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write(0, 2).await;
        machine.write_and_sleep(1, 2).await;
        let machine =
            machine.restart(|machine| (0..2).for_each(|index| accept_loss(machine, index))).await;
        tokio::time::sleep(A_WHILE).await;
        assert_eq!(machine.take_wanted(), [id(1)]);
        for index in 0..2 {
            assert_eq!(machine.wake(index).await.unwrap().bounds().log_end, Offset(6));
        }
        let shorten =
            |machine: &Machine| (0..2).for_each(|index| Loss::LastBatch.inflict(machine, index));
        let mut machine = machine.restart(shorten).await;
        for _ in 0..2 {
            assert!(is_damaged(&machine, 0).await && is_damaged(&machine, 1).await);
            machine = machine.restart(|_| {}).await;
        }
    });
}

#[test]
fn an_acceptance_that_a_wake_has_removed_stays_away_after_a_power_cut() {
    simulate(async {
        // A power cut loses only some of the changes that are not synced.
        const LOGS: i32 = 16;
        let machine = Machine::new().await;
        for index in 0..LOGS {
            machine.write_and_sleep(index, 2).await;
        }
        tokio::time::sleep(A_WHILE).await;
        (0..LOGS).for_each(|index| accept_loss(&machine, index));
        for index in 0..LOGS {
            machine.wake(index).await.unwrap();
        }
        machine.sim.crash();
        let disk = machine.sim.mount();
        let has_order = |index| disk.exists(Path::new(&format!("/data/t-{index}/accept-loss")));
        assert!(!(0..LOGS).any(has_order));
    });
}

#[test]
fn many_lost_logs_share_the_syncs_when_they_are_given_up() {
    simulate(async {
        const LOGS: i32 = 100;
        let machine = Machine::new().await;
        for index in 0..LOGS {
            machine.write(index, 1).await;
        }
        let lose_all =
            |machine: &Machine| (0..LOGS).for_each(|index| Loss::Folder.inflict(machine, index));
        let machine = machine.restart(lose_all).await;
        tokio::time::sleep(A_WHILE).await;
        let before = machine.sim.syncs();
        let give_up = |index| {
            let store = machine.store.clone();
            async move { store.rename_failed_to_stray(&topic("t"), index, None).await.unwrap() }
        };
        for_all(LOGS, give_up).await;
        let syncs = machine.sim.syncs() - before;
        assert!(syncs <= 16, "{syncs}");
        assert_eq!(machine.crash().await.store.failed_partitions(), []);
    });
}

#[test]
fn a_log_is_made_anew_right_behind_the_job_that_gives_it_up() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write(0, 2).await;
        let machine = machine.restart(|machine| Loss::Folder.inflict(machine, 0)).await;
        let name = topic("t");
        let (given_up, log) = tokio::join!(biased; machine.store.rename_failed_to_stray(&name, 0, None), machine.wake(0));
        given_up.unwrap();
        assert_eq!(log.unwrap().bounds().log_end, Offset(0));
        assert!(machine.names("/data").contains(&"t-0".to_owned()));
    });
}

#[tokio::test(start_paused = true)]
async fn the_only_replica_of_a_replaced_disk_is_listed_as_lost_and_no_other() {
    let sim = SimDisk::new(1);
    let options = options(Path::new("/data"), sim_host(&sim, 1), Arc::default());
    let own = options.directories[0].id;
    let replaced = DirectoryId(Uuid([3; 16]));
    let (store, _) = Store::open(options).await.unwrap();
    let cases =
        [(Some(replaced), false), (Some(replaced), true), (Some(own), false), (None, false)];
    for (index, (place, is_replicated)) in (0..).zip(cases) {
        let settings = LogSettings { is_replicated, ..LogSettings::default() };
        store.create_in(partition(1, index), &topic("t"), settings, place).await.unwrap();
    }
    assert_eq!(Vec::from_iter(store.losses(None).iter().map(|loss| loss.id)), [partition(1, 0)]);
}
