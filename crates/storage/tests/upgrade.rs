//! The import of the files of release 0.4.0, also with a power cut at each change of the disk.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{OpenMode, read_file, replace_file};
use millrace_model::{BrokerEpoch, LeaderEpoch, Matched, Offset};
use millrace_storage::{Presence, Store, legacy};

use crate::dormant::{A_WHILE, Machine, commit, id, put_to_sleep, settings};
use crate::samples::{disk_with, last_state, states};
use crate::support::*;

const DATA: &str = "/data";
/// The logs of [`closed_disk`] in the format of 0.4.0.
const SAMPLE: &str = include_str!("data/format-19.tsv");
const LOGS: i32 = 6;
/// These logs sleep.
const DORMANT: [i32; 2] = [1, 2];
const MATCHED: Matched =
    Matched { epoch: LeaderEpoch(6), end: Offset(12), last_epoch: LeaderEpoch(0) };

/// All that a log must keep.
#[derive(Debug, PartialEq)]
struct Content {
    start: Offset,
    end: Offset,
    high_watermark: Offset,
    batches: Bytes,
    epochs: Vec<LeaderEpoch>,
    matched: Option<Matched>,
}

/// Wakes all logs, which must be whole, and reads them.
async fn contents(machine: &Machine) -> Vec<Content> {
    assert!(machine.report.failed.is_empty(), "{:?}", machine.report);
    let mut all = Vec::new();
    for index in 0..LOGS {
        let log = machine.wake(index).await.unwrap();
        assert_eq!((log.is_unproven(), log.missing_records_end()), (false, None), "log {index}");
        let start = log.bounds().log_start;
        let end = log.bounds().log_end;
        all.push(Content {
            start,
            end,
            high_watermark: log.high_watermark_checkpoint(),
            batches: read_all(&log, &machine.host, start, end, 500).await,
            epochs: (start.0..end.0).map(|offset| log.epoch_at(Offset(offset))).collect(),
            matched: log.matched(),
        });
    }
    all
}

/// A cleanly closed disk and its logs. They have several epochs, and some have gaps or deleted records.
async fn closed_disk() -> (SimDisk, Vec<Content>) {
    let sim = SimDisk::new(0);
    let machine = Machine::on(sim.clone(), &[DATA]).await;
    // The number of batches, the offsets from one batch to the next, and the log start.
    let shapes = [(12, 3, 17), (12, 3, 20), (2, 3, 0), (9, 5, 0), (0, 3, 0), (3, 3, 9)];
    for ((batches, step, start), index) in shapes.into_iter().zip(0..LOGS) {
        let log = machine.wake(index).await.unwrap();
        for number in 0..batches {
            let batch = Batch { timestamp: NOW.0, seed: number as u8, ..Batch::default() };
            let stored = batch.stored(number * step, number as i32 / 4 * 2);
            log.append_as_follower(log.bounds().log_end, stored).unwrap();
        }
        commit(&log).await;
        log.advance_log_start(Offset(start));
    }
    machine.wake(0).await.unwrap().note_match(MATCHED).await.unwrap();
    tokio::time::sleep(A_WHILE).await;
    let wanted = contents(&machine).await;
    for index in DORMANT {
        put_to_sleep(&machine.store, &machine.wake(index).await.unwrap()).await.unwrap();
    }
    write(&sim, "millrace.identity", "a copy");
    machine.store.close(BrokerEpoch(7)).await.unwrap();
    sim.crash();
    (sim, wanted)
}

/// A disk of release 0.4.0 and its logs.
async fn old_disk(seed: u64) -> (SimDisk, Vec<Content>) {
    let (_, wanted) = closed_disk().await;
    (disk_with(&last_state(SAMPLE), seed), wanted)
}

fn write(sim: &SimDisk, name: &str, content: impl Into<Bytes>) {
    replace_file(&*sim.mount(), &Path::new(DATA).join(name), content.into()).unwrap();
}

fn read(sim: &SimDisk, name: &str) -> Vec<u8> {
    read_file(&*sim.mount(), &Path::new(DATA).join(name), u64::MAX).unwrap()
}

fn names(sim: &SimDisk, folder: &str) -> Vec<String> {
    let entries = sim.mount().list(&Path::new(DATA).join(folder)).unwrap();
    entries.into_iter().map(|entry| entry.name).collect()
}

/// Starts as a node does.
async fn start(sim: &SimDisk) -> Machine {
    legacy::show_hidden_files(&*sim.mount(), Path::new(DATA)).unwrap();
    Machine::on(sim.clone(), &[DATA]).await
}

/// Opens the store and wakes one log, until the power fails after so many changes. Returns whether it has not.
async fn import(sim: &SimDisk, changes: u64) -> bool {
    let crashes = sim.crashes();
    let options = options(Path::new(DATA), host_with_clock(sim, 1).0, Arc::default());
    sim.crash_after(changes);
    if legacy::show_hidden_files(&*options.host.disk, Path::new(DATA)).is_ok()
        && let Ok((store, _)) = Store::open(options).await
    {
        // Only the power cut makes this fail.
        let _ = store.create(id(DORMANT[0]), &topic("t"), settings()).await;
    }
    let is_done = sim.crashes() == crashes;
    sim.crash();
    is_done
}

