//! The files of one log contradict each other. The log then never reports a log start, a log end or an
//! epoch that it did not have, and its intact batches stay readable.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::OpenMode;

use millrace_model::{LeaderEpoch, Matched, Offset};
use millrace_storage::{Log, LogSettings, ReadError, StorageError, Stray};

use crate::dormant::{A_WHILE, Machine, TABLE, id, put_to_sleep, settings};
use crate::seal::{Saved, put_back, remove, save};
use crate::support::*;

const FOLDER: &str = "/data/t-0";
/// Batches of three records in a segment.
const IN_SEGMENT: i64 = 4;
/// Positions in the header of a batch.
const BASE_OFFSET: u64 = 0;
const EPOCH: u64 = 12;

/// How the log is left before its files change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Clean,
    Asleep,
    /// A kill after the row has the last batch.
    LateKill,
    /// A kill before it has that batch.
    EarlyKill,
}

const STOPS: [Stop; 4] = [Stop::Clean, Stop::Asleep, Stop::LateKill, Stop::EarlyKill];

fn stored(base: i64, epoch: i32) -> Bytes {
    Batch { timestamp: NOW.0, ..Batch::default() }.stored(base, epoch)
}

fn segment(base: i64) -> String {
    format!("{FOLDER}/{base:020}.log")
}

/// Appends a committed batch for each epoch.
pub async fn write(machine: &Machine, epochs: &[i32]) -> Arc<Log> {
    let log = machine.wake(0).await.unwrap();
    for epoch in epochs {
        let end = log.bounds().log_end;
        log.append_as_follower(end, stored(end.0, *epoch)).unwrap();
    }
    log.make_durable().await.unwrap();
    log.note_high_watermark(log.bounds().log_end);
    log
}

/// Stops, lets `fault` change the files, and starts again.
pub async fn restart(machine: Machine, stop: Stop, fault: impl FnOnce(&Machine)) -> Machine {
    match stop {
        Stop::Clean => return machine.restart(fault).await,
        Stop::Asleep => {
            put_to_sleep(&machine.store, &machine.wake(0).await.unwrap()).await.unwrap();
            return machine.restart(fault).await;
        }
        Stop::LateKill => tokio::time::sleep(A_WHILE).await,
        Stop::EarlyKill => {}
    }
    fault(&machine);
    machine.sim.kill();
    Machine::on(machine.sim, &["/data"]).await
}

/// Overwrites a field in the header of a batch of a log without gaps.
fn overwrite(machine: &Machine, batch: i64, field: u64, value: &[u8]) {
    let path = segment(batch / IN_SEGMENT * IN_SEGMENT * 3);
    let file = machine.host.disk.open(Path::new(&path), OpenMode::ReadWrite).unwrap();
    let position = (batch % IN_SEGMENT) as u64 * stored(0, 0).len() as u64 + field;
    file.write_at(&[Bytes::copy_from_slice(value)], position).unwrap();
    file.sync_data().unwrap();
}

pub fn remove_all(machine: &Machine, folder: &str, part: &str) {
    for name in machine.names(folder).iter().filter(|name| name.contains(part)) {
        remove(machine, &format!("{folder}/{name}"));
    }
}

async fn read(machine: &Machine, log: &Log, batch: i64) -> Result<Vec<u8>, ReadError> {
    let plan = log.read(Offset(3 * batch), 1, Offset(i64::MAX), true)?;
    Ok(plan.load_verified(&machine.host.tasks).await?.concat())
}

/// The log has these epochs, and all its batches but for the `damaged` one can be read.
async fn expect(machine: &Machine, epochs: &[i32], damaged: Option<i64>, case: &str) {
    let log = machine.wake(0).await.unwrap_or_else(|error| panic!("{case}: {error}"));
    assert_eq!(log.bounds().log_end, Offset(3 * epochs.len() as i64), "{case}");
    assert_eq!(log.last_epoch(), LeaderEpoch(*epochs.last().unwrap()), "{case}");
    for (batch, epoch) in (0..).zip(epochs) {
        assert_eq!(log.epoch_at(Offset(3 * batch)), LeaderEpoch(*epoch), "{case}, batch {batch}");
        let wanted = (Some(batch) != damaged).then(|| stored(3 * batch, *epoch).to_vec());
        assert_eq!(read(machine, &log, batch).await.ok(), wanted, "{case}, batch {batch}");
    }
    assert_eq!(log.damaged_from(), damaged.map(|batch| Offset(3 * batch)), "{case}");
}

