//! Without its mark, a segment may be an older one or that of another partition. So such a log is copied anew,
//! and no crash of a sound log looks like that.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_host::frame::Format;
use millrace_model::{Durability, Offset};
use millrace_storage::{Log, LogSettings, Stray};

use crate::contradictions::{Stop, remove_all, restart, write};
use crate::dormant::{A_WHILE, Machine, id, settings};
use crate::seal::{put_back, save};
use crate::support::*;

const FOLDER: &str = "/data/t-0";
const LOG_STARTS: &str = "/data/log-start-offset-checkpoint";
/// `ENOSPC`.
const NO_SPACE: i32 = 28;
/// Enough for four segments.
const EPOCHS: [i32; 14] = [1; 14];

async fn replicated(machine: &Machine) -> Arc<Log> {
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
fn an_adopted_gap_excuses_no_wider_one() {
    for (adopted_end, is_proven) in [(24, true), (18, false)] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let fault = |machine: &Machine| {
                remove_all(machine, FOLDER, &format!("{:020}.log", 12));
                remove_all(machine, FOLDER, ".millrace-segment.12.");
                for name in
                    [format!("{:020}.gap", 12), format!(".millrace-adopted.12.{adopted_end}")]
                {
                    put_back(machine, &vec![(format!("{FOLDER}/{name}"), Vec::new())], "");
                }
            };
            let machine = machine.restart(fault).await;
            assert_eq!(replicated(&machine).await.damaged_from().is_none(), is_proven);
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
fn a_start_that_fails_vouches_for_no_log_start() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS).await;
        let fault = |machine: &Machine| {
            for part in [".millrace-", "00000", "leader-epoch"] {
                remove_all(machine, FOLDER, part);
            }
            for kind in ["log", "start"] {
                put_back(machine, &vec![(format!("{FOLDER}/{:020}.{kind}", 36), Vec::new())], "");
            }
        };
        let machine = machine.restart(fault).await;
        assert!(machine.wake(0).await.is_err(), "it ends before its recovery point");
        let machine = machine.restart(|machine| remove_all(machine, "/data", "-checkpoint")).await;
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
fn a_log_that_was_dormant_at_the_judgement_is_judged_when_it_wakes() {
    for lost in ["nothing", "unjudged.deleted"] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let fault = |machine: &Machine| {
                for part in [".millrace-", ".snapshot", "leader-epoch"] {
                    remove_all(machine, FOLDER, part);
                }
            };
            let machine = machine.restart(fault).await;
            assert!(machine.wake(0).await.unwrap().is_unjudged());
            let machine = restart(machine, Stop::Asleep, |machine: &Machine| {
                remove_all(machine, FOLDER, lost)
            })
            .await;
            assert!(replicated(&machine).await.has_unproven_segment(), "{lost}");
        });
    }
}

#[test]
fn a_rebuilt_epoch_file_proves_no_deletion() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS).await;
        let remove_first = |machine: &Machine| remove_all(machine, FOLDER, &format!("{:020}.", 0));
        let fault = |machine: &Machine| {
            remove_first(machine);
            remove_all(machine, FOLDER, "leader-epoch");
        };
        let machine = machine.restart(fault).await.restart(remove_first).await;
        assert!(replicated(&machine).await.is_unjudged());
    });
}

#[test]
fn a_log_of_an_older_release_must_have_the_size_of_its_row() {
    for loses_segment in [false, true] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let fault = |machine: &Machine| {
                write_rows_of_older_release(machine);
                for part in [".millrace-", ".snapshot"] {
                    remove_all(machine, FOLDER, part);
                }
                if loses_segment {
                    remove_all(machine, FOLDER, &format!("{:020}.", 12));
                    for name in [format!("{:020}.gap", 12), ".millrace-adopted".into()] {
                        put_back(machine, &vec![(format!("{FOLDER}/{name}"), Vec::new())], "");
                    }
                }
            };
            let machine = restart(machine, Stop::Asleep, fault).await;
            assert_eq!(replicated(&machine).await.has_unproven_segment(), loses_segment);
        });
    }
}

#[test]
fn a_single_segment_without_any_witness_is_doubted_after_a_crash() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1]).await;
        let fault = |machine: &Machine| {
            for part in [".millrace-", ".snapshot", "leader-epoch"] {
                remove_all(machine, FOLDER, part);
            }
            remove_all(machine, "/data", "-checkpoint");
        };
        let machine = restart(machine, Stop::EarlyKill, fault).await;
        assert!(replicated(&machine).await.is_unjudged());
    });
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
fn a_log_start_without_a_tag_deletes_no_record_that_this_release_has_appended() {
    for (start, stop) in [(30, Stop::Clean), (30, Stop::Asleep), (150, Stop::LateKill)] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let of_older_release = format!("0\n1\nt 0 {start}\n").into_bytes();
            let file = vec![(LOG_STARTS.to_owned(), of_older_release)];
            let machine = restart(machine, stop, |machine| put_back(machine, &file, "")).await;
            let bounds = replicated(&machine).await.bounds();
            assert_eq!((bounds.log_start.0, bounds.log_end.0), (0, 42), "{start}, {stop:?}");
        });
    }
}

