//! Without its mark, a segment may be an older one or that of another partition. So such a log is copied anew,
//! and no crash of a sound log looks like that.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_model::{Durability, Offset};
use millrace_storage::{Log, LogSettings, Stray};

use crate::contradictions::{Stop, remove_all, restart, write};
use crate::dormant::{A_WHILE, Machine, id, settings};
use crate::seal::{put_back, save};
use crate::support::*;

pub const FOLDER: &str = "/data/t-0";
pub const LOG_STARTS: &str = "/data/log-start-offset-checkpoint";
/// `ENOSPC`.
const NO_SPACE: i32 = 28;
/// Enough for four segments.
pub const EPOCHS: [i32; 14] = [1; 14];

pub async fn replicated(machine: &Machine) -> Arc<Log> {
    let log = machine.wake(0).await.unwrap();
    log.reconfigure(LogSettings { is_replicated: true, ..settings() });
    log
}

/// The log stays unproven through restarts, until it is copied anew.
async fn expect_copy(mut machine: Machine, case: &str) {
    for _ in 0..2 {
        let log = machine.wake(0).await.unwrap();
        assert_eq!(log.damaged_from(), None, "{case}: the only replica serves it");
        assert_eq!(replicated(&machine).await.damaged_from(), Some(Offset::ZERO), "{case}");
        machine = machine.restart(|_| {}).await;
    }
    replicated(&machine).await.truncate_to(Offset::ZERO).await.unwrap();
    write(&machine, &EPOCHS).await;
    let machine = machine.restart(|_| {}).await;
    assert_eq!(replicated(&machine).await.damaged_from(), None, "{case}");
}

#[test]
fn a_log_that_has_lost_a_mark_is_copied_anew() {
    for lost in [".millrace-segment.12.", ".millrace-segment.", ".millrace-"] {
        for stop in [Stop::Clean, Stop::Asleep, Stop::LateKill] {
            simulate(async move {
                let machine = Machine::new().await;
                write(&machine, &EPOCHS).await;
                let fault = |machine: &Machine| {
                    remove_all(machine, FOLDER, lost);
                    if stop == Stop::LateKill {
                        remove_all(machine, "/data", "recovery-point");
                    } else {
                        put_back(
                            machine,
                            &vec![(format!("{FOLDER}/{:020}.snapshot", 42), Vec::new())],
                            "",
                        );
                    }
                };
                expect_copy(restart(machine, stop, fault).await, &format!("{lost}, {stop:?}"))
                    .await;
            });
        }
    }
}

#[test]
fn a_log_with_the_marks_of_two_times_is_copied_anew() {
    simulate(async {
        expect_copy(with_marks_of_two_times(0, Stop::Clean).await, "two end marks").await;
    });
}

#[test]
fn the_marks_of_two_times_count_without_snapshots_too() {
    simulate(async {
        let machine = with_marks_of_two_times(0, Stop::Clean).await;
        machine.wake(0).await.unwrap();
        let machine = machine.restart(|machine| remove_all(machine, FOLDER, ".snapshot")).await;
        expect_copy(machine, "no snapshot").await;
    });
}

#[test]
fn no_crash_forgets_the_marks_of_two_times() {
    for changes in 0..16 {
        simulate(async move {
            let machine = with_marks_of_two_times(changes, Stop::Asleep).await;
            machine.sim.crash_after(changes);
            drop(machine.wake(0).await);
            expect_copy(machine.crash().await, &format!("after {changes} changes")).await;
        });
    }
}

/// A log with the marks of an older copy beside its own.
async fn with_marks_of_two_times(seed: u64, stop: Stop) -> Machine {
    let machine = Machine::on(SimDisk::new(seed), &["/data"]).await;
    write(&machine, &EPOCHS).await;
    let old = save(&machine, FOLDER);
    write(&machine, &[2]).await;
    let fault = |machine: &Machine| {
        put_back(machine, &old, ".deleted");
        machine.host.disk.open_directory(FOLDER.as_ref()).unwrap().sync_filesystem().unwrap();
    };
    restart(machine, stop, fault).await
}