#[test]
fn a_flipped_epoch_never_enters_the_epochs_of_the_log() {
    for epochs in [[1, 1, 2, 2, 2, 4, 4], [1, 1, 2, 2, 2, 2, 4]] {
        for stop in STOPS {
            for batch in [4, 5, 6] {
                for wrong in [0, 1, 2, 3, 4, 5, 65_540, i32::MIN] {
                    if wrong != epochs[batch as usize] {
                        simulate(check_flipped_epoch(epochs, stop, batch, wrong));
                    }
                }
            }
        }
    }
}

async fn check_flipped_epoch(epochs: [i32; 7], stop: Stop, batch: i64, wrong: i32) {
    let case = format!("{epochs:?}, {stop:?}, batch {batch} has epoch {wrong}");
    let machine = Machine::new().await;
    write(&machine, &epochs[..5]).await;
    tokio::time::sleep(A_WHILE).await;
    write(&machine, &epochs[5..]).await;
    let flip = |machine: &Machine| overwrite(machine, batch, EPOCH, &wrong.to_be_bytes());
    let machine = restart(machine, stop, flip).await;
    if stop == Stop::EarlyKill && batch >= 5 {
        // Behind the row, damage counts as a torn end. An announcement covers all batches of its commit.
        let kept = machine.wake(0).await.unwrap().bounds().log_end.0 / 3;
        assert!((5..=batch).contains(&kept), "{case}: {kept} batches");
        return expect(&machine, &epochs[..kept as usize], None, &case).await;
    }
    expect(&machine, &epochs, Some(batch), &case).await;
    tokio::time::sleep(A_WHILE).await;
    expect(&machine.crash().await, &epochs, Some(batch), &case).await;
}

#[test]
fn an_epoch_above_that_of_the_leader_is_damage_and_refuses_no_append() {
    for batches in [1, 6] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &vec![0; batches as usize]).await;
            let fault = |machine: &Machine| {
                overwrite(machine, batches - 1, EPOCH, &65_536_i32.to_be_bytes());
                remove_all(machine, FOLDER, "manifest");
            };
            let machine = machine.restart(fault).await;
            let log = machine.wake(0).await.unwrap();
            log.start_epoch(LeaderEpoch(1));
            assert!(log.damaged_from().is_some());
            append_as_leader(&log, Batch::default().bytes(), LeaderEpoch(1), NOW).unwrap();
            tokio::time::sleep(A_WHILE).await;
            assert_eq!(log.damaged_from(), Some(Offset(3 * (batches - 1))));
            assert!(machine.told.damaged.lock().unwrap().contains(&id(0)));
            assert_eq!(machine.crash().await.wake(0).await.unwrap().last_epoch(), LeaderEpoch(1));
        });
    }
}

/// The only controller may have its metadata from a copy, until `quorum recover` raises the epochs.
#[test]
fn a_whole_log_keeps_the_epochs_that_older_metadata_lacks() {
    simulate(async {
        let machine = Machine::new().await;
        let log = write(&machine, &[1, 4, 4]).await;
        log.start_epoch(LeaderEpoch(2));
        assert!(append_as_leader(&log, Batch::default().bytes(), LeaderEpoch(2), NOW).is_err());
        expect(&machine.restart(|_| {}).await, &[1, 4, 4], None, "after a stop").await;
    });
}

#[test]
fn missing_first_segments_never_move_the_log_start() {
    for stop in STOPS {
        for start in [0, 12] {
            for also in ["nothing", "millrace.replicas"] {
                simulate(check_missing_start(stop, start, also));
            }
        }
    }
}

/// `also` is a part of the names of other files that are lost.
async fn check_missing_start(stop: Stop, start: i64, also: &str) {
    let case = format!("{stop:?}, from {start}, without {also}");
    let machine = Machine::new().await;
    write(&machine, &[1; 13]).await;
    // The edit for the new epoch lists the earlier batches as synced.
    write(&machine, &[2]).await.advance_log_start(Offset(start));
    tokio::time::sleep(Duration::from_millis(50)).await;
    let fault = |machine: &Machine| {
        for base in (start..36).step_by(12) {
            remove_all(machine, FOLDER, &format!("{base:020}.log"));
        }
        remove_all(machine, "/data", also);
        remove_all(machine, FOLDER, also);
    };
    let mut machine = restart(machine, stop, fault).await;
    for _ in 0..2 {
        let log = machine.wake(0).await.unwrap();
        assert_eq!(log.bounds().log_start, Offset(start), "{case}");
        assert_eq!(log.damaged_from(), Some(Offset(start)), "{case}");
        assert_eq!(read(&machine, &log, 13).await.unwrap(), stored(39, 2), "{case}");
        machine = machine.crash().await;
    }
}