#[test]
fn a_log_start_without_a_tag_needs_the_epoch_file_also_in_an_adopted_log() {
    for epochs in [None, Some("0\n1\n1 0\n")] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &[1; 14]).await;
            let run_older_release = |machine: &Machine| {
                remove_all(machine, FOLDER, ".millrace-");
                remove_all(machine, FOLDER, ".snapshot");
                remove_all(machine, FOLDER, "leader-epoch");
            };
            let machine = machine.restart(run_older_release).await;
            let mut files = vec![(LOG_STARTS.to_owned(), b"0\n1\nt 0 30\n".to_vec())];
            let path = format!("{FOLDER}/leader-epoch-checkpoint");
            files.extend(epochs.map(|text| (path, text.as_bytes().to_vec())));
            let fault = |machine: &Machine| {
                remove_all(machine, FOLDER, "leader-epoch");
                put_back(machine, &files, "");
            };
            let machine = machine.restart(fault).await;
            assert_eq!(replicated(&machine).await.bounds().log_start, Offset(0), "{epochs:?}");
        });
    }
}

#[test]
fn an_old_checkpoint_and_an_emptied_epoch_file_prove_no_log_start_after_format_11() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS).await;
        let run_older_release = |machine: &Machine| {
            for part in [".millrace-", ".snapshot", "leader-epoch"] {
                remove_all(machine, FOLDER, part);
            }
        };
        let machine = machine.restart(run_older_release).await;
        let fault = |machine: &Machine| {
            let format = Format(*b"HIST");
            let mut files = save(machine, "/data");
            files.retain(|(path, _)| path.ends_with(".millrace-history"));
            // Format 11 lacks the last field.
            let history = format.content_of(&files[0].1).unwrap().strip_suffix(&[0x18, 1]).unwrap();
            files[0].1 = format.encode(history).to_vec();
            files.push((LOG_STARTS.to_owned(), b"0\n1\nt 0 30\n".to_vec()));
            files.push((format!("{FOLDER}/leader-epoch-checkpoint"), b"0\n0\n".to_vec()));
            put_back(machine, &files, "");
        };
        let machine = machine.restart(fault).await;
        assert!(replicated(&machine).await.has_unproven_segment());
    });
}

#[test]
fn a_log_start_without_a_tag_does_not_move_a_log_without_segments() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS).await;
        let fault = |machine: &Machine| {
            for part in [".log", "index", ".snapshot", "segment."] {
                remove_all(machine, FOLDER, part);
            }
            remove_all(machine, "/data", "-checkpoint");
            put_back(machine, &vec![(LOG_STARTS.to_owned(), b"0\n1\nt 0 42\n".to_vec())], "");
        };
        let machine = restart(machine, Stop::LateKill, fault).await;
        assert_eq!(replicated(&machine).await.bounds().log_start, Offset(0));
    });
}

#[test]
fn the_log_start_of_an_older_release_outlasts_interrupted_starts() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &EPOCHS).await;
        let starts = vec![(LOG_STARTS.to_owned(), b"0\n1\nt 0 15\n".to_vec())];
        let run_older_release = |machine: &Machine| {
            for part in [".millrace-", ".snapshot", "leader-epoch"] {
                remove_all(machine, FOLDER, part);
            }
            put_back(machine, &starts, "");
        };
        let mut machine = restart(machine, Stop::LateKill, run_older_release).await;
        for _ in 0..2 {
            machine =
                restart(machine, Stop::EarlyKill, |machine| put_back(machine, &starts, "")).await;
            let log = replicated(&machine).await;
            assert_eq!((log.bounds().log_start, log.damaged_from()), (Offset(15), None));
        }
    });
}

#[test]
fn a_log_that_has_slept_since_an_older_release_is_doubted_only_if_it_differs_from_its_row() {
    for (start, is_folder_older) in [(0, false), (15, false), (42, false), (0, true)] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS[..13]).await;
            let older = save(&machine, FOLDER);
            write(&machine, &EPOCHS[13..]).await.advance_log_start(Offset(start));
            tokio::time::sleep(A_WHILE).await;
            let run_older_release = |machine: &Machine| {
                if is_folder_older {
                    put_back(machine, &older, ".log");
                }
                for part in [".millrace-", ".snapshot"] {
                    remove_all(machine, FOLDER, part);
                }
                write_rows_of_older_release(machine);
            };
            let machine = restart(machine, Stop::Asleep, run_older_release).await;
            machine.store.accept_adopted(Vec::new()).await;
            machine.store.enable_snapshot_tags();
            let is_sound = machine.wake(0).await.is_ok_and(|log| !log.has_unproven_segment());
            assert_eq!(is_sound, !is_folder_older, "{start}");
        });
    }
}

#[test]
fn an_interrupted_adoption_vouches_for_no_folder() {
    for stop in [Stop::Clean, Stop::LateKill] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let fault = |machine: &Machine| {
                remove_all(machine, FOLDER, ".millrace-");
                let note = format!("{FOLDER}/.millrace-adopting.deleted");
                put_back(machine, &vec![(note, Vec::new())], "");
            };
            let machine = restart(machine, stop, fault).await;
            assert!(replicated(&machine).await.is_unjudged());
        });
    }
}