#[test]
fn an_operator_can_accept_a_log_without_its_marks() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS).await;
        let fault = |machine: &Machine| {
            remove_all(machine, FOLDER, ".millrace-");
            put_back(machine, &vec![(format!("{FOLDER}/accept-loss"), Vec::new())], "");
        };
        let machine = machine.restart(fault).await.restart(|_| {}).await;
        let log = replicated(&machine).await;
        assert_eq!((log.damaged_from(), log.bounds().log_end), (None, Offset(42)));
        assert!(log.is_unjudged(), "another replica may be whole");
    });
}

#[test]
fn a_log_with_an_accepted_gap_is_copied_anew_if_it_has_other_replicas() {
    for stop in [Stop::Clean, Stop::Asleep, Stop::LateKill] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let fault = |machine: &Machine| {
                remove_all(machine, FOLDER, &format!("{:020}.log", 12));
                remove_all(machine, FOLDER, ".millrace-segment.12.");
                put_back(machine, &vec![(format!("{FOLDER}/{:020}.gap", 12), Vec::new())], "");
            };
            expect_copy(restart(machine, stop, fault).await, &format!("{stop:?}")).await;
        });
    }
}

#[test]
fn an_accepted_loss_proves_no_later_log_start() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS).await;
        let fault = |machine: &Machine| {
            for part in [".millrace-", "00000", "leader-epoch"] {
                remove_all(machine, FOLDER, part);
            }
            for name in
                [format!("{:020}.log", 42), format!("{:020}.start", 42), "accept-loss".into()]
            {
                put_back(machine, &vec![(format!("{FOLDER}/{name}"), Vec::new())], "");
            }
        };
        let machine = machine.restart(fault).await;
        assert!(replicated(&machine).await.is_unjudged());
    });
}

#[test]
fn the_notes_of_a_gap_go_with_a_truncation_before_it() {
    for (to, notes_left) in [(0, 0), (6, 0), (30, 2)] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let notes =
                [format!("{FOLDER}/{:020}.gap", 12), format!("{FOLDER}/.millrace-adopted.12.24")];
            let fault = |machine: &Machine| {
                remove_all(machine, FOLDER, &format!("{:020}.log", 12));
                remove_all(machine, FOLDER, ".millrace-segment.12.");
                put_back(machine, &notes.clone().map(|path| (path, Vec::new())).to_vec(), "");
            };
            let machine = machine.restart(fault).await;
            replicated(&machine).await.truncate_to(Offset(to)).await.unwrap();
            let left = notes.iter().filter(|path| machine.host.disk.exists(path.as_ref()));
            assert_eq!(left.count(), notes_left, "to {to}");
        });
    }
}

#[test]
fn no_power_cut_makes_a_new_log_doubtful() {
    for seed in 0..100 {
        simulate(async move {
            let machine = Machine::on(SimDisk::new(seed), &["/data"]).await;
            let log = machine.wake(0).await.unwrap();
            log.reconfigure(LogSettings { durability: Durability::PageCache, ..settings() });
            machine.host.disk.open_directory("/data".as_ref()).unwrap().sync().unwrap();
            write(&machine, &[1]).await;
            // The folder may have lost its identity.
            let found = machine.crash().await.wake(0).await;
            assert!(!found.is_ok_and(|log| log.is_unjudged()), "seed {seed}");
        });
    }
}

#[test]
fn a_crash_in_a_deletion_leaves_no_live_segment_without_its_mark() {
    for changes in 0..40 {
        simulate(async move {
            let machine = Machine::on(SimDisk::new(changes), &["/data"]).await;
            let log = write(&machine, &EPOCHS).await;
            // No periodic checkpoint is under way at that time, so the writer comes first.
            tokio::time::sleep(A_WHILE + Duration::from_millis(777)).await;
            machine.sim.crash_after(changes);
            log.advance_log_start(Offset(24));
            tokio::time::sleep(A_WHILE).await;
            let machine = machine.crash().await;
            let log = replicated(&machine).await;
            let start = log.bounds().log_start.0;
            assert_eq!(log.damaged_from(), None, "after {changes} changes");
            // A mark that a start makes anew has no lineage, and does not know of compaction.
            let first_mark = format!(".millrace-segment.{start}.");
            let names = machine.names(FOLDER);
            let is_own = |name: &String| name.starts_with(&first_mark) && name.contains(".after.");
            assert!(names.iter().any(is_own), "after {changes} changes: {names:?}");
            assert!(changes < 39 || !names.contains(&format!("{:020}.log", 0)), "{names:?}");
        });
    }
}