#[test]
fn a_raised_offset_behind_the_row_ends_the_log() {
    // The last batch follows the one before it, or a gap that the leader's compaction has left.
    for base in [6, 50] {
        for by in [0, 1, 128, 1 << 20] {
            simulate(async move {
                let machine = Machine::new().await;
                let log = write(&machine, &[1]).await;
                tokio::time::sleep(A_WHILE).await;
                write(&machine, &[1]).await;
                log.append_as_follower(Offset(6), stored(base, 1)).unwrap();
                log.make_durable().await.unwrap();
                let raise = |machine: &Machine| {
                    overwrite(machine, 2, BASE_OFFSET, &(base + by).to_be_bytes());
                };
                let log = restart(machine, Stop::EarlyKill, raise).await.wake(0).await.unwrap();
                let end = if by == 0 { base + 3 } else { 6 };
                assert_eq!(log.bounds().log_end, Offset(end), "{base} raised by {by}");
            });
        }
    }
}

/// A machine on which the topic `t` was deleted and made again, and the files of its directory from
/// before that. The first topic began at offset 4.
async fn with_recreated_topic(sleeps: bool) -> (Machine, Saved) {
    let machine = Machine::new().await;
    let log = write(&machine, &[1, 1]).await;
    log.advance_log_start(Offset(4));
    tokio::time::sleep(A_WHILE).await;
    if sleeps {
        put_to_sleep(&machine.store, &log).await.unwrap();
        tokio::time::sleep(A_WHILE).await;
    }
    let old = save(&machine, "/data");
    machine.store.delete(id(0)).await.unwrap();
    let log = machine.store.create(partition(2, 0), &topic("t"), settings()).await.unwrap();
    (0..3).for_each(|_| _ = append(&log, Batch::default()));
    log.make_durable().await.unwrap();
    log.note_high_watermark(Offset(9));
    if sleeps {
        put_to_sleep(&machine.store, &log).await.unwrap();
    }
    (machine, old)
}

#[test]
fn an_old_table_does_not_make_a_stray_of_a_new_topic() {
    simulate(async {
        let (machine, old) = with_recreated_topic(true).await;
        let machine = machine.restart(|machine| put_back(machine, &old, TABLE)).await;
        assert!(!machine.report.is_sealed);
        machine.store.rename_to_stray(id(0)).await.unwrap();
        assert_eq!(machine.store.log(partition(2, 0)).unwrap().bounds().log_end, Offset(9));
        let machine = machine.crash().await;
        assert_eq!(machine.store.log(partition(2, 0)).unwrap().bounds().log_end, Offset(9));
    });
}

#[test]
fn the_log_start_of_a_former_topic_deletes_no_record_of_a_new_one() {
    for suffix in [TABLE, ""] {
        simulate(async move {
            let (machine, old) = with_recreated_topic(false).await;
            let machine = machine.restart(|machine| put_back(machine, &old, suffix)).await;
            let bounds = machine.store.log(partition(2, 0)).unwrap().bounds();
            assert_eq!((bounds.log_start, bounds.log_end), (Offset(0), Offset(9)), "{suffix:?}");
        });
    }
}

/// The first segment of another partition, with the offsets, epochs and sizes that [`write`] gives.
async fn sibling_with_other_records(machine: &Machine) -> Saved {
    let log = machine.wake(1).await.unwrap();
    for base in (0..IN_SEGMENT).map(|batch| 3 * batch) {
        let batch = Batch { timestamp: NOW.0, seed: 1, ..Batch::default() };
        log.append_as_follower(Offset(base), batch.stored(base, 1)).unwrap();
    }
    log.make_durable().await.unwrap();
    let moved = |(path, content): (String, _)| (path.replace("t-1", "t-0"), content);
    save(machine, "/data/t-1").into_iter().map(moved).collect()
}

#[test]
fn a_segment_that_is_overwritten_while_the_log_is_open_is_not_served() {
    simulate(async {
        let machine = Machine::new().await;
        let foreign = sibling_with_other_records(&machine).await;
        write(&machine, &[1; 6]).await;
        let machine = machine.restart(|_| {}).await;
        let log = machine.wake(0).await.unwrap();
        read(&machine, &log, 0).await.unwrap();
        let (_, content) = foreign.iter().find(|(path, _)| *path == segment(0)).unwrap();
        overwrite(&machine, 0, 0, content);
        assert!(matches!(read(&machine, &log, 1).await, Err(ReadError::Damaged { .. })));
        assert_eq!(log.damaged_from(), Some(Offset::ZERO));
    });
}