#[test]
fn a_log_that_has_slept_since_an_older_release_needs_the_size_and_the_age_of_its_row() {
    for is_aged in [false, true] {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await.advance_log_start(Offset(3));
            tokio::time::sleep(A_WHILE).await;
            let fault = |machine: &Machine| {
                for part in [".millrace-", ".snapshot"] {
                    remove_all(machine, FOLDER, part);
                }
                write_rows_of_older_release(machine);
                let mut files = save(machine, FOLDER);
                files.retain(|(path, _)| {
                    path.ends_with(if is_aged { ".timeindex" } else { ".log" })
                });
                files.sort();
                if is_aged {
                    let last_entry = files[0].1.len() - 12;
                    files[0].1[last_entry..][..8].fill(0);
                } else {
                    let (path, content) = files.remove(2);
                    remove_all(machine, FOLDER, path.rsplit('/').next().unwrap());
                    files[1].1 = content;
                }
                put_back(machine, &files, "");
            };
            let machine = restart(machine, Stop::Asleep, fault).await;
            machine.store.accept_adopted(Vec::new()).await;
            machine.store.enable_snapshot_tags();
            assert!(machine.wake(0).await.unwrap().has_unproven_segment(), "{is_aged}");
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

/// Clears the flag in the row of `t-0` that older releases do not know.
fn write_rows_of_older_release(machine: &Machine) {
    let format = Format(*b"MRRT");
    let mut files = save(machine, "/data");
    files.retain(|(path, _)| path.ends_with(".millrace-replicas"));
    let mut table = Vec::new();
    while let Some(content) = format.content_of(&files[0].1[table.len()..]) {
        let mut content = content.to_vec();
        if let [.., flags, 1, b't'] = &mut content[..] {
            *flags &= !8;
        }
        table.extend(format.encode(&content));
    }
    files[0].1 = table;
    put_back(machine, &files, "");
}

#[test]
fn a_folder_that_has_lost_every_sign_of_this_release_is_doubted() {
    let stops = [Stop::Clean, Stop::Asleep, Stop::LateKill, Stop::EarlyKill];
    let checkpoints = ["none", "recovery-point", "-checkpoint"];
    for (stop, lost) in stops.into_iter().flat_map(|stop| checkpoints.map(|lost| (stop, lost))) {
        simulate(async move {
            let machine = Machine::new().await;
            write(&machine, &EPOCHS).await;
            let fault = |machine: &Machine| {
                for part in [".millrace-", ".snapshot", "leader-epoch"] {
                    remove_all(machine, FOLDER, part);
                }
                remove_all(machine, "/data", lost);
            };
            let machine = restart(machine, stop, fault).await;
            let log = replicated(&machine).await;
            // A start does not know yet that the cluster is finalized, and a wake does.
            let is_doubted =
                if stop == Stop::Asleep { log.has_unproven_segment() } else { log.is_unjudged() };
            assert!(is_doubted, "{stop:?}, {lost}");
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
fn an_empty_log_of_an_older_release_does_not_adopt_the_segment_of_a_former_topic() {
    for expired in [0, 1] {
        simulate(async move {
            let former = Machine::new().await;
            write(&former, &[1, 1, 1]).await;
            let segment = save(&former, FOLDER);
            let machine = Machine::new().await;
            let log = write(&machine, &EPOCHS[..expired]).await;
            let end = log.bounds().log_end;
            log.close_active_segment();
            log.advance_log_start(end);
            tokio::time::sleep(A_WHILE).await;
            let run_older_release = |machine: &Machine| {
                for own in [".millrace-", ".snapshot", "leader-epoch"] {
                    remove_all(machine, FOLDER, own);
                }
            };
            let machine = restart(machine, Stop::LateKill, run_older_release).await;
            let fault = |machine: &Machine| {
                remove_all(machine, FOLDER, ".snapshot");
                put_back(machine, &segment, ".log");
            };
            let log = replicated(&restart(machine, Stop::LateKill, fault).await).await;
            assert!(log.bounds().log_end == end || log.has_unproven_segment(), "{expired}");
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
fn a_first_start_that_is_interrupted_loses_no_mark() {
    for changes in 0..10 {
        simulate(async move {
            let machine = Machine::on(SimDisk::new(changes), &["/data"]).await;
            write(&machine, &EPOCHS).await;
            let run_older_release = |machine: &Machine| {
                remove_all(machine, FOLDER, ".millrace-");
                remove_all(machine, FOLDER, ".snapshot");
                write_rows_of_older_release(machine);
                machine
                    .host
                    .disk
                    .open_directory(FOLDER.as_ref())
                    .unwrap()
                    .sync_filesystem()
                    .unwrap();
            };
            let machine = restart(machine, Stop::Asleep, run_older_release).await;
            machine.sim.crash_after(changes);
            drop(machine.wake(0).await);
            let machine = machine.crash().await;
            assert_eq!(replicated(&machine).await.damaged_from(), None, "after {changes} changes");
        });
    }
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