#[test]
fn a_copy_of_a_folder_under_another_name_does_not_replace_it() {
    for name in ["a.t-0", "z.t-0"] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let copy = |machine: &Machine| {
                let mut files = save(machine, FOLDER);
                files.iter_mut().for_each(|(path, _)| *path = path.replacen("t-0", name, 1));
                machine.host.disk.create_directories(format!("/data/{name}").as_ref()).unwrap();
                put_back(machine, &files, "");
            };
            let machine = restart(machine, Stop::Clean, copy).await;
            assert_eq!(replicated(&machine).await.topic().as_str(), "t");
        });
    }
}

#[test]
fn the_start_mark_of_another_log_excuses_no_lost_mark() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS).await;
        let fault = |machine: &Machine| {
            remove_all(machine, FOLDER, "segment.0.");
            put_back(machine, &vec![(format!("{FOLDER}/{:020}.start", 12), Vec::new())], "");
        };
        expect_copy(machine.restart(fault).await, "a foreign start mark").await;
    });
}

#[test]
fn no_file_of_another_log_hides_that_the_first_segment_is_lost_with_its_mark() {
    let files = [
        ("00000000000000000012.start", ""),
        (".millrace-start.12.00000000.deleted", ""),
        ("leader-epoch-checkpoint", "0\n1\n1 12\n"),
    ];
    for (name, content) in files {
        for stop in [Stop::Clean, Stop::LateKill, Stop::EarlyKill] {
            simulate(async move {
                let machine = Machine::new().await;
                write(&machine, &EPOCHS).await;
                let fault = |machine: &Machine| {
                    remove_all(machine, FOLDER, "segment.0.");
                    remove_all(machine, FOLDER, "00000000000000000000.");
                    put_back(machine, &vec![(format!("{FOLDER}/{name}"), content.into())], "");
                };
                let log = restart(machine, stop, fault).await.wake(0).await.unwrap();
                let found = (log.bounds().log_start, log.damaged_from());
                assert_eq!(found, (Offset::ZERO, Some(Offset::ZERO)), "{name}, {stop:?}");
            });
        }
    }
}

#[test]
fn a_crash_in_a_deletion_on_a_full_disk_is_no_damage() {
    for changes in 0..40 {
        simulate(async move {
            let machine = Machine::on(SimDisk::new(changes), &["/data"]).await;
            let log = write(&machine, &EPOCHS).await;
            tokio::time::sleep(A_WHILE).await;
            machine.sim.set_capacity(0);
            let no_inode = DiskFault::permanent(DiskOperation::Open, "start");
            machine.sim.inject(DiskFault { errno: NO_SPACE, ..no_inode });
            machine.sim.crash_after(changes);
            log.advance_log_start(Offset(24));
            tokio::time::sleep(A_WHILE).await;
            machine.sim.set_capacity(u64::MAX);
            machine.sim.heal();
            let machine = machine.crash().await;
            assert_eq!(replicated(&machine).await.damaged_from(), None, "after {changes} changes");
        });
    }
}

#[test]
fn a_log_that_may_have_missed_an_erasure_is_copied_anew() {
    for stop in [Stop::Clean, Stop::Asleep] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let machine = restart(machine, stop, |_| {}).await;
            machine.store.note_outdated(id(0)).await.unwrap();
            if stop == Stop::Asleep {
                assert!(machine.take_wanted().contains(&id(0)), "its row must not vouch for it");
            }
            expect_copy(machine, &format!("{stop:?}")).await;
        });
    }
}