/// Starts, and finds the `wanted` logs, of which these sleep.
async fn check(sim: &SimDisk, wanted: &[Content], dormant: &[i32]) {
    let machine = start(sim).await;
    for index in dormant.iter().copied() {
        let presence = machine.store.presence(id(index), &topic("t"), None);
        assert!(matches!(presence, Presence::Dormant(_)), "log {index}");
    }
    assert_eq!(contents(&machine).await, wanted);
    assert_eq!(read(sim, "millrace.identity"), b"a copy");
    sim.crash();
}

#[test]
fn the_import_removes_the_old_files() {
    simulate(async {
        let (sim, wanted) = old_disk(0).await;
        let machine = start(&sim).await;
        assert_eq!(machine.report.clean_shutdown, Some(BrokerEpoch(7)));
        assert_eq!(machine.report.dormant, DORMANT.len());
        assert_eq!(contents(&machine).await, wanted);
        let is_old = |name: &String| {
            ["checkpoint", "cleanshutdown", "history", ".deleted", ".metadata"]
                .iter()
                .any(|suffix| name.ends_with(suffix))
        };
        for folder in (0..LOGS).map(|index| format!("t-{index}")).chain([String::new()]) {
            assert!(!names(&sim, &folder).iter().any(is_old), "{:?}", names(&sim, &folder));
        }
    });
}

#[test]
fn a_directory_that_0_5_0_has_half_converted_to_the_old_format_loses_nothing() {
    simulate(async {
        let (_, wanted) = closed_disk().await;
        let states = states(SAMPLE);
        assert!(states.len() > 40, "{}", states.len());
        for files in &states {
            check(&disk_with(files, 0), &wanted, &DORMANT).await;
        }
    });
}

#[test]
fn a_power_cut_during_the_import_loses_nothing() {
    for seed in 0..4 {
        simulate(async {
            let (old, wanted) = old_disk(seed).await;
            for changes in 0.. {
                let sim = old.synced_copy();
                let is_done = import(&sim, changes).await;
                check(&sim, &wanted, &DORMANT[1..]).await;
                if is_done {
                    assert!(changes > 40, "{changes}");
                    break;
                }
            }
        });
    }
}

#[test]
fn a_doubt_of_the_old_release_outlasts_power_cuts() {
    for mark in [".millrace-unjudged.deleted", ".millrace-mixed.44.d5c14b36.deleted"] {
        simulate(async {
            let (old, _) = old_disk(0).await;
            write(&old, &format!("t-3/{mark}"), "");
            for changes in 0.. {
                let sim = old.synced_copy();
                let is_done = import(&sim, changes).await;
                // The second start has only the files that the first one has written.
                for _ in 0..2 {
                    let machine = start(&sim).await;
                    assert!(machine.wake(3).await.unwrap().is_unproven(), "{mark}, {changes}");
                    assert!(!machine.wake(0).await.unwrap().is_unproven());
                    machine.store.close(BrokerEpoch(7)).await.unwrap();
                    sim.crash();
                }
                if is_done {
                    break;
                }
            }
        });
    }
}

#[test]
fn a_compacted_segment_of_the_old_release_replaces_its_sources() {
    simulate(async {
        let (old, mut wanted) = old_disk(0).await;
        let mut segments = names(&old, "t-3");
        segments.retain(|name| name.ends_with(".log"));
        let first = format!("t-3/{}", segments[0]);
        let batch_bytes = Batch::default().bytes().len();
        let swap = read(&old, &first).split_off(batch_bytes);
        write(&old, &format!("{first}.swap"), swap);
        write(&old, "t-3/00000000000000000000.index.swap", "");
        wanted[3].batches = wanted[3].batches.slice(batch_bytes..);
        for changes in 0.. {
            let sim = old.synced_copy();
            let is_done = import(&sim, changes).await;
            check(&sim, &wanted, &[]).await;
            if is_done {
                assert!(!names(&sim, "t-3").iter().any(|name| name.ends_with(".swap")));
                break;
            }
        }
    });
}

#[test]
fn epochs_come_from_the_batches_if_their_file_is_damaged_or_outdated() {
    simulate(async {
        let (old, wanted) = old_disk(0).await;
        for content in ["0\n3\n0 0\n", "0\n1\n0 0\n"] {
            let sim = old.synced_copy();
            write(&sim, "t-3/leader-epoch-checkpoint", content);
            check(&sim, &wanted, &DORMANT).await;
        }
    });
}

#[test]
fn a_missing_first_segment_does_not_move_the_log_start() {
    simulate(async {
        let (sim, _) = old_disk(0).await;
        sim.mount().remove_file(Path::new("/data/t-3/00000000000000000000.log")).unwrap();
        let log = start(&sim).await.wake(3).await.unwrap();
        assert_eq!(log.bounds().log_start, Offset(0));
        assert_eq!(log.damaged_from(), Some(Offset(0)));
    });
}

#[test]
fn a_hidden_file_wins_only_where_the_old_release_can_have_run() {
    simulate(async {
        let (sim, _) = closed_disk().await;
        let show =
            |sim: &SimDisk| legacy::show_hidden_files(&*sim.mount(), Path::new(DATA)).unwrap();
        write(&sim, ".millrace-identity", "from a backup");
        show(&sim);
        assert_eq!(read(&sim, "millrace.identity"), b"a copy");
        assert!(sim.mount().open(Path::new("/data/.millrace-identity"), OpenMode::Read).is_err());
        let (sim, _) = old_disk(0).await;
        write(&sim, "millrace.identity", "outdated");
        show(&sim);
        assert_eq!(read(&sim, "millrace.identity"), b"a copy");
    });
}