#[test]
fn a_segment_that_is_put_back_while_its_wrong_file_is_open_is_served_again() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1; 6]).await;
        let machine = machine.restart(|_| {}).await;
        let log = machine.wake(0).await.unwrap();
        read(&machine, &log, 0).await.unwrap();
        let right = machine.read(&segment(0));
        overwrite(&machine, 1, 0, &[0xff; 30]);
        let name = segment(0);
        millrace_host::disk::replace_file(&*machine.host.disk, Path::new(&name), right.into())
            .unwrap();
        assert!(read(&machine, &log, 1).await.is_err());
        assert!(read(&machine, &log, 1).await.is_ok() && log.damaged_from().is_none());
    });
}

#[test]
fn a_batch_that_seems_to_end_too_late_in_a_replaced_file_is_served_again() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1; 6]).await;
        let machine = machine.restart(|_| {}).await;
        let log = machine.wake(0).await.unwrap();
        read(&machine, &log, 0).await.unwrap();
        let right = machine.read(&segment(0));
        // This byte belongs to the difference between the batch's first and last offset.
        overwrite(&machine, 1, 25, &[2]);
        let name = segment(0);
        millrace_host::disk::replace_file(&*machine.host.disk, Path::new(&name), right.into())
            .unwrap();
        let mut answers = Vec::new();
        for _ in 0..2 {
            let plan = log.read(Offset(3), 1, log.bounds().log_end, true).unwrap();
            answers.push(plan.load_verified(&machine.host.tasks).await.unwrap().concat());
        }
        assert_eq!(answers, [Vec::new(), stored(3, 1).to_vec()]);
    });
}

#[test]
fn a_noted_match_survives_a_power_cut() {
    simulate(async {
        let machine = Machine::new().await;
        let log = write(&machine, &[1, 1]).await;
        let matched = |epoch| Matched { epoch, end: Offset(6), last_epoch: LeaderEpoch(1) };
        for epoch in [3, 7, 5] {
            log.note_match(matched(LeaderEpoch(epoch))).await.unwrap();
        }
        let machine = machine.crash().await;
        assert_eq!(machine.wake(0).await.unwrap().matched(), Some(matched(LeaderEpoch(5))));
    });
}

#[test]
fn a_raised_batch_does_not_stand_in_for_a_lost_one_behind_it() {
    for stop in STOPS {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &[1; 3]).await;
            // The log has been opened since it got these batches.
            let machine = machine.restart(|_| {}).await;
            write(&machine, &[1]).await;
            let machine = restart(machine, stop, |machine| {
                overwrite(machine, 2, BASE_OFFSET, &9_i64.to_be_bytes());
                overwrite(machine, 3, BASE_OFFSET, &(1_i64 << 40).to_be_bytes());
            })
            .await;
            let Ok(log) = machine.wake(0).await else { return };
            let is_whole = log.bounds().log_end == Offset(12) && log.damaged_from().is_none();
            assert!(!is_whole || log.is_unproven(), "{stop:?}");
        });
    }
}

#[test]
fn deleted_batches_do_not_contradict_the_manifest_when_the_row_is_gone() {
    for stop in STOPS {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &[1, 2, 2]).await.advance_log_start(Offset(6));
            write(&machine, &[2]).await;
            tokio::time::sleep(A_WHILE).await;
            let machine = restart(machine, stop, |machine| {
                remove(machine, TABLE);
            })
            .await;
            let log = machine.wake(0).await.unwrap_or_else(|error| panic!("{stop:?}: {error}"));
            for batch in [2, 3] {
                let found = read(&machine, &log, batch).await.ok();
                assert_eq!(found, Some(stored(3 * batch, 2).to_vec()), "{stop:?}");
            }
        });
    }
}

#[test]
fn a_raised_last_batch_is_not_believed_when_the_row_is_gone_too() {
    for stop in STOPS {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &[1; 3]).await;
            let machine = restart(machine, stop, |machine| {
                remove_all(machine, "/data", "millrace.replicas");
                overwrite(machine, 2, BASE_OFFSET, &14_i64.to_be_bytes());
            })
            .await;
            let end = machine.wake(0).await.ok().map(|log| log.bounds().log_end);
            assert!(end <= Some(Offset(9)), "{stop:?}: {end:?}");
        });
    }
}