#[test]
fn the_folder_of_a_clone_is_copied_anew_from_the_beginning() {
    let changes = [(3, &[][..]), (24, &[]), (0, &[2]), (24, &[2; 6])];
    let stops = [Stop::Clean, Stop::Asleep, Stop::LateKill, Stop::EarlyKill];
    for (stop, (start, more)) in stops.into_iter().flat_map(|stop| changes.map(|one| (stop, one))) {
        simulate(async move {
            let clone = Machine::new().await;
            write(&clone, &EPOCHS).await;
            let clone = clone.restart(|_| {}).await.restart(|_| {}).await;
            write(&clone, more).await.advance_log_start(Offset(start));
            tokio::time::sleep(A_WHILE).await;
            let clone = clone.restart(|_| {}).await;
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let fault = |machine: &Machine| {
                remove_all(machine, FOLDER, "");
                put_back(machine, &save(&clone, FOLDER), "");
            };
            let machine = restart(machine, stop, fault).await;
            let log = replicated(&machine).await;
            let start = log.bounds().log_start;
            assert_eq!(log.damaged_from(), Some(start), "{stop:?}, {start}");
            log.truncate_to(start).await.unwrap();
            assert_eq!((log.bounds().log_end, log.damaged_from()), (Offset::ZERO, None));
        });
    }
}

#[test]
fn committed_batches_behind_a_torn_one_are_set_aside() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS[..6]).await;
        let is_segment = |(path, _): &(String, Vec<u8>)| path.ends_with(".log");
        let mut segments = Vec::from_iter(save(&machine, FOLDER).into_iter().filter(is_segment));
        *segments[0].1.last_mut().unwrap() ^= 1;
        let fault = |machine: &Machine| {
            remove_all(machine, "/data", "recovery-point");
            put_back(machine, &segments, "00.log");
        };
        let machine = restart(machine, Stop::LateKill, fault).await;
        assert_eq!(replicated(&machine).await.bounds().log_end, Offset(9));
        let (_, strays) = machine.store.strays(2);
        let [Stray { path, .. }] = &strays[..] else { panic!("{strays:?}") };
        let kept = save(&machine, path.to_str().unwrap()).into_iter().filter(is_segment);
        let last_batch = &segments[0].1[segments[0].1.len() / 4 * 3..];
        assert_eq!(Vec::from_iter(kept.map(|(_, bytes)| bytes)), [last_batch, &segments[1].1]);
        for (is_erased, left) in [(true, 1), (false, 0)] {
            let topics = vec![(strays[0].topic_id.unwrap(), topic("t"))];
            machine.store.remove_copies(topics, move |_, _| is_erased).await.unwrap();
            assert_eq!(machine.store.strays(2).0, left);
        }
    });
}

#[test]
fn a_new_log_does_not_adopt_the_segment_of_a_former_topic() {
    for stop in [Stop::Clean, Stop::LateKill] {
        simulate(async move {
            let former = Machine::new().await;
            write(&former, &[1, 1]).await;
            let segment = save(&former, FOLDER);
            let machine = Machine::new().await;
            write(&machine, &[]).await;
            let machine =
                restart(machine, stop, |machine| put_back(machine, &segment, ".log")).await;
            let end = machine.wake(0).await.ok().map(|log| log.bounds().log_end);
            assert_eq!(end, (stop == Stop::LateKill).then_some(Offset::ZERO), "{stop:?}");
        });
    }
}

#[test]
fn a_segment_without_a_mark_does_not_continue_a_log_after_a_crash() {
    simulate(async {
        let former = Machine::new().await;
        write(&former, &EPOCHS).await;
        let segments = save(&former, FOLDER);
        let machine = Machine::new().await;
        write(&machine, &EPOCHS[..4]).await;
        let fault = |machine: &Machine| put_back(machine, &segments, "12.log");
        let machine = restart(machine, Stop::LateKill, fault).await;
        let log = replicated(&machine).await;
        assert_eq!((log.damaged_from(), log.bounds().log_end), (None, Offset(12)));
    });
}

#[test]
fn a_segment_without_a_mark_does_not_cut_the_one_in_which_it_begins() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1, 1, 1]).await;
        let foreign = (format!("{FOLDER}/{:020}.log", 6), Batch::default().stored(6, 1).to_vec());
        let fault = |machine: &Machine| {
            remove_all(machine, "/data", "-offset-checkpoint");
            put_back(machine, &vec![foreign], "");
        };
        let log = replicated(&restart(machine, Stop::EarlyKill, fault).await).await;
        assert_eq!((log.damaged_from(), log.bounds().log_end), (None, Offset(9)));
    });
}

