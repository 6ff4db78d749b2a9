//! Kafka and older releases leave no marks. A start adopts their logs, but no folder that only looks like theirs.

use millrace_host::disk::sim::SimDisk;
use millrace_host::frame::Format;
use millrace_model::Offset;

use crate::contradictions::{Stop, remove_all, restart, write};
use crate::dormant::{A_WHILE, Machine};
use crate::lost_marks::{EPOCHS, FOLDER, LOG_STARTS, replicated};
use crate::seal::{put_back, save};
use crate::support::*;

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
            // Format 11 lacks the last two fields.
            let history =
                format.content_of(&files[0].1).unwrap().strip_suffix(&[0x18, 1, 0x22, 0]).unwrap();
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

/// Takes from the row of `t-0` what older releases do not know: a flag, and the newest timestamp behind it.
fn write_rows_of_older_release(machine: &Machine) {
    let format = Format(*b"MRRT");
    let mut files = save(machine, "/data");
    files.retain(|(path, _)| path.ends_with(".millrace-replicas"));
    let mut table = Vec::new();
    while let Some(content) = format.content_of(&files[0].1[table.len()..]) {
        let mut content = content.to_vec();
        if content.ends_with(&(-2_i32).to_be_bytes()) {
            content.truncate(content.len() - 21);
        }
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