#[test]
fn a_log_whose_producers_cannot_be_read_from_its_batches_counts_as_damaged() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1; 10]).await;
        let fault = |machine: &Machine| {
            remove_all(machine, FOLDER, ".snapshot");
            let cut = machine.read(&segment(12))[..60].to_vec();
            put_back(machine, &vec![(segment(12), cut)], "");
        };
        let machine = machine.restart(fault).await;
        assert!(machine.report.failed.is_empty(), "{:?}", machine.report);
        assert_eq!(machine.wake(0).await.unwrap().damaged_from(), Some(Offset(12)));
    });
}

#[test]
fn a_repair_keeps_no_batch_of_a_damaged_segment() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1; 10]).await;
        let fault = |machine: &Machine| overwrite(machine, 6, EPOCH, &7_i32.to_be_bytes());
        let machine = machine.restart(fault).await;
        let log = machine.wake(0).await.unwrap();
        assert!(read(&machine, &log, 6).await.is_err());
        assert_eq!(log.damaged_from(), Some(Offset(18)));
        assert_eq!(log.first_damaged_segment(), Some(Offset(12)));
    });
}

#[test]
fn a_truncation_that_meets_damage_records_it_and_cuts_nothing() {
    const MAGIC: u64 = 16;
    // The damage is before the offset, or holds it.
    for to in [9, 4] {
        simulate(async move {
            let machine = Machine::new().await;
            let log = write(&machine, &[1; 7]).await;
            tokio::time::sleep(A_WHILE).await;
            overwrite(&machine, 1, MAGIC, &[6]);
            for _ in 0..2 {
                let refused = log.truncate_to(Offset(to)).await;
                assert!(matches!(refused, Err(StorageError::DamagedBeforeCut)), "{refused:?}");
                assert_eq!(log.bounds().log_end, Offset(21));
                assert_eq!(log.damaged_from(), Some(Offset(3)));
            }
            log.truncate_to(log.first_damaged_segment().unwrap()).await.unwrap();
            assert_eq!((log.bounds().log_end, log.damaged_from()), (Offset::ZERO, None));
        });
    }
}

#[test]
fn a_repair_that_meets_earlier_damage_copies_the_whole_log() {
    const MAGIC: u64 = 16;
    simulate(async {
        let machine = Machine::new().await;
        let log = write(&machine, &[1; 7]).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        overwrite(&machine, IN_SEGMENT, MAGIC, &[6]);
        assert!(read(&machine, &log, IN_SEGMENT).await.is_err());
        // The repair of a compacted log reads the producers before its cut.
        log.reconfigure(LogSettings { compact: true, is_replicated: true, ..settings() });
        remove_all(&machine, FOLDER, ".snapshot");
        let first = machine.host.disk.open(Path::new(&segment(0)), OpenMode::ReadWrite).unwrap();
        first.set_len(0).unwrap();
        log.truncate_to(log.first_damaged_segment().unwrap()).await.unwrap();
        assert_eq!((log.bounds().log_end, log.damaged_from()), (Offset::ZERO, None));
    });
}

#[test]
fn committed_batches_behind_a_torn_one_are_set_aside() {
    const MAGIC: u64 = 16;
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1]).await;
        write(&machine, &[1; 3]).await;
        let mut torn = Vec::new();
        let fault = |machine: &Machine| {
            overwrite(machine, 2, MAGIC, &[6]);
            torn = machine.read(&segment(0)).split_off(2 * stored(0, 1).len());
        };
        let machine = restart(machine, Stop::LateKill, fault).await;
        let log = machine.wake(0).await.unwrap();
        assert_eq!(
            (log.bounds().log_end, log.missing_records_end()),
            (Offset(6), Some(Offset(12)))
        );
        let (_, strays) = machine.store.strays(2);
        let [Stray { path, topic_id, .. }] = &strays[..] else { panic!("{strays:?}") };
        let mut kept = save(&machine, path.to_str().unwrap());
        kept.retain(|(path, _)| path.ends_with(".log"));
        assert_eq!(Vec::from_iter(kept.into_iter().map(|(_, bytes)| bytes)), [torn]);
        for (is_erased, reason) in [(true, "torn"), (false, "unerased")] {
            let topics = vec![(topic_id.unwrap(), topic("t"))];
            machine.store.remove_copies(topics, move |_, _, _| is_erased).await.unwrap();
            assert_eq!(machine.store.strays(2).1[0].label.as_ref().unwrap().reason.name(), reason);
        }
    });
}