#[test]
fn a_last_segment_that_has_lost_its_mark_in_a_crash_is_set_aside() {
    for start in [0, 12] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS[..4]).await;
            tokio::time::sleep(A_WHILE).await;
            write(&machine, &[1, 1]).await.advance_log_start(Offset(start));
            tokio::time::sleep(Duration::from_millis(100)).await;
            let (_, written) = save(&machine, FOLDER)
                .into_iter()
                .find(|(path, _)| path.ends_with("12.log"))
                .unwrap();
            let fault = |machine: &Machine| {
                remove_all(machine, FOLDER, "segment.12.");
                remove_all(machine, "/data", "-offset-checkpoint");
            };
            let machine = restart(machine, Stop::EarlyKill, fault).await;
            let log = replicated(&machine).await;
            assert_eq!((log.damaged_from(), log.bounds().log_end), (None, Offset(12)), "{start}");
            let (_, strays) = machine.store.strays(2);
            let [Stray { path, label: Some(label), .. }] = &strays[..] else {
                panic!("{strays:?}")
            };
            assert_eq!(label.offsets, Offset(12)..Offset(18));
            assert!(
                save(&machine, path.to_str().unwrap()).iter().any(|(_, kept)| *kept == written)
            );
        });
    }
}

#[test]
fn no_other_lost_file_lets_the_segment_of_a_former_topic_pass() {
    let cases: [(&[&str], &[&str]); 5] = [
        (&["12.log", "24.log"], &[]),
        (&["12.log"], &["millrace-end."]),
        (&["12.log"], &["segment.0."]),
        (&["12.log"], &["segment.0.", "millrace-end."]),
        (&["00.log"], &["segment.0.", ".snapshot"]),
    ];
    for (foreign, lost) in cases {
        simulate(async move {
            let former = Machine::new().await;
            write(&former, &EPOCHS).await;
            let segments = save(&former, FOLDER);
            let machine = Machine::new().await;
            write(&machine, &EPOCHS[..3]).await;
            let machine = machine.restart(|_| {}).await;
            if foreign != ["00.log"] {
                write(&machine, &[1]).await;
            }
            let own_end = machine.wake(0).await.unwrap().bounds().log_end;
            let fault = |machine: &Machine| {
                foreign.iter().for_each(|name| put_back(machine, &segments, name));
                lost.iter().for_each(|part| remove_all(machine, FOLDER, part));
            };
            let log = replicated(&restart(machine, Stop::LateKill, fault).await).await;
            let is_cut = log.bounds().log_end == own_end;
            assert!(is_cut || log.has_unproven_segment(), "{foreign:?} without {lost:?}");
        });
    }
}

#[test]
fn a_log_that_was_emptied_does_not_adopt_the_segment_of_a_former_topic() {
    simulate(async {
        let former = Machine::new().await;
        write(&former, &[1, 1]).await;
        let segment = save(&former, FOLDER);
        let machine = Machine::new().await;
        write(&machine, &[1]).await.restart_at(Offset::ZERO).await.unwrap();
        let fault = |machine: &Machine| put_back(machine, &segment, ".log");
        let log = replicated(&restart(machine, Stop::LateKill, fault).await).await;
        assert_eq!(log.bounds().log_end, Offset::ZERO);
    });
}

/// The steps of "Damaged data" in `docs/operate/failures.md`.
#[test]
fn an_operator_can_put_segments_into_a_new_log() {
    simulate(async {
        let other = Machine::new().await;
        write(&other, &EPOCHS).await;
        let segments = save(&other, FOLDER);
        let machine = Machine::new().await;
        write(&machine, &[]).await;
        let steps = |machine: &Machine| {
            remove_all(machine, FOLDER, ".millrace-end.");
            put_back(machine, &segments, ".log");
        };
        let log = replicated(&machine.restart(steps).await).await;
        assert_eq!((log.damaged_from(), log.bounds().log_end), (None, Offset(42)));
    });
}
